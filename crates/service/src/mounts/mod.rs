//! Namespaces, and what is mounted in them: which store, or which way to log in, a path leads to.
//!
//! | file        | idea                                                              |
//! |-------------|-------------------------------------------------------------------|
//! | `namespace` | what a namespace is, and where all that is in it is stored        |
//! | `mount`     | what a path leads to                                              |
//! | `table`     | all that lies in one namespace, as it was at one index            |
//! | `find`      | what a request's path leads to                                    |
//! | `unchanged` | the check that it still resolves to the same mount                |
//! | `grants`    | the mounts that grants name                                       |
//! | `ids`       | which namespace an id belongs to                                  |
//! | `change`    | mounting, changing, moving and taking away                        |
//! | `drafts`    | helpers for the commands that change mounts and namespaces        |
//! | `log_out`   | ending the tokens of all who logged in at a mount                 |
//! | `children`  | making, changing and deleting namespaces                          |
//! | `removed`   | what was taken away, and bringing it back                         |
//! | `sweep`     | destroying what nobody can bring back any more                    |
//! | `uuid`      | random ids                                                        |
//! | `vouching`  | which certificates let somebody log in                            |
//!
//! Both are records that decide rights (`src/registry`), each in the registry of the namespace that it lies in. So whoever
//! found something by them names them with every command, and is refused where it is no longer there. A mount's store has a
//! name of its own, which nothing else ever has: what is mounted at the same path later finds nothing of the former.

mod change;
mod children;
mod drafts;
mod find;
mod grants;
mod ids;
mod log_out;
mod mount;
mod namespace;
mod offline;
mod removed;
pub mod sweep;
mod table;
mod unchanged;
mod uuid;
mod vouching;

pub use find::Found;
pub use mount::{CleanUp, Config, Engine, EngineType, Mount, Mounted, Moved};
pub use namespace::{Metadata, Namespace};
pub use offline::stored_namespaces;
pub use removed::{RESTORABLE, Restorable};
pub use sweep::sweep;
pub use unchanged::{KvMountPath, MountUnchanged, ResolvedPath};
pub use uuid::random as random_uuid;
pub use vouching::RoleCertificates;

use crate::{
    leases::Leases,
    operations::{Caller, OperationError, Operations},
};
use conclave_cluster::node::Cluster;
use conclave_seal::Sealer;
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;

/// Has others forget a way to log in that is gone for good: on whose behalf, where its namespace is stored, and its accessor.
pub type Forget =
    dyn Fn(Caller, NamespacePath, String) -> BoxFuture<'static, Result<(), OperationError>> + Send + Sync;

/// The namespaces and mounts of a cluster.
pub struct Mounts {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    leases: Arc<Leases>,
    /// Whoever asks for what this node does not know waits until it has asked the others.
    unknown: Semaphore,
    /// The same of handshakes that show a certificate which is not known here.
    strangers: Semaphore,
    unindexed: ids::UnindexedNamespaces,
    /// Who else keeps something of ways to log in.
    others: OnceLock<Box<Forget>>,
}

impl Mounts {
    /// So many wait at once; the others are refused. Nobody has identified them yet.
    const UNKNOWN_MAX: usize = 256;
    /// Each of these keeps a thread.
    const STRANGERS_MAX: usize = 32;

    /// Those of this node's cluster.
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
            unknown: Semaphore::new(Self::UNKNOWN_MAX),
            strangers: Semaphore::new(Self::STRANGERS_MAX),
            unindexed: ids::UnindexedNamespaces::default(),
            others: OnceLock::new(),
        }
    }

    /// Has this asked too when what was stored in mounts is destroyed. Only the first counts.
    pub fn forget_also(&self, others: Box<Forget>) {
        let _ = self.others.set(others);
    }
}
