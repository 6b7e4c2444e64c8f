//! The X.509 and SSH certificates that secrets engines have issued, their revocations, and the published revocation lists
//! (rule 18). Only the check of chains parses certificates; elsewhere serial numbers, names and encodings are opaque.
//!
//! Everything is stored as *engine records*: leases without a parent, which expire automatically and survive every restore.
//!
//! | module | purpose |
//! |---|---|
//! | `store` | the handle to one mount's records, and what a node holds in memory for it |
//! | `layout` | the IDs, stores and encryption of records |
//! | `snapshot` | reading records from one state |
//! | `batch` | changing records atomically |
//! | `items` | other state of an engine, such as ACME accounts |
//! | `capacity` | limits on the number of records |
//! | `certificate` | a stored certificate |
//! | `requester` | who requested it |
//! | `requester_search` | finding the mounts that some entities have used |
//! | `index_key` | the key that orders and filters certificates without decrypting them |
//! | `audit_details` | what audit entries say about a certificate |
//! | `issuance` | the audited use of a CA key, and storing the result |
//! | `revocation` | revoking |
//! | `list_records` | the stored form of a CRL or KRL, and when it is outdated |
//! | `list_numbers` | numbering it |
//! | `publication` | publishing and serving it |
//! | `restores` | revocations that a restore may have lost |
//! | `inventory`, `inventory_query` | listing certificates |
//! | `successors` | finding certificates without a successor |
//! | `ca_directory` | the CAs of all PKI mounts, and which of them signed a certificate |
//! | `ca_cache` | keeps that directory current |
//! | `chains` | whether a certificate or a CA above it is revoked |
//! | `status` | what operators must act on, in all mounts |
//! | `unexpired` | whether an issuer has unexpired certificates |
//! | `problems` | when an issuer needs a successor |
//! | `removal` | destroying a removed mount's records |
//! | `metric_definitions` | names and descriptions of the metrics |
//!
//! May depend on `conclave-api` and the crates below it, never on an API or an engine.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod audit_details;
mod batch;
mod ca_cache;
mod ca_directory;
mod capacity;
mod certificate;
mod chains;
mod index_key;
mod inventory;
mod inventory_query;
mod issuance;
mod items;
mod layout;
mod list_numbers;
mod list_records;
mod metric_definitions;
mod problems;
mod publication;
mod removal;
mod requester;
mod requester_search;
mod restores;
mod revocation;
mod snapshot;
mod status;
mod store;
mod successors;
mod time_corrections;
mod unexpired;

pub use batch::Batch;
pub use ca_cache::register_issuer_source;
pub use ca_directory::{CaCertificate, MountIssuers, SpareKey};
pub use certificate::{Certificate, CertificateKind, StoredCertificate};
pub use chains::{ChainCheck, ChainRevocation};
pub use conclave_proto::certificates::{CertificateProblem, InventoryPage, ListImport, RevocationStatus};
pub use inventory_query::{INVENTORY_PARAMETERS, InventoryQuery};
pub use issuance::{CERTIFICATES_MAX, DEFAULT_RETENTION_MS, NewCertificate, with_engine_grants};
pub use items::{Item, ItemContent, ItemKey};
pub use list_records::ListInfo;
pub use problems::{IssuerSpec, LongestCertificate};
pub use publication::{ListDraft, ListRequest, PublishedList, SignedList};
pub use removal::{clean_up, remove_records};
pub use requester::Requester;
pub use requester_search::mounts_used_by;
pub use restores::{ListSpec, SerialStatus};
pub use revocation::{REVOCATIONS_MAX, Revocation, Revoked};
pub use snapshot::Snapshot;
pub use status::{
    CertificateEngine, MountDescription, certificate_status, command_for, register_engines,
    revoked_ssh_issuers, status_task,
};
pub use store::CertificateStore;

use conclave_service::operations::OperationError;
use conclave_types::time::saturating_timestamp;

const LOG_TARGET: &str = "conclave::certificates";

const HOUR_MS: u64 = 60 * 60 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The number of attempts of a command that conflicts with concurrent ones.
const ATTEMPTS_MAX: usize = 16;

type Result<T, E = OperationError> = std::result::Result<T, E>;

/// A time in RFC 3339, in whole seconds.
fn rfc3339(time_ms: u64) -> String {
    format!("{:.0}", saturating_timestamp(time_ms))
}
