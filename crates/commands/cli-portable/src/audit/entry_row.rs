//! An audit entry as a row of a table or of a CSV file.

use super::rows::RowFormat;
use conclave_proto::{
    audit_entry::{DECIDED_BY_GRANTS, DECIDED_BY_SCOPE},
    audit_search::AuditSearchEntry,
    bundle::ExportReceipt,
    messages::AuditEntry,
    printed_name,
    reports::time_cell,
};
use conclave_types::time::format_time_ms;
use std::{
    io::{self, IsTerminal},
    net::SocketAddr,
};

pub(super) const TABLE_HEADINGS: [&str; 9] = [
    "TIME",
    "PRINCIPAL",
    "FROM",
    "ACTION",
    "SECRET",
    "VERSION",
    "OUTCOME",
    "COUNT",
    "DETAIL",
];

const CSV_HEADINGS: [&str; 19] = [
    "TIME",
    "PRINCIPAL",
    "IDENTITY",
    "AUTH_MOUNT",
    "ENTITY",
    "FROM",
    "DEVICE",
    "API",
    "ACTION",
    "PATH",
    "STORE",
    "SECRET",
    "VERSION",
    "OUTCOME",
    "TIMES",
    "DETAIL",
    "NODE",
    "REQUEST_ID",
    "ID",
];

/// The headings of [`cells`].
pub fn headings(format: RowFormat) -> &'static [&'static str] {
    match format {
        RowFormat::Csv => &CSV_HEADINGS,
        RowFormat::Table | RowFormat::Json => &TABLE_HEADINGS,
    }
}

/// The cells of an entry. CSV has one fact per column, where a table combines or omits them.
pub fn cells(format: RowFormat, search_entry: &AuditSearchEntry) -> Vec<String> {
    match format {
        RowFormat::Csv => csv_cells(search_entry).into(),
        RowFormat::Table | RowFormat::Json => table_cells(search_entry).into(),
    }
}

/// Whether an entry is left out. Only tables hide bookkeeping, and never an entry without a caller or with an
/// error, which can reveal a stolen node certificate.
pub fn is_hidden(format: RowFormat, shows_all: bool, search_entry: &AuditSearchEntry) -> bool {
    let is_routine = search_entry.is_internal
        && search_entry.entry.principal.is_some()
        && search_entry.entry.error.is_none();
    format == RowFormat::Table && !shows_all && is_routine
}

/// The notice about `count` hidden entries.
pub fn hidden_notice(count: u64) -> Option<String> {
    (count > 0).then(|| format!("Internal entries hidden: {count}; use --all to show them."))
}

pub(super) fn table_cells(search_entry: &AuditSearchEntry) -> [String; 9] {
    let entry = &search_entry.entry;
    [
        format_time_ms(entry.time_ms),
        annotated(text(&entry.principal), identity(search_entry)),
        annotated(text(&entry.remote), text(&entry.device)),
        entry.action.clone(),
        printed_secret(search_entry),
        version(entry),
        entry.outcome.clone(),
        entry.attempts.to_string(),
        detail_with_paths(search_entry),
    ]
}

// No doc comment: clap would make it the description of a command.
#[derive(clap::Args, Debug)]
pub(super) struct WidthArgs {
    /// Show milliseconds, each token's accessor and ports at a terminal too, as in a pipe
    #[arg(long)]
    wide: bool,
}

impl WidthArgs {
    pub(super) fn table_cells(&self, search_entry: &AuditSearchEntry) -> [String; 9] {
        match self.wide || !io::stdout().is_terminal() {
            true => table_cells(search_entry),
            false => narrow_cells(search_entry),
        }
    }
}

fn narrow_cells(search_entry: &AuditSearchEntry) -> [String; 9] {
    let (entry, mut cells) = (&search_entry.entry, table_cells(search_entry));
    cells[0] = time_cell(entry.time_ms);
    let identity = identity(search_entry);
    if !identity.is_empty() && entry.principal.is_some() {
        cells[1] = identity;
    }
    if let Ok(address) = text(&entry.remote).parse::<SocketAddr>() {
        cells[2] = annotated(address.ip().to_string(), text(&entry.device));
    }
    cells
}

/// The secret, key or mount as commands take it. Without a path, the store stands in for the mount.
fn printed_secret(search_entry: &AuditSearchEntry) -> String {
    let (entry, path) = (&search_entry.entry, search_entry.path.as_deref());
    let name = entry.secret.as_deref().unwrap_or_default();
    let mount_path = path.and_then(|path| path.strip_suffix(name));
    let Some(store) = entry.store.as_deref() else {
        return printed_name::format(mount_path.unwrap_or("secret"), true, name);
    };
    let accessor = store.rsplit('/').next().unwrap_or(store);
    match path {
        Some(path) if !accessor.starts_with("kv_") && !accessor.starts_with("generic_") => path.to_owned(),
        None if store == "yaml" => printed_name::with_mount("yaml:", name),
        _ => printed_name::with_mount(mount_path.unwrap_or(store), name),
    }
}

fn csv_cells(search_entry: &AuditSearchEntry) -> [String; 19] {
    let entry = &search_entry.entry;
    // A child token has no auth mount or entity of its own, so the first creator's comes first.
    let chain = || search_entry.identity.iter().flat_map(|identity| identity.chain());
    let auth_mount = chain().filter_map(|link| link.auth_mount.clone()).last();
    let entity = chain().find_map(|link| link.entity_name.clone().or_else(|| link.entity_id.clone()));
    [
        format_time_ms(entry.time_ms),
        text(&entry.principal),
        identity(search_entry),
        auth_mount.unwrap_or_default(),
        entity.unwrap_or_default(),
        text(&entry.remote),
        text(&entry.device),
        text(&entry.api),
        entry.action.clone(),
        path(search_entry).unwrap_or_default(),
        text(&entry.store),
        text(&entry.secret),
        version(entry),
        entry.outcome.clone(),
        entry.attempts.to_string(),
        detail_with_paths(search_entry),
        text(&entry.node),
        text(&entry.request_id),
        entry.id.clone(),
    ]
}

/// The full path. Streams and bundles may not have it, and then only the default mount's is known.
pub fn path(search_entry: &AuditSearchEntry) -> Option<String> {
    let entry = &search_entry.entry;
    let default_mount_secret = entry.secret.as_ref().filter(|_| entry.store.is_none());
    let default_path = || default_mount_secret.map(|name| format!("secret/{name}"));
    search_entry.path.clone().or_else(default_path)
}

fn text(field: &Option<String>) -> String {
    field.clone().unwrap_or_default()
}

fn annotated(main: String, note: String) -> String {
    match (main.is_empty(), note.is_empty() || note == main) {
        (_, true) => main,
        (true, false) => note,
        (false, false) => format!("{main} ({note})"),
    }
}

fn identity(search_entry: &AuditSearchEntry) -> String {
    let identity = search_entry.identity.as_ref();
    identity.map(ToString::to_string).unwrap_or_default()
}

fn version(entry: &AuditEntry) -> String {
    let version = entry.version;
    version.map(|version| version.to_string()).unwrap_or_default()
}

/// The detail, with the summary of a change or the paths that an aggregated entry names.
fn detail_with_paths(search_entry: &AuditSearchEntry) -> String {
    match (search_entry.paths.as_slice(), &search_entry.summary) {
        ([], None) => detail(&search_entry.entry),
        ([], Some(summary)) => format!("{}: {summary}", detail(&search_entry.entry)),
        (paths, _) => format!("{}: {}", detail(&search_entry.entry), paths.join(", ")),
    }
}

fn detail(entry: &AuditEntry) -> String {
    match (&entry.error, &entry.principal) {
        (Some(error), Some(_)) => format!("FORGED, {error}"),
        (Some(error), None) => format!("cannot be opened: {error}"),
        (None, _) => {
            let receipt = entry.detail.as_deref().filter(|_| entry.action == "audit-read");
            if let Some(receipt) = receipt.and_then(ExportReceipt::from_detail) {
                return format!("audit export of {}", receipt.selection.description);
            }
            let parts = entry.detail.iter().cloned().chain(describe_decision(entry));
            parts.collect::<Vec<_>>().join("; ")
        }
    }
}

/// Describes the authorization decision, unless the caller's grants alone made it.
fn describe_decision(entry: &AuditEntry) -> Option<String> {
    let access = &entry.access;
    let (decider, effect) = (access.decided_by.as_deref()?, access.effect.as_deref()?);
    match decider {
        DECIDED_BY_GRANTS => None,
        DECIDED_BY_SCOPE => Some("the token lacks the scope".to_owned()),
        decider => {
            let id = access.decision_id.as_deref().unwrap_or_default();
            Some(format!("{effect} by {decider} ({id})"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn entry(fields: Value) -> AuditSearchEntry {
        let mut entry = json!({
            "id": "7-0-0", "time_ms": 1_000, "action": "get", "outcome": "done", "node_id": 1, "attempts": 1,
            "principal": "token:ada/A", "remote": "100.64.0.1:7",
        });
        for (name, value) in fields.as_object().unwrap() {
            entry[name] = value.clone();
        }
        serde_json::from_value(entry).unwrap()
    }

    #[test]
    fn a_table_row_shows_identity_source_and_path() {
        let row = table_cells(&entry(json!({
            "identity": {"user": "ada"}, "device": "laptop", "secret": "db", "store": "kv_1", "path": "team/db",
        })));
        assert_eq!(
            row[1..5],
            [
                "token:ada/A (user:ada)",
                "100.64.0.1:7 (laptop)",
                "get",
                "team//db"
            ]
        );
        let narrow_row = narrow_cells(&entry(json!({"identity": {"user": "ada"}})));
        assert_eq!(
            narrow_row[..3],
            ["1970-01-01T00:00:01Z", "user:ada", "100.64.0.1"]
        );
        let default_mount = entry(json!({"secret": "team/db", "path": "secret/team/db"}));
        assert_eq!(table_cells(&default_mount)[4], "team/db");
        assert_eq!(csv_cells(&default_mount)[9], "secret/team/db");
    }

    #[test]
    fn the_detail_shows_errors_and_decisions() {
        let decided_by = |by: &str| json!({"decided_by": by, "decision_id": "d-1", "effect": "deny"});
        for (fields, expected) in [
            (json!({}), ""),
            (json!({"detail": "cluster remove 3"}), "cluster remove 3"),
            (
                json!({"principal": null, "error": "wrong key"}),
                "cannot be opened: wrong key",
            ),
            (
                json!({"detail": "status", "error": "not this caller's"}),
                "FORGED, not this caller's",
            ),
            (decided_by("pdp.example"), "deny by pdp.example (d-1)"),
            (decided_by("grants"), ""),
        ] {
            assert_eq!(table_cells(&entry(fields))[8], expected);
        }
    }

    #[test]
    fn only_tables_hide_entries_and_never_suspicious_ones() {
        let internal = entry(json!({"is_internal": true}));
        assert!(is_hidden(RowFormat::Table, false, &internal));
        assert!(!is_hidden(RowFormat::Table, true, &internal));
        assert!(!is_hidden(RowFormat::Csv, false, &internal));
        assert!(!is_hidden(RowFormat::Json, false, &internal));
        for suspicious in [
            json!({"is_internal": true, "principal": null}),
            json!({"is_internal": true, "error": "forged"}),
        ] {
            assert!(!is_hidden(RowFormat::Table, false, &entry(suspicious)));
        }
    }
}
