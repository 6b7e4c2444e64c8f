//! Finds what is left of a revoked grant in the effective access of an edited team or application.
//!
//! An edit may have followed the grant's mount to another path. If that mount cannot be identified, the grant's name is searched for
//! in every mount. A match fails the removal only if no mount serves the grant at its path, because most mounts never move.

use super::{
    Access, Grant, as_directory,
    effective::{EffectiveAccess, EffectiveRow},
};
use crate::{kinds::EngineKind, printed_name};
use std::collections::BTreeMap;

/// The path at which the default mount starts.
pub const SECRET_MOUNT: &str = "secret/";
const READ_OPERATIONS: [&str; 3] = ["read", "list", "read-metadata"];

/// The paths of a setup's grants, by [`Access::key`].
pub type GrantPaths = BTreeMap<String, GrantPath>;

/// The type of each mount that the caller can see, by its path from the root namespace.
pub type MountKinds = BTreeMap<String, String>;

/// What a grant gives access to, whatever its level.
pub struct GrantPath {
    /// The path from the root namespace.
    pub mount: String,
    /// The path in the mount. Only that of a single secret is not a directory.
    name: String,
    may_be_kv: bool,
}

impl GrantPath {
    pub fn of_entry(namespace: &str, entry: &Access) -> Self {
        Self {
            mount: as_directory(namespace) + &entry.mount,
            name: entry.prefix.trim_start_matches('/').to_owned(),
            may_be_kv: true,
        }
    }

    /// The path of a [`Grant::Use`]. Its last two segments are taken as the name, because no mount may serve it.
    pub fn of_use(namespace: &str, path: &str) -> Self {
        let start = path.rmatch_indices('/').nth(1).map_or(0, |(index, _)| index + 1);
        Self {
            mount: as_directory(namespace) + &path[..start],
            name: as_directory(&path[start..]),
            may_be_kv: false,
        }
    }

    pub fn of_setup(namespace: &str, access: &[Access], grants: &[Grant]) -> GrantPaths {
        let mut paths = GrantPaths::new();
        let secrets = grants.iter().filter_map(Grant::as_entry);
        for entry in access.iter().cloned().chain(secrets) {
            paths.insert(entry.key(), Self::of_entry(namespace, &entry));
        }
        for grant in grants {
            if let Grant::Use { path } = grant {
                paths.insert(path.clone(), Self::of_use(namespace, path));
            }
        }
        paths
    }

    pub fn is_in(&self, paths: &GrantPaths) -> bool {
        paths
            .values()
            .any(|other| other.mount == self.mount && other.name == self.name)
    }

    /// Whether a mount of a suitable type is at its path now.
    pub fn has_mount(&self, mounts: &MountKinds) -> bool {
        mounts
            .get(&self.mount)
            .is_some_and(|kind| self.is_served_by(kind))
    }

    fn is_served_by(&self, kind: &str) -> bool {
        let Some(kind) = EngineKind::parse(kind) else {
            return false;
        };
        let route = self.name.split('/').next().unwrap_or_default();
        (self.may_be_kv && kind == EngineKind::Kv)
            || kind.traits().use_routes.iter().any(|known| known.route == route)
            || kind
                .traits()
                .credential_routes
                .iter()
                .any(|known| known.route == route)
    }

    /// The names of the rows that may still give this access, except through the `kept` grants: those at its own path, and those
    /// in other mounts. If `kept` has this path, it was lowered, so reading is allowed.
    pub fn remaining(
        &self,
        access: &EffectiveAccess,
        kept: &GrantPaths,
        mounts: &MountKinds,
    ) -> [Vec<String>; 2] {
        let (own_path, is_lowered) = (format!("{}{}", self.mount, self.name), self.is_in(kept));
        let is_revoked = |operation: &String| !(is_lowered && READ_OPERATIONS.contains(&operation.as_str()));
        let (mut own_rows, mut other_rows) = (Vec::new(), Vec::new());
        for row in access.rows.iter().flatten() {
            // A lowered grant's rules override broader ones, so at its own path only a row inside it can allow writing.
            let is_inside_lowered = is_lowered && self.includes(row);
            let gives_row = |path: &Self| path.includes(row) && !(is_inside_lowered && path.covers(self));
            if !row.operations.iter().any(is_revoked) || kept.values().any(gives_row) {
                continue;
            }
            let is_overridden = is_lowered && !is_inside_lowered;
            let path = format!("{}{}", row.mount, row.pattern);
            let mut row_mounts = mounts
                .iter()
                .filter(|(mount, _)| path.starts_with(mount.as_str()));
            if self.may_be_kv && row_mounts.any(|(_, kind)| !self.is_served_by(kind)) {
                continue;
            }
            if may_match(&path, &own_path) {
                own_rows.extend((!is_overridden).then(|| row.name.clone()));
            } else if self.has_name_in(row) {
                match row.mount.is_empty() && row.pattern.starts_with(&self.mount) {
                    true => own_rows.extend((!is_overridden).then(|| row.name.clone())),
                    false => other_rows.push(row.name.clone()),
                }
            }
        }
        [own_rows, other_rows]
    }

    /// The clause for a grant whose mount cannot be identified. `rows` are the [remaining](Self::remaining) ones in other mounts.
    pub fn unknown_mount_clause(&self, setup: &str, rows: &[String]) -> String {
        format!(
            "it is unknown whether {setup} keeps the access to {} in a moved mount: other rules in its policies allow {}. If the \
             mount was moved there, remove those rules; otherwise undo the edit, and give that access with --policy",
            self.printed(),
            rows.join(", ")
        )
    }

    pub fn printed(&self) -> String {
        match self.may_be_kv {
            true => printed_name::with_mount(&self.mount, &self.name),
            false => format!("{}{}", self.mount, self.name.trim_end_matches('/')),
        }
    }

    /// Whether it is `other`, or a directory above that.
    fn covers(&self, other: &Self) -> bool {
        let is_directory = self.name.is_empty() || self.name.ends_with('/');
        self.mount == other.mount
            && (self.name == other.name || (is_directory && other.name.starts_with(&self.name)))
    }

    /// Whether the row is a part of this grant.
    fn includes(&self, row: &EffectiveRow) -> bool {
        let path = format!("{}{}", row.mount, row.pattern);
        let Some(rest) = path.strip_prefix(&self.mount) else {
            return false;
        };
        let is_included = |name: &str| match self.name.is_empty() || self.name.ends_with('/') {
            true => as_directory(name).starts_with(&self.name),
            false => name == self.name,
        };
        // The rows of a missing or hidden KV mount are paths, which can have a route such as `data/`.
        is_included(rest)
            || (row.mount.is_empty() && rest.split_once('/').is_some_and(|(_, name)| is_included(name)))
    }

    /// Whether the row would give this access if its mount were the grant's.
    fn has_name_in(&self, row: &EffectiveRow) -> bool {
        if !row.mount.is_empty() {
            // The default mount at its first path is not one that was moved there.
            let is_default = row.mount == SECRET_MOUNT && printed_name::split(&row.name).is_none();
            return self.may_be_kv && !is_default && may_match(&row.pattern, &self.name);
        }
        // Any leading segments of a path can be the mount. A bare wildcard counts only in KV, or every rule with one would match.
        !row.pattern.contains("sys/leases/")
            && row.pattern.match_indices('/').any(|(index, _)| {
                let (start, rest) = row.pattern.split_at(index + 1);
                let is_named = !(self.name.is_empty() || rest.starts_with(['*', '+']));
                (is_named || (self.may_be_kv && start.ends_with("/data/"))) && may_match(rest, &self.name)
            })
    }
}

impl EffectiveRow {
    /// Whether it may allow something at this path from the root namespace, or below it.
    pub fn may_reach(&self, path: &str) -> bool {
        !self.operations.is_empty() && may_reach(&format!("{}{}", self.mount, self.pattern), path)
    }
}

/// Like [`may_reach`], but a path without a final slash is one secret.
fn may_match(pattern: &str, path: &str) -> bool {
    match pattern.split_once(['*', '+']) {
        _ if path.is_empty() || path.ends_with('/') => may_reach(pattern, path),
        Some((start, _)) => path.starts_with(start),
        None => pattern == path,
    }
}

fn may_reach(pattern: &str, path: &str) -> bool {
    let directory = as_directory(path);
    match pattern.split_once(['*', '+']) {
        Some((start, _)) => start.starts_with(&directory) || directory.starts_with(start),
        None => as_directory(pattern).starts_with(&directory),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::AccessLevel;

    fn entry(mount: &str, prefix: &str) -> Access {
        Access {
            mount: mount.to_owned(),
            prefix: prefix.to_owned(),
            level: AccessLevel::Read,
        }
    }

    /// How many rows remain at the own path and in other mounts, if the only row allows reading this.
    fn counts(revoked: &GrantPath, mount: &str, pattern: &str) -> [usize; 2] {
        let row = EffectiveRow {
            name: printed_name::format(mount, mount == SECRET_MOUNT, pattern),
            mount: mount.to_owned(),
            pattern: pattern.to_owned(),
            operations: vec!["read".to_owned()],
            is_conditional: false,
        };
        let access = EffectiveAccess {
            rows: Some(vec![row]),
            ..EffectiveAccess::default()
        };
        let kept = GrantPath::of_setup("", &[entry("m/", "a/"), entry("kept/", "b/")], &[]);
        let mounts = MountKinds::from([("transit/".to_owned(), "transit".to_owned())]);
        revoked.remaining(&access, &kept, &mounts).map(|rows| rows.len())
    }

    #[test]
    fn a_revoked_name_is_found_in_every_mount_unless_a_kept_grant_gives_it() {
        let prefix = GrantPath::of_entry("", &entry("m/", "b/"));
        let key = GrantPath::of_use("", "t/encrypt/k");
        let lowered = GrantPath::of_entry("", &entry("m/", "a/"));
        let secret = GrantPath::of_entry("", &entry("m/", "s"));
        for (revoked, mount, pattern, expected) in [
            (&prefix, "m/", "*", [1, 0]),
            (&prefix, "", "m/data/b/*", [1, 0]),
            (&prefix, "m2/", "b/x", [0, 1]),
            (&prefix, "m2/", "*", [0, 1]),
            (&prefix, "", "hidden/data/b/*", [0, 1]),
            (&prefix, "", "hidden/data/*", [0, 1]),
            (&prefix, "m2/", "a/*", [0, 0]),
            (&prefix, "secret/", "*", [0, 0]),
            (&prefix, "kept/", "b/*", [0, 0]),
            (&prefix, "", "kept/data/b/*", [0, 0]),
            (&prefix, "", "transit/*", [0, 0]),
            (&prefix, "", "transit/encrypt/b", [0, 0]),
            (&secret, "m/", "s*", [1, 0]),
            (&secret, "m/", "s/x", [0, 0]),
            (&secret, "m2/", "s", [0, 1]),
            (&key, "", "t2/encrypt/*", [0, 1]),
            (&key, "", "t2/encrypt/other", [0, 0]),
            (&key, "m2/", "*", [0, 0]),
            (&lowered, "m2/", "a/*", [0, 0]),
        ] {
            assert_eq!(counts(revoked, mount, pattern), expected, "{mount}{pattern}");
        }
    }
}
