//! Compiles policies one by one, so that the `access` report can name the policy that has a deciding rule.
//! Decisions come from the merged ACL only.

use super::{
    stored::{self, expiry_clock_ms},
    token_acl::PolicyFinder,
};
use crate::identity::{TokenEntity, entity::Entity, group::Groups};
use conclave_api::AppState;
use conclave_catalog::registry::Records;
use conclave_service::{leases::Token, mounts::Namespace, operations::OperationError};
use conclave_types::name::NamespacePath;
use conclave_vault_policy::{Acl, Identity};
use std::collections::BTreeSet;

/// The name and ACL of each policy of a token, its entity and the entity's groups, including stale ones.
pub async fn separate_acls(
    app: &AppState,
    namespace: &Namespace,
    token: &Token,
) -> Result<Vec<(String, Acl)>, OperationError> {
    let (home, deadline, now_ms) = (&namespace.home, app.deadline(), expiry_clock_ms(app));
    let records = app.operations.registry().records(home, deadline).await?;
    let mut member = None;
    if let Some(id) = &token.entity
        && let Some(entity) = TokenEntity::find(app, home, id, deadline).await?.entity
    {
        member = Some((entity, Groups::load(&records)?));
    }
    let member = member.as_ref().map(|(entity, groups)| (&**entity, &**groups));
    acls_of(&namespace.path, &token.policies, member, now_ms, &mut |name| {
        stored::find(&records, name, now_ms)
    })
}

pub(crate) fn acls_of(
    namespace: &NamespacePath,
    token_policies: &[String],
    member: Option<(&Entity, &Groups)>,
    now_ms: u64,
    find: &mut PolicyFinder<'_>,
) -> Result<Vec<(String, Acl)>, OperationError> {
    let mut names: BTreeSet<String> = token_policies.iter().cloned().collect();
    let mut identity = Identity::default();
    if let Some((entity, groups)) = member {
        let memberships = groups.memberships(entity, now_ms);
        names.extend(entity.policy_names(&[], memberships.granting_and_stale()));
        identity = entity.identity(namespace, memberships.granting_and_stale());
    }
    let mut acls = Vec::new();
    for name in names {
        if let Some(policy) = find(&name)? {
            let granted_policy = policy.to_granted_policy(namespace)?;
            acls.push((name, Acl::from_policies([granted_policy], &identity, now_ms)));
        }
    }
    Ok(acls)
}

/// The name of each policy of a namespace, and whether it has identity templates.
pub fn policy_names(
    app: &AppState,
    namespace: &Namespace,
    records: &Records,
) -> Result<Vec<(String, bool)>, OperationError> {
    let now_ms = expiry_clock_ms(app);
    with_templating(&namespace.path, stored::names(records, now_ms), &mut |name| {
        stored::find(records, name, now_ms)
    })
}

pub(crate) fn with_templating(
    namespace: &NamespacePath,
    names: Vec<String>,
    find: &mut PolicyFinder<'_>,
) -> Result<Vec<(String, bool)>, OperationError> {
    let mut entries = Vec::new();
    for name in names {
        if let Some(policy) = find(&name)? {
            entries.push((name, policy.to_granted_policy(namespace)?.policy.is_templated()));
        }
    }
    Ok(entries)
}
