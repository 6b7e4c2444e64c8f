//! The messages of the routes that `conclave doctor` needs for the production checklist and the recovery test.

use crate::{
    backups::VerifiedBackup,
    seal_slots::{SlotDescription, SlotState},
};
use serde::{Deserialize, Serialize};

/// The response of `GET checklist`: the facts for the production checklist that no other route has.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct NodeChecklist {
    /// What `conclave config check` reports for this node's configuration.
    pub config_problems: Vec<String>,
    /// Whether `seal.key_file` is on the file system of `data_dir`. `None` if the configuration cannot be loaded.
    pub seal_key_beside_data: Option<bool>,
    /// How many root tokens from `seal init`, `vault root-token` or `generate-root` are valid, counted up to 100. `None` if this
    /// node is sealed or has no quorum.
    pub root_tokens: Option<u32>,
    /// Whether the node's binary is an optimized build. `None` before release 0.5.
    pub optimized: Option<bool>,
}

/// The response of `POST backup/test`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct BackupTest {
    /// The newest scheduled backup, as the cluster recorded it. `None` if there is none.
    pub backup: Option<VerifiedBackup>,
    /// Why this node could not read and verify it.
    pub error: Option<String>,
    /// Its slots. Empty after an error.
    pub slots: Vec<BackupSlot>,
}

/// The result of trying one slot of a backup on the node that read it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct BackupSlot {
    pub slot: SlotDescription,
    /// [`SlotState::NotConfigured`] for unseal keys, and for a key that only other members have.
    pub state: SlotState,
    /// Why the node's key does not open it.
    pub error: Option<String>,
    /// Whether the cluster's keyring has the identical slot. Whatever opens that one then opens the backup too.
    pub current: bool,
}
