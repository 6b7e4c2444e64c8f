//! Seal slots: several keys, any one of which opens the keyring.
//!
//! Each slot wraps the holders' key, which is derived from the keyring ([`super::shares`]). So an unsealed node reads and writes
//! the keyring without a slot's key, and an outage of a KMS does not affect it. Only a leak rotation needs every slot.
//!
//! The stored list has names and key IDs. Addresses, credentials and programs come from each node's own configuration, because an
//! attacker with a node certificate can write to the log.
//!
//! | module | purpose |
//! |---|---|
//! | `list` | the stored slots, and how they wrap the keyring |
//! | `source` | a node's configured keys |
//! | `keys` | wraps and opens slots with those keys |
//! | `check` | the periodic check of this node's slots |
//! | `reports` | the members' check results, and requests for new ones |
//! | `overview` | slots, results and warnings for operators |
//! | `change` | adds and removes slots |
//! | `unseal_keys` | tests the unseal keys, and remembers that they were entered |
//! | `backup` | tries the slots of a backup |
//! | `marker` | the file that keeps a manually sealed node sealed |

mod backup;
mod change;
mod check;
mod keys;
mod list;
mod marker;
mod overview;
mod reports;
mod source;
mod unseal_keys;

pub use backup::BackupSlotCheck;
pub(super) use change::SlotEdit;
pub use check::{CheckOutcome, SlotCheck, SlotOptions};
pub(super) use check::{SlotState, run_checks};
pub use keys::try_configured_key;
pub(super) use keys::{open_any, unusable_slot_error, wrap_missing, wrap_slot};
pub(super) use list::{ID_PREFIX, SlotList};
pub use list::{SLOTS_MAX, Slot, is_valid_slot_name};
pub(super) use marker::SealedMarker;
pub use overview::{MemberChecks, SlotOverview};
pub use source::NodeSealSource;
