//! The registry: typed authorization records, such as policies, mounts, roles and identities, by kind and
//! name.
//!
//! | module | purpose |
//! |---|---|
//! | `record` | the `Record` trait, and a decrypted record |
//! | `stored` | the storage layout and encryption of records |
//! | `records` | a snapshot of one namespace's in-memory records |
//! | `record_map` | a snapshot's map, which shares unchanged shards with earlier snapshots |
//! | `lookup` | lookup by name, and paging of on-demand records |
//! | `secondary_index`, `index_entries` | find on-demand records by keys in their contents, or in name order |
//! | `recent_writes` | tracks recent writes, so that only changed records are reread |
//! | `computed` | indexes and compiled policies, cached across unrelated changes |
//! | `draft` | transactions that change several records atomically |
//! | `history_view` | what history may know about a record |
//! | `offline` | reads records from the state of a stopped node |
//!
//! Records are stored as secrets in the system namespace, which no API can address. Everything, including the
//! name, is in the encrypted value, which is bound to the secret's current `sealed_revision`. So an attacker
//! with a node certificate but no keys cannot replay an old record.
//!
//! **In-memory records** are few, can affect every request, and are cached on every node. Each namespace has
//! a change counter, which is incremented by the same command that changes one of them. A request that was
//! authorized by them has a precondition on the counter, and fails if anything changed since. The counter
//! also lets a node validate its cache by reading one row.
//!
//! **On-demand records**, such as users, can be numerous ([`Record::ARE_MANY`]). They are looked up by name,
//! and a request that depends on one has a precondition on that record's own revision.

mod computed;
mod draft;
mod history_view;
mod index_entries;
mod lookup;
mod offline;
mod recent_writes;
mod record;
mod record_map;
mod records;
mod secondary_index;
mod stored;

pub use computed::{ChangedRecord, ComputedCache};
pub use draft::{Draft, DraftStep};
pub use draft::{Plan, audit_description};
pub use history_view::{HistoryView, MemberChanges, RecordChange};
pub use lookup::{Page, RecordLookup};
pub use offline::stored_records;
pub use record::{CorruptRecordError, Record};
pub use records::Records;
pub use secondary_index::{FolderSet, IndexedRecord, SortedNames};

use conclave_cluster::{model::SecretId, node::Cluster, state::StateView};
use conclave_seal::{Keyring, SealedReason, Sealer};
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use lookup::RecordCache;
use recent_writes::RecentWrites;
use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    sync::Arc,
};
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, timeout_at},
};

/// A node's access to the registry, with its caches.
pub struct Registry {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    /// The last snapshot of each namespace's in-memory records.
    snapshots: BoundedCache<NamespacePath, Arc<Records>>,
    recent_writes: RecentWrites,
    /// Striped locks, so that each namespace is loaded by one task at a time while others wait for the
    /// result.
    load_locks: [Mutex<()>; 64],
    opened_lately: RecordCache,
    computed_cache: ComputedCache,
    indexes: secondary_index::SecondaryIndexes,
}

/// Why records could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The node is sealed, so it cannot decrypt records.
    #[error(transparent)]
    Sealed(#[from] SealedReason),
    /// The local state cannot be read.
    #[error(transparent)]
    State(#[from] io::Error),
    /// The requested record is corrupt.
    #[error(transparent)]
    Damaged(#[from] CorruptRecordError),
    /// Reading the records timed out.
    #[error("timed out reading the authorization records")]
    Late,
    /// A draft changes or reads more records than one command allows.
    #[error("the request changes too many records for one command")]
    TooMany,
}

impl Registry {
    /// Estimated memory for the decrypted records of all namespaces, and for their indexes.
    const CACHED_BYTES_MAX: usize = 1 << 30;
    /// A larger namespace counts as this much. Every request needs its records, so they must fit into the cache.
    const CACHED_BYTES_PER_NAMESPACE_MAX: usize = Self::CACHED_BYTES_MAX / 4;
    /// Estimated memory for the compiled policies of all namespaces.
    const COMPUTED_BYTES_MAX: usize = 64 << 20;

    /// Creates a registry with empty caches. Records are loaded on first use.
    pub fn new(cluster: Cluster, sealer: Arc<Sealer>) -> Self {
        Self {
            sealer,
            snapshots: BoundedCache::new(Self::CACHED_BYTES_MAX),
            recent_writes: RecentWrites::new(&cluster),
            load_locks: std::array::from_fn(|_| Mutex::default()),
            opened_lately: RecordCache::default(),
            computed_cache: ComputedCache::new(Self::COMPUTED_BYTES_MAX),
            indexes: BoundedCache::new(secondary_index::BYTES_MAX),
            cluster,
        }
    }

    /// Returns a namespace's in-memory records, as of this node's applied state.
    pub async fn records(
        &self,
        namespace: &NamespacePath,
        deadline: Instant,
    ) -> Result<Arc<Records>, RegistryError> {
        let keyring = self.sealer.keyring()?;
        if let Some(records) = self.cached_if_current(namespace, &keyring)? {
            return Ok(records);
        }
        let _guard = self.lock_for_loading(namespace, deadline).await?;
        // Another task may have loaded them while this one waited.
        match self.cached_if_current(namespace, &keyring)? {
            Some(records) => Ok(records),
            None => self.read(namespace, keyring, deadline).await,
        }
    }

    /// Like [`Self::records`], but also rereads each record that was written since the last load. This
    /// detects re-encryption, which changes a record's revision but not the counter.
    pub async fn records_one_by_one(
        &self,
        namespace: &NamespacePath,
        deadline: Instant,
    ) -> Result<Arc<Records>, RegistryError> {
        let keyring = self.sealer.keyring()?;
        let _guard = self.lock_for_loading(namespace, deadline).await?;
        self.read(namespace, keyring, deadline).await
    }

    /// Clears all caches. Records are loaded again on the next use.
    pub fn forget(&self) {
        self.snapshots.clear();
        self.opened_lately.clear();
        self.computed_cache.clear();
        self.indexes.clear();
    }

    pub fn computed(&self) -> &ComputedCache {
        &self.computed_cache
    }

    /// Starts a transaction on the records in `view`.
    pub fn draft<'a>(&'a self, view: &'a StateView, keyring: &'a Arc<Keyring>) -> Draft<'a> {
        Draft::new(self, view, keyring)
    }

    async fn lock_for_loading(
        &self,
        namespace: &NamespacePath,
        deadline: Instant,
    ) -> Result<MutexGuard<'_, ()>, RegistryError> {
        let mut hasher = DefaultHasher::new();
        namespace.as_str().hash(&mut hasher);
        let mutex = &self.load_locks[hasher.finish() as usize % self.load_locks.len()];
        let guard = timeout_at(deadline, mutex.lock()).await;
        guard.map_err(|_| RegistryError::Late)
    }

    /// Returns the cached snapshot if it is still current.
    fn cached_if_current(
        &self,
        namespace: &NamespacePath,
        keyring: &Keyring,
    ) -> io::Result<Option<Arc<Records>>> {
        let Some(snapshot) = self.cached(namespace) else {
            return Ok(None);
        };
        let is_present = snapshot.is_current_in(&self.cluster.view(), keyring)?;
        Ok(is_present.then_some(snapshot))
    }

    /// Returns the records in `view`, which this node must already have reported as applied.
    fn records_in(
        &self,
        view: &StateView,
        keyring: &Arc<Keyring>,
        namespace: &NamespacePath,
    ) -> io::Result<Arc<Records>> {
        let snapshot = self.cached(namespace);
        if let Some(snapshot) = &snapshot
            && snapshot.is_current_in(view, keyring)?
        {
            return Ok(snapshot.clone());
        }
        let previous = self.with_written(snapshot);
        Records::read_since(view, keyring.clone(), namespace, previous.as_ref()).map(Arc::new)
    }

    /// Pairs a cached snapshot with the secrets written since, if those are known.
    fn with_written(
        &self,
        snapshot: Option<Arc<Records>>,
    ) -> Option<(Arc<Records>, Option<BTreeSet<SecretId>>)> {
        let snapshot = snapshot?;
        let written_secrets = self.recent_writes.since(&self.cluster, snapshot.index());
        Some((snapshot, written_secrets))
    }

    async fn read(
        &self,
        namespace: &NamespacePath,
        keyring: Arc<Keyring>,
        deadline: Instant,
    ) -> Result<Arc<Records>, RegistryError> {
        let mut read = self.read_with(namespace, keyring, deadline).await?;
        if read.lacks_keys() {
            // A record uses a key that is committed but not loaded on this node yet.
            let index = self.cluster.view().applied_index().unwrap_or(0);
            let keyring = self.sealer.keyring_as_of(index, deadline).await?;
            read = self.read_with(namespace, keyring, deadline).await?;
        }
        let read = Arc::new(read);
        let bytes = read.memory_bytes().min(Self::CACHED_BYTES_PER_NAMESPACE_MAX);
        self.snapshots.insert(namespace.clone(), read.clone(), bytes);
        Ok(read)
    }

    /// Decrypts the records that are not cached. There can be many, so this runs on a blocking thread.
    async fn read_with(
        &self,
        namespace: &NamespacePath,
        keyring: Arc<Keyring>,
        deadline: Instant,
    ) -> Result<Records, RegistryError> {
        let view = self.cluster.view();
        // Once the index is reported as applied, all changes up to it have been reported too.
        if !self
            .cluster
            .wait_applied(view.applied_index().unwrap_or(0), deadline)
            .await
        {
            return Err(RegistryError::Late);
        }
        let previous = self.with_written(self.cached(namespace));
        let (cluster, namespace) = (self.cluster.clone(), namespace.clone());
        let read_task = tokio::task::spawn_blocking(move || {
            cluster.read("the authorization records", |_| {
                Records::read_since(&view, keyring.clone(), &namespace, previous.as_ref())
            })
        });
        Ok(read_task.await.map_err(io::Error::other)??)
    }

    fn cached(&self, namespace: &NamespacePath) -> Option<Arc<Records>> {
        self.snapshots.get(namespace)
    }
}
