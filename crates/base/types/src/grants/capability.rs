//! Parses the rules in Tailscale's capability `tailscale.com/cap/secrets` as setec does with Go's
//! `encoding/json`: keys are case-insensitive, the last duplicate wins, unknown keys are ignored, and `null`
//! is an empty list.
//!
//! setec has no cluster-wide permissions and no namespaces, so there a misspelled key can only remove
//! permissions. Here it could widen them. So a rule is skipped if it has an unknown key that starts like a
//! known one, and `audit` and `operate` are granted only by a rule without `secret` or with the pattern `*`.
//!
//! Rules only add permissions, so an invalid one is skipped and the others still apply.

use super::{GrantError, WrittenGrant, redact_quoted};
use crate::go_json::{is_key, starts_with_field};
use serde::{
    Deserialize, Deserializer,
    de::{Error, IgnoredAny, MapAccess, Visitor},
};
use std::fmt;

/// An invalid rule that was skipped.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("rule {position}: {error}")]
pub struct InvalidRuleError {
    /// 1-based, among the values of the capability.
    pub position: usize,
    /// Why it is invalid. The message does not quote the rule.
    pub error: GrantError,
}

/// Parses one JSON value of the capability.
pub(super) fn read(json: &str) -> Result<WrittenGrant, GrantError> {
    let rule: Option<Rule> = serde_json::from_str(json)
        .map_err(|error| GrantError::Malformed(redact_quoted(&error.to_string())))?;
    let Rule {
        action,
        secret,
        namespace,
        store,
        mount,
    } = rule.unwrap_or_default();
    let secret = secret.map(|list| match texts(list) {
        // The key is present, so the rule is not cluster-wide. The empty pattern matches nothing.
        none if none.is_empty() => vec![String::new()],
        patterns => patterns,
    });
    Ok(WrittenGrant {
        action: texts(action),
        secret: secret.unwrap_or_default(),
        namespace: namespace.unwrap_or_default(),
        store,
        mount,
    })
}

/// The keys of a rule.
pub(super) const KEYS: [&str; 5] = ["action", "secret", "namespace", "store", "mount"];

type List = Option<Vec<Option<String>>>;

/// Converts a `null` element to the empty string, which is no action and matches no secret. Dropping it could
/// leave a rule without patterns, which would be cluster-wide.
fn texts(list: List) -> Vec<String> {
    let elements = list.unwrap_or_default().into_iter();
    elements.map(Option::unwrap_or_default).collect()
}

#[derive(Default)]
struct Rule {
    action: List,
    /// `None` if the key is absent.
    secret: Option<List>,
    namespace: Option<String>,
    store: Option<String>,
    mount: Option<String>,
}

impl<'de> Deserialize<'de> for Rule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;

        impl<'de> Visitor<'de> for Object {
            type Value = Rule;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a rule, as an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Rule, A::Error> {
                let mut rule = Rule::default();
                while let Some(key) = map.next_key::<String>()? {
                    if is_key(&key, "action") {
                        rule.action = map.next_value()?;
                    } else if is_key(&key, "secret") {
                        rule.secret = Some(map.next_value()?);
                    } else if is_key(&key, "namespace") {
                        // For a string, unlike a list, Go treats `null` as no change.
                        rule.namespace = map.next_value::<Option<_>>()?.or(rule.namespace);
                    } else if is_key(&key, "store") {
                        rule.store = map.next_value::<Option<_>>()?.or(rule.store);
                    } else if is_key(&key, "mount") {
                        rule.mount = map.next_value::<Option<_>>()?.or(rule.mount);
                    } else if let Some(name) = KEYS.iter().find(|name| starts_with_field(&key, name)) {
                        return Err(A::Error::custom(format_args!(
                            "unknown key that begins with {name}; is it misspelled?"
                        )));
                    } else {
                        map.next_value::<IgnoredAny>()?;
                    }
                }
                Ok(rule)
            }
        }

        deserializer.deserialize_map(Object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        grants::{Action, Grants},
        name::FullName,
    };

    fn allowed(rules: &[&str]) -> (Vec<Action>, Vec<InvalidRuleError>) {
        let (grants, unusable) = Grants::from_capability(rules.iter().copied());
        let name = FullName::setec("dev/x").unwrap();
        let mut allowed: Vec<Action> = [Action::Get, Action::Info, Action::Put, Action::Delete]
            .into_iter()
            .filter(|action| grants.allows(*action, &name))
            .collect();
        allowed.extend(grants.allows_cluster(Action::Operate).then_some(Action::Operate));
        (allowed, unusable)
    }

    #[test]
    fn rules_that_setec_accepts_are_accepted() {
        for rule in [
            r#"{"action": ["get"], "secret": ["dev/*"], "comment": "web team"}"#,
            r#"{"Action": ["get"], "SECRET": ["dev/*"]}"#,
            r#"{"action": ["get"], "secret": ["prod/*"], "Secret": ["dev/*"]}"#,
            r#"{"action": ["get", "fetch", null], "secret": [null, "*"]}"#,
        ] {
            assert_eq!(allowed(&[rule]), (vec![Action::Get], vec![]), "{rule}");
        }
        for rule in [
            "null",
            "{}",
            r#"{"action": ["get"], "secret": null}"#,
            r#"{"action": null, "secret": ["*"]}"#,
            r#"{"action": ["get"], "secret": ["*"], "Secret": null}"#,
            // This does not grant a cluster-wide permission.
            r#"{"action": ["operate"], "secret": [null]}"#,
        ] {
            assert_eq!(allowed(&[rule]), (vec![], vec![]), "{rule}");
        }
    }

    #[test]
    fn an_invalid_rule_is_skipped_and_the_others_apply() {
        let good = r#"{"action": ["get"], "secret": ["dev/*"]}"#;
        for bad in [
            r#""marked""#,
            r#"{"action": "marked", "secret": ["*"]}"#,
            r#"{"action": ["put"], "secret": ["*"], "namespace": "marked//"}"#,
            r#"{"action": ["put"], "secret": [7]}"#,
        ] {
            let (actions, unusable) = allowed(&[bad, good, bad]);
            assert_eq!(actions, [Action::Get], "{bad}");
            let positions: Vec<usize> = unusable.iter().map(|rule| rule.position).collect();
            assert_eq!(positions, [1, 3], "{bad}");
            assert!(!unusable[0].to_string().contains("marked"), "{}", unusable[0]);
        }
    }

    #[test]
    fn a_misspelled_key_widens_no_permission() {
        let good = r#"{"action": ["get"], "secret": ["dev/*"]}"#;
        for key in [
            "secrets",
            "Secret_",
            "\u{17f}ecrets",
            "namespaces",
            "NameSpace ",
            "stores",
            "mounts",
            "actions",
        ] {
            let misspelt =
                format!(r#"{{"action": ["operate", "put"], "secret": ["*"], "{key}": ["marked"]}}"#);
            let (actions, unusable) = allowed(&[&misspelt, good]);
            assert_eq!((actions, unusable.len()), (vec![Action::Get], 1), "{key}");
            let message = unusable[0].to_string();
            assert!(
                message.contains("misspelled") && !message.contains("marked"),
                "{message}"
            );
        }
    }

    #[test]
    fn cluster_permissions_need_a_rule_without_secret_patterns() {
        for (rule, is_given) in [
            (r#"{"action": ["operate"]}"#, true),
            (r#"{"action": ["operate"], "comment": "admins"}"#, true),
            // The grants file writes "everything" this way too.
            (r#"{"action": ["operate"], "secret": ["*"]}"#, true),
            (r#"{"action": ["operate"], "secret": null}"#, false),
            (r#"{"action": ["operate"], "Secret": null}"#, false),
            (r#"{"action": ["operate"], "secret": []}"#, false),
            (
                r#"{"action": ["operate"], "secret": ["*"], "SECRET": null}"#,
                false,
            ),
            (r#"{"action": ["operate"], "secret": ["dev/*"]}"#, false),
        ] {
            let expected = if is_given { vec![Action::Operate] } else { vec![] };
            assert_eq!(allowed(&[rule]), (expected, vec![]), "{rule}");
        }
    }

    #[test]
    fn beyond_the_rule_limit_the_first_rules_apply() {
        let good = r#"{"action": ["get"], "secret": ["dev/*"]}"#;
        let (actions, unusable) = allowed(&vec![good; 1002]);
        assert_eq!((actions, unusable.len()), (vec![Action::Get], 1));
        assert_eq!(unusable[0].position, 1001);
    }
}
