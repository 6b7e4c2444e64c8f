//! Checks whether the access that `--revoke` names remains through a policy.

use super::{AccessChange, PrefixNames, Setup, full_path, without_level};
use conclave_cli_connection::vault::{VaultRequest, VaultSession};
use conclave_cli_io::CliError;
use conclave_proto::tasks::{
    AUDIT_PATH, Access, AccessLevel, Grant, SetupState, as_directory,
    effective::{ACCESS_PATH, AccessQuery, EffectiveAccess, TokenQuery},
    remaining::{GrantPath, SECRET_MOUNT},
};
use serde_json::json;

impl AccessChange {
    /// Whether it revokes something, and `access` certainly has none of that.
    pub(crate) fn is_gone(&self, names: &PrefixNames, access: &EffectiveAccess) -> bool {
        let Some(rows) = access.rows.as_ref().filter(|_| access.unknown.is_empty()) else {
            return false;
        };
        let lacks = |path: &str| {
            let path = as_directory(&names.namespace) + path;
            !rows.iter().any(|row| row.may_reach(&path))
        };
        let is_gone = |text: &String| match text.split_once(' ') {
            Some(("policy", name)) => !access.policies.contains(name),
            Some(("use", path)) => lacks(path),
            _ if *text == names.describe_grant(&Grant::Auditor {}) => lacks(AUDIT_PATH),
            _ => {
                let entry = self
                    .grants
                    .entry(names, without_level(text).unwrap_or(text), AccessLevel::Read);
                entry.is_ok_and(|entry| lacks(&full_path(&names.directory(&entry))))
            }
        };
        !self.revoke.is_empty() && self.revoke.iter().all(is_gone)
    }

    /// What `--revoke` names and an edited setup no longer has. The node checks only the grants that a request takes away.
    pub(crate) fn absent_paths(&self, names: &PrefixNames, setup: &Setup<'_>) -> Vec<GrantPath> {
        if setup.status.state != SetupState::Edited {
            return Vec::new();
        }
        let path_of = |text: &String| {
            let option = match text.split_once(' ') {
                Some(("use", path)) => return Some(GrantPath::of_use(&names.namespace, path)),
                Some(("policy", _)) => return None,
                _ if *text == names.describe_grant(&Grant::Auditor {}) => return None,
                parts => parts.map_or("", |(option, _)| option),
            };
            let name = without_level(text).unwrap_or(text);
            let entry = self.grants.entry(names, name, AccessLevel::Read).ok()?;
            let entry = match option {
                "read-secret" | "write-secret" => names.with_mount(&entry),
                _ => names.directory(&entry),
            };
            Some(GrantPath::of_entry(&names.namespace, &entry))
        };
        let granted = GrantPath::of_setup(&names.namespace, setup.access, setup.grants);
        let paths = self.revoke.iter().filter_map(path_of);
        paths.filter(|path| !path.is_in(&granted)).collect()
    }

    /// A policy that the command names again remains on purpose. One that the caller may not read does not block the removal.
    pub(crate) async fn check_policies(
        &self,
        session: &VaultSession,
        names: &PrefixNames,
        access: &[Access],
        grants: &[Grant],
    ) -> Result<(), CliError> {
        let (named, mut entries) = (self.grants.grants(names)?, access.to_vec());
        let (mut policies, mut probes) = (Vec::new(), Vec::new());
        for grant in grants {
            entries.extend(grant.as_entry());
            let line = names.describe_grant(grant);
            match (grant, self.revoke.contains(&line)) {
                (Grant::Policy { name }, false) if !named.contains(grant) => policies.push(name.clone()),
                (Grant::Use { path }, true) => probes.push((line, path.clone(), AccessLevel::Read)),
                (Grant::Auditor {}, true) => probes.push((line, AUDIT_PATH.to_owned(), AccessLevel::Read)),
                _ => {}
            }
        }
        if policies.is_empty() || self.revoke.is_empty() {
            return Ok(());
        }
        let mounts = session.client().mounts(session.namespace()).await?;
        for text in &self.revoke {
            let Some(entry) = self.find(names, &entries, text)? else {
                continue;
            };
            let mount_path = as_directory(&names.namespace) + &entry.mount;
            let mount = mounts
                .iter()
                .find(|mount| as_directory(&mount.namespace) + &mount.path == mount_path);
            let Some(mount) = mount else {
                session.warn(&format!(
                    "it is unknown whether {text} remains through a policy: its mount was not found"
                ));
                continue;
            };
            let path = match mount.kv_version {
                Some(1) => full_path(entry),
                Some(_) => format!("{}data/{}", entry.mount, entry.prefix.trim_start_matches('/')),
                None => full_path(entry).trim_end_matches('/').to_owned(),
            };
            // A directory is tried with a name that no rule has.
            let path = if path.ends_with('/') { path + "…" } else { path };
            probes.push((names.describe(entry), path, entry.level));
        }
        for policy in policies {
            let query = AccessQuery {
                tokens: [TokenQuery {
                    policies: vec![policy.clone()],
                    entity: None,
                }]
                .into(),
                paths: probes.iter().map(|(_, path, _)| path.clone()).collect(),
                ..AccessQuery::default()
            };
            let request = VaultRequest::write(ACCESS_PATH, &json!({ "query": query })).idempotent();
            let result = session
                .send(request)
                .await
                .and_then(|response| response.data::<EffectiveAccess>());
            let capabilities = result.unwrap_or_default().capabilities;
            for (line, path, level) in &probes {
                let Some(allowed) = capabilities.get(path) else {
                    session.warn(&format!(
                        "it is unknown whether {line} remains through the policy {policy}"
                    ));
                    continue;
                };
                if allowed
                    .iter()
                    .any(|name| name == "update" || (name == "read" && *level == AccessLevel::Read))
                {
                    return Err(CliError::Invalid(format!(
                        "{line} would remain through the policy {policy}; nothing was changed. Add `--revoke 'policy {policy}'` to \
                         take that away too, or `--policy '{policy}'` to keep it"
                    )));
                }
                if allowed.iter().any(|name| name != "deny") {
                    session.warn(&format!(
                        "{line} is revoked, but the policy {policy} still allows {}",
                        allowed.join(", ")
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Fails if edits still give access to the [absent paths](AccessChange::absent_paths). `setup` and `access` are from after the update.
pub(crate) fn require_gone(
    session: &VaultSession,
    names: &PrefixNames,
    setup: &Setup<'_>,
    access: Option<&EffectiveAccess>,
    paths: &[GrantPath],
) -> Result<(), CliError> {
    let label = format!("{} {}", setup.command, setup.name);
    let Some(access) = access.filter(|access| access.rows.is_some()) else {
        session.warn(&format!(
            "it is unknown whether {label} keeps the access through an edit"
        ));
        return Ok(());
    };
    let (top, kept) = (
        as_directory(&names.namespace),
        GrantPath::of_setup(&names.namespace, setup.access, setup.grants),
    );
    // A revoked grant's accessor is forgotten, so only another grant in its mount can show that the mount is still at its path.
    let is_in_place = |mount: &str| {
        let object_path = format!(
            "sys/mounts/{}",
            mount
                .strip_prefix(top.as_str())
                .unwrap_or(mount)
                .trim_end_matches('/')
        );
        (mount == SECRET_MOUNT && names.default_mount == SECRET_MOUNT)
            || (kept.values().any(|path| path.mount == mount)
                && setup
                    .status
                    .objects
                    .iter()
                    .all(|object| object.path != object_path))
    };
    let mut remaining = Vec::new();
    for path in paths {
        let [own_rows, other_rows] = path.remaining(access, &kept);
        if !own_rows.is_empty() {
            remaining.push(format!(
                "{label} keeps access to {} through other rules in its policies",
                own_rows.join(", ")
            ));
        } else if !is_in_place(&path.mount) {
            let clause = path.unknown_mount_clause(&label, &other_rows);
            match other_rows.is_empty() {
                true => session.warn(&clause),
                false => remaining.push(clause),
            }
        }
    }
    match remaining.is_empty() {
        true => Ok(()),
        false => Err(CliError::Invalid(format!(
            "the grant is revoked, but {}",
            remaining.join("; and ")
        ))),
    }
}
