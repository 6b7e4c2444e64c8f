//! Describes a change of configuration in a few words, for history and the audit log.

use conclave_audit::redact_tokens;
use conclave_proto::history::ObjectDifference;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Further items of a list are only counted.
const NAMED_ITEMS_MAX: usize = 3;
const SUMMARY_CHARACTERS_MAX: usize = 300;

/// Names fields, members and policies. It has no other value, because the audit log leaves the cluster.
pub(super) fn summarize(difference: &ObjectDifference) -> String {
    let mut parts = Vec::new();
    match (&difference.before, &difference.after) {
        (_, None) => return "deleted".to_owned(),
        (None, Some(after)) => {
            parts.push("created".to_owned());
            parts.extend(policy_changes(&Map::new(), after));
        }
        (Some(_), Some(_)) if difference.is_incomplete => return "replaced".to_owned(),
        (Some(before), Some(after)) => {
            parts.extend(policy_changes(before, after));
            let names_policies = !parts.is_empty();
            let fields = before.keys().chain(after.keys()).filter(|field| {
                before.get(*field) != after.get(*field)
                    && *field != "withheld_fields"
                    && !(names_policies && is_policy_list(field))
            });
            let fields: BTreeSet<&str> = fields
                .chain(&difference.secret_fields)
                // A policy's own text is its field `policy`.
                .map(|field| {
                    if field == "policy" {
                        "rules"
                    } else {
                        field.as_str()
                    }
                })
                .collect();
            parts.extend(list(fields).map(|fields| format!("{fields} changed")));
        }
    }
    for members in difference.members.values() {
        for (names, verb) in [(&members.added, "added"), (&members.removed, "removed")] {
            parts.extend(phrase(
                ["member", "members"],
                names.values().map(String::as_str).collect(),
                verb,
            ));
        }
    }
    if parts.is_empty() {
        return "changed".to_owned();
    }
    let summary = parts.join("; ");
    redact_tokens(&summary)
        .chars()
        .take(SUMMARY_CHARACTERS_MAX)
        .collect()
}

fn is_policy_list(field: &str) -> bool {
    matches!(field, "policies" | "token_policies")
}

fn policy_changes(before: &Map<String, Value>, after: &Map<String, Value>) -> impl Iterator<Item = String> {
    let [before, after] = [before, after].map(|fields| {
        let lists = fields.iter().filter(|(field, _)| is_policy_list(field));
        let names = lists.filter_map(|(_, list)| list.as_array()).flatten();
        names.filter_map(Value::as_str).collect::<BTreeSet<_>>()
    });
    let phrases = [(&after - &before, "added"), (&before - &after, "removed")]
        .map(|(names, verb)| phrase(["policy", "policies"], names, verb));
    phrases.into_iter().flatten()
}

fn phrase([singular, plural]: [&str; 2], names: BTreeSet<&str>, verb: &str) -> Option<String> {
    let noun = if names.len() == 1 { singular } else { plural };
    Some(format!("{noun} {} {verb}", list(names)?))
}

fn list(items: BTreeSet<&str>) -> Option<String> {
    let named = Vec::from_iter(items.iter().copied().take(NAMED_ITEMS_MAX)).join(", ");
    match items.len() {
        0 => None,
        1..=NAMED_ITEMS_MAX => Some(named),
        count => Some(format!("{named} and {} more", count - NAMED_ITEMS_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn summary(difference: Value) -> String {
        summarize(&serde_json::from_value(difference).unwrap())
    }

    #[test]
    fn a_summary_names_members_policies_and_fields() {
        let members = json!({"member_entity_ids": {"added": {"1": "ada"}}});
        assert_eq!(
            summary(json!({"before": {}, "after": {}, "members": members})),
            "member ada added"
        );
        let (before, after) = (
            json!({"policies": ["a"], "ttl": 1}),
            json!({"policies": ["b", "c"], "ttl": 2}),
        );
        assert_eq!(
            summary(json!({"before": before, "after": after, "secret_fields": ["password"]})),
            "policies b, c added; policy a removed; password, ttl changed"
        );
        assert_eq!(
            summary(json!({"before": {"policy": "a"}, "after": {"policy": "b"}})),
            "rules changed"
        );
        assert_eq!(summary(json!({"after": before})), "created; policy a added");
        assert_eq!(summary(json!({"before": before, "members": members})), "deleted");
    }

    #[test]
    fn a_summary_is_short() {
        let after = json!({"policies": ["a", "b", "c", "d", "e"]});
        assert_eq!(
            summary(json!({"before": {}, "after": after})),
            "policies a, b, c and 2 more added"
        );
        let after = json!({"policies": ["é".repeat(1000)]});
        assert_eq!(
            summary(json!({"after": after})).chars().count(),
            SUMMARY_CHARACTERS_MAX
        );
    }
}
