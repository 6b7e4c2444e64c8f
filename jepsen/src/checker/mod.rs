//! The checkers, which look for violated guarantees in a history. Each module checks one.
//!
//! | module | purpose |
//! |---|---|
//! | `linearizability` | every secret is linearizable (rule 6) |
//! | `registers` | runs that check on all secrets, then checks that 304s are within the staleness bound |
//! | `versions` | no version number has two values, and no put is stored twice (rules 5, 10) |
//! | `check_and_set` | at most one check-and-set per version succeeds (rule 2) |
//! | `uses` | each use of a limited-use token is spent exactly once (rule 16) |
//! | `single_access` | a single-access version is read exactly once (rule 10) |
//! | `renames` | a name and version identify one value, even across renames (rule 10) |
//! | `revocations` | an acknowledged revocation applies on every node (rule 16) |
//! | `audit` | each response has its audit entry (rules 2, 13) |
//! | `metadata_reads` | aggregation of metadata reads; part of `audit` |
//! | `key_uses` | a key is used only after its audit entry, and never after its retirement (rule 17) |
//! | `repeated_reads` | a read without an entry of its own is in a window, and is counted (rule 20) |
//! | `timeline` | when entries were committed; part of `key_uses` and `repeated_reads` |
//! | `database` | a database's users equal the valid leases, also after a restore |
//! | `order` | no audit entry is committed after its response (rule 2) |
//! | `stream` | a stream reader that switches nodes gets each entry once, in order |
//! | `tree` | each audit checkpoint continues the previous one, across nodes |
//! | `availability` | measures how long requests stalled during each fault |
//! | `success_rate` | enough operations succeeded for the run to be meaningful |
//!
//! The rule numbers refer to docs/dev/rules.md.

pub mod audit;
pub mod availability;
pub mod check_and_set;
pub(crate) mod database;
pub(crate) mod key_uses;
pub mod linearizability;
mod metadata_reads;
pub mod order;
pub mod registers;
pub mod renames;
pub(crate) mod repeated_reads;
pub mod revocations;
pub mod single_access;
pub mod stream;
pub mod success_rate;
mod timeline;
pub mod tree;
pub mod uses;
pub mod versions;

use serde::Serialize;
use serde_json::{Map, Value};

/// The result of one checker.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Check {
    pub name: &'static str,
    pub verdict: Verdict,
    pub findings: Vec<Finding>,
    /// The checker's counts and measurements.
    pub figures: Map<String, Value>,
}

/// A checker's conclusion.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, PartialOrd, Ord)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The guarantee held.
    Valid,
    /// The check was inconclusive.
    Unknown,
    /// The guarantee was violated.
    Invalid,
}

/// One violation of a guarantee.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding {
    pub secret: Option<String>,
    /// The history indexes of the operations that show the violation.
    pub operations: Vec<usize>,
    pub text: String,
}

impl Check {
    /// Builds a result, which is invalid if there are any findings.
    pub fn of(name: &'static str, findings: Vec<Finding>, figures: Vec<(&str, Value)>) -> Self {
        Self {
            name,
            verdict: if findings.is_empty() {
                Verdict::Valid
            } else {
                Verdict::Invalid
            },
            findings,
            figures: figures
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect(),
        }
    }
}

#[cfg(test)]
mod against_stateright;
#[cfg(test)]
mod test_history {
    //! Builders of short histories for the checkers' tests.

    use crate::history::{Call, NodeResponse, Operation, Outcome};

    /// Builds a completed operation on the secret `a`.
    pub(super) fn completed_operation(
        id: usize,
        call: Call,
        from_ms: u64,
        until_ms: u64,
        response: NodeResponse,
    ) -> Operation {
        Operation {
            id,
            process: 0,
            principal: "uri:jepsen://registers-0".to_owned(),
            workload: "registers".to_owned(),
            node: 0,
            secret: (call != Call::List).then(|| "a".to_owned()),
            call,
            invoked_ns: from_ms * 1_000_000,
            completed_ns: Some(until_ms * 1_000_000),
            outcome: Outcome::Ok { answer: response },
            request_id: Some(format!("request {id}")),
        }
    }

    /// Builds an operation with an unknown outcome.
    pub(super) fn unknown_operation(id: usize, call: Call, from_ms: u64) -> Operation {
        let reason = "time-out".to_owned();
        Operation {
            outcome: Outcome::Info { reason },
            request_id: None,
            ..completed_operation(id, call, from_ms, from_ms + 2_500, NodeResponse::Done)
        }
    }

    pub(super) fn put(value: u64) -> Call {
        Call::Put { value }
    }

    pub(super) fn version(version: u32) -> NodeResponse {
        NodeResponse::Version { version }
    }

    pub(super) fn value(version: u32, value: u64) -> NodeResponse {
        NodeResponse::Value { version, value }
    }
}
