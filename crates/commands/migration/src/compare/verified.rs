//! Remembers the KV v2 secrets whose values were found equal, so that a later run need not read them again.
//!
//! On either server, a version's value never changes, and its mount's accessor, name, number and creation time identify it.
//! A fingerprint covers these for every readable version on both servers, and nothing of a value. So it states a fact that
//! stays true, whatever is later deleted, created again or restored. The cluster stores the fingerprints as import records,
//! which a backup restores together with the secrets.
//!
//! Invariant: a fingerprint is added only after its values were compared. Losing one only costs time.

use crate::{secrets::reading::SecretVersions, server::Server};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_client::ClientError;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Fingerprint([u8; FINGERPRINT_BYTES]);

/// The verified secrets of one mount. It takes 24 bytes for each.
pub(crate) struct VerifiedSecrets {
    /// A client of the cluster's root namespace.
    server: Server,
    /// The API path of the records.
    path: String,
    /// The keys of the records that earlier runs stored.
    record_keys: Vec<String>,
    /// Their contents, sorted.
    stored: Vec<StoredFingerprint>,
    unsaved: RefCell<Vec<Fingerprint>>,
    has_difference: Cell<bool>,
}

struct StoredFingerprint {
    fingerprint: Fingerprint,
    /// The position in `record_keys`.
    record: u32,
    /// Whether a secret had it in this run.
    is_current: Cell<bool>,
}

const FINGERPRINT_BYTES: usize = 16;
/// Keeps a page of records below 6 MiB.
const FINGERPRINTS_PER_RECORD: usize = 128;
const RECORDS_PER_WRITE: usize = 32;

impl Fingerprint {
    /// Each side is a mount's ID and the secret's versions in it. `None` if a creation time is unknown.
    pub(super) fn new(
        name: &str,
        readable: &BTreeSet<u32>,
        sides: [(&str, &SecretVersions); 2],
    ) -> Option<Self> {
        let mut hasher = Sha256::new();
        let mut add = |bytes: &[u8]| {
            hasher.update((bytes.len() as u64).to_be_bytes());
            hasher.update(bytes);
        };
        add(name.as_bytes());
        for (mount_id, versions) in sides {
            add(mount_id.as_bytes());
            for &version in readable {
                add(&version.to_be_bytes());
                add(versions.created_time(version)?.as_bytes());
            }
        }
        let digest = hasher.finalize();
        Some(Self(std::array::from_fn(|position| digest[position])))
    }
}

impl VerifiedSecrets {
    /// `mount` is the path from the root namespace. Its records are apart from the ledger's, which every run holds in memory.
    pub(crate) async fn load(server: &Server, ledger_path: &str, mount: &str) -> Result<Self, ClientError> {
        #[derive(Default, Deserialize)]
        struct Page {
            records: BTreeMap<String, Record>,
            next: Option<String>,
        }
        #[derive(Deserialize)]
        struct Record {
            #[serde(default)]
            fingerprints: String,
        }
        let path = format!("{ledger_path}-{}", short_digest(mount.as_bytes()));
        let (mut record_keys, mut stored, mut query) = (Vec::new(), Vec::new(), Some(String::new()));
        while let Some(current) = query {
            let page: Page = server
                .read(&format!("{path}{current}"))
                .await?
                .unwrap_or_default();
            for (key, record) in page.records {
                let bytes = STANDARD.decode(record.fingerprints).unwrap_or_default();
                stored.extend(bytes.as_chunks().0.iter().map(|bytes| StoredFingerprint {
                    fingerprint: Fingerprint(*bytes),
                    record: record_keys.len() as u32,
                    is_current: Cell::new(false),
                }));
                record_keys.push(key);
            }
            // The keys are hexadecimal.
            query = page.next.map(|key| format!("?after={key}"));
        }
        stored.sort_unstable_by_key(|entry| entry.fingerprint);
        Ok(Self {
            server: server.clone(),
            path,
            record_keys,
            stored,
            unsaved: RefCell::default(),
            has_difference: Cell::new(false),
        })
    }

    /// Whether earlier runs verified nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    /// Whether an earlier run verified this fingerprint. If so, it is kept for later runs.
    pub(super) fn confirm(&self, fingerprint: Fingerprint) -> bool {
        let position = self
            .stored
            .binary_search_by_key(&fingerprint, |entry| entry.fingerprint);
        position
            .map(|position| self.stored[position].is_current.set(true))
            .is_ok()
    }

    /// Adds a secret whose values were just found equal.
    pub(super) fn add(&self, fingerprint: Fingerprint) {
        if !self.confirm(fingerprint) {
            self.unsaved.borrow_mut().push(fingerprint);
        }
    }

    /// Makes [`Self::finish`] drop every fingerprint that this run did not confirm.
    pub(super) fn note_difference(&self) {
        self.has_difference.set(true);
    }

    /// Stores the new fingerprints once they fill a request, so that a killed run loses little.
    pub(crate) async fn save_if_due(&self) -> Result<(), ClientError> {
        let is_due = self.unsaved.borrow().len() >= FINGERPRINTS_PER_RECORD * RECORDS_PER_WRITE;
        if is_due { self.save().await } else { Ok(()) }
    }

    /// Stores the new fingerprints. A record's key is its digest, so concurrent runs never overwrite each other's.
    pub(crate) async fn save(&self) -> Result<(), ClientError> {
        let fingerprints = self.unsaved.take();
        let records = fingerprints.chunks(FINGERPRINTS_PER_RECORD).map(|fingerprints| {
            let bytes = Vec::from_iter(fingerprints.iter().flat_map(|fingerprint| fingerprint.0));
            (
                short_digest(&bytes),
                json!({"fingerprints": STANDARD.encode(&bytes)}),
            )
        });
        self.write(records).await
    }

    /// Stores the result of a run that has examined every secret. Records that are mostly outdated are replaced.
    pub(crate) async fn finish(self) -> Result<(), ClientError> {
        let mut counts = vec![(0_usize, 0_usize); self.record_keys.len()];
        for entry in &self.stored {
            let (current, outdated) = &mut counts[entry.record as usize];
            *(if entry.is_current.get() { current } else { outdated }) += 1;
        }
        let is_replaced = |record: usize| {
            let (current, outdated) = counts[record];
            outdated >= current || outdated > 0 && self.has_difference.get()
        };
        let moved = self.stored.iter();
        let moved = moved.filter(|entry| entry.is_current.get() && is_replaced(entry.record as usize));
        self.unsaved
            .borrow_mut()
            .extend(moved.map(|entry| entry.fingerprint));
        let keys = self.record_keys.iter().enumerate();
        let keys = keys.filter(|(record, _)| is_replaced(*record));
        self.write(keys.map(|(_, key)| (key.clone(), Value::Null)))
            .await?;
        self.save().await
    }

    /// Deletes what earlier runs verified.
    pub(crate) async fn clear(&mut self) -> Result<(), ClientError> {
        self.stored = Vec::new();
        let keys = std::mem::take(&mut self.record_keys);
        self.write(keys.into_iter().map(|key| (key, Value::Null))).await
    }

    /// `null` deletes a record.
    async fn write(&self, mut records: impl Iterator<Item = (String, Value)>) -> Result<(), ClientError> {
        loop {
            let batch = Map::from_iter(records.by_ref().take(RECORDS_PER_WRITE));
            if batch.is_empty() {
                return Ok(());
            }
            self.server
                .write(&self.path, &json!({ "records": batch }))
                .await?;
        }
    }
}

fn short_digest(bytes: &[u8]) -> String {
    hex::encode(&Sha256::digest(bytes)[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_covers_all_that_identifies_the_values() {
        let fingerprint = |name, version: u32, mount_ids: [&str; 2], created_times: [&str; 2]| {
            let [old, new] = created_times.map(|time| {
                let state = json!({"created_time": time, "deletion_time": "", "destroyed": false});
                let versions = json!({"current_version": version, "versions": {version.to_string(): state}});
                serde_json::from_value::<SecretVersions>(versions).unwrap()
            });
            Fingerprint::new(
                name,
                &[version].into(),
                [(mount_ids[0], &old), (mount_ids[1], &new)],
            )
        };
        let fingerprints = [
            fingerprint("a", 1, ["x", "y"], ["t", "u"]),
            fingerprint("b", 1, ["x", "y"], ["t", "u"]),
            fingerprint("a", 2, ["x", "y"], ["t", "u"]),
            fingerprint("a", 1, ["z", "y"], ["t", "u"]),
            fingerprint("a", 1, ["x", "z"], ["t", "u"]),
            fingerprint("a", 1, ["x", "y"], ["v", "u"]),
            fingerprint("a", 1, ["x", "y"], ["t", "v"]),
            fingerprint("ax", 1, ["", "y"], ["t", "u"]),
        ];
        assert_eq!(
            BTreeSet::from_iter(fingerprints.iter().flatten()).len(),
            fingerprints.len()
        );
        assert_eq!(fingerprint("a", 1, ["x", "y"], ["", "u"]), None);
    }
}
