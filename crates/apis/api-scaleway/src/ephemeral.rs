//! Expiry of versions: a secret's `ephemeral_policy` and a version's `ephemeral_properties`.

use super::{
    argument::{ArgumentError, Reason},
    time_text::TimeText,
};
use conclave_cluster::model::{EndAction, SecretSettings};
use conclave_service::operations::{VersionConfiguration, VersionFacts};
use conclave_types::object::{self, Object};
use serde::Serialize;

/// How long a deleted version or secret can be restored, in milliseconds.
pub(super) const RESTORABLE_MS: u64 = 7 * DAY_MS;

const DAY_MS: u64 = 86_400_000;
/// One year, allowing for a leap day.
const TIME_TO_LIVE_MS_MAX: u64 = 366 * DAY_MS;

/// The default expiry of a secret's versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(super) struct EphemeralPolicy {
    #[serde(rename = "time_to_live", serialize_with = "serialize_seconds")]
    time_to_live_ms: Option<u64>,
    expires_once_accessed: bool,
    action: OnExpiry,
}

/// The expiry of one version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct EphemeralProperties {
    pub(super) expires_at: Option<TimeText>,
    pub(super) expires_once_accessed: bool,
    pub(super) action: OnExpiry,
}

/// What happens to a version when it expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OnExpiry {
    Disable,
    Delete,
}

impl OnExpiry {
    /// The equivalent action of the state machine.
    pub(super) const fn end_action(self) -> EndAction {
        match self {
            Self::Disable => EndAction::Disable,
            Self::Delete => EndAction::DeleteFor {
                recoverable_ms: RESTORABLE_MS,
            },
        }
    }
}

impl From<EndAction> for OnExpiry {
    fn from(action: EndAction) -> Self {
        match action {
            EndAction::Disable => Self::Disable,
            EndAction::Delete | EndAction::Destroy | EndAction::DeleteFor { .. } => Self::Delete,
        }
    }
}

impl EphemeralPolicy {
    /// Parses `ephemeral_policy`. Clients send an empty one to mean none.
    pub(super) fn parse(policy: &Object) -> Result<Option<Self>, ArgumentError> {
        let time_to_live_ms = match field(policy, "time_to_live") {
            None => None,
            Some(text) => Some(parse_ttl_ms(text)?),
        };
        let end = Expiry::parse(policy, time_to_live_ms.is_some(), &POLICY)?;
        Ok(end.map(|end| Self {
            time_to_live_ms,
            expires_once_accessed: end.once_accessed,
            action: end.action,
        }))
    }

    /// A secret's policy, whichever API set it.
    pub(super) fn from_settings(settings: &SecretSettings) -> Option<Self> {
        let is_ephemeral = settings.default_lifetime_ms.is_some() || settings.default_disclosures.is_some();
        is_ephemeral.then(|| Self {
            time_to_live_ms: settings.default_lifetime_ms,
            expires_once_accessed: settings.default_disclosures == Some(1),
            action: settings.default_on_end.into(),
        })
    }

    /// Sets or clears a secret's policy.
    pub(super) fn set(policy: Option<Self>, settings: &mut SecretSettings) {
        settings.default_lifetime_ms = policy.and_then(|policy| policy.time_to_live_ms);
        settings.default_disclosures = policy.and_then(|policy| policy.expires_once_accessed.then_some(1));
        settings.default_on_end = policy.map_or_else(EndAction::default, |policy| policy.action.end_action());
    }
}

impl EphemeralProperties {
    /// Parses `ephemeral_properties`. `None` if the version does not expire.
    pub(super) fn parse(properties: &Object) -> Result<Option<Self>, ArgumentError> {
        const EXPIRES_AT: &str = "ephemeral_properties.expires_at";
        let expires_at = match field(properties, "expires_at") {
            None => None,
            Some(text) => {
                let read = object::decode_json_string(text).and_then(|text| TimeText::parse(&text));
                let help = "must be an RFC 3339 time, such as `2030-01-31T12:00:00Z`";
                Some(read.ok_or_else(|| Reason::Format.error(EXPIRES_AT, help))?)
            }
        };
        let end = Expiry::parse(properties, expires_at.is_some(), &PROPERTIES)?;
        Ok(end.map(|end| Self {
            expires_at,
            expires_once_accessed: end.once_accessed,
            action: end.action,
        }))
    }

    /// A version's properties, whichever API set them.
    pub(super) fn from_version(version: &VersionFacts) -> Option<Self> {
        let is_ephemeral = version.expires_ms.is_some() || version.disclosures_left.is_some();
        is_ephemeral.then(|| Self {
            expires_at: version.expires_ms.map(|expires_ms| {
                let original = TimeText::parse(&version.metadata.expires_at);
                // Another API may have changed the expiry without updating the original text.
                original
                    .filter(|original| original.time_ms == expires_ms)
                    .unwrap_or_else(|| TimeText::from_ms(expires_ms))
            }),
            expires_once_accessed: version.disclosures_left.is_some_and(|reads_left| reads_left <= 1),
            action: version.on_end.into(),
        })
    }

    /// Sets or clears a version's properties.
    pub(super) fn set(properties: Option<&Self>, version: &mut VersionConfiguration) {
        let expires_at = properties.and_then(|properties| properties.expires_at.as_ref());
        version.expires_ms = expires_at.map(|moment| moment.time_ms);
        version.metadata.expires_at = expires_at
            .map(|moment| moment.as_str().to_owned())
            .unwrap_or_default();
        version.disclosures_left = match properties {
            // A version that was already accessed does not get its read back.
            Some(properties) if properties.expires_once_accessed => {
                Some(version.disclosures_left.map_or(1, |reads_left| reads_left.min(1)))
            }
            _ => None,
        };
        version.on_end =
            properties.map_or_else(EndAction::default, |properties| properties.action.end_action());
    }
}

/// The fields that a policy and properties have in common.
struct Expiry {
    once_accessed: bool,
    action: OnExpiry,
}

/// The argument names in errors, for a policy or for properties.
struct ArgumentNames {
    object: &'static str,
    once_accessed: &'static str,
    action: &'static str,
}

const POLICY: ArgumentNames = ArgumentNames {
    object: "ephemeral_policy",
    once_accessed: "ephemeral_policy.expires_once_accessed",
    action: "ephemeral_policy.action",
};
const PROPERTIES: ArgumentNames = ArgumentNames {
    object: "ephemeral_properties",
    once_accessed: "ephemeral_properties.expires_once_accessed",
    action: "ephemeral_properties.action",
};

impl Expiry {
    fn parse(
        object: &Object,
        ends_in_time: bool,
        names: &ArgumentNames,
    ) -> Result<Option<Self>, ArgumentError> {
        let once_accessed = match field(object, "expires_once_accessed") {
            None | Some("false") => false,
            Some("true") => true,
            Some(_) => return Err(Reason::Format.error(names.once_accessed, "must be true or false")),
        };
        const ACTIONS: &str = "must be `disable` or `delete`";
        let action = match field(object, "action") {
            None => None,
            Some(text) => {
                let text = object::decode_json_string(text)
                    .ok_or_else(|| Reason::Format.error(names.action, ACTIONS))?;
                match text.as_str() {
                    "" | "unknown_action" => None,
                    "disable" => Some(OnExpiry::Disable),
                    "delete" => Some(OnExpiry::Delete),
                    _ => return Err(Reason::Unknown.error(names.action, ACTIONS)),
                }
            }
        };
        match (ends_in_time || once_accessed, action) {
            (false, None) => Ok(None),
            (true, Some(action)) => Ok(Some(Self {
                once_accessed,
                action,
            })),
            (true, None) => Err(Reason::Required.error(names.action, ACTIONS)),
            (false, Some(_)) => {
                let help = "must specify when versions expire: after a time, once accessed, or both";
                Err(Reason::Required.error(names.object, help))
            }
        }
    }
}

/// A field's raw JSON, unless it is absent or `null`.
fn field<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.field(name).filter(|text| *text != "null")
}

/// Parses a Scaleway duration (seconds with up to nine decimals) into milliseconds.
fn parse_ttl_ms(json: &str) -> Result<u64, ArgumentError> {
    const ARGUMENT: &str = "ephemeral_policy.time_to_live";
    let format = || Reason::Format.error(ARGUMENT, "must be a string of seconds, such as `3600s`");
    let text = object::decode_json_string(json).ok_or_else(format)?;
    let number = text.strip_suffix('s').ok_or_else(format)?;
    let (negative, number) = match number.strip_prefix('-') {
        Some(number) => (true, number),
        None => (false, number),
    };
    let (seconds, decimals) = number.split_once('.').unwrap_or((number, "0"));
    let are_digits = |text: &str| !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit());
    if !are_digits(seconds) || !are_digits(decimals) || decimals.len() > 9 {
        return Err(format());
    }
    let (ms, finer) = decimals.split_at(decimals.len().min(3));
    if finer.contains(|digit| digit != '0') {
        let help = "must be a whole number of milliseconds";
        return Err(Reason::Constraint.error(ARGUMENT, help));
    }
    let ms: u64 = format!("{ms:0<3}")
        .parse()
        .expect("three digits parse as a number");
    let seconds: Option<u64> = seconds.parse().ok();
    let all_ms = seconds.and_then(|seconds| seconds.checked_mul(1_000)?.checked_add(ms));
    match all_ms {
        Some(all_ms) if !negative && (1_000..=TIME_TO_LIVE_MS_MAX).contains(&all_ms) => Ok(all_ms),
        _ => Err(Reason::Constraint.error(ARGUMENT, "must be between one second and one year")),
    }
}

#[expect(
    clippy::ref_option,
    reason = "serde's serialize_with passes the field by reference"
)]
fn serialize_seconds<S: serde::Serializer>(ms: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    let text = ms.map(|ms| match ms % 1_000 {
        0 => format!("{}s", ms / 1_000),
        part => format!("{}.{part:03}s", ms / 1_000),
    });
    text.serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_policy(json: &str) -> Result<Option<EphemeralPolicy>, ArgumentError> {
        EphemeralPolicy::parse(&Object::parse(json.as_bytes()).expect("the input is an object"))
    }

    fn properties(json: &str) -> Result<Option<EphemeralProperties>, ArgumentError> {
        EphemeralProperties::parse(&Object::parse(json.as_bytes()).expect("the input is an object"))
    }

    fn with_ttl(ttl: &str) -> Result<Option<EphemeralPolicy>, ArgumentError> {
        parse_policy(&format!(r#"{{"time_to_live":{ttl},"action":"disable"}}"#))
    }

    /// The first two cases are what the Terraform provider sends and what Scaleway returns.
    #[test]
    fn a_policy_is_serialized_as_scaleway_does() {
        for (sent, expected) in [
            (
                r#"{"time_to_live":"1800.000000000s","expires_once_accessed":false,"action":"disable"}"#,
                r#"{"time_to_live":"1800s","expires_once_accessed":false,"action":"disable"}"#,
            ),
            (
                r#"{"time_to_live":"18000.000000000s","expires_once_accessed":true,"action":"delete"}"#,
                r#"{"time_to_live":"18000s","expires_once_accessed":true,"action":"delete"}"#,
            ),
            (
                r#"{"time_to_live":"1.5s","action":"delete"}"#,
                r#"{"time_to_live":"1.500s","expires_once_accessed":false,"action":"delete"}"#,
            ),
            (
                r#"{"time_to_live":null,"expires_once_accessed":true,"action":"disable"}"#,
                r#"{"time_to_live":null,"expires_once_accessed":true,"action":"disable"}"#,
            ),
        ] {
            let policy = parse_policy(sent).expect(sent);
            let mut settings = SecretSettings::default();
            EphemeralPolicy::set(policy, &mut settings);
            assert_eq!(EphemeralPolicy::from_settings(&settings), policy);
            assert_eq!(serde_json::to_string(&policy).unwrap(), expected);
        }
    }

    #[test]
    fn an_empty_policy_is_none() {
        for json in [
            "{}",
            r#"{"time_to_live":null,"expires_once_accessed":null,"action":"unknown_action"}"#,
            r#"{"expires_once_accessed":false,"action":""}"#,
        ] {
            assert_eq!(parse_policy(json), Ok(None), "{json}");
        }
        let mut settings = SecretSettings {
            default_lifetime_ms: Some(1),
            default_on_end: EndAction::Delete,
            ..SecretSettings::default()
        };
        EphemeralPolicy::set(None, &mut settings);
        assert_eq!(settings, SecretSettings::default());
    }

    #[test]
    fn a_time_to_live_is_from_a_second_to_a_year() {
        for ttl in ["\"1s\"", "\"1.000s\"", "\"31536000s\"", "\"31622400s\""] {
            assert!(with_ttl(ttl).is_ok_and(|policy| policy.is_some()), "{ttl}");
        }
        for (ttl, reason) in [
            ("\"0s\"", Reason::Constraint),
            ("\"0.5s\"", Reason::Constraint),
            ("\"-5s\"", Reason::Constraint),
            ("\"31708800s\"", Reason::Constraint),
            ("\"99999999999999999999s\"", Reason::Constraint),
            ("\"1.0005s\"", Reason::Constraint),
            ("\"\"", Reason::Format),
            ("\"s\"", Reason::Format),
            ("\"1h\"", Reason::Format),
            ("\"3600\"", Reason::Format),
            ("\"+1s\"", Reason::Format),
            ("\"1.s\"", Reason::Format),
            ("\"1.0000000000s\"", Reason::Format),
            ("3600", Reason::Format),
            ("{}", Reason::Format),
        ] {
            let refused = with_ttl(ttl).expect_err(ttl);
            assert_eq!(refused.argument, "ephemeral_policy.time_to_live");
            assert_eq!(refused.reason, reason, "{ttl}");
        }
    }

    #[test]
    fn errors_name_the_missing_or_unknown_argument() {
        for (json, argument, reason) in [
            (
                r#"{"time_to_live":"5s"}"#,
                "ephemeral_policy.action",
                Reason::Required,
            ),
            (r#"{"action":"delete"}"#, "ephemeral_policy", Reason::Required),
            (
                r#"{"expires_once_accessed":true,"action":"destroy"}"#,
                "ephemeral_policy.action",
                Reason::Unknown,
            ),
            (
                r#"{"expires_once_accessed":"yes","action":"delete"}"#,
                "ephemeral_policy.expires_once_accessed",
                Reason::Format,
            ),
        ] {
            let refused = parse_policy(json).expect_err(json);
            assert_eq!((refused.argument, refused.reason), (argument, reason));
        }
    }

    #[test]
    fn a_version_expires_at_the_given_time() {
        let sent = r#"{"expires_at":"2030-01-31T13:00:00.25+01:00","expires_once_accessed":false,"action":"delete"}"#;
        let read = properties(sent).expect("the input is valid");
        assert_eq!(serde_json::to_string(&read).unwrap(), sent);
        assert_eq!(properties("{}"), Ok(None));
        let refused = properties(r#"{"expires_at":"tomorrow","action":"delete"}"#).expect_err("no time");
        assert_eq!(refused.argument, "ephemeral_properties.expires_at");
    }

    #[test]
    fn expiry_set_by_other_apis_is_shown() {
        let settings = SecretSettings {
            default_lifetime_ms: Some(60_000),
            default_disclosures: Some(3),
            default_on_end: EndAction::Delete,
            ..SecretSettings::default()
        };
        let json = serde_json::to_string(&EphemeralPolicy::from_settings(&settings)).unwrap();
        assert_eq!(
            json,
            r#"{"time_to_live":"60s","expires_once_accessed":false,"action":"delete"}"#
        );
    }
}
