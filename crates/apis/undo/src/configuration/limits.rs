//! What an undo never writes or deletes, because history lacks it or because it would revive a credential or a person.

use super::{Fields, UNWRITABLE_FIELDS};
use crate::timeline::{Timeline, Timelines};
use conclave_proto::history::ConfigurationEvent;
use jiff::Timestamp;
use serde_json::Value;

pub(super) const MOUNT_IS_GONE: &str = "its mount or namespace was deleted; `conclave mount restore` or `conclave namespace restore` brings that back";
/// A view with this field lacks others, so writing it would not restore the object.
const WITHHELD: &str = "withheld_fields";
/// The fields of auth methods that name the keys whose owners may log in. Replacing one is how such a key is revoked.
const TRUSTED_KEYS: [&str; 3] = ["certificate", "jwt_validation_pubkeys", "pem_keys"];
/// The settings that can be deleted. The others only have defaults.
const DELETABLE_SETTINGS: [&str; 6] = [
    "/config/sts/",
    "sys/quotas/rate-limit/",
    "identity/oidc/provider/",
    "identity/oidc/client/",
    "identity/oidc/scope/",
    "identity/oidc/assignment/",
];

/// Why an object cannot go from `current` to `target` at all.
pub(super) fn prohibition(
    timeline: &Timeline<ConfigurationEvent>,
    path: &str,
    current: Option<&Fields>,
    target: Option<&Fields>,
) -> Option<&'static str> {
    let kind = timeline.first().event.kind.as_str();
    let field = |fields: Option<&Fields>, name: &str| fields.and_then(|fields| fields.get(name)).cloned();
    let has_expired = |time: Value| {
        let time = time.as_str().and_then(|time| time.parse::<Timestamp>().ok());
        time.is_some_and(|time| time <= Timestamp::now())
    };
    let trusts_another_key = |name: &&str| {
        let keys = |fields| match field(fields, name) {
            Some(Value::Array(keys)) => keys,
            key => Vec::from_iter(key.filter(|key| key != "")),
        };
        keys(target).iter().any(|key| !keys(current).contains(key))
    };
    Some(match (kind, current, target) {
        ("mount", None, _) => {
            "`conclave mount restore` brings a deleted mount back, and `conclave mount move` a moved one"
        }
        ("mount", ..) => "an undo changes no mount; use `conclave mount` or `conclave auth`",
        ("namespace", None, _) => "`conclave namespace restore` brings a deleted namespace back",
        ("namespace", ..) => "an undo changes no namespace; use `conclave namespace`",
        ("person" | "user", _, None) => {
            "an undo deletes nobody; use `conclave user delete` or `conclave user offboard`"
        }
        ("person", Some(_), _) if field(current, "disabled") == Some(true.into()) => {
            "an undo changes no disabled or offboarded person; `conclave user enable` lets them back in"
        }
        (_, None, _) if forbids_creation(kind, path) => {
            "an undo revives no deleted person, user, login role or client"
        }
        ("settings", _, None) if !DELETABLE_SETTINGS.iter().any(|part| path.contains(part)) => {
            "these settings did not exist before, and cannot be deleted"
        }
        (_, _, None) => return None,
        _ if field(target, WITHHELD).is_some()
            || (kind == "settings" && field(current, WITHHELD).is_some()) =>
        {
            "it has a secret field, which history does not keep"
        }
        // The other fields can say where the secret is sent, so they belong to it.
        _ if kind != "user"
            && timeline
                .selected()
                .any(|event| !event.difference.secret_fields.is_empty()) =>
        {
            "a secret field changed too, which history does not keep"
        }
        _ if path.starts_with("auth/") && TRUSTED_KEYS.iter().any(trusts_another_key) => {
            "it would trust a certificate or key again that was removed"
        }
        ("policy", ..) if field(target, "expiration").is_some_and(has_expired) => {
            "the earlier policy has expired"
        }
        _ => return None,
    })
}

/// The earlier path and the accessor of a mount, if this timeline is about that path or its present one, and the undo
/// selects both.
pub(super) fn mount_move<'a>(
    timelines: &'a Timelines,
    timeline: &'a Timeline<ConfigurationEvent>,
) -> Option<(&'a str, &'a str)> {
    if timeline.first().event.kind != "mount" {
        return None;
    }
    let mut pairs = timelines
        .objects
        .iter()
        .flat_map(|other| [(timeline, other), (other, timeline)]);
    pairs.find_map(|(source, destination)| {
        let (old, new) = (&source.first().event, &destination.latest().event);
        let accessor = old.difference.before.as_ref()?.get("accessor")?;
        let is_move = accessor == new.difference.after.as_ref()?.get("accessor")?
            && old.namespace == new.namespace
            && source.latest().event.difference.after.is_none()
            && destination.first().event.difference.before.is_none();
        is_move.then_some((old.name.as_str(), accessor.as_str()?))
    })
}

/// Whether an object lets someone log in, and so is never created again.
pub(super) fn forbids_creation(kind: &str, path: &str) -> bool {
    matches!(kind, "person" | "user")
        || (kind == "role" && path.starts_with("auth/"))
        || path.starts_with("identity/oidc/client/")
}

/// The parts of an object that stay, even if the rest is undone.
pub(super) fn omissions(timeline: &Timeline<ConfigurationEvent>) -> Vec<String> {
    let Some(before) = &timeline.first().event.difference.before else {
        return Vec::new();
    };
    let mut secrets: Vec<&String> = timeline
        .selected()
        .flat_map(|event| &event.difference.secret_fields)
        .collect();
    secrets.sort_unstable();
    secrets.dedup();
    let mut reasons: Vec<String> = secrets
        .iter()
        .map(|field| format!("an undo never restores its {field}"))
        .collect();
    let after = timeline.last_selected().difference.after.as_ref();
    if UNWRITABLE_FIELDS
        .iter()
        .any(|&field| before.get(field) != after.and_then(|after| after.get(field)))
    {
        reasons.push("an undo does not restore its links to logins or to a provider's groups".to_owned());
    }
    reasons
}
