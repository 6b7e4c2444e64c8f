//! Audit records in clear: who asked, from where, by which API, about which name.
//!
//! The core keeps what it knows itself in clear and ours sealed. Ours is canonical JSON (RFC 8785)
//! under a commitment made before the outcome is known, so that a record can later be proven without
//! being opened to everyone.
//!
//! | file             | idea                                                                       |
//! |------------------|----------------------------------------------------------------------------|
//! | `plain_record`   | what the edge says of a caller, committed to and sealed                    |
//! | `claim`          | that it belongs to the command beside which it stands                      |
//! | `doubts`         | finds records in the name of somebody who did not ask for it               |
//! | `shared_records` | records that stand for many requests                                       |
//! | `shared_looks`   | the same for equal looks at metadata                                       |
//! | `anonymous_budget` | one budget for the entries of all unauthenticated callers                |
//! | `entry`          | one entry, decrypted and checked                                           |
//! | `query`          | reading the audit                                                          |
//! | `words`          | actions and outcomes in words                                              |
//! | `checkpoint`     | the signed roots of the audit's tree                                       |
//! | `log`            | which log they are of                                                      |
//! | `node_key`       | the key with which one node signs them                                     |
//! | `signatures`     | what each node signed, as the cluster stores it                            |
//! | `bundle`         | records in plain with their proofs, as a file                              |
//! | `bundle_file`    | writes and reads one line by line                                          |
//! | `export`         | makes them                                                                 |
//! | `verify`         | verifies them, without a cluster                                           |
//! | `growing_tree`   | the tree's root from the hashes of its leaves                              |
//! | `archive`        | all records, in a folder of bundles that follow one another                |
//! | `mirror`         | the tree in a folder, for whoever verifies without asking the cluster      |
//! | `tile_path`      | where tiles lie, in that folder and in the API                             |
//! | `room`           | how much room is left, and for how long                                    |
//!
//! May depend on `conclave-identity`, `conclave-seal` and the crates below them.

mod access;
mod anonymous_budget;
mod archive;
mod bundle_file;
mod checkpoint;
mod claim;
mod doubts;
mod entry;
pub mod entry_id;
mod export;
mod growing_tree;
mod log;
mod mirror;
mod node_key;
mod plain_record;
mod query;
mod room;
mod shared_looks;
mod shared_records;
mod signatures;
mod tile_path;
mod verify;
mod wire_entry;
mod words;

pub use access::{Access, AccessFilter, RECOVERABLY};
pub use anonymous_budget::AnonymousBudget;
pub use archive::{ARCHIVED, Archive, ArchiveError, ArchiveSource, Archived, SignedCheckpoint};
pub use bundle_file::{BundleWriter, root_by_records, verify_bundles};
pub use checkpoint::{Checkpoint, CheckpointError, CheckpointKey};
pub use claim::Doubt;
pub use doubts::Commitments;
pub use entry::AuditEntry;
pub use export::{AuditExport, ExportPage};
pub use log::{Continued, Log, log_name};
pub use mirror::{Mirror, MirrorError, Mirrored};
pub use node_key::{NodeKey, SignError};
pub use plain_record::{KeptSubject, NewRecord, PlainRecord, Subject};
pub use query::{AuditPage, AuditQuery};
pub use room::AuditRoom;
pub use shared_looks::{SharedLook, SharedLooks};
pub use shared_records::{SharedRecord, SharedRecords, Verdict};
pub use signatures::{Cosigned, NodeSignatures, VerifierKeys};
pub use tile_path::tile_at;
pub use verify::{Fault, Report, Verifier, VerifyError, no_later_one, written};
pub use words::{action_named, action_word, outcome_named, outcome_word};
