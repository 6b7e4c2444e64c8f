//! Builds the history views of roles and settings.

use conclave_catalog::registry::HistoryView;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The field that lists what a write of a view's fields would lose. Such a view cannot restore its object.
pub const WITHHELD_FIELDS: &str = "withheld_fields";
/// The addresses that are stored as they were written, so they can have a password or a token.
const ADDRESS_FIELDS: [&str; 6] = [
    "jwks_pairs",
    "jwks_url",
    "kubernetes_host",
    "oidc_discovery_url",
    "rotation_url",
    "url",
];

/// The view of the record `ACCESSOR/NAME`, which its mount serves at `DIRECTORY/NAME`.
pub fn named_view(
    kind: &'static str,
    directory: &str,
    record_name: &str,
    fields: impl IntoIterator<Item = (&'static str, Value)>,
) -> Option<HistoryView> {
    let (accessor, name) = record_name.split_once('/')?;
    Some(view(kind, name, format!("{directory}/{name}"), fields).in_mount(accessor))
}

/// The view of a mount's only record of a kind, which it serves at `path`.
pub fn settings_view(
    path: &str,
    record_name: &str,
    fields: impl IntoIterator<Item = (&'static str, Value)>,
) -> Option<HistoryView> {
    let (accessor, _) = record_name.split_once('/')?;
    Some(view("settings", path, path.to_owned(), fields).in_mount(accessor))
}

/// The view of an object at a path of its namespace. It withholds the fields into which a credential was pasted.
pub fn view(
    kind: &'static str,
    name: &str,
    path: String,
    fields: impl IntoIterator<Item = (&'static str, Value)>,
) -> HistoryView {
    let (secret_fields, plain_fields): (BTreeMap<_, _>, BTreeMap<_, _>) =
        fields.into_iter().partition(|(field, value)| {
            contains(value, "PRIVATE KEY")
                || ADDRESS_FIELDS.contains(field) && (contains(value, "@") || contains(value, "?"))
        });
    let view = HistoryView::new(kind, name, path, json!(plain_fields));
    secret_fields
        .iter()
        .fold(view, |view, (field, value)| withhold(view, field, value))
}

/// Like [`HistoryView::with_secret`], for a secret that a write of the other fields would not keep.
pub fn withhold(mut view: HistoryView, field: &'static str, secret: &impl Serialize) -> HistoryView {
    if let Value::Array(names) = view.fields.entry(WITHHELD_FIELDS).or_insert(json!([])) {
        names.push(field.into());
    }
    view.with_secret(field, secret)
}

fn contains(value: &Value, part: &str) -> bool {
    match value {
        Value::String(text) => text.contains(part),
        Value::Array(items) => items.iter().any(|item| contains(item, part)),
        Value::Object(members) => members.values().any(|member| contains(member, part)),
        _ => false,
    }
}
