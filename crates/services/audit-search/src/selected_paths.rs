//! Matches the entries without a store to the selected mounts, by path and time.
//!
//! Invariant: an entry at such a path is omitted only if its details or history show that it is not about a selected mount.

use crate::{
    entry_mount::{ChangedMount, changed_mount, changed_namespace, managed_path, mount_accessor},
    gaps::AGGREGATION_DELAY_MS,
    mounts::{KnownMount, MountDirectory, join, namespace_path},
    path_history::PathHistory,
};
use conclave_audit::{AuditEntry, PlainRecord};
use conclave_cluster::{
    model::{Action, HistoryTag, OutcomeKind},
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::name::StorePath;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io,
    ops::RangeInclusive,
};

/// History is not read for a selection with more paths.
const HISTORY_PATHS_MAX: usize = 64;
/// How long after its mount left a path a request can still be logged, because it was slow or was aggregated.
const LATE_ENTRY_MS: u64 = AGGREGATION_DELAY_MS;

/// The current and former paths of the selected mounts.
#[derive(Clone, Default)]
pub(crate) struct SelectedPaths {
    by_full_path: BTreeMap<String, Vec<SelectedPath>>,
    accessors: BTreeSet<String>,
    /// The full paths of the other mounts that shared one of those, by accessor.
    other_mount_paths: BTreeMap<String, Vec<String>>,
    /// Whether the filter names any of the paths.
    has_named_path: bool,
    /// The state time at which the oldest selected mount was created, if that is known.
    created_ms: Option<u64>,
}

/// One path of one mount.
#[derive(Clone)]
struct SelectedPath {
    store: StorePath,
    accessor: String,
    /// The path in the mount's namespace.
    path: String,
    is_current: bool,
    /// Whether the filter names this path. Requests to it then also match while nothing is mounted there.
    is_named: bool,
    /// The periods in which the mount may have had it. `None`: at any time.
    periods: Option<Vec<RangeInclusive<u64>>>,
}

impl SelectedPath {
    /// Whether the mount may have had the path at a time, or up to `delay_ms` before.
    fn applies_at(&self, time_ms: u64, delay_ms: u64) -> bool {
        let contains = |period: &RangeInclusive<u64>| {
            *period.start() <= time_ms && time_ms.saturating_sub(delay_ms) <= *period.end()
        };
        self.is_named
            || self
                .periods
                .as_ref()
                .is_none_or(|periods| periods.iter().any(contains))
    }
}

impl SelectedPaths {
    /// `is_named` tells whether the filter names a path of a mount.
    pub(crate) fn new(
        mounts: &[KnownMount],
        is_named: impl Fn(&KnownMount, &str) -> bool,
        directory: &MountDirectory,
    ) -> Self {
        let mut by_full_path = BTreeMap::<String, Vec<SelectedPath>>::new();
        for mount in mounts {
            for path in mount.paths() {
                let selected_paths = by_full_path.entry(join(&mount.namespace, path)).or_default();
                selected_paths.push(SelectedPath {
                    store: mount.store.clone(),
                    accessor: mount.accessor.clone(),
                    path: path.clone(),
                    is_current: !mount.is_deleted && *path == mount.path,
                    is_named: is_named(mount, path),
                    periods: None,
                });
            }
        }
        let accessors: BTreeSet<String> = mounts.iter().map(|mount| mount.accessor.clone()).collect();
        let other_mount_paths = by_full_path
            .keys()
            .flat_map(|path| directory.with_overlapping_path(path))
            .filter(|mount| !accessors.contains(&mount.accessor))
            .map(|mount| {
                let full_paths: Vec<_> = mount.paths().map(|path| join(&mount.namespace, path)).collect();
                (mount.accessor.clone(), full_paths)
            })
            .collect();
        let has_named_path = by_full_path.values().flatten().any(|path| path.is_named);
        Self {
            by_full_path,
            accessors,
            other_mount_paths,
            has_named_path,
            created_ms: None,
        }
    }

    /// Limits each path to the periods in which its mount had it. `view` must not be older than the mounts.
    pub(crate) fn read_history(&mut self, view: &StateView, keyring: &Keyring) -> io::Result<()> {
        if self.by_full_path.len() > HISTORY_PATHS_MAX {
            return Ok(());
        }
        let mut histories = BTreeMap::<HistoryTag, PathHistory>::new();
        let mut creation_times = BTreeMap::<String, u64>::new();
        for path in self.by_full_path.values_mut().flatten() {
            let tag = PathHistory::tag(keyring, &path.store.namespace, &path.path);
            let history = match histories.entry(tag) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(PathHistory::read(view, keyring, tag)?),
            };
            path.periods = history.periods(&path.accessor, path.is_current);
            // The default mount exists from the start, although it can be enabled again after its deletion.
            if path.store != StorePath::setec()
                && let Some(time_ms) = history.created_ms(&path.accessor)
            {
                creation_times.insert(path.accessor.clone(), time_ms);
            }
        }
        if creation_times.len() == self.accessors.len() {
            self.created_ms = creation_times.into_values().min();
        }
        Ok(())
    }

    pub(crate) fn full_paths(&self) -> impl Iterator<Item = &String> {
        self.by_full_path.keys()
    }

    pub(crate) fn accessors(&self) -> impl Iterator<Item = &String> {
        self.accessors.iter()
    }

    /// The state time before which no entry matches.
    pub(crate) fn start_ms(&self) -> Option<u64> {
        self.created_ms.filter(|_| !self.has_named_path)
    }

    /// Whether an entry can match. Before the mounts existed, only a failed request to a named path can.
    pub(crate) fn may_match(&self, time_ms: u64, outcome: OutcomeKind) -> bool {
        self.created_ms.is_none_or(|created_ms| time_ms >= created_ms)
            || self.has_named_path && outcome != OutcomeKind::Done
    }

    /// Whether an entry without a store is about a request to a selected mount, or about that mount itself.
    pub(crate) fn matches(&self, entry: &AuditEntry, details: &PlainRecord) -> bool {
        if self.by_full_path.is_empty() {
            return false;
        }
        let request = details.asked.as_ref().map(|request| {
            let namespace = request.namespace.as_deref().unwrap_or_default();
            (namespace.trim_matches('/'), request.path.as_str())
        });
        let is_to_mount = |(namespace, path): (&str, &str)| {
            let full_path = join(namespace, path) + "/";
            self.matches_request(&full_path, mount_accessor(details), entry.time_ms)
        };
        let manages_mount = |(namespace, path): (&str, &str)| {
            let mut paths = managed_path(path)
                .into_iter()
                .flat_map(|path| self.at(&(join(namespace, path) + "/")));
            !entry.is_internal() && paths.any(|path| path.applies_at(entry.time_ms, LATE_ENTRY_MS))
        };
        request.is_some_and(is_to_mount)
            || self.is_deleted_with_namespace(entry, details)
            || match changed_mount(entry, details) {
                Some(ChangedMount::Accessor(accessor)) => self.accessors.contains(accessor),
                // A change has the same time in history and in the audit log.
                Some(ChangedMount::Path(home, mount_path)) => self
                    .at(&join(namespace_path(&home), mount_path))
                    .iter()
                    .any(|path| path.store.namespace == home && path.applies_at(entry.time_ms, 0)),
                None => request.is_some_and(manages_mount),
            }
    }

    /// Whether an entry deletes a namespace that contains a selected mount. That changes no mount record.
    fn is_deleted_with_namespace(&self, entry: &AuditEntry, details: &PlainRecord) -> bool {
        let Some(namespace) = changed_namespace(entry, details).filter(|_| entry.action == Action::Delete)
        else {
            return false;
        };
        let directory = namespace + "/";
        let below = self.by_full_path.range(directory.clone()..);
        below
            .take_while(|(full_path, _)| full_path.starts_with(&directory))
            .flat_map(|(_, paths)| paths)
            .any(|path| path.applies_at(entry.time_ms, 0))
    }

    /// Whether a request went to a selected mount. `accessor` is that of the mount which its entry identifies.
    fn matches_request(&self, full_path: &str, accessor: Option<&str>, time_ms: u64) -> bool {
        let ends = full_path.match_indices('/').map(|(end, _)| end);
        let mut paths = ends.flat_map(|end| self.at(&full_path[..=end]));
        let is_of_other_mount = || {
            let other_paths = accessor.and_then(|accessor| self.other_mount_paths.get(accessor));
            other_paths.is_some_and(|paths| paths.iter().any(|path| full_path.starts_with(path.as_str())))
        };
        paths.any(|path| accessor == Some(path.accessor.as_str()) || path.applies_at(time_ms, LATE_ENTRY_MS))
            && !is_of_other_mount()
    }

    fn at(&self, full_path: &str) -> &[SelectedPath] {
        self.by_full_path
            .get(full_path)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry_mount::test_entry;
    use serde_json::json;

    #[test]
    fn a_path_matches_while_the_mount_had_it_and_for_late_entries() {
        let mount = KnownMount {
            path: "p/".to_owned(),
            ..KnownMount::of_store(StorePath::from_store_field("eu~1/a_1").unwrap())
        };
        let mut paths = SelectedPaths::new(&[mount], |_, _| false, &MountDirectory::default());
        paths.by_full_path.get_mut("eu/p/").unwrap()[0].periods = Some(vec![10..=20, 5..=6]);
        let times = [4, 10, 20, 20 + LATE_ENTRY_MS, 21 + LATE_ENTRY_MS];
        for (path, action, detail, expected) in [
            ("p/roles", "list", "all roles", &times[1..4]),
            ("p/keys/r", "put", "engine key a_1/r", &times[..]),
            ("sys/mounts/p/tune", "info", "mount p/", &times[1..4]),
            ("sys/mounts/p/x", "info", "mount p/x/", &times[..0]),
            ("sys/mounts/p", "put", "mount p/ in eu~1", &times[1..3]),
            ("sys/remount", "delete", "mount p/ in eu~1", &times[1..3]),
            ("sys/remount", "delete", "mount p/ in eu~2", &times[..0]),
            ("sys/remount", "delete", "mount p/", &times[..0]),
            (
                "sys/mounts/p",
                "put",
                "removed mount or namespace removed/a_1",
                &times[..],
            ),
            (
                "sys/mounts/p",
                "put",
                "removed mount or namespace removed/b_1",
                &times[..0],
            ),
        ] {
            let request = json!({"namespace": "eu", "operation": "update", "path": path});
            let (mut entry, details) = test_entry(action, json!({"asked": request, "detail": detail}));
            let matching_times = times.into_iter().filter(|time_ms| {
                entry.time_ms = *time_ms;
                paths.matches(&entry, &details)
            });
            assert_eq!(Vec::from_iter(matching_times), expected, "{path}: {detail}");
        }
    }
}
