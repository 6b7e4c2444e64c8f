//! Orders the writes so that between them nobody has access that they have neither before nor after the undo.
//!
//! The phases give the preferred order: members and attached policies are removed, then the policies get their texts, and
//! only then are members and policies added. But a removal can lift a restriction. So each write is first tried on a graph of
//! the groups, and waits for others if it would expose something. A token may have any policy directly, with or without an
//! entity. An exposure takes one write that is done and one that is not, so it is enough to try pairs.
//!
//! Policies that wait for each other first get an interim text, after which they need to wait for nothing.

use super::{
    Fields, GRANTING_LISTS, ObjectStep,
    exposure::{Access, Rule, Rules, interim_policy, text_of},
    graph::{Graph, Node, node_of, read_all},
    list_of, narrowed, nesting,
};
use conclave_proto::tasks::undo::UndoReport;
use conclave_tasks::{
    Api, TaskError,
    api::strings,
    permissions::{Permissions, unless_denied},
};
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

/// Sets the report's `refusal` if it finds no such order.
pub(crate) async fn order_writes(
    api: &Api,
    steps: &[ObjectStep],
    report: &mut UndoReport,
) -> Result<Vec<Write>, TaskError> {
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
            writes = order_in_namespace(&api.in_namespace(namespace), steps, &writes, report).await?;
        }
        ordered.extend(writes);
    }
    Ok(ordered)
}

async fn order_in_namespace(
    api: &Api,
    steps: &[ObjectStep],
    writes: &[Write],
    report: &mut UndoReport,
) -> Result<Vec<Write>, TaskError> {
    let indexes: BTreeSet<usize> = writes.iter().map(|write| write.index).collect();
    let own_steps: Vec<&ObjectStep> = indexes.into_iter().map(|index| &steps[index]).collect();
    // No read of a group leads from these to their groups.
    let needs_all_groups = own_steps
        .iter()
        .any(|step| matches!(step.kind.as_str(), "policy" | "person"));
    // Most plans have an order that is safe whatever the unchanged policies say.
    let (mut graphs, mut texts) = simulate(api, &own_steps, needs_all_groups).await?;
    if let Ok(ordered) = schedule(steps, writes, graphs.each_ref(), &texts) {
        return Ok(ordered);
    }
    if !needs_all_groups {
        (graphs, texts) = simulate(api, &own_steps, true).await?;
    }
    read_texts(api, &mut texts).await?;
    let (mut ordered, mut permissions) = (Vec::<Write>::new(), Permissions::default());
    let mut candidates = interim_candidates(api, &own_steps).await?;
    let all_candidates = candidates.clone();
    loop {
        let stuck_indexes = match schedule(steps, writes, graphs.each_ref(), &texts) {
            Ok(rest) => {
                if !ordered.is_empty() {
                    permissions.check(api).await?;
                    report.warnings.push(interim_warning(steps, &ordered));
                }
                ordered.extend(rest);
                return Ok(ordered);
            }
            Err(indexes) => indexes,
        };
        let count = ordered.len();
        for &index in &stuck_indexes {
            let step = &steps[index];
            if candidates.remove(&node_of(step))
                && let Some(fields) = interim_policy(api, step.current.as_ref(), step.target.as_ref())
                && let Some(rules) = Rule::parse(api, text_of(Some(&fields)))
            {
                texts.insert(node_of(step), rules);
                permissions.require(&step.path, &["update"]);
                ordered.push(Write {
                    phase: Phase::Removal,
                    index,
                    fields: Some(fields),
                });
            }
        }
        if ordered.len() == count {
            let mut stuck_steps = stuck_indexes.iter().map(|&index| &steps[index]);
            let own_policy =
                stuck_steps.find(|step| step.kind == "policy" && !all_candidates.contains(&node_of(step)));
            let step = &steps[stuck_indexes[0]];
            report.refusal = Some(refusal(step, own_policy, graphs.each_ref(), &texts));
            return Ok(Vec::new());
        }
    }
}

/// The graphs before and after these steps, and the rules of the policies. Only those that change are known.
async fn simulate(
    api: &Api,
    steps: &[&ObjectStep],
    lists_groups: bool,
) -> Result<([Graph; 2], Texts), TaskError> {
    let before = Graph::read(api, steps, lists_groups).await?;
    let mut after = before.clone();
    for step in steps {
        after.toggle(&after.changes(step, step.target.as_ref()));
    }
    let unknown = |node: &Node| vec![Rule::unknown(format!("{node:?}"))];
    let mut texts = Texts::new();
    for node in after.policies() {
        texts.insert(node.clone(), unknown(&node));
    }
    for step in steps {
        if let Node::Policy(name) = node_of(step) {
            for (node, fields) in [
                (node_of(step), &step.current),
                (Node::RestoredText(name), &step.target),
            ] {
                let rules = Rule::parse(api, text_of(fields.as_ref())).unwrap_or_else(|| unknown(&node));
                texts.insert(node, rules);
            }
        }
    }
    Ok(([before, after], texts))
}

/// The policies that may get an interim text. One that the caller has could keep them from finishing the undo.
async fn interim_candidates(api: &Api, steps: &[&ObjectStep]) -> Result<BTreeSet<Node>, TaskError> {
    let mut policies: BTreeSet<Node> = steps.iter().map(|step| node_of(step)).collect();
    policies.retain(|node| matches!(node, Node::Policy(_)));
    if policies.is_empty() {
        return Ok(policies);
    }
    let api = api.in_namespace(&api.facts().token_namespace);
    let Some(token) = unless_denied(api.read("auth/token/lookup-self").await)?.flatten() else {
        return Ok(BTreeSet::new());
    };
    for name in strings(&token["policies"])
        .into_iter()
        .chain(strings(&token["identity_policies"]))
    {
        policies.remove(&Node::Policy(name));
    }
    Ok(policies)
}

fn interim_warning(steps: &[ObjectStep], writes: &[Write]) -> String {
    let mut subject = steps[writes[0].index].subject.clone();
    if writes.len() > 1 {
        subject = format!("{subject} and {} more", writes.len() - 1);
    }
    format!(
        "The undo first writes an interim text to {subject}, so some requests may be denied until it has finished."
    )
}

/// `own_policy` waits too, and got no interim text because the caller may have it.
fn refusal(step: &ObjectStep, own_policy: Option<&ObjectStep>, graphs: [&Graph; 2], texts: &Texts) -> String {
    let unknown_paths = unknown_paths_of(step, graphs, texts);
    // Undoing the objects one by one is no advice: that has the same effect, unchecked.
    let paths = Vec::from_iter(unknown_paths.into_iter().take(UNKNOWN_PATHS_MAX)).join(", ");
    let advice = match own_policy {
        _ if !paths.is_empty() => {
            format!("The rules of {paths} are unknown. Try again with a token that may read them, or make")
        }
        Some(policy) => format!(
            "An interim text for {} could lock you out. Try again with a token that does not have it, or make",
            policy.subject
        ),
        None => "Make".to_owned(),
    };
    format!(
        "between the step for {} and the others, someone might have access that they have neither before nor after. \
         {advice} the changes yourself, and remove what allows before what denies",
        step.subject
    )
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
    nodes.retain(|node| texts.get(node).into_iter().flatten().any(Rule::is_unknown));
    let path = |node: Node| match node {
        Node::Policy(name) => Some(format!("sys/policies/acl/{name}")),
        Node::HiddenPolicies(id) => Some(format!("identity/group/id/{id}")),
        _ => None,
    };
    nodes.into_iter().filter_map(path).collect()
}

/// Replaces the unknown rules of the policies that the caller may read.
async fn read_texts(api: &Api, texts: &mut Texts) -> Result<(), TaskError> {
    let (mut nodes, mut paths) = (Vec::new(), Vec::new());
    for (node, rules) in &*texts {
        if let Node::Policy(name) = node
            && rules.iter().any(Rule::is_unknown)
        {
            paths.push(format!("sys/policies/acl/{name}"));
            nodes.push(node.clone());
        }
    }
    let policies = read_all(api, paths).await?;
    for (node, policy) in nodes.into_iter().zip(policies) {
        let rules = policy.and_then(|policy| Rule::parse(api, text_of(policy.as_object())));
        texts.extend(rules.map(|rules| (node, rules)));
    }
    Ok(())
}

/// Takes the safe writes in turn until none is left. Otherwise returns the positions of the steps that are never safe.
fn schedule(
    steps: &[ObjectStep],
    writes: &[Write],
    [before, after]: [&Graph; 2],
    texts: &Texts,
) -> Result<Vec<Write>, Vec<usize>> {
    let (mut graph, mut pending) = (before.clone(), Vec::from_iter(writes));
    let (mut ordered, mut written_indexes) = (Vec::new(), BTreeSet::new());
    let policies_of =
        |graph: &Graph, node: &Node| [graph, before, after].map(|graph| graph.policies_of(node));
    let access_of =
        |policies: [BTreeSet<Node>; 3]| Access::new(policies.map(|policies| rules(&policies, texts)));
    // What each policy that changes gives to a token that has it directly, and the holders whom the other writes concern.
    let (mut direct, mut changing_holders) = (BTreeMap::<Node, Access<'_>>::new(), BTreeSet::<Node>::new());
    for step in writes.iter().map(|write| &steps[write.index]) {
        if step.kind == "policy" {
            direct.insert(node_of(step), access_of(policies_of(before, &node_of(step))));
        } else {
            let edges = before.changes(step, step.target.as_ref());
            changing_holders.extend(&before.holders(&edges) | &after.holders(&edges));
        }
    }
    while !pending.is_empty() {
        let count = pending.len();
        pending.retain(|&write| {
            // The step's complete write has overtaken its removals.
            if write.phase == Phase::Removal && written_indexes.contains(&write.index) {
                return false;
            }
            let step = &steps[write.index];
            let (node, edges) = (node_of(step), graph.changes(step, write.fields.as_ref()));
            graph.toggle(&edges);
            let own = (step.kind == "policy").then(|| access_of(policies_of(&graph, &node)));
            let mut holders = graph.holders(&edges);
            if own.is_some() {
                holders.extend(changing_holders.iter().cloned());
            }
            // Most members of a group have the same policies.
            let distinct = BTreeSet::from_iter(holders.iter().map(|holder| policies_of(&graph, holder)));
            let exposes_with_policy = |access: &Access<'_>| {
                let mut policies = direct.iter();
                policies.any(|(other, policy)| *other != node && access.may_expose_with(policy))
            };
            let must_wait = graph.has_cycle(step)
                || own.as_ref().is_some_and(exposes_with_policy)
                || distinct.into_iter().map(access_of).any(|holder| {
                    holder.may_expose()
                        || match &own {
                            Some(own) => holder.may_expose_with(own),
                            None => exposes_with_policy(&holder),
                        }
                });
            if must_wait {
                graph.toggle(&edges);
            } else {
                direct.extend(own.map(|own| (node, own)));
                written_indexes.insert(write.index);
                ordered.push(Write::clone(write));
            }
            must_wait
        });
        if pending.len() == count {
            return Err(pending.iter().map(|write| write.index).collect());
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
