//! Requests for a few mounts. The filters are in the query string, which a node of release 0.4 ignores. So a response can
//! have more mounts than were selected, and callers must search it.

use conclave_client::{
    Client, ClientError, KeyedClient,
    store::Location,
    views::{MountDescription, MountList},
};
use conclave_proto::views::DEFAULT_ACCESSOR;
use serde_json::json;
use std::collections::BTreeSet;

/// Selects mounts by path or accessor.
#[derive(Clone, Default)]
pub struct MountQuery {
    paths: BTreeSet<String>,
    accessors: BTreeSet<String>,
}

impl MountQuery {
    /// Selects the mount of a location.
    pub(super) fn for_location(location: &Location) -> Self {
        match location.is_default() {
            true => Self::default().with_accessor(DEFAULT_ACCESSOR),
            false => Self::default().with_path(&location.to_string()),
        }
    }

    /// Adds the mount whose full path is a prefix of `path`.
    pub fn with_path(mut self, path: &str) -> Self {
        // A mount's path ends in a slash and has no empty segment, so the rest need not be in the URL.
        if let Some(last_slash) = path.find("//").or_else(|| path.rfind('/')) {
            self.paths.insert(path[..=last_slash].to_owned());
        }
        self
    }

    /// Adds the mount that has this accessor.
    pub fn with_accessor(mut self, accessor: &str) -> Self {
        self.accessors.insert(accessor.to_owned());
        self
    }

    /// Lists at least the selected mounts that the caller can see, in the order of [`Client::mounts`].
    pub async fn send(&self, client: &Client) -> Result<Vec<MountDescription>, ClientError> {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(self.paths.iter().map(|path| ("path", path)))
            .extend_pairs(self.accessors.iter().map(|accessor| ("accessor", accessor)))
            .finish();
        if query.is_empty() || query.len() > QUERY_BYTES_MAX {
            return client.mounts(None).await;
        }
        list(client, &query).await
    }

    /// Whether this query selects every mount that `other` does.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let has_path = |prefix: &String| self.paths.iter().any(|path| path.starts_with(prefix.as_str()));
        other.paths.iter().all(has_path) && other.accessors.is_subset(&self.accessors)
    }
}

/// Proxies limit the length of a URL.
const QUERY_BYTES_MAX: usize = 2_000;

/// Lists at least the auth methods that the caller can see, in all namespaces.
pub async fn auth_mounts(client: &Client) -> Result<Vec<MountDescription>, ClientError> {
    list(client, "auth_only=true").await
}

async fn list(client: &Client, query: &str) -> Result<Vec<MountDescription>, ClientError> {
    let (path, body) = (format!("/conclave/v1/mounts/list?{query}"), json!({}));
    let client = KeyedClient::of_cluster(client);
    let response = Box::pin(client.post(&path, &body)).await;
    let response = response.map_err(ClientError::of_reading)?;
    if !response.status.is_success() {
        return Err(response.native_error().of_reading());
    }
    Ok(response.read::<MountList>()?.mounts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_covers_the_mounts_above_its_paths() {
        let at = |path: &str| MountQuery::default().with_path(path);
        let query = at("eu/kv/app/db").with_path("team//a/b").with_accessor("kv_1");
        assert!(query.paths.iter().eq(["eu/kv/app/", "team/"]));
        assert!(query.covers(&at("eu/kv/")) && query.covers(&at("team/db").with_accessor("kv_1")));
        assert!(!query.covers(&at("eu/kv2/")) && !query.covers(&at("team/a/")));
        assert!(!query.covers(&at("team/").with_accessor("kv_2")));
    }
}
