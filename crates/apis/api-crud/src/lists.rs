//! Handlers that list secret names by prefix and search them by substring.

use super::{
    HandlerResult,
    caller::Call,
    errors::CrudError,
    fields::CrudQuery,
    location::name_in_store,
    secrets::ok,
    uri::{Provider, SecretUri},
};
use conclave_service::operations::{PageQuery, SearchQuery};
use serde_json::json;

pub(super) async fn list(call: Call, query: CrudQuery) -> HandlerResult {
    list_page(&call, &query, String::new()).await
}

pub(super) async fn search(call: Call, query: CrudQuery) -> HandlerResult {
    let piece = query.text("q")?.filter(|piece| !piece.is_empty());
    let piece = piece.ok_or_else(|| CrudError::field("q", "is required"))?;
    list_page(&call, &query, piece.to_owned()).await
}

/// Responds with one page of URIs. The `after` parameter is the last URI of the previous page.
async fn list_page(call: &Call, query: &CrudQuery, piece: String) -> HandlerResult {
    let (uri, prefix) = parse_prefix(query.text(PREFIX)?.unwrap_or_default())?;
    let max_limit = call.app.crud.list_limit;
    let limit = query.number("limit")?.unwrap_or(max_limit);
    if limit == 0 || limit > max_limit {
        return Err(CrudError::field(
            "limit",
            format!("must be from 1 to {max_limit}"),
        ));
    }
    let after = match query.text("after")? {
        None | Some("") => String::new(),
        Some(after) => name_in_store(&SecretUri::parse(after)?),
    };
    let (caller, store) = call.authorize_listing(&uri).await?;
    // A decision covers this directory only: neither names that merely start like it, nor its subdirectories.
    let is_directory = prefix.is_empty() || prefix.ends_with('/');
    let prefix = match call.app.crud.decision_point {
        Some(_) if !is_directory => prefix + "/",
        _ => prefix,
    };
    let search = SearchQuery {
        prefix,
        piece,
        after,
        limit: limit as usize,
    };
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let page_query = match call.app.crud.decision_point {
        Some(_) => PageQuery::SearchInFolder(search),
        None => PageQuery::Search(search),
    };
    let page = operations
        .list_page(&caller, &store, page_query, deadline)
        .await?;
    let to_uri = |name: &String| match uri.provider {
        Provider::Yaml => format!("yaml://{name}"),
        Provider::Objects { .. } => uri.with_path(name).to_string(),
    };
    let uris: Vec<String> = page.entries.iter().map(to_uri).collect();
    ok(json!({ "uris": uris, "has_more": page.has_more }))
}

const PREFIX: &str = "prefix";
/// The mount that is listed if the prefix is not a URI.
const DEFAULT_PREFIX: &str = "openbao+kv2://secret/";
const YAML: &str = "yaml://";

/// Splits the `prefix` parameter into the URI to authorize and the name prefix. It may end in the middle of a
/// path segment.
fn parse_prefix(text: &str) -> Result<(SecretUri, String), CrudError> {
    let uri_text = if text.contains("://") {
        text.to_owned()
    } else {
        format!("{DEFAULT_PREFIX}{}", text.trim_start_matches('/'))
    };
    if uri_text == YAML {
        return Ok((SecretUri::yaml_root(), String::new()));
    }
    let uri = SecretUri::parse(&uri_text)?;
    if uri.fragment.is_some() || uri.version.is_some() {
        let reason = "must not name a field or a version";
        return Err(CrudError::field(PREFIX, reason));
    }
    let mut prefix = name_in_store(&uri);
    if uri_text.ends_with('/') && !prefix.is_empty() {
        prefix.push('/');
    }
    Ok((uri, prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_a_path_or_a_uri() {
        let read = |text: &str| {
            let (uri, prefix) = parse_prefix(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
            (uri.to_string(), prefix)
        };
        for (text, uri, prefix) in [
            ("", "openbao+kv2://secret", ""),
            ("app/", "openbao+kv2://secret/app", "app/"),
            ("/app/ap", "openbao+kv2://secret/app/ap", "app/ap"),
            ("hashicorp://kv/a", "hashicorp://kv/a", "a"),
            ("yaml://", "yaml://", ""),
            ("yaml://app/", "yaml://app", "app/"),
        ] {
            assert_eq!(read(text), (uri.to_owned(), prefix.to_owned()), "{text}");
        }
        for climbing in ["../", "app/../..", "a%2fb", "a//", "openbao://secret/a#b", "a*"] {
            assert!(parse_prefix(climbing).is_err(), "{climbing}");
        }
    }
}
