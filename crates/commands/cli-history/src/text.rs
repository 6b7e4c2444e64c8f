//! Changes and differences for people. Users chose most of the text, so each piece is confined to its line.

use conclave_cli_io::output::{one_line, table};
use conclave_proto::history::{HistoryChange, HistoryEvent, ObjectDifference};
use conclave_types::time::format_time_ms;
use serde_json::{Map, Value};
use similar::TextDiff;
use std::{collections::BTreeSet, time::Duration};

/// After this, a diff of lines is correct but may be longer than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// A row for each change.
pub(crate) fn overview(changes: &[HistoryChange]) -> String {
    let row = |change: &HistoryChange| {
        let mut summary = change.events.first().map(event_line).unwrap_or_default();
        if change.event_count > 1 {
            summary += &format!(" (and {} more)", change.event_count - 1);
        }
        let title = one_line(change.title.as_deref().unwrap_or("-"));
        [
            format_time_ms(change.time_ms),
            change.id.clone(),
            author(change),
            title,
            summary,
        ]
    };
    let rows: Vec<[String; 5]> = changes.iter().map(row).collect();
    table(["TIME", "CHANGE", "AUTHOR", "COMMAND", "WHAT"], &rows)
}

/// A paragraph for each change, with its events in the order in which they happened.
pub(crate) fn details(changes: &[HistoryChange]) -> String {
    let paragraph = |change: &HistoryChange| {
        let mut heading = format!(
            "Change {} at {} by {}",
            change.id,
            format_time_ms(change.time_ms),
            author(change)
        );
        heading.extend(change.title.iter().map(|title| format!(": {}", one_line(title))));
        let mut lines = vec![heading];
        for event in change.events.iter().rev() {
            lines.push(format!("  {}", event_line(event)));
            let differences = event
                .configuration
                .iter()
                .flat_map(|event| difference_lines(&event.difference));
            lines.extend(differences.map(|line| format!("    {line}")));
        }
        lines.join("\n")
    };
    changes.iter().map(paragraph).collect::<Vec<_>>().join("\n\n")
}

fn author(change: &HistoryChange) -> String {
    one_line(change.author.as_ref().map_or("(hidden)", |author| &author.name))
}

fn event_line(event: &HistoryEvent) -> String {
    one_line(&format!("{}: {}", event.subject, event.summary))
}

/// The fields, lines and members that differ, with `-` for the old and `+` for the new.
pub fn difference_lines(difference: &ObjectDifference) -> Vec<String> {
    let absent = Map::new();
    let [before, after] =
        [&difference.before, &difference.after].map(|side| side.as_ref().unwrap_or(&absent));
    let mut lines = Vec::new();
    for field in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let (old, new) = (before.get(field), after.get(field));
        let is_text = |value: Option<&Value>| {
            let text = value.and_then(Value::as_str);
            text.is_some_and(|text| field == "policy" || text.contains('\n'))
        };
        if old == new {
            continue;
        } else if is_text(old) || is_text(new) {
            lines.push(format!("{field}:"));
            let [old, new] = [old, new].map(|value| value.and_then(Value::as_str).unwrap_or_default());
            lines.extend(changed_lines(old, new));
        } else if old.into_iter().chain(new).any(|value| !is_empty(value)) {
            lines.extend(old.map(|value| format!("- {field}: {value}")));
            lines.extend(new.map(|value| format!("+ {field}: {value}")));
        }
    }
    for (field, members) in &difference.members {
        let noun = if field == "member_group_ids" {
            "member group"
        } else {
            "member"
        };
        for (sign, members) in [('-', &members.removed), ('+', &members.added)] {
            lines.extend(
                members
                    .iter()
                    .map(|(id, name)| format!("{sign} {noun} {name} ({id})")),
            );
        }
    }
    let secrets = difference.secret_fields.iter();
    lines.extend(secrets.map(|field| format!("{field} changed; history does not keep it")));
    if difference.is_incomplete {
        lines.push("The contents were too large or unreadable, so history lacks them.".to_owned());
    }
    lines.iter().map(|line| one_line(line)).collect()
}

fn changed_lines(old: &str, new: &str) -> Vec<String> {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_slices(&old, &new);
    let mut lines = Vec::new();
    for (index, hunk) in diff.grouped_ops(3).iter().enumerate() {
        if index > 0 {
            lines.push("  ...".to_owned());
        }
        let changes = hunk.iter().flat_map(|operation| diff.iter_changes(operation));
        lines.extend(changes.map(|change| format!("{} {}", change.tag(), change.value())));
    }
    if lines.is_empty() {
        lines.push("  (only line endings differ)".to_owned());
    }
    lines
}

/// Whether a field has no setting. An object that is created or deleted has many of those.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_difference_has_only_what_differs_and_no_forged_line() {
        let difference = json!({
            "before": {"policy": "a\nb", "ttl": 0, "same": 1},
            "after": {"policy": "a\nc", "ttl": 60, "same": 1, "unset": []},
            "members": {"member_entity_ids": {"added": {"1": "ada\n- member bob"}}},
            "secret_fields": ["password"],
        });
        assert_eq!(
            difference_lines(&serde_json::from_value(difference).expect("a difference")),
            [
                "policy:",
                "  a",
                "- b",
                "+ c",
                "- ttl: 0",
                "+ ttl: 60",
                "+ member ada - member bob (1)",
                "password changed; history does not keep it"
            ]
        );
    }
}
