//! Finds the end date of a membership that takes a lease's route from a token.

use super::{stored, token_acl::acl_of};
use crate::identity::{TokenEntity, group::Groups};
use conclave_api::AppState;
use conclave_service::{leases::Token, mounts::Namespace, operations::OperationError};
use conclave_types::name::NamespacePath;
use conclave_vault_policy::Acl;
use std::collections::BTreeSet;

/// Whether an ACL allows obtaining a lease from this path.
pub fn allows_lease(acl: &Acl, (namespace, path): (&NamespacePath, &str)) -> bool {
    acl.capabilities(namespace, path)
        .iter()
        .any(|name| matches!(*name, "read" | "update" | "root"))
}

/// The first such end date after `since_ms`, in this node's applied state. `namespace` is the token's.
pub async fn access_end_ms(
    app: &AppState,
    namespace: &Namespace,
    token: &Token,
    route: (&NamespacePath, &str),
    since_ms: u64,
) -> Result<Option<u64>, OperationError> {
    let (home, deadline) = (&namespace.home, app.deadline());
    let Some(id) = token.entity.as_ref().filter(|_| !token.is_root()) else {
        return Ok(None);
    };
    let Some(entity) = TokenEntity::find(app, home, id, deadline).await?.entity else {
        return Ok(None);
    };
    let records = app.operations.registry().records(home, deadline).await?;
    let groups = Groups::load(&records)?;
    let is_allowed_at = |time_ms: u64| {
        acl_of(
            &namespace.path,
            &token.policies,
            Some(&*entity),
            &groups,
            time_ms,
            &mut |name| stored::find(&records, name, time_ms),
        )
        .map(|acl| allows_lease(&acl, route))
    };
    let dates = groups
        .parents_of(&entity.id)
        .filter_map(|group| group.member_ends_ms.get(&entity.id).copied());
    for ends_ms in BTreeSet::from_iter(dates) {
        if since_ms < ends_ms && !is_allowed_at(ends_ms)? && is_allowed_at(ends_ms - 1)? {
            return Ok(Some(ends_ms));
        }
    }
    Ok(None)
}
