//! Finds whom a change affects, and compares their access with and without it. The change is applied to copies.

use super::{
    HOLDERS_MAX, Unknown,
    evaluator::{
        Evaluator, GroupsById, Login, NewPolicy, UNREADABLE_ENTITY, UNREADABLE_GROUP, UNREADABLE_POLICY,
    },
    overlaps, require, rows,
};
use conclave_proto::tasks::effective::{
    AccessChange, AccessChanges, AccessHolder, ChangeQuery, GroupChange, NewAlias, RoleQuery,
};
use conclave_proto::{kinds::AuthKind, tasks::people::Application};
use conclave_service::mounts::LocatedMount;
use conclave_vault::{
    logins::role_mounts::mounts_with_policy,
    mount_access::auth_kind,
    paths::normalize_policy_name,
    policies::visibility::{self, may},
};
use conclave_vault_permissions::{
    identity::{
        entity::{Alias, Entity, EntityKey, SharedKey},
        group::{Group, GroupAlias, Groups},
    },
    policies::stored::{PolicyFields, StoredPolicy},
};
use conclave_vault_policy::{Operation, Policy};
use futures::FutureExt;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const SOME_HOLDERS: &str = "What some members gain or lose";
const TOO_MANY: &str = "there are too many of them";

/// Those whom a change may affect.
#[derive(Default)]
struct Affected {
    /// With their logins before and after.
    holders: Vec<(AccessHolder, [Vec<Login>; 2])>,
    /// The groups whose members remain to be added.
    pending_groups: Vec<Group>,
    groups: GroupsById,
    entity_ids: BTreeSet<String>,
}

pub(super) async fn evaluate(
    evaluator: &mut Evaluator<'_>,
    query: &ChangeQuery,
    result: &mut AccessChanges,
) -> Result<(), Unknown> {
    let (mut affected, mut new_policy, mut has_new_rules) = (Affected::default(), None, false);
    if let Some(change) = &query.policy {
        let name = normalize_policy_name(&change.name);
        require(evaluator.may_read_policy(&name), UNREADABLE_POLICY)?;
        let rules = Policy::parse(&change.text)
            .map_err(|error| Unknown(error.to_string()))?
            .outline();
        let old = evaluator
            .policy(&name)?
            .and_then(|old| Policy::parse(&old.fields().text).ok());
        let exists = old.is_some();
        // An outline leaves out what the constraints are.
        has_new_rules =
            old.is_none_or(|old| old.outline() != rules) || rules.iter().any(|rule| rule.is_restrictive);
        if has_new_rules {
            affected
                .entity_ids
                .extend(evaluator.entity_ids(SharedKey::Policy(&name)).await?);
            let groups = evaluator.groups.with_policy(&name).iter();
            affected
                .pending_groups
                .extend(groups.map(|group| Group::clone(group)));
        }
        // No role has the new policy of a team or application yet.
        if has_new_rules && (exists || (query.group.is_none() && query.role.is_none())) {
            for mount in mounts_with_policy(evaluator.call, &name, true).boxed().await? {
                let outcome = affected.add_roles(evaluator, &mount, &name).boxed().await;
                evaluator.tolerate("Which users and roles have the policy directly", outcome);
            }
        }
        let fields = PolicyFields {
            text: change.text.clone(),
            ..PolicyFields::default()
        };
        new_policy = Some((name, Arc::new(StoredPolicy::from(fields))));
    }
    let (mut group_versions, mut new_aliases) = (None, BTreeMap::new());
    if let Some(change) = &query.group {
        group_versions = Some(affected.add_group_change(evaluator, change, has_new_rules)?);
        new_aliases.clone_from(&change.new_aliases);
    }
    if let Some([old, new]) = &query.role {
        let logins = [
            evaluator.role_logins(old).boxed().await,
            evaluator.role_logins(new).boxed().await,
        ];
        affected.holders.retain(|(holder, _)| holder.id != old.path);
        let name = new.path.rsplit('/').next().unwrap_or_default();
        let is_user = new.path.rsplit('/').nth(1) == Some("users");
        let kind = if is_user { "login" } else { "application" };
        affected.holders.push((holder(kind, &new.path, name), logins));
    }
    let linked_ids = affected.add_link(evaluator, &query.link).boxed().await?;
    if let Some(alias_id) = &query.unlink {
        affected.add_unlink(evaluator, alias_id).boxed().await?;
    }
    while let Some(group) = affected.pending_groups.pop() {
        let outcome = affected.add_group(evaluator, group).boxed().await;
        evaluator.tolerate(SOME_HOLDERS, outcome);
    }
    for id in std::mem::take(&mut affected.entity_ids) {
        let outcome = affected
            .add_entity(evaluator, &id, new_aliases.get(&id))
            .boxed()
            .await;
        evaluator.tolerate(SOME_HOLDERS, outcome);
    }

    let logins: Vec<Login> = affected
        .holders
        .iter()
        .flat_map(|(_, logins)| logins.concat())
        .collect();
    let mut groups: Vec<Group> = affected.groups.into_values().collect();
    groups.extend(group_versions.as_ref().map(|[old, _]| old.clone()));
    let mut groups = evaluator.groups_around(&logins, groups);
    let before = evaluator.index(&groups);
    let adds_groups = group_versions
        .as_ref()
        .is_some_and(|[old, new]| !new.groups.is_subset(&old.groups));
    let (mut ending_ids, mut ended_group) = (BTreeSet::<String>::new(), None);
    if let Some([old, new]) = group_versions {
        let new_ends = new
            .member_ends_ms
            .iter()
            .filter(|(id, ends_ms)| old.member_ends_ms.get(*id) != Some(*ends_ms));
        ending_ids = new_ends.map(|(id, _)| id.clone()).collect();
        // For a new member, the end only restores what they have now.
        ending_ids = &ending_ids & &old.entities;
        ended_group = Some(Group {
            entities: &new.entities - &ending_ids,
            ..new.clone()
        });
        groups.remove(&new.id);
        if query.group.as_ref().is_some_and(|change| !change.delete) {
            groups.insert(new.id.clone(), new);
        }
    }
    for id in linked_ids.iter().skip(1) {
        for group in groups.values_mut().filter(|group| group.entities.contains(id)) {
            group.replace_entity(id, Some(linked_ids[0].as_str()));
        }
    }
    let after = evaluator.index(&groups);
    groups.extend(ended_group.map(|group| (group.id.clone(), group)));
    let (ended, policy) = (evaluator.index(&groups), new_policy.as_ref());
    for (holder, [old, new]) in affected.holders {
        if ending_ids.contains(&holder.id) {
            let change = compare(evaluator, (&new[..], &after, policy), (&new[..], &ended, policy))
                .boxed()
                .await;
            if let Some(change) = evaluator
                .tolerate(SOME_HOLDERS, change)
                .filter(|change| change.widens)
            {
                record(&mut result.at_end_dates, holder.clone(), change);
            }
        }
        let change = compare(evaluator, (&old[..], &before, None), (&new[..], &after, policy))
            .boxed()
            .await;
        if let Some(change) = evaluator.tolerate(SOME_HOLDERS, change) {
            record(&mut result.changes, holder, change);
        }
    }
    if let (Some(change), Some(policy)) = (&query.policy, &new_policy) {
        let outcome = overlaps::find(
            evaluator,
            policy,
            &change.compare_with,
            adds_groups,
            &mut result.overlaps,
        )
        .boxed()
        .await;
        evaluator.tolerate(
            "Which other teams narrow this access, or are narrowed by it",
            outcome,
        );
    }
    Ok(())
}

/// The inputs of someone's ACLs.
type AclInputs<'a> = (&'a [Login], &'a Groups, Option<&'a NewPolicy>);

async fn compare(
    evaluator: &Evaluator<'_>,
    before: AclInputs<'_>,
    after: AclInputs<'_>,
) -> Result<AccessChange, Unknown> {
    let before = evaluator.access(before.0, before.1, before.2).await?;
    let after = evaluator.access(after.0, after.1, after.2).await?;
    rows::compare(evaluator, &before, &after).await
}

fn record(changes: &mut Vec<AccessChange>, holder: AccessHolder, change: AccessChange) {
    let is_same = |other: &&mut AccessChange| {
        (&other.gains, &other.loses, other.widens) == (&change.gains, &change.loses, change.widens)
    };
    if let Some(other) = changes.iter_mut().find(is_same) {
        other.who.push(holder);
    } else if !(change.gains.is_empty() && change.loses.is_empty()) {
        changes.push(AccessChange {
            who: vec![holder],
            ..change
        });
    }
}

impl Affected {
    /// Returns the group before and after. One that does not exist yet is empty.
    fn add_group_change(
        &mut self,
        evaluator: &Evaluator<'_>,
        change: &GroupChange,
        has_new_rules: bool,
    ) -> Result<[Group; 2], Unknown> {
        let old = evaluator.group(&change.name)?;
        let old = match old {
            Some(old) => old,
            None => {
                let alias = new_group_alias(evaluator, change, &change.name)?;
                Group {
                    name: change.name.clone(),
                    is_external: alias.is_some(),
                    alias,
                    ..Group::default()
                }
            }
        };
        let mut new = old.clone();
        if let Some(policies) = &change.policies {
            new.policies = policies.iter().map(|name| normalize_policy_name(name)).collect();
        }
        new.entities = change
            .member_entity_ids
            .clone()
            .map_or(new.entities, BTreeSet::from_iter);
        new.groups = change
            .member_group_ids
            .clone()
            .map_or(new.groups, BTreeSet::from_iter);
        if let Some(dates_ms) = &change.member_ends_ms {
            new.set_member_end_dates(dates_ms);
        }
        self.entity_ids.extend(&old.entities ^ &new.entities);
        let has_new_end = |id: &&String| old.member_ends_ms.get(*id) != new.member_ends_ms.get(*id);
        self.entity_ids
            .extend(new.entities.iter().filter(has_new_end).cloned());
        let group_ids = &old.groups ^ &new.groups;
        require(group_ids.len() <= HOLDERS_MAX, TOO_MANY)?;
        for id in group_ids {
            let mut group = evaluator.groups.by_id(&id).map(|group| Group::clone(group));
            if let Some(alias) = new_group_alias(evaluator, change, &id)? {
                let group = group.get_or_insert_with(|| Group {
                    id,
                    is_external: true,
                    ..Group::default()
                });
                group.alias = Some(alias);
            }
            self.pending_groups.extend(group);
        }
        if has_new_rules || change.delete || old.policies != new.policies {
            self.pending_groups.push(old.clone());
        }
        Ok([old, new])
    }

    async fn add_group(&mut self, evaluator: &Evaluator<'_>, group: Group) -> Result<(), Unknown> {
        if self.groups.contains_key(&group.id) {
            return Ok(());
        }
        evaluator.check_time().await?;
        require(self.holders.len() < HOLDERS_MAX, TOO_MANY)?;
        require(
            evaluator.groups.by_id(&group.id).is_none() || evaluator.may_read_group(&group),
            UNREADABLE_GROUP,
        )?;
        let mut name = group.name.clone();
        if let Some(alias) = &group.alias {
            let key = SharedKey::ReportedGroup {
                mount_accessor: &alias.mount_accessor,
                name: &alias.name,
            };
            self.entity_ids.extend(evaluator.entity_ids(key).await?);
            name = evaluator.provider_group_name(alias);
        }
        self.entity_ids
            .extend(group.entities.iter().take(HOLDERS_MAX).cloned());
        let members = group.groups.iter().filter_map(|id| evaluator.groups.by_id(id));
        self.pending_groups
            .extend(members.map(|member| Group::clone(member)));
        let logins = vec![Login::of_member(&group.id)];
        self.holders
            .push((holder("group", &group.id, &name), [logins.clone(), logins]));
        self.groups.insert(group.id.clone(), group);
        Ok(())
    }

    /// Adds the users, roles and mappings of an auth mount that have a policy.
    async fn add_roles(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        mount: &LocatedMount,
        policy: &str,
    ) -> Result<(), Unknown> {
        const DENIED: &str = "you may not list and read them all";
        evaluator.check_time().await?;
        let (kind, directory) = visibility::role_directory(mount);
        // Mappings have several directories, which are checked for each.
        let has_mappings = auth_kind(mount.mount.engine).is_some_and(AuthKind::has_mappings);
        require(
            has_mappings || may(evaluator.call, Operation::List, &directory),
            DENIED,
        )?;
        let roles = visibility::logins_with_policy(evaluator.call, mount, policy).await?;
        let is_for_applications = Application::directory(&mount.path, mount.mount.engine.name()).is_some();
        let roles = roles.ok_or_else(|| Unknown(TOO_MANY.to_owned()))?;
        let are_all_readable = roles.values().all(Option::is_some);
        for (name, policies) in roles {
            let Some(policies) = policies.filter(|policies| policies.iter().any(|other| other == policy))
            else {
                continue;
            };
            require(self.holders.len() < HOLDERS_MAX, TOO_MANY)?;
            let alias = EntityKey::Alias {
                mount_accessor: &mount.mount.accessor,
                name: &name,
            };
            if kind == "user"
                && let Some(entity) = evaluator.find_entity(alias).await?
            {
                self.entity_ids.insert(entity.id.clone());
                continue;
            }
            let role = RoleQuery {
                path: format!("{directory}{name}"),
                policies: Some(policies),
                aliases: Vec::new(),
            };
            let logins = evaluator.role_logins(&role).await;
            let holder = match is_for_applications {
                true => holder("application", &role.path, &name),
                false => holder("login", "", &format!("{name} at {}", mount.path)),
            };
            self.holders.push((holder, [logins.clone(), logins]));
        }
        require(are_all_readable, DENIED)
    }

    async fn add_entity(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        id: &str,
        new_alias: Option<&NewAlias>,
    ) -> Result<(), Unknown> {
        require(self.holders.len() < HOLDERS_MAX, TOO_MANY)?;
        let entity = match new_alias.cloned() {
            Some(NewAlias { mount_accessor, name }) => {
                // The ID is a placeholder. That of a stored entity would reveal its groups.
                let is_allowed =
                    id.starts_with('<') && may(evaluator.call, Operation::Update, "identity/entity-alias");
                require(is_allowed, "you may not create this alias")?;
                let aliases = vec![Alias {
                    mount_accessor,
                    name: name.clone(),
                    ..Alias::default()
                }];
                Some(Arc::new(Entity {
                    id: id.to_owned(),
                    name,
                    aliases,
                    ..Entity::default()
                }))
            }
            None => evaluator.entity(id).await?,
        };
        if let Some(entity) = entity {
            let logins = evaluator.entity_logins(&entity).await?;
            self.holders
                .push((entity_holder(evaluator, &entity), [logins.clone(), logins]));
        }
        Ok(())
    }

    /// The login keeps only its own policies and its provider's groups.
    async fn add_unlink(&mut self, evaluator: &mut Evaluator<'_>, alias_id: &str) -> Result<(), Unknown> {
        let entity = evaluator.find_entity(EntityKey::AliasId(alias_id)).await?;
        let entity = entity.ok_or_else(|| Unknown(UNREADABLE_ENTITY.to_owned()))?;
        let (moved, kept): (Vec<Alias>, _) = entity
            .aliases
            .iter()
            .cloned()
            .partition(|alias| alias.id == alias_id);
        let person = Entity {
            aliases: kept,
            ..Entity::clone(&entity)
        };
        let separate = Entity {
            id: "NEW-ENTITY".to_owned(),
            name: "entity_NEW".to_owned(),
            is_disabled: entity.is_disabled,
            aliases: moved,
            ..Entity::default()
        };
        let logins = evaluator.people.describe(&separate).logins;
        let name: String = logins
            .iter()
            .flat_map(|login| [login.name.as_str(), " at ", login.mount.as_str()])
            .collect();
        for (holder, part) in [
            (entity_holder(evaluator, &entity), person),
            (holder("login", "", &name), separate),
        ] {
            let after = evaluator.entity_logins(&Arc::new(part)).await?;
            let mut before = after.clone();
            before
                .iter_mut()
                .for_each(|login| login.entity = Some(entity.clone()));
            self.holders.push((holder, [before, after]));
        }
        Ok(())
    }

    /// Each login keeps its own policies, and gets those of the first entity and the groups of all. Returns their IDs.
    async fn add_link(
        &mut self,
        evaluator: &mut Evaluator<'_>,
        ids: &[String],
    ) -> Result<Vec<String>, Unknown> {
        require(ids.len() <= HOLDERS_MAX, TOO_MANY)?;
        let mut entities = Vec::new();
        for id in ids {
            entities.push(
                evaluator
                    .entity(id)
                    .await?
                    .ok_or_else(|| Unknown("a login has no entity yet".to_owned()))?,
            );
        }
        let mut merged = entities
            .first()
            .map(|entity| Entity::clone(entity))
            .unwrap_or_default();
        for entity in entities.iter().skip(1) {
            merged.aliases.extend_from_slice(&entity.aliases);
        }
        let merged = Arc::new(merged);
        for entity in &entities {
            let before = evaluator.entity_logins(entity).await?;
            let mut after = before.clone();
            after
                .iter_mut()
                .for_each(|login| login.entity = Some(merged.clone()));
            self.holders
                .push((entity_holder(evaluator, entity), [before, after]));
        }
        Ok(entities.iter().map(|entity| entity.id.clone()).collect())
    }
}

fn new_group_alias(
    evaluator: &Evaluator<'_>,
    change: &GroupChange,
    key: &str,
) -> Result<Option<GroupAlias>, Unknown> {
    let Some(NewAlias { mount_accessor, name }) = change.new_aliases.get(key).cloned() else {
        return Ok(None);
    };
    // Otherwise the caller could not find out who is in the provider's group.
    require(
        may(evaluator.call, Operation::Update, "identity/group-alias"),
        "you may not create group aliases",
    )?;
    Ok(Some(GroupAlias {
        mount_accessor,
        name,
        ..GroupAlias::default()
    }))
}

fn entity_holder(evaluator: &Evaluator<'_>, entity: &Entity) -> AccessHolder {
    let person = evaluator.people.describe(entity);
    holder(
        if person.is_application {
            "application"
        } else {
            "person"
        },
        &person.id,
        &person.name,
    )
}

fn holder(kind: &str, id: &str, name: &str) -> AccessHolder {
    AccessHolder {
        kind: kind.to_owned(),
        id: id.to_owned(),
        name: name.to_owned(),
    }
}
