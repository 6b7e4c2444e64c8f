//! Reports that answer an auditor's questions from the audit log and the current state. A report never reads
//! a secret's value.
//!
//! | module | purpose |
//! |---|---|
//! | `output` | runs a report on a blocking thread and streams its lines |
//! | `error` | why a report failed |
//!
//! May depend on `conclave-audit-search`, `conclave-usage`, `conclave-service` and the crates below them, never
//! on an API.

mod error;
mod output;

pub use error::ReportError;
pub use output::{ReportJob, ReportOutput, stream_report};
