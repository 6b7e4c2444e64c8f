//! Reads and caches the current versions of the secrets in a listing.

use super::{
    FolderQuery, IndexError, ListedSecret, ListingPage, NameIndex, QueryResult, SearchQuery, VersionRanges,
    entry::{CachedVersions, Entry},
    table::{EntryRef, FoundEntry},
};
use conclave_cluster::{
    model::{NameKey, SecretId, VersionState},
    state::StateView,
};
use conclave_types::name::{FullName, SecretName, StorePath};
use std::io;

/// One page of secrets with their versions.
pub struct VersionedPage {
    /// The secrets, in byte order of their names.
    pub secrets: Vec<ListedSecret>,
    /// The name after which the next page starts, if there is one.
    pub next: Option<String>,
}

/// One page of a directory's direct contents, by their full names.
pub struct DirectoryListing {
    /// The subdirectories, each with a trailing slash.
    pub directories: Vec<String>,
    /// The secrets, in byte order of their names.
    pub secrets: Vec<DescribedSecret>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
}

/// A secret with its versions and the metadata that the index holds.
pub struct DescribedSecret {
    /// Its name within the store.
    pub name: SecretName,
    /// Its versions.
    pub versions: VersionRanges,
    /// The creation time in state time.
    pub created_ms: u64,
    /// A free-form description.
    pub description: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// Whether it is protected from deletion.
    pub is_protected: bool,
}

impl NameIndex {
    /// Like [`Self::page`], but omits secrets whose active version is deleted, disabled or expired at state
    /// time `now_ms`. It reads three rows per secret.
    pub fn page_without_deleted(
        &self,
        store: &StorePath,
        section: &FolderQuery,
        filter: impl Fn(&FullName) -> bool,
        now_ms: u64,
    ) -> Result<QueryResult<ListingPage>, IndexError> {
        let (keyring, view) = (self.sealer.keyring()?, self.cluster.view());
        let (mut rest, mut entries) = (section.clone(), Vec::new());
        loop {
            // Rows are read between pages, so that the index is not locked during I/O.
            let QueryResult { found, is_complete } = self.page(store, &rest, &filter)?;
            rest.after = found.entries.last().cloned().unwrap_or_default();
            for entry in found.entries {
                let is_deleted = match SecretName::new(format!("{}{entry}", section.folder)) {
                    Ok(name) if !entry.ends_with('/') => {
                        is_active_hidden(&view, &keyring.name_key(&store.secret(name)), now_ms)?
                    }
                    _ => false,
                };
                if !is_deleted {
                    entries.push(entry);
                }
            }
            rest.limit = section.limit - entries.len();
            if rest.limit == 0 || !found.has_more {
                let has_more = found.has_more;
                return Ok(QueryResult {
                    found: ListingPage { entries, has_more },
                    is_complete,
                });
            }
        }
    }

    /// Like [`Self::search`], with each secret's versions as of state time `now_ms` or later.
    pub fn search_with_versions(
        &self,
        store: &StorePath,
        search: &SearchQuery,
        filter: impl Fn(&FullName) -> bool,
        now_ms: u64,
    ) -> Result<QueryResult<VersionedPage>, IndexError> {
        let QueryResult {
            found: page,
            is_complete,
        } = self.search(store, search, filter)?;
        let entries = self.entries_named(store, &page.entries)?;
        let secrets = self
            .with_versions(entries, now_ms)?
            .map(|(entry, summary)| ListedSecret {
                name: entry.name,
                versions: summary.versions,
            });
        let next = page.entries.last().filter(|_| page.has_more).cloned();
        Ok(QueryResult {
            found: VersionedPage {
                secrets: secrets.collect(),
                next,
            },
            is_complete,
        })
    }

    /// Like [`Self::page`], with each secret's metadata, and its versions as of state time `now_ms` or later.
    pub fn directory(
        &self,
        store: &StorePath,
        section: &FolderQuery,
        filter: impl Fn(&FullName) -> bool,
        now_ms: u64,
    ) -> Result<QueryResult<DirectoryListing>, IndexError> {
        let QueryResult { found, is_complete } = self.page(store, section, filter)?;
        let next = found.entries.last().filter(|_| found.has_more).cloned();
        let names = found.entries.iter();
        let (directories, names): (Vec<String>, Vec<String>) = names
            .map(|entry| format!("{}{entry}", section.folder))
            .partition(|name| name.ends_with('/'));
        let entries = self.entries_named(store, &names)?;
        let secrets = self.with_versions(entries, now_ms)?.map(|(entry, summary)| {
            let metadata = entry.metadata().cloned().unwrap_or_default();
            DescribedSecret {
                name: entry.name.clone(),
                versions: summary.versions,
                created_ms: entry.made_ms,
                description: metadata.description.into(),
                tags: metadata.tags.iter().map(ToString::to_string).collect(),
                is_protected: metadata.settings.protected,
            }
        });
        Ok(QueryResult {
            found: DirectoryListing {
                directories,
                secrets: secrets.collect(),
                next,
            },
            is_complete,
        })
    }

    /// The entries with these names, as far as they still exist.
    fn entries_named(&self, store: &StorePath, names: &[String]) -> Result<Vec<FoundEntry>, IndexError> {
        let state = self.current()?;
        let mut entries = Vec::with_capacity(names.len());
        if let Some(store) = state.names.present(store) {
            for name in names {
                entries.extend(store.by_name().equal_to(name).next().map(EntryRef::to_found));
            }
        }
        Ok(entries)
    }

    /// Pairs each entry with its versions, and rereads those whose cache is stale. Secrets that were deleted,
    /// restored or destroyed in the meantime are omitted. The caller must not hold the index's lock.
    pub(super) fn with_versions(
        &self,
        mut hits: Vec<FoundEntry>,
        now_ms: u64,
    ) -> Result<impl Iterator<Item = (Entry, CachedVersions)> + use<>, IndexError> {
        let view = self.cluster.view();
        let now_ms = now_ms.max(view.time_ms());
        let mut stale_hits: Vec<&mut FoundEntry> = hits.iter_mut().collect();
        stale_hits.retain(|hit| {
            hit.versions.as_ref().is_none_or(|summary| {
                now_ms >= summary.until_ms || !view.is_unwritten_since(&hit.entry.secret, summary.entries)
            })
        });
        // Read in disk order.
        stale_hits.sort_unstable_by_key(|hit| hit.entry.secret);
        let ids: Vec<SecretId> = stale_hits.iter().map(|hit| hit.entry.secret).collect();
        for (hit, outline) in stale_hits.iter_mut().zip(view.version_summaries(&ids, now_ms)?) {
            let is_deleted = hit.entry.deletion().is_some();
            let outline = outline.filter(|outline| outline.is_deleted == is_deleted);
            hit.versions = outline.map(|outline| CachedVersions {
                versions: VersionRanges::from(&outline),
                count: outline.count,
                until_ms: outline.until_ms.unwrap_or(u64::MAX),
                entries: view.entries(),
            });
        }
        // The lock is released between batches, so that the index can follow writes.
        for batch in stale_hits.chunks(Self::SCAN_BATCH) {
            // A poisoned index is rebuilt, with an empty cache.
            let Ok(state) = self.state.read() else { break };
            for hit in batch {
                state.names.cache_versions(hit);
            }
        }
        Ok(hits
            .into_iter()
            .filter_map(|hit| Some((hit.entry, hit.versions?))))
    }
}

/// Whether the secret's active version still has a value but is not readable.
fn is_active_hidden(view: &StateView, name_key: &NameKey, now_ms: u64) -> io::Result<bool> {
    let Some(secret) = view.secret_at(name_key)? else {
        return Ok(false);
    };
    let Some(active) = view.secret(&secret)?.and_then(|record| record.active) else {
        return Ok(false);
    };
    let state = view
        .version(&secret, active)?
        .map(|version| version.state_at(now_ms));
    Ok(!matches!(
        state,
        None | Some(VersionState::Enabled | VersionState::Destroyed)
    ))
}
