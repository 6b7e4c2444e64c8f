//! Finds the policies that narrow a new one, or that it narrows. A provider can put anyone into two teams at any time, so
//! this does not depend on today's members.

use super::{
    Unknown,
    evaluator::{Evaluator, Login, NewPolicy},
    require, rows,
};
use conclave_proto::tasks::effective::{EffectiveRow, PolicyOverlap};
use conclave_service::operations::OperationError;
use conclave_vault::policies::visibility::may;
use conclave_vault_permissions::{identity::group::Groups, policies::stored::StoredPolicy};
use conclave_vault_policy::Operation;
use std::collections::BTreeSet;

const OVERLAPS_MAX: usize = 50;
const POLICIES_PER_YIELD: usize = 64;

/// Compares with the policies whose names have one of these prefixes. They are in memory, and already parsed. An overlap
/// that the stored policy has too is left out, unless the change gives the policy to further groups.
pub(super) async fn find(
    evaluator: &Evaluator<'_>,
    new_policy: &NewPolicy,
    prefixes: &[String],
    adds_groups: bool,
    overlaps: &mut Vec<PolicyOverlap>,
) -> Result<(), Unknown> {
    let (namespace, own_name) = (&evaluator.call.address.namespace.path, new_policy.0.as_str());
    let own = new_policy.1.to_granted_policy(namespace)?.policy;
    if prefixes.is_empty() || own.rule_count() == 0 {
        return Ok(());
    }
    require(
        may(evaluator.call, Operation::List, "sys/policies/acl/"),
        "you may not list policies",
    )?;
    let (mut pairs, mut is_complete) = (BTreeSet::new(), true);
    let policies: Vec<_> = evaluator.records.all::<StoredPolicy>().collect();
    for (index, (name, policy)) in policies.into_iter().enumerate() {
        if index % POLICIES_PER_YIELD == 0 {
            evaluator.check_time().await?;
        }
        if name == own_name || !prefixes.iter().any(|prefix| name.starts_with(prefix.as_str())) {
            continue;
        }
        if !evaluator.may_read_policy(name) {
            is_complete = false;
            continue;
        }
        let policy = policy.map_err(OperationError::from)?;
        let other = policy.to_granted_policy(namespace)?.policy;
        if own.may_narrow(other) {
            pairs.insert([own_name, name]);
        }
        if other.may_narrow(own) {
            pairs.insert([name, own_name]);
        }
    }
    for [narrowing, narrowed] in pairs {
        require(overlaps.len() < OVERLAPS_MAX, "there are more than can be listed")?;
        let mut rows = narrowed_rows(evaluator, [narrowing, narrowed], Some(new_policy)).await?;
        if !adds_groups {
            let old_rows = narrowed_rows(evaluator, [narrowing, narrowed], None).await?;
            rows.retain(|row| !old_rows.contains(row));
        }
        if !rows.is_empty() {
            overlaps.push(PolicyOverlap {
                narrowing: narrowing.to_owned(),
                narrowed: narrowed.to_owned(),
                rows,
            });
        }
    }
    require(is_complete, "you may not read all their policies")
}

async fn narrowed_rows(
    evaluator: &Evaluator<'_>,
    [narrowing, narrowed]: [&str; 2],
    new_policy: Option<&NewPolicy>,
) -> Result<Vec<EffectiveRow>, Unknown> {
    let (groups, mut narrowed_rows) = (Groups::default(), Vec::new());
    let mut logins = [Login {
        policies: vec![narrowed.to_owned()],
        entity: None,
    }];
    let alone = evaluator.access(&logins, &groups, new_policy).await?;
    logins[0].policies.push(narrowing.to_owned());
    let both = evaluator.access(&logins, &groups, new_policy).await?;
    for probe in rows::probes(evaluator, &both.patterns).await? {
        let row = probe.row(&both);
        if !row.mount.is_empty() && !rows::excess(&probe.row(&alone), &row).operations.is_empty() {
            narrowed_rows.push(row);
        }
    }
    Ok(narrowed_rows)
}
