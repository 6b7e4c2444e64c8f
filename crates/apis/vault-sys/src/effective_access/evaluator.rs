//! Finds the logins of entities and roles, and builds their ACLs from the records that the caller may read.

use super::{HOLDERS_MAX, Unknown, require};
use conclave_catalog::registry::Records;
use conclave_proto::{
    kinds::{AuthKind, LoginGrants},
    printed_name,
    tasks::{effective::RoleQuery, people::Application},
};
use conclave_service::{
    mounts::{Engine, LocatedMount, MountMap, Namespace},
    operations::OperationError,
};
use conclave_vault::{
    call::Call,
    identity::people::People,
    policies::visibility::{self, LoginPolicies, may, may_list_identities, may_read_identity},
};
use conclave_vault_permissions::{
    identity::{
        entity::{self, Entity, EntityKey, SharedKey},
        group::{Group, GroupAlias, Groups},
    },
    policies::{
        stored::{self, DEFAULT, ROOT, StoredPolicy},
        token_acl::acl_of,
        validation::knows_mount,
    },
};
use conclave_vault_policy::{Acl, Operation, PathScope};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{task::yield_now, time::Instant};

/// A request stops before clients try another node.
const TIME_MAX: Duration = Duration::from_secs(4);
const MOUNTS_PER_YIELD: usize = 64;
pub(super) const UNREADABLE_ENTITY: &str = "you may not read every entity that is involved";
pub(super) const UNREADABLE_GROUP: &str = "you may not read every group that is involved";
pub(super) const UNREADABLE_POLICY: &str = "you may not read every policy that is involved";

pub(super) type GroupsById = BTreeMap<String, Group>;
/// A policy that replaces the stored one of this name.
pub(super) type NewPolicy = (String, Arc<StoredPolicy>);

/// The state of one request.
pub(super) struct Evaluator<'a> {
    pub(super) call: &'a Call,
    pub(super) records: Arc<Records>,
    pub(super) groups: Arc<Groups>,
    pub(super) people: People<'a>,
    /// The namespace and its descendants, in path order.
    namespaces: Vec<Namespace>,
    pub(super) unknown: BTreeSet<String>,
    /// By accessor.
    mounts: Arc<MountMap>,
    /// By accessor, and by name if only one user or role was read.
    login_policies: BTreeMap<(String, Option<String>), Option<LoginPolicies>>,
    now_ms: u64,
    ends_at: Instant,
}

/// What determines a token's ACL.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) policies: Vec<String>,
    pub(super) entity: Option<Arc<Entity>>,
}

/// The ACLs of someone's logins.
#[derive(Default)]
pub(super) struct LoginAcls {
    pub(super) acls: Vec<Acl>,
    /// The patterns of their rules, without those of the built-in `default` policy.
    pub(super) patterns: BTreeSet<String>,
    /// Without those of stale groups, which only restrict.
    pub(super) policies: BTreeMap<String, Arc<StoredPolicy>>,
    pub(super) is_root: bool,
}

impl Login {
    /// A member of a group who has nothing else. [`Evaluator::index`] adds one to each group.
    pub(super) fn of_member(group_id: &str) -> Self {
        let entity = Entity {
            id: member_id(group_id),
            name: "MEMBER".to_owned(),
            ..Entity::default()
        };
        Self {
            policies: vec![DEFAULT.to_owned()],
            entity: Some(Arc::new(entity)),
        }
    }
}

fn member_id(group_id: &str) -> String {
    format!("MEMBER-OF-{group_id}")
}

/// A path within the namespace `top` that overlaps all of its mounts that a pattern reaches. `None` if it can reach none.
fn mount_prefix<'a>(pattern: &'a str, top: &str) -> Option<&'a str> {
    match pattern.strip_prefix(top) {
        Some(rest) => rest.split(['*', '+']).next(),
        None => PathScope::may_cover(pattern, top).then_some(""),
    }
}

/// Marks the mounts that contain a pattern, or that its wildcards may cover. `mounts` is sorted by `path_of`.
fn mark_reached<T>(mounts: &[T], path_of: impl Fn(&T) -> String, pattern: &str, is_reached: &mut [bool]) {
    for (slash, _) in pattern.match_indices('/') {
        if let Ok(index) = mounts.binary_search_by(|mount| path_of(mount).as_str().cmp(&pattern[..=slash])) {
            is_reached[index] = true;
        }
    }
    let prefix = pattern.split(['*', '+']).next().unwrap_or_default();
    let start = mounts.partition_point(|mount| path_of(mount).as_str() < prefix);
    let count = mounts[start..].partition_point(|mount| PathScope::may_cover(pattern, &path_of(mount)));
    is_reached[start..start + count].fill(true);
}

impl<'a> Evaluator<'a> {
    pub(super) async fn new(call: &'a Call) -> Result<Self, OperationError> {
        let (app, namespace, deadline) = (&call.app, &call.address.namespace, call.deadline());
        let records = app
            .operations
            .registry()
            .records(&namespace.home, deadline)
            .await?;
        let mounts = app.mounts.by_accessor(namespace, deadline).await?;
        let mut namespaces = app.mounts.namespaces(namespace, deadline).await?;
        namespaces.insert(0, namespace.clone());
        let people = People::of(app, namespace).await?;
        Ok(Self {
            call,
            groups: Groups::load(&records)?,
            records,
            people,
            namespaces,
            unknown: BTreeSet::new(),
            mounts,
            login_policies: BTreeMap::new(),
            now_ms: stored::expiry_clock_ms(app),
            ends_at: Instant::now() + TIME_MAX,
        })
    }

    pub(super) fn tolerate<T>(&mut self, subject: &str, result: Result<T, Unknown>) -> Option<T> {
        result
            .map_err(|Unknown(reason)| self.unknown.insert(format!("{subject}: {reason}")))
            .ok()
    }

    /// Lets other tasks run, and fails once the time is up.
    pub(super) async fn check_time(&self) -> Result<(), Unknown> {
        yield_now().await;
        require(Instant::now() < self.ends_at, "there is too much to evaluate")
    }

    /// The KV mounts that the caller can see and that one of the patterns may reach, by namespace and path.
    pub(super) async fn kv_mounts_of(&self, patterns: &[&str]) -> Result<Vec<Arc<LocatedMount>>, Unknown> {
        let mut visible_mounts = Vec::new();
        for namespace in &self.namespaces {
            let top = namespace.path_of("");
            let (mut own_patterns, mut prefixes) = (Vec::new(), Vec::new());
            for &pattern in patterns {
                if let Some(prefix) = mount_prefix(pattern, &top) {
                    own_patterns.push(pattern);
                    prefixes.push(prefix.to_owned());
                }
            }
            if prefixes.is_empty() {
                continue;
            }
            let (app, deadline) = (&self.call.app, self.call.deadline());
            let mut mounts = app.mounts.overlapping(namespace, prefixes, deadline).await?;
            mounts.retain(|mount| matches!(mount.mount.engine, Engine::KvV1 | Engine::KvV2));
            let mut is_reached = vec![false; mounts.len()];
            for pattern in own_patterns {
                let path_of = |mount: &Arc<LocatedMount>| mount.namespace.path_of(&mount.path);
                mark_reached(&mounts, path_of, pattern, &mut is_reached);
            }
            self.check_time().await?;
            for (index, mount) in mounts.iter().enumerate() {
                if !is_reached[index] {
                    continue;
                }
                if index % MOUNTS_PER_YIELD == 0 {
                    self.check_time().await?;
                }
                if self.call.bearer.acl().is_none_or(|acl| knows_mount(acl, mount)) {
                    visible_mounts.push(mount.clone());
                }
            }
        }
        Ok(visible_mounts)
    }

    pub(super) fn may_read_policy(&self, name: &str) -> bool {
        may(self.call, Operation::Read, &["sys/policies/acl/", name].concat())
    }

    pub(super) fn policy(&self, name: &str) -> Result<Option<Arc<StoredPolicy>>, OperationError> {
        stored::find(&self.records, name, self.now_ms)
    }

    pub(super) fn may_read_group(&self, group: &Group) -> bool {
        may_read_identity(self.call, "group", &group.id, &group.name)
    }

    pub(super) fn group(&self, name: &str) -> Result<Option<Group>, Unknown> {
        let group = self.groups.by_name(name);
        let is_readable = group.is_some_and(|group| self.may_read_group(group))
            || may(self.call, Operation::Read, &format!("identity/group/name/{name}"));
        require(is_readable, UNREADABLE_GROUP)?;
        Ok(group.map(|group| Group::clone(group)))
    }

    /// Such as `auth/oidc//payments`.
    pub(super) fn provider_group_name(&self, alias: &GroupAlias) -> String {
        let mount = self
            .mounts
            .get(&alias.mount_accessor)
            .filter(|mount| mount.path.starts_with("auth/"));
        mount.map_or_else(
            || alias.name.clone(),
            |mount| printed_name::with_mount(&mount.path, &alias.name),
        )
    }

    /// Follows a merge, as a token does.
    pub(super) async fn entity(&self, id: &str) -> Result<Option<Arc<Entity>>, Unknown> {
        require(
            may(self.call, Operation::Read, &format!("identity/entity/id/{id}")),
            UNREADABLE_ENTITY,
        )?;
        match self.find_entity(EntityKey::Id(id)).await? {
            None => self.find_entity(EntityKey::FormerId(id)).await,
            entity => Ok(entity),
        }
    }

    /// It returns one more than the limit, so that the caller notices an excess.
    pub(super) async fn entity_ids(&self, key: SharedKey<'_>) -> Result<Vec<String>, OperationError> {
        entity::ids_with_key(&self.call.app, self.call.namespace_path(), key, HOLDERS_MAX + 1).await
    }

    pub(super) async fn find_entity(&self, key: EntityKey<'_>) -> Result<Option<Arc<Entity>>, Unknown> {
        self.check_time().await?;
        let call = self.call;
        let entity = entity::find(&call.app, call.namespace_path(), key, call.deadline()).await?;
        let is_readable = entity
            .as_ref()
            .is_none_or(|entity| may_read_identity(call, "entity", &entity.id, &entity.name));
        require(is_readable, UNREADABLE_ENTITY)?;
        Ok(entity)
    }

    /// One login for each alias, with the policies of its user, its mappings or its last role.
    pub(super) async fn entity_logins(&mut self, entity: &Arc<Entity>) -> Result<Vec<Login>, Unknown> {
        let mut policy_sets = BTreeSet::new();
        for (alias, login) in entity.aliases.iter().zip(self.people.describe(entity).logins) {
            let mount = self
                .mounts
                .get(&login.accessor)
                .filter(|mount| mount.path.starts_with("auth/"));
            let (Some(mount), Some(kind)) = (mount, AuthKind::parse(&login.method)) else {
                continue;
            };
            let names = match kind.traits().grants {
                LoginGrants::Users(_) => vec![login.name],
                LoginGrants::Roles(_) => Vec::from_iter(login.role),
                LoginGrants::Mappings { .. } => {
                    // An LDAP alias can be a DN. GitHub applies the mappings called `default` to everyone.
                    let user = alias.metadata.get("name").unwrap_or(&alias.name);
                    let mut names = vec!["user:*".to_owned(), format!("user:{user}")];
                    names.extend(alias.groups.iter().map(|group| format!("group:{group}")));
                    if kind == AuthKind::Github {
                        names.extend(["user:default", "group:default"].map(str::to_owned));
                    }
                    names
                }
            };
            // Mappings and token roles can be stored in any case, so only a list finds them.
            let is_listed =
                kind == AuthKind::Token || matches!(kind.traits().grants, LoginGrants::Mappings { .. });
            let only =
                (!is_listed).then(|| names.first().map_or_else(String::new, |name| name.to_lowercase()));
            let key = (alias.mount_accessor.clone(), only);
            if !self.login_policies.contains_key(&key) {
                let roles = visibility::login_policies(self.call, mount, key.1.as_deref()).await?;
                self.login_policies.insert(key.clone(), roles);
            }
            let roles = self.login_policies[&key].as_ref();
            let roles =
                roles.ok_or_else(|| Unknown("an auth method has too many users or roles".to_owned()))?;
            let lists = names
                .iter()
                .filter_map(|name| roles.get(&name.to_lowercase()).cloned());
            let lists: Option<Vec<Vec<String>>> = lists.collect();
            let lists = lists
                .ok_or_else(|| Unknown("you may not read every user or role that is involved".to_owned()))?;
            if !lists.is_empty() {
                policy_sets.insert(lists.concat());
            }
        }
        if policy_sets.is_empty() {
            policy_sets.insert(vec![DEFAULT.to_owned()]);
        }
        let login = |policies| Login {
            policies,
            entity: Some(entity.clone()),
        };
        Ok(policy_sets.into_iter().map(login).collect())
    }

    /// One login for each entity of a role, or one without an entity.
    pub(super) async fn role_logins(&mut self, role: &RoleQuery) -> Vec<Login> {
        let Some(policies) = &role.policies else {
            return Vec::new();
        };
        let entities = self.role_entities(role).await;
        let entities = self.tolerate(
            "What the application's entity and its groups add or deny",
            entities,
        );
        let mut entities: Vec<_> = entities.into_iter().flatten().map(Some).collect();
        if entities.is_empty() {
            entities.push(None);
        }
        entities
            .into_iter()
            .map(|entity| Login {
                policies: policies.clone(),
                entity,
            })
            .collect()
    }

    async fn role_entities(&self, role: &RoleQuery) -> Result<Vec<Arc<Entity>>, Unknown> {
        let call = self.call;
        require(may_list_identities(call, "entity"), "you may not list entities")?;
        let (namespace, paths) = (&call.address.namespace, vec![role.path.clone()]);
        let mounts = call
            .app
            .mounts
            .overlapping(namespace, paths, call.deadline())
            .await?;
        let location = mounts.iter().find_map(|mount| {
            let directory = Application::directory(&mount.path, mount.mount.engine.name())?;
            Some((&mount.mount, role.path.strip_prefix(&directory)?))
        });
        let Some((mount, role_name)) = location else {
            return Ok(Vec::new());
        };
        let (mount_accessor, mut entities) = (mount.accessor.as_str(), Vec::<Arc<Entity>>::new());
        for name in &role.aliases {
            entities.extend(
                self.find_entity(EntityKey::Alias { mount_accessor, name })
                    .await?,
            );
        }
        if role.aliases.is_empty() {
            for id in self
                .entity_ids(SharedKey::Role {
                    mount_accessor,
                    name: role_name,
                })
                .await?
            {
                entities.extend(self.find_entity(EntityKey::Id(&id)).await?);
            }
            let alias_time = |entity: &Entity| {
                let alias = entity
                    .aliases
                    .iter()
                    .find(|alias| alias.mount_accessor == mount_accessor);
                alias.map(|alias| alias.made_ms)
            };
            // An AppRole's older entities belong to role IDs that it no longer has.
            if mount.engine == Engine::Approle {
                entities = Vec::from_iter(entities.into_iter().max_by_key(|entity| alias_time(entity)));
            }
        }
        require(entities.len() <= HOLDERS_MAX, "it has too many entities")?;
        Ok(entities)
    }

    /// Copies of these groups, of those of the logins, and of their ancestors. No other group can matter.
    pub(super) fn groups_around(&self, logins: &[Login], groups: Vec<Group>) -> GroupsById {
        let mut copies: GroupsById = groups
            .into_iter()
            .map(|group| (group.id.clone(), group))
            .collect();
        let mut pending: Vec<&Arc<Group>> = Vec::new();
        for id in copies.keys() {
            pending.extend(self.groups.parents_of(id));
        }
        for entity in logins.iter().filter_map(|login| login.entity.as_ref()) {
            pending.extend(
                self.groups
                    .direct_memberships(entity)
                    .into_values()
                    .map(|membership| membership.group),
            );
        }
        while let Some(group) = pending.pop() {
            if !copies.contains_key(&group.id) {
                copies.insert(group.id.clone(), Group::clone(group));
                pending.extend(self.groups.parents_of(&group.id));
            }
        }
        copies
    }

    pub(super) fn index(&self, groups: &GroupsById) -> Groups {
        self.groups.with_groups(groups.values().cloned().map(|mut group| {
            group.entities.insert(member_id(&group.id));
            Arc::new(group)
        }))
    }

    pub(super) async fn access(
        &self,
        logins: &[Login],
        groups: &Groups,
        new_policy: Option<&NewPolicy>,
    ) -> Result<LoginAcls, Unknown> {
        let (namespace, mut access) = (&self.call.address.namespace.path, LoginAcls::default());
        let is_built_in = |policy: &Arc<StoredPolicy>| {
            stored::built_in(DEFAULT).is_some_and(|default| Arc::ptr_eq(&default, policy))
        };
        let mut granting = BTreeSet::<&String>::new();
        for Login { policies, entity } in logins {
            self.check_time().await?;
            if policies.iter().any(|name| name == ROOT) {
                access.is_root = true;
                continue;
            }
            granting.extend(policies);
            if let Some(entity) = entity {
                let memberships = groups.memberships(entity, self.now_ms);
                granting.extend(&entity.policies);
                for group in memberships.granting() {
                    granting.extend(&group.policies);
                }
                let mut all = memberships.granting_and_stale();
                // A group that is not stored yet comes from the caller.
                let is_readable =
                    all.all(|group| self.groups.by_id(&group.id).is_none() || self.may_read_group(group));
                require(is_readable, UNREADABLE_GROUP)?;
            }
            let mut is_readable = true;
            let acl = acl_of(
                namespace,
                policies,
                entity.as_deref(),
                groups,
                self.now_ms,
                &mut |name| {
                    let policy = match new_policy.filter(|(new_name, _)| new_name == name) {
                        Some((_, policy)) => Some(policy.clone()),
                        None => self.policy(name)?,
                    };
                    is_readable &= policy.as_ref().is_some_and(is_built_in) || self.may_read_policy(name);
                    let policy = policy.filter(|_| is_readable);
                    access
                        .policies
                        .extend(policy.clone().map(|policy| (name.to_owned(), policy)));
                    Ok(policy)
                },
            )?;
            require(is_readable, UNREADABLE_POLICY)?;
            let without_default = acl_of(
                namespace,
                policies,
                entity.as_deref(),
                groups,
                self.now_ms,
                &mut |name| {
                    Ok(access
                        .policies
                        .get(name)
                        .filter(|policy| !is_built_in(policy))
                        .cloned())
                },
            )?;
            access.patterns.extend(without_default.patterns());
            access.acls.push(acl);
        }
        access.policies.retain(|name, _| granting.contains(&name));
        Ok(access)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_prefix_is_relative_to_its_namespace() {
        for (pattern, top, expected) in [
            ("kv/data/a", "", Some("kv/data/a")),
            ("eu/kv-*", "eu/", Some("kv-")),
            ("eu/+/data/*", "eu/", Some("")),
            ("+/kv/*", "eu/", Some("")),
            ("e*", "eu/", Some("")),
            ("eu", "eu/", None),
            ("us/*", "eu/", None),
        ] {
            assert_eq!(mount_prefix(pattern, top), expected, "{pattern}");
        }
    }

    #[test]
    fn the_search_for_reached_mounts_agrees_with_a_scan() {
        let mounts = ["a-b/", "a/", "ab/", "eu/kv/", "eu/kv2/", "z/"];
        for pattern in [
            "", "*", "+/x", "a", "a*", "a/", "a/x/*", "eu/", "eu/+/x", "eu/kv/x", "m*", "zz*",
        ] {
            let mut is_reached = [false; 6];
            mark_reached(&mounts, |path| (*path).to_owned(), pattern, &mut is_reached);
            let expected =
                mounts.map(|path| pattern.starts_with(path) || PathScope::may_cover(pattern, path));
            assert_eq!(is_reached, expected, "{pattern}");
        }
    }
}
