//! Tests the unseal keys on an unsealed node, and remembers that a threshold of them was entered.
//!
//! Next to an automatic slot, nothing needs them until that slot is lost. Keys that were lost with a response, or replaced and then
//! brought back by a restore, would be noticed only then.

use super::reports::{self, EnteredKeys};
use crate::{
    SealError, SealedReason, Sealer, Share, ShareError, ShareProgress, shares::Approval,
    stored_keyring::KeyringSlot,
};
use conclave_cluster::apply::RECORDED_GAPS;
use std::net::IpAddr;
use tokio::time::Instant;

/// The name under which the keys are collected, so that they approve no change.
const TEST: &str = "test";

impl Sealer {
    /// Collects unseal keys, and at the threshold decrypts the stored keyring with them. Returns the progress instead if more
    /// are needed.
    pub async fn test_unseal_keys(
        &self,
        (shares, from): (Vec<Share>, IpAddr),
        deadline: Instant,
    ) -> Result<Option<ShareProgress>, ShareError> {
        self.keyring()?;
        let current = self.current_shamir_key(deadline).await?;
        let key = match self.share_attempts.approve(TEST, &current, shares, from)? {
            Approval::Pending(progress) => return Ok(Some(progress)),
            Approval::Given(key) => key,
        };
        let KeyringSlot::Keyring(stored_keyring) = self.look_up_keyring()?.found else {
            return Err(SealedReason::KeyringGone.into());
        };
        let provider = stored_keyring.lock().and_then(|lock| lock.unlock(&key));
        stored_keyring
            .decrypt(&*provider.ok_or(ShareError::KeyReplaced)?)
            .await?;
        self.store_entered_keys().await?;
        Ok(None)
    }

    /// Whether a threshold of the current unseal keys was ever entered in this cluster. `None` if there are no unseal keys, or
    /// this node cannot tell.
    pub(super) fn were_unseal_keys_entered(&self) -> Option<bool> {
        let current = self.current_unseal_keys()?;
        if self.share_attempts.entered().as_ref() == Some(&current.key_id) {
            return Some(true);
        }
        self.is_entry_stored(&current)
    }

    /// Tells the other members if the current unseal keys were entered on this node.
    pub(super) async fn store_entered_keys(&self) -> Result<(), SealError> {
        let Some(entered_key_id) = self.share_attempts.entered() else {
            return Ok(());
        };
        match self.current_unseal_keys() {
            Some(current)
                if current.key_id == entered_key_id && self.is_entry_stored(&current) == Some(false) =>
            {
                reports::publish_entered_keys(self, &current).await
            }
            _ => Ok(()),
        }
    }

    fn current_unseal_keys(&self) -> Option<EnteredKeys> {
        let lock = self.loaded_keyring().ok()?.lock?.share_lock()?;
        Some(EnteredKeys {
            cluster_id: self.cluster.cluster_id()?.to_string(),
            key_id: lock.key_info().id().to_owned(),
        })
    }

    /// `None` while a member may run a build that does not store this record.
    fn is_entry_stored(&self, keys: &EnteredKeys) -> Option<bool> {
        if self.cluster.state_machine_version() < RECORDED_GAPS {
            return None;
        }
        let stored_keys = reports::read_entered_keys(&self.cluster.view(), &*self.keyring().ok()?).ok()?;
        Some(stored_keys.as_ref() == Some(keys))
    }
}
