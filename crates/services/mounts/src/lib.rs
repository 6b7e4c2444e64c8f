//! Namespaces and mounts: which secrets engine or auth method a path resolves to.
//!
//! | module | purpose |
//! |---|---|
//! | `table` | a snapshot of one namespace's mounts and children |
//! | `find` | resolving a request path |
//! | `unchanged` | the check that it still resolves to the same mount |
//! | `grants` | the mounts that grants name |
//! | `ids` | finding a namespace by ID |
//! | `imported_ids` | the identifiers that an import chooses |
//! | `change` | enabling, tuning, moving and disabling mounts |
//! | `adoption` | enabling the default mount in place of a second `secret/` |
//! | `drafts` | helpers for the commands that change mounts and namespaces |
//! | `log_out` | revoking all tokens of an auth mount |
//! | `namespace_changes` | creating, updating and deleting namespaces |
//! | `offline` | listing the namespaces of a state that no node is serving |
//! | `removed` | disabled mounts, and restoring them |
//! | `removed_namespaces` | listing and restoring deleted namespaces |
//! | `repeated_reads` | checking the setting that lets repeated reads share audit entries |
//! | `deleted` | the paths of deleted mounts, for audit searches |
//! | `sweep` | destroying their data after the recovery period |
//! | `role_certificates` | the certificates that cert auth roles trust |
//!
//! Mounts and namespaces are authorization records in the registry of the namespace that contains them. A
//! request's commands have preconditions on them, and are rejected if they changed. Each mount's store has a
//! unique name, so a later mount at the same path never sees an earlier one's data.
//! The records are in [`conclave_operations::mounts`], because the operations on secrets read them too.
//!
//! This crate is internal. The APIs use it through `conclave-service`, which re-exports its items by name.
//!
//! May depend on `conclave-leases` and the crates below it. It knows no API and no HTTP server.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod adoption;
mod change;
mod deleted;
mod drafts;
mod find;
mod grants;
mod ids;
mod imported_ids;
mod log_out;
mod namespace_changes;
mod offline;
mod removed;
mod removed_namespaces;
mod repeated_reads;
mod role_certificates;
pub mod sweep;
mod table;
mod unchanged;

pub use change::check_path as check_mount_path;
pub use deleted::DeletedMount;
pub use find::PathResolution;
pub use offline::stored_namespaces;
pub use removed::{RECOVERY_PERIOD, RestorableMount};
pub use removed_namespaces::RestorableNamespace;
pub use role_certificates::RoleCertificates;
pub use sweep::sweep;
pub use table::MountMap;
pub use unchanged::{KvMountPath, MountUnchanged, ResolvedPath};

use conclave_cluster::node::Cluster;
use conclave_leases::Leases;
use conclave_operations::{
    mounts::{
        BUILT_IN_MOUNTS, Engine, LocatedMount, Metadata, Mount, MountMove, MountSettings, Namespace,
        NamespaceRecord, random_uuid,
    },
    operations::{Caller, OperationError, Operations},
};
use conclave_seal::Sealer;
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;

/// A hook that removes other data of a destroyed auth mount. It gets the caller, the namespace's storage path
/// and the mount's accessor.
pub type AuthCleanUpHook =
    dyn Fn(Caller, NamespacePath, String) -> BoxFuture<'static, Result<(), OperationError>> + Send + Sync;

/// The namespace and mount operations of a node.
pub struct Mounts {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    leases: Arc<Leases>,
    /// Limits the requests that wait for a read barrier because this node does not know their path.
    unknown: Semaphore,
    /// The same limit for TLS handshakes with an unknown certificate.
    unknown_certificates: Semaphore,
    unindexed_namespaces: ids::UnindexedNamespaces,
    /// The hook set by [`Self::forget_also`].
    others: OnceLock<Box<AuthCleanUpHook>>,
}

impl Mounts {
    /// The maximum number of waiting requests, which are still unauthenticated. Further ones are rejected.
    const BARRIER_WAITERS_MAX: usize = 256;
    /// The maximum number of waiting handshakes. Each blocks a thread.
    const HANDSHAKE_WAITERS_MAX: usize = 32;

    /// Creates the mount operations.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        operations: Arc<Operations>,
        leases: Arc<Leases>,
    ) -> Self {
        Self {
            cluster,
            sealer,
            operations,
            leases,
            unknown: Semaphore::new(Self::BARRIER_WAITERS_MAX),
            unknown_certificates: Semaphore::new(Self::HANDSHAKE_WAITERS_MAX),
            unindexed_namespaces: ids::UnindexedNamespaces::default(),
            others: OnceLock::new(),
        }
    }

    /// Sets the hook that runs when an auth mount's data is destroyed. Only the first call has an effect.
    pub fn forget_also(&self, others: Box<AuthCleanUpHook>) {
        let _ = self.others.set(others);
    }
}
