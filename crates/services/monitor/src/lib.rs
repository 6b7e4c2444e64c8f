//! A node's recent traffic and its active problems, for operators without Prometheus. Both are derived from the node's own
//! metrics, so they add no work to a request and agree with the alerts in `docs/monitoring/alerts.yml`.
//!
//! | module | purpose |
//! |---|---|
//! | `scrape` | reads Prometheus's text format |
//! | `history` | the ring buffer of the last hour |
//! | `problems` | the conditions of the alerts |
//!
//! May depend on `conclave-proto` only. It uses no clock, storage or network.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod history;
mod problems;
mod scrape;

pub use history::{SAMPLE_INTERVAL, TrafficHistory};
pub use problems::{cluster_problems, node_problems};
pub use scrape::Scrape;
