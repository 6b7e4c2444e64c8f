//! Checks that the selection of a return to a time means what the caller expects. Otherwise an empty plan would look like success.

use crate::{obstacle, timeline::configuration_events};
use conclave_proto::{
    history::{ConfigurationFilter, SecretFilter},
    messages::ErrorCode,
    mount_query::split_namespace,
    printed_name,
    store::{Location, SecretPage},
    tasks::undo::{UndoReport, UndoRequest},
    views::{MountDescription, MountList},
};
use conclave_tasks::{Api, GROUPS_PATH, TaskError, permissions::unless_denied};
use conclave_types::time::format_time_ms;
use jiff::Timestamp;
use serde::de::IgnoredAny;
use serde_json::json;

const MATCHES_NOTHING: &str = "it does not exist, and has not changed since that time; check the name";
pub(super) const HIDDEN_REPLACEMENT: &str = "you may not see whether it was deleted or replaced since that time. Undo single \
                                             changes with `conclave undo CHANGE`, or ask someone who has `audit`";

/// Gives the selected mount its own namespace and path. History compares only the full path, so the caller's `mount` can
/// start with namespaces, but the checks look each of those up.
pub(super) async fn resolve_location(api: &Api, request: &mut UndoRequest) -> Result<(), TaskError> {
    let Some(SecretFilter { location, .. }) = &mut request.secrets else {
        return Ok(());
    };
    let typed_location = Location::new(location.namespace.as_deref(), location.mount.as_deref());
    let path = typed_location.to_string();
    if request.to_ms.is_none() || !path.trim_end_matches('/').contains('/') {
        return Ok(());
    }
    let list: MountList = api.native_post("mounts/list", &json!({})).await?;
    *location = split_namespace(typed_location, &list.mounts);
    Ok(())
}

/// For a selection without events: fails if the time is in the future.
pub(super) fn require_past(to_ms: u64) -> Result<(), TaskError> {
    match u64::try_from(Timestamp::now().as_millisecond()).is_ok_and(|now_ms| to_ms > now_ms) {
        true => Err(TaskError::invalid(format!(
            "nothing was changed, because {} is in the future; give a date too, or an age such as 12h",
            format_time_ms(to_ms)
        ))),
        false => Ok(()),
    }
}

/// For a selection without events: fails for an unknown namespace or mount, and lists an unknown name as an obstacle.
pub(super) async fn check_existence(
    api: &Api,
    request: &UndoRequest,
    to_ms: u64,
    report: &mut UndoReport,
) -> Result<(), TaskError> {
    // A name that was meant as `MOUNT//NAME` is usually one that the caller may not look up.
    if let Some(filter) = &request.secrets
        && !unless_denied(has_secret(api, filter).await)?
            .flatten()
            .unwrap_or_else(|| !looks_printed(filter))
    {
        let (location, name) = (&filter.location, filter.name.as_ref().unwrap_or(&filter.prefix));
        let subject = printed_name::format(&location.to_string(), location.is_default(), name);
        let reason = if name.starts_with(&location.to_string()) {
            format!("{MATCHES_NOTHING}, which must not repeat the mount's path, {location}")
        } else if filter.name.is_some() && name.ends_with('/') {
            "no secret has this name; select a directory with --prefix".to_owned()
        } else if looks_printed(filter) {
            "you can see no mount at the path before `//`, and no secret has this literal name. Check the name, or look in \
             `conclave mount deleted` and `conclave namespace deleted`. If the mount was moved, select its earlier path with \
             --mount to see how to move it back"
                .to_owned()
        } else {
            MATCHES_NOTHING.to_owned()
        };
        report.obstacles.push(obstacle(&subject, reason));
    }
    let Some(filter) = &request.configuration else {
        return Ok(());
    };
    let Some(namespace) = &filter.namespace else {
        return Ok(());
    };
    let body = json!({ "namespace": namespace });
    let list: Option<MountList> = unless_denied(api.native_post("mounts/list", &body).await)?;
    if let (Some(list), Some(path)) = (&list, &filter.mount) {
        let path = path.trim_matches('/');
        let exists = |path: &str| {
            let mut mounts = list.mounts.iter();
            mounts.any(|mount| mount.path.trim_matches('/') == path)
        };
        if !exists(path) {
            let hint = match exists(&format!("auth/{path}")) {
                true => format!("; the auth method is at auth/{path}/"),
                false => String::new(),
            };
            return Err(TaskError::not_found(format!(
                "no mount that you may see is at {path}/{hint}"
            )));
        }
    }
    let (Some(kind), Some(name)) = (filter.kind.as_deref(), &filter.name) else {
        return Ok(());
    };
    let directories = match (kind, &list) {
        ("policy", _) => vec!["sys/policies/acl/".to_owned()],
        ("password policy", _) => vec!["sys/policies/password/".to_owned()],
        ("group", _) => vec![GROUPS_PATH.to_owned()],
        ("person", _) => vec!["identity/entity/name/".to_owned()],
        ("role" | "user", Some(list)) => directories_in_mounts(&list.mounts, filter, kind),
        _ => return Ok(()),
    };
    report.needs_token = !api.facts().has_token;
    if report.needs_token {
        return Ok(());
    }
    let subject = format!("{kind} {name}");
    if kind == "user" {
        let person = named_filter(namespace, "person", name);
        if !configuration_events(api, person, to_ms).await?.is_empty() {
            let reason = "only the person with this name changed; select them with --kind person";
            report.obstacles.push(obstacle(&subject, reason));
            return Ok(());
        }
    }
    let api = api.in_namespace(namespace);
    for directory in &directories {
        let path = format!("{directory}{name}");
        if !matches!(unless_denied(api.read(&path).await)?, Some(None)) {
            return Ok(());
        }
    }
    let reason = match kind {
        // History also knows people by their printed names, which have no path.
        "person" => "no person with this name has changed since that time; check the name",
        _ => MATCHES_NOTHING,
    };
    report.obstacles.push(obstacle(&subject, reason));
    Ok(())
}

/// Whether the name has the form `MOUNT//NAME`, although it selects no mount.
fn looks_printed(filter: &SecretFilter) -> bool {
    filter.location.mount.is_none()
        && printed_name::split(filter.name.as_ref().unwrap_or(&filter.prefix)).is_some()
}

/// Where the selected mounts have their roles or users.
fn directories_in_mounts(
    mounts: &[MountDescription],
    filter: &ConfigurationFilter,
    kind: &str,
) -> Vec<String> {
    let selected_path = filter.mount.as_deref().map(|path| path.trim_matches('/'));
    let mut paths = Vec::new();
    for mount in mounts {
        if Some(&mount.namespace) == filter.namespace.as_ref()
            && selected_path.is_none_or(|path| path == mount.path.trim_matches('/'))
        {
            let directories = directories_of(kind, &mount.path, &mount.kind);
            paths.extend(
                directories
                    .iter()
                    .map(|directory| format!("{}{directory}", mount.path)),
            );
        }
    }
    paths
}

/// The directories of a mount's roles or users.
pub(super) fn directories_of(kind: &str, mount_path: &str, mount_type: &str) -> &'static [&'static str] {
    match (kind, mount_path.starts_with("auth/"), mount_type) {
        ("user", true, "userpass") => &["users/"],
        ("role", true, "approle" | "aws" | "jwt" | "kubernetes" | "oidc") => &["role/"],
        ("role", true, "cert") => &["certs/"],
        ("role", true, "token") | ("role", false, "aws" | "pki" | "ssh") => &["roles/"],
        ("role", false, "database") => &["roles/", "static-roles/"],
        ("role", false, "identity") => &["oidc/role/"],
        _ => &[],
    }
}

pub(super) fn named_filter(namespace: &str, kind: &str, name: &str) -> ConfigurationFilter {
    ConfigurationFilter {
        namespace: Some(namespace.to_owned()),
        kind: Some(kind.to_owned()),
        name: Some(name.to_owned()),
        ..ConfigurationFilter::default()
    }
}

/// It is `None` if the caller cannot tell, and true for a whole mount.
async fn has_secret(api: &Api, filter: &SecretFilter) -> Result<Option<bool>, TaskError> {
    if let Some(name) = &filter.name {
        let body = json!({ "location": filter.location, "secret": name });
        return match api.native_post::<IgnoredAny>("store/info", &body).await {
            Err(error) if error.code == ErrorCode::NotFound => Ok(Some(false)),
            response => response.map(|_| Some(true)),
        };
    }
    if filter.prefix.is_empty() {
        return Ok(Some(true));
    }
    let body = json!({ "location": filter.location, "prefix": filter.prefix, "limit": 1 });
    let page: SecretPage = api.native_post("store/list", &body).await?;
    let has_match = !page.secrets.is_empty() || page.next.is_some() || !page.denied_directories.is_empty();
    Ok((has_match || !page.is_list_denied).then_some(has_match))
}
