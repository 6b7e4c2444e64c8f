//! Finds the secrets that are due or were written last, in bounded time.
//!
//! With few secrets, each request examines all. With many, it examines those on the [`Watchlist`], which the periodic
//! count of stale secrets leaves behind.

use crate::{Finding, StaleCriteria, StalePage, StoreSet, UsageError, UsageSnapshot};
use conclave_cluster::{command::VersionView, model::SecretId};
use conclave_types::name::FullName;
use std::{cmp::Reverse, collections::BinaryHeap};

/// Up to this many secrets, a request examines all of them.
const SCANNED_SECRETS_MAX: usize = 5_000;
/// Names without a secret have rows too, so a scan of stores needs its own limit.
const SCANNED_NAMES_MAX: usize = 4 * SCANNED_SECRETS_MAX;
const DUE_SECRETS_MAX: usize = 5_000;
const RECENT_SECRETS_MAX: usize = 2_000;

/// The secrets that a scan found due, and those with the newest versions. It has no plaintext, so it can outlast sealing.
pub struct Watchlist {
    scanned_ms: u64,
    due: Vec<SecretId>,
    has_more_due: bool,
    /// The oldest write is on top.
    recent: BinaryHeap<Reverse<(u64, SecretId)>>,
}

/// What a scan notes about each secret for the watchlist.
pub(crate) struct WatchNote {
    pub(crate) id: SecretId,
    pub(crate) written_ms: Option<u64>,
    pub(crate) is_due: bool,
}

/// The current state of some secrets.
pub struct WatchedSecrets {
    pub secrets: Vec<WatchedSecret>,
    /// When they were chosen, in state time.
    pub chosen_ms: u64,
    /// Whether they include every secret that was due then.
    pub is_complete: bool,
    /// Whether no secret was left out, other than by the stores and the filter.
    pub is_exhaustive: bool,
}

/// A secret's findings, without those about its usage.
pub struct WatchedSecret {
    pub name: FullName,
    pub findings: Vec<Finding>,
    /// The number of the highest version, and when it was written in state time.
    pub newest: Option<(u32, u64)>,
}

impl Watchlist {
    /// An empty list, for a scan of the state at this time.
    pub fn new(scanned_ms: u64) -> Self {
        Self {
            scanned_ms,
            due: Vec::new(),
            has_more_due: false,
            recent: BinaryHeap::new(),
        }
    }

    pub fn add(&mut self, page: &StalePage) {
        for note in &page.notes {
            if note.is_due && self.due.len() < DUE_SECRETS_MAX {
                self.due.push(note.id);
            } else if note.is_due {
                self.has_more_due = true;
            }
            if let Some(written_ms) = note.written_ms {
                self.recent.push(Reverse((written_ms, note.id)));
            }
            if self.recent.len() > RECENT_SECRETS_MAX {
                self.recent.pop();
            }
        }
    }

    /// In ascending order, in which secrets are read fastest.
    fn ids(&self) -> Vec<SecretId> {
        let recent = self.recent.iter().map(|Reverse((_, id))| *id);
        let mut ids: Vec<_> = self.due.iter().copied().chain(recent).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }
}

impl UsageSnapshot {
    /// Examines all secrets if they are few, and otherwise those on the watchlist. It skips those that are
    /// soft-deleted, outside `stores` or rejected by `filter`. Blocks.
    pub fn watched_secrets(
        &self,
        watchlist: Option<&Watchlist>,
        stores: &StoreSet,
        filter: &dyn Fn(&FullName) -> bool,
    ) -> Result<WatchedSecrets, UsageError> {
        let view = &self.storage.view;
        let ids = self.first_secret_ids(stores)?;
        let has_many = ids.as_ref().is_some_and(|ids| ids.len() > SCANNED_SECRETS_MAX);
        let mut chosen_ids = ids.filter(|_| !has_many);
        // These rows include registry records, such as roles and entities, and the secrets of other stores.
        let mut chosen = if chosen_ids.is_some() || has_many && watchlist.is_some() {
            Vec::new()
        } else {
            view.secrets(None, SCANNED_SECRETS_MAX + 1)?
        };
        let is_exhaustive = !has_many && chosen.len() <= SCANNED_SECRETS_MAX;
        let mut watched = WatchedSecrets {
            secrets: Vec::new(),
            chosen_ms: self.now_ms(),
            is_complete: is_exhaustive,
            is_exhaustive,
        };
        if let Some(watchlist) = watchlist.filter(|_| !is_exhaustive) {
            (watched.chosen_ms, watched.is_complete) = (watchlist.scanned_ms, !watchlist.has_more_due);
            chosen_ids = Some(watchlist.ids());
        }
        if let Some(ids) = chosen_ids {
            chosen.clear();
            for id in ids {
                chosen.extend(view.secret_description(&id)?.map(|secret| (id, secret)));
            }
        }
        let mut cursor = view.version_cursor();
        for (id, secret) in &chosen {
            let Some(name) = self.name_in(stores, *id, secret)?.filter(filter) else {
                continue;
            };
            let versions = cursor.versions_at(id, self.now_ms())?;
            let newest = |version: &VersionView| (version.version.get(), version.made_ms);
            watched.secrets.push(WatchedSecret {
                name,
                findings: self.due_findings(StaleCriteria::EXPIRES_WITHIN_MS, *id, secret, &versions)?,
                newest: versions.last().map(newest),
            });
        }
        Ok(watched)
    }

    /// The secrets of `stores` in ascending order, up to one more than can be examined. `None` if the stores have too many
    /// names to tell.
    fn first_secret_ids(&self, stores: &StoreSet) -> Result<Option<Vec<SecretId>>, UsageError> {
        let (mut ids, mut name_count) = (Vec::<SecretId>::new(), 0);
        self.storage.view.visit_secrets_in(&stores.0, |secret| {
            name_count += 1;
            ids.extend(secret);
            ids.len() <= SCANNED_SECRETS_MAX && name_count <= SCANNED_NAMES_MAX
        })?;
        ids.sort_unstable();
        Ok((name_count <= SCANNED_NAMES_MAX).then_some(ids))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id_of(number: usize) -> SecretId {
        SecretId((number as u128).to_be_bytes())
    }

    fn watchlist_of(count: usize, is_due: impl Fn(usize) -> bool) -> Watchlist {
        let note = |number| WatchNote {
            id: id_of(number),
            written_ms: Some(number as u64),
            is_due: is_due(number),
        };
        let mut watchlist = Watchlist::new(0);
        watchlist.add(&StalePage {
            secrets: Vec::new(),
            examined: count,
            next: None,
            notes: (0..count).rev().map(note).collect(),
        });
        watchlist
    }

    #[test]
    fn a_watchlist_keeps_the_due_secrets_and_the_newest() {
        let count = RECENT_SECRETS_MAX + 10;
        let watchlist = watchlist_of(count, |number| number == 3 || number == 20);
        let expected: Vec<_> = [3].into_iter().chain(10..count).map(id_of).collect();
        assert!(watchlist.ids() == expected && !watchlist.has_more_due);
    }

    #[test]
    fn a_full_watchlist_says_that_more_are_due() {
        assert!(!watchlist_of(DUE_SECRETS_MAX, |_| true).has_more_due);
        assert!(watchlist_of(DUE_SECRETS_MAX + 1, |_| true).has_more_due);
    }
}
