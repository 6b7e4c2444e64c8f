//! A transaction's use of the cache of versions' digest terms ([`crate::state::version_terms`]).

use super::Transaction;
use crate::{
    model::VersionRecord,
    state::{table::Table, version_terms::RowTerms},
};
use conclave_raft::codec;

impl Transaction<'_> {
    /// Asks for a new version's terms to be cached, because a later put will delete it. This is only a hint,
    /// so it needs no rollback.
    pub(crate) fn cache_terms_of(&mut self, version_key: Vec<u8>) {
        self.versions_to_cache.push(version_key);
    }

    /// Whether a version is known to have a value without reading its row. May return false for one that has.
    pub(crate) fn is_known_to_have_value(&self, version_key: &[u8]) -> bool {
        !self.entry.0[Table::Version.position()].contains_key(version_key)
            && self.cached_terms(version_key).is_some()
    }

    /// The terms of a version's rows before the current entry.
    pub(super) fn cached_terms(&self, version_key: &[u8]) -> Option<RowTerms> {
        let is_written = |table: Table| self.run.0[table.position()].contains_key(version_key);
        let terms = self.recent.version_terms.get(version_key);
        terms.filter(|_| !is_written(Table::Version) && !is_written(Table::Value))
    }

    /// Brings the cache to the state after the run.
    pub(super) fn update_version_terms(&mut self) {
        let [versions, values] = [Table::Version, Table::Value].map(|table| &self.run.0[table.position()]);
        let cache = &mut self.recent.version_terms;
        for key in versions.keys().chain(values.keys()) {
            cache.remove(key);
        }
        let written_terms = |key: &Vec<u8>| {
            let (version, value) = (versions.get(key)?, values.get(key)?);
            // The run may have destroyed the version again.
            let record: VersionRecord = codec::decode(version.value.as_ref()?).ok()?;
            record.has_value().then_some(RowTerms {
                version: version.term?,
                value: value.term?,
            })
        };
        for key in &self.versions_to_cache {
            if let Some(terms) = written_terms(key) {
                cache.insert(key, terms);
            }
        }
    }
}
