//! Selects the auth mounts that a search for roles must ask, without asking each one.
//!
//! These are the mounts with a match, and those in which the caller's policies may hide something. So whether a mount is
//! selected reveals nothing that the caller could not list or read there.

use super::{RoleListing, role_listing::MountSearch};
use crate::{
    call::Call,
    envelope,
    errors::VaultError,
    listing,
    policies::visibility::{may, name_ranges, role_directory},
    query,
    routes::{RouteOptions, RouteSpec},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::FolderSet;
use conclave_cluster::model::Action;
use conclave_proto::{kinds::AuthKind, tasks::people::Application};
use conclave_service::{
    mounts::{Engine, LocatedMount, MountMap},
    operations::OperationError,
};
use conclave_vault_policy::Operation;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

const AUTH: &str = "auth/";

/// What a search needs of the caller in a mount.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    List,
    ListAndRead,
}

/// The roles that a search selects in the mounts of one type.
#[derive(Clone, Copy)]
pub(crate) enum RoleSelection<'a> {
    /// At least those that may give this policy.
    Policy(&'a str),
    /// The first `limit` that `is_match` accepts, among those whose cursor follows `after` and starts with `prefix`. A cursor is
    /// the name, a space and the path. `is_match` takes the mount's accessor, the name and the path.
    Names {
        prefix: &'a str,
        after: &'a str,
        limit: usize,
        is_match: &'a (dyn Fn(&str, &str, &str) -> bool + Sync),
    },
}

/// The auth mounts of the call's namespace, divided by the caller's permissions.
struct MountAccess<'a> {
    call: &'a Call,
    by_accessor: Arc<MountMap>,
    /// By accessor, those that must be asked whatever they contain.
    restricted: BTreeMap<String, Arc<LocatedMount>>,
    /// The accessors of those in which nothing is hidden. `None` stands for all that are not restricted.
    open: Option<HashSet<String>>,
}

impl<'a> MountAccess<'a> {
    /// Without `includes_unusable`, it omits the mounts in which the caller has no permission.
    async fn new(call: &'a Call, need: Need, includes_unusable: bool) -> Result<Self, OperationError> {
        // It stands for the mounts that no rule names.
        const ANY_DIRECTORY: &str = "auth/\0/role/";
        let (mounts, namespace, deadline) = (&call.app.mounts, &call.address.namespace, call.deadline());
        let is_open = |directory: &str| {
            may(call, Operation::List, directory)
                && (need == Need::List || name_ranges(call, directory).is_none())
        };
        let is_open_by_default = is_open(ANY_DIRECTORY);
        let prefixes = match call.bearer.acl() {
            None => Vec::new(),
            Some(acl) if is_open_by_default => acl.named_auth_mounts(&namespace.path),
            Some(_) if includes_unusable => vec![AUTH.to_owned()],
            Some(acl) => acl.mount_prefixes(&namespace.path),
        };
        let prefixes = prefixes
            .into_iter()
            .filter_map(|prefix| match AUTH.starts_with(&prefix) {
                true => Some(AUTH.to_owned()),
                false => prefix.starts_with(AUTH).then_some(prefix),
            });
        let mut candidates = mounts
            .overlapping(namespace, prefixes.collect(), deadline)
            .await?;
        candidates.extend(
            mounts
                .of_type(namespace, |engine| !has_roles(call, engine), deadline)
                .await?,
        );
        let (mut restricted, mut open) = (BTreeMap::new(), HashSet::new());
        for mount in candidates
            .into_iter()
            .filter(|mount| mount.path.starts_with(AUTH))
        {
            let (engine, accessor) = (mount.mount.engine, mount.mount.accessor.clone());
            // Mappings have several directories.
            let has_mappings = AuthKind::parse(engine.name()).is_some_and(AuthKind::has_mappings);
            let is_visible = includes_unusable || call.bearer.has_capability_below(&mount.path);
            if is_visible
                && engine != Engine::Unsupported
                && !has_mappings
                && is_open(&role_directory(&mount).1)
            {
                open.insert(accessor);
            } else {
                restricted.insert(accessor, mount);
            }
        }
        Ok(Self {
            call,
            by_accessor: mounts.by_accessor(namespace, deadline).await?,
            restricted,
            open: Some(open).filter(|_| !is_open_by_default),
        })
    }

    fn is_open(&self, accessor: &str) -> bool {
        !self.restricted.contains_key(accessor)
            && self.open.as_ref().is_none_or(|open| open.contains(accessor))
    }

    /// The selected roles in the open mounts of the types that `has_kind` accepts, each with its mount.
    async fn search(
        &self,
        has_kind: impl Fn(AuthKind) -> bool,
        selection: RoleSelection<'_>,
    ) -> Result<Vec<(String, Arc<LocatedMount>)>, OperationError> {
        let (call, mut roles) = (self.call, Vec::new());
        if self.open.as_ref().is_some_and(HashSet::is_empty) {
            return Ok(roles);
        }
        for backend in call.address.backends.0 {
            let engine = backend.engine;
            let list = backend.auth.and_then(|method| method.roles);
            let Some(list) = list.filter(|_| AuthKind::parse(engine.name()).is_some_and(&has_kind)) else {
                continue;
            };
            let by_accessor = self.by_accessor.clone();
            let labels = move || {
                let mounts = by_accessor
                    .iter()
                    .filter(|(_, mount)| mount.mount.engine == engine);
                mounts
                    .map(|(accessor, mount)| (accessor.clone(), role_directory(mount).1))
                    .collect()
            };
            let folders = FolderSet {
                name: engine.name(),
                version: self.by_accessor.clone(),
                labels: Arc::new(labels),
            };
            let search = MountSearch {
                folders: &folders,
                selection,
            };
            let listing = RoleListing {
                all_mounts: Some(search),
                ..RoleListing::new(&call.app, call.namespace_path(), "")
            };
            for role in list(listing).await?.picked {
                let (accessor, name) = role.name.split_once('/').unwrap_or_default();
                let mount = self.by_accessor.get(accessor).filter(|_| self.is_open(accessor));
                roles.extend(mount.map(|mount| (name.to_owned(), mount.clone())));
            }
        }
        Ok(roles)
    }

    /// The restricted mounts and those of `roles`, in path order.
    fn select(self, roles: Vec<(String, Arc<LocatedMount>)>) -> Vec<Arc<LocatedMount>> {
        let mounts = roles.into_iter().map(|(_, mount)| mount);
        let mut mounts = Vec::from_iter(mounts.chain(self.restricted.into_values()));
        mounts.sort_by(|mount, other| mount.path.cmp(&other.path));
        mounts.dedup_by(|mount, other| mount.path == other.path);
        mounts
    }
}

/// Whether this node can list the roles of a type, or it has none because it is a secrets engine.
fn has_roles(call: &Call, engine: Engine) -> bool {
    let method = call.address.backends.for_engine(engine).auth;
    engine != Engine::Unsupported && method.is_none_or(|method| method.roles.is_some())
}

/// The auth mounts, in path order, that may give a policy or have a role that the caller may not read. Without
/// `includes_unusable`, those in which the caller has no permission may be left out.
pub async fn mounts_with_policy(
    call: &Call,
    policy: &str,
    includes_unusable: bool,
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    // A method with mappings gives it even without a record.
    if policy == "default" {
        return call
            .app
            .mounts
            .auth_mounts(&call.address.namespace, call.deadline())
            .await;
    }
    let access = MountAccess::new(call, Need::ListAndRead, includes_unusable).await?;
    let roles = access.search(|_| true, RoleSelection::Policy(policy)).await?;
    Ok(access.select(roles))
}

pub(crate) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The auth methods that a search for applications' roles must ask.");
    let spec = spec
        .read(Action::List, read)
        .with_options(RouteOptions::ANY_TOKEN);
    ("/sys/internal/ui/role-mounts", spec)
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let parameter = |name: &str| query::parameter(call.query(), name).unwrap_or_default();
    let (text, after) = (parameter("search").to_lowercase(), parameter("after"));
    let is_exact = query::flag_parameter(call.query(), "exact")?;
    let limit = listing::limit(&call)?.unwrap_or(usize::MAX);
    call.audit_lookup("the auth methods that have a role").await?;
    // This route spends no use of a token.
    if call
        .bearer
        .token
        .as_ref()
        .is_some_and(|token| token.uses_left.is_some())
    {
        return Ok(envelope::ok(&call.caller, &json!({ "mounts": null })));
    }
    let sees_all_mounts = may(&call, Operation::Read, "sys/auth");
    let need = if is_exact { Need::ListAndRead } else { Need::List };
    let access = MountAccess::new(&call, need, sees_all_mounts).await?;
    let prefix = match text.rsplit_once('/') {
        Some((_, name)) => format!("{name} "),
        None if is_exact => format!("{text} "),
        None => String::new(),
    };
    let is_match = |accessor: &str, name: &str, path: &str| {
        let has_text = match text.contains('/') {
            true => path.to_lowercase() == text,
            false => name.contains(&text),
        };
        has_text && access.is_open(accessor)
    };
    let selection = RoleSelection::Names {
        prefix: &prefix,
        after: &after,
        limit,
        is_match: &is_match,
    };
    let mut roles = access
        .search(|kind| kind.traits().has_applications, selection)
        .await?;
    let cursor =
        |(name, mount): &(String, Arc<LocatedMount>)| format!("{name} {}{name}", role_directory(mount).1);
    roles.sort_by_cached_key(cursor);
    roles.truncate(limit);
    let last_cursor = roles.get(limit - 1).map(cursor);
    let mut mounts = access.select(roles);
    mounts.retain(|mount| {
        let is_for_applications = Application::directory(&mount.path, mount.mount.engine.name()).is_some();
        (is_for_applications || mount.mount.engine == Engine::Unsupported)
            && (sees_all_mounts || call.bearer.has_capability_below(&mount.path))
    });
    let describe = |mount: &Arc<LocatedMount>| {
        let (path, mount) = (&mount.path, &mount.mount);
        json!({ "path": path, "type": mount.type_name(), "accessor": mount.accessor })
    };
    let mounts: Vec<Value> = mounts.iter().map(describe).collect();
    let result = json!({ "mounts": mounts, "last": last_cursor, "sees_all_mounts": sees_all_mounts });
    Ok(envelope::ok(&call.caller, &result))
}
