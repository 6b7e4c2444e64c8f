//! Finds mounts with `mounts/list`. The filters are in the query string, which a node of release 0.4 ignores. So a response
//! can have more mounts than were selected, and callers must search it.

use crate::{
    kinds::{AuthKind, EngineKind},
    store::Location,
    views::{DEFAULT_ACCESSOR, MountDescription},
};
use std::collections::BTreeSet;

const ROUTE: &str = "mounts/list";
/// The most paths and accessors that a node accepts in one request.
const NAMES_MAX: usize = 16;
/// Proxies limit the length of a URL.
const QUERY_BYTES_MAX: usize = 2_000;

/// Selects mounts by path or accessor.
#[derive(Clone, Default)]
pub struct MountQuery {
    paths: BTreeSet<String>,
    accessors: BTreeSet<String>,
}

impl MountQuery {
    /// The route that lists the auth methods.
    pub const AUTH_METHODS_ROUTE: &str = "mounts/list?auth_only=true";

    /// The route that lists the auth methods, and the secrets engines of the selected kinds.
    pub fn route_for_kinds(is_selected: fn(EngineKind) -> bool) -> String {
        Self::route_for_types(is_selected, |_| true)
    }

    /// The route that lists the secrets engines and auth methods of the selected kinds, and mounts of unknown types.
    pub fn route_for_types(has_engine: fn(EngineKind) -> bool, has_method: fn(AuthKind) -> bool) -> String {
        let engines = EngineKind::all().map(|kind| (kind.name(), has_engine(kind)));
        let methods = AuthKind::all().map(|kind| (kind.name(), has_method(kind)));
        let types = engines.chain(methods);
        // An engine and a method can have the same name.
        let other_types = types
            .clone()
            .filter(|(name, _)| !types.clone().any(|kind| kind == (*name, true)));
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(other_types.map(|(name, _)| ("without_type", name)))
            .finish();
        format!("{ROUTE}?{query}")
    }

    /// Selects the mount of a location.
    pub fn for_location(location: &Location) -> Self {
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

    /// The route that lists the selected mounts. It lists all if none or too many are selected.
    pub fn route(&self) -> String {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(self.paths.iter().map(|path| ("path", path)))
            .extend_pairs(self.accessors.iter().map(|accessor| ("accessor", accessor)))
            .finish();
        let name_count = self.paths.len() + self.accessors.len();
        match (1..=NAMES_MAX).contains(&name_count) && query.len() <= QUERY_BYTES_MAX {
            true => format!("{ROUTE}?{query}"),
            false => ROUTE.to_owned(),
        }
    }

    /// Whether this query selects every mount that `other` does.
    pub fn covers(&self, other: &Self) -> bool {
        let has_path = |prefix: &String| self.paths.iter().any(|path| path.starts_with(prefix.as_str()));
        other.paths.iter().all(has_path) && other.accessors.is_subset(&self.accessors)
    }
}

/// Gives the selected mount its own namespace and path, because a caller's `mount` can start with namespaces. A path without a
/// mount gets the deepest namespace of `mounts` that contains it.
pub fn split_namespace(location: Location, mounts: &[MountDescription]) -> Location {
    let path = location.to_string();
    let mut locations = mounts
        .iter()
        .map(|mount| Location::new(Some(&mount.namespace), Some(&mount.path)));
    if let Some(mount_location) = locations.find(|other| other.to_string() == path) {
        return mount_location;
    }
    let namespace_bytes = location.namespace.as_ref().map_or(0, String::len);
    mounts
        .iter()
        .filter(|mount| mount.namespace.len() > namespace_bytes)
        .filter_map(|mount| {
            let mount_path = path.strip_prefix(mount.namespace.as_str())?.strip_prefix('/')?;
            Some((mount.namespace.as_str(), mount_path))
        })
        .filter(|(_, mount_path)| !mount_path.is_empty())
        .max_by_key(|(namespace, _)| namespace.len())
        .map_or(location, |(namespace, mount_path)| {
            Location::new(Some(namespace), Some(mount_path))
        })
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

    #[test]
    fn a_query_beyond_the_limits_lists_all_mounts() {
        let paths = (0..NAMES_MAX).map(|number| format!("kv{number}/"));
        let query = paths.fold(MountQuery::default(), |query, path| query.with_path(&path));
        assert!(query.route().starts_with("mounts/list?path=kv0%2F&"));
        assert_eq!(query.with_accessor("kv_1").route(), ROUTE);
        let long_accessor = "a".repeat(QUERY_BYTES_MAX);
        assert_eq!(MountQuery::default().with_accessor(&long_accessor).route(), ROUTE);
    }
}
