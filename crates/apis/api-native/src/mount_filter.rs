//! The filters of `mounts/list`, which find mounts without visiting the others. They are in the query string, because an
//! older node rejects a body with an unknown field.

use super::{
    call::{Call, query_flag},
    errors::NativeError,
    views::retain_usable,
};
use conclave_api::{query::Query, token_auth::MountPrefixes};
use conclave_identity::PreconditionGranularity;
use conclave_proto::{messages::ErrorCode, views::DEFAULT_ACCESSOR};
use conclave_service::{
    mounts::{Engine, LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_types::{
    grants::Grants,
    name::{StoreName, StorePath},
};
use hyper::Uri;
use std::sync::Arc;

/// The most paths and accessors in one request.
const NAMES_MAX: usize = 16;
/// The number of a namespace's mounts that are examined before a search that may visit many.
const FIRST_MOUNTS: usize = 64;

/// A selection of the mounts at or below a namespace. It may include mounts that the caller cannot use.
pub(super) enum MountFilter {
    All,
    /// The mounts that contain one of the paths, or have one of the accessors.
    Named {
        paths: Vec<String>,
        accessors: Vec<String>,
    },
    AuthMethods,
    WithoutTypes(Vec<String>),
    /// Mounts of the namespace's descendants, with at least one usable mount of each that has any.
    Descendants,
    /// One built-in mount of each descendant.
    OnePerDescendant,
}

impl MountFilter {
    pub(super) fn parse(uri: &Uri) -> Result<Self, NativeError> {
        let query = Query::parse(uri.query().unwrap_or_default());
        let values = |name: &'static str| query.values(name).map(str::to_owned).collect::<Vec<_>>();
        let (paths, accessors, types) = (values("path"), values("accessor"), values("without_type"));
        let invalid =
            |reason: &str| NativeError::new(ErrorCode::InvalidRequest, format!("invalid request: {reason}"));
        let name_count = paths.len() + accessors.len();
        match (name_count, query_flag(uri, "auth_only")?, types.is_empty()) {
            (0, false, true) => Ok(Self::All),
            (0, true, true) => Ok(Self::AuthMethods),
            (0, false, false) => Ok(Self::WithoutTypes(types)),
            (1..=NAMES_MAX, false, true) => Ok(Self::Named { paths, accessors }),
            (_, false, true) => Err(invalid(&format!(
                "at most {NAMES_MAX} paths and accessors are allowed"
            ))),
            _ => Err(invalid(
                "auth_only and without_type cannot be combined with another filter",
            )),
        }
    }

    /// A filter that selects at least the mounts that these grants reach into, to use instead of this one together with
    /// [`Self::may_select_kv_mount`]. `None` if it would not be narrower.
    pub(super) fn for_grants(&self, grants: &Grants) -> Option<Self> {
        if matches!(self, Self::Named { .. }) {
            return None;
        }
        let stores = grants.named_stores()?;
        Some(Self::Named {
            paths: Vec::new(),
            accessors: stores.iter().map(|store| accessor_of(store).to_owned()).collect(),
        })
    }

    /// Whether this selects a KV mount at or below `top`. It does not check paths and accessors.
    pub(super) fn may_select_kv_mount(&self, top: &Namespace, mount: &LocatedMount) -> bool {
        match self {
            Self::All | Self::Named { .. } => true,
            Self::AuthMethods | Self::OnePerDescendant => false,
            Self::WithoutTypes(types) => !types.iter().any(|name| name == mount.mount.engine.name()),
            Self::Descendants => mount.namespace.path != top.path,
        }
    }

    /// The selected mounts at or below `top`, ordered by namespace and path. With a token's `prefixes`, mounts that it cannot
    /// use may be left out.
    pub(super) async fn select(
        &self,
        call: &Call,
        top: &Namespace,
        prefixes: Option<&MountPrefixes>,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        let (app, deadline) = (&call.app, call.app.deadline());
        let mut mounts = Vec::new();
        if !matches!(self, Self::Descendants | Self::OnePerDescendant) {
            mounts = self.select_in(call, top, prefixes).await?;
        }
        if !matches!(self, Self::Named { accessors, .. } if accessors.is_empty()) {
            for namespace in app.mounts.namespaces(top, deadline).await? {
                mounts.extend(self.select_in(call, &namespace, prefixes).await?);
            }
        }
        if let Self::Named { paths, .. } = self {
            // Mounts and namespaces do not overlap, so at most one mount contains a path.
            for path in paths {
                let granularity = PreconditionGranularity::Namespaces;
                let resolution = app
                    .mounts
                    .find_local(top.path.as_str(), path, granularity, deadline)
                    .await?;
                mounts.extend(resolution.and_then(|resolution| resolution.mounted));
            }
            mounts.sort_by(|a, b| (&a.namespace.path, &a.path).cmp(&(&b.namespace.path, &b.path)));
            mounts.dedup_by(|a, b| a.namespace.path == b.namespace.path && a.path == b.path);
        }
        Ok(mounts)
    }

    /// The selected mounts of one namespace, except those that are selected by path.
    async fn select_in(
        &self,
        call: &Call,
        namespace: &Namespace,
        prefixes: Option<&MountPrefixes>,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        let (mounts, deadline) = (&call.app.mounts, call.app.deadline());
        match self {
            Self::All | Self::Descendants => {
                if matches!(self, Self::Descendants) {
                    let mut first = first_mounts(call, namespace, prefixes).await?;
                    if first.len() < FIRST_MOUNTS {
                        return Ok(first);
                    }
                    retain_usable(call, &mut first).await?;
                    if !first.is_empty() {
                        return Ok(first);
                    }
                }
                let paths = paths_in(namespace, prefixes);
                mounts.overlapping(namespace, paths, deadline).await
            }
            Self::Named { accessors, .. } if accessors.is_empty() => Ok(Vec::new()),
            Self::Named { accessors, .. } => {
                let by_accessor = mounts.by_accessor(namespace, deadline).await?;
                Ok(accessors
                    .iter()
                    .filter_map(|accessor| by_accessor.get(accessor).cloned())
                    .collect())
            }
            Self::AuthMethods => {
                // Only its path shows whether a mount of an unsupported type is an auth method.
                let is_match = |engine: Engine| engine.is_login() || engine == Engine::Unsupported;
                let mut methods = of_type(call, namespace, prefixes, is_match).await?;
                methods.retain(|mount| mount.path.starts_with("auth/"));
                Ok(methods)
            }
            Self::WithoutTypes(types) => {
                let is_match = |engine: Engine| !types.iter().any(|name| name == engine.name());
                of_type(call, namespace, prefixes, is_match).await
            }
            Self::OnePerDescendant => {
                let is_match = |engine: Engine| engine == Engine::System;
                mounts.of_type(namespace, is_match, deadline).await
            }
        }
    }
}

/// The paths of a namespace that a token's `prefixes` reach. Without them, the whole namespace.
fn paths_in(namespace: &Namespace, prefixes: Option<&MountPrefixes>) -> Vec<String> {
    match prefixes {
        Some(prefixes) => prefixes(&namespace.path),
        None => vec![String::new()],
    }
}

/// The first `limit` KV mounts of these namespaces that a token's `prefixes` reach.
pub(super) async fn first_kv_mounts(
    call: &Call,
    namespaces: &[Namespace],
    prefixes: Option<&MountPrefixes>,
    limit: usize,
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let (app, deadline) = (&call.app, call.app.deadline());
    let mut mounts = Vec::new();
    for namespace in namespaces {
        let remaining = limit - mounts.len();
        if remaining == 0 {
            break;
        }
        let paths = paths_in(namespace, prefixes);
        let search = app
            .mounts
            .first_overlapping(namespace, paths, is_kv, remaining, deadline);
        mounts.extend(search.await?);
    }
    Ok(mounts)
}

pub(super) fn is_kv(mount: &LocatedMount) -> bool {
    mount.mount.engine.is_readable()
}

/// The first [`FIRST_MOUNTS`] mounts of a namespace that a token's `prefixes` reach.
async fn first_mounts(
    call: &Call,
    namespace: &Namespace,
    prefixes: Option<&MountPrefixes>,
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let (mounts, paths) = (&call.app.mounts, paths_in(namespace, prefixes));
    let is_match = |_: &LocatedMount| true;
    let search = mounts.first_overlapping(namespace, paths, is_match, FIRST_MOUNTS, call.app.deadline());
    search.await
}

/// The mounts of a namespace whose type `is_match` selects. If a token's `prefixes` reach few mounts, it visits only those.
async fn of_type(
    call: &Call,
    namespace: &Namespace,
    prefixes: Option<&MountPrefixes>,
    is_match: impl Fn(Engine) -> bool,
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    if prefixes.is_some() {
        let mut mounts = first_mounts(call, namespace, prefixes).await?;
        if mounts.len() < FIRST_MOUNTS {
            mounts.retain(|mount| is_match(mount.mount.engine));
            return Ok(mounts);
        }
    }
    call.app
        .mounts
        .of_type(namespace, is_match, call.app.deadline())
        .await
}

/// The accessor of the mount that has this store, if any does.
pub(super) fn accessor_of(store: &StorePath) -> &str {
    if store.namespace.as_str().is_empty() && store.store.as_str() == StoreName::SETEC {
        DEFAULT_ACCESSOR
    } else {
        store.store.as_str()
    }
}
