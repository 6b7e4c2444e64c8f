//! Divides a namespace's mounts by what the caller may see in them, so that a search need not ask each one.
//!
//! A mount is *open* if the caller's policies hide nothing there that the search concerns. An index can then stand in for its
//! own routes without revealing anything new. The others are *restricted*, and must be asked whatever they contain.

use crate::call::Call;
use conclave_proto::kinds::{AuthKind, EngineKind};
use conclave_service::{
    mounts::{Engine, LocatedMount, MountMap, Namespace},
    operations::OperationError,
};
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use conclave_vault_policy::Acl;
use std::{
    collections::HashSet,
    sync::{Arc, Weak},
};
use tokio::task::yield_now;

/// A division that checked more mounts than this is cached.
const UNCACHED_MOUNTS_MAX: usize = 64;
const CACHE_BYTES_MAX: usize = 16 << 20;
/// Estimated memory for one checked mount.
const MOUNT_BYTES: usize = 64;

/// The mounts that a kind of search concerns, and what it needs of the caller.
pub struct MountScope {
    /// Tells it from other scopes.
    pub name: &'static str,
    /// `auth/`, or empty for secrets engines.
    pub directory: &'static str,
    pub has_engine: fn(Engine) -> bool,
    /// Takes a mount's namespace and path, and its kind if it is an auth method. It may depend only on the caller's ACL.
    pub is_open: fn(&Call, &NamespacePath, &str, Option<AuthKind>) -> bool,
}

/// The mounts of a scope in one namespace.
pub struct MountAccess {
    scope: &'static MountScope,
    pub namespace: Namespace,
    pub(crate) by_accessor: Arc<MountMap>,
    division: Arc<Division>,
}

#[derive(Default)]
struct Division {
    /// Whether the mounts that no rule names are open.
    is_open_by_default: bool,
    /// The accessors of the mounts that differ from that.
    exceptions: HashSet<String>,
    /// Without those that the caller may not know of.
    restricted: Vec<Arc<LocatedMount>>,
}

/// By the scope's name, the namespace, the ACL's address and `sees_all_mounts`.
struct DivisionCache(BoundedCache<(&'static str, NamespacePath, usize, bool), CachedDivision>);

#[derive(Clone)]
struct CachedDivision {
    /// Keeps another ACL from getting the same address.
    _acl: Option<Weak<Acl>>,
    mounts: Weak<MountMap>,
    division: Arc<Division>,
}

impl Default for DivisionCache {
    fn default() -> Self {
        Self(BoundedCache::new(CACHE_BYTES_MAX))
    }
}

impl MountAccess {
    /// Without `sees_all_mounts`, it omits the mounts in which the caller has no permission.
    pub async fn new(
        call: &Call,
        namespace: &Namespace,
        scope: &'static MountScope,
        sees_all_mounts: bool,
    ) -> Result<Self, OperationError> {
        let (mounts, acl) = (&call.app.mounts, call.bearer.shared_acl());
        let cache = call.app.mount_states.get::<DivisionCache>(&call.address.mounted);
        let acl_address = acl.map_or(0, |acl| Arc::as_ptr(acl).addr());
        let key = (scope.name, namespace.path.clone(), acl_address, sees_all_mounts);
        loop {
            let by_accessor = mounts.by_accessor(namespace, call.deadline()).await?;
            let version = Arc::downgrade(&by_accessor);
            let division = match cache.0.get(&key).filter(|cached| cached.mounts.ptr_eq(&version)) {
                Some(cached) => cached.division,
                None => {
                    let (is_open_by_default, candidates) =
                        scope.candidates(call, namespace, sees_all_mounts).await?;
                    // The candidates must be of the same table, or an unchecked mount would count as open.
                    if !Arc::ptr_eq(
                        &by_accessor,
                        &mounts.by_accessor(namespace, call.deadline()).await?,
                    ) {
                        continue;
                    }
                    let division = scope.divide(call, is_open_by_default, &candidates, sees_all_mounts);
                    let division = Arc::new(division.await);
                    if candidates.len() > UNCACHED_MOUNTS_MAX {
                        let cached = CachedDivision {
                            _acl: acl.map(Arc::downgrade),
                            mounts: version,
                            division: division.clone(),
                        };
                        let mount_count = division.exceptions.len() + division.restricted.len();
                        cache.0.insert(key, cached, mount_count * MOUNT_BYTES);
                    }
                    division
                }
            };
            return Ok(Self {
                scope,
                namespace: namespace.clone(),
                by_accessor,
                division,
            });
        }
    }

    /// One for the request's namespace, and one for each below it. Only `audit` and `operate` show all their mounts.
    pub async fn in_each_namespace(
        call: &Call,
        scope: &'static MountScope,
    ) -> Result<Vec<Self>, OperationError> {
        let (top, mut all) = (&call.address.namespace, Vec::new());
        let descendants = call.app.mounts.namespaces(top, call.deadline()).await?;
        for namespace in [top].into_iter().chain(&descendants) {
            all.push(Self::new(call, namespace, scope, call.bearer.may_audit_or_operate()).await?);
        }
        Ok(all)
    }

    /// The mount with this accessor, if it is open.
    pub fn open_mount(&self, accessor: &str) -> Option<&Arc<LocatedMount>> {
        let is_open = self.division.is_open_by_default != self.division.exceptions.contains(accessor);
        let mount = self.by_accessor.get(accessor);
        mount.filter(|mount| is_open && self.scope.contains(mount))
    }

    /// The open mounts of the types that `is_match` selects, in path order.
    pub async fn open_mounts(
        &self,
        call: &Call,
        is_match: impl Fn(Engine) -> bool,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        let is_match = |engine: Engine| self.may_have_open_mounts() && is_match(engine);
        let mounts = call
            .app
            .mounts
            .of_type(&self.namespace, is_match, call.deadline());
        let mut mounts = mounts.await?;
        mounts.retain(|mount| self.open_mount(&mount.mount.accessor).is_some());
        Ok(mounts)
    }

    pub fn may_have_open_mounts(&self) -> bool {
        self.division.is_open_by_default || !self.division.exceptions.is_empty()
    }

    pub(crate) fn has_engine(&self, engine: Engine) -> bool {
        (self.scope.has_engine)(engine)
    }

    /// These mounts and the restricted ones, in path order.
    pub fn with_restricted(
        &self,
        mounts: impl IntoIterator<Item = Arc<LocatedMount>>,
    ) -> Vec<Arc<LocatedMount>> {
        let mut mounts = Vec::from_iter(mounts.into_iter().chain(self.division.restricted.iter().cloned()));
        mounts.sort_by(|mount, other| mount.path.cmp(&other.path));
        mounts.dedup_by(|mount, other| mount.path == other.path);
        mounts
    }
}

impl MountScope {
    fn contains(&self, mount: &LocatedMount) -> bool {
        (self.has_engine)(mount.mount.engine) && mount.path.starts_with("auth/") != self.directory.is_empty()
    }

    /// Whether mounts are open by default, and at least those that may differ from that or be restricted.
    async fn candidates(
        &self,
        call: &Call,
        namespace: &Namespace,
        sees_all_mounts: bool,
    ) -> Result<(bool, Vec<Arc<LocatedMount>>), OperationError> {
        let (mounts, directory, deadline) = (&call.app.mounts, self.directory, call.deadline());
        // No rule names this path.
        let is_open_by_default = (self.is_open)(call, &namespace.path, &format!("{directory}\0/"), None);
        let prefixes = match call.bearer.acl() {
            None => Vec::new(),
            Some(acl) if is_open_by_default => acl.named_mounts(&namespace.path, directory),
            Some(_) if sees_all_mounts => vec![directory.to_owned()],
            Some(acl) => acl.mount_prefixes(&namespace.path),
        };
        let prefixes = prefixes
            .into_iter()
            .filter_map(|prefix| match directory.starts_with(&prefix) {
                true => Some(directory.to_owned()),
                false => prefix.starts_with(directory).then_some(prefix),
            });
        let mut candidates = mounts
            .overlapping(namespace, prefixes.collect(), deadline)
            .await?;
        let is_unsupported = |engine: Engine| engine == Engine::Unsupported;
        candidates.extend(mounts.of_type(namespace, is_unsupported, deadline).await?);
        Ok((is_open_by_default, candidates))
    }

    async fn divide(
        &self,
        call: &Call,
        is_open_by_default: bool,
        candidates: &[Arc<LocatedMount>],
        sees_all_mounts: bool,
    ) -> Division {
        let mut division = Division {
            is_open_by_default,
            ..Division::default()
        };
        for (index, mount) in candidates.iter().filter(|mount| self.contains(mount)).enumerate() {
            let (namespace, engine) = (&mount.namespace.path, mount.mount.engine);
            let is_visible = sees_all_mounts || call.bearer.has_capability_in(namespace, &mount.path);
            let is_open = is_visible
                && engine != Engine::Unsupported
                && (self.is_open)(call, namespace, &mount.path, auth_kind(engine));
            if is_open != is_open_by_default {
                division.exceptions.insert(mount.mount.accessor.clone());
            }
            if is_visible && !is_open {
                division.restricted.push(mount.clone());
            }
            if (index + 1) % UNCACHED_MOUNTS_MAX == 0 {
                yield_now().await;
            }
        }
        division
    }
}

/// The kind of an auth method that this version knows.
pub fn auth_kind(engine: Engine) -> Option<AuthKind> {
    AuthKind::parse(engine.name()).filter(|_| engine.is_login())
}

/// The kind of a secrets engine that this version knows.
pub fn engine_kind(engine: Engine) -> Option<EngineKind> {
    EngineKind::parse(engine.name()).filter(|_| !engine.is_login())
}
