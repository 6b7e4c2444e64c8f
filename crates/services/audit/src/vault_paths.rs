//! The operation and path of a request in Vault's audit format. A request to another API gets those of its Vault equivalent,
//! so that the same detection rules match. Without an equivalent, its path is `sys/conclave/ACTION/WORDS/OF/THE/DETAIL`.

use crate::{
    AuditEntry, PlainRecord, access::is_soft_delete, action_name, redact_tokens,
    request_entries::trusted_details,
};
use conclave_cluster::model::Action;
use conclave_identity::ApiKind;
use conclave_proto::audit_entry::AuditedVaultRequest;
use conclave_types::{audit_details, name::StorePath};

pub(crate) const DEFAULT_MOUNT_PATH: &str = "secret/";
const NATIVE_PREFIX: &str = "sys/conclave/";
/// The details of the operator commands that Vault also has, with its operation and path.
const VAULT_COMMANDS: [(&str, &str, &str); 3] = [
    (audit_details::BACKUP, "read", "sys/storage/raft/snapshot"),
    ("seal close", "update", "sys/seal"),
    ("seal rotate", "update", "sys/rotate"),
];
/// The details of operator commands that change nothing. Any other is shown as an `update`.
pub const READ_COMMANDS: [&str; 13] = [
    "backup locate",
    "certificates list",
    "checklist",
    "cluster list",
    "cluster standbys",
    "cluster stream opened",
    "cluster versions",
    "keys list",
    "removed mounts",
    "seal list",
    "seal status",
    "status",
    "the grants",
];

/// The Vault request that an entry records. For a token's operator command, `asked` names only the permission.
pub(crate) fn vault_request(details: &PlainRecord) -> Option<&AuditedVaultRequest> {
    let request = details.asked.as_ref()?;
    let is_permission = details.api != ApiKind::Vault.as_str() && request.path.starts_with(NATIVE_PREFIX);
    (!is_permission).then_some(request)
}

/// The operation and path of the request that wrote `entries`. The action and the details are those of its main entry, and
/// `detail` has no accessors. An aggregated entry has a path only if it is about one secret or KV mount.
pub(crate) fn operation_and_path<'e>(
    entries: &[AuditEntry],
    action: Action,
    details: &'e PlainRecord,
    detail: &str,
) -> (&'e str, Option<String>) {
    let (operation, path) = match vault_request(details) {
        Some(request) => (request.operation.as_str(), request.path.clone()),
        None => match kv_request(action, details) {
            Some(request) => request,
            None if entries.iter().all(|entry| entry.attempts > 1) => return (operation(action), None),
            None => native_request(entries, action, details, detail),
        },
    };
    let is_creation = operation == "update" && creates(entries, &path);
    (if is_creation { "create" } else { operation }, Some(path))
}

/// Whether Vault calls this write `create`. It does not for a new key, unless an encryption creates it.
fn creates(entries: &[AuditEntry], path: &str) -> bool {
    let uses_key = entries.iter().any(|entry| entry.action == Action::Use);
    entries.iter().any(|entry| {
        let is_new = trusted_details(entry).is_some_and(|details| {
            details.creates
                && (details.name.is_none()
                    || is_kv(details)
                    || (uses_key && mount_type(details) == Some("transit")))
        });
        is_new || (path == "cubbyhole" && entry.action == Action::Grant)
    })
}

fn kv_request(action: Action, details: &PlainRecord) -> Option<(&'static str, String)> {
    let mount = mount_path(details).filter(|_| is_kv(details))?;
    let name = details
        .name
        .as_deref()
        .or((action == Action::List).then_some(""))?;
    let (operation, route) = match action {
        Action::Operate | Action::AuditRead | Action::Reseal => return None,
        _ if details.mount_is_v1 => (operation(action), ""),
        Action::Get | Action::Put | Action::CreateVersion | Action::Activate => (operation(action), "data/"),
        Action::DeleteVersion if is_soft_delete(details) => ("delete", "data/"),
        Action::DeleteVersion => ("update", "destroy/"),
        Action::Restore => ("update", "undelete/"),
        _ => (operation(action), "metadata/"),
    };
    Some((operation, format!("{mount}{route}{}", redact_tokens(name))))
}

fn native_request(
    entries: &[AuditEntry],
    action: Action,
    details: &PlainRecord,
    detail: &str,
) -> (&'static str, String) {
    let command = if action == Action::Operate { detail } else { "" };
    if let Some((_, operation, path)) = VAULT_COMMANDS.into_iter().find(|(text, ..)| *text == command) {
        return (operation, path.to_owned());
    }
    let (verb, detail) = match action {
        Action::AuditRead => ("audit", detail.strip_prefix("audit ").unwrap_or(detail)),
        _ => (action_name(action), detail),
    };
    // The commands for API keys are logged before they know the key, which a later entry names.
    let key_entries = entries.iter().filter(|_| command.starts_with("keys "));
    let key_id = key_entries
        .filter_map(trusted_details)
        .find_map(|details| details.detail.as_deref()?.strip_prefix("API key "));
    let subject = subject_path(details);
    let words = detail
        .split_whitespace()
        // An export's receipt ends in JSON.
        .take_while(|word| !word.starts_with('{'))
        .map(|word| word.trim_end_matches([',', ':', ';']));
    let segments: Vec<&str> = [verb]
        .into_iter()
        .chain(words)
        .chain(key_id)
        .chain(subject.as_deref())
        .collect();
    let operation = if READ_COMMANDS.contains(&command) {
        "read"
    } else {
        operation(action)
    };
    (operation, format!("{NATIVE_PREFIX}{}", segments.join("/")))
}

fn operation(action: Action) -> &'static str {
    match action {
        Action::Get | Action::Info | Action::AuditRead => "read",
        Action::List => "list",
        Action::Delete | Action::DeleteVersion | Action::Prune => "delete",
        Action::Put
        | Action::CreateVersion
        | Action::Activate
        | Action::Restore
        | Action::Move
        | Action::Configure
        | Action::Operate
        | Action::Login
        | Action::Grant
        | Action::Redeem
        | Action::Renew
        | Action::Refill
        | Action::Reseal
        | Action::Revoke
        | Action::Use => "update",
    }
}

/// The mount of an entry's subject, followed by its name if it has one.
pub(crate) fn subject_path(details: &PlainRecord) -> Option<String> {
    Some(mount_path(details)? + &*redact_tokens(details.name.as_deref().unwrap_or_default()))
}

/// The path of the subject's mount. If the entry does not have it, the accessor stands in for it.
fn mount_path(details: &PlainRecord) -> Option<String> {
    let store = details.store.as_ref()?;
    Some(details.mount.clone().unwrap_or_else(|| format!("{store}/")))
}

/// The type of the subject's mount. A store is named after the mount's accessor, which starts with the type.
pub(crate) fn mount_type(details: &PlainRecord) -> Option<&str> {
    Some(details.store.as_deref()?.split_once('_')?.0)
}

/// A store without a type is the default mount, or another API's store of secrets.
fn is_kv(details: &PlainRecord) -> bool {
    mount_type(details).is_none_or(|mount_type| mount_type == "kv")
}

pub(crate) fn is_default_mount(details: &PlainRecord) -> bool {
    details
        .store_path()
        .is_some_and(|store| store == StorePath::setec())
}
