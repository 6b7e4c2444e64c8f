//! Checks whether the access that `--revoke` names remains through a policy.

use super::{AccessChange, PrefixNames, Setup, full_path, without_level};
use conclave_cli_connection::{
    location,
    vault::{VaultRequest, VaultSession},
};
use conclave_cli_io::CliError;
use conclave_proto::tasks::{
    AUDIT_PATH, Access, AccessLevel, Grant, SetupState, TaskReport, as_directory,
    effective::{ACCESS_PATH, AccessQuery, EffectiveAccess, TokenQuery, role_query},
    remaining::{GrantPath, GrantPaths, MountKinds, SECRET_MOUNT},
};
use serde_json::{Value, json};

/// A team or an application after an update.
pub(crate) struct UpdatedSetup<'a> {
    /// The path of its group or role.
    pub(crate) holder_path: String,
    pub(crate) access: &'a [Access],
    pub(crate) grants: &'a [Grant],
    pub(crate) report: &'a TaskReport,
}

impl AccessChange {
    /// Whether it revokes something, and only paths. It can then be repeated without knowing the effective access, because those
    /// are checked [after the update](Self::check_remaining).
    pub(crate) fn revokes_only_paths(&self, names: &PrefixNames) -> bool {
        !(self.revoke.is_empty() || names.is_old_node)
            && self.revoked_paths(names, &GrantPaths::new()).len() == self.revoke.len()
    }

    /// Whether it revokes something, and `access` certainly has no such policy or audit access. Paths are checked
    /// [after the update](Self::check_remaining).
    pub(crate) fn is_gone(&self, names: &PrefixNames, access: &EffectiveAccess) -> bool {
        let Some(rows) = access.rows.as_ref().filter(|_| access.unknown.is_empty()) else {
            return false;
        };
        let audit_path = as_directory(&names.namespace) + AUDIT_PATH;
        let is_gone = |text: &String| match text.strip_prefix("policy ") {
            Some(name) => !access.policies.contains(name),
            None => {
                *text != names.describe_grant(&Grant::Auditor {})
                    || !rows.iter().any(|row| row.may_reach(&audit_path))
            }
        };
        !self.revoke.is_empty() && self.revoke.iter().all(is_gone)
    }

    /// The paths that `--revoke` names, except those of the `kept` grants.
    fn revoked_paths(&self, names: &PrefixNames, kept: &GrantPaths) -> Vec<GrantPath> {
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
        let paths = self.revoke.iter().filter_map(path_of);
        paths.filter(|path| !path.is_in(kept)).collect()
    }

    /// The paths that `--read` and `--read-secret` name, if the command repeats a removal. Its first run may have lowered them.
    fn lowered_paths(&self, names: &PrefixNames, old: &Setup<'_>, new: &UpdatedSetup<'_>) -> Vec<GrantPath> {
        if self.revoke.is_empty() || old.access != new.access || old.grants != new.grants {
            return Vec::new();
        }
        let parse = |text: &String| self.grants.entry(names, text, AccessLevel::Read).ok();
        let prefixes = self.grants.read.iter().filter_map(parse);
        let secrets = self.grants.read_secret.iter().filter_map(parse);
        // Using a role can need `update`, although its prefix is stored with the level `read`.
        let prefixes = prefixes
            .map(|entry| names.directory(&entry))
            .filter(|entry| new.access.contains(entry) && names.describe_role(entry).is_none());
        let secrets = secrets
            .map(|entry| names.with_mount(&entry))
            .filter(|entry| new.grants.contains(&Grant::secret(entry.clone())));
        prefixes
            .chain(secrets)
            .map(|entry| GrantPath::of_entry(&names.namespace, &entry))
            .collect()
    }

    /// Warns if a parent group or an application's entity may still give a revoked path. Fails if edits give access that `old` already
    /// lacked, because the node checks only what a request takes away. Call it before printing the report, whose warnings it prints if
    /// it fails.
    pub(crate) async fn check_remaining(
        &self,
        session: &VaultSession,
        names: &PrefixNames,
        old: &Setup<'_>,
        new: &UpdatedSetup<'_>,
    ) -> Result<(), CliError> {
        let kept = GrantPath::of_setup(&names.namespace, new.access, new.grants);
        let (mut paths, lowered) = (
            self.revoked_paths(names, &kept),
            self.lowered_paths(names, old, new),
        );
        if paths.is_empty() && lowered.is_empty() {
            return Ok(());
        }
        let holder = read(session, &new.holder_path).await;
        if !paths.is_empty() {
            for id in strings(&holder["parent_group_ids"]) {
                warn_of_parent(session, &id, &paths, &kept).await;
            }
            if old.command == "app" && !holder.is_null() && !names.is_old_node {
                warn_of_entity(session, &new.holder_path, &holder, &paths, &kept).await;
            }
        }
        let granted = GrantPath::of_setup(&names.namespace, old.access, old.grants);
        paths.retain(|path| !path.is_in(&granted));
        paths.extend(lowered);
        if paths.is_empty() || old.status.state != SetupState::Edited {
            return Ok(());
        }
        // After a dry run, the stored objects still have the old grants.
        let (kept, grants) = match new.report.dry_run {
            true => (granted, old.grants),
            false => (kept, new.grants),
        };
        let mut policies = strings(holder.get("token_policies").unwrap_or(&holder["policies"]));
        // A granted policy is no edit.
        policies.retain(|name| !grants.contains(&Grant::Policy { name: name.clone() }));
        let query = AccessQuery {
            tokens: [TokenQuery {
                policies,
                entity: None,
            }]
            .into(),
            ..AccessQuery::default()
        };
        let access = match holder.is_null() {
            true => EffectiveAccess::default(),
            false => evaluate(session, &query).await,
        };
        let remaining = remaining_access(session, names, old, &access, &paths, &kept).await;
        if remaining.is_empty() {
            return Ok(());
        }
        for warning in &new.report.warnings {
            session.warn(warning);
        }
        Err(CliError::Invalid(format!(
            "the grant is revoked, but {}",
            remaining.join("; and ")
        )))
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
            let capabilities = evaluate(session, &query).await.capabilities;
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

/// The result has no rows if the request fails.
async fn evaluate(session: &VaultSession, query: &AccessQuery) -> EffectiveAccess {
    let request = VaultRequest::write(ACCESS_PATH, &json!({ "query": query })).idempotent();
    let result = session.send(request).await;
    result
        .and_then(|response| response.data::<EffectiveAccess>())
        .unwrap_or_default()
}

/// The data at a path, or null if the request fails.
async fn read(session: &VaultSession, path: &str) -> Value {
    let result = session.send_quietly(VaultRequest::read(path)).await;
    result
        .and_then(|response| response.data::<Value>())
        .unwrap_or_default()
}

fn strings(value: &Value) -> Vec<String> {
    serde_json::from_value(value.clone()).unwrap_or_default()
}

/// A parent group's access is not the team's own, so it does not fail a removal.
async fn warn_of_parent(session: &VaultSession, id: &str, paths: &[GrantPath], kept: &GrantPaths) {
    let parent = read(session, &format!("identity/group/id/{id}")).await;
    let name = parent["name"].as_str();
    let query = AccessQuery {
        group: name.map(str::to_owned),
        ..AccessQuery::default()
    };
    let access = evaluate(session, &query).await;
    let label = format!("through the parent group {}", name.unwrap_or(id));
    for path in paths {
        let ([rows, _], printed) = (path.remaining(&access, kept, &MountKinds::new()), path.printed());
        if !rows.is_empty() {
            session.warn(&format!("the members may keep access to {printed} {label}"));
        } else if name.is_none() || access.rows.is_none() || !access.unknown.is_empty() {
            session.warn(&format!(
                "it is unknown whether the members keep access to {printed} {label}"
            ));
        }
    }
}

/// Like a parent group's, an entity's access does not fail a removal. An unknown result is not reported, because most entities have
/// no policies, and a delegated administrator can rarely read them.
async fn warn_of_entity(
    session: &VaultSession,
    role_path: &str,
    role: &Value,
    paths: &[GrantPath],
    kept: &GrantPaths,
) {
    let mut role = role_query(role_path, Some(role));
    // The role's own policies are checked separately.
    role.policies = Some(Vec::new());
    let query = AccessQuery {
        role: Some(role),
        ..AccessQuery::default()
    };
    let access = evaluate(session, &query).await;
    let policies: Vec<&str> = access.policies.iter().map(String::as_str).collect();
    for path in paths {
        let [rows, _] = path.remaining(&access, kept, &MountKinds::new());
        if !rows.is_empty() {
            session.warn(&format!(
                "the application may keep access to {} through the policies of its entity and that entity's groups ({})",
                path.printed(),
                policies.join(", ")
            ));
        }
    }
}

/// The access to `paths` that edits still give, one clause each. `setup` is from before the update.
async fn remaining_access(
    session: &VaultSession,
    names: &PrefixNames,
    setup: &Setup<'_>,
    access: &EffectiveAccess,
    paths: &[GrantPath],
    kept: &GrantPaths,
) -> Vec<String> {
    let label = match setup.command {
        "app" => format!("application {}", setup.name),
        command => format!("{command} {}", setup.name),
    };
    if access.rows.is_none() || !access.unknown.is_empty() {
        session.warn(&format!(
            "it is unknown whether {label} keeps the access through an edit"
        ));
    }
    let mounts = session
        .client()
        .mounts(session.namespace())
        .await
        .unwrap_or_default();
    let mounts: MountKinds = mounts
        .into_iter()
        .map(|mount| (location::full_path(&mount), mount.kind))
        .collect();
    let top = as_directory(&names.namespace);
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
        let [own_rows, other_rows] = path.remaining(access, kept, &mounts);
        if !own_rows.is_empty() {
            remaining.push(format!(
                "{label} keeps access to {} through other rules in its policies",
                own_rows.join(", ")
            ));
        } else if !other_rows.is_empty() && !is_in_place(&path.mount) {
            let clause = path.unknown_mount_clause(&label, &other_rows);
            match path.has_mount(&mounts) {
                true => session.warn(&clause),
                false => remaining.push(clause),
            }
        }
    }
    remaining
}
