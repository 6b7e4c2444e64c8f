//! The load generator of `conclave bench`, which measures throughput and latency.
//!
//! Invariant: in an open-loop run, latency is measured from an operation's scheduled start, not from when a
//! connection became free. This avoids coordinated omission when the server stalls.
//!
//! | module | purpose |
//! |---|---|
//! | `generator` | runs drivers in a closed or open loop |
//! | `measurement` | counts, latencies and errors |
//! | `connection` | a reusable TLS connection with little overhead |
//! | `sampling` | picks each operation's secret at random |
//! | `workload` | the put, get, poll and mixed workloads |
//!
//! May depend on the client and the crates below it.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod connection;
mod generator;
mod measurement;
mod sampling;
mod workload;

pub use connection::{Connection, Target};
pub use generator::{Driver, Pace, Plan, Progress, run};
pub use measurement::Measurement;
pub use sampling::RandomSampler;
pub use workload::{Secrets, Workload, WorkloadClient};
