//! Lists a directory's secrets, or scans all below it, optionally with their metadata.

use super::{metadata::Metadata, request_fields::EXCLUDE_DELETED, secret_path::SecretPath};
use conclave_api::{Answer, Edge};
use conclave_service::operations::{Caller, Depth, OperationError, PageQuery, Section};
use conclave_types::name::SecretName;
use conclave_vault::{
    call::Call,
    envelope,
    errors::{Refusal, invalid},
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
    key_info: Option<BTreeMap<&'a str, Info>>,
}

/// A value of `key_info`.
#[derive(Serialize)]
#[serde(untagged)]
enum Info {
    OfSecret(Metadata),
    /// For a directory, or a secret that was deleted in the meantime.
    Nothing {},
}

/// Lists the direct children of a directory.
pub(super) async fn folder(call: Call, named: SecretPath) -> Result<Answer, Refusal> {
    let keys = keys(&call, &named, Depth::Folder).await?;
    Ok(shown(&call, &keys, None))
}

/// Lists all secrets below a directory.
pub(super) async fn all(call: Call, named: SecretPath) -> Result<Answer, Refusal> {
    let keys = keys(&call, &named, Depth::All).await?;
    Ok(shown(&call, &keys, None))
}

/// Like [`folder`], with each secret's metadata.
pub(super) async fn folder_in_detail(call: Call, named: SecretPath) -> Result<Answer, Refusal> {
    in_detail(&call, &named, Depth::Folder).await
}

/// Like [`all`], with each secret's metadata.
pub(super) async fn all_in_detail(call: Call, named: SecretPath) -> Result<Answer, Refusal> {
    in_detail(&call, &named, Depth::All).await
}

async fn in_detail(call: &Call, named: &SecretPath, depth: Depth) -> Result<Answer, Refusal> {
    let keys = keys(call, named, depth).await?;
    let infos = infos(&call.edge, &call.caller, named, &keys).await?;
    Ok(shown(call, &keys, Some(infos)))
}

fn shown(call: &Call, keys: &[String], infos: Option<Vec<Info>>) -> Answer {
    let names = keys.iter().map(String::as_str);
    let infos = infos.filter(|infos| !infos.is_empty());
    let key_info = infos.map(|infos| names.zip(infos).collect());
    envelope::answer(&call.caller, &Keys { keys, key_info })
}

async fn keys(call: &Call, named: &SecretPath, depth: Depth) -> Result<Vec<String>, Refusal> {
    let limit = listing::limit(call)?.unwrap_or(usize::MAX);
    let mut after = query::parameter(call.query(), "after").unwrap_or_default();
    let excludes_deleted = query::flag_in(call.query(), EXCLUDE_DELETED.name)?;
    let mut keys = Vec::new();
    loop {
        let section = Section {
            folder: named.folder(),
            depth,
            after,
            limit: limit - keys.len(),
        };
        let operations = &call.edge.operations;
        let (caller, store, deadline) = (&call.caller, &named.store, call.deadline());
        let page_query = match excludes_deleted {
            true => PageQuery::SectionWithoutDeleted(section),
            false => PageQuery::Section(section),
        };
        let page = operations.list_page(caller, store, page_query, deadline).await?;
        after = page.entries.last().cloned().unwrap_or_default();
        keys.extend(page.entries.iter().filter(|entry| has_path(entry)).cloned());
        if keys.len() >= limit || !page.has_more {
            break;
        }
    }
    call.bearer.retain_visible(&mut keys);
    if keys.is_empty() && depth == Depth::Folder {
        return Err(Refusal::Nothing);
    }
    Ok(keys)
}

/// Whether a Vault path can address this name. Other APIs can create names such as `a//b`, which none can.
fn has_path(entry: &str) -> bool {
    let name = entry.strip_suffix('/').unwrap_or(entry);
    name.split('/').all(paths::is_name)
}

/// The maximum number of keys in a detailed list. Each is a separately audited lookup.
const INFOS_MAX: usize = 1_000;
const CONCURRENT_LOOKUPS: usize = 32;

async fn infos(
    edge: &Edge,
    caller: &Caller,
    named: &SecretPath,
    keys: &[String],
) -> Result<Vec<Info>, Refusal> {
    if keys.len() > INFOS_MAX {
        return Err(invalid(format!(
            "the list has {} keys, but a detailed list returns at most {INFOS_MAX}: paginate with \
             `limit` and `after`",
            keys.len()
        )));
    }
    let mut infos = Vec::with_capacity(keys.len());
    for some in keys.chunks(CONCURRENT_LOOKUPS) {
        infos.extend(try_join_all(some.iter().map(|key| info(edge, caller, named, key))).await?);
    }
    Ok(infos)
}

async fn info(edge: &Edge, caller: &Caller, named: &SecretPath, key: &str) -> Result<Info, Refusal> {
    if key.ends_with('/') {
        return Ok(Info::Nothing {});
    }
    let name = SecretName::new(named.folder() + key).map_err(|error| Refusal::field("path", error))?;
    let name = named.store.secret(name);
    match edge.operations.look(caller, &name, edge.deadline()).await {
        Ok(seen) => Ok(Info::OfSecret(Metadata::from(&seen))),
        Err(OperationError::NotFound) => Ok(Info::Nothing {}),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_a_path_are_listed() {
        for name in ["a", "a/", "a/b", "..a/.b"] {
            assert!(has_path(name), "{name}");
        }
        for name in ["", "/", "a//b", "a/../b", "./", "a/b//"] {
            assert!(!has_path(name), "{name}");
        }
    }
}
