//! Orders the writes so that between them nobody has access that they have neither before nor after the undo.
//!
//! The phases give the preferred order: members and attached policies are removed, then the policies get their texts, and
//! only then are members and policies added. But a removal can lift a restriction. So each write is first tried on a graph of
//! the groups, and waits for others if it would expose something.

use super::{
    Fields, GRANTING_LISTS, ObjectStep,
    exposure::{Rule, Rules, may_expose},
    graph::{Graph, Node, node_of, read_all},
    list_of, narrowed, nesting,
};
use conclave_tasks::{Api, TaskError};
use std::collections::{BTreeMap, BTreeSet};

/// The most unreadable policies and groups that a refusal names.
const UNKNOWN_PATHS_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Removal,
    PolicyDeletion,
    PolicyText,
    /// Creates a group without its members, so that its parents can list it.
    NestedGroup,
    Addition,
    NestedMembers,
}

#[derive(Clone)]
pub(crate) struct Write {
    pub(super) phase: Phase,
    /// The position of its step.
    pub(super) index: usize,
    /// `None` deletes the object.
    pub(super) fields: Option<Fields>,
}

/// The rules of each policy.
type Texts = BTreeMap<Node, Vec<Rule>>;

/// Fails if it finds no such order.
pub(crate) async fn order_writes(api: &Api, steps: &[ObjectStep]) -> Result<Vec<Write>, TaskError> {
    let mut namespaces: BTreeMap<&str, Vec<Write>> = BTreeMap::new();
    for (index, step) in steps.iter().enumerate() {
        for (phase, fields) in phases(step, steps) {
            let writes = namespaces.entry(step.namespace.as_str()).or_default();
            writes.push(Write { phase, index, fields });
        }
    }
    let mut ordered = Vec::new();
    for (namespace, mut writes) in namespaces {
        writes.sort_by_key(|write| (write.phase, write.index));
        if writes.len() > 1 {
            writes = order_in_namespace(&api.in_namespace(namespace), steps, &writes).await?;
        }
        ordered.extend(writes);
    }
    Ok(ordered)
}

async fn order_in_namespace(
    api: &Api,
    steps: &[ObjectStep],
    writes: &[Write],
) -> Result<Vec<Write>, TaskError> {
    let indexes: BTreeSet<usize> = writes.iter().map(|write| write.index).collect();
    let own_steps: Vec<&ObjectStep> = indexes.into_iter().map(|index| &steps[index]).collect();
    // No read of a group leads from these to their groups.
    let needs_all_groups = own_steps
        .iter()
        .any(|step| matches!(step.kind.as_str(), "policy" | "person"));
    let (mut stuck_index, mut unknown_paths) = (0, BTreeSet::new());
    // Most plans have an order that is safe whatever the policies say.
    for reads_policies in [false, true] {
        let before = Graph::read(api, &own_steps, needs_all_groups || reads_policies).await?;
        let mut after = before.clone();
        for step in &own_steps {
            after.toggle(&after.changes(step, step.target.as_ref()));
        }
        let mut texts = Texts::new();
        for node in after.policies() {
            let rule = Rule::unknown(format!("{node:?}"));
            texts.insert(node, vec![rule]);
        }
        if reads_policies {
            read_texts(api, &own_steps, &mut texts).await?;
        }
        match schedule(steps, writes, [&before, &after], &texts) {
            Ok(ordered) => return Ok(ordered),
            Err(index) => stuck_index = index,
        }
        unknown_paths = unknown_paths_of(&steps[stuck_index], [&before, &after], &texts);
    }
    // Undoing the objects one by one is no advice: that has the same effect, unchecked.
    let advice = match Vec::from_iter(unknown_paths.into_iter().take(UNKNOWN_PATHS_MAX)).join(", ") {
        paths if paths.is_empty() => "Make".to_owned(),
        paths => {
            format!("The rules of {paths} are unknown. Try again with a token that may read them, or make")
        }
    };
    Err(TaskError::conflict(format!(
        "nothing was changed, because between the step for {} and the others, someone might have access that they have \
         neither before nor after. {advice} the changes yourself, and remove what allows before what denies; \
         `conclave history` shows them",
        steps[stuck_index].subject
    )))
}

/// The policies and groups whose rules are unknown, among those of the holders whom a step concerns.
fn unknown_paths_of(step: &ObjectStep, graphs: [&Graph; 2], texts: &Texts) -> BTreeSet<String> {
    let edges = graphs[0].changes(step, step.target.as_ref());
    let mut nodes = BTreeSet::new();
    for graph in graphs {
        nodes.extend(
            graph
                .holders(&edges)
                .iter()
                .flat_map(|holder| graph.policies_of(holder)),
        );
    }
    nodes.retain(|node| texts.get(node).into_iter().flatten().any(|rule| rule.is_unknown));
    let path = |node: Node| match node {
        Node::Policy(name) => Some(format!("sys/policies/acl/{name}")),
        Node::HiddenPolicies(id) => Some(format!("identity/group/id/{id}")),
        _ => None,
    };
    nodes.into_iter().filter_map(path).collect()
}

/// Replaces the unknown rules of the policies that the caller may read.
async fn read_texts(api: &Api, steps: &[&ObjectStep], texts: &mut Texts) -> Result<(), TaskError> {
    let (mut nodes, mut paths) = (Vec::new(), Vec::new());
    for node in texts.keys() {
        if let Node::Policy(name) = node {
            paths.push(format!("sys/policies/acl/{name}"));
            nodes.push(node.clone());
        }
    }
    let policies = read_all(api, paths).await?;
    for (node, policy) in nodes.into_iter().zip(policies) {
        let rules = policy.and_then(|policy| Rule::scan(policy["policy"].as_str().unwrap_or_default()));
        texts.extend(rules.map(|rules| (node, rules)));
    }
    for step in steps {
        if let Node::Policy(name) = node_of(step) {
            let text = step
                .target
                .as_ref()
                .and_then(|fields| fields.get("policy")?.as_str());
            texts.extend(Rule::scan(text.unwrap_or_default()).map(|rules| (Node::RestoredText(name), rules)));
        }
    }
    Ok(())
}

/// Takes the safe writes in turn until none is left. Otherwise returns the position of a step that is never safe.
fn schedule(
    steps: &[ObjectStep],
    writes: &[Write],
    [before, after]: [&Graph; 2],
    texts: &Texts,
) -> Result<Vec<Write>, usize> {
    let (mut graph, mut pending) = (before.clone(), Vec::from_iter(writes));
    let (mut ordered, mut written_indexes) = (Vec::new(), BTreeSet::new());
    // Most members of a group have the same policies.
    let mut decisions: BTreeMap<[BTreeSet<Node>; 3], bool> = BTreeMap::new();
    while let Some(&first) = pending.first() {
        let count = pending.len();
        pending.retain(|&write| {
            // The step's complete write has overtaken its removals.
            if write.phase == Phase::Removal && written_indexes.contains(&write.index) {
                return false;
            }
            let step = &steps[write.index];
            let edges = graph.changes(step, write.fields.as_ref());
            graph.toggle(&edges);
            let must_wait = graph.has_cycle(step)
                || graph.holders(&edges).iter().any(|holder| {
                    let policies = [&graph, before, after].map(|graph| graph.policies_of(holder));
                    *decisions
                        .entry(policies)
                        .or_insert_with_key(|[between, old, new]| {
                            may_expose(&rules(between, texts), &rules(old, texts), &rules(new, texts))
                        })
                });
            if must_wait {
                graph.toggle(&edges);
            } else {
                written_indexes.insert(write.index);
                ordered.push(Write::clone(write));
            }
            must_wait
        });
        if pending.len() == count {
            return Err(first.index);
        }
    }
    Ok(ordered)
}

fn rules<'a>(policies: &BTreeSet<Node>, texts: &'a Texts) -> Rules<'a> {
    let mut rules = Rules::new();
    for node in policies {
        if !matches!(node, Node::Policy(name) if policies.contains(&Node::RestoredText(name.clone()))) {
            rules.extend(texts.get(node).into_iter().flatten());
        }
    }
    rules
}

/// The writes of a step. `None` deletes the object.
fn phases(step: &ObjectStep, steps: &[ObjectStep]) -> Vec<(Phase, Option<Fields>)> {
    let has_parent = |id: &String| steps.iter().any(|parent| nesting::adds_group(parent, id));
    let only = |phase| vec![(phase, step.target.clone())];
    match (&step.current, &step.target) {
        (_, None) if step.kind == "policy" => only(Phase::PolicyDeletion),
        _ if step.kind == "policy" => only(Phase::PolicyText),
        (_, None) => only(Phase::Removal),
        (None, Some(target)) if step.member_id.as_ref().is_some_and(has_parent) => vec![
            (Phase::NestedGroup, Some(nesting::without_members(target))),
            (Phase::NestedMembers, step.target.clone()),
        ],
        (None, _) => only(Phase::Addition),
        (Some(current), Some(target)) => {
            let narrowed = narrowed(current, target);
            if GRANTING_LISTS
                .iter()
                .all(|list| list_of(target, list).is_subset(&list_of(current, list)))
            {
                only(Phase::Removal)
            } else if narrowed == *current {
                only(Phase::Addition)
            } else {
                vec![
                    (Phase::Removal, Some(narrowed)),
                    (Phase::Addition, step.target.clone()),
                ]
            }
        }
    }
}
