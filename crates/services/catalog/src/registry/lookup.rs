//! Looks up single registry records by name, and lists on-demand records in pages.

use super::{
    Record, Registry, RegistryError,
    stored::{self, Layout, StoredRecord},
};
use conclave_cluster::{
    command::Precondition,
    model::{NameHmac, NameKey, SecretId},
    node::Cluster,
    state::{NameKeySecrets, StateView},
};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use std::{any::Any, io, sync::Arc};
use tokio::{task::JoinHandle, time::Instant};

/// The result of looking up a record at one Raft index.
pub struct RecordLookup<R> {
    /// The record, if it exists.
    pub record: Option<Arc<R>>,
    /// The precondition that the record is unchanged. A command that was authorized by the record must
    /// include it.
    pub unchanged: Precondition,
}

/// One page of records of a kind, in hash order.
pub struct Page<T> {
    /// The values selected from the records.
    pub picked: Vec<T>,
    /// Whether more records follow.
    pub has_more: bool,
}

/// The number of records read per batch.
pub(super) const READ_BATCH: usize = 256;
/// The number of name keys that [`Registry::first`] examines.
const FIRST_PAGE_NAME_KEYS: usize = 16;

/// A cache of decrypted records. An entry is used only while the record is unchanged.
pub(super) struct RecordCache(BoundedCache<SecretId, StoredRecord>);

impl Registry {
    /// Looks up a record by name in this node's applied state.
    pub async fn lookup<R: Record>(
        &self,
        namespace: &NamespacePath,
        name: &str,
        deadline: Instant,
    ) -> Result<RecordLookup<R>, RegistryError> {
        let keyring = self.sealer.keyring()?;
        let index = {
            let view = self.cluster.view();
            let (name_key, stored_record) = self.find::<R>(&view, &keyring, namespace, name)?;
            if !stored_record.as_ref().is_some_and(StoredRecord::lacks_keys) {
                return to_lookup(name_key, stored_record);
            }
            view.applied_index().unwrap_or(0)
        };
        // The record uses a key that is committed but not loaded on this node yet.
        let keyring = self.sealer.keyring_as_of(index, deadline).await?;
        let (name_key, stored_record) = self.find::<R>(&self.cluster.view(), &keyring, namespace, name)?;
        to_lookup(name_key, stored_record)
    }

    /// Lists on-demand records, mapped and filtered by `pick`, up to `limit` results. It covers the names
    /// that start with `folder` and a slash or, if `folder` is empty, those without a slash. The page starts
    /// after the record named `after`. Records that cannot be decrypted are skipped.
    pub async fn page<R: Record, T: Send + 'static>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
        after: Option<&str>,
        limit: usize,
        pick: impl Fn(&str, Arc<R>) -> Option<T> + Send + Sync + 'static,
        deadline: Instant,
    ) -> Result<Page<T>, RegistryError> {
        const { assert!(R::ARE_MANY, "use `Records` for in-memory kinds") };
        let index = self.cluster.view().applied_index().unwrap_or(0);
        let keyring = self.sealer.keyring_as_of(index, deadline).await?;
        let (cluster, namespace, folder) = (self.cluster.clone(), namespace.clone(), folder.to_owned());
        let after = after.map(str::to_owned);
        let read_page = move || -> Result<Page<T>, RegistryError> {
            let layout = Layout::of::<R>(&keyring, &namespace);
            let mut after = after.map(|name| layout.name_hmac(R::KIND, &name));
            let mut values = Vec::new();
            // Every record of a batch is decrypted. One more than the page shows whether another page follows.
            let mut batch_size = limit.saturating_add(1).min(READ_BATCH);
            loop {
                let read = read_next_batch(&cluster, layout, R::KIND, (&folder, after), batch_size)?;
                batch_size = READ_BATCH;
                let Some((last, _)) = read.last() else {
                    return Ok(Page {
                        picked: values,
                        has_more: false,
                    });
                };
                after = Some(*last);
                for stored_record in read.into_iter().filter_map(|(_, record)| record) {
                    let Ok(decrypted_record) = &stored_record.content else {
                        continue;
                    };
                    let Ok(record) = stored_record.record::<R>() else {
                        continue;
                    };
                    let Some(value) = pick(&decrypted_record.name, record) else {
                        continue;
                    };
                    if values.len() == limit {
                        return Ok(Page {
                            picked: values,
                            has_more: true,
                        });
                    }
                    values.push(value);
                }
                if Instant::now() >= deadline {
                    return Err(RegistryError::Late);
                }
            }
        };
        let read_task = spawn_erased(Box::new(move || Box::new(read_page())));
        let page_result = read_task.await.map_err(io::Error::other)?;
        *page_result
            .downcast()
            .expect("the task returns what `read_page` does")
    }

    /// Returns the first few on-demand records in a folder, from this node's applied state. The cost is
    /// constant, however many records the folder has or had. Records that cannot be decrypted are skipped.
    pub fn first<R: Record>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
    ) -> Result<Page<Arc<R>>, RegistryError> {
        const { assert!(R::ARE_MANY, "use `Records` for in-memory kinds") };
        let keyring = self.sealer.keyring()?;
        let layout = Layout::of::<R>(&keyring, namespace);
        let read = read_batch(
            &self.cluster.view(),
            layout,
            R::KIND,
            (folder, None),
            FIRST_PAGE_NAME_KEYS,
        )?;
        let stored_records = || read.iter().filter_map(|(_, record)| record.as_ref());
        Ok(Page {
            // A record whose key is not loaded here yet still exists for other nodes.
            has_more: read.len() == FIRST_PAGE_NAME_KEYS || stored_records().any(StoredRecord::lacks_keys),
            picked: stored_records()
                .filter_map(|record| record.record().ok())
                .collect(),
        })
    }

    pub(super) fn find<R: Record>(
        &self,
        view: &StateView,
        keyring: &Keyring,
        namespace: &NamespacePath,
        name: &str,
    ) -> io::Result<(NameKey, Option<StoredRecord>)> {
        let layout = Layout::of::<R>(keyring, namespace);
        let name_key = layout.name_key(R::KIND, name);
        // Every write of an in-memory record creates the counter. Without a counter, any row here is
        // illegitimate.
        if !R::ARE_MANY && view.secret_at(&stored::counter(name_key.store))?.is_none() {
            return Ok((name_key, None));
        }
        let mut cached_revision = None;
        let cache_lookup = |secret| {
            let cached_record = self.opened_lately.0.get(&secret)?;
            cached_revision = Some(cached_record.sealed_revision);
            Some(cached_record)
        };
        let stored_record = StoredRecord::find(view, layout, name_key, cache_lookup)?;
        if let Some(stored_record) = &stored_record
            && stored_record.content.is_ok()
            && cached_revision != Some(stored_record.sealed_revision)
        {
            self.opened_lately.insert(stored_record);
        }
        Ok((name_key, stored_record))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `lookup`")]
    pub async fn look<R: Record>(
        &self,
        namespace: &NamespacePath,
        name: &str,
        deadline: Instant,
    ) -> Result<RecordLookup<R>, RegistryError> {
        self.lookup(namespace, name, deadline).await
    }
}

/// Runs blocking work. It is not generic, because tokio compiles a task harness for every type of closure.
fn spawn_erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}

type AnyOutput = Box<dyn Any + Send>;

/// [`read_batch`] on the current state. It is not generic, so that [`Cluster::read`] is compiled only once for it.
fn read_next_batch(
    cluster: &Cluster,
    layout: Layout<'_>,
    kind: &str,
    position: (&str, Option<NameHmac>),
    batch_size: usize,
) -> io::Result<Vec<(NameHmac, Option<StoredRecord>)>> {
    cluster.read("records", |view| {
        read_batch(view, layout, kind, position, batch_size)
    })
}

fn to_lookup<R: Record>(
    name_key: NameKey,
    stored_record: Option<StoredRecord>,
) -> Result<RecordLookup<R>, RegistryError> {
    Ok(RecordLookup {
        unchanged: stored::unchanged(name_key, stored_record.as_ref()),
        record: stored_record.as_ref().map(StoredRecord::record).transpose()?,
    })
}

/// Reads a batch of records of one kind and folder, in order of their name HMACs, starting after `after`. A
/// deleted record gives `None`.
pub(super) fn read_batch(
    view: &StateView,
    layout: Layout<'_>,
    kind: &str,
    (folder, after): (&str, Option<NameHmac>),
    batch_size: usize,
) -> io::Result<Vec<(NameHmac, Option<StoredRecord>)>> {
    let (store, kind_prefix) = (layout.store(folder), layout.kind_prefix(kind));
    let rows = view.list_name_keys_after(SYSTEM_NAMESPACE, store, &kind_prefix, after, batch_size)?;
    let open = |(name, row): (NameHmac, NameKeySecrets)| {
        let name_key = NameKey {
            namespace: SYSTEM_NAMESPACE,
            store,
            name,
        };
        let stored_record = match row.secret {
            Some(secret) => StoredRecord::decrypt(view, layout, (name_key, secret), None)?,
            None => None,
        };
        Ok((name, stored_record))
    };
    rows.into_iter().map(open).collect()
}

impl RecordCache {
    const BYTES_MAX: usize = 64 << 20;

    pub(super) fn clear(&self) {
        self.0.clear();
    }

    fn insert(&self, record: &StoredRecord) {
        self.0
            .insert(record.secret, record.clone(), record.memory_bytes());
    }
}

impl Default for RecordCache {
    fn default() -> Self {
        Self(BoundedCache::new(Self::BYTES_MAX))
    }
}
