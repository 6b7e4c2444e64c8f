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

pub(crate) use disk::{measure_usage, mebibytes, state_tables};
pub(crate) use listeners::Listeners;
pub(crate) use round::{FILLERS, Round, Rounds, fill, perform_all, plan, round};
pub(crate) use spread::{Spread, thousands};
pub(crate) use tables::{TablesWritten, tables_written};
pub(crate) use timeline::{RecordingDriver, Timeline};
pub(crate) use usage::Usage;
