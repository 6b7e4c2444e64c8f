//! The Rust client of a Conclave cluster: secrets, the audit log, change streams and cluster operations over
//! HTTPS.
//!
//! # Getting started
//! A [`Client`] needs the addresses of some nodes, the CA of their API certificates, and a client
//! certificate. It runs on Tokio. Create one and clone it; clones share connections.
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
//! # let address = cluster.api(0);
//! # let ca_file = cluster.layout().authority();
//! # let (certificate_file, key_file) = cluster.layout().client();
//! use conclave_client::{Client, Settings};
//!
//! let client = Client::new(&Settings {
//!     addresses: vec![address],
//!     authority: ca_file,
//!     identity: Some((certificate_file, key_file)),
//!     timeout: Settings::DEFAULT_TIMEOUT,
//! })?;
//! client.put("db/password", b"correct horse").await?;
//! let secret = client.get("db/password", None).await?;
//! assert_eq!(secret.value.as_slice(), b"correct horse");
//! # Ok(())
//! # }
//! ```
//!
//! | Task | Start at |
//! |---|---|
//! | Read and write secrets in the default mount, `secret/` | [`Client::get`], [`Client::put`] |
//! | Use any mount or namespace; read many secrets together | [`Client::store`] |
//! | Rotate a secret, and notice rotations | [`Client::activate`], [`Client::get_if_changed`], [`Client::follow_events`] |
//! | Keep secrets in memory and up to date; start during an outage | [`SecretCache`], [`Fallback`] |
//! | Read the audit log | [`Client::audit_list`], [`Client::follow_audit`] |
//! | Operate the cluster | [`Client::status`], [`Client::members`], [`Client::backup`] |
//! | Call the Vault or Scaleway API with a token | [`KeyedClient`] |
//!
//! Each method names the permission that it requires. The nodes' grants files give permissions to the
//! principal in the client certificate. Requests and responses are in [`messages`] and [`events`], and the
//! types of their fields in [`types`].
//!
//! # Failover
//! Any node serves any request, so the client never looks for the leader. It starts with the node that
//! responded last. It moves on to the next address if the connection fails, or if the node reports that it is
//! sealed, has no quorum or is rate limiting. After a round without success it pauses, for up to 50 ms at
//! first and up to 1 s later, and starts again until [`Settings::timeout`] has passed. A `Retry-After` header
//! extends a pause to at most 1 s.
//!
//! # Retries
//! A request that certainly was not executed is always retried. If it may have been executed, as when a
//! connection breaks before the response, the rule depends on the method:
//!
//! - Reads and idempotent writes are retried ([`Repetition::Harmless`]). With several addresses one attempt
//!   takes at most 40% of the timeout (or 1 s, if that is more), so that a node that hangs leaves time for
//!   the others. A read that is executed twice is audited twice.
//! - Methods marked **not idempotent** return [`ClientError::OutcomeUnknown`] immediately
//!   ([`Repetition::Harmful`]). Check the cluster's state before you call them again.
//!
//! # Errors
//! Every request fails with a [`ClientError`], whose variant tells you what to do next.
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
//! # let client = cluster.client();
//! use conclave_client::ClientError;
//!
//! let password = match client.get("db/missing", None).await {
//!     Ok(secret) => Some(secret.value),
//!     Err(ClientError::NotFound(_)) => None,
//!     Err(error) => return Err(error.into()),
//! };
//! assert!(password.is_none());
//! # Ok(())
//! # }
//! ```
//!
//! # Dependencies
//! May depend on `conclave-vault-client`, `conclave-age-file`, `conclave-proto`, `conclave-outbound`, `conclave-pki`, `conclave-backoff` and the
//! crates below them; never on RocksDB, openraft or axum.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

#![warn(missing_docs)]

mod audit_exports;
mod audit_searches;
mod backup;
mod cache;
mod cluster_settings_requests;
#[doc(hidden)]
pub mod connector;
mod doctor;
mod error;
mod external_effect_requests;
mod fallback;
mod follow;
mod import;
mod join;
mod keyed;
mod native;
mod partial_reads;
mod report;
mod restore_requests;
mod seal_slots;
mod setec;
mod setec_server;
mod settings;
mod source_retries;
mod store_client;
mod tls_diagnosis;
mod transport;
pub mod types;
mod view_requests;

pub use backup::Download;
pub use cache::{CacheError, CacheOptions, CacheStatus, SecretCache};
#[doc(inline)]
pub use conclave_proto::{
    audit_export, audit_search, backups, cluster_settings, events, external_effects, messages, store, views,
};
#[doc(inline)]
pub use conclave_proto::{reports, restore};
pub use error::ClientError;
pub use fallback::Fallback;
#[doc(hidden)]
pub use fallback::{FallbackFile, Snapshot, Start};
pub use follow::{Followed, Follower, Received};
pub use keyed::{KeyedAnswer, KeyedClient};
pub use partial_reads::{Omission, OmissionReason, PartialValues};
pub use report::Report;
pub use setec::{SecretInfo, SecretValue};
pub use settings::{Settings, SettingsError};
pub use store_client::{PutOptions, Rollback, StoreClient};
pub use transport::{Client, Repetition};
