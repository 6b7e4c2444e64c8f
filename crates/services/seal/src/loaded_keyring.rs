//! The keys of an unsealed node.

use super::{keyring::Keyring, keyring_lock::KeyringLock, slots::SlotList};
use conclave_cluster::model::Version;
use std::sync::Arc;

/// The decrypted keyring, and facts about the stored version that it came from.
#[derive(Clone)]
pub(super) struct LoadedKeyring {
    pub(super) keyring: Arc<Keyring>,
    /// The version number of the stored keyring.
    pub(super) number: Version,
    /// The ID of the seal key that wrapped it.
    pub(super) seal_key_id: String,
    /// The state time, in milliseconds, at which the newest data key was created.
    pub(super) data_key_made_ms: u64,
    /// `None` if a key file alone wraps it.
    pub(super) lock: Option<KeyringLock>,
}

impl LoadedKeyring {
    /// Its seal as a list of slots.
    pub(super) fn slots(&self) -> SlotList {
        KeyringLock::to_slots(self.lock.as_ref(), &self.seal_key_id)
    }

    /// Whether it is stored with a list of slots, instead of a single seal key.
    pub(super) fn has_slots(&self) -> bool {
        matches!(self.lock, Some(KeyringLock::Slots(_)))
    }
}
