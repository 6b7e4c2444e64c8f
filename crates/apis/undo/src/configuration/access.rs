//! Finds out who gains and who loses what by the steps, before they are executed.

use super::{
    Fields, ObjectStep,
    graph::{Node, node_of},
    list_of, members, without,
};
use conclave_proto::tasks::effective::{
    AccessChange, AccessChanges, AccessHolder, AccessQuery, ChangeQuery, GroupChange, PolicyChange,
    TokenQuery,
};
use conclave_tasks::{Api, ENDS_FIELD, effective};
use serde_json::{Value, json};

/// Each evaluation can take seconds in a large organization.
const EVALUATIONS_MAX: usize = 30;

pub(crate) async fn access_changes(api: &Api, steps: &[ObjectStep]) -> AccessChanges {
    let (mut result, mut queries) = (AccessChanges::default(), Vec::new());
    let mut policies: Vec<&ObjectStep> = steps.iter().filter(|step| step.kind == "policy").collect();
    let mut others = Vec::new();
    for step in steps {
        let mut query = ChangeQuery::default();
        match step.kind.as_str() {
            "policy" => {
                result.unknown.insert(format!(
                    "The effect on tokens that have {} directly; `conclave policy holders` counts them",
                    step.subject
                ));
                continue;
            }
            "password policy" => continue,
            "group" => query.group = Some(group_change(step, steps)),
            "role" | "user" if step.path.starts_with("auth/") => {
                let role = |fields: &Option<Fields>| fields.clone().map(Value::Object);
                let roles = [role(&step.current), role(&step.target)];
                query.role = Some(roles.map(|role| effective::role_query(&step.path, role.as_ref())));
                if changes_more_than_policies(step) {
                    result.unknown.insert(unknown_admission(step));
                }
            }
            _ => {
                others.push(step);
                continue;
            }
        }
        // A group or role and its policy can each grant nothing without the other.
        let is_attached = |policy: &&ObjectStep| {
            let mut names = step.current.iter().chain(&step.target).flat_map(policy_names);
            policy.namespace == step.namespace && names.any(|name| name == policy.name)
        };
        let position = policies.iter().position(is_attached);
        query.policy = position.map(|position| policy_change(policies.remove(position)));
        queries.push((step, query));
    }
    for step in policies {
        let policy = Some(policy_change(step));
        queries.push((
            step,
            ChangeQuery {
                policy,
                ..ChangeQuery::default()
            },
        ));
    }
    if queries.len() + others.len() > 1 {
        let gap = "The combined effect of the steps: each gain and loss shown is that of one step alone";
        result.unknown.insert(gap.to_owned());
    }
    if queries.len().max(others.len()) > EVALUATIONS_MAX {
        result.unknown.insert(format!(
            "The effect of some steps: {EVALUATIONS_MAX} of a kind were evaluated"
        ));
    }
    for (step, query) in queries.iter().take(EVALUATIONS_MAX) {
        let changes = effective::changes(&api.in_namespace(&step.namespace), query).await;
        result.changes.extend(changes.changes);
        result.at_end_dates.extend(changes.at_end_dates);
        result.unknown.extend(changes.unknown);
    }
    for step in others.into_iter().take(EVALUATIONS_MAX) {
        add_policies_of(&api.in_namespace(&step.namespace), step, &mut result).await;
    }
    result.changes.sort_by_key(|change| !change.widens);
    result
}

/// For a person, a mapping or settings: what the policies allow that it gets back or loses.
async fn add_policies_of(api: &Api, step: &ObjectStep, result: &mut AccessChanges) {
    let [current, target] =
        [&step.current, &step.target].map(|fields| Vec::from_iter(fields.iter().flat_map(policy_names)));
    let mut change = AccessChange::default();
    for (rows, these, those) in [
        (&mut change.gains, &target, &current),
        (&mut change.loses, &current, &target),
    ] {
        let policies: Vec<String> = these
            .iter()
            .filter(|name| !those.contains(name))
            .cloned()
            .collect();
        if !policies.is_empty() {
            let tokens = [TokenQuery {
                policies,
                entity: None,
            }]
            .into();
            let access = effective::access(
                api,
                &AccessQuery {
                    tokens,
                    ..AccessQuery::default()
                },
            )
            .await;
            *rows = access.rows.unwrap_or_default();
            result.unknown.extend(access.unknown);
        }
    }
    let admits_nobody = step.kind == "person"
        || step
            .current
            .iter()
            .any(|fields| fields.contains_key("max_versions"));
    if (current == target || changes_more_than_policies(step)) && !admits_nobody {
        result.unknown.insert(unknown_admission(step));
    }
    if !(change.gains.is_empty() && change.loses.is_empty()) {
        change.who.push(AccessHolder {
            kind: if step.kind == "person" { "person" } else { "login" }.to_owned(),
            id: step.path.clone(),
            name: step.name.clone(),
        });
        result.changes.push(change);
    }
}

fn changes_more_than_policies(step: &ObjectStep) -> bool {
    let other_fields = |fields: &Fields| without(fields, &["policies", "token_policies", "value"]);
    let both = step.current.as_ref().zip(step.target.as_ref());
    both.is_some_and(|(current, target)| other_fields(current) != other_fields(target))
}

fn unknown_admission(step: &ObjectStep) -> String {
    format!("Whom the fields of {} admit, and to what", step.subject)
}

pub(super) fn policy_names(fields: &Fields) -> Vec<String> {
    // A GitHub mapping has them in one text.
    let joined = fields.get("value").and_then(Value::as_str).unwrap_or_default();
    let joined = joined
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(str::to_owned);
    joined
        .chain(list_of(fields, "policies"))
        .chain(list_of(fields, "token_policies"))
        .collect()
}

fn policy_change(step: &ObjectStep) -> PolicyChange {
    let text = step
        .target
        .as_ref()
        .and_then(|fields| fields.get("policy")?.as_str());
    PolicyChange {
        name: step.name.clone(),
        text: text.unwrap_or_default().to_owned(),
        compare_with: Vec::new(),
    }
}

fn group_change(step: &ObjectStep, steps: &[ObjectStep]) -> GroupChange {
    let mut target = json!(step.target);
    // A member group that the plan deletes never exists outside this one. Its own step shows what its members lose.
    if let (Some(changes), Some(Value::Array(ids))) =
        (step.members.get(members::GROUPS), target.get_mut(members::GROUPS))
    {
        for deletion in steps.iter().filter(|other| other.target.is_none()) {
            if let Node::Group(id) = node_of(deletion)
                && changes.removed.contains_key(&id)
            {
                ids.push(json!(id));
            }
        }
    }
    let list = |name: &str| serde_json::from_value(target[name].clone()).unwrap_or_default();
    GroupChange {
        name: step.name.clone(),
        delete: step.target.is_none(),
        policies: list("policies"),
        member_entity_ids: list(members::ENTITIES),
        member_group_ids: list(members::GROUPS),
        member_ends_ms: serde_json::from_value(target[ENDS_FIELD].clone()).unwrap_or_default(),
        ..GroupChange::default()
    }
}
