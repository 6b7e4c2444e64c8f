//! The entries of one secondary index, and how they follow the records.

use super::{
    Registry,
    lookup::{READ_BATCH, read_batch},
    secondary_index::{FolderSet, IndexId, IndexOrder, KeysOf, TEXT_KEY_PREFIX},
    stored::{Layout, StoredRecord},
};
use conclave_cluster::{
    model::{NameHmac, SecretId},
    state::StateView,
};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::path_map::PathMap;
use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

/// Estimated memory for one key of one record, and for a record without its keys.
const KEY_BYTES: usize = 64;
const RECORD_BYTES: usize = 192;

/// The index of one kind in one folder, or in a set of them.
#[derive(Default)]
pub(super) struct SecondaryIndex {
    /// The Raft index as of which it is complete. `None` until it is built.
    pub(super) applied_index: Option<u64>,
    /// Each record that has a key or a text, or is in `by_name`.
    pub(super) records: BTreeMap<SecretId, IndexEntry>,
    pub(super) by_key: BTreeMap<NameHmac, BTreeSet<SecretId>>,
    pub(super) by_name: PathMap<Vec<SecretId>>,
    /// The records with [`Registry::MARK_KEY`], in the order of [`Registry::page`].
    pub(super) marked: BTreeMap<NameHmac, SecretId>,
    /// The folders that it covers, their stores, and the version of their set.
    pub(super) labels: BTreeMap<String, String>,
    stores: BTreeSet<NameHmac>,
    folders_version: Option<Arc<dyn Any + Send + Sync>>,
    /// How many records the last rebuild read, including those without a key.
    pub(super) rebuilt_count: usize,
    key_count: usize,
    text_bytes: usize,
}

pub(super) struct IndexEntry {
    pub(super) name: String,
    /// Its position in the order of [`Registry::page`].
    pub(super) name_hmac: NameHmac,
    keys: Vec<NameHmac>,
    pub(super) text: String,
}

/// What an index needs to read its records.
pub(super) struct Source {
    pub(super) id: IndexId,
    /// Replaces the ID's folder.
    pub(super) folders: Option<FolderSet>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) keys_of: KeysOf,
}

impl Source {
    fn layout(&self) -> Layout<'_> {
        Layout {
            keyring: &self.keyring,
            namespace: &self.id.namespace,
            are_many: true,
        }
    }
}

impl SecondaryIndex {
    pub(super) fn pick_in_page_order<T>(
        &self,
        after: Option<NameHmac>,
        pick: impl Fn(&IndexEntry) -> Option<T>,
    ) -> Vec<T> {
        let mut values: Vec<(NameHmac, T)> = self
            .records
            .values()
            .filter(|entry| Some(entry.name_hmac) > after)
            .filter_map(|entry| Some((entry.name_hmac, pick(entry)?)))
            .collect();
        values.sort_unstable_by_key(|(name_hmac, _)| *name_hmac);
        values.into_iter().map(|(_, value)| value).collect()
    }

    pub(super) fn has_folders(&self, folders: Option<&FolderSet>) -> bool {
        let version = self.folders_version.as_ref();
        folders.is_none_or(|folders| version.is_some_and(|version| Arc::ptr_eq(version, &folders.version)))
    }

    /// It reads everything again if the written secrets are unknown, or a folder has lost its label.
    pub(super) fn refresh(
        &mut self,
        view: &StateView,
        source: &Source,
        written_secrets: Option<&BTreeSet<SecretId>>,
    ) -> io::Result<()> {
        if let Some(secrets) = written_secrets.filter(|_| self.has_folders(source.folders.as_ref())) {
            return self.update(view, source, secrets);
        }
        let labels = match &source.folders {
            Some(folders) => (folders.labels)(),
            None => BTreeMap::from([(source.id.folder.clone(), String::new())]),
        };
        let is_kept = |(folder, label)| labels.get::<String>(folder) == Some(label);
        match written_secrets.filter(|_| self.labels.iter().all(is_kept)) {
            Some(secrets) => self.update(view, source, secrets)?,
            None => *self = Self::default(),
        }
        for (folder, label) in labels {
            if self.labels.insert(folder.clone(), label).is_none() {
                self.read_folder(view, source, &folder)?;
            }
        }
        self.folders_version = source.folders.as_ref().map(|folders| folders.version.clone());
        Ok(())
    }

    fn read_folder(&mut self, view: &StateView, source: &Source, folder: &str) -> io::Result<()> {
        let layout = source.layout();
        self.stores.insert(layout.store(folder));
        let mut after = None;
        loop {
            let batch = read_batch(view, layout, source.id.kind, (folder, after), READ_BATCH)?;
            let Some((last, _)) = batch.last() else {
                return Ok(());
            };
            after = Some(*last);
            self.rebuilt_count += batch.len();
            for record in batch.iter().filter_map(|(_, record)| record.as_ref()) {
                self.insert(source, record);
            }
        }
    }

    /// Reads the written secrets again. Most of them are not records of this kind.
    fn update(
        &mut self,
        view: &StateView,
        source: &Source,
        written_secrets: &BTreeSet<SecretId>,
    ) -> io::Result<()> {
        let (layout, id) = (source.layout(), &source.id);
        let kind_prefix = layout.kind_prefix(id.kind);
        for &secret in written_secrets {
            self.remove(source, secret);
            let name_key = view.secret(&secret)?.and_then(|record| record.place);
            let name_key = name_key.filter(|name_key| {
                name_key.namespace == SYSTEM_NAMESPACE
                    && self.stores.contains(&name_key.store)
                    && name_key.name.0.starts_with(&kind_prefix)
            });
            if let Some(name_key) = name_key
                && let Some(record) = StoredRecord::find(view, layout, name_key, |_| None)?
            {
                self.insert(source, &record);
            }
        }
        Ok(())
    }

    /// A corrupt record is skipped, as in a listing.
    fn insert(&mut self, source: &Source, stored_record: &StoredRecord) {
        self.remove(source, stored_record.secret);
        let (Ok(decrypted_record), Some(keys)) = (&stored_record.content, (source.keys_of)(stored_record))
        else {
            return;
        };
        let text: String = keys
            .iter()
            .filter_map(|key| key.strip_prefix(TEXT_KEY_PREFIX))
            .collect();
        let is_marked = keys.iter().any(|key| key == Registry::MARK_KEY);
        let keys = keys
            .iter()
            .filter(|key| !key.starts_with(TEXT_KEY_PREFIX) && *key != Registry::MARK_KEY);
        let keys: Vec<NameHmac> = keys.map(|key| hash(source.layout(), key)).collect();
        if source.id.order == IndexOrder::Keys && !is_marked && keys.is_empty() && text.is_empty() {
            return;
        }
        let (secret, position) = (
            stored_record.secret,
            source.layout().name_hmac(source.id.kind, &decrypted_record.name),
        );
        if let Some(sort_key) = self.sort_key(source.id.order, &decrypted_record.name) {
            let mut secrets = self.by_name.get(&sort_key).cloned().unwrap_or_default();
            secrets.push(secret);
            self.by_name.insert(sort_key, secrets);
        }
        self.marked.extend(is_marked.then_some((position, secret)));
        for key in &keys {
            self.by_key.entry(*key).or_default().insert(stored_record.secret);
        }
        self.key_count += keys.len();
        self.text_bytes += text.len();
        let entry = IndexEntry {
            name: decrypted_record.name.clone(),
            name_hmac: position,
            keys,
            text,
        };
        self.records.insert(stored_record.secret, entry);
    }

    fn remove(&mut self, source: &Source, secret: SecretId) {
        let Some(IndexEntry {
            name,
            name_hmac,
            keys,
            text,
        }) = self.records.remove(&secret)
        else {
            return;
        };
        self.text_bytes -= text.len();
        if let Some(sort_key) = self.sort_key(source.id.order, &name) {
            let mut secrets = self.by_name.get(&sort_key).cloned().unwrap_or_default();
            secrets.retain(|other| *other != secret);
            match secrets.is_empty() {
                true => self.by_name.remove(&sort_key),
                false => self.by_name.insert(sort_key, secrets),
            }
        }
        // A record that was deleted and created again is a new secret, which may already be indexed.
        if self.marked.get(&name_hmac) == Some(&secret) {
            self.marked.remove(&name_hmac);
        }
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

    /// A record's key in `by_name`. Case is folded as in a policy's paths.
    fn sort_key(&self, order: IndexOrder, name: &str) -> Option<String> {
        let (folder, name) = name.split_once('/')?;
        match order {
            IndexOrder::Keys => None,
            IndexOrder::LowercaseName if name.contains(char::is_uppercase) => Some(name.to_lowercase()),
            IndexOrder::Name | IndexOrder::LowercaseName => Some(name.to_owned()),
            IndexOrder::Label => Some(format!("{name} {}{name}", self.labels.get(folder)?)),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        (self.records.len() + self.by_key.len() + self.by_name.key_count() + self.labels.len()) * RECORD_BYTES
            + (self.key_count + self.marked.len()) * KEY_BYTES
            + self.text_bytes
    }
}

/// Keys are hashed, so that a long one takes no more memory.
pub(super) fn hash(layout: Layout<'_>, key: &str) -> NameHmac {
    layout.keyring.record(layout.namespace, "index key", key)
}
