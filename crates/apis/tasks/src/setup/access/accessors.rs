//! Which mount each grant was given in. A policy names paths, so it also applies to any later mount at such a path.

use super::{KvMounts, entries, used_paths};
use crate::{
    Api, TaskError,
    permissions::Permissions,
    setup::{plan::Plan, record::StoredPolicy, removal::Granted, rules::Rules},
};
use conclave_proto::{
    kinds::EngineKind,
    mount_query::MountQuery,
    tasks::{
        Access, AccessLevel, Grant, as_directory,
        remaining::{GrantPath, GrantPaths, MountKinds, SECRET_MOUNT},
    },
    views::DEFAULT_ACCESSOR,
};
use std::collections::BTreeMap;

/// The mount that a grant reaches now.
pub(crate) struct Target {
    pub(crate) key: String,
    /// What the grant names, whatever its level.
    subject: String,
    /// The grant as `show` prints it.
    pub(super) line: String,
    /// The mount's path, without a final slash.
    pub(crate) path: String,
    /// `None` if no mount serves the grant.
    pub(crate) accessor: Option<String>,
}

/// Where else an edit may keep the access that a removal takes away.
#[derive(Default)]
pub(crate) struct MovedGrants {
    /// The rules before and after the removal, at the paths that the mounts have now. Empty unless one is known to have moved.
    pub(crate) rules: [Rules; 2],
    /// The revoked or lowered grants that have no accessor, or whose mount is deleted or hidden from the caller.
    pub(crate) unidentified: GrantPaths,
    pub(crate) kept: GrantPaths,
    pub(crate) mounts: MountKinds,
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
        let target = |key: String, subject: String, line: String, path: &str, is_served: bool| Target {
            key,
            subject,
            line,
            path: path.trim_end_matches('/').to_owned(),
            accessor: is_served.then(|| self.engines[path].accessor.clone()),
        };
        let mut targets = Vec::new();
        for entry in entries(access, grants) {
            let credentials = self.credentials(&entry);
            let is_served = self.directories(&entry).is_some() || credentials.is_some();
            let subject = format!("{}/{}", entry.mount, entry.prefix);
            let line = match credentials {
                Some(credentials) => format!("use {}", credentials.path),
                None if entry.prefix.ends_with('/') => {
                    format!("{} {}", entry.level.as_str(), self.printed(&entry))
                }
                None => Grant::secret(entry.clone()).printed(&self.namespace, &self.default_path),
            };
            targets.push(target(entry.key(), subject, line, &entry.mount, is_served));
        }
        for path in used_paths(grants) {
            let (key, line, parts) = (path.to_owned(), format!("use {path}"), self.split(path));
            // The subject has an entry's form, because `ssh/issue/ROLE` becomes an entry if a PKI mount takes that path.
            let subject = parts.map_or_else(|| key.clone(), |(mount, rest)| format!("{mount}/{rest}/"));
            targets.push(match self.operation(path).and(parts) {
                Some((mount, _)) => target(key, subject, line, mount, true),
                None => target(key, subject, line, former_mount(path).unwrap_or(path), false),
            });
        }
        targets
    }

    /// The rules to write. A grant whose mount was replaced keeps at most those that the policy has. Dropping them could give
    /// access too, because a read rule overrides any broader write rule. An edited policy keeps the rules for its mounts' former types.
    pub(crate) fn accepted_rules(&self, plan: &Plan, access: &[Access], grants: &[Grant]) -> Rules {
        let mut rules = self.rules(access, grants);
        if let Some(policy) = &plan.policy
            && (policy.is_edited || !plan.replaced_grants.is_empty())
        {
            if policy.is_edited {
                rules = self.as_written(policy).rules(access, grants);
            }
            let is_accepted = |entry: &Access| !plan.replaced_grants.contains(&entry.key());
            let (mut access, mut grants) = (access.to_vec(), grants.to_vec());
            access.retain(is_accepted);
            grants.retain(|grant| match grant {
                Grant::Use { path } => !plan.replaced_grants.contains(path),
                _ => grant.as_entry().as_ref().is_none_or(is_accepted),
            });
            rules.limit_to(&self.rules(&access, &grants), &policy.rules);
        }
        rules
    }

    /// Finds the mounts in which the grants before a removal were given.
    pub(crate) async fn compare_moved(
        api: &Api,
        policy: &StoredPolicy,
        grants: &[Granted; 2],
    ) -> Result<MovedGrants, TaskError> {
        let old = &grants[0];
        let mut mounts = Self::find(api, &mut Permissions::default(), &old.access, &old.grants).await?;
        let all_mounts = Self::list(api, &MountQuery::default().route()).await?;
        mounts.engines.extend(all_mounts.engines);
        let has_default = mounts
            .engines
            .get(SECRET_MOUNT)
            .is_some_and(|engine| engine.accessor == DEFAULT_ACCESSOR);
        let is_identified = |key: &str, path: &GrantPath| match policy.accessor(key) {
            Some(accessor) => mounts.engines.values().any(|engine| engine.accessor == *accessor),
            None => has_default && path.mount == SECRET_MOUNT,
        };
        let paths_of = |side: &Granted| GrantPath::of_setup(api.namespace(), &side.access, &side.grants);
        let [mut unidentified, kept] = grants.each_ref().map(paths_of);
        unidentified.retain(|key, path| !kept.contains_key(key) && !is_identified(key, path));
        let moved = grants.each_ref().map(|side| mounts.follow(policy, side));
        let rules = match moved[0] == *old {
            true => Default::default(),
            false => moved.map(|side| mounts.rules(&side.access, &side.grants)),
        };
        let top = as_directory(api.namespace());
        let engines = mounts.engines.into_iter();
        Ok(MovedGrants {
            rules,
            unidentified,
            kept,
            mounts: engines
                .map(|(path, engine)| (format!("{top}{path}"), engine.kind))
                .collect(),
        })
    }

    /// The grants with the present paths of the mounts in which they were given. A grant whose mount is unknown keeps its path.
    fn follow(&self, policy: &StoredPolicy, granted: &Granted) -> Granted {
        let present_path = |key: &str| -> Option<String> {
            let accessor = policy.accessor(key)?;
            let (path, _) = self
                .engines
                .iter()
                .find(|(_, engine)| engine.accessor == *accessor)?;
            Some(path.clone())
        };
        let follow_entry = |mut entry: Access| {
            // A lowered grant is recorded with its former level.
            let writable = Access {
                level: AccessLevel::Write,
                ..entry.clone()
            };
            if let Some(path) = present_path(&entry.key()).or_else(|| present_path(&writable.key())) {
                entry.mount = path;
            }
            entry
        };
        let mut moved = granted.clone();
        for entry in &mut moved.access {
            *entry = follow_entry(entry.clone());
        }
        for grant in &mut moved.grants {
            if let Some(entry) = grant.as_entry() {
                *grant = Grant::secret(follow_entry(entry));
            } else if let Grant::Use { path } = grant
                && let Some(mount) = present_path(path.as_str())
                && let Some(start) = former_mount(path.as_str()).map(str::len)
            {
                path.replace_range(..=start, &mount);
            }
        }
        moved
    }
}

/// The mount in the path of an operation that no mount serves: what precedes a known route and the name.
pub(super) fn former_mount(path: &str) -> Option<&str> {
    let (directory, _) = path.rsplit_once('/')?;
    let mut routes = EngineKind::all().flat_map(|kind| kind.traits().use_routes);
    routes.find_map(|known| directory.strip_suffix(known.route)?.strip_suffix('/'))
}

/// Plans which accessors to record. An old grant keeps its own, even at a new level, unless the request accepts the present mounts.
pub(super) fn record(plan: &mut Plan, targets: Vec<Target>, old_targets: Vec<Target>, accept_mounts: bool) {
    let old_keys = BTreeMap::from_iter(old_targets.into_iter().map(|old| (old.subject, old.key)));
    let advice = match accept_mounts {
        true => "this update accepts that",
        false => {
            "no rules are added for that grant, but its remaining rules apply to the present mount, for every member or token. \
             `show` says how to continue"
        }
    };
    for target in targets {
        let granted = match (old_keys.get(&target.subject), &plan.policy) {
            (Some(old_key), Some(policy)) => policy.accessor(old_key).cloned(),
            _ => target.accessor.clone(),
        };
        if target.is_replaced(granted.as_ref()) {
            if !accept_mounts {
                plan.replaced_grants.insert(target.key.clone());
            }
            plan.warn(format!(
                "`{}` was granted in a different mount than the one at its path now; {advice}",
                target.line
            ));
        }
        if let Some(accessor) = target.accessor.filter(|_| accept_mounts).or(granted) {
            plan.accessors.insert(target.key, accessor);
        }
    }
}
