//! What earlier imports from one source wrote. The cluster stores it, so any host can repeat or resume an import.
//!
//! Invariant: an object's record is stored before the object is created. After a crash, the record therefore still says
//! that an import created it.

use crate::{
    server::Server,
    snapshot::{NamesById, Object},
};
use conclave_client::ClientError;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Ledger {
    server: Server,
    /// The API path of the records.
    pub(super) path: String,
    /// The cluster's limit for a secret's value, which it reports with the records.
    pub(super) value_bytes_max: usize,
    is_dry_run: bool,
    /// By the object's API path from the root namespace. Keys for secrets, credentials and names start with `#`.
    records: BTreeMap<String, Record>,
    dirty_keys: BTreeSet<String>,
}

/// What is known about one object. It holds no secret. The field names are stored.
#[derive(Clone, Default, PartialEq, Debug, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) namespace: String,
    /// `None` for a secret or a credential.
    pub(super) object: Option<Object>,
    /// Whether an import created it, as opposed to finding it.
    pub(super) is_created: bool,
    /// The digest of its fields in Conclave when they last matched the source. For a secret that was overwritten: of its
    /// metadata and version states.
    pub(super) digest: Option<String>,
    /// For an entity: the digest of what its logins had reported at that time.
    pub(super) logins_digest: Option<String>,
    /// For an entity: whether it was disabled in Conclave, and not by an import.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_offboarded: bool,
    /// For a disabled entity: its update time when it last matched the source. An offboarding changes only that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) update_time: Option<String>,
    /// The digest of both sides when the operator chose Conclave's.
    pub(super) kept: Option<String>,
    /// For a KV mount: its accessor at the source, which marks the imported versions.
    pub(super) source_accessor: Option<String>,
    /// For a KV mount: the accessors of the source's earlier mounts at its path, newest first. Their secrets are still in
    /// Conclave's mount.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) former_source_accessors: Vec<String>,
    /// For a KV v2 secret that was overwritten: the current version that the import left.
    pub(super) version: Option<u32>,
    /// For a token or a secret ID: its accessor in Conclave. Older imports ignore it and do not record it. The cluster does
    /// not interpret records, so it needs no state machine version.
    pub(super) local_accessor: Option<String>,
    /// For an object that was pruned: the body of the request that restores it.
    pub(super) pruned: Option<Value>,
    /// The earlier names that are still to be added to an entity and its aliases.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) pending_names: NamesById,
}

/// Assumed for a cluster that does not report its limit.
const DEFAULT_VALUE_BYTES_MAX: usize = 1 << 20;
const WRITE_RECORDS_MAX: usize = 200;
const WRITE_BYTES_MAX: usize = 256 << 10;
/// Each one costs a request for every secret that only Conclave has.
const FORMER_ACCESSORS_MAX: usize = 16;

impl Record {
    /// The accessors of the source's mounts whose secrets were imported into this mount, newest first.
    pub(super) fn source_accessors(&self) -> Vec<String> {
        let accessors = self.source_accessor.iter().chain(&self.former_source_accessors);
        accessors.cloned().collect()
    }

    pub(super) fn set_source_accessor(&mut self, accessor: Option<String>) {
        let mut former_accessors = self.source_accessors();
        former_accessors.retain(|former_accessor| Some(former_accessor) != accessor.as_ref());
        former_accessors.truncate(FORMER_ACCESSORS_MAX);
        (self.source_accessor, self.former_source_accessors) = (accessor, former_accessors);
    }
}

impl Ledger {
    pub(super) async fn load(
        server: &Server,
        source_id: String,
        is_dry_run: bool,
    ) -> Result<Self, ClientError> {
        #[derive(Deserialize)]
        struct Page {
            records: BTreeMap<String, Record>,
            next: Option<String>,
            value_bytes_max: Option<usize>,
        }
        let path = format!("sys/import/records/{source_id}");
        let (mut records, mut query) = (BTreeMap::new(), Some(String::new()));
        let mut value_bytes_max = DEFAULT_VALUE_BYTES_MAX;
        while let Some(current) = query {
            let too_old = || {
                ClientError::Invalid("this cluster is too old for --all; upgrade all its nodes".to_owned())
            };
            let page: Page = server
                .read(&format!("{path}{current}"))
                .await?
                .ok_or_else(too_old)?;
            records.extend(page.records);
            value_bytes_max = page.value_bytes_max.unwrap_or(value_bytes_max);
            query = page
                .next
                .map(|key| format!("?after={}", utf8_percent_encode(&key, NON_ALPHANUMERIC)));
        }
        Ok(Self {
            server: server.clone(),
            path,
            value_bytes_max,
            is_dry_run,
            records,
            dirty_keys: BTreeSet::new(),
        })
    }

    pub(super) fn get(&self, key: &str) -> Option<&Record> {
        self.records.get(key)
    }

    /// The records whose keys start with `prefix`, by the rest of their keys.
    pub(super) fn below<'l>(&'l self, prefix: &'l str) -> impl Iterator<Item = (&'l str, &'l Record)> {
        let records = self.records.range(prefix.to_owned()..);
        records.map_while(move |(key, record)| Some((key.strip_prefix(prefix)?, record)))
    }

    /// The objects of a namespace that have a record.
    pub(super) fn objects(&self, namespace: &str) -> impl Iterator<Item = (&Object, &Record)> {
        let records = self
            .records
            .values()
            .filter(move |record| record.namespace == namespace);
        records.filter_map(|record| Some((record.object.as_ref()?, record)))
    }

    /// Sets or removes a record. It is stored by the next [`Self::save`].
    pub(super) fn set(&mut self, key: String, record: Option<Record>) {
        if self.records.get(&key) == record.as_ref() {
            return;
        }
        match record {
            Some(record) => self.records.insert(key.clone(), record),
            None => self.records.remove(&key),
        };
        self.dirty_keys.insert(key);
    }

    /// Removes the records of everything below a path that ends with a slash.
    pub(super) fn forget_below(&mut self, prefix: &str) {
        let is_below = |key: &&String| key.trim_start_matches('#').starts_with(prefix);
        let keys: Vec<String> = self.records.keys().filter(is_below).cloned().collect();
        for key in keys {
            self.set(key, None);
        }
    }

    /// Stores the changed records, except in a dry run.
    pub(super) async fn save(&mut self) -> Result<(), ClientError> {
        if self.is_dry_run {
            self.dirty_keys.clear();
        }
        while !self.dirty_keys.is_empty() {
            let (mut batch, mut bytes) = (Map::new(), 0);
            while batch.len() < WRITE_RECORDS_MAX
                && bytes < WRITE_BYTES_MAX
                && let Some(key) = self.dirty_keys.pop_first()
            {
                let mut record = json!(self.records.get(&key));
                if let Some(fields) = record.as_object_mut() {
                    fields.retain(|_, value| !value.is_null());
                }
                bytes += key.len() + record.to_string().len();
                batch.insert(key, record);
            }
            self.server
                .write(&self.path, &json!({ "records": batch }))
                .await?;
        }
        Ok(())
    }
}
