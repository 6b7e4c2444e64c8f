//! Finds on-demand records by keys, by part of a text or in name order, without reading all of them for each request.
//!
//! An index exists only in a node's memory. Its first use reads every record of the kind, and later uses only those that
//! were written since, unless [`RecentWrites`](super::recent_writes::RecentWrites) no longer reaches back that far.

use super::{
    Record, Registry, RegistryError,
    index_entries::{SecondaryIndex, Source, hash},
    lookup::{Page, READ_BATCH},
    stored::{Layout, StoredRecord},
};
use conclave_cluster::{
    model::{NameHmac, SecretId},
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::{cache::BoundedCache, name::NamespacePath, path_map::PathMap};
use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Bound,
    sync::Arc,
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{Instant, timeout_at},
};

/// A kind of on-demand record that can be found by keys.
pub trait IndexedRecord: Record {
    /// The folder that has all records of this kind.
    const FOLDER: &'static str;

    /// The keys by which this record is found. Several records can have the same key.
    fn index_keys(&self) -> Vec<String>;
}

fn own_keys<R: IndexedRecord>(record: Arc<R>) -> Vec<String> {
    record.index_keys()
}

pub(super) type SecondaryIndexes = BoundedCache<IndexId, Arc<Mutex<SecondaryIndex>>>;

/// The records that an index covers, and how it finds them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct IndexId {
    pub(super) namespace: NamespacePath,
    pub(super) kind: &'static str,
    pub(super) folder: String,
    pub(super) order: IndexOrder,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum IndexOrder {
    Keys,
    Name,
    LowercaseName,
    /// By the name, a space, the folder's label and the name again.
    Label,
}

/// Several folders that share one index.
#[derive(Clone)]
pub struct FolderSet {
    /// Tells it from the other sets of a namespace.
    pub name: &'static str,
    /// `labels` is called again only if this is another allocation.
    pub version: Arc<dyn Any + Send + Sync>,
    /// Returns the folders, each with its label.
    pub labels: Arc<dyn Fn() -> BTreeMap<String, String> + Send + Sync>,
}

/// A locked index, and the state that it describes.
struct CurrentIndex {
    index: OwnedMutexGuard<SecondaryIndex>,
    keyring: Arc<Keyring>,
    view: Arc<StateView>,
}

/// Returns a record's keys, or `None` if it is corrupt.
pub(super) type KeysOf = Box<dyn Fn(&StoredRecord) -> Option<Vec<String>> + Send + Sync>;

fn erase_type<R: Record>(keys_of: impl Fn(Arc<R>) -> Vec<String> + Send + Sync + 'static) -> KeysOf {
    Box::new(move |stored_record| stored_record.record::<R>().ok().map(&keys_of))
}

impl IndexId {
    fn of_set<R: Record>(namespace: &NamespacePath, folders: &FolderSet, order: IndexOrder) -> Self {
        const { assert!(R::ARE_MANY, "use `Records` for in-memory kinds") };
        Self {
            namespace: namespace.clone(),
            kind: R::KIND,
            // No folder has a slash.
            folder: format!("/{}", folders.name),
            order,
        }
    }
}

/// Estimated memory for all indexes.
pub(super) const BYTES_MAX: usize = 512 << 20;
pub(super) const TEXT_KEY_PREFIX: &str = "text/";
/// Decrypting a record costs about as much as checking this many written secrets.
const WRITES_PER_RECORD: usize = 4;

/// The names in a folder, in this node's applied state. Other uses of the index wait until this is dropped.
pub struct SortedNames(OwnedMutexGuard<SecondaryIndex>);

impl SortedNames {
    /// The records by name, without the folder and its slash. A lowercase name can stand for several.
    pub fn entries(&self) -> &PathMap<Vec<SecretId>> {
        &self.0.by_name
    }

    /// The stored name of one of the [entries](Self::entries), with the folder.
    pub fn name(&self, secret: &SecretId) -> &str {
        &self.0.records[secret].name
    }

    /// The position of one of the [entries](Self::entries) in the order of [`Registry::page`].
    pub fn position(&self, secret: &SecretId) -> NameHmac {
        self.0.records[secret].name_hmac
    }
}

impl Registry {
    /// The index key that selects a record for [`Self::page_of_marked`].
    pub const MARK_KEY: &'static str = "mark";

    /// The index key that gives a record a text for [`Self::search_texts`]. It is not hashed.
    pub fn text_key(text: &str) -> String {
        format!("{TEXT_KEY_PREFIX}{text}")
    }

    /// The names of up to `limit` records that have a key, in this node's applied state and in an arbitrary but stable
    /// order.
    pub async fn names_with_key<R: IndexedRecord>(
        &self,
        namespace: &NamespacePath,
        key: &str,
        limit: usize,
        deadline: Instant,
    ) -> Result<Vec<String>, RegistryError> {
        self.names_in_folder_with_key(namespace, R::FOLDER, own_keys::<R>, key, limit, deadline)
            .await
    }

    /// Like [`Self::names_with_key`], for a kind with several folders. Every call for a kind must have the same `keys_of`,
    /// because the calls share an index.
    pub async fn names_in_folder_with_key<R: Record>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
        keys_of: impl Fn(Arc<R>) -> Vec<String> + Send + Sync + 'static,
        key: &str,
        limit: usize,
        deadline: Instant,
    ) -> Result<Vec<String>, RegistryError> {
        let CurrentIndex { index, keyring, .. } =
            self.index_by_key(namespace, folder, keys_of, deadline).await?;
        let key = hash(Layout::of::<R>(&keyring, namespace), key);
        let secrets = index.by_key.get(&key).into_iter().flatten().take(limit);
        Ok(secrets.map(|secret| index.records[secret].name.clone()).collect())
    }

    /// The names of the records whose [text](Self::text_key) contains one of `parts`. The order and `after` are those of
    /// [`Self::page`].
    pub async fn search_texts<R: IndexedRecord>(
        &self,
        namespace: &NamespacePath,
        parts: &[String],
        after: Option<&str>,
        deadline: Instant,
    ) -> Result<Vec<String>, RegistryError> {
        let CurrentIndex { index, keyring, .. } = self
            .index_by_key(namespace, R::FOLDER, own_keys::<R>, deadline)
            .await?;
        let after = after.map(|name| Layout::of::<R>(&keyring, namespace).name_hmac(R::KIND, name));
        Ok(index.pick_in_page_order(after, |entry| {
            let is_match = parts.iter().any(|part| entry.text.contains(part.as_str()));
            is_match.then(|| entry.name.clone())
        }))
    }

    /// Like [`Self::page`], but reads only the records that have [`Self::MARK_KEY`], all from one state.
    pub async fn page_of_marked<R: IndexedRecord, T>(
        &self,
        namespace: &NamespacePath,
        after: Option<&str>,
        limit: usize,
        pick: impl Fn(Arc<R>) -> Option<T>,
        deadline: Instant,
    ) -> Result<Page<T>, RegistryError> {
        let CurrentIndex { index, keyring, view } = self
            .index_by_key(namespace, R::FOLDER, own_keys::<R>, deadline)
            .await?;
        let after = after.map(|name| Layout::of::<R>(&keyring, namespace).name_hmac(R::KIND, name));
        let mut entries = index
            .marked
            .range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let names = entries.by_ref().take(limit);
        let names = Vec::from_iter(names.map(|(_, secret)| index.records[secret].name.clone()));
        let has_more = entries.next().is_some();
        drop(index);
        let mut picked = Vec::new();
        for batch in names.chunks(READ_BATCH) {
            if Instant::now() >= deadline {
                return Err(RegistryError::Late);
            }
            for name in batch {
                let (_, stored_record) = self.find::<R>(&view, &keyring, namespace, name)?;
                let record = stored_record.and_then(|stored_record| stored_record.record::<R>().ok());
                picked.extend(record.and_then(&pick));
            }
            tokio::task::yield_now().await;
        }
        Ok(Page { picked, has_more })
    }

    /// The position of a name in the order of [`Self::page`].
    pub async fn page_position<R: Record>(
        &self,
        namespace: &NamespacePath,
        name: &str,
        deadline: Instant,
    ) -> Result<NameHmac, RegistryError> {
        let applied_index = self.cluster.view().applied_index().unwrap_or(0);
        let keyring = self.sealer.keyring_as_of(applied_index, deadline).await?;
        Ok(Layout::of::<R>(&keyring, namespace).name_hmac(R::KIND, name))
    }

    /// Records that cannot be decrypted are skipped.
    pub async fn sorted_names<R: Record>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
        ignores_case: bool,
        deadline: Instant,
    ) -> Result<SortedNames, RegistryError> {
        let order = if ignores_case {
            IndexOrder::LowercaseName
        } else {
            IndexOrder::Name
        };
        let current_index = self
            .index_by_name::<R>(namespace, folder, order, deadline)
            .await?;
        Ok(SortedNames(current_index.index))
    }

    /// The names of the records in several folders that have one of `keys`. Every call for a kind must have the same `keys_of`.
    pub async fn names_in_folders_with_keys<R: Record>(
        &self,
        namespace: &NamespacePath,
        folders: &FolderSet,
        keys_of: impl Fn(Arc<R>) -> Vec<String> + Send + Sync + 'static,
        keys: &[&str],
        deadline: Instant,
    ) -> Result<Vec<String>, RegistryError> {
        let id = IndexId::of_set::<R>(namespace, folders, IndexOrder::Keys);
        let CurrentIndex { index, keyring, .. } = self
            .current_index(id, Some(folders), erase_type(keys_of), deadline)
            .await?;
        let layout = Layout::of::<R>(&keyring, namespace);
        let secrets = keys.iter().filter_map(|key| index.by_key.get(&hash(layout, key)));
        Ok(secrets
            .flatten()
            .map(|secret| index.records[secret].name.clone())
            .collect())
    }

    /// The records in several folders. An entry's key is its name, a space, its folder's label and its name again.
    pub async fn labelled_names<R: Record>(
        &self,
        namespace: &NamespacePath,
        folders: &FolderSet,
        deadline: Instant,
    ) -> Result<SortedNames, RegistryError> {
        let id = IndexId::of_set::<R>(namespace, folders, IndexOrder::Label);
        let keys_of = erase_type(|_: Arc<R>| Vec::new());
        Ok(SortedNames(
            self.current_index(id, Some(folders), keys_of, deadline)
                .await?
                .index,
        ))
    }

    async fn index_by_key<R: Record>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
        keys_of: impl Fn(Arc<R>) -> Vec<String> + Send + Sync + 'static,
        deadline: Instant,
    ) -> Result<CurrentIndex, RegistryError> {
        const { assert!(R::ARE_MANY, "use `Records` for in-memory kinds") };
        let id = IndexId {
            namespace: namespace.clone(),
            kind: R::KIND,
            folder: folder.to_owned(),
            order: IndexOrder::Keys,
        };
        self.current_index(id, None, erase_type(keys_of), deadline).await
    }

    /// Up to `limit` names in a folder that follow `after` in byte order, in this node's applied state. Both they and
    /// `after` are without the folder and its slash. Records that cannot be decrypted are skipped.
    pub async fn names_after<R: Record>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
        after: &str,
        limit: usize,
        deadline: Instant,
    ) -> Result<Vec<String>, RegistryError> {
        let CurrentIndex { index, .. } = self
            .index_by_name::<R>(namespace, folder, IndexOrder::Name, deadline)
            .await?;
        let names = index.by_name.range("", after, None).map(|(name, _)| name);
        let names = names.skip_while(|name| *name == after).take(limit);
        Ok(names.map(str::to_owned).collect())
    }

    /// The names in a folder that contain `part`, without the folder and its slash. The order and `after`, which has the
    /// folder, are those of [`Self::page`].
    pub async fn names_containing<R: Record>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
        part: &str,
        after: Option<&str>,
        deadline: Instant,
    ) -> Result<Vec<String>, RegistryError> {
        let CurrentIndex { index, keyring, .. } = self
            .index_by_name::<R>(namespace, folder, IndexOrder::Name, deadline)
            .await?;
        let after = after.map(|name| Layout::of::<R>(&keyring, namespace).name_hmac(R::KIND, name));
        Ok(index.pick_in_page_order(after, |entry| {
            let (_, name) = entry.name.split_once('/')?;
            name.contains(part).then(|| name.to_owned())
        }))
    }

    async fn index_by_name<R: Record>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
        order: IndexOrder,
        deadline: Instant,
    ) -> Result<CurrentIndex, RegistryError> {
        const { assert!(R::ARE_MANY, "use `Records` for in-memory kinds") };
        let id = IndexId {
            namespace: namespace.clone(),
            kind: R::KIND,
            folder: folder.to_owned(),
            order,
        };
        self.current_index(id, None, erase_type(|_: Arc<R>| Vec::new()), deadline)
            .await
    }

    /// Locks an index and brings it up to this node's applied state.
    async fn current_index(
        &self,
        id: IndexId,
        folders: Option<&FolderSet>,
        keys_of: KeysOf,
        deadline: Instant,
    ) -> Result<CurrentIndex, RegistryError> {
        let shared_index = self.indexes.get_or_insert_with(id.clone(), 0, Arc::default);
        let lock_future = timeout_at(deadline, shared_index.clone().lock_owned());
        let mut index = lock_future.await.map_err(|_| RegistryError::Late)?;
        let view = self.cluster.view();
        let applied_index = view.applied_index().unwrap_or(0);
        // Once the index is reported as applied, all changes up to it have been reported too.
        if !self.cluster.wait_applied(applied_index, deadline).await {
            return Err(RegistryError::Late);
        }
        let keyring = self.sealer.keyring_as_of(applied_index, deadline).await?;
        // Most folders are small, and are read again faster than a busy cluster's writes.
        let writes_max =
            (index.records.len().max(index.rebuilt_count) + index.labels.len()) * WRITES_PER_RECORD;
        let written_secrets = index
            .applied_index
            .and_then(|since| self.recent_writes.since(&self.cluster, since))
            .filter(|secrets| secrets.len() <= writes_max);
        if written_secrets.as_ref().is_some_and(BTreeSet::is_empty) && index.has_folders(folders) {
            index.applied_index = Some(applied_index);
            return Ok(CurrentIndex { index, keyring, view });
        }
        let cluster = self.cluster.clone();
        let source = Source {
            id: id.clone(),
            folders: folders.cloned(),
            keyring: keyring.clone(),
            keys_of,
        };
        // The task finishes even after a timeout, so that a retry finds the index built.
        let update_task = tokio::task::spawn_blocking(move || {
            index.applied_index = None;
            cluster.read("records", |_| {
                index.refresh(&view, &source, written_secrets.as_ref())
            })?;
            index.applied_index = Some(applied_index);
            Ok::<_, RegistryError>((index, view))
        });
        let join_result = timeout_at(deadline, update_task)
            .await
            .map_err(|_| RegistryError::Late)?;
        let (index, view) = join_result.map_err(io::Error::other)??;
        self.indexes.insert(id, shared_index, index.memory_bytes());
        Ok(CurrentIndex { index, keyring, view })
    }
}
