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
        let shared_index = self
            .indexes
            .get_or_insert_with(cache_key.clone(), 0, Arc::default);
        let lock_future = timeout_at(deadline, shared_index.clone().lock_owned());
        let mut index = lock_future.await.map_err(|_| RegistryError::Late)?;
        let view = self.cluster.view();
        let applied_index = view.applied_index().unwrap_or(0);
        // Once the index is reported as applied, all changes up to it have been reported too.
        if !self.cluster.wait_applied(applied_index, deadline).await {
            return Err(RegistryError::Late);
        }
        let keyring = self.sealer.keyring_as_of(applied_index, deadline).await?;
        let key = hash(Layout::of::<R>(&keyring, namespace), key);
        let written_secrets = index
            .applied_index
            .and_then(|since| self.recent_writes.since(&self.cluster, since));
        let (cluster, namespace) = (self.cluster.clone(), namespace.clone());
        // The task finishes even after a timeout, so that a retry finds the index built.
        let update_task = tokio::task::spawn_blocking(move || {
            let layout = Layout::of::<R>(&keyring, &namespace);
            cluster.read("records", |_| match &written_secrets {
                Some(secrets) => index.update::<R>(&view, layout, secrets),
                None => index.rebuild::<R>(&view, layout),
            })?;
            index.applied_index = Some(applied_index);
            Ok::<_, RegistryError>(index)
        });
        let join_result = timeout_at(deadline, update_task)
            .await
            .map_err(|_| RegistryError::Late)?;
        let index = join_result.map_err(io::Error::other)??;
        self.indexes.insert(cache_key, shared_index, index.memory_bytes());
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
            for record in batch.iter().filter_map(|(_, record)| record.as_ref()) {
                self.insert::<R>(layout, record);
            }
        }
    }

    /// Reads the written secrets again. Most of them are not records of this kind.
    fn update<R: IndexedRecord>(
        &mut self,
        view: &StateView,
        layout: Layout<'_>,
        written_secrets: &BTreeSet<SecretId>,
    ) -> io::Result<()> {
        let (store, kind_prefix) = (layout.store(R::FOLDER), layout.kind_prefix(R::KIND));
        for &secret in written_secrets {
            self.remove(secret);
            let name_key = view.secret(&secret)?.and_then(|record| record.place);
            let name_key = name_key.filter(|name_key| {
                (name_key.namespace, name_key.store) == (SYSTEM_NAMESPACE, store)
                    && name_key.name.0.starts_with(&kind_prefix)
            });
            if let Some(name_key) = name_key
                && let Some(record) = StoredRecord::find(view, layout, name_key, |_| None)?
            {
                self.insert::<R>(layout, &record);
            }
        }
        Ok(())
    }

    /// A corrupt record is skipped, as in a listing.
    fn insert<R: IndexedRecord>(&mut self, layout: Layout<'_>, stored_record: &StoredRecord) {
        self.remove(stored_record.secret);
        let (Ok(decrypted_record), Ok(record)) = (&stored_record.content, stored_record.record::<R>()) else {
            return;
        };
        let keys: Vec<NameHmac> = record.index_keys().iter().map(|key| hash(layout, key)).collect();
        if keys.is_empty() {
            return;
        }
        for key in &keys {
            self.by_key.entry(*key).or_default().insert(stored_record.secret);
        }
        self.key_count += keys.len();
        self.records
            .insert(stored_record.secret, (decrypted_record.name.clone(), keys));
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
