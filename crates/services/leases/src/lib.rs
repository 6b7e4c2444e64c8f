//! Leases: credentials that a caller presents and that can expire, such as tokens, API keys and single-use
//! IDs.
//!
//! A lease has two identifiers. The *bearer* is the secret credential. Only its keyed digest is stored and
//! looked up, so timing reveals nothing about it. The *handle* identifies the lease without the credential.
//!
//! | module | purpose |
//! |---|---|
//! | `api_key` | the stored form of API keys |
//! | `anchor` | parent leases without a holder |
//! | `kind` | what each kind of lease declares about its content |
//! | `content` | encrypting and verifying that content |
//! | `find` | lookup by bearer, handle or ID, and listing |
//! | `path_index` | the index of leases by the path that issued them |
//! | `path_scan` | finding the leases below a path prefix |
//! | `quota` | a quota on one part of that index |
//! | `change` | granting, renewing and revoking |
//! | `tailnet_key` | creating, updating and deleting Tailscale keys |
//! | `key_trace` | showing those keys after they expired or were deleted |
//! | `key_holder` | authenticating with those keys |
//! | `amend` | read-modify-write of shared state |
//! | `redeem` | spending a use and reading the content |
//! | `private_entries` | storage that is private to a lease, for cubbyholes |
//! | `cache` | the cache of decrypted leases |
//! | `objects` | serializing plaintext objects in lease content |
//! | `capacity` | limits on the number of API keys and access tokens |
//! | `random_text` | random bearers and handles |
//! | `token` | the stored form of Vault tokens |
//! | `token_index` | finding them by policy, entity, role or creator |
//! | `root_token` | the leases of root tokens |
//! | `browser_session` | the sessions of the web console |
//! | `barrier_limit` | the limit on unknown callers that wait for a read barrier |
//!
//! Validity is decided by the state machine when it applies the holder's command
//! ([`Precondition::Living`](conclave_cluster::command::Precondition::Living)), or by this node after a read
//! barrier.
//!
//! This crate is internal. The APIs use it through `conclave-service`, which re-exports its items by name.
//!
//! May depend on `conclave-operations` and the crates below it. It knows no API and no HTTP server.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod amend;
mod anchor;
mod api_key;
mod audit_identity;
mod barrier_limit;
mod browser_session;
mod cache;
mod capacity;
mod change;
mod content;
mod find;
mod key_holder;
mod key_trace;
mod kind;
pub mod objects;
mod path_index;
mod path_scan;
mod private_entries;
mod quota;
mod random_text;
mod redeem;
mod root_token;
mod tailnet_key;
mod token;
mod token_index;

pub use amend::LeaseUpdate;
pub use anchor::Anchor;
pub use api_key::{
    ApiKey, DescriptionError, ExpiredKeyMarker, KeyPermissions, OauthClient, ProjectPermissions,
    TailnetPrefix,
};
pub use audit_identity::issuing;
pub use barrier_limit::BarrierLimiter;
pub use browser_session::{BrowserSession, SessionTtls};
pub use change::{GrantedLease, LeaseIdentifiers, NewLease};
pub use find::{LeasePage, LeaseSelector};
pub use key_holder::{AuthKey, KeyEndReason, KeyHolder};
pub use key_trace::KnownKey;
pub use kind::LeaseContent;
pub use path_index::{PathIndexed, Subgroup};
pub use path_scan::PathScan;
pub use private_entries::EntryOwner;
pub use quota::Quota;
pub use random_text::random_characters;
pub use root_token::{ROOT_TOKEN_PATH, root_token_lease, temporary_token_lease};
pub use tailnet_key::AccessToken;
pub use token::{IssuingRole, Token};
pub use token_index::TokenKey;

use cache::LeaseCache;
use capacity::{CapacityLimiter, ClientShares};
use conclave_cluster::{model::LeaseId, node::Cluster};
use conclave_operations::operations::Operations;
use conclave_seal::{PlaintextCache, Sealer};
use quota::Allowances;
use std::{any::Any, sync::Arc};
use token_index::TokenIndexes;

/// The lease operations of a node.
pub struct Leases {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    barrier_limiter: BarrierLimiter,
    /// The maximum number of valid API keys, and separately of access tokens.
    keys_max: usize,
    room_for_keys: CapacityLimiter,
    room_for_traces: CapacityLimiter,
    room_for_tokens: CapacityLimiter,
    shares_of_tokens: ClientShares,
    allowances: Allowances,
    cache: LeaseCache,
    token_indexes: TokenIndexes,
}

/// A valid, decrypted lease.
#[derive(Clone)]
pub struct Lease<T> {
    /// Its ID.
    pub id: LeaseId,
    /// The identifier by which it is found without the credential.
    pub handle: Arc<str>,
    /// Its parent.
    pub parent: Option<LeaseId>,
    /// The number of its ancestors.
    pub depth: u8,
    /// State time in milliseconds when it was granted.
    pub made_ms: u64,
    /// State time in milliseconds when it expires.
    pub ends_ms: Option<u64>,
    /// State time in milliseconds beyond which no renewal extends it. `None`: there is no such limit.
    pub last_ms: Option<u64>,
    /// Uses left, if they are limited.
    pub uses_left: Option<u32>,
    /// State time in milliseconds when these fields were read.
    pub seen_ms: u64,
    /// The content that the API stores in it.
    pub content: Arc<T>,
}

impl Leases {
    /// `keys_max` is the maximum number of valid API keys.
    pub fn new(cluster: Cluster, sealer: Arc<Sealer>, operations: Arc<Operations>, keys_max: usize) -> Self {
        Self {
            cluster,
            sealer,
            operations,
            barrier_limiter: BarrierLimiter::default(),
            keys_max,
            room_for_keys: CapacityLimiter::default(),
            room_for_traces: CapacityLimiter::default(),
            room_for_tokens: CapacityLimiter::default(),
            shares_of_tokens: ClientShares::default(),
            allowances: Allowances::default(),
            cache: LeaseCache::default(),
            token_indexes: TokenIndexes::default(),
        }
    }

    /// Returns a value that is cached with a lease's decrypted content, or calls `derive`. The value must be
    /// small, and may depend only on the lease's ID, handle and content. It does not show that the lease is
    /// valid. `derive` runs under a lock, so it must be quick and must not look up a lease.
    pub fn derived<T, D: Any + Send + Sync>(&self, lease: &Lease<T>, derive: impl FnOnce() -> D) -> Arc<D> {
        self.cache.derived(lease, derive)
    }
}

impl PlaintextCache for Leases {
    fn forget_opened(&self) {
        self.cache.clear();
    }
}
