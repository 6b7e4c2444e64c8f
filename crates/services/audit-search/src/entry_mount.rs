//! The mount that an entry without a store identifies by its accessor or its path.

use crate::mounts::{join, namespace_path};
use conclave_audit::{AuditEntry, PlainRecord, action_name};
use conclave_cluster::model::{Action, OutcomeKind};
use conclave_types::{audit_details::ROLE_ID_INDEX, name::NamespacePath};

/// The kinds of records whose entries have the detail `KIND ACCESSOR/NAME`. Other details can contain text that the caller
/// chose, which must not hide an entry. The entries of a kind that is missing here match by their path and time.
const MOUNT_RECORD_KINDS: &[&str] = &[
    "acme config",
    "all secret-ids of approle role",
    "approle role",
    ROLE_ID_INDEX,
    "aws identity configuration",
    "aws lease settings",
    "aws role",
    "aws sts role",
    "cert config",
    "cert revocation lists",
    "cert role",
    "database role",
    "database static role",
    "engine key",
    "github config",
    "github team mapping",
    "github user mapping",
    "jwt config",
    "jwt role",
    "kubernetes config",
    "kubernetes role",
    "ldap config",
    "ldap group",
    "ldap user",
    "pki authority",
    "pki auto-tidy config",
    "pki crl config",
    "pki role",
    "ssh CA public key",
    "ssh issuers",
    "ssh role",
    "transit config",
    "userpass user",
    "what the secret-ids of approle role",
];

/// How the details about a deleted mount's records start. The accessor follows.
const DELETED_MOUNT_DETAILS: [&str; 2] = [
    "removed mount or namespace removed/",
    "destroyed mount destroyed/",
];

/// The mount that an entry creates, tunes, moves, deletes, restores or destroys.
pub(crate) enum ChangedMount<'a> {
    Accessor(&'a str),
    /// The storage path of its namespace, and its path there.
    Path(NamespacePath, &'a str),
}

/// The accessor of the mount that issued a login's token, or that has the record which the entry is about.
pub(crate) fn mount_accessor(details: &PlainRecord) -> Option<&str> {
    // In other entries, the identity names the caller's auth mount, which need not be the requested one.
    if details.action.as_deref() == Some(action_name(Action::Login)) {
        let identity = details.identity.as_deref()?;
        return identity.issued.as_ref().and(identity.auth_accessor.as_deref());
    }
    let (before_name, _) = details.detail.as_deref()?.split_once('/')?;
    let (kind, accessor) = before_name.rsplit_once(' ')?;
    MOUNT_RECORD_KINDS.contains(&kind).then_some(accessor)
}

/// The detail of an entry that changes a record.
fn change_detail<'a>(entry: &AuditEntry, details: &'a PlainRecord) -> Option<&'a str> {
    // The detail of a denial lacks the namespace.
    let is_change =
        matches!(entry.action, Action::Put | Action::Delete) && entry.outcome != OutcomeKind::Denied;
    details.detail.as_deref().filter(|_| is_change)
}

/// The path of the namespace that an entry creates, changes, deletes or restores.
pub(crate) fn changed_namespace(entry: &AuditEntry, details: &PlainRecord) -> Option<String> {
    let name = change_detail(entry, details)?.strip_prefix("namespace ")?;
    match name.split_once(" in ") {
        Some((name, home)) => Some(join(namespace_path(&NamespacePath::new(home).ok()?), name)),
        // `namespace id ID` is another kind of record.
        None => (!name.starts_with("id ")).then(|| name.to_owned()),
    }
}

pub(crate) fn changed_mount<'a>(entry: &AuditEntry, details: &'a PlainRecord) -> Option<ChangedMount<'a>> {
    let detail = change_detail(entry, details)?;
    if let Some(accessor) = DELETED_MOUNT_DETAILS
        .iter()
        .find_map(|start| detail.strip_prefix(*start))
    {
        return Some(ChangedMount::Accessor(accessor));
    }
    let name = detail.strip_prefix("mount ")?;
    // No segment of a mount's path starts with a space.
    Some(match name.split_once("/ in ") {
        Some((path, home)) => ChangedMount::Path(NamespacePath::new(home).ok()?, &name[..=path.len()]),
        None => ChangedMount::Path(NamespacePath::root(), name),
    })
}

/// The mount path that a request to `sys/mounts` or `sys/auth` names, without its trailing slash.
pub(crate) fn managed_path(request_path: &str) -> Option<&str> {
    let route = request_path.strip_prefix("sys/")?.trim_end_matches('/');
    let path = match route.starts_with("auth/") {
        true => route,
        false => route.strip_prefix("mounts/")?,
    };
    Some(path.strip_suffix("/tune").unwrap_or(path))
}

/// A successful entry whose details have these further fields.
#[cfg(test)]
pub(crate) fn test_entry(action: &str, mut fields: serde_json::Value) -> (AuditEntry, PlainRecord) {
    fields["format"] = 2.into();
    for (field, text) in [
        ("action", action),
        ("api", "vault"),
        ("node", "n1"),
        ("principal", "cn:ada"),
        ("remote", "192.0.2.7:4711"),
        ("request_id", "r-1"),
    ] {
        fields[field] = text.into();
    }
    let entry = AuditEntry {
        key: conclave_cluster::model::AuditKey {
            index: 1,
            position: 0,
            step: 0,
        },
        time_ms: 1,
        offset_ms: 0,
        action: conclave_audit::parse_action(action).unwrap(),
        outcome: OutcomeKind::Done,
        version: None,
        lease: None,
        node_id: 1,
        attempts: 1,
        plain: Ok(Some(serde_json::from_value(fields.clone()).unwrap())),
        doubt: None,
    };
    (entry, serde_json::from_value(fields).unwrap())
}
