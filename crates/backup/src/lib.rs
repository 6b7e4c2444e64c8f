//! Scheduled backups to a directory or an S3 bucket.
//!
//! A backup counts only after it was read back and verified. The cluster then records it, which tells every node when the
//! next one is due and what its metrics show. Each cluster ID has its own subdirectory, so a restored copy never overwrites
//! or prunes the original's files.
//!
//! | module | purpose |
//! |---|---|
//! | `schedule` | the background job: when this node takes a backup, and its status |
//! | `record` | the replicated record of the last backup and of the one in progress |
//! | `transfer` | writes one backup at a limited rate, and reads it back |
//! | `signature` | checks the signed statement at the end of a backup |
//! | `catalog` | file names, and finding the backups at an address |
//! | `retention` | which backups are deleted |
//!
//! May depend on `conclave-service`, `conclave-object-storage` and the crates below them.

mod catalog;
mod metric_definitions;
mod record;
mod retention;
mod schedule;
mod signature;
mod transfer;

pub use catalog::{FoundBackup, find_backups};
pub use schedule::ScheduledBackups;
pub use signature::check_signature;

const LOG_TARGET: &str = "conclave::backup";
