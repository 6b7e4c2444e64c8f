//! Finds on-demand records by keys in their contents, without reading all of them for each request.
//!
//! An index exists only in a node's memory. Its first use reads every record of the kind, and later uses only those that
//! were written since, unless [`RecentWrites`](super::recent_writes::RecentWrites) no longer reaches back that far.

use super::{
    Record, Registry, RegistryError,
    lookup::{READ_BATCH, read_batch},
    stored::{Layout, StoredRecord},
};
use conclave_cluster::{
    model::{NameHmac, SecretId},
    state::StateView,
};
use conclave_seal::SYSTEM_NAMESPACE;
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

/// A kind of on-demand record that can be found by keys.
pub trait IndexedRecord: Record {
    /// The folder that has all records of this kind.
    const FOLDER: &'static str;

    /// The keys by which this record is found. Several records can have the same key.
    fn index_keys(&self) -> Vec<String>;
}

/// The indexes by namespace and kind.
pub(super) type SecondaryIndexes = BoundedCache<(NamespacePath, &'static str), Arc<Mutex<SecondaryIndex>>>;

/// Estimated memory for all indexes.
pub(super) const BYTES_MAX: usize = 256 << 20;
/// Estimated memory for one key of one record, and for a record without its keys.
const KEY_BYTES: usize = 64;
const RECORD_BYTES: usize = 192;

/// The index of one kind in one namespace.
#[derive(Default)]
pub(super) struct SecondaryIndex {
    /// The Raft index as of which it is complete. `None` until it is built.
    applied_index: Option<u64>,
    /// The name and the keys of each record that has any.
    records: BTreeMap<SecretId, (String, Vec<NameHmac>)>,
    by_key: BTreeMap<NameHmac, BTreeSet<SecretId>>,
    key_count: usize,
}

impl Registry {
    /// The names of up to `limit` records that have a key, in this node's applied state and in an arbitrary but stable
    /// order.
    pub async fn names_with_key<R: IndexedRecord>(
        &self,
        namespace: &NamespacePath,
        key: &str,
        limit: usize,
        deadline: Instant,
    ) -> Result<Vec<String>, RegistryError> {
        const { assert!(R::ARE_MANY, "use `Records` for in-memory kinds") };
        let cache_key = (namespace.clone(), R::KIND);
        let shared = self
            .indexes
            .get_or_insert_with(cache_key.clone(), 0, Arc::default);
        let locking = timeout_at(deadline, shared.clone().lock_owned());
        let mut index = locking.await.map_err(|_| RegistryError::Late)?;
        let view = self.cluster.view();
        let applied_index = view.applied_index().unwrap_or(0);
        // Once the index is reported as applied, all changes up to it have been reported too.
        if !self.cluster.wait_applied(applied_index, deadline).await {
            return Err(RegistryError::Late);
        }
        let keyring = self.sealer.keyring_as_of(applied_index, deadline).await?;
        let key = hash(Layout::of::<R>(&keyring, namespace), key);
        let written = index
            .applied_index
            .and_then(|since| self.written.since(&self.cluster, since));
        let (cluster, namespace) = (self.cluster.clone(), namespace.clone());
        // The task finishes even after a timeout, so that a retry finds the index built.
        let updating = tokio::task::spawn_blocking(move || {
            let layout = Layout::of::<R>(&keyring, &namespace);
            cluster.read("records", |_| match &written {
                Some(written) => index.update::<R>(&view, layout, written),
                None => index.rebuild::<R>(&view, layout),
            })?;
            index.applied_index = Some(applied_index);
            Ok::<_, RegistryError>(index)
        });
        let updated = timeout_at(deadline, updating)
            .await
            .map_err(|_| RegistryError::Late)?;
        let index = updated.map_err(io::Error::other)??;
        self.indexes.insert(cache_key, shared, index.memory_bytes());
        let secrets = index.by_key.get(&key).into_iter().flatten().take(limit);
        Ok(secrets.map(|secret| index.records[secret].0.clone()).collect())
    }
}

impl SecondaryIndex {
    fn rebuild<R: IndexedRecord>(&mut self, view: &StateView, layout: Layout<'_>) -> io::Result<()> {
        *self = Self::default();
        let mut after = None;
        loop {
            let batch = read_batch(view, layout, R::KIND, (R::FOLDER, after), READ_BATCH)?;
            let Some((last, _)) = batch.last() else {
                return Ok(());
            };
            after = Some(*last);
            for stored in batch.iter().filter_map(|(_, stored)| stored.as_ref()) {
                self.insert::<R>(layout, stored);
            }
        }
    }

    /// Reads the written secrets again. Most of them are not records of this kind.
    fn update<R: IndexedRecord>(
        &mut self,
        view: &StateView,
        layout: Layout<'_>,
        written: &BTreeSet<SecretId>,
    ) -> io::Result<()> {
        let (store, kind_prefix) = (layout.store(R::FOLDER), layout.kind_prefix(R::KIND));
        for &secret in written {
            self.remove(secret);
            let place = view.secret(&secret)?.and_then(|record| record.place);
            let place = place.filter(|place| {
                (place.namespace, place.store) == (SYSTEM_NAMESPACE, store)
                    && place.name.0.starts_with(&kind_prefix)
            });
            if let Some(place) = place
                && let Some(stored) = StoredRecord::find(view, layout, place, |_| None)?
            {
                self.insert::<R>(layout, &stored);
            }
        }
        Ok(())
    }

    /// A corrupt record is skipped, as in a listing.
    fn insert<R: IndexedRecord>(&mut self, layout: Layout<'_>, stored: &StoredRecord) {
        self.remove(stored.secret);
        let (Ok(opened), Ok(record)) = (&stored.opened, stored.record::<R>()) else {
            return;
        };
        let keys: Vec<NameHmac> = record.index_keys().iter().map(|key| hash(layout, key)).collect();
        if keys.is_empty() {
            return;
        }
        for key in &keys {
            self.by_key.entry(*key).or_default().insert(stored.secret);
        }
        self.key_count += keys.len();
        self.records.insert(stored.secret, (opened.name.clone(), keys));
    }

    fn remove(&mut self, secret: SecretId) {
        let (_, keys) = self.records.remove(&secret).unwrap_or_default();
        self.key_count -= keys.len();
        for key in &keys {
            let Some(secrets) = self.by_key.get_mut(key) else {
                continue;
            };
            secrets.remove(&secret);
            if secrets.is_empty() {
                self.by_key.remove(key);
            }
        }
    }

    fn memory_bytes(&self) -> usize {
        (self.records.len() + self.by_key.len()) * RECORD_BYTES + self.key_count * KEY_BYTES
    }
}

/// Keys are hashed, so that a long one takes no more memory.
fn hash(layout: Layout<'_>, key: &str) -> NameHmac {
    layout.keyring.record(layout.namespace, "index key", key)
}
