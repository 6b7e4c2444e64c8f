//! The seals that wrap the holders' key: a Shamir seal alone, or a list of slots. With either, an unsealed node reads and writes the
//! keyring without a seal key.

use super::{
    Key, Keyring, SealProvider,
    shares::ShareLock,
    slots::{Slot, SlotList},
};
use std::sync::Arc;

/// The data stored next to a keyring that is not wrapped by a key file alone. It contains no plaintext key.
#[derive(Clone)]
pub(crate) enum KeyringLock {
    Shares(ShareLock),
    Slots(SlotList),
}

impl KeyringLock {
    /// Decodes the lock from the fields of a keyring's envelope.
    pub(crate) fn read(seal_key_id: &str, wrapped_key: &[u8]) -> Option<Self> {
        let slots = SlotList::read(seal_key_id, wrapped_key).map(Self::Slots);
        slots.or_else(|| ShareLock::read(seal_key_id, wrapped_key).map(Self::Shares))
    }

    /// The seal of a keyring as a list of slots, whichever form it is stored in.
    pub(crate) fn to_slots(lock: Option<&Self>, seal_key_id: &str) -> SlotList {
        match lock {
            None => SlotList::new([Slot::of_file(seal_key_id)]),
            Some(Self::Shares(lock)) => SlotList::new([Slot::of_shares(lock)]),
            Some(Self::Slots(slots)) => slots.clone(),
        }
    }

    /// The part that unseal keys open.
    pub(crate) fn share_lock(&self) -> Option<ShareLock> {
        match self {
            Self::Shares(lock) => Some(lock.clone()),
            Self::Slots(slots) => slots.share_lock(),
        }
    }

    /// Unlocks with the holders' key derived from `keyring`.
    pub(crate) fn unlock_with_keyring(&self, keyring: &Keyring) -> Arc<dyn SealProvider> {
        match self {
            Self::Shares(lock) => Arc::new(lock.clone().unlock_with_keyring(keyring)),
            Self::Slots(slots) => slots.clone().unlock(keyring.holders_key()),
        }
    }

    /// Unlocks with the key that was reconstructed from unseal keys. `None` if it does not fit.
    pub(crate) fn unlock(&self, key: &Key) -> Option<Arc<dyn SealProvider>> {
        let provider = self.share_lock()?.unlock(key).ok()?;
        Some(match self {
            Self::Shares(_) => Arc::new(provider),
            Self::Slots(slots) => slots.clone().unlock(provider.into_holders_key()),
        })
    }
}
