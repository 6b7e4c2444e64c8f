//! The cubbyhole engine: private storage for one token, which is deleted with that token.

use conclave_api::{ApiResponse, AppState};
use conclave_cluster::model::{Action, LeaseId, LeaseRecord};
use conclave_service::{
    leases::{EntryOwner, LeaseContent, objects},
    mounts::Engine,
    operations::{Caller, OperationError},
};
use conclave_types::object::Object;
use conclave_vault::{
    address::MountAddress,
    authenticate,
    authorize::Bearer,
    backend::Backend,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{FieldSource, SNAPSHOT_FIELDS},
    query,
    routes::RouteSpec,
};
use hyper::HeaderMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The cubbyhole engine.
pub static BACKEND: Backend = Backend {
    trailing_slash_is_significant: true,
    ..Backend::new(Engine::Cubbyhole, "cubbyhole", routes)
};

fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Grant, List, Redeem, Revoke};
    let list_route = || {
        RouteSpec::new("Lists the cubbyhole of the caller's token.")
            .list(List, list)
            .scan(List, scan)
    };
    vec![
        ("/cubbyhole", list_route()),
        ("/cubbyhole/", list_route()),
        (
            "/cubbyhole/{*path}",
            RouteSpec::new("A secret that only the caller's token can read. It is deleted with the token.")
                .read(Redeem, read)
                .list(List, list)
                .scan(List, scan)
                .write(Grant, write)
                .delete(Revoke, delete)
                .fields(&SNAPSHOT_FIELDS)
                .with_data_body(),
        ),
    ]
}

const OBJECT_BYTES_MAX: usize = 1024 * 1024;
const PATH_BYTES_MAX: usize = 1024;

/// A stored cubbyhole value.
#[derive(Serialize, Deserialize)]
struct Entry {
    #[serde(with = "objects")]
    object: Object,
}

impl LeaseContent for Entry {
    const KIND: &'static str = "cubbyhole entry";
}

async fn read(call: Call, headers: HeaderMap) -> Result<ApiResponse, VaultError> {
    let (owner, name) = (
        cubbyhole_scope(&call.app, &call.bearer, &headers)?,
        name(&call.address)?,
    );
    let lookup = call
        .app
        .leases
        .get_within::<Entry>(&call.caller, owner, name, call.deadline());
    let entry = lookup.await?.ok_or(VaultError::Nothing)?;
    Ok(envelope::ok(
        &call.caller,
        &envelope::RawObject::new(&entry.object),
    ))
}

async fn write(call: Call, headers: HeaderMap, body: Body) -> Result<ApiResponse, VaultError> {
    let (owner, name) = (
        cubbyhole_scope(&call.app, &call.bearer, &headers)?,
        name(&call.address)?,
    );
    if name.ends_with('/') {
        return Err(VaultError::WriteToFolder);
    }
    let is_deepest = |depth| depth >= LeaseRecord::DEPTH_MAX;
    if call
        .bearer
        .token
        .as_ref()
        .is_some_and(|token| is_deepest(token.depth))
    {
        return Err(invalid(
            "this token has too many ancestors to have a cubbyhole; use an orphan token",
        ));
    }
    let entry = Entry {
        object: parse_value(&body)?,
    };
    call.app
        .leases
        .put_within(&call.caller, owner, name, entry, call.deadline())
        .await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

async fn delete(call: Call, headers: HeaderMap) -> Result<ApiResponse, VaultError> {
    let (owner, name) = (
        cubbyhole_scope(&call.app, &call.bearer, &headers)?,
        name(&call.address)?,
    );
    call.app
        .leases
        .delete_within::<Entry>(&call.caller, owner, name, call.deadline())
        .await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// Lists the direct children of a directory.
async fn list(call: Call, headers: HeaderMap) -> Result<ApiResponse, VaultError> {
    let owner = cubbyhole_scope(&call.app, &call.bearer, &headers)?;
    let names = names(&call.app, &call.caller, owner).await?;
    let keys = directory_keys(&names, call.address.rest(), true);
    let keys = visible_page(keys, &call.bearer, call.query())?;
    if keys.is_empty() {
        return Err(VaultError::Nothing);
    }
    Ok(envelope::ok(&call.caller, &Keys { keys }))
}

/// Lists everything below a directory.
async fn scan(call: Call, headers: HeaderMap) -> Result<ApiResponse, VaultError> {
    let owner = cubbyhole_scope(&call.app, &call.bearer, &headers)?;
    let names = names(&call.app, &call.caller, owner).await?;
    let keys = directory_keys(&names, call.address.rest(), false);
    let keys = visible_page(keys, &call.bearer, call.query())?;
    Ok(envelope::ok(&call.caller, &Keys { keys }))
}

#[derive(Serialize)]
struct Keys {
    /// Omitted if empty, as in a scan of a KV mount.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<String>,
}

async fn names(app: &AppState, caller: &Caller, owner: EntryOwner) -> Result<Vec<String>, VaultError> {
    let names = app.leases.names_within::<Entry>(caller, owner, app.deadline());
    Ok(names.await?)
}

/// The sorted keys of a directory. With `with_folders`, deeper names are collapsed into their subdirectories.
fn directory_keys(names: &[String], path: &str, with_folders: bool) -> BTreeSet<String> {
    let prefix = match path.trim_end_matches('/') {
        "" => String::new(),
        directory => format!("{directory}/"),
    };
    let keys = names.iter().filter_map(|name| name.strip_prefix(&prefix));
    let key = |name: &str| match name.split_once('/') {
        Some((directory, _)) if with_folders => format!("{directory}/"),
        _ => name.to_owned(),
    };
    keys.map(key).collect()
}

/// The requested page, without the keys that the token may not see.
fn visible_page(
    keys: BTreeSet<String>,
    bearer: &Bearer,
    query: Option<&str>,
) -> Result<Vec<String>, VaultError> {
    let limit = query::number_parameter(query, "limit")?.unwrap_or(0);
    let limit = usize::try_from(limit).ok().filter(|&limit| limit > 0);
    let after = query::parameter(query, "after").unwrap_or_default();
    let keys = keys.into_iter().filter(|key| *key > after);
    let mut keys = keys.take(limit.unwrap_or(usize::MAX)).collect();
    bearer.retain_visible(&mut keys);
    Ok(keys)
}

/// Identifies the caller's cubbyhole.
fn cubbyhole_scope(app: &AppState, bearer: &Bearer, headers: &HeaderMap) -> Result<EntryOwner, VaultError> {
    Ok(match &bearer.token {
        Some(token) => EntryOwner {
            lease: token.id,
            is_lease: true,
        },
        None => {
            let keyring = app.sealer.keyring().map_err(OperationError::from)?;
            let token = authenticate::token_from_headers(headers).unwrap_or_default();
            EntryOwner {
                lease: LeaseId(keyring.lease_id(token)),
                is_lease: false,
            }
        }
    })
}

fn name(address: &MountAddress) -> Result<&str, VaultError> {
    let name = address.rest();
    let refuse = |reason: &str| Err(VaultError::field("path", reason));
    if name.len() > PATH_BYTES_MAX {
        return refuse("it has more than 1024 bytes");
    }
    if name.contains(char::is_control) {
        return refuse("it contains a control character");
    }
    Ok(name)
}

fn parse_value(body: &(impl FieldSource + ?Sized)) -> Result<Object, VaultError> {
    let object = body.to_data()?;
    let size_bytes = object.as_str().len();
    if size_bytes > OBJECT_BYTES_MAX {
        let too_large = OperationError::TooLarge {
            size_bytes,
            limit_bytes: OBJECT_BYTES_MAX,
        };
        return Err(too_large.into());
    }
    Ok(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_returns_the_keys_of_a_directory() {
        let names = ["a", "a/b", "a/b/c", "a/d", "ab"].map(str::to_owned);
        for (path, with_folders, keys) in [
            ("", true, &["a", "a/", "ab"][..]),
            ("a", true, &["b", "b/", "d"]),
            ("a/", true, &["b", "b/", "d"]),
            ("a/b/", true, &["c"]),
            ("nowhere/", true, &[]),
            ("", false, &["a", "a/b", "a/b/c", "a/d", "ab"]),
            ("a/", false, &["b", "b/c", "d"]),
        ] {
            let actual = directory_keys(&names, path, with_folders);
            assert!(actual.iter().eq(keys), "{path}: {actual:?}");
        }
    }

    #[test]
    fn a_value_must_be_a_non_empty_object() {
        assert_eq!(parse_value(br#"{"a": 1}"#).unwrap().as_str(), r#"{"a":1}"#);
        for wrong in ["", "{}", "[]", "{", r#"{"a":1,"a":2}"#] {
            assert!(parse_value(wrong.as_bytes()).is_err(), "{wrong:?}");
        }
        let large = format!(r#"{{"a":"{}"}}"#, "x".repeat(OBJECT_BYTES_MAX));
        let refused = parse_value(large.as_bytes());
        assert!(matches!(
            refused,
            Err(VaultError::Operation(OperationError::TooLarge { .. }))
        ));
    }
}
