//! Typed records of our own that decide rights, by kind and name: policies, mounts, roles, and who somebody is.
//!
//! | file      | idea                                                                 |
//! |-----------|----------------------------------------------------------------------|
//! | `record`  | what a kind of record is                                             |
//! | `stored`  | how one is stored                                                    |
//! | `records` | those that decide every call of a namespace, as they were at one index |
//! | `look`    | one by its name alone, and those of which there are many in pages    |
//! | `written` | what was written lately: no more is read again                       |
//! | `computed` | indexes and compiled policies, kept across unrelated changes        |
//! | `draft`   | what is to become of some of them in one command                     |
//!
//! They lie in the system's namespace, where no API can name a place, by the same commands as secrets. All that is said
//! lies in the value, names too, and that opens only at the secret's present sealed revision: whoever has a node's
//! certificate and no keys puts no old one back.
//!
//! Most decide about every call, are few, and lie in every node's memory. Each namespace has a counter beside them, which
//! every change of one raises in the same command. So whoever judges by them names the counter's revision, and is refused
//! where anything changed since; and a node sees by one row whether what it holds in memory is what the state has.
//!
//! Others are many, as users are ([`Record::ARE_MANY`]). They are found by their name alone, and whoever judges by one names
//! its own revision.

mod computed;
mod draft;
mod look;
mod offline;
mod record;
mod records;
mod stored;
mod written;

pub use computed::ComputedCache;
pub use draft::{Draft, Planned};
pub use draft::{Plan, told};
pub use look::{Page, Seen};
pub use offline::stored_records;
pub use record::{DamagedRecord, Record};
pub use records::Records;

use conclave_cluster::{model::SecretId, node::Cluster, state::StateView};
use conclave_seal::{Keyring, SealedReason, Sealer};
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use look::OpenedLately;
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
use written::Written;

/// The records that one node holds in memory.
pub struct Registry {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    /// What decides every call, as it was last read.
    held: BoundedCache<NamespacePath, Arc<Records>>,
    written: Written,
    /// One reading of a namespace at a time: others wait for what it finds. A few namespaces share one.
    reading: [Mutex<()>; 64],
    opened_lately: OpenedLately,
    computed: ComputedCache,
}

/// Why there are no records to judge by.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// There are no keys to open them with.
    #[error(transparent)]
    Sealed(#[from] SealedReason),
    /// Local damage.
    #[error(transparent)]
    State(#[from] io::Error),
    /// The one that was asked for does not open.
    #[error(transparent)]
    Damaged(#[from] DamagedRecord),
    /// Reading them took too long.
    #[error("the records that decide rights were not read in time")]
    Late,
    /// More than one command can change or name.
    #[error("too many records are changed at once")]
    TooMany,
}

impl Registry {
    /// Estimated memory for the decrypted records of all namespaces, and for their indexes.
    const HELD_BYTES_MAX: usize = 1 << 30;
    /// A larger namespace counts as this much. Every request needs its records, so they must fit into the cache.
    const HELD_BYTES_PER_NAMESPACE_MAX: usize = Self::HELD_BYTES_MAX / 4;
    /// Estimated memory for the compiled policies of all namespaces.
    const COMPUTED_BYTES_MAX: usize = 64 << 20;

    /// None yet: they are read when somebody asks.
    pub fn new(cluster: Cluster, sealer: Arc<Sealer>) -> Self {
        Self {
            sealer,
            held: BoundedCache::new(Self::HELD_BYTES_MAX),
            written: Written::new(&cluster),
            reading: std::array::from_fn(|_| Mutex::default()),
            opened_lately: OpenedLately::default(),
            computed: ComputedCache::new(Self::COMPUTED_BYTES_MAX),
            cluster,
        }
    }

    /// The records that decide every call of a namespace, as this node has applied them by now.
    pub async fn records(
        &self,
        namespace: &NamespacePath,
        deadline: Instant,
    ) -> Result<Arc<Records>, RegistryError> {
        let keyring = self.sealer.keyring()?;
        if let Some(present) = self.present(namespace, &keyring)? {
            return Ok(present);
        }
        let _turn = self.turn(namespace, deadline).await?;
        // Somebody may have read them meanwhile.
        match self.present(namespace, &keyring)? {
            Some(present) => Ok(present),
            None => self.read(namespace, keyring, deadline).await,
        }
    }

    /// As [`Self::records`], after a look at each that was written since: to seal one anew changes its revision, and not the
    /// counter's.
    pub async fn records_one_by_one(
        &self,
        namespace: &NamespacePath,
        deadline: Instant,
    ) -> Result<Arc<Records>, RegistryError> {
        let keyring = self.sealer.keyring()?;
        let _turn = self.turn(namespace, deadline).await?;
        self.read(namespace, keyring, deadline).await
    }

    /// Drops all records from memory, until somebody asks for them again.
    pub fn forget(&self) {
        self.held.clear();
        self.opened_lately.forget();
        self.computed.clear();
    }

    pub fn computed(&self) -> &ComputedCache {
        &self.computed
    }

    /// Drafts a change of records as they are at one index.
    pub fn draft<'a>(&'a self, view: &'a StateView, keyring: &'a Arc<Keyring>) -> Draft<'a> {
        Draft::new(self, view, keyring)
    }

    async fn turn(
        &self,
        namespace: &NamespacePath,
        deadline: Instant,
    ) -> Result<MutexGuard<'_, ()>, RegistryError> {
        let mut hasher = DefaultHasher::new();
        namespace.as_str().hash(&mut hasher);
        let reading = &self.reading[hasher.finish() as usize % self.reading.len()];
        let turn = timeout_at(deadline, reading.lock()).await;
        turn.map_err(|_| RegistryError::Late)
    }

    /// What is held, if the state has the same.
    fn present(&self, namespace: &NamespacePath, keyring: &Keyring) -> io::Result<Option<Arc<Records>>> {
        let Some(held) = self.held(namespace) else {
            return Ok(None);
        };
        let is_present = held.are_those_of(&self.cluster.view(), keyring)?;
        Ok(is_present.then_some(held))
    }

    /// Those of a state that this node has reported as applied.
    fn records_in(
        &self,
        view: &StateView,
        keyring: &Arc<Keyring>,
        namespace: &NamespacePath,
    ) -> io::Result<Arc<Records>> {
        let held = self.held(namespace);
        if let Some(held) = &held
            && held.are_those_of(view, keyring)?
        {
            return Ok(held.clone());
        }
        let held = self.with_written(held);
        Records::read_since(view, keyring.clone(), namespace, held.as_ref()).map(Arc::new)
    }

    /// What is held, with what was written since, if that is known.
    fn with_written(&self, held: Option<Arc<Records>>) -> Option<(Arc<Records>, Option<BTreeSet<SecretId>>)> {
        let held = held?;
        let written = self.written.since(&self.cluster, held.index());
        Some((held, written))
    }

    async fn read(
        &self,
        namespace: &NamespacePath,
        keyring: Arc<Keyring>,
        deadline: Instant,
    ) -> Result<Arc<Records>, RegistryError> {
        let mut read = self.read_with(namespace, keyring, deadline).await?;
        if read.lack_keys() {
            // Somebody sealed with keys that are committed, and not held here yet.
            let index = self.cluster.view().applied_index().unwrap_or(0);
            let keyring = self.sealer.keyring_as_of(index, deadline).await?;
            read = self.read_with(namespace, keyring, deadline).await?;
        }
        let read = Arc::new(read);
        let bytes = read.memory_bytes().min(Self::HELD_BYTES_PER_NAMESPACE_MAX);
        self.held.insert(namespace.clone(), read.clone(), bytes);
        Ok(read)
    }

    /// Opens what is not held already, in the background: there may be many.
    async fn read_with(
        &self,
        namespace: &NamespacePath,
        keyring: Arc<Keyring>,
        deadline: Instant,
    ) -> Result<Records, RegistryError> {
        let view = self.cluster.view();
        // Then it has also told what was written up to there.
        if !self
            .cluster
            .wait_applied(view.applied_index().unwrap_or(0), deadline)
            .await
        {
            return Err(RegistryError::Late);
        }
        let held = self.with_written(self.held(namespace));
        let (cluster, namespace) = (self.cluster.clone(), namespace.clone());
        let reading = tokio::task::spawn_blocking(move || {
            cluster.read("what decides rights", |_| {
                Records::read_since(&view, keyring.clone(), &namespace, held.as_ref())
            })
        });
        Ok(reading.await.map_err(io::Error::other)??)
    }

    fn held(&self, namespace: &NamespacePath) -> Option<Arc<Records>> {
        self.held.get(namespace)
    }
}
