//! The keys of an unsealed node.

use super::{keyring::Keyring, shares::ShareLock};
use conclave_cluster::model::Version;
use std::sync::Arc;

/// The keys that a node holds.
#[derive(Clone)]
pub(super) struct Held {
    pub(super) keyring: Arc<Keyring>,
    /// The version of the stored keyring that was opened.
    pub(super) number: Version,
    /// The seal key that it was wrapped under.
    pub(super) seal_key_id: String,
    /// State time in milliseconds when its newest data key was made.
    pub(super) data_key_made_ms: u64,
    /// How shares open it, if they do.
    pub(super) lock: Option<ShareLock>,
}
