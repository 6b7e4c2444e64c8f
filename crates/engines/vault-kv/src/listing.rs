//! Lists a directory's secrets, or scans all below it, optionally with their metadata.

use super::{metadata::MetadataResponse, request_fields::EXCLUDE_DELETED, secret_path::SecretPath};
use conclave_api::ApiResponse;
use conclave_service::operations::{Depth, FolderQuery, OperationError, PageQuery};
use conclave_types::name::SecretName;
use conclave_vault::{
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    listing, paths, query,
};
use futures::future::try_join_all;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
struct Keys<'a> {
    /// Omitted if empty. Only a scan gets that far: an empty list is a 404.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    keys: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    key_info: Option<BTreeMap<&'a str, KeyInfo>>,
}

/// A value of `key_info`.
#[derive(Serialize)]
#[serde(untagged)]
enum KeyInfo {
    OfSecret(MetadataResponse),
    /// For a directory, a secret whose metadata has a `deny`, or one that was deleted in the meantime.
    Nothing {},
}

/// Lists the direct children of a directory.
pub(super) async fn list(call: Call, path: SecretPath) -> Result<ApiResponse, VaultError> {
    let keys = keys(&call, &path, Depth::Folder).await?;
    Ok(list_response(&call, &keys, None))
}

/// Lists all secrets below a directory.
pub(super) async fn scan(call: Call, path: SecretPath) -> Result<ApiResponse, VaultError> {
    let keys = keys(&call, &path, Depth::All).await?;
    Ok(list_response(&call, &keys, None))
}

/// Like [`list`], with each secret's metadata.
pub(super) async fn list_detailed(call: Call, path: SecretPath) -> Result<ApiResponse, VaultError> {
    detailed_response(&call, &path, Depth::Folder).await
}

/// Like [`scan`], with each secret's metadata.
pub(super) async fn scan_detailed(call: Call, path: SecretPath) -> Result<ApiResponse, VaultError> {
    detailed_response(&call, &path, Depth::All).await
}

async fn detailed_response(call: &Call, path: &SecretPath, depth: Depth) -> Result<ApiResponse, VaultError> {
    let keys = keys(call, path, depth).await?;
    let infos = key_infos(call, path, &keys).await?;
    Ok(list_response(call, &keys, Some(infos)))
}

fn list_response(call: &Call, keys: &[String], infos: Option<Vec<KeyInfo>>) -> ApiResponse {
    let names = keys.iter().map(String::as_str);
    let infos = infos.filter(|infos| !infos.is_empty());
    let key_info = infos.map(|infos| names.zip(infos).collect());
    envelope::ok(&call.caller, &Keys { keys, key_info })
}

async fn keys(call: &Call, path: &SecretPath, depth: Depth) -> Result<Vec<String>, VaultError> {
    let limit = listing::limit(call)?.unwrap_or(usize::MAX);
    let mut after = query::parameter(call.query(), "after").unwrap_or_default();
    let excludes_deleted = query::flag_parameter(call.query(), EXCLUDE_DELETED.name)?;
    let mut keys = Vec::new();
    loop {
        let section = FolderQuery {
            folder: path.folder(),
            depth,
            after,
            limit: limit - keys.len(),
        };
        let operations = &call.app.operations;
        let (caller, store, deadline) = (&call.caller, &path.store, call.deadline());
        let page_query = match excludes_deleted {
            true => PageQuery::SectionWithoutDeleted(section),
            false => PageQuery::Section(section),
        };
        let page = operations.list_page(caller, store, page_query, deadline).await?;
        after = page.entries.last().cloned().unwrap_or_default();
        let is_visible =
            |entry: &&String| is_addressable(entry) && !is_in_denied_directory(call, path, entry);
        keys.extend(page.entries.iter().filter(is_visible).cloned());
        if keys.len() >= limit || !page.has_more {
            break;
        }
    }
    call.bearer.retain_visible(&mut keys);
    if keys.is_empty() && depth == Depth::Folder {
        return Err(VaultError::Nothing);
    }
    Ok(keys)
}

/// Whether a scan reached this entry through a subdirectory whose list has a `deny`.
fn is_in_denied_directory(call: &Call, path: &SecretPath, entry: &str) -> bool {
    let name = entry.strip_suffix('/').unwrap_or(entry);
    let mut directories = name.match_indices('/').map(|(slash, _)| &name[..=slash]);
    directories.any(|directory| call.bearer.has_metadata_deny(&(path.folder() + directory)))
}

/// Whether a Vault path can address this name. Other APIs can create names such as `a//b`, which none can.
fn is_addressable(entry: &str) -> bool {
    let name = entry.strip_suffix('/').unwrap_or(entry);
    name.split('/').all(paths::is_clean_segment)
}

/// The maximum number of keys in a detailed list. Each is a separately audited lookup.
const DETAILED_KEYS_MAX: usize = 1_000;
const CONCURRENT_LOOKUPS: usize = 32;

async fn key_infos(call: &Call, path: &SecretPath, keys: &[String]) -> Result<Vec<KeyInfo>, VaultError> {
    if keys.len() > DETAILED_KEYS_MAX {
        return Err(invalid(format!(
            "the list has {} keys, but a detailed list returns at most {DETAILED_KEYS_MAX}: paginate with \
             `limit` and `after`",
            keys.len()
        )));
    }
    let mut infos = Vec::with_capacity(keys.len());
    for chunk in keys.chunks(CONCURRENT_LOOKUPS) {
        infos.extend(try_join_all(chunk.iter().map(|key| read_key_info(call, path, key))).await?);
    }
    Ok(infos)
}

async fn read_key_info(call: &Call, path: &SecretPath, key: &str) -> Result<KeyInfo, VaultError> {
    let name = path.folder() + key;
    if key.ends_with('/') || call.bearer.has_metadata_deny(&name) {
        return Ok(KeyInfo::Nothing {});
    }
    let name = SecretName::new(name).map_err(|error| VaultError::field("path", error))?;
    let (app, name) = (&call.app, path.store.secret(name));
    match app.operations.describe(&call.caller, &name, app.deadline()).await {
        Ok(details) => Ok(KeyInfo::OfSecret(MetadataResponse::from(&details))),
        Err(OperationError::NotFound) => Ok(KeyInfo::Nothing {}),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_a_path_are_listed() {
        for name in ["a", "a/", "a/b", "..a/.b"] {
            assert!(is_addressable(name), "{name}");
        }
        for name in ["", "/", "a//b", "a/../b", "./", "a/b//"] {
            assert!(!is_addressable(name), "{name}");
        }
    }
}
