//! Scheduled backups to a directory or an S3 bucket.
//!
//! A backup counts only after it was read back and verified. The cluster then records it, which tells every node when the
//! next one is due and what its metrics show. Each cluster ID has its own subdirectory, so a restored copy never overwrites
//! or prunes the original's files. A copy of the data directory has the original's ID, and is told apart by its history.
//!
//! | module | purpose |
//! |---|---|
//! | `schedule` | the background job: when this node takes a backup, also for new keys, and its status |
//! | `record` | the replicated record of the last backup and of the one in progress |
//! | `history` | which files this cluster's own history wrote |
//! | `data_directory` | notices that a node runs on a copy of its data |
//! | `transfer` | writes one backup at a limited rate, and reads it back |
//! | `tester` | reads a recorded backup again, and tries its seal slots |
//! | `signature` | checks the signed statement at the end of a backup |
//! | `catalog` | file names, and finding the backups at an address |
//! | `latest` | chooses the latest backup, unless histories have diverged |
//! | `retention` | which backups are deleted |
//!
//! May depend on `conclave-service`, `conclave-object-storage` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod catalog;
mod data_directory;
mod history;
mod latest;
mod metric_definitions;
mod record;
mod retention;
mod schedule;
mod signature;
mod tester;
mod transfer;

pub use catalog::{Catalog, FoundBackup, find_backups};
pub use data_directory::DirectoryStamp;
pub use latest::{LatestBackup, LatestError, LatestSearch, SkippedBackup};
pub use schedule::ScheduledBackups;
pub use signature::check_signature;
pub use tester::BackupTester;

const LOG_TARGET: &str = "conclave::backup";
