//! The immutable files that store the audit log: their names, formats, writers and readers. Blocks and rows
//! are opaque bytes here; `conclave-audit-segments` gives them their meaning.
//!
//! Every replica writes its own files and compares their hashes, so **the bytes of a file must depend only on
//! what was added to its writer**. Any change to them needs a new state machine version.
//!
//! Integers are big-endian. Every byte that a reader uses is covered by a checksum. A corrupt, truncated or
//! missing file gives an error of kind `InvalidData` that names its path; other I/O errors keep their kind.
//!
//! | module | purpose |
//! |---|---|
//! | `file_id` | file names, and what the state records about a file |
//! | `file_writer` | creates a file atomically and durably |
//! | `audit_file` | reads, verifies and deletes a file |
//! | `file_cache` | the bounded cache of descriptors and segment indexes |
//! | `part` | the checksummed parts that both formats consist of |
//! | `segment` | the format of blocks and their index |
//! | `sorted_table` | the format of fixed-size rows that are sorted by path |
//!
//! May depend on no other Conclave crate, no cipher, no database and no async runtime.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod audit_file;
mod file_cache;
mod file_id;
mod file_writer;
#[cfg(test)]
mod fuzz;
mod part;
mod segment;
mod sorted_table;
#[cfg(test)]
mod tests;

pub use audit_file::{AuditFile, is_corrupt_file_error, verify_file};
pub use file_cache::FileCache;
pub use file_id::{FileId, FileKind, FileRecord, is_audit_file_name};
pub use file_writer::{FileWriter, write_file};
pub use segment::{BlockSummary, IndexKey, IndexKind, SegmentReader, SegmentWriter};
pub use sorted_table::{SortedTable, SortedTableWriter};
