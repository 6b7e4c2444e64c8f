//! Backups: a file with every key-value pair and audit file of the state after one Raft entry, readable without
//! a cluster.
//!
//! Like a node's disk, a backup holds only ciphertext. It has no Raft log. Invariant: a backup that reads
//! without an error is a complete state. Every part has a checksum, the pairs are sorted and must match the
//! state digest, the audit files must match the hashes in the pairs, and a truncated backup lacks the final
//! part. Forgery is detected by the statement in that part, which names the hash of all preceding bytes and
//! which the API layer creates and verifies.
//!
//! | module | purpose |
//! |---|---|
//! | `format` | the file format |
//! | `writer` | streams a state as a backup |
//! | `reader` | reads and verifies an untrusted backup |
//! | `file_parts` | splits audit files into parts, and verifies those |
//! | `secret_rows` | picks one version each of some secrets out of a backup |

mod file_parts;
mod format;
#[cfg(test)]
mod fuzz;
mod reader;
mod secret_rows;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

pub use format::{FilePart, Header};
pub use reader::{
    BackupError, Contents, extract, extract_all, list_secrets, parse_header, read_audit_files, verify,
};
pub use secret_rows::{SecretRows, SecretTable};
pub use writer::Backup;

pub(crate) use format::Part;
pub(crate) use reader::read;
