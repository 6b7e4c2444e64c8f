//! The public keys that nodes have, as the cluster keeps them: no machine gets a certificate for one. By itself a node knows
//! those that it has met since it started, and another may be down for weeks.

use super::Devices;
use crate::operations::{Caller, OperationError, sweep::PATIENCE};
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

/// Hashes of all that any node has met, the latest last.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct NodeKeys(Vec<KeyHash>);

/// How they are written. The number tells a later build what follows.
const FORMAT: u8 = 1;
/// More than a node remembers by itself: else two would take turns to put theirs in.
const KEPT: usize = 1_024;
/// How often it is looked whether they are kept still.
const LOOKS_EVERY: Duration = Duration::from_secs(10 * 60);
/// After it could not be written down.
const PAUSE: Duration = Duration::from_secs(15);

impl Record for NodeKeys {
    const KIND: &'static str = "public keys";
    /// It decides about machines alone.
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
    /// There is one record of them.
    pub(super) const NAME: &str = "of nodes";

    /// Whether a node has, or had, this public key.
    pub(super) fn contain(&self, public_key: &[u8]) -> bool {
        self.0.contains(&key_hash(public_key))
    }

    /// With those that a node has met. `None`: all of them are there.
    fn with(&self, met: &BTreeSet<KeyHash>) -> Option<Self> {
        let new: Vec<KeyHash> = met
            .iter()
            .filter(|hash| !self.0.contains(hash))
            .copied()
            .collect();
        let mut all = [&self.0[..], &new].concat();
        all.drain(..all.len().saturating_sub(KEPT));
        (!new.is_empty()).then_some(Self(all))
    }
}

/// Puts in whom this node meets, until the last handle of the devices is dropped.
pub(in crate::devices) async fn keep_node_keys(devices: Weak<Devices>, caller: &Caller) {
    let Some((mut met, mut seal)) = devices.upgrade().map(|devices| {
        let met = devices.authority.certificates.node_keys();
        (met, devices.sealer.status())
    }) else {
        return;
    };
    loop {
        let now = met.borrow_and_update().clone();
        // Its own alone is no news to anybody.
        if now.len() > 1 {
            if seal.wait_for(|status| status.sealed.is_none()).await.is_err() {
                return;
            }
            let Some(devices) = devices.upgrade() else { return };
            if let Err(error) = devices.keep_met(caller, &now).await {
                tracing::warn!(target: LOG_TARGET, %error, "the public keys of nodes are written down later");
                drop(devices);
                sleep(PAUSE).await;
                continue;
            }
        }
        // Where what is kept does not open no machine joins, and none renews its certificate, until it is put right.
        if let Ok(Err(_)) = timeout(LOOKS_EVERY, met.changed()).await {
            return;
        }
    }
}

impl Devices {
    async fn keep_met(&self, caller: &Caller, met: &BTreeSet<KeyHash>) -> Result<(), OperationError> {
        let root = NamespacePath::root();
        let keep = |draft: &mut Draft<'_>| {
            let kept: Option<Arc<NodeKeys>> = match draft.get(&root, NodeKeys::NAME) {
                Err(RegistryError::Damaged(_)) => None,
                kept => kept?,
            };
            if let Some(all) = kept.unwrap_or_default().with(met) {
                draft.put(&root, NodeKeys::NAME, &all)?;
            }
            Ok(())
        };
        let (what, deadline) = ("public keys of nodes", Instant::now() + PATIENCE);
        self.operations.change_records(caller, what, keep, deadline).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_any_node_met_is_kept_and_written_only_where_something_is_new() {
        let hashes = |numbers: std::ops::Range<usize>| -> BTreeSet<KeyHash> {
            numbers.map(|number| key_hash(&number.to_be_bytes())).collect()
        };
        let first = NodeKeys::default().with(&hashes(0..3)).expect("all are new");
        assert_eq!(first.with(&hashes(1..3)), None);
        let more = first.with(&hashes(2..5)).expect("two are new");
        assert!((0..5_usize).all(|number| more.contain(&number.to_be_bytes())));
        assert!(!more.contain(&5_usize.to_be_bytes()));
        // The first go where there are too many.
        let most = more.with(&hashes(5..KEPT + 3)).expect("they are new");
        assert_eq!(most.0.len(), KEPT);
        assert!(most.contain(&4_usize.to_be_bytes()) && most.contain(&(KEPT + 2).to_be_bytes()));
        assert_eq!(most.0.iter().filter(|hash| first.0.contains(hash)).count(), 0);
    }

    /// What lies in a cluster opens for ever.
    #[test]
    fn they_are_written_as_they_always_were() {
        let keys = NodeKeys(vec![[7; 32]]);
        let written = keys.write();
        assert_eq!(written.as_slice(), [&[1, 1, 1][..], &[7; 32]].concat());
        assert_eq!(NodeKeys::read(&written), Some(keys));
        assert_eq!(NodeKeys::read(&[1, 2, 0]), None, "a later build's");
    }
}
