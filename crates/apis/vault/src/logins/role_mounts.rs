//! Selects the auth mounts that a search for roles must ask: the open ones with a match, and the restricted ones.
//!
//! So whether a mount is selected reveals nothing that the caller could not list or read there.

use super::{RoleListing, people_mounts, role_listing::MountSearch};
use crate::{
    call::Call,
    envelope,
    errors::VaultError,
    listing,
    mount_access::{MountAccess, MountScope, auth_kind},
    policies::visibility::{may, may_read_all, role_directory},
    query,
    routes::{RouteOptions, RouteSpec},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::FolderSet;
use conclave_cluster::model::Action;
use conclave_proto::kinds::AuthKind;
use conclave_service::{
    mounts::{Engine, LocatedMount},
    operations::OperationError,
};
use conclave_vault_policy::Operation;
use serde_json::{Value, json};
use std::sync::Arc;

static HOLDERS: MountScope = MountScope {
    name: "holders",
    directory: "auth/",
    has_engine: |engine| engine.is_login() || engine == Engine::Unsupported,
    is_open: |call, _, mount, kind| {
        let is_open = |directory: &str, has_nested_names: bool| {
            may(call, Operation::List, directory) && may_read_all(call, directory, has_nested_names)
        };
        match kind.and_then(AuthKind::mapping_directories) {
            Some(directories) => {
                may(call, Operation::Read, &format!("{mount}config"))
                    && directories
                        .iter()
                        .all(|directory| is_open(&format!("{mount}{directory}/"), true))
            }
            None => is_open(&directory(mount, kind), false),
        }
    },
};
static APPLICATION_LISTS: MountScope = MountScope {
    name: "application lists",
    directory: "auth/",
    has_engine: may_have_applications,
    is_open: |call, _, mount, kind| may(call, Operation::List, &directory(mount, kind)),
};
static APPLICATION_READS: MountScope = MountScope {
    name: "application reads",
    directory: "auth/",
    has_engine: may_have_applications,
    is_open: |call, _, mount, kind| may_read_all(call, &directory(mount, kind), false),
};

/// The roles that a search selects in the mounts of one type.
#[derive(Clone, Copy)]
pub(crate) enum RoleSelection<'a> {
    /// At least those that may give this policy.
    Policy(&'a str),
    /// Those of the JWT and AWS methods that no application owns.
    People,
    /// The first `limit` that `is_match` accepts, among those whose cursor follows `after` and starts with `prefix`. A cursor is
    /// the name, a space and the path. `is_match` takes the mount's accessor, the name and the path.
    Names {
        prefix: &'a str,
        after: &'a str,
        limit: usize,
        is_match: &'a (dyn Fn(&str, &str, &str) -> bool + Sync),
    },
}

fn may_have_applications(engine: Engine) -> bool {
    engine == Engine::Unsupported || auth_kind(engine).is_some_and(|kind| kind.traits().has_applications)
}

pub(super) fn directory(mount: &str, kind: Option<AuthKind>) -> String {
    format!(
        "{mount}{}/",
        kind.and_then(AuthKind::role_directory).unwrap_or("role")
    )
}

/// The names of the selected roles or users in the open mounts, each with its mount.
pub(super) async fn search(
    call: &Call,
    access: &MountAccess,
    selection: RoleSelection<'_>,
) -> Result<Vec<(String, Arc<LocatedMount>)>, OperationError> {
    let mut roles = Vec::new();
    for backend in call.address.backends.0 {
        let engine = backend.engine;
        let list = backend.auth.and_then(|method| method.roles);
        let is_searched = match selection {
            RoleSelection::People => people_mounts::depends_on_roles(engine),
            _ => access.has_engine(engine),
        };
        let Some(list) = list.filter(|_| is_searched && access.may_have_open_mounts()) else {
            continue;
        };
        let by_accessor = access.by_accessor.clone();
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
            version: access.by_accessor.clone(),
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
            roles.extend(
                access
                    .open_mount(accessor)
                    .map(|mount| (name.to_owned(), mount.clone())),
            );
        }
    }
    Ok(roles)
}

/// The auth mounts, in path order, that may give a policy or have a role that the caller may not read. Without
/// `sees_all_mounts`, those in which the caller has no permission are left out.
pub async fn mounts_with_policy(
    call: &Call,
    policy: &str,
    sees_all_mounts: bool,
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let namespace = &call.address.namespace;
    let access = MountAccess::new(call, namespace, &HOLDERS, sees_all_mounts).await?;
    let roles = search(call, &access, RoleSelection::Policy(policy)).await?;
    // A method with mappings gives `default` even without a record.
    let is_unindexed = |engine: Engine| {
        let method = call.address.backends.for_engine(engine).auth;
        method.is_some_and(|method| method.roles.is_none())
            || (policy == "default" && auth_kind(engine).is_some_and(AuthKind::has_mappings))
    };
    let mut mounts = access.open_mounts(call, is_unindexed).await?;
    mounts.extend(roles.into_iter().map(|(_, mount)| mount));
    Ok(access.with_restricted(mounts))
}

/// Whether the caller can learn of every auth mount at another route.
pub(super) fn sees_all_mounts(call: &Call) -> bool {
    may(call, Operation::Read, "sys/auth") || call.bearer.may_audit_or_operate()
}

pub(super) fn describe(mounts: &[Arc<LocatedMount>]) -> Vec<Value> {
    let describe = |mount: &Arc<LocatedMount>| {
        let (path, mount) = (&mount.path, &mount.mount);
        json!({ "path": path, "type": mount.type_name(), "accessor": mount.accessor })
    };
    mounts.iter().map(describe).collect()
}

pub(crate) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The auth methods that a search for applications' roles must ask.");
    let spec = spec
        .read(Action::List, read)
        .with_options(RouteOptions::ANY_TOKEN_SPENDING_A_USE);
    ("/sys/internal/ui/role-mounts", spec)
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let parameter = |name: &str| query::parameter(call.query(), name).unwrap_or_default();
    let (text, after) = (parameter("search").to_lowercase(), parameter("after"));
    let is_exact = query::flag_parameter(call.query(), "exact")?;
    let limit = listing::limit(&call)?.unwrap_or(usize::MAX);
    call.audit_lookup("the auth methods that have a role").await?;
    let sees_all_mounts = sees_all_mounts(&call);
    let scope = if is_exact {
        &APPLICATION_READS
    } else {
        &APPLICATION_LISTS
    };
    let access = MountAccess::new(&call, &call.address.namespace, scope, sees_all_mounts).await?;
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
        has_text && access.open_mount(accessor).is_some()
    };
    let selection = RoleSelection::Names {
        prefix: &prefix,
        after: &after,
        limit,
        is_match: &is_match,
    };
    let mut roles = search(&call, &access, selection).await?;
    let cursor =
        |(name, mount): &(String, Arc<LocatedMount>)| format!("{name} {}{name}", role_directory(mount).1);
    roles.sort_by_cached_key(cursor);
    roles.truncate(limit);
    let last_cursor = roles.get(limit - 1).map(cursor);
    let mounts = describe(&access.with_restricted(roles.into_iter().map(|(_, mount)| mount)));
    let result = json!({ "mounts": mounts, "last": last_cursor, "sees_all_mounts": sees_all_mounts });
    Ok(envelope::ok(&call.caller, &result))
}
