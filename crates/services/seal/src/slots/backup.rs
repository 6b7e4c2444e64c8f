//! Tries the slots of a backup with this node's keys.

use super::{CheckOutcome, Slot, keys};
use crate::{Keyring, SealedReason, Sealer, stored_keyring::Envelope};
use conclave_cluster::model::Ciphertext;
use futures::future::join_all;

/// The result of trying one slot of a backup.
pub struct BackupSlotCheck {
    pub slot: Slot,
    /// [`CheckOutcome::NotConfigured`] for unseal keys, and for a key that only other members have.
    pub outcome: CheckOutcome,
    /// Whether the cluster's keyring has the identical slot. Whatever opens that one then opens the backup too.
    pub is_current: bool,
}

impl Sealer {
    /// Tries each slot of a backup's keyring value, whose signature the caller has verified.
    ///
    /// A slot opens the backup if it returns the holders' key, and that unwraps the key of the backup's keyring.
    pub async fn check_backup_slots(&self, value: &Ciphertext) -> Result<Vec<BackupSlotCheck>, SealedReason> {
        let loaded_keyring = self.loaded_keyring()?;
        let corruption_reason = |reason: &str| SealedReason::Damaged(reason.to_owned());
        let envelope = Envelope::read(value).ok_or_else(|| corruption_reason("it cannot be decoded"))?;
        let (slots, current) = (envelope.slots(), loaded_keyring.slots());
        let provider = match envelope.lock() {
            Some(lock) => Some(lock.unlock_with_keyring(&loaded_keyring.keyring)),
            // Without the key file, the check of its slot fails below.
            None => self.source.with_id(envelope.seal_key_id()).ok(),
        };
        if let Some(provider) = provider
            && !envelope.unwraps_with(&*provider).await
        {
            return Err(corruption_reason("this cluster's keys do not unwrap it"));
        }
        let mut pending_checks = Vec::new();
        for slot in slots.iter() {
            let is_current = current.get(&slot.name) == Some(slot);
            pending_checks.push(self.check_backup_slot(slot, is_current, &loaded_keyring.keyring));
        }
        Ok(join_all(pending_checks).await)
    }

    async fn check_backup_slot(&self, slot: &Slot, is_current: bool, keyring: &Keyring) -> BackupSlotCheck {
        let outcome = match slot.is_automatic() {
            true => keys::check_slot(&*self.source, slot, keyring).await.outcome,
            false => CheckOutcome::NotConfigured,
        };
        BackupSlotCheck {
            slot: slot.clone(),
            outcome,
            is_current,
        }
    }
}
