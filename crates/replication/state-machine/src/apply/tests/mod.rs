//! Tests of the state machine.
//!
//! | module | purpose |
//! |---|---|
//! | `model` | compares random commands with a reference model |
//! | `determinism` | the same entries give the same state, however they are grouped |
//! | `earlier_rules` | logs of old state machine versions give the same state |
//! | `rejections` | invalid commands are rejected and change nothing |
//! | `secrets` | name keys, version numbers, expiry and reads |
//! | `active` | the active version, and check-and-set on it |
//! | `expiry` | expiry is permanent, and an undelete restores the former state |
//! | `fetch` | reading a value with its metadata |
//! | `leases` | lease validity, revocation and cleanup |
//! | `bounds` | size limits on responses and stored outcomes |
//! | `unanswered_reads` | a node that resolves gets from its cache has the leader's state |
//! | `version_terms` | a put that destroys a cached version reads none of its rows, and gives the same state |
//! | `unaudited` | which steps need no audit entry |
//! | `idempotency` | each proposal applies once, and retries get the same response |
//! | `maintenance_limits` | one entry does little maintenance, and maintenance keeps up |
//! | `audit_entries` | writing, chaining, pruning and querying audit entries |
//! | `audit_segments` | blocks, segments and audit files, and the raise to the version that has them |
//! | `identities` | the index of audit entries by identity |
//! | `history` | what history records, and its limits |
//! | `inline_secrets` | inline fields in name key rows |
//! | `retention` | pruning by age, and only after archiving |
//! | `tree` | the Merkle tree and map, and their proofs |
//! | `storage` | snapshots, restarts and corruption |
//! | `fuzz` | arbitrary bytes get a deterministic outcome |
//! | `golden` | the stored format |

mod active;
mod audit_entries;
mod audit_segments;
mod bounds;
mod determinism;
mod earlier_rules;
mod expiry;
mod fetch;
pub(crate) mod fixtures;
mod fuzz;
mod golden;
mod history;
mod idempotency;
mod identities;
mod inline_secrets;
mod leases;
mod maintenance_limits;
mod model;
mod rejections;
mod retention;
mod secret_record;
mod secrets;
mod storage;
mod tree;
mod unanswered_reads;
mod unaudited;
mod version_terms;
