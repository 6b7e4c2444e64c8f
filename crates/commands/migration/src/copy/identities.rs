//! Copies groups, then entities, with their IDs and aliases.
//!
//! Groups come first, so that an entity never has its own policies without the denials of its groups.

use super::{
    change::{BATCH_OBJECTS, Change, Decision},
    fields::{EARLIER_NAMES, differences, digest, digest_of},
    ledger::Record,
    namespace::NamespaceCopy,
    options::Choice,
};
use crate::{
    report::Status,
    server::full_path,
    snapshot::{
        Alias, Entity, Gap, Group, NamesByEntity, Object, ReportedGroups,
        claims::{Claim, Holders, claims, without_claims},
        missing_names, names_for_kept_entity,
        normalize::GROUP_MAX_AGE,
        relations::{is_blank_entity, mount_of, with_member_groups},
        to_fields,
    },
};
use conclave_client::ClientError;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Why objects are not written, by ID.
type Obstacles = HashMap<String, (Status, String)>;

impl<'a> NamespaceCopy<'a> {
    pub(super) async fn copy_identities(&mut self) -> Result<(), ClientError> {
        if self.source.gaps.contains(&Gap::Entities) || self.source.gaps.contains(&Gap::Groups) {
            for path in self.source.auth_mounts.keys() {
                let reason = "the source token may not read all entities and groups, which may restrict it";
                self.login_blocks
                    .block_mount(path, Status::Unreadable, reason.to_owned());
            }
            return Ok(());
        }
        // This depends on the aliases of Conclave's groups, so it is taken before they change.
        let destination_reports = ReportedGroups::new(&self.destination);
        self.copy_groups().await?;
        let has_written = self.copy_entities(&destination_reports).await?;
        if has_written {
            self.refresh_external_groups().await?;
        }
        for object in self.failed_objects.keys() {
            let Some((status, reason)) = self.obstacle(object) else {
                continue;
            };
            match object {
                Object::Group(id) => self.login_blocks.block_group(&self.source, id, status, &reason),
                Object::Entity(id) => {
                    self.login_blocks
                        .block_entity(&self.source, &self.source.entities[id], status, &reason)
                }
                _ => {}
            }
        }
        self.block_missing_logins();
        Ok(())
    }

    async fn copy_groups(&mut self) -> Result<(), ClientError> {
        let mut obstacles = Obstacles::new();
        for (id, group) in &self.source.groups {
            let is_keep_chosen = || self.choice(&Object::Group(id.clone())) == Some(Choice::Keep);
            if let Some(obstacle) = self.policy_obstacle(&group.policies) {
                obstacles.insert(id.clone(), obstacle.clone());
                for member in with_member_groups(&self.source, id)
                    .into_iter()
                    .filter(|_| !is_keep_chosen())
                {
                    obstacles
                        .entry(member.id.clone())
                        .or_insert_with(|| obstacle.clone());
                }
            }
        }
        let destination_groups = self.destination.groups.values();
        let mut holders = Holders::new(
            destination_groups
                .map(|group| (Object::Group(group.id.clone()), claims(&group.name, &group.alias))),
        );
        let ids: Vec<String> = self.source.groups.keys().cloned().collect();
        self.start_step("copying", "identity/group", ids.len());
        for ids in ids.chunks(BATCH_OBJECTS) {
            let plan =
                |id: &String| self.plan_group(&self.source.groups[id], obstacles.remove(id), &mut holders);
            let changes = ids.iter().map(plan).collect();
            self.apply_and_report(changes).await?;
        }
        self.refresh_robbed(holders).await
    }

    fn plan_group(
        &self,
        source: &Group,
        obstacle: Option<(Status, String)>,
        holders: &mut Holders,
    ) -> Change<'a> {
        let (mut new_group, mut notes) = (source.clone(), Vec::new());
        let destination_alias = self
            .destination
            .groups
            .get(&source.id)
            .and_then(|group| group.alias.as_ref());
        new_group.alias = new_group
            .alias
            .and_then(|alias| self.translate(alias, destination_alias, &mut notes));
        if new_group.is_external() && new_group.alias.is_none() {
            new_group.member_entity_ids.clear();
        }
        let mut change = self.plan(Object::Group(source.id.clone()), to_fields(&new_group), false);
        if source.has_members_outside(&self.source) {
            notes.push(
                "it lists members that are not in its namespace, and those do not get its policies"
                    .to_owned(),
            );
        }
        change.notes = notes;
        match obstacle {
            Some((status, reason)) => change.decision = Decision::Held(status, reason),
            None => self.resolve_claims(&mut change, claims(&new_group.name, &new_group.alias), holders),
        }
        change
    }

    /// Returns whether any entity was written.
    async fn copy_entities(&mut self, destination_reports: &ReportedGroups) -> Result<bool, ClientError> {
        let mut obstacles = Obstacles::new();
        for id in self.source.groups.keys() {
            let Some(obstacle) = self.obstacle(&Object::Group(id.clone())) else {
                continue;
            };
            for member in with_member_groups(&self.source, id)
                .into_iter()
                .flat_map(|group| &group.member_entity_ids)
            {
                obstacles
                    .entry(member.clone())
                    .or_insert_with(|| obstacle.clone());
            }
        }
        let destination_entities = self.destination.entities.values();
        let mut holders = Holders::new(destination_entities.map(|entity| {
            (
                Object::Entity(entity.id.clone()),
                claims(&entity.name, &entity.aliases),
            )
        }));
        let group_reports = [&ReportedGroups::new(&self.source), destination_reports];
        let missing_names = self.record_missing_names();
        self.record_offboardings();
        let ids: Vec<String> = self.source.entities.keys().cloned().collect();
        self.start_step("copying", "identity/entity", ids.len());
        let mut has_written = false;
        for ids in ids.chunks(BATCH_OBJECTS) {
            let plan = |id: &String| {
                self.plan_entity(
                    &self.source.entities[id],
                    obstacles.remove(id),
                    &missing_names,
                    group_reports,
                    &mut holders,
                )
            };
            let changes: Vec<Change<'a>> = ids.iter().map(plan).collect();
            has_written |= changes.iter().any(|change| change.decision.writes());
            for (mut outcome, id) in self.apply(&changes).await?.into_iter().zip(ids) {
                if self.is_kept(&outcome) {
                    let notes = self.add_names_to_kept(id, &missing_names, &holders).await?;
                    let detail = Some(outcome.detail).filter(|detail| !detail.is_empty());
                    outcome.detail = Vec::from_iter(detail.into_iter().chain(notes)).join("; ");
                }
                self.pass_on_offboarding(&outcome.object, &holders);
                let is_still_enabled = self
                    .destination
                    .entities
                    .get(id)
                    .is_some_and(|entity| !entity.disabled);
                if self.source.entities[id].disabled && is_still_enabled {
                    outcome.status = Status::StillActive;
                    let detail = format!(
                        "it is disabled at the source, but not in Conclave; {}",
                        outcome.detail
                    );
                    detail.trim_end_matches("; ").clone_into(&mut outcome.detail);
                }
                self.finish(outcome);
            }
        }
        self.record_missing_names();
        self.refresh_robbed(holders).await?;
        Ok(has_written)
    }

    /// Gives an entity's names to those that stay in its place, because an offboarding asks about them. Returns phrases for
    /// the report.
    async fn add_names_to_kept(
        &self,
        id: &str,
        missing_names: &NamesByEntity,
        holders: &Holders,
    ) -> Result<Vec<String>, ClientError> {
        let claims = self.claims_at_source(&Object::Entity(id.to_owned()));
        let holder_ids = claims
            .iter()
            .filter_map(|claim| match holders.by_claim.get(claim)? {
                // One that the source has too is known to be someone else.
                Object::Entity(id) if !self.source.entities.contains_key(id) => Some(id.as_str()),
                _ => None,
            });
        let kept_ids = BTreeSet::from_iter(holder_ids.chain([id]));
        let (source, mut notes) = ((&self.source, &self.source.entities[id]), Vec::new());
        for entity in kept_ids
            .iter()
            .filter_map(|id| self.destination.entities.get(*id))
        {
            let names = names_for_kept_entity(source, (&self.destination, entity), missing_names);
            if names.is_empty() {
                continue;
            }
            let subject = format!("these names from the source: {}", names.join(", "));
            let offboarding = format!("an offboarding of {}", entity.name);
            let (server, body) = (
                &self.destination_server,
                json!({"entity_id": entity.id, "names": names}),
            );
            let result = match self.run.options.is_dry_run {
                true => Ok(()),
                false => server.write("sys/import/earlier-names", &body).await.map(drop),
            };
            notes.push(match result {
                Err(ClientError::Invalid(reason) | ClientError::NotFound(reason)) => {
                    format!("{offboarding} will not ask about {subject} (a node may be too old: {reason})")
                }
                result => result.map(|()| format!("{offboarding} will ask about {subject}"))?,
            });
        }
        Ok(notes)
    }

    /// The earlier names that Conclave lacks. The ledger keeps them, because their entity may not be written in this run.
    fn record_missing_names(&mut self) -> NamesByEntity {
        let prefix = format!("#{}/", full_path(&self.source.path, "identity/earlier-names"));
        let records = self.ledger.below(&prefix);
        let pending_names: NamesByEntity = records
            .map(|(id, record)| (id.to_owned(), record.pending_names.clone()))
            .collect();
        let missing_names = missing_names(&self.source, &self.destination, &pending_names);
        for id in pending_names.keys().chain(missing_names.keys()) {
            let record = missing_names.get(id).map(|names| Record {
                namespace: self.source.path.clone(),
                pending_names: names.clone(),
                ..Record::default()
            });
            self.ledger.set(format!("{prefix}{id}"), record);
        }
        missing_names
    }

    fn plan_entity(
        &self,
        source: &Entity,
        obstacle: Option<(Status, String)>,
        missing_names: &NamesByEntity,
        [reported_at_source, destination_reports]: [&ReportedGroups; 2],
        holders: &mut Holders,
    ) -> Change<'a> {
        let (object, destination_entity) = (
            Object::Entity(source.id.clone()),
            self.destination.entities.get(&source.id),
        );
        let present_alias = |id: &str| destination_entity?.aliases.iter().find(|alias| alias.id == id);
        let (mut notes, mut aliases, mut groups) = (Vec::new(), Vec::new(), Vec::new());
        for alias in &source.aliases {
            if let Some(new_alias) = self.translate(alias.clone(), present_alias(&alias.id), &mut notes) {
                aliases.push(new_alias);
                groups.push(reported_at_source.of(source, alias));
            }
        }
        let source_logins = logins_digest(aliases.iter().zip(groups.iter().cloned()));
        let present_logins = destination_entity.map(|entity| {
            logins_digest(
                entity
                    .aliases
                    .iter()
                    .map(|alias| (alias, destination_reports.of(entity, alias))),
            )
        });
        // What a login in Conclave has reported since the last import is newer than the source's.
        let imported_logins = self
            .record(&object)
            .and_then(|record| record.logins_digest.clone());
        let takes_logins = present_logins.is_none()
            || present_logins == imported_logins
            || present_logins.as_ref() == Some(&source_logins)
            || self.choice(&object) == Some(Choice::Overwrite);
        for alias in aliases.iter_mut().filter(|_| !takes_logins) {
            if let Some(destination_alias) = present_alias(&alias.id) {
                alias.metadata.clone_from(&destination_alias.metadata);
            }
        }
        let new_entity = Entity {
            aliases,
            ..source.clone()
        };
        let mut fields = to_fields(&new_entity);
        let sent_aliases = fields
            .get_mut("aliases")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten();
        for ((alias_json, alias), groups) in sent_aliases.zip(&new_entity.aliases).zip(groups) {
            if takes_logins || present_alias(&alias.id).is_none() {
                // A group lists its stale members too, and the import must not let those grant again.
                let source_alias = source.aliases.iter().find(|other| other.id == alias.id);
                if !groups.is_empty()
                    && let Some((path, mount)) = source_alias.and_then(|alias| mount_of(&self.source, alias))
                    && mount.settings.contains_key(GROUP_MAX_AGE)
                {
                    alias_json["has_unconfirmed_groups"] = true.into();
                    notes.push(format!(
                        "its groups from auth/{path} grant nothing until its next login there"
                    ));
                }
                alias_json["groups"] = Value::from_iter(groups);
            }
        }
        let mut change = self.plan(object, fields, false);
        let mut needs_write = takes_logins && present_logins.as_ref() != Some(&source_logins);
        let names = new_entity.names_to_add(destination_entity, missing_names);
        if !names.is_empty() {
            needs_write = true;
            change.extra.insert(EARLIER_NAMES.to_owned(), json!(names));
        }
        if needs_write && change.decision == Decision::Unchanged {
            change.decision = Decision::Update;
        }
        (change.notes, change.logins_digest) = (notes, takes_logins.then_some(source_logins));
        // A disabled entity has no permissions, so nothing keeps it from being written.
        match obstacle
            .or_else(|| self.policy_obstacle(&source.policies))
            .or_else(|| {
                source
                    .aliases
                    .iter()
                    .find_map(|alias| self.namesake_obstacle(alias))
            })
            .filter(|_| !source.disabled)
        {
            Some((status, reason)) => change.decision = Decision::Held(status, reason),
            None => {
                let claims = claims(&new_entity.name, &new_entity.aliases);
                let others = claims.iter().filter_map(|claim| holders.by_claim.get(claim));
                self.protect_offboardings(&mut change, &new_entity, others);
                self.resolve_claims(&mut change, claims, holders);
            }
        }
        change
    }

    /// The first of these policies that failed to move.
    pub(super) fn policy_obstacle(&self, names: &BTreeSet<String>) -> Option<(Status, String)> {
        names
            .iter()
            .find_map(|name| self.obstacle(&Object::Policy(name.clone())))
    }

    /// An alias with Conclave's accessor. Returns `None`, with a remark, if its mount was not copied. An alias that
    /// Conclave already has stays, even if this run's token cannot see its mount.
    fn translate(
        &self,
        mut alias: Alias,
        destination_alias: Option<&Alias>,
        notes: &mut Vec<String>,
    ) -> Option<Alias> {
        let destination_alias = destination_alias.filter(|destination_alias| {
            destination_alias.id == alias.id && mount_of(&self.destination, destination_alias).is_some()
        });
        let existing_accessor =
            destination_alias.map(|destination_alias| destination_alias.mount_accessor.as_str());
        let Some(accessor) = self.accessors.get(&alias.mount_accessor).or(existing_accessor) else {
            let mount = mount_of(&self.source, &alias);
            let mount = mount.map_or(alias.mount_accessor, |(path, _)| format!("auth/{path}"));
            notes.push(format!("without its alias at {mount}, which was not copied"));
            return None;
        };
        alias.mount_accessor = accessor.to_owned();
        Some(alias)
    }

    /// Decides whether a change may take a name or an alias that another of Conclave's entities or groups has.
    fn resolve_claims(&self, change: &mut Change<'a>, claims: Vec<Claim>, holders: &mut Holders) {
        let others = claims.iter().filter_map(|claim| holders.by_claim.get(claim));
        let others: BTreeSet<Object> = others
            .filter(|holder| **holder != change.object)
            .cloned()
            .collect();
        if others.is_empty() || !change.decision.writes() {
            return;
        }
        // Vault can hold names that differ only in case, and two such objects must not take turns.
        let is_released = |holder: &Object| {
            !self
                .claims_at_source(holder)
                .iter()
                .any(|claim| claims.contains(claim))
        };
        let is_protected = |holder: &&Object| {
            !(is_released(holder)
                && (self.is_as_imported(holder) || is_blank_entity(&self.destination, holder)))
        };
        if let Some(holder) = others.iter().find(is_protected)
            && self.choice(&change.object) != Some(Choice::Overwrite)
        {
            let reason = format!(
                "its name or an alias belongs to {} in Conclave; --overwrite takes it from that one, --keep leaves it",
                holder.path()
            );
            change.decision = Decision::Held(Status::Conflict, reason);
            return;
        }
        change.extra.insert("take_over".to_owned(), true.into());
        holders.taken_claims.extend(claims);
        for holder in others {
            let is_as_imported = self.is_as_imported(&holder);
            if !is_as_imported {
                change.notes.push(format!(
                    "{} had its name or one of its aliases in Conclave, and loses it",
                    holder.path()
                ));
            }
            holders.previous_holders.entry(holder).or_insert(is_as_imported);
        }
    }

    /// What an entity or group has at the source, with Conclave's accessors.
    pub(super) fn claims_at_source(&self, object: &Object) -> Vec<Claim> {
        let name_and_aliases = match object {
            Object::Entity(id) => self
                .source
                .entities
                .get(id)
                .map(|entity| (&entity.name, entity.aliases.as_slice())),
            Object::Group(id) => self
                .source
                .groups
                .get(id)
                .map(|group| (&group.name, group.alias.as_slice())),
            _ => None,
        };
        let Some((name, aliases)) = name_and_aliases else {
            return Vec::new();
        };
        let aliases = aliases
            .iter()
            .filter_map(|alias| self.translate(alias.clone(), None, &mut Vec::new()));
        claims(name, &aliases.collect::<Vec<_>>())
    }

    /// A user of Conclave's own, who would get the entity's policies through an alias of the same name.
    fn namesake_obstacle(&self, alias: &Alias) -> Option<(Status, String)> {
        let (path, _) = mount_of(&self.source, alias).filter(|(_, mount)| mount.engine == "userpass")?;
        let user = self.role_object(path, &alias.name.to_lowercase());
        let destination_fields = user
            .get(&self.destination)
            .filter(|_| self.record(&user).is_none())?;
        let is_same = differences(&user, &user.get(&self.source)?, &destination_fields).is_empty();
        (!is_same && self.choice(&user).is_none())
            .then(|| (Status::Blocked, format!("it depends on {}", self.label(&user))))
    }

    /// Reads the objects that lost a name or alias. That loss is not a change made in Conclave.
    async fn refresh_robbed(&mut self, holders: Holders) -> Result<(), ClientError> {
        for (object, was_as_imported) in holders.previous_holders {
            let fields = match self.run.options.is_dry_run {
                true if object.get(&self.source).is_some() => object.get(&self.destination),
                true => without_claims(&self.destination, &object, &holders.taken_claims),
                false => object.read(&self.destination_server, &self.destination).await?,
            };
            if was_as_imported && let Some(fields) = &fields {
                self.update_record(&object, |record| record.digest = Some(digest(&object, fields)));
            }
            object.set(&mut self.destination, fields);
            if was_as_imported {
                self.record_update_time(&object);
            }
        }
        self.ledger.save().await
    }

    /// The members of an external group are stored in the aliases of its entities.
    async fn refresh_external_groups(&mut self) -> Result<(), ClientError> {
        let groups = self
            .destination
            .groups
            .values()
            .filter(|group| group.is_external() && group.alias.is_some());
        let ids: Vec<String> = groups.map(|group| group.id.clone()).collect();
        self.start_step("reading", "external groups", ids.len());
        for id in ids {
            self.run.progress.check()?;
            if !self.run.options.is_dry_run {
                let object = Object::Group(id);
                let fields = object.read(&self.destination_server, &self.destination).await?;
                object.set(&mut self.destination, fields);
            } else if let (Some(source), Some(destination)) =
                (self.source.groups.get(&id), self.destination.groups.get_mut(&id))
            {
                destination
                    .member_entity_ids
                    .clone_from(&source.member_entity_ids);
            }
            self.run.progress.tick();
        }
        Ok(())
    }
}

/// The digest of the metadata and groups that logins reported for these aliases.
fn logins_digest<'n>(aliases: impl Iterator<Item = (&'n Alias, BTreeSet<String>)>) -> String {
    let logins = aliases.map(|(alias, groups)| (&alias.id, (&alias.metadata, groups)));
    digest_of(&BTreeMap::from_iter(logins))
}
