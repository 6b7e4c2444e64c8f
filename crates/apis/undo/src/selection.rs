//! Checks that the selection of a return to a time means what the caller expects. Otherwise an empty plan would look like success.

use crate::{obstacle, timeline::configuration_events};
use conclave_proto::{
    history::{ConfigurationFilter, SecretFilter},
    messages::ErrorCode,
    printed_name,
    store::{Location, SecretPage},
    tasks::undo::{UndoReport, UndoRequest},
    views::MountList,
};
use conclave_tasks::{Api, GROUPS_PATH, TaskError, permissions::unless_denied};
use conclave_types::time::format_time_ms;
use jiff::Timestamp;
use serde::de::IgnoredAny;
use serde_json::json;

const MATCHES_NOTHING: &str = "it does not exist, and has not changed since that time; check the name";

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
    report: &mut UndoReport,
) -> Result<(), TaskError> {
    if let Some(filter) = &request.secrets
        && unless_denied(has_secret(api, filter).await)? == Some(false)
    {
        let (location, name) = (&filter.location, filter.name.as_ref().unwrap_or(&filter.prefix));
        let subject = printed_name::format(&location.to_string(), location.is_default(), name);
        let reason = format!("{MATCHES_NOTHING}, which must not repeat the mount's path, {location}");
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
    if let (Some(list), Some(path)) = (list, &filter.mount) {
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
    // The paths of the other kinds depend on their mount's type.
    let directory = match kind {
        "policy" => "sys/policies/acl/",
        "password policy" => "sys/policies/password/",
        "group" => GROUPS_PATH,
        "person" => "identity/entity/name/",
        _ => return Ok(()),
    };
    let (api, path) = (api.in_namespace(namespace), format!("{directory}{name}"));
    report.needs_token = !api.facts().has_token;
    if !report.needs_token && matches!(unless_denied(api.read(&path).await)?, Some(None)) {
        let subject = format!("{kind} {name}");
        report.obstacles.push(obstacle(&subject, MATCHES_NOTHING));
    }
    Ok(())
}

/// It is true if the caller cannot tell, and for a whole mount.
async fn has_secret(api: &Api, filter: &SecretFilter) -> Result<bool, TaskError> {
    if let Some(name) = &filter.name {
        let body = json!({ "location": filter.location, "secret": name });
        return match api.native_post::<IgnoredAny>("store/info", &body).await {
            Err(error) if error.code == ErrorCode::NotFound => Ok(false),
            response => response.map(|_| true),
        };
    }
    if filter.prefix.is_empty() {
        return Ok(true);
    }
    let body = json!({ "location": filter.location, "prefix": filter.prefix, "limit": 1 });
    let page: SecretPage = api.native_post("store/list", &body).await?;
    Ok(!page.secrets.is_empty()
        || page.next.is_some()
        || page.is_list_denied
        || !page.denied_directories.is_empty())
}

/// Lists an obstacle if another mount was at the selected path at that time. A filter selects only the present one.
pub(super) async fn check_mount(
    api: &Api,
    request: &UndoRequest,
    to_ms: u64,
    report: &mut UndoReport,
) -> Result<(), TaskError> {
    let location = match (&request.secrets, &request.configuration) {
        (Some(SecretFilter { location, .. }), _) => {
            Location::new(location.namespace.as_deref(), location.mount.as_deref())
        }
        (None, Some(filter)) if filter.mount.is_some() => {
            Location::new(filter.namespace.as_deref(), filter.mount.as_deref())
        }
        _ => return Ok(()),
    };
    if location.is_default() {
        return Ok(());
    }
    let filter = ConfigurationFilter {
        namespace: Some(location.namespace.clone().unwrap_or_default()),
        kind: Some("mount".to_owned()),
        name: Some(location.mount.as_deref().unwrap_or("secret").to_owned()),
        ..ConfigurationFilter::default()
    };
    let events = configuration_events(api, filter, to_ms).await?;
    let earlier = events.first().and_then(|event| event.difference.before.as_ref());
    let present = events.last().and_then(|event| event.difference.after.as_ref());
    if let Some(accessor) = earlier.and_then(|fields| fields.get("accessor")?.as_str())
        && present.and_then(|fields| fields.get("accessor")?.as_str()) != Some(accessor)
    {
        let reason = format!(
            "another mount had this path at that time. If it was deleted, `conclave mount restore {accessor} --to PATH` \
             brings it back"
        );
        report
            .obstacles
            .push(obstacle(&format!("mount {location}"), reason));
    }
    Ok(())
}
