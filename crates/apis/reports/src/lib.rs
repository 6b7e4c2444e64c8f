//! Reports that answer an auditor's questions from the audit log and the current state. A report never returns
//! a secret's value. Only `exposure` decrypts values, to compare them, and each such secret is audited first.
//!
//! | module | purpose |
//! |---|---|
//! | `output` | runs a report on a blocking thread and streams its lines |
//! | `exposure` | what an identity has read and done |
//! | `consumers` | who reads a secret |
//! | `log_scan` | scans the audit log with progress |
//! | `read_scan` | scans it by the times of requests, which differ for counted reads |
//! | `current_state` | what became of a secret and its versions |
//! | `signing_version` | which version of an identity key signs |
//! | `error` | why a report failed |
//!
//! The `access` and `stale` reports use `output` from their handlers in the native API.
//!
//! May depend on `conclave-audit-search`, `conclave-certificates`, `conclave-usage`, `conclave-service` and the crates below
//! them, never on an API.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod consumers;
mod current_state;
mod error;
mod exposure;
mod log_scan;
mod output;
mod read_scan;
mod signing_version;

pub use consumers::{prepare_consumers, prepare_consumers_with_keys};
pub use error::ReportError;
pub use exposure::{
    EngineState, ExposureOptions, ValueAccess, is_ca_store, prepare_exposure, prepare_exposure_with,
};
pub use output::{ReportJob, ReportOutput, stream_report};
