//! The stored form of a group, and the index of group membership. Groups are few, so every node keeps them in
//! memory.

use super::{
    entity::{Entity, EntityKey, audit_alias, fold_case, read},
    group_age::GroupMaxAge,
};
use conclave_catalog::registry::{ChangedRecord, CorruptRecordError, Draft, HistoryView, Record, Records};
use conclave_service::{
    mounts::{LocatedMount, Mount, random_uuid},
    operations::OperationError,
};
use conclave_types::{audit_details, calendar, name::NamespacePath, path_map::PathMap, plaintext};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};
use zeroize::Zeroizing;

const MEMBER_ENTITIES: &str = "member_entity_ids";

/// A group of entities and other groups. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    /// Random and immutable.
    pub id: String,
    /// Unique in the namespace, ignoring case.
    pub name: String,
    /// An external group's members are reported by logins. An internal group lists its members here.
    pub is_external: bool,
    pub metadata: BTreeMap<String, String>,
    pub policies: Vec<String>,
    pub entities: BTreeSet<String>,
    /// The end dates of some of `entities`. Since state machine version 15.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub member_ends_ms: BTreeMap<String, u64>,
    pub groups: BTreeSet<String>,
    pub alias: Option<GroupAlias>,
    pub made_ms: u64,
    pub changed_ms: u64,
    /// The number of changes, served as `modify_index`.
    pub changes: u64,
}

/// An external group's name at one auth mount.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupAlias {
    pub id: String,
    pub mount_accessor: String,
    pub name: String,
    pub made_ms: u64,
    pub changed_ms: u64,
}

impl Group {
    /// A group with a generated name.
    pub fn new(now_ms: u64) -> Self {
        Self {
            id: random_uuid(),
            name: format!("group_{}", &random_uuid()[..18]),
            made_ms: now_ms,
            changed_ms: now_ms,
            ..Self::default()
        }
    }

    /// The ends of the memberships, as callers see them.
    pub fn member_end_dates_ms(&self) -> BTreeMap<&str, u64> {
        let ends = self.member_ends_ms.iter();
        ends.map(|(id, ends_ms)| (id.as_str(), calendar::to_date_ms(*ends_ms)))
            .collect()
    }

    pub fn set_member_end_dates(&mut self, dates_ms: &BTreeMap<String, u64>) {
        let dates = dates_ms.iter();
        self.member_ends_ms = dates
            .map(|(id, date_ms)| (id.clone(), calendar::to_state_ms(*date_ms)))
            .collect();
    }

    /// Replaces the member entities. Those that remain keep their end dates.
    pub fn set_entities(&mut self, entities: BTreeSet<String>) {
        self.member_ends_ms.retain(|id, _| entities.contains(id));
        self.entities = entities;
    }

    /// Removes a member. An entity that it is merged into gets the longer of their two memberships.
    pub fn replace_entity(&mut self, id: &str, successor: Option<&str>) {
        self.entities.remove(id);
        let mut ends_ms = self.member_ends_ms.remove(id);
        let Some(successor) = successor else {
            return;
        };
        if !self.entities.insert(successor.to_owned()) {
            let both_ends = ends_ms.zip(self.member_ends_ms.remove(successor));
            ends_ms = both_ends.map(|(lhs, rhs)| lhs.max(rhs));
        }
        self.member_ends_ms
            .extend(ends_ms.map(|ends_ms| (successor.to_owned(), ends_ms)));
    }

    /// A copy with its modification time and counter advanced.
    pub fn touched(&self, now_ms: u64) -> Self {
        Self {
            changed_ms: now_ms,
            changes: self.changes + 1,
            ..self.clone()
        }
    }
}

impl Record for Group {
    const KIND: &'static str = "vault group";

    fn history_view(&self, _: &str) -> Option<HistoryView> {
        let mut fields = json!({
            "name": self.name,
            "type": if self.is_external { "external" } else { "internal" },
            "metadata": self.metadata,
            "policies": self.policies,
            "member_ends_ms": self.member_end_dates_ms(),
        });
        if let Some(alias) = &self.alias {
            let name = audit_alias(&alias.mount_accessor, &alias.name);
            fields["alias"] = json!({"id": alias.id, "mount_accessor": alias.mount_accessor, "name": name});
        }
        let view = HistoryView::new(
            "group",
            &self.name,
            format!("identity/group/id/{}", self.id),
            fields,
        );
        Some(
            view.with_members(MEMBER_ENTITIES, self.entities.clone())
                .with_members("member_group_ids", self.groups.clone()),
        )
    }

    fn member_name(draft: &Draft<'_>, namespace: &NamespacePath, field: &str, id: &str) -> Option<String> {
        Some(match field {
            MEMBER_ENTITIES => draft
                .peek::<Entity>(namespace, &EntityKey::Id(id).path())?
                .verified_name()
                .to_owned(),
            _ => draft.peek::<Self>(namespace, id)?.name.clone(),
        })
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        read(bytes)
    }
}

/// A counter that is written with every group, so that one precondition can cover all groups.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct GroupChangeCount(u64);

impl GroupChangeCount {
    /// The name of the only record of this kind.
    pub(super) const NAME: &'static str = "all";
}

impl Record for GroupChangeCount {
    const KIND: &'static str = audit_details::GROUP_COUNTER;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        read(bytes)
    }
}

/// The groups of a namespace as of one log index.
#[derive(Default)]
pub struct Groups {
    /// Unique in this process, so that values computed from the groups can tell when they are outdated.
    pub(crate) generation: u64,
    /// The enabled auth mounts, by accessor.
    pub(crate) auth_mounts: Arc<HashMap<String, AuthMount>>,
    by_id: PathMap<Arc<Group>>,
    by_name: PathMap<Arc<Group>>,
    by_alias: HashMap<(String, String), Arc<Group>>,
    by_alias_id: HashMap<String, Arc<Group>>,
    /// Maps the ID of an entity or group to the groups that list it as a member.
    parents: HashMap<String, Vec<Arc<Group>>>,
    /// Built on first use, because logins do not need it.
    by_policy: OnceLock<HashMap<String, Vec<Arc<Group>>>>,
}

/// An auth mount as a provider of groups.
#[derive(Clone)]
pub(crate) struct AuthMount {
    pub(crate) path: String,
    pub(crate) max_age: GroupMaxAge,
}

impl Groups {
    /// Builds the index for these records, or returns the cached one.
    pub fn load(records: &Records) -> Result<Arc<Self>, CorruptRecordError> {
        static NEXT_GENERATION: AtomicU64 = AtomicU64::new(0);
        let update = |earlier: Arc<Self>, changes: &[ChangedRecord]| {
            let is_secrets_engine = |change: &ChangedRecord| {
                change.of_kind::<Mount>().is_some() && !change.name().starts_with("auth/")
            };
            changes.iter().all(is_secrets_engine).then_some(earlier)
        };
        records.updatable_index_of(&[Group::KIND, Mount::KIND], update, || {
            let mut index = Self {
                generation: NEXT_GENERATION.fetch_add(1, Ordering::Relaxed),
                ..Self::default()
            };
            for (path, mount) in records
                .all::<Mount>()
                .filter(|(path, _)| path.starts_with("auth/"))
            {
                index.add_auth_mount(path, &*mount?);
            }
            let groups = records.all::<Group>().map(|(_, group)| group);
            let groups = groups.collect::<Result<Vec<_>, CorruptRecordError>>()?;
            Ok(index.with_groups(groups))
        })
    }

    /// An index without groups, for [`Self::with_groups`].
    pub(crate) fn of_mounts(mounts: &[Arc<LocatedMount>]) -> Self {
        let mut index = Self::default();
        for located_mount in mounts.iter().filter(|mount| mount.path.starts_with("auth/")) {
            index.add_auth_mount(&located_mount.path, &located_mount.mount);
        }
        index
    }

    fn add_auth_mount(&mut self, path: &str, mount: &Mount) {
        let (path, max_age) = (path.to_owned(), GroupMaxAge::read(&mount.config));
        Arc::make_mut(&mut self.auth_mounts).insert(mount.accessor.clone(), AuthMount { path, max_age });
    }

    /// An index of other groups, with the same auth mounts.
    pub fn with_groups(&self, groups: impl IntoIterator<Item = Arc<Group>>) -> Self {
        let by_id: PathMap<_> = groups
            .into_iter()
            .map(|group| (group.id.clone(), group))
            .collect();
        let mut index = Self {
            generation: self.generation,
            auth_mounts: self.auth_mounts.clone(),
            by_name: by_id
                .values()
                .map(|group| (fold_case(&group.name), group.clone()))
                .collect(),
            by_alias: HashMap::with_capacity(by_id.len()),
            by_alias_id: HashMap::with_capacity(by_id.len()),
            parents: HashMap::with_capacity(by_id.len()),
            by_policy: OnceLock::new(),
            by_id,
        };
        for group in index.by_id.values() {
            if let Some(alias) = &group.alias {
                let name = (alias.mount_accessor.clone(), fold_case(&alias.name));
                index.by_alias.insert(name, group.clone());
                index.by_alias_id.insert(alias.id.clone(), group.clone());
            }
            for member in group.entities.iter().chain(&group.groups) {
                index
                    .parents
                    .entry(member.clone())
                    .or_default()
                    .push(group.clone());
            }
        }
        index
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.by_id.values()
    }

    /// All groups by ID, and by lowercase name.
    pub fn indexes(&self) -> [&PathMap<Arc<Group>>; 2] {
        [&self.by_id, &self.by_name]
    }

    pub fn by_id(&self, id: &str) -> Option<&Arc<Group>> {
        self.by_id.get(id)
    }

    pub fn by_name(&self, name: &str) -> Option<&Arc<Group>> {
        self.by_name.get(&fold_case(name))
    }

    pub fn by_alias_id(&self, id: &str) -> Option<&Arc<Group>> {
        self.by_alias_id.get(id)
    }

    pub fn by_alias(&self, mount_accessor: &str, name: &str) -> Option<&Arc<Group>> {
        let alias = (mount_accessor.to_owned(), fold_case(name));
        self.by_alias.get(&alias)
    }

    /// The groups that name a policy themselves, in the order of [`Self::all`].
    pub fn with_policy(&self, policy: &str) -> &[Arc<Group>] {
        let by_policy = self.by_policy.get_or_init(|| {
            let mut by_policy: HashMap<String, Vec<Arc<Group>>> = HashMap::new();
            for group in self.all() {
                for name in group.policies.iter().collect::<BTreeSet<_>>() {
                    by_policy.entry(name.clone()).or_default().push(group.clone());
                }
            }
            by_policy
        });
        by_policy.get(policy).map(Vec::as_slice).unwrap_or_default()
    }

    /// The groups that have a group as a member.
    pub fn parents_of(&self, id: &str) -> impl Iterator<Item = &Arc<Group>> {
        self.parents.get(id).into_iter().flatten()
    }

    /// Whether these member groups would create a cycle.
    pub fn would_form_cycle(&self, id: &str, members: &BTreeSet<String>) -> bool {
        members.contains(id)
            || self
                .ancestors_of([id])
                .keys()
                .any(|ancestor_id| members.contains(*ancestor_id))
    }

    pub(super) fn ancestors_of<'a>(
        &'a self,
        ids: impl IntoIterator<Item = &'a str>,
    ) -> BTreeMap<&'a str, &'a Arc<Group>> {
        let (mut ancestors, mut open) = (BTreeMap::new(), Vec::from_iter(ids));
        while let Some(id) = open.pop() {
            for group in self.parents_of(id) {
                if ancestors.insert(group.id.as_str(), group).is_none() {
                    open.push(&group.id);
                }
            }
        }
        ancestors
    }
}

/// Creates, replaces or deletes a group.
pub fn replace(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    id: &str,
    group: Option<&Group>,
) -> Result<(), OperationError> {
    match group {
        Some(group) => draft.put(home, id, group)?,
        None => draft.delete::<Group>(home, id)?,
    }
    let changes = draft.get::<GroupChangeCount>(home, GroupChangeCount::NAME)?;
    let changes = changes.map_or(0, |changes| changes.0);
    draft.put(home, GroupChangeCount::NAME, &GroupChangeCount(changes + 1))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::entity::Alias, *};

    fn group(id: &str, entities: &[&str], groups: &[&str]) -> Arc<Group> {
        let owned = |ids: &[&str]| ids.iter().map(|&id| id.to_owned()).collect();
        Arc::new(Group {
            id: id.to_owned(),
            name: format!("Name of {id}"),
            entities: owned(entities),
            groups: owned(groups),
            ..Group::default()
        })
    }

    fn ids(groups: &[&Arc<Group>]) -> Vec<String> {
        groups.iter().map(|group| group.id.clone()).collect()
    }

    #[test]
    fn an_entity_inherits_parent_groups() {
        let external = Group {
            is_external: true,
            alias: Some(GroupAlias {
                mount_accessor: "auth_jwt_1".to_owned(),
                name: "Devs".to_owned(),
                ..GroupAlias::default()
            }),
            ..(*group("g5", &[], &[])).clone()
        };
        let mut groups = Groups::default().with_groups([
            group("g1", &["ada"], &[]),
            group("g2", &["eve"], &["g1", "g5"]),
            group("g3", &["ada"], &["g2"]),
            group("g4", &["eve"], &[]),
            Arc::new(external),
        ]);
        let mut ada = Entity {
            id: "ada".to_owned(),
            ..Entity::default()
        };
        let memberships = groups.memberships(&ada, 0);
        assert_eq!(
            (ids(&memberships.direct), ids(&memberships.inherited)),
            (vec!["g1".into(), "g3".into()], vec!["g2".into()])
        );
        // A group name counts only for the mount that reported it.
        for (mount_accessor, is_in) in [("auth_jwt_1", true), ("auth_jwt_2", false)] {
            let (path, max_age) = (String::new(), GroupMaxAge::Unlimited);
            Arc::make_mut(&mut groups.auth_mounts)
                .insert(mount_accessor.to_owned(), AuthMount { path, max_age });
            ada.aliases = vec![Alias {
                mount_accessor: mount_accessor.to_owned(),
                groups: ["devs".to_owned(), "unknown".to_owned()].into(),
                ..Alias::default()
            }];
            assert_eq!(
                ids(&groups.memberships(&ada, 0).direct).contains(&"g5".to_owned()),
                is_in
            );
        }
        assert_eq!(
            groups.by_name("NAME OF G4").map(|group| group.id.as_str()),
            Some("g4")
        );
    }

    #[test]
    fn each_group_with_a_policy_is_found_once() {
        let with_policies = |id: &str, policies: &[&str]| {
            Arc::new(Group {
                id: id.to_owned(),
                policies: policies.iter().map(|&name| name.to_owned()).collect(),
                ..Group::default()
            })
        };
        let holders = |groups: &Groups, policy: &str| ids(&Vec::from_iter(groups.with_policy(policy)));
        let groups = Groups::default().with_groups([
            with_policies("c", &["web", "db", "web"]),
            with_policies("b", &["db"]),
            with_policies("a", &["web"]),
        ]);
        assert_eq!(holders(&groups, "web"), ["a", "c"]);
        assert!(holders(&groups, "other").is_empty());
        let other_groups = groups.with_groups([with_policies("d", &["web"])]);
        assert_eq!(holders(&other_groups, "web"), ["d"]);
    }

    #[test]
    fn a_merge_keeps_the_longer_membership() {
        for (members, ends, expected) in [
            (&["from"][..], &[("from", 5)][..], Some(5)),
            (&["from", "to"], &[("from", 5), ("to", 7)], Some(7)),
            (&["from", "to"], &[("from", 5)], None),
            (&["from", "to"], &[("to", 7)], None),
        ] {
            let mut group = Group::clone(&group("g", members, &[]));
            group.member_ends_ms = ends
                .iter()
                .map(|&(id, ends_ms)| (id.to_owned(), ends_ms))
                .collect();
            group.replace_entity("from", Some("to"));
            assert_eq!(group.member_ends_ms.remove("to"), expected);
            assert!(group.member_ends_ms.is_empty());
        }
    }

    #[test]
    fn group_cycles_are_detected() {
        let groups = Groups::default().with_groups([
            group("a", &[], &["b"]),
            group("b", &[], &["c"]),
            group("c", &[], &[]),
            group("d", &[], &[]),
        ]);
        for (id, member, would) in [
            ("c", "a", true),
            ("c", "b", true),
            ("c", "c", true),
            ("c", "d", false),
            ("a", "c", false),
            ("new", "a", false),
        ] {
            assert_eq!(
                groups.would_form_cycle(id, &[member.to_owned()].into()),
                would,
                "{id} {member}"
            );
        }
    }
}
