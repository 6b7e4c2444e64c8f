//! Finds the entity for a login by its alias, and creates it at the first login.

use super::entity::{Alias, Entity, EntityKey, audit_alias, find, find_in_draft, replace};
use crate::policies::stored::expiry_clock_ms;
use conclave_api::AppState;
use conclave_proto::tasks::GROUPS_KEY;
use conclave_service::{
    mounts::random_uuid,
    operations::{AuthzPreconditions, Caller, OperationError},
};
use conclave_types::name::NamespacePath;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The alias that an auth method reports for a login.
pub struct LoginAlias<'a> {
    pub mount_accessor: &'a str,
    pub name: &'a str,
    pub metadata: &'a BTreeMap<String, String>,
    /// The `alias_metadata` of the role or user. It becomes part of the alias's custom metadata.
    pub role_metadata: &'a BTreeMap<String, String>,
    /// The user's groups, by the auth method's names for them.
    pub groups: &'a [String],
}

/// The alias metadata that has the ID of a GitHub account.
pub const GITHUB_USER_ID_KEY: &str = "github_user_id";

/// The maximum number of groups that a login can report.
pub const GROUPS_MAX: usize = 1_024;
/// The maximum length of an entity, alias or group name.
pub const NAME_BYTES_MAX: usize = 1_024;

/// Returns the entity's ID and name. Concurrent first logins, at any nodes, get the same entity.
///
/// # Errors
/// `Denied` if the entity is disabled, or has another subject of single sign-on.
pub async fn find_or_create_entity(
    app: &AppState,
    caller: &Caller,
    home: &NamespacePath,
    login_alias: LoginAlias<'_>,
    deadline: Instant,
) -> Result<(String, String), OperationError> {
    check_names(login_alias.name, login_alias.groups)?;
    let key = EntityKey::Alias {
        mount_accessor: login_alias.mount_accessor,
        name: login_alias.name,
    };
    // A stale read is safe: the entity is checked again whenever the token is used.
    if let Some(entity) = find(app, home, key, deadline).await?
        && entity
            .alias(login_alias.mount_accessor)
            .is_some_and(|alias| !login_alias.is_other_subject(alias) && login_alias.is_up_to_date(alias))
    {
        return entity.id_and_name_if_enabled();
    }
    let change = |draft: &mut conclave_catalog::registry::Draft<'_>| {
        let (before, now_ms) = (find_in_draft(draft, home, key)?, expiry_clock_ms(app));
        let mut entity = before.as_deref().cloned().unwrap_or_else(|| Entity::new(now_ms));
        if entity.is_disabled {
            return Err(OperationError::Denied);
        }
        match entity
            .aliases
            .iter_mut()
            .find(|alias| alias.mount_accessor == login_alias.mount_accessor)
        {
            Some(alias) if login_alias.is_other_subject(alias) => return Err(OperationError::Denied),
            Some(alias) if login_alias.is_up_to_date(alias) => return Ok((entity.id, entity.name)),
            Some(alias) => login_alias.apply_to(alias, now_ms),
            None => {
                let mut alias = Alias::new(login_alias.mount_accessor, login_alias.name, now_ms);
                login_alias.apply_to(&mut alias, now_ms);
                entity.aliases.push(alias);
            }
        }
        replace(draft, home, before.as_deref(), Some(&entity))?;
        Ok((entity.id, entity.name))
    };
    // This change is independent of the login's preconditions, and must not spend a use of the presented
    // credential.
    let caller = &Caller {
        basis: AuthzPreconditions::default(),
        ..caller.clone()
    };
    let name = audit_alias(login_alias.mount_accessor, login_alias.name);
    let description = format!("who is {name} at {}", login_alias.mount_accessor);
    crate::records::change_records(&app.operations, caller, &description, change, deadline).await
}

/// Stores the groups that a renewal reports for an alias. Returns whether the alias belongs to the entity with this ID.
pub async fn refresh_groups(
    app: &AppState,
    caller: &Caller,
    home: &NamespacePath,
    entity_id: &str,
    (mount_accessor, name): (&str, &str),
    groups: &[String],
) -> Result<bool, OperationError> {
    check_names(name, groups)?;
    let (key, groups) = (
        EntityKey::Alias { mount_accessor, name },
        BTreeSet::from_iter(groups.iter().cloned()),
    );
    let change = |draft: &mut conclave_catalog::registry::Draft<'_>| {
        let before = find_in_draft(draft, home, key)?;
        let Some(before) = before.filter(|entity| entity.has_id(entity_id)) else {
            return Ok(false);
        };
        let mut entity = Entity::clone(&before);
        for alias in entity
            .aliases
            .iter_mut()
            .filter(|alias| alias.mount_accessor == mount_accessor)
        {
            (alias.groups, alias.changed_ms) = (groups.clone(), expiry_clock_ms(app));
        }
        replace(draft, home, Some(&before), Some(&entity))?;
        Ok(true)
    };
    let entity = find(app, home, key, app.deadline()).await?;
    let Some(entity) = entity.filter(|entity| entity.has_id(entity_id)) else {
        return Ok(false);
    };
    if entity
        .alias(mount_accessor)
        .is_some_and(|alias| alias.groups == groups)
    {
        return Ok(true);
    }
    let description = format!("the groups of {name} at {mount_accessor}");
    crate::records::change_records(&app.operations, caller, &description, change, app.deadline()).await
}

fn check_names(alias: &str, groups: &[String]) -> Result<(), OperationError> {
    let invalid = |reason: &str| Err(OperationError::Invalid(reason.to_owned()));
    if alias.is_empty() {
        return invalid("missing name in alias");
    }
    if groups.len() > GROUPS_MAX {
        return invalid("the login reports more than 1024 groups");
    }
    let mut names = groups.iter().map(String::as_str).chain([alias]);
    if names.any(|name| name.len() > NAME_BYTES_MAX) {
        return invalid("an alias or group name of the login has more than 1024 bytes");
    }
    Ok(())
}

impl LoginAlias<'_> {
    /// Aliases are found without regard to case, as in Vault, but OIDC subjects are case-sensitive. The role of single sign-on
    /// has this key. A GitHub name can pass to another account, which must not inherit the entity.
    fn is_other_subject(&self, alias: &Alias) -> bool {
        let user_ids = alias
            .metadata
            .get(GITHUB_USER_ID_KEY)
            .zip(self.metadata.get(GITHUB_USER_ID_KEY));
        (self.role_metadata.contains_key(GROUPS_KEY) && alias.name != self.name)
            || (self.mount_accessor.starts_with("auth_github_")
                && user_ids.is_some_and(|(stored_id, id)| stored_id != id))
    }

    /// Whether the stored alias already has all of this.
    fn is_up_to_date(&self, alias: &Alias) -> bool {
        let is_stored = |(key, value): (&String, &String)| alias.custom_metadata.get(key) == Some(value);
        alias.metadata == *self.metadata
            && alias.role_metadata_keys.iter().eq(self.role_metadata.keys())
            && self.role_metadata.iter().all(is_stored)
            && alias
                .groups
                .iter()
                .eq(self.groups.iter().collect::<BTreeSet<_>>())
    }

    fn apply_to(&self, alias: &mut Alias, now_ms: u64) {
        alias.metadata = self.metadata.clone();
        // A pair that the role no longer sets must stop granting access. Administrators' own pairs stay.
        let outdated_keys = &alias.role_metadata_keys;
        alias
            .custom_metadata
            .retain(|key, _| !outdated_keys.contains(key));
        alias.custom_metadata.extend(self.role_metadata.clone());
        alias.role_metadata_keys = self.role_metadata.keys().cloned().collect();
        alias.groups = self.groups.iter().cloned().collect();
        alias.changed_ms = now_ms;
    }
}

impl Entity {
    /// An entity with a generated name.
    pub fn new(now_ms: u64) -> Self {
        let id = random_uuid();
        Self {
            // Long enough to be unique.
            name: format!("entity_{}", &random_uuid()[..18]),
            id,
            made_ms: now_ms,
            changed_ms: now_ms,
            ..Self::default()
        }
    }

    pub fn alias(&self, mount_accessor: &str) -> Option<&Alias> {
        let mut aliases = self.aliases.iter();
        aliases.find(|alias| alias.mount_accessor == mount_accessor)
    }

    /// Whether this is its ID, or that of an entity that was merged into it.
    fn has_id(&self, id: &str) -> bool {
        self.id == id || self.merged.iter().any(|merged_id| merged_id == id)
    }

    fn id_and_name_if_enabled(&self) -> Result<(String, String), OperationError> {
        if self.is_disabled {
            Err(OperationError::Denied)
        } else {
            Ok((self.id.clone(), self.name.clone()))
        }
    }
}

impl Alias {
    pub fn new(mount_accessor: &str, name: &str, now_ms: u64) -> Self {
        Self {
            id: random_uuid(),
            mount_accessor: mount_accessor.to_owned(),
            name: name.to_owned(),
            made_ms: now_ms,
            changed_ms: now_ms,
            ..Self::default()
        }
    }
}
