//! Which mount each grant was given in. A policy names paths, so it also applies to any later mount at such a path.

use super::{KvMounts, entries, used_paths};
use crate::setup::plan::Plan;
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

impl Target {
    /// Whether it is a different mount than the one in which the grant was given. False if either is unknown.
    pub(crate) fn is_replaced(&self, granted: Option<&String>) -> bool {
        let accessors = self.accessor.as_ref().zip(granted);
        accessors.is_some_and(|(current, granted)| current != granted)
    }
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
}

/// Plans which accessors to record. An old grant keeps its own, even at a new level, unless the request accepts the present mounts.
pub(super) fn record(plan: &mut Plan, targets: Vec<Target>, old_targets: Vec<Target>, accept_mounts: bool) {
    let old_keys = BTreeMap::from_iter(old_targets.into_iter().map(|old| (old.subject, old.key)));
    let advice = match accept_mounts {
        true => "this update accepts that",
        false => "`show` says how to continue",
    };
    for target in targets {
        let granted = match (old_keys.get(&target.subject), &plan.policy) {
            (Some(old_key), Some(policy)) => policy.accessor(old_key).cloned(),
            _ => target.accessor.clone(),
        };
        if target.is_replaced(granted.as_ref()) {
            plan.has_replaced_mount = !accept_mounts;
            plan.warn(format!(
                "`{}` applies to a different mount than it was granted in; {advice}",
                target.key
            ));
        }
        if let Some(accessor) = target.accessor.filter(|_| accept_mounts).or(granted) {
            plan.accessors.insert(target.key, accessor);
        }
    }
}
