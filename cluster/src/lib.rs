//! The replicated state machine: secrets, versions, leases and the audit log, all as *ciphertext* (rule 1).
//!
//! This crate has no keys and never sees a value, a secret's name or a caller. Names arrive as HMACs, values
//! and metadata as ciphertext, and the caller as encrypted audit details with a commitment. Time, IDs and
//! ciphertext all come from the Raft entry, so apply is a pure function, and nodes at the same index hold the
//! same state, byte for byte.
//!
//! | module | purpose |
//! |---|---|
//! | `node` | `Cluster`, the handle through which the API layer uses a node |
//! | `model` | the stored records: secrets, versions, name keys, leases and audit entries |
//! | `command` | commands and their outcomes |
//! | `apply` | applies a Raft entry to the state |
//! | `state` | the RocksDB database that holds the state, with its digest and caches |
//! | `propose` | batches commands, forwards them to the leader and retries them |
//! | `read` | read barriers, and the staleness bound of polls |
//! | `time` | the leader's timestamps and clock skew detection |
//! | `agreement` | replica consistency checks: digest exchange, scrub and verify |
//! | `audit` | audit log queries and Merkle proofs |
//! | `backup` | the backup format, its writer and its reader |
//! | `bootstrap` | the state machine version at which a new cluster starts |
//! | `repair` | replaces missing and corrupt audit files with copies that have the recorded hash |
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
//! May depend on `conclave-state-types`, `conclave-raft`, `conclave-audit-retention` and `conclave-backoff`, and on no cipher for
//! data.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod agreement;
pub mod apply;
pub mod audit;
pub mod backup;
mod bootstrap;
pub mod disaster_recovery;
pub mod metric_definitions;
pub mod node;
mod propose;
mod read;
pub mod repair;
pub mod state;
pub mod time;

pub use conclave_state_types::{command, model};

// The released names of renamed items.
#[doc(hidden)]
pub use self::disaster_recovery as founding;
