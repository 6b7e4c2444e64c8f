//! Looks up single registry records by name, and lists on-demand records in pages.

use super::{
    Record, Registry, RegistryError,
    stored::{self, Layout, StoredRecord},
};
use conclave_cluster::{
    command::Precondition,
    model::{NameHmac, NameKey, SecretId},
    state::{NameKeySecrets, StateView},
};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use std::{io, sync::Arc};
use tokio::time::Instant;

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
            let (place, stored) = self.find::<R>(&view, &keyring, namespace, name)?;
            if !stored.as_ref().is_some_and(StoredRecord::lacks_keys) {
                return to_lookup(place, stored);
            }
            view.applied_index().unwrap_or(0)
        };
        // The record uses a key that is committed but not loaded on this node yet.
        let keyring = self.sealer.keyring_as_of(index, deadline).await?;
        let (place, stored) = self.find::<R>(&self.cluster.view(), &keyring, namespace, name)?;
        to_lookup(place, stored)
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
        let reading = tokio::task::spawn_blocking(move || {
            let layout = Layout::of::<R>(&keyring, &namespace);
            let mut after = after.map(|name| layout.name_hmac(R::KIND, &name));
            let mut picked = Vec::new();
            loop {
                let read = cluster.read("records", |view| {
                    read_batch(view, layout, R::KIND, (&folder, after), READ_BATCH)
                })?;
                let Some((last, _)) = read.last() else {
                    return Ok(Page {
                        picked,
                        has_more: false,
                    });
                };
                after = Some(*last);
                for stored in read.into_iter().filter_map(|(_, stored)| stored) {
                    let Ok(opened) = &stored.opened else { continue };
                    let Ok(record) = stored.record::<R>() else {
                        continue;
                    };
                    let Some(found) = pick(&opened.name, record) else {
                        continue;
                    };
                    if picked.len() == limit {
                        return Ok(Page {
                            picked,
                            has_more: true,
                        });
                    }
                    picked.push(found);
                }
                if Instant::now() >= deadline {
                    return Err(RegistryError::Late);
                }
            }
        });
        reading.await.map_err(io::Error::other)?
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
        let stored = || read.iter().filter_map(|(_, stored)| stored.as_ref());
        Ok(Page {
            // A record whose key is not loaded here yet still exists for other nodes.
            has_more: read.len() == FIRST_PAGE_NAME_KEYS || stored().any(StoredRecord::lacks_keys),
            picked: stored().filter_map(|stored| stored.record().ok()).collect(),
        })
    }

    fn find<R: Record>(
        &self,
        view: &StateView,
        keyring: &Keyring,
        namespace: &NamespacePath,
        name: &str,
    ) -> io::Result<(NameKey, Option<StoredRecord>)> {
        let layout = Layout::of::<R>(keyring, namespace);
        let place = layout.name_key(R::KIND, name);
        // Every write of an in-memory record creates the counter. Without a counter, any row here is
        // illegitimate.
        if !R::ARE_MANY && view.secret_at(&stored::counter(place.store))?.is_none() {
            return Ok((place, None));
        }
        let mut cached_revision = None;
        let held = |secret| {
            let cached = self.opened_lately.0.get(&secret)?;
            cached_revision = Some(cached.sealed_revision);
            Some(cached)
        };
        let stored = StoredRecord::find(view, layout, place, held)?;
        if let Some(stored) = &stored
            && stored.opened.is_ok()
            && cached_revision != Some(stored.sealed_revision)
        {
            self.opened_lately.insert(stored);
        }
        Ok((place, stored))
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

fn to_lookup<R: Record>(
    place: NameKey,
    stored: Option<StoredRecord>,
) -> Result<RecordLookup<R>, RegistryError> {
    Ok(RecordLookup {
        unchanged: stored::unchanged(place, stored.as_ref()),
        record: stored.as_ref().map(StoredRecord::record).transpose()?,
    })
}

/// Reads a batch of records of one kind and folder, in order of their name HMACs, starting after `after`. A
/// deleted record gives `None`.
pub(super) fn read_batch(
    view: &StateView,
    layout: Layout<'_>,
    kind: &str,
    (folder, after): (&str, Option<NameHmac>),
    at_once: usize,
) -> io::Result<Vec<(NameHmac, Option<StoredRecord>)>> {
    let (store, beginning) = (layout.store(folder), layout.kind_prefix(kind));
    let places = view.list_name_keys_after(SYSTEM_NAMESPACE, store, &beginning, after, at_once)?;
    let open = |(name, at): (NameHmac, NameKeySecrets)| {
        let place = NameKey {
            namespace: SYSTEM_NAMESPACE,
            store,
            name,
        };
        let stored = match at.secret {
            Some(secret) => StoredRecord::decrypt(view, layout, (place, secret), None)?,
            None => None,
        };
        Ok((name, stored))
    };
    places.into_iter().map(open).collect()
}

impl RecordCache {
    const BYTES_MAX: usize = 64 << 20;

    pub(super) fn clear(&self) {
        self.0.clear();
    }

    fn insert(&self, stored: &StoredRecord) {
        self.0
            .insert(stored.secret, stored.clone(), stored.memory_bytes());
    }
}

impl Default for RecordCache {
    fn default() -> Self {
        Self(BoundedCache::new(Self::BYTES_MAX))
    }
}
