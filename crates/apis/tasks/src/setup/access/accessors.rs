//! Which mount each grant was given in. A policy names paths, so it also applies to any later mount at such a path.

use super::{KvMounts, entries, used_paths};
use crate::setup::record::Record;
use conclave_proto::tasks::{Access, Grant};
use std::collections::BTreeMap;

/// The mount that a grant reaches now.
pub(crate) struct Target {
    pub(crate) key: String,
    /// What the grant names, whatever its level.
    subject: String,
    /// The mount's path, without a final slash. For an operation that no mount serves, the whole path.
    pub(crate) path: String,
    /// `None` if no mount serves the grant.
    pub(crate) accessor: Option<String>,
}

/// The accessors of a task's grants, by key.
#[derive(Default)]
pub(crate) struct Accessors {
    /// As recorded for the old grants, and as they are now for the new ones.
    granted: BTreeMap<String, String>,
    current: BTreeMap<String, String>,
    /// Whether the request passes `grants`. That is how a client marks a change that the user gave options for, which can
    /// otherwise equal an `update` without any.
    pub(super) has_options: bool,
}

impl KvMounts {
    pub(crate) fn targets(&self, access: &[Access], grants: &[Grant]) -> Vec<Target> {
        let target = |key: String, subject: String, path: &str, is_served: bool| Target {
            key,
            subject,
            path: path.trim_end_matches('/').to_owned(),
            accessor: is_served.then(|| self.engines[path].accessor.clone()),
        };
        let mut targets = Vec::new();
        for entry in entries(access, grants) {
            let is_served = self.directories(&entry).is_some() || self.credentials(&entry).is_some();
            let subject = format!("{}/{}", entry.mount, entry.prefix);
            targets.push(target(entry.key(), subject, &entry.mount, is_served));
        }
        for path in used_paths(grants) {
            targets.push(match self.operation(path).and(self.split(path)) {
                Some((mount, _)) => target(path.to_owned(), path.to_owned(), mount, true),
                None => target(path.to_owned(), path.to_owned(), path, false),
            });
        }
        targets
    }

    /// The first path that has a different mount than the one in which a grant was given.
    pub(crate) fn first_replaced(
        &self,
        access: &[Access],
        grants: &[Grant],
        record: &Record,
    ) -> Option<String> {
        self.targets(access, grants).into_iter().find_map(|target| {
            let granted = record.accessors.get(&target.key)?;
            (target.accessor.as_ref()? != granted).then_some(target.path)
        })
    }
}

impl Accessors {
    pub(super) fn new(targets: Vec<Target>, old_targets: Vec<Target>, record: Option<&Record>) -> Self {
        let old_keys = BTreeMap::from_iter(old_targets.into_iter().map(|old| (old.subject, old.key)));
        let mut accessors = Self::default();
        for Target {
            key,
            subject,
            accessor,
            ..
        } in targets
        {
            let granted = match old_keys.get(&subject) {
                Some(old_key) => record.and_then(|record| record.accessors.get(old_key)).cloned(),
                None => accessor.clone(),
            };
            accessors
                .granted
                .extend(granted.map(|granted| (key.clone(), granted)));
            accessors.current.extend(accessor.map(|current| (key, current)));
        }
        accessors
    }

    /// Whether a grant now reaches a different mount than the recorded one.
    pub(crate) fn has_replaced(&self, recorded: &BTreeMap<String, String>) -> bool {
        let is_replaced = |(key, granted): (&String, &String)| {
            self.current.get(key).is_some_and(|current| current != granted)
        };
        recorded.iter().any(is_replaced)
    }

    /// The accessors to record. Unless the task accepts the present mounts, it must not hide that one was replaced.
    pub(crate) fn to_record(
        &self,
        changes_nothing: bool,
        warnings: &mut Vec<String>,
    ) -> BTreeMap<String, String> {
        let accepts = changes_nothing && !self.has_options;
        let mut accessors = self.granted.clone();
        let advice = match accepts {
            true => "this update accepts that",
            false => "`show` says how to continue",
        };
        for (key, current) in &self.current {
            if accessors.get(key).is_some_and(|granted| granted != current) {
                warnings.push(format!(
                    "`{key}` applies to a different mount than it was granted in; {advice}"
                ));
            }
        }
        if accepts {
            accessors.extend(self.current.clone());
        }
        accessors
    }
}
