//! Reads and lists the objects below `identity/oidc`, and formats their fields.

use conclave_cli_connection::vault::{VaultRequest, VaultSession, path_segment};
use conclave_cli_io::{CliError, output::one_line};
use conclave_client::ClientError;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::collections::BTreeMap;

/// The path of an object. `kind` is Vault's name for it, such as `role`.
pub(crate) fn path(kind: &str, name: &str) -> Result<String, CliError> {
    Ok(format!(
        "identity/oidc/{kind}/{}",
        path_segment(&format!("{kind} name"), name)?
    ))
}

/// Reads an object that must exist.
pub(crate) async fn require<T: DeserializeOwned>(
    session: &VaultSession,
    kind: &str,
    name: &str,
) -> Result<T, CliError> {
    let object = session.read(&path(kind, name)?).await?;
    object.ok_or_else(|| missing(kind, name))
}

pub(crate) fn missing(kind: &str, name: &str) -> CliError {
    ClientError::NotFound(format!("there is no {kind} {name}")).into()
}

/// The `key_info` of all objects of a kind, by name.
pub(crate) async fn list<T: DeserializeOwned>(
    session: &VaultSession,
    kind: &str,
) -> Result<BTreeMap<String, T>, CliError> {
    #[derive(Deserialize)]
    struct Listing<T> {
        key_info: BTreeMap<String, T>,
    }
    let listing: Option<Listing<T>> = session
        .find(VaultRequest::list(&format!("identity/oidc/{kind}")))
        .await?;
    Ok(listing.map(|listing| listing.key_info).unwrap_or_default())
}

/// A write of the fields that are not null, which leaves an existing object's others unchanged.
pub(crate) fn partial_write(path: &str, mut fields: Value) -> VaultRequest {
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    VaultRequest::write(path, &fields).idempotent()
}

/// Lines of labels and values, with the values aligned. Empty values are left out.
pub(crate) fn details(rows: &[(&str, String)]) -> String {
    let width = rows.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
    let rows = rows.iter().filter(|(_, value)| !value.is_empty());
    let lines: Vec<String> = rows
        .map(|(label, value)| format!("{:width$}  {}", one_line(label), one_line(value)))
        .collect();
    lines.join("\n")
}

/// An RFC 3339 time without its fraction, or a dash for the empty text.
pub(crate) fn short_time(time: &str) -> String {
    match time.split(['.', 'Z']).next() {
        None | Some("") => "-".to_owned(),
        Some(time) => format!("{time}Z"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_claim_cannot_start_a_line() {
        assert_eq!(details(&[("a\nsub", "root".to_owned())]), "a sub  root");
    }
}
