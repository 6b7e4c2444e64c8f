//! The keys of an unsealed node.

use super::{keyring::Keyring, shares::ShareLock};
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
    /// `None` unless the seal is a Shamir seal.
    pub(super) lock: Option<ShareLock>,
}
