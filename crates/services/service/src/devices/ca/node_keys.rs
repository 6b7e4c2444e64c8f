//! A replicated list of the nodes' public keys, so that no device certificate is issued for one of them.
//!
//! A node's own memory is not enough: it knows only the peers that it has connected to since it started, and
//! a peer may be down for weeks.

use super::Devices;
use crate::operations::{Caller, OperationError, sweep::COMMAND_TIMEOUT};
use conclave_catalog::registry::{Draft, Record, RegistryError};
use conclave_raft::{
    codec,
    transport::certificates::{KeyHash, key_hash},
};
use conclave_types::name::NamespacePath;
use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

const LOG_TARGET: &str = "conclave::devices::authority::node_keys";

/// Hashes of all node public keys that any node has seen, oldest first.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct NodeKeys(Vec<KeyHash>);

/// The version of the stored format.
const FORMAT: u8 = 1;
/// The list's capacity. It exceeds what one node remembers, or two nodes would keep evicting each other's
/// keys.
const CAPACITY: usize = 1_024;
/// How often a node checks that the keys that it has seen are still stored.
const CHECK_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(15);

impl Record for NodeKeys {
    const KIND: &'static str = "public keys";
    /// Only device requests depend on it, so a change need not invalidate other authorizations.
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(codec::encode(&(FORMAT, &self.0)))
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (format, hashes) = codec::decode::<(u8, Vec<KeyHash>)>(bytes).ok()?;
        (format == FORMAT).then_some(Self(hashes))
    }
}

impl NodeKeys {
    /// The name of the only record of this kind.
    pub(super) const NAME: &str = "of nodes";

    /// Whether a node has, or had, this public key.
    pub(super) fn contains(&self, public_key: &[u8]) -> bool {
        self.0.contains(&key_hash(public_key))
    }

    /// Returns the list with `known_keys` added. `None`: it already contains them all.
    fn merged_with(&self, known_keys: &BTreeSet<KeyHash>) -> Option<Self> {
        let new: Vec<KeyHash> = known_keys
            .iter()
            .filter(|hash| !self.0.contains(hash))
            .copied()
            .collect();
        let mut hashes = [&self.0[..], &new].concat();
        hashes.drain(..hashes.len().saturating_sub(CAPACITY));
        (!new.is_empty()).then_some(Self(hashes))
    }
}

/// Stores the node keys that this node sees. Runs until [`Devices`] is dropped.
pub(in crate::devices) async fn sync_node_keys(devices: Weak<Devices>, caller: &Caller) {
    let Some((mut known_keys, mut seal)) = devices.upgrade().map(|devices| {
        let known_keys = devices.ca.certificates.node_keys();
        (known_keys, devices.sealer.status())
    }) else {
        return;
    };
    loop {
        let now = known_keys.borrow_and_update().clone();
        // A node that has seen only its own key has nothing to add.
        if now.len() > 1 {
            if seal.wait_for(|status| status.sealed.is_none()).await.is_err() {
                return;
            }
            let Some(devices) = devices.upgrade() else { return };
            if let Err(error) = devices.store_node_keys(caller, &now).await {
                tracing::warn!(target: LOG_TARGET, %error, "failed to store the nodes' public keys; will retry");
                drop(devices);
                sleep(RETRY_DELAY).await;
                continue;
            }
        }
        // Check periodically too: while the record is corrupt, no device can join or renew its certificate.
        if let Ok(Err(_)) = timeout(CHECK_INTERVAL, known_keys.changed()).await {
            return;
        }
    }
}

impl Devices {
    async fn store_node_keys(
        &self,
        caller: &Caller,
        known_keys: &BTreeSet<KeyHash>,
    ) -> Result<(), OperationError> {
        let root = NamespacePath::root();
        let keep = |draft: &mut Draft<'_>| {
            let stored_keys: Option<Arc<NodeKeys>> = match draft.get(&root, NodeKeys::NAME) {
                Err(RegistryError::Damaged(_)) => None,
                stored_keys => stored_keys?,
            };
            if let Some(merged_keys) = stored_keys.unwrap_or_default().merged_with(known_keys) {
                draft.put(&root, NodeKeys::NAME, &merged_keys)?;
            }
            Ok(())
        };
        let (subject, deadline) = ("public keys of nodes", Instant::now() + COMMAND_TIMEOUT);
        self.operations
            .change_records(caller, subject, keep, deadline)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_keys_are_merged_and_written_only_when_new() {
        let hashes = |numbers: std::ops::Range<usize>| -> BTreeSet<KeyHash> {
            numbers.map(|number| key_hash(&number.to_be_bytes())).collect()
        };
        let first = NodeKeys::default()
            .merged_with(&hashes(0..3))
            .expect("all are new");
        assert_eq!(first.merged_with(&hashes(1..3)), None);
        let more = first.merged_with(&hashes(2..5)).expect("two are new");
        assert!((0..5_usize).all(|number| more.contains(&number.to_be_bytes())));
        assert!(!more.contains(&5_usize.to_be_bytes()));
        // The oldest are evicted when the list is full.
        let most = more.merged_with(&hashes(5..CAPACITY + 3)).expect("they are new");
        assert_eq!(most.0.len(), CAPACITY);
        assert!(most.contains(&4_usize.to_be_bytes()) && most.contains(&(CAPACITY + 2).to_be_bytes()));
        assert_eq!(most.0.iter().filter(|hash| first.0.contains(hash)).count(), 0);
    }

    /// Stored records must stay readable.
    #[test]
    fn the_stored_format_is_stable() {
        let keys = NodeKeys(vec![[7; 32]]);
        let written = keys.write();
        assert_eq!(written.as_slice(), [&[1, 1, 1][..], &[7; 32]].concat());
        assert_eq!(NodeKeys::read(&written), Some(keys));
        assert_eq!(NodeKeys::read(&[1, 2, 0]), None, "a newer format is rejected");
    }
}
