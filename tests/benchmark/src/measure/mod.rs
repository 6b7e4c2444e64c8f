//! The measuring instruments.
//!
//! | module | purpose |
//! |---|---|
//! | `round` | one round of load, and its cost for each process |
//! | `usage` | a process's CPU time and memory |
//! | `disk_writes` | the bytes written to the host's disks |
//! | `spread` | the median and range of several rounds |
//! | `timeline` | the times of successful operations, for pauses and rates |
//! | `listeners` | open audit streams and their delivery lag |
//! | `disk` | a data directory's disk usage |
//! | `tables` | the bytes that RocksDB wrote to SST files |

mod disk;
mod disk_writes;
mod listeners;
mod round;
mod spread;
mod tables;
mod timeline;
mod usage;

pub use disk::{measure_usage, mebibytes, state_tables};
pub use listeners::Listeners;
pub use round::{FILLERS, Round, Rounds, fill, perform_all, plan, round};
pub use spread::{Spread, thousands};
pub use tables::{TablesWritten, tables_written};
pub use timeline::{RecordingDriver, Timeline};
pub use usage::Usage;
