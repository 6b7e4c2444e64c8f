//! Prints effective access, and who gains and who loses what by a change.

use conclave_cli_connection::vault::VaultSession;
use conclave_cli_io::output::{Format, escape_invisible, print_stderr};
use conclave_proto::tasks::effective::{
    AccessChange, AccessChanges, CHANGES_PATH, ChangeQuery, EffectiveAccess, EffectiveRow,
};
use conclave_proto::tasks::{Access, AccessLevel};
use conclave_vault_client::{Reason, VaultRequest};
use serde_json::json;
use std::io::{self, IsTerminal};

pub(crate) const WIDENS: &str = "widens access, because a rule that restricts it no longer applies";
const NAMES_MAX: usize = 20;
const COLUMN_WIDTH_MAX: usize = 48;

/// Evaluates a change that has not been made, and warns if it widens access.
pub async fn preview(session: &VaultSession, query: &ChangeQuery) -> AccessChanges {
    let request = VaultRequest::write(CHANGES_PATH, &json!({ "query": query })).idempotent();
    let changes = match session
        .send(request)
        .await
        .and_then(|response| response.data::<AccessChanges>())
    {
        Ok(changes) => changes,
        Err(error) if error.reason() == Reason::UnsupportedPath => {
            AccessChanges::unknown_because("the node runs an older version")
        }
        Err(error) => AccessChanges::unknown_because(&error.to_string()),
    };
    warn_of_widening(session, Some(&changes));
    changes
}

/// Call it with the result of a dry run, before making the change.
pub fn warn_of_widening(session: &VaultSession, changes: Option<&AccessChanges>) {
    let changes = changes.into_iter().flat_map(|changes| &changes.changes);
    let mut clauses = Vec::new();
    for change in changes.filter(|change| change.widens) {
        let gains = change.gains.iter().filter(|row| !row.operations.is_empty());
        let gains: Vec<String> = gains
            .map(|row| format!("{} ({})", row.name, row.operations.join(", ")))
            .collect();
        clauses.push(format!("{} would gain {}", holders(change), gains.join(", ")));
    }
    if !clauses.is_empty() {
        session.warn(&format!("this {WIDENS}: {}", clauses.join("; ")));
    }
}

/// Prints gains and losses on a terminal, for a command whose output in scripts must stay as released.
pub fn note_changes(changes: &AccessChanges, format: Format) {
    if format == Format::Text
        && io::stderr().is_terminal()
        && !(changes.changes.is_empty() && changes.unknown.is_empty())
    {
        print_stderr(&changes_text(Some(changes), false));
    }
}

/// Warns of each prefix that is shown as `read` although it can be changed. It may have no row of its own.
pub(crate) fn warn_of_writable_reads(
    session: &VaultSession,
    settings: &[Access],
    access: Option<&EffectiveAccess>,
) {
    let rows = access
        .and_then(|access| access.rows.as_deref())
        .unwrap_or_default();
    let namespace = session.namespace().unwrap_or_default().trim_matches('/');
    for entry in settings.iter().filter(|entry| entry.level == AccessLevel::Read) {
        let mount = format!("{namespace}/{}", entry.mount);
        let covering = rows.iter().filter(|row| {
            row.mount == mount.trim_start_matches('/')
                && row
                    .pattern
                    .strip_suffix('*')
                    .is_some_and(|prefix| entry.prefix.starts_with(prefix))
        });
        let Some(row) = covering.max_by_key(|row| row.pattern.len()) else {
            continue;
        };
        let mut others = row.operations.clone();
        others.retain(|name| !matches!(name.as_str(), "read" | "list" | "read-metadata"));
        if !others.is_empty() {
            session.warn(&format!(
                "the read prefix {} also allows {}. Either another policy does that, or its rules are from 0.4, which \
                 `conclave team repair` corrects",
                entry.prefix,
                others.join(", ")
            ));
        }
    }
}

/// A paragraph. It is empty if the node is too old to evaluate access.
pub(crate) fn access_text(access: Option<&EffectiveAccess>) -> String {
    let Some(access) = access else {
        return String::new();
    };
    let policies: Vec<&str> = access.policies.iter().map(String::as_str).collect();
    let mut lines = vec![match access.rows.as_deref() {
        None => "Effective access: unknown".to_owned(),
        Some([]) => "Effective access: none".to_owned(),
        Some(_) if policies.is_empty() => "Effective access:".to_owned(),
        Some(_) => format!("Effective access, from the policies {}:", policies.join(", ")),
    }];
    lines.extend(row_lines(access.rows.as_deref().unwrap_or_default(), "nothing"));
    lines.extend(access.unknown.iter().map(|gap| format!("Unknown: {gap}")));
    escape_invisible(&lines.join("\n"))
}

/// A paragraph. It is empty if the node is too old to evaluate changes.
pub fn changes_text(changes: Option<&AccessChanges>, is_dry_run: bool) -> String {
    let Some(changes) = changes else {
        return String::new();
    };
    let (gain, lose) = if is_dry_run {
        ("would gain", "would lose")
    } else {
        ("gained", "lost")
    };
    let mut lines = Vec::new();
    for change in &changes.changes {
        for (verb, rows) in [(gain, &change.gains), (lose, &change.loses)] {
            if !rows.is_empty() {
                lines.push(format!("{} {verb}:", holders(change)));
                lines.extend(row_lines(rows, "(except here)"));
            }
        }
    }
    for change in &changes.at_end_dates {
        lines.push(format!(
            "The end date widens access. Then {} will gain:",
            holders(change)
        ));
        lines.extend(row_lines(&change.gains, "(except here)"));
    }
    lines.extend(changes.unknown.iter().map(|gap| format!("Unknown: {gap}")));
    if lines.is_empty() {
        let lose = lose.trim_start_matches("would ");
        lines.push(format!("No member or application {gain} or {lose} access."));
    }
    escape_invisible(&lines.join("\n"))
}

fn holders(change: &AccessChange) -> String {
    let names = change
        .who
        .iter()
        .take(NAMES_MAX)
        .map(|holder| match holder.kind.as_str() {
            "person" => holder.name.clone(),
            kind => format!("{kind} {}", holder.name),
        });
    let names = names.collect::<Vec<_>>().join(", ");
    match change.who.len().saturating_sub(NAMES_MAX) {
        0 => names,
        rest => format!("{names} and {rest} more"),
    }
}

fn row_lines(rows: &[EffectiveRow], empty_text: &str) -> Vec<String> {
    // The prefix tells a path of Vault's API from a secret's name.
    let name =
        |row: &EffectiveRow| format!("{}{}", if row.mount.is_empty() { "path " } else { "" }, row.name);
    let width = rows
        .iter()
        .map(|row| name(row).chars().count())
        .max()
        .unwrap_or_default();
    let line = |row: &EffectiveRow| {
        let operations = match row.operations.join(", ") {
            text if text.is_empty() => empty_text.to_owned(),
            text if row.is_conditional => format!("{text} (with conditions)"),
            text => text,
        };
        format!(
            "  {:width$}  {operations}",
            name(row),
            width = width.min(COLUMN_WIDTH_MAX)
        )
    };
    rows.iter().map(line).collect()
}
