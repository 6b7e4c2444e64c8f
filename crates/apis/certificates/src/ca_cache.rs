//! Keeps a node's [`CaDirectory`] current. A change reloads only its own namespace, and replaces the directory only if issuers
//! changed. An interrupted refresh keeps its progress.

use crate::{
    Result,
    ca_directory::{CaDirectory, MountIssuers},
    store::lock,
};
use conclave_api::AppState;
use conclave_cluster::{
    command::Precondition,
    model::{NameKey, SecretId},
    node::Change,
    state::StateView,
};
use conclave_service::{mounts::Namespace, operations::OperationError};
use conclave_types::name::{NamespacePath, StorePath};
use futures::{FutureExt, future::BoxFuture};
use std::{
    collections::{BTreeMap, HashMap},
    convert::Infallible,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};
use tokio::{
    sync::{
        Mutex as AsyncMutex,
        broadcast::{Receiver, error::TryRecvError},
    },
    task::yield_now,
    time::{Instant, timeout_at},
};

/// How soon a node finds a mount that was both created and removed between two of its refreshes.
const REMOVED_MOUNTS_INTERVAL: Duration = Duration::from_secs(10);

/// Reads the issuers of the mount with this storage namespace and accessor from this node's applied state.
type IssuerSource =
    for<'a> fn(&'a AppState, &'a NamespacePath, &'a str) -> BoxFuture<'a, Result<MountIssuers>>;

static SOURCE: OnceLock<IssuerSource> = OnceLock::new();

/// Sets where CAs come from, because this crate must not know the engine. Only the first call has an effect.
pub fn register_issuer_source(source: IssuerSource) {
    let _ = SOURCE.set(source);
}

#[derive(Default)]
pub(crate) struct CaCache {
    loader: AsyncMutex<Option<Loader>>,
    /// The last directory, and when it was known to be current.
    last: Mutex<Option<(Arc<CaDirectory>, Instant)>>,
}

/// Namespaces are keyed by their storage paths.
struct Loader {
    /// A node sends a change before it reports its entry as applied, so after a read barrier none is missing.
    changes: Receiver<Change>,
    namespaces: BTreeMap<NamespacePath, LoadedNamespace>,
    /// The namespace that was read from each record.
    readers: HashMap<WatchedRecord, NamespacePath>,
    outdated: BTreeMap<NamespacePath, Namespace>,
    /// Their revocations still count, also after their other data is destroyed.
    removed_mounts: Vec<LoadedMount>,
    removed_mounts_time: Instant,
    may_lack_removed_mounts: bool,
    has_new_issuers: bool,
}

struct LoadedNamespace {
    namespace: Namespace,
    children: BTreeMap<NamespacePath, Namespace>,
    mounts: Vec<LoadedMount>,
    preconditions: Vec<Precondition>,
}

pub(crate) struct LoadedMount {
    /// From the root namespace, unless it is removed.
    pub path: String,
    pub store: StorePath,
    pub content: MountIssuers,
}

#[derive(PartialEq, Eq, Hash)]
enum WatchedRecord {
    Existing(SecretId),
    Absent(NameKey),
}

impl CaCache {
    /// The registry drops it when the node is sealed.
    pub(crate) fn of(app: &AppState) -> Arc<Self> {
        let build = || Ok::<_, Infallible>((Self::default(), size_of::<Self>()));
        let Ok(cache) = app
            .operations
            .registry()
            .computed()
            .get_or_build("CA directory", 0, |_| true, build);
        cache
    }

    pub(crate) fn last(&self) -> Option<(Arc<CaDirectory>, Instant)> {
        lock(&self.last).clone()
    }

    /// The directory as of this node's applied state.
    pub(crate) async fn current(&self, app: &AppState) -> Result<Arc<CaDirectory>> {
        let guard = timeout_at(app.deadline(), self.loader.lock()).await;
        let mut guard = guard.map_err(|_| OperationError::Overloaded)?;
        let (loader, time) = (guard.get_or_insert_with(|| Loader::new(app)), Instant::now());
        loader.read_changes(app);
        while let Some((_, namespace)) = loader.outdated.first_key_value() {
            let loaded = LoadedNamespace::load(app, namespace.clone()).boxed().await?;
            loader.replace(loaded);
            yield_now().await;
        }
        if loader.has_new_issuers
            || (loader.may_lack_removed_mounts
                && loader.removed_mounts_time.elapsed() > REMOVED_MOUNTS_INTERVAL)
        {
            loader.load_removed_mounts(app).boxed().await?;
        }
        let directory = match self.last() {
            Some((directory, _)) if !loader.has_new_issuers => directory,
            _ => {
                let mounts = loader.namespaces.values().flat_map(|namespace| &namespace.mounts);
                Arc::new(CaDirectory::new(mounts.chain(&loader.removed_mounts)))
            }
        };
        loader.has_new_issuers = false;
        *lock(&self.last) = Some((directory.clone(), time));
        Ok(directory)
    }
}

impl Loader {
    fn new(app: &AppState) -> Self {
        let root = Namespace::root();
        Self {
            changes: app.cluster.changes(),
            namespaces: BTreeMap::new(),
            readers: HashMap::new(),
            outdated: BTreeMap::from([(root.home.clone(), root)]),
            removed_mounts: Vec::new(),
            removed_mounts_time: Instant::now(),
            may_lack_removed_mounts: true,
            has_new_issuers: true,
        }
    }

    /// Finds the outdated namespaces, by the changes or by all preconditions, whichever are fewer.
    fn read_changes(&mut self, app: &AppState) {
        while self.changes.len() <= self.readers.len() {
            let secret = match self.changes.try_recv() {
                Ok(Change::Secret { secret, .. }) => secret,
                Err(TryRecvError::Empty) => return,
                _ => break,
            };
            let Ok(record) = app.cluster.view().secret(&secret) else {
                break;
            };
            let absent = record.and_then(|record| record.place).map(WatchedRecord::Absent);
            for record in absent.into_iter().chain([WatchedRecord::Existing(secret)]) {
                if let Some(loaded) = self
                    .readers
                    .get(&record)
                    .and_then(|home| self.namespaces.get(home))
                {
                    self.outdated
                        .insert(loaded.namespace.home.clone(), loaded.namespace.clone());
                }
            }
        }
        self.changes = app.cluster.changes();
        let view = app.cluster.view();
        for (home, loaded) in &self.namespaces {
            if !loaded
                .preconditions
                .iter()
                .all(|precondition| holds(&view, precondition))
            {
                self.outdated.insert(home.clone(), loaded.namespace.clone());
            }
        }
    }

    fn replace(&mut self, new: LoadedNamespace) {
        let home = new.namespace.home.clone();
        let (old_mounts, old_children) = self
            .remove(&home)
            .map(|old| (old.mounts, old.children))
            .unwrap_or_default();
        self.has_new_issuers |= old_mounts != new.mounts;
        self.may_lack_removed_mounts = true;
        let mut deleted: Vec<_> = old_children
            .into_keys()
            .filter(|child| !new.children.contains_key(child))
            .collect();
        while let Some(child) = deleted.pop() {
            if let Some(old) = self.remove(&child) {
                self.has_new_issuers |= !old.mounts.is_empty();
                deleted.extend(old.children.into_keys());
            }
        }
        for (child, namespace) in &new.children {
            if !self.namespaces.contains_key(child) {
                self.outdated.insert(child.clone(), namespace.clone());
            }
        }
        self.readers
            .extend(new.records().map(|record| (record, home.clone())));
        self.namespaces.insert(home, new);
    }

    fn remove(&mut self, home: &NamespacePath) -> Option<LoadedNamespace> {
        self.outdated.remove(home);
        let loaded = self.namespaces.remove(home)?;
        for record in loaded.records() {
            self.readers.remove(&record);
        }
        Some(loaded)
    }

    async fn load_removed_mounts(&mut self, app: &AppState) -> Result<()> {
        let mut mounts = Vec::new();
        for mount in unless_corrupt(app.mounts.deleted(app.deadline()).await)? {
            if mount.has_keys
                && let Ok(store) = mount.store()
            {
                mounts.extend(LoadedMount::load(app, mount.path, store, &mount.accessor).await?);
            }
        }
        mounts.retain(LoadedMount::has_cas);
        self.has_new_issuers |= self.removed_mounts != mounts;
        (self.removed_mounts, self.removed_mounts_time) = (mounts, Instant::now());
        self.may_lack_removed_mounts = false;
        Ok(())
    }
}

impl LoadedNamespace {
    async fn load(app: &AppState, namespace: Namespace) -> Result<Self> {
        let deadline = app.deadline();
        let records = app
            .operations
            .registry()
            .records(&namespace.home, deadline)
            .await?;
        let children = unless_corrupt(app.mounts.namespaces_in(&namespace, deadline).await)?;
        let mut mounts = Vec::new();
        let mounts_with_keys = app
            .mounts
            .of_type(&namespace, |engine| engine.has_keys(), deadline);
        for located in unless_corrupt(mounts_with_keys.await)? {
            let path = namespace.path_of(&located.path);
            mounts.extend(LoadedMount::load(app, path, located.store(), &located.mount.accessor).await?);
        }
        let preconditions = mounts
            .iter()
            .map(|mount| mount.content.unchanged)
            .chain([records.unchanged()])
            .collect();
        mounts.retain(LoadedMount::has_cas);
        Ok(Self {
            namespace,
            children: children
                .into_iter()
                .map(|child| (child.home.clone(), child))
                .collect(),
            mounts,
            preconditions,
        })
    }

    fn records(&self) -> impl Iterator<Item = WatchedRecord> {
        self.preconditions
            .iter()
            .filter_map(|precondition| match precondition {
                Precondition::Unchanged { secret, .. } => Some(WatchedRecord::Existing(*secret)),
                Precondition::StillThere { place, .. } => Some(WatchedRecord::Absent(*place)),
                _ => None,
            })
    }
}

impl LoadedMount {
    async fn load(app: &AppState, path: String, store: StorePath, accessor: &str) -> Result<Option<Self>> {
        let Some(source) = SOURCE.get() else {
            return Ok(None);
        };
        let content = unless_corrupt(source(app, &store.namespace, accessor).await.map(Some))?;
        Ok(content.map(|content| Self { path, store, content }))
    }

    fn has_cas(&self) -> bool {
        !(self.content.issuers.is_empty() && self.content.spare_keys.is_empty())
    }
}

impl PartialEq for LoadedMount {
    fn eq(&self, other: &Self) -> bool {
        self.path == other.path && self.content.unchanged == other.content.unchanged
    }
}

fn holds(view: &StateView, precondition: &Precondition) -> bool {
    match precondition {
        Precondition::Unchanged { secret, revision } => {
            matches!(view.secret(secret), Ok(Some(record)) if record.revision == *revision)
        }
        Precondition::StillThere { place, secret } => {
            view.secret_at(place).is_ok_and(|current| current == *secret)
        }
        _ => false,
    }
}

/// One corrupt record must not stop the logins and the issuers of all other mounts. The status reports it.
fn unless_corrupt<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(OperationError::Damaged(_)) => Ok(T::default()),
        result => result,
    }
}
