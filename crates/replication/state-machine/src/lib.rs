//! The state machine: secrets, versions, leases and the audit log, all as *ciphertext* (rule 1). It uses no network.
//! `conclave-cluster` replicates it, and other crates use it through that one.
//!
//! This crate has no keys and never sees a value, a secret's name or a caller. Names arrive as HMACs, values
//! and metadata as ciphertext, and the caller as encrypted audit details with a commitment. Time, IDs and
//! ciphertext all come from the Raft entry, so apply is a pure function, and nodes at the same index hold the
//! same state, byte for byte.
//!
//! | module | purpose |
//! |---|---|
//! | `apply` | applies a Raft entry to the state |
//! | `state` | the store, with its transactions, views and snapshots |
//! | `audit` | the audit log's queries and Merkle proofs |
//! | `backup` | the backup format, its writer and its reader |
//! | `disaster_recovery` | restore from a backup, and recovery from a surviving node |
//!
//! Stored and public names use these terms:
//!
//! | in names | meaning |
//! |---|---|
//! | place | a name key: the HMACs of a secret's namespace, mount and name |
//! | `NameHmac` | one such HMAC, not a Vault token |
//! | store | a KV mount, or the kind and scope of a lease; `Store` is the state's database |
//! | sealed | encrypted |
//! | disclosure, look | a read of a value, a read of metadata |
//! | refusal | a command's rejection |
//! | rules | the state machine version |
//! | audit record | an audit entry |
//!
//! May depend on `conclave-audit-segments`, `conclave-state-database` and the crates below them, and on no
//! cipher for data.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod apply;
pub mod audit;
pub mod backup;
pub mod disaster_recovery;
pub mod metric_definitions;
pub mod state;

use conclave_state_types::{command, model};
