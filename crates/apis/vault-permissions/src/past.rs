//! A namespace's policies, groups and entities at a past time, for the `access` report.
//!
//! History has the name and the groups that a login reported, but neither its metadata nor when it confirmed those groups.

use crate::{
    identity::{
        entity::{self, Alias, Entity, EntityKey, audit_alias},
        group::{Group, GroupAlias, Groups},
        group_age::{Confirmation, GroupMaxAge},
    },
    policies::{
        separate,
        stored::{self, PolicyFields, StoredPolicy},
        token_acl::acl_of,
    },
};
use conclave_api::{
    AppState,
    past::{KeepAlive, PastConfiguration, PastObject},
};
use conclave_service::{
    leases::Token,
    mounts::{LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_types::calendar::to_state_ms;
use conclave_vault_policy::Acl;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};
use tokio::runtime::Handle;

const ENTITIES_PER_PAGE: usize = 1_024;
/// The most entities of a namespace, and the most users or roles of a mount. All are in memory.
pub const OBJECTS_MAX: usize = 250_000;

/// The records as they are now, or after [`Self::roll_back`] as they were at its time.
pub struct PastPermissions {
    namespace: Namespace,
    /// State time.
    time_ms: u64,
    policies: BTreeMap<String, Arc<StoredPolicy>>,
    pub groups: Arc<Groups>,
    pub entities: BTreeMap<String, Arc<Entity>>,
    /// By the [path](EntityKey::path) of each alias.
    entity_ids: HashMap<String, String>,
}

impl PastPermissions {
    /// Reads the current records. It blocks.
    pub fn read(
        app: &AppState,
        namespace: &Namespace,
        time_ms: u64,
        keep_alive: &mut KeepAlive<'_>,
    ) -> Result<Self, OperationError> {
        let (runtime, home) = (Handle::current(), &namespace.home);
        let records = runtime.block_on(app.operations.registry().records(home, app.deadline()))?;
        let mut policies = BTreeMap::new();
        for (name, policy) in records.all::<StoredPolicy>() {
            policies.insert(name.to_owned(), policy?);
        }
        let (mut entities, mut after) = (BTreeMap::new(), None::<String>);
        loop {
            keep_alive()?;
            let page = entity::page(
                app,
                home,
                after.as_deref(),
                ENTITIES_PER_PAGE,
                Some,
                app.deadline(),
            );
            let page = runtime.block_on(page)?;
            after = page.picked.last().map(|entity| entity.id.clone());
            entities.extend(page.picked.into_iter().map(|entity| (entity.id.clone(), entity)));
            check_count(entities.len())?;
            if !page.has_more {
                break;
            }
        }
        Ok(Self {
            namespace: namespace.clone(),
            time_ms,
            policies,
            groups: Groups::load(&records)?,
            entities,
            entity_ids: HashMap::new(),
        })
    }

    /// `mounts` are those of that time. An object whose contents are unknown is left out.
    pub fn roll_back(
        &mut self,
        past: &PastConfiguration,
        mounts: &[Arc<LocatedMount>],
    ) -> Result<(), OperationError> {
        let groups = self.groups.all().map(|group| (group.id.clone(), group.clone()));
        let mut groups: BTreeMap<_, _> = groups.collect();
        for (path, object) in past.objects(&self.namespace, "") {
            let (id, fields) = (
                path.rsplit('/').next().unwrap_or_default(),
                object.fields.as_ref(),
            );
            match object.kind.as_str() {
                "policy" => {
                    self.policies.remove(&object.name);
                    if let Some(fields) = fields {
                        let policy = past_policy(fields, self.time_ms)?;
                        self.policies.insert(object.name.clone(), Arc::new(policy));
                    }
                }
                "group" => {
                    let current_group = groups.remove(id).unwrap_or_default();
                    if let Some(fields) = fields {
                        groups.insert(
                            id.to_owned(),
                            Arc::new(past_group(id, &current_group, object, fields)?),
                        );
                    }
                }
                "person" => {
                    let current_entity = self.entities.remove(id).unwrap_or_default();
                    if let Some(fields) = fields {
                        let entity = past_entity(id, &current_entity, fields, self.time_ms)?;
                        self.entities.insert(id.to_owned(), Arc::new(entity));
                    }
                }
                _ => {}
            }
        }
        self.groups = Arc::new(Groups::of_mounts(mounts).with_groups(groups.into_values()));
        for entity in self.entities.values() {
            for Alias {
                mount_accessor, name, ..
            } in &entity.aliases
            {
                let key = EntityKey::Alias { mount_accessor, name };
                self.entity_ids.insert(key.path(), entity.id.clone());
            }
        }
        Ok(())
    }

    /// Finds an entity by its ID or an alias.
    pub fn entity(&self, key: EntityKey<'_>) -> Option<&Arc<Entity>> {
        match key {
            EntityKey::Id(id) => self.entities.get(id),
            _ => self.entities.get(self.entity_ids.get(&key.path())?),
        }
    }

    fn entity_of(&self, token: &Token) -> Option<&Entity> {
        self.entities.get(token.entity.as_ref()?).map(|entity| &**entity)
    }

    fn policy(&self, name: &str) -> Option<Arc<StoredPolicy>> {
        stored::effective(self.policies.get(name).cloned(), name, self.time_ms)
    }

    /// Like [`separate::policy_names`].
    pub fn policy_names(&self) -> Result<Vec<(String, bool)>, OperationError> {
        let mut names: Vec<String> = self.policies.keys().cloned().collect();
        if let Err(position) = names.binary_search_by(|name| name.as_str().cmp(stored::DEFAULT)) {
            names.insert(position, stored::DEFAULT.to_owned());
        }
        separate::with_templating(&self.namespace.path, names, &mut |name| Ok(self.policy(name)))
    }

    pub fn acl(&self, token: &Token) -> Result<Acl, OperationError> {
        let (path, entity) = (&self.namespace.path, self.entity_of(token));
        acl_of(
            path,
            &token.policies,
            entity,
            &self.groups,
            self.time_ms,
            &mut |name| Ok(self.policy(name)),
        )
    }

    /// Like [`separate::separate_acls`].
    pub fn separate_acls(&self, token: &Token) -> Result<Vec<(String, Acl)>, OperationError> {
        let (path, member) = (
            &self.namespace.path,
            self.entity_of(token).map(|entity| (entity, &*self.groups)),
        );
        separate::acls_of(path, &token.policies, member, self.time_ms, &mut |name| {
            Ok(self.policy(name))
        })
    }

    /// The unknown facts on which the access of a token with these policies depends, as the report's conditions.
    pub fn unknown_conditions<'a>(
        &self,
        token: &Token,
        mut policy_names: impl Iterator<Item = &'a str>,
    ) -> Vec<String> {
        let aliases = || {
            self.entity_of(token)
                .into_iter()
                .flat_map(|entity| &entity.aliases)
        };
        let may_have_been_stale = |alias: &Alias| {
            let mount = self.groups.auth_mounts.get(&alias.mount_accessor);
            !alias.groups.is_empty()
                && mount.is_some_and(|mount| mount.max_age != GroupMaxAge::Unlimited)
                && alias
                    .confirmation
                    .is_some_and(|confirmation| confirmation.time_ms >= self.time_ms)
        };
        let mut conditions = Vec::new();
        if aliases().any(may_have_been_stale) {
            conditions.push("unknown: whether its external groups were older than group_max_age".to_owned());
        }
        if aliases().any(|alias| alias.changed_ms >= self.time_ms)
            && policy_names.any(|name| self.uses_logins(name))
        {
            conditions.push("unknown: whether its login had the metadata that it has now".to_owned());
        }
        conditions
    }

    /// The policies whose templates use what logins reported, if any login has changed that since.
    pub fn undecidable_policies(&self) -> Vec<&str> {
        let mut aliases = self.entities.values().flat_map(|entity| &entity.aliases);
        let has_changed = aliases.any(|alias| alias.changed_ms >= self.time_ms);
        let names = self.policies.keys().map(String::as_str);
        names
            .filter(|name| has_changed && self.uses_logins(name))
            .collect()
    }

    /// History lacks the name of an AppRole alias too, because that is the role ID.
    fn uses_logins(&self, policy_name: &str) -> bool {
        self.policy(policy_name).is_some_and(|policy| {
            let templates = policy.fields().text.split("identity.entity.aliases.").skip(1);
            let mut selectors = templates.filter_map(|rest| rest.split("}}").next());
            selectors.any(|selector| selector.contains("metadata.") || selector.starts_with("auth_approle_"))
        })
    }
}

/// Fails above [`OBJECTS_MAX`].
pub fn check_count(count: usize) -> Result<(), OperationError> {
    if count > OBJECTS_MAX {
        return Err(OperationError::Invalid(format!(
            "a namespace has more than {OBJECTS_MAX} entities, or a mount as many users or roles, which is the limit of the \
             access report for a past time"
        )));
    }
    Ok(())
}

/// Reads a field of a history view. One that is absent counts as `null`.
pub fn field<T: DeserializeOwned>(fields: &Map<String, Value>, name: &str) -> Result<T, OperationError> {
    T::deserialize(fields.get(name).unwrap_or(&Value::Null)).map_err(|_| malformed(name))
}

pub fn malformed(field_name: &str) -> OperationError {
    OperationError::Damaged(format!(
        "this version of Conclave cannot parse an event's field {field_name}"
    ))
}

fn past_policy(fields: &Map<String, Value>, time_ms: u64) -> Result<StoredPolicy, OperationError> {
    let expiration: Option<String> = field(fields, "expiration")?;
    let expires_ms = expiration.map(|text| {
        let date_ms = text
            .parse::<jiff::Timestamp>()
            .map(jiff::Timestamp::as_millisecond);
        date_ms
            .map(|date_ms| to_state_ms(date_ms.unsigned_abs()))
            .map_err(|_| malformed("expiration"))
    });
    Ok(StoredPolicy::from(PolicyFields {
        text: field(fields, "policy")?,
        allows_slashes: field(fields, "allow_slashes_in_identity_templates")?,
        allows_wildcards: field(fields, "allow_wildcards_in_identity_templates")?,
        modified_ms: Some(time_ms),
        expires_ms: expires_ms.transpose()?,
        ..PolicyFields::default()
    }))
}

fn past_group(
    id: &str,
    current: &Group,
    object: &PastObject,
    fields: &Map<String, Value>,
) -> Result<Group, OperationError> {
    let mut group = Group {
        id: id.to_owned(),
        name: field(fields, "name")?,
        is_external: field::<String>(fields, "type")? == "external",
        metadata: field(fields, "metadata")?,
        policies: field(fields, "policies")?,
        alias: field::<Option<GroupAlias>>(fields, "alias")?,
        ..current.clone()
    };
    group.set_member_end_dates(&field(fields, "member_ends_ms")?);
    for (name, members) in [
        ("member_entity_ids", &mut group.entities),
        ("member_group_ids", &mut group.groups),
    ] {
        for (member_id, was_member) in object.members.get(name).into_iter().flatten() {
            match was_member {
                true => members.insert(member_id.clone()),
                false => members.remove(member_id),
            };
        }
    }
    Ok(group)
}

fn past_entity(
    id: &str,
    current: &Entity,
    fields: &Map<String, Value>,
    time_ms: u64,
) -> Result<Entity, OperationError> {
    let recorded_aliases: Vec<Alias> = field(fields, "aliases")?;
    let aliases = recorded_aliases.into_iter().map(|recorded| {
        let current_alias = current.aliases.iter().find(|alias| alias.id == recorded.id);
        let mut alias = current_alias.cloned().unwrap_or_else(|| Alias {
            changed_ms: u64::MAX,
            ..recorded.clone()
        });
        if audit_alias(&alias.mount_accessor, &alias.name) != recorded.name {
            alias.name = recorded.name;
        }
        alias
            .custom_metadata
            .retain(|key, _| alias.role_metadata_keys.contains(key));
        alias.custom_metadata.extend(recorded.custom_metadata);
        alias.groups = recorded.groups;
        if alias.changed_ms >= time_ms && alias.confirmation.is_none() {
            // Its groups count as confirmed, and the report says that this is unknown.
            alias.confirmation = Some(Confirmation {
                time_ms,
                logins_end_ms: None,
            });
        }
        alias
    });
    Ok(Entity {
        id: id.to_owned(),
        name: field(fields, "name")?,
        metadata: field(fields, "metadata")?,
        policies: field(fields, "policies")?,
        is_disabled: field(fields, "disabled")?,
        aliases: aliases.collect(),
        ..Entity::default()
    })
}
