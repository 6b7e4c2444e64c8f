//! What a caller could read at the records' own routes. The routes that any token may use show no more than that.

use super::unreadable::RoleVisibility;
use crate::{
    call::Call,
    logins::{HolderFilter, RoleListing},
    search,
};
use conclave_proto::kinds::{AuthKind, LoginGrants};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::name::NamespacePath;
use conclave_vault_policy::{NameRanges, Operation, Request};
use futures::{FutureExt, future::BoxFuture};
use std::collections::BTreeMap;

const ROLES_MAX: usize = 20_000;

/// The token policies of each user, role or mapping of an auth mount. `None` for one that the caller may not read.
pub type LoginPolicies = BTreeMap<String, Option<Vec<String>>>;

/// Whether the caller could send this request and see its whole response.
pub fn may(call: &Call, operation: Operation, path: &str) -> bool {
    may_in(call, &call.address.namespace.path, operation, path)
}

/// The same for a request in another namespace.
pub fn may_in(call: &Call, namespace: &NamespacePath, operation: Operation, path: &str) -> bool {
    call.bearer.acl().is_none_or(|acl| {
        let decision = acl.decide(&Request {
            namespace,
            ..search::request(call, operation, path)
        });
        decision.is_some_and(|decision| operation != Operation::List || decision.keys.is_none())
    })
}

/// The ranges of names in a directory on which the caller's reads are decided alike. `None` if it may read every name.
pub fn name_ranges(call: &Call, directory: &str) -> Option<NameRanges> {
    let (namespace, acl) = (&call.address.namespace.path, call.bearer.acl()?);
    (!acl.allows_all_reads_below(namespace, directory)).then(|| NameRanges::new(acl, namespace, directory))
}

/// Whether the caller may certainly read every name in a directory. `has_nested_names`: a name there can have a slash.
pub(crate) fn may_read_all(call: &Call, directory: &str, has_nested_names: bool) -> bool {
    let may_read = |name: &str| may(call, Operation::Read, &format!("{directory}{name}"));
    name_ranges(call, directory).is_none_or(|ranges| ranges.allows_all(has_nested_names, may_read))
}

/// `kind` is `group` or `entity`. Both lists show IDs and names.
pub fn may_list_identities(call: &Call, kind: &str) -> bool {
    let may_list = |key: &str| may(call, Operation::List, &format!("identity/{kind}/{key}/"));
    may_list("id") || may_list("name")
}

pub fn may_read_identity(call: &Call, kind: &str, id: &str, name: &str) -> bool {
    may(call, Operation::Read, &format!("identity/{kind}/id/{id}"))
        || may(call, Operation::Read, &format!("identity/{kind}/name/{name}"))
}

/// Whether an auth mount has users or roles, and their directory.
pub fn role_directory(located_mount: &LocatedMount) -> (&'static str, String) {
    let (mount, auth_kind) = (
        &located_mount.path,
        AuthKind::parse(located_mount.mount.engine.name()),
    );
    match auth_kind.map(|kind| kind.traits().grants) {
        Some(LoginGrants::Users(directory)) => ("user", format!("{mount}{directory}/")),
        Some(LoginGrants::Roles(directory)) => ("role", format!("{mount}{directory}/")),
        Some(LoginGrants::Mappings { .. }) | None => ("role", format!("{mount}role/")),
    }
}

/// Names are in lowercase. `None` if this node cannot list them all. `only` selects one user or role by its stored name.
pub fn login_policies<'a>(
    call: &'a Call,
    located_mount: &'a LocatedMount,
    only: Option<&'a str>,
) -> BoxFuture<'a, Result<Option<LoginPolicies>, OperationError>> {
    list_login_policies(call, located_mount, only, None)
}

/// Like [`login_policies`], but names keep their case. It may omit those without `policy`, except one that the caller may not read.
pub fn logins_with_policy<'a>(
    call: &'a Call,
    located_mount: &'a LocatedMount,
    policy: &'a str,
) -> BoxFuture<'a, Result<Option<LoginPolicies>, OperationError>> {
    list_login_policies(call, located_mount, None, Some(policy))
}

fn list_login_policies<'a>(
    call: &'a Call,
    located_mount: &'a LocatedMount,
    only: Option<&'a str>,
    policy: Option<&'a str>,
) -> BoxFuture<'a, Result<Option<LoginPolicies>, OperationError>> {
    async move {
        let method = call.address.backends.for_engine(located_mount.mount.engine).auth;
        let Some(list) = method.and_then(|method| method.roles) else {
            return Ok(None);
        };
        let (_, directory) = role_directory(located_mount);
        let visibility = RoleVisibility {
            call,
            mount: &located_mount.path,
            role_directory: &directory,
        };
        let (mut roles, mut after) = (LoginPolicies::new(), None::<String>);
        while roles.len() < ROLES_MAX {
            let listing = RoleListing {
                after: after.as_deref(),
                only,
                holders: policy.map(|policy| HolderFilter { policy, visibility }),
                ..RoleListing::new(&call.app, call.namespace_path(), &located_mount.mount.accessor)
            };
            let page = list(listing).await?;
            after = page.picked.last().map(|role| role.name.clone());
            for role in page.picked {
                let is_readable = match &role.mapping {
                    Some(mapping) if policy.is_none() => may(
                        call,
                        Operation::Read,
                        &format!("{}{}", located_mount.path, mapping.path),
                    ),
                    _ => visibility.may_read(&role),
                };
                let policies = is_readable.then_some(role.policies);
                let name = match policy {
                    Some(_) => role.name,
                    None => role.name.to_lowercase(),
                };
                roles.insert(name, policies);
            }
            if !page.has_more {
                return Ok(Some(roles));
            }
        }
        Ok(None)
    }
    .boxed()
}
