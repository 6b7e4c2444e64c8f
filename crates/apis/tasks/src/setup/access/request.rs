//! Validates the requested prefixes and grants, and compares them with the mounts, roles and policies that exist.

use super::{KvMounts, accessors, entries};
use crate::{
    Api, TaskError,
    setup::{POLICIES_PATH, input, plan::Plan},
};
use conclave_proto::tasks::{Access, AccessLevel, Grant};
use conclave_types::shell::shell_word;
use std::collections::{BTreeMap, BTreeSet};

const PREFIXES_MAX: usize = 200;
const GRANTS_MAX: usize = 200;
/// The prefix that stands for a whole mount.
const WHOLE_MOUNT: &str = "/";
/// The directories of a KV v1 mount whose paths become routes when it is upgraded.
const V2_ROUTES: [&str; 6] = [
    "data/",
    "metadata/",
    "subkeys/",
    "delete/",
    "undelete/",
    "destroy/",
];

/// Validates the entries, and ends their mounts and prefixes with a slash.
pub(crate) fn validate(access: &[Access]) -> Result<Vec<Access>, TaskError> {
    input::check_count("prefixes", access.len(), PREFIXES_MAX)?;
    let validate_entry = |entry: &Access| {
        let mut entry = entry.clone();
        entry.mount = validate_mount(&entry.mount)?;
        if entry.prefix != WHOLE_MOUNT {
            entry.prefix = input::directory("prefix", &entry.prefix)?;
        }
        Ok(entry)
    };
    access.iter().map(validate_entry).collect()
}

pub(crate) fn validate_grants(grants: &[Grant]) -> Result<Vec<Grant>, TaskError> {
    input::check_count("grants", grants.len(), GRANTS_MAX)?;
    let mut grants = grants.to_vec();
    for grant in &mut grants {
        let (noun, text) = match grant {
            Grant::Secret { mount, name, .. } => {
                *mount = validate_mount(mount)?;
                ("name of a secret", name)
            }
            Grant::Use { path } => ("path", path),
            Grant::Auditor {} => continue,
            Grant::Policy { name } => {
                *name = name.to_lowercase();
                if matches!(name.as_str(), "root" | "default" | "response-wrapping") || name.contains(',') {
                    return Err(input::rejection(
                        "policy to give",
                        name,
                        "it is built in, or is a list",
                    ));
                }
                ("policy", name)
            }
        };
        if input::directory(noun, text)? == *text {
            return Err(input::rejection(noun, text, "it ends with a slash"));
        }
    }
    Ok(grants)
}

fn validate_mount(mount: &str) -> Result<String, TaskError> {
    match mount {
        "" => Ok(String::new()),
        _ => input::directory("mount", mount.trim_start_matches('/')),
    }
}

/// Validates a request, names the mount of each entry, sorts them, and keeps the highest level of each. Without `requested_grants`,
/// the old ones stay. What is already granted may have lost its mount, because that must not keep anyone from removing a member.
pub(crate) async fn resolve(
    api: &Api,
    plan: &mut Plan,
    requested_access: &[Access],
    requested_grants: Option<&[Grant]>,
    old_access: &[Access],
    old_grants: &[Grant],
    accept_mounts: bool,
) -> Result<(Vec<Access>, Vec<Grant>, KvMounts), TaskError> {
    let access = validate(requested_access)?;
    let grants = validate_grants(requested_grants.unwrap_or(old_grants))?;
    if access.is_empty() && grants.is_empty() {
        return Err(TaskError::invalid(
            "name at least one prefix to read or write, or another grant; `delete` takes all access away",
        ));
    }
    let mounts = KvMounts::find(api, &mut plan.permissions, &access, &grants).await?;
    let (mut new_entries, old_entries) = (entries(&access, &grants), entries(old_access, old_grants));
    let mut kept_grants = BTreeSet::new();
    for grant in grants {
        if let Some(entry) = as_credentials(&mounts, &grant) {
            new_entries.push(entry);
        } else if grant.as_entry().is_none() {
            check_grant(api, plan, &mounts, &grant, old_grants.contains(&grant)).await;
            kept_grants.insert(grant);
        }
    }
    let mut levels = BTreeMap::new();
    for (index, entry) in new_entries.iter().enumerate() {
        let named = Access {
            // A mount's own path may have wildcard characters too.
            mount: input::directory("mount", mounts.path_of(entry))?,
            ..entry.clone()
        };
        check_mount(api, plan, &mounts, &named, old_entries.contains(entry)).await;
        if let Some(requested) = requested_access.get(index) {
            if let Some(full) = as_full_path(&mounts, entry) {
                check_full_path(api, plan, &mounts, [&named, &full], old_access).await;
            }
            if !requested.prefix.ends_with('/') && !old_access.contains(&named) {
                check_namesake(api, plan, &mounts, &named).await;
            }
        } else if !old_entries.contains(&named) && is_secret(api, &mounts, &named).await == Some(false) {
            let message = format!("the secret {} does not exist", mounts.printed(&named));
            if let Some(full) = as_full_path(&mounts, entry)
                && is_secret(api, &mounts, &full).await == Some(true)
            {
                let name = mounts.printed(&full);
                plan.reject(TaskError::invalid(format!(
                    "{message}, but is the full path of {name}; name that, or confirm with --mount"
                )));
            }
            plan.warn(message);
        }
        let level = levels.entry((named.mount, named.prefix)).or_insert(entry.level);
        *level = entry.level.max(*level);
    }
    let (access, secrets): (Vec<Access>, Vec<Access>) = levels
        .into_iter()
        .map(|((mount, prefix), level)| Access { mount, prefix, level })
        .partition(|entry| entry.prefix.ends_with('/'));
    input::check_count("prefixes", access.len(), PREFIXES_MAX)?;
    kept_grants.extend(secrets.into_iter().map(Grant::secret));
    // An older node would drop their rules with the next change.
    if !kept_grants.is_empty() || access.iter().any(|entry| mounts.is_in_child(&entry.mount)) {
        api.facts()
            .require_version_15("a grant other than a prefix in this namespace")?;
    }
    let grants = Vec::from_iter(kept_grants);
    if api.facts().has_version_15() {
        let old_targets = mounts.targets(old_access, old_grants);
        accessors::record(plan, mounts.targets(&access, &grants), old_targets, accept_mounts);
    } else if accept_mounts {
        api.facts().require_version_15("--accept-mounts")?;
    }
    Ok((access, grants, mounts))
}

/// The use of a database, AWS or PKI role in the form that 0.4 stores, so that it has only one.
fn as_credentials(mounts: &KvMounts, grant: &Grant) -> Option<Access> {
    let Grant::Use { path } = grant else {
        return None;
    };
    let (mount, rest) = mounts.split(path)?;
    let entry = Access {
        mount: mount.to_owned(),
        prefix: format!("{rest}/"),
        level: AccessLevel::Read,
    };
    mounts.credentials(&entry).map(|_| entry)
}

async fn check_grant(api: &Api, plan: &mut Plan, mounts: &KvMounts, grant: &Grant, is_old: bool) {
    let error = match grant {
        Grant::Use { path } => match (mounts.operation(path), mounts.split(path)) {
            (Some((_, object)), _) => {
                if !is_old && is_absent(api, &object).await {
                    plan.warn(format!("{object} does not exist"));
                }
                return;
            }
            (None, Some((mount, _))) => wrong_use(mounts, mount),
            (None, None) => TaskError::not_found(format!(
                "{path} is in no mount; `conclave mount list` shows the mounts"
            )),
        },
        Grant::Auditor {} if !api.namespace().is_empty() => TaskError::invalid(
            "the audit log covers all namespaces, so only the root namespace can have auditors",
        ),
        Grant::Policy { name } if *name == plan.setup.policy() => {
            TaskError::invalid(format!("{} always has the policy {name}", plan.setup))
        }
        Grant::Policy { name } => {
            if !is_absent(api, &format!("{POLICIES_PATH}{name}")).await {
                return;
            }
            TaskError::not_found(format!("the policy {name} does not exist"))
        }
        Grant::Secret { .. } | Grant::Auditor {} => return,
    };
    match is_old {
        true => plan.warn(format!(
            "{} gives no access: {}",
            grant.printed(&mounts.namespace, &mounts.default_path),
            error.message
        )),
        false => plan.reject(error),
    }
}

/// A caller need not be allowed to read what they grant.
async fn is_absent(api: &Api, path: &str) -> bool {
    matches!(api.read(path).await, Ok(None))
}

/// The error that lists what can be granted in a mount that exists.
fn wrong_use(mounts: &KvMounts, mount: &str) -> TaskError {
    let mut routes = Vec::new();
    if let Some(kind) = mounts.kind(mount) {
        routes.extend(kind.traits().credential_routes.iter().map(|known| known.route));
        routes.extend(kind.traits().use_routes.iter().map(|known| known.route));
    }
    let options = match routes.first() {
        Some(first) => format!("--use {mount}{first}/NAME (operations: {})", routes.join(", ")),
        None if mounts.version(mount).is_some() => "--read or --write".to_owned(),
        None => "--policy".to_owned(),
    };
    TaskError::invalid(format!(
        "{mount} has the type {}; give access to it with {options}",
        mounts.engines[mount].kind
    ))
}

async fn check_mount(api: &Api, plan: &mut Plan, mounts: &KvMounts, entry: &Access, is_old: bool) {
    let mount = &entry.mount;
    if let Some(version) = mounts.version(mount) {
        let first_segment = entry.prefix.split_inclusive('/').next().unwrap_or_default();
        if version == 1 && V2_ROUTES.contains(&first_segment) {
            plan.warn(format!(
                "{mount} is KV v1, so {first_segment} is a directory. After an upgrade to KV v2 it is a route, and this rule \
                 applies to other secrets until you run `update`"
            ));
        }
    } else if let Some(credentials) = mounts.credentials(entry) {
        if is_absent(api, &credentials.role_path).await {
            plan.warn(format!("the role {} does not exist", credentials.role_path));
        }
    } else if is_old {
        let advice = match plan.policy.as_ref().is_some_and(|policy| policy.is_edited) {
            true => "any edited rules for its new path still give access",
            false => "revoke the prefix and add it with the new --mount",
        };
        plan.warn(format!(
            "{} gives no access, because there is no KV mount at {mount}. If it was moved, {advice}",
            mounts.printed(entry)
        ));
    } else if mounts.engines.contains_key(mount) {
        plan.reject(wrong_use(mounts, mount));
    } else {
        plan.reject(TaskError::not_found(format!(
            "there is no KV mount at {mount} in this namespace; `conclave mount list` shows the mounts"
        )));
    }
}

/// Checks a prefix that was given without its final slash, and so may have been meant as a secret.
async fn check_namesake(api: &Api, plan: &mut Plan, mounts: &KvMounts, directory: &Access) {
    let mut secret = directory.clone();
    secret.prefix.pop();
    if is_secret(api, mounts, &secret).await != Some(true) {
        return;
    }
    let name = mounts.printed(&secret);
    let message = format!(
        "the prefix {name}/ does not include the secret {name}. Use `--{}-secret {}` for the secret, or a final slash for the directory",
        secret.level.as_str(),
        shell_word(&name)
    );
    match has_secrets(api, mounts, directory).await {
        Some(false) => plan.reject(TaskError::invalid(message)),
        _ => plan.warn(message),
    }
}

/// Whether a directory is empty while a secret has its name.
pub(crate) async fn misses_namesake(api: &Api, mounts: &KvMounts, directory: &Access) -> bool {
    let mut secret = directory.clone();
    secret.prefix.pop();
    !secret.prefix.is_empty()
        && has_secrets(api, mounts, directory).await == Some(false)
        && is_secret(api, mounts, &secret).await == Some(true)
}

/// Whether a secret exists, without reading its value. `None` if the caller cannot tell.
async fn is_secret(api: &Api, mounts: &KvMounts, secret: &Access) -> Option<bool> {
    let (data, metadata) = mounts.directories(secret)?;
    if data != metadata {
        return api.read(&metadata).await.ok().map(|view| view.is_some());
    }
    let (directory, name) = data.split_at(data.rfind('/')? + 1);
    Some(api.list(directory).await.ok()?.iter().any(|key| key == name))
}

/// Whether a directory has secrets. `None` if the caller cannot list it.
async fn has_secrets(api: &Api, mounts: &KvMounts, access: &Access) -> Option<bool> {
    let (_, directory) = mounts.directories(access)?;
    let page = api.query(&directory, &[("list", "true"), ("limit", "1")]).await;
    page.ok().map(|page| page.is_some())
}

/// What an entry without a mount means if its prefix is read as one of Vault's paths, which begin with a mount.
fn as_full_path(mounts: &KvMounts, access: &Access) -> Option<Access> {
    let (mount, prefix) = mounts.split(&access.prefix).filter(|_| access.mount.is_empty())?;
    let has_prefixes =
        mounts.version(mount).is_some() || !mounts.kind(mount)?.traits().credential_routes.is_empty();
    has_prefixes.then(|| Access {
        mount: mount.to_owned(),
        prefix: prefix.to_owned(),
        level: access.level,
    })
}

/// Checks a prefix that begins with a mount's path. It is a directory of the default mount, but the task stops if only the full
/// path is in use. Granting that instead could give more access than was meant.
async fn check_full_path(
    api: &Api,
    plan: &mut Plan,
    mounts: &KvMounts,
    [literal, full]: [&Access; 2],
    old_access: &[Access],
) {
    let is_granted = |entry: &Access| {
        old_access
            .iter()
            .any(|old| old.mount == entry.mount && old.prefix == entry.prefix)
    };
    if is_granted(literal) {
        return;
    }
    let options = |entry: &Access| {
        let prefix = if entry.prefix.is_empty() {
            WHOLE_MOUNT
        } else {
            entry.prefix.as_str()
        };
        format!(
            "--mount {} --{} {}",
            shell_word(&entry.mount),
            entry.level.as_str(),
            shell_word(prefix)
        )
    };
    let (prefix, mount) = (&literal.prefix, &literal.mount);
    let is_in_use = !full.prefix.is_empty()
        && (is_granted(full)
            || mounts.credentials(full).is_some()
            || has_secrets(api, mounts, full).await == Some(true));
    if is_in_use && has_secrets(api, mounts, literal).await == Some(false) {
        plan.reject(TaskError::invalid(format!(
            "the prefix {prefix} means {mount}{prefix}, which has no secrets; nothing was changed. Use `{}`, or \
             `{}` for the empty directory",
            options(full),
            options(literal)
        )));
    } else {
        plan.warn(format!(
            "the prefix {prefix} means {mount}{prefix}; for the mount {}, use `{}`",
            full.mount,
            options(full)
        ));
    }
}
