//! Who has which policies in one namespace, directly or through groups, and how a write changes that.

use super::{
    Fields, ObjectStep,
    access::policy_names,
    members::{ENTITIES, GROUPS},
};
use conclave_tasks::{Api, TaskError, api::strings, permissions::unless_denied};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const GROUPS_BY_ID: &str = "identity/group/id";
const CONCURRENCY: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Node {
    /// A person, user or role by its path, or the unknown members of a group by its ID.
    Holder(String),
    Group(String),
    Policy(String),
    /// The parent of a policy whose step has been executed.
    RestoredText(String),
    /// The policies of a group that the caller may not read.
    HiddenPolicies(String),
}

/// A member and its parent. A policy is a parent of those that have it.
pub(super) type Edge = (Node, Node);
type Neighbors = BTreeMap<Node, BTreeSet<Node>>;

#[derive(Clone, Default)]
pub(super) struct Graph {
    parents: Neighbors,
    members: Neighbors,
}

impl Graph {
    /// Reads the groups that are connected to these steps, or all that the caller may list.
    pub(super) async fn read(
        api: &Api,
        steps: &[&ObjectStep],
        lists_groups: bool,
    ) -> Result<Self, TaskError> {
        let (mut graph, mut pending, mut known) = (Self::default(), BTreeSet::new(), BTreeSet::new());
        for step in steps {
            match node_of(step) {
                Node::Group(id) if step.current.is_none() && !step.has_successor => {
                    known.insert(id);
                }
                Node::Group(id) => {
                    pending.insert(id);
                }
                Node::Holder(_) => graph.toggle(&graph.changes(step, step.current.as_ref())),
                _ => {}
            }
            let member_ids = step.target.as_ref().and_then(|target| target.get(GROUPS));
            pending.extend(member_ids.into_iter().flat_map(strings));
        }
        if lists_groups {
            pending.extend(unless_denied(api.list(GROUPS_BY_ID).await)?.unwrap_or_default());
        }
        loop {
            let ids = Vec::from_iter(&std::mem::take(&mut pending) - &known);
            if ids.is_empty() {
                return Ok(graph);
            }
            known.extend(ids.iter().cloned());
            let paths = Vec::from_iter(ids.iter().map(|id| format!("{GROUPS_BY_ID}/{id}")));
            let groups = read_all(api, paths).await?;
            for (id, group) in ids.into_iter().zip(groups) {
                let node = Node::Group(id.clone());
                if group.as_ref().is_none_or(|group| group["type"] == "external") {
                    graph.insert(Node::Holder(id.clone()), node.clone());
                }
                let Some(group) = group else {
                    graph.insert(node, Node::HiddenPolicies(id));
                    continue;
                };
                for name in strings(&group["policies"]) {
                    graph.insert(node.clone(), policy(&name));
                }
                for member in members_in(&group[ENTITIES], &group[GROUPS]) {
                    graph.insert(member, node.clone());
                }
                for parent_id in strings(&group["parent_group_ids"]) {
                    graph.insert(node.clone(), Node::Group(parent_id.clone()));
                    pending.insert(parent_id);
                }
                pending.extend(strings(&group[GROUPS]));
            }
        }
    }

    /// The edges that a write adds or removes. `None` deletes the object.
    pub(super) fn changes(&self, step: &ObjectStep, fields: Option<&Fields>) -> Vec<Edge> {
        let node = node_of(step);
        if let Node::Policy(name) = &node {
            return vec![(node.clone(), Node::RestoredText(name.clone()))];
        }
        let mut old_policies = self.parents.get(&node).cloned().unwrap_or_default();
        old_policies.retain(|parent| matches!(parent, Node::Policy(_)));
        let names = fields.map(policy_names).unwrap_or_default();
        let new_policies: BTreeSet<Node> = names.iter().map(|name| policy(name)).collect();
        let old_members = self.members.get(&node).cloned().unwrap_or_default();
        let new_members = match fields.map(|fields| fields.get(ENTITIES).zip(fields.get(GROUPS))) {
            None => BTreeSet::new(),
            Some(None) => old_members.clone(),
            Some(Some((entity_ids, group_ids))) => members_in(entity_ids, group_ids),
        };
        let policies = (&old_policies ^ &new_policies).into_iter();
        let members = (&old_members ^ &new_members).into_iter();
        policies
            .map(|policy| (node.clone(), policy))
            .chain(members.map(|member| (member, node.clone())))
            .collect()
    }

    /// Removes the edges that exist, and adds the others.
    pub(super) fn toggle(&mut self, edges: &[Edge]) {
        for (member, parent) in edges {
            if self.parents.entry(member.clone()).or_default().remove(parent) {
                self.members.entry(parent.clone()).or_default().remove(member);
            } else {
                self.insert(member.clone(), parent.clone());
            }
        }
    }

    fn insert(&mut self, member: Node, parent: Node) {
        self.parents
            .entry(member.clone())
            .or_default()
            .insert(parent.clone());
        self.members.entry(parent).or_default().insert(member);
    }

    /// The holders whom these edges concern.
    pub(super) fn holders(&self, edges: &[Edge]) -> BTreeSet<Node> {
        let mut nodes = reachable(&self.members, edges.iter().map(|(member, _)| member).collect());
        nodes.retain(|node| matches!(node, Node::Holder(_)));
        nodes
    }

    pub(super) fn policies_of(&self, holder: &Node) -> BTreeSet<Node> {
        let mut nodes = reachable(&self.parents, vec![holder]);
        nodes.retain(|node| !matches!(node, Node::Holder(_) | Node::Group(_)));
        nodes
    }

    /// The policies that anyone has.
    pub(super) fn policies(&self) -> Vec<Node> {
        let nodes = self.members.keys();
        let policies = nodes.filter(|node| !matches!(node, Node::Holder(_) | Node::Group(_)));
        policies.cloned().collect()
    }

    /// Whether this step's group is its own member.
    pub(super) fn has_cycle(&self, step: &ObjectStep) -> bool {
        let node = node_of(step);
        let parents = self.parents.get(&node).into_iter().flatten().collect();
        reachable(&self.parents, parents).contains(&node)
    }
}

/// For each path, `None` if the caller may not read it, and `null` if nothing is there.
pub(super) async fn read_all(api: &Api, paths: Vec<String>) -> Result<Vec<Option<Value>>, TaskError> {
    let mut requests = Vec::new();
    for path in paths {
        requests.push(async move { unless_denied(api.read(&path).await.map(Option::unwrap_or_default)) });
    }
    stream::iter(requests)
        .buffered(CONCURRENCY)
        .boxed()
        .try_collect()
        .await
}

pub(super) fn node_of(step: &ObjectStep) -> Node {
    let id_in_path = step.path.rsplit('/').next().unwrap_or_default();
    match step.kind.as_str() {
        "policy" => policy(&step.name),
        "group" => Node::Group(step.member_id.as_deref().unwrap_or(id_in_path).to_owned()),
        _ => Node::Holder(step.path.clone()),
    }
}

fn policy(name: &str) -> Node {
    Node::Policy(name.trim().to_lowercase())
}

fn members_in(entity_ids: &Value, group_ids: &Value) -> BTreeSet<Node> {
    let entities = strings(entity_ids).into_iter();
    entities
        .map(|id| Node::Holder(format!("identity/entity/id/{id}")))
        .chain(strings(group_ids).into_iter().map(Node::Group))
        .collect()
}

/// These nodes, and all that their neighbors lead to.
fn reachable<'a>(neighbors: &'a Neighbors, mut pending: Vec<&'a Node>) -> BTreeSet<Node> {
    let mut nodes = BTreeSet::new();
    while let Some(node) = pending.pop() {
        if nodes.insert(node.clone()) {
            pending.extend(neighbors.get(node).into_iter().flatten());
        }
    }
    nodes
}
