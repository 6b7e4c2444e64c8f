//! The measuring instruments.
//!
//! | module | purpose |
//! |---|---|
//! | `round` | one round of load, and its cost for each process |
//! | `turns` | interleaved rounds of clusters that are paused outside their own |
//! | `fill` | loading a cluster with data |
//! | `background` | a load that runs while something else is measured |
//! | `latency_log` | the slowest operation in an interval |
//! | `estimate` | a ratio with its confidence interval |
//! | `usage` | a process's CPU time and memory |
//! | `disk_writes` | the bytes written to the host's disks |
//! | `spread` | the median and range of several rounds |
//! | `timeline` | the times of successful operations, for pauses and rates |
//! | `listeners` | open audit streams and their delivery lag |
//! | `fleet` | open watch streams, and when a change has reached them all |
//! | `disk` | a data directory's disk usage |
//! | `tables` | the bytes that RocksDB wrote to SST files |

mod background;
mod disk;
mod disk_writes;
mod estimate;
mod fill;
mod fleet;
mod latency_log;
mod listeners;
mod round;
mod spread;
mod tables;
mod timeline;
mod turns;
mod usage;

pub(crate) use background::BackgroundLoad;
pub(crate) use disk::{audit_file_bytes, measure_usage, mebibytes, state_tables};
pub(crate) use estimate::Estimate;
pub(crate) use fill::{FILLERS, fill, perform_all};
pub(crate) use fleet::Fleet;
pub(crate) use latency_log::{IntervalLatency, LatencyLog, LoggingDriver};
pub(crate) use listeners::Listeners;
pub(crate) use round::{Round, Rounds, plan, round};
pub(crate) use spread::{Spread, thousands, whole};
pub(crate) use tables::{TablesWritten, tables_written};
pub(crate) use timeline::{RecordingDriver, Timeline};
pub(crate) use turns::{Entrant, interleave, interleave_pair, lead_in, while_running};
pub(crate) use usage::Usage;
