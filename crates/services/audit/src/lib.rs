//! The plaintext side of the audit log: building, reading, signing, exporting and verifying entries.
//!
//! An entry has two parts. The state machine stores what it knows itself, such as the action and the outcome,
//! unencrypted. This crate adds the encrypted details: caller, address, API and secret name. They are
//! canonical JSON (RFC 8785) under a commitment that is computed before the outcome is known, so an entry can
//! be proven without revealing them. Stored formats call an entry a record, and a name key a place.
//!
//! | module | purpose |
//! |---|---|
//! | `plain_record` | an entry's details, with their commitment and encryption |
//! | `compact_details` | the shorter form in which the details are encrypted |
//! | `certificate_details` | the details of an issued or revoked certificate |
//! | `key_use` | the details of the use of a key |
//! | `repeated_reads` | the details of reads that share an entry |
//! | `command_binding` | the digest that binds the details to their command |
//! | `forged_records` | detection of entries that are attributed to the wrong caller |
//! | `aggregated_entries` | aggregation of repeated denials |
//! | `aggregated_subjects` | the secrets that an aggregated denial names |
//! | `aggregated_reads` | aggregation of repeated metadata reads |
//! | `key_windows` | aggregation of repeated uses of keys |
//! | `read_windows` | aggregation of repeated reads of values |
//! | `window_table` | the windows and counts of both |
//! | `anonymous_budget` | one budget for the entries of all unauthenticated callers |
//! | `entry`, `entry_id` | a decrypted entry, and its ID as text |
//! | `wire_entry` | conversion of an entry to its JSON form |
//! | `vault_entries` | conversion of an entry to the format of Vault's audit devices |
//! | `vault_paths` | the operation and path that a request to any API has in that format |
//! | `request_entries` | which entries share a pair of lines in that format |
//! | `history_note` | what the API layer adds to a step's history |
//! | `redaction` | replacement of tokens in text that callers choose |
//! | `internal_entries` | which entries are only bookkeeping |
//! | `access` | an entry's subject, purpose and effect |
//! | `query` | filtered listing of entries |
//! | `action_names` | the names of actions and outcomes |
//! | `checkpoint` | signed roots of the Merkle tree |
//! | `log` | the log's name, and the logs that it continues |
//! | `node_key` | a node's key for signing checkpoints |
//! | `signatures` | storage and collection of the nodes' signatures |
//! | `export` | entries with their inclusion proofs |
//! | `audited_names` | the names of secrets that have entries |
//! | `exported_selection` | the check that a file has every secret that its export selected |
//! | `bundle_file` | streaming writer and reader of bundle files |
//! | `verify` | offline verification of a bundle |
//! | `bundle_gaps` | what a complete bundle still cannot show |
//! | `incremental_tree` | a Merkle root from a stream of leaf hashes |
//! | `archive` | a directory of consecutive bundles |
//! | `lost` | the ranges that were recorded as lost, in checkpoints and results |
//! | `misdated` | corrections of the cluster's time, in checkpoints and results |
//! | `searched_period` | what a search misses because the cluster's time is or was wrong |
//! | `mirror` | a copy of the Merkle tree as static files |
//! | `tile_path` | the paths of tiles, in a mirror and in the API |
//! | `capacity` | forecast of when the audit log is full |
//!
//! May depend on `conclave-identity`, `conclave-seal` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod access;
mod action_names;
mod aggregated_entries;
mod aggregated_reads;
mod aggregated_subjects;
mod anonymous_budget;
mod archive;
mod audited_names;
mod bundle_file;
mod bundle_gaps;
mod capacity;
mod certificate_details;
mod checkpoint;
mod command_binding;
mod compact_details;
mod entry;
pub mod entry_id;
mod export;
mod exported_selection;
mod forged_records;
#[cfg(test)]
mod fuzz;
pub mod history_note;
mod incremental_tree;
mod internal_entries;
mod key_use;
pub mod key_windows;
mod log;
mod lost;
mod mirror;
mod misdated;
mod node_key;
mod plain_record;
mod query;
pub mod read_windows;
mod redaction;
mod repeated_reads;
pub mod request_entries;
mod searched_period;
mod signatures;
mod tile_path;
pub mod vault_entries;
mod vault_paths;
mod verify;
pub mod window_table;
mod wire_entry;

pub use access::{Access, AccessFilter, SOFT_DELETE_DETAIL};
pub use action_names::{action_name, outcome_name, parse_action, parse_outcome};
pub use aggregated_entries::{AggregatedEntry, AggregationDecision, EntryAggregator};
pub use aggregated_reads::{AggregatedRead, ReadAggregator};
pub use aggregated_subjects::{AggregatedSubjects, NamedSubject};
pub use anonymous_budget::AnonymousBudget;
pub use archive::{
    ARCHIVED_DETAIL_PREFIX, Archive, ArchiveError, ArchiveInventory, ArchiveProgress, ArchiveSource,
    ArchivedLog, SignedCheckpoint,
};
pub use audited_names::AuditedNames;
pub use bundle_file::{
    BundleLine, BundleReader, BundleWriter, root_from_bundles, root_from_stored_bundles, verify_bundles,
    verify_bundles_in,
};
pub use bundle_gaps::BundleGaps;
pub use capacity::AuditCapacity;
pub use certificate_details::CertificateDetails;
pub use checkpoint::{Checkpoint, CheckpointError, CheckpointKey};
pub use command_binding::ForgeryEvidence;
pub use entry::AuditEntry;
pub use export::{AuditExport, ExportPage};
pub use exported_selection::ExportedSelection;
pub use forged_records::CommitmentCache;
pub use key_use::{KEY_COUNTS_NOTICE, KEY_WINDOW_MS, KeyUseDetails, proven_action};
pub use log::{ContinuedLog, Log, log_name};
pub use lost::{last_retained_ms, lost_fault, lost_gap};
pub use mirror::{Mirror, MirrorError, MirrorUpdate};
pub use node_key::{NodeKey, SignError};
pub use plain_record::{NewRecord, OwnedSubject, PlainRecord, Subject, truncated_policies};
pub use query::{AuditPage, AuditQuery};
pub use redaction::{REDACTED, redact_tokens};
pub use repeated_reads::{
    CountedReads, READ_COUNT_DELAY_MS, READ_COUNTS_NOTICE, READ_WINDOW_MAX_S, RepeatedReadDetails,
};
pub use searched_period::{DATE_TOLERANCE_MS, SearchedPeriod};
pub use signatures::{CheckpointSignatures, NodeSignatures, VerifierKeys};
pub use tile_path::parse_tile_path;
pub use vault_paths::READ_COMMANDS;
pub use verify::{Fault, KeyUseTotals, Report, Verifier, VerifyError, continuation_fault, format_time_ms};
