//! Finds the entity for a login by its alias, and creates it at the first login.

use super::{
    entity::{Alias, Entity, EntityKey, audit_alias, find, find_in_draft, fold_case, replace},
    group_age::ConfirmationLimits,
    provider_account::{ProviderAccount, claim_entity, is_github, unbound_github_entity},
};
use crate::policies::stored::expiry_clock_ms;
use conclave_api::AppState;
use conclave_catalog::registry::Draft;
use conclave_cluster::apply::CLUSTER_SETTINGS;
use conclave_proto::tasks::GROUPS_KEY;
use conclave_service::{
    mounts::random_uuid,
    operations::{AuthzPreconditions, Caller, OperationError},
};
use conclave_types::name::{NamespacePath, is_invisible};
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
    pub account: ProviderAccount,
    pub limits: ConfirmationLimits,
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
/// `Denied` if the entity is disabled, or the name is reserved for another account.
pub async fn find_or_create_entity(
    app: &AppState,
    caller: &Caller,
    home: &NamespacePath,
    mut login_alias: LoginAlias<'_>,
    deadline: Instant,
) -> Result<(String, String), OperationError> {
    login_alias.check_names()?;
    let is_upgraded = app.cluster.state_machine_version() >= CLUSTER_SETTINGS;
    if !is_upgraded {
        login_alias.account = ProviderAccount::default();
    }
    let (login_alias, now_ms) = (&login_alias, expiry_clock_ms(app));
    let unbound_id = unbound_github_entity(app, home, login_alias, deadline).await?;
    // A stale read is safe: the entity is checked again whenever the token is used.
    if let Some(entity) = find(app, home, login_alias.key(), deadline).await?
        && let Some(alias) = entity.alias(login_alias.mount_accessor)
        && !login_alias.is_other_subject(alias)
        && login_alias.applied_to(alias, is_upgraded, now_ms) == *alias
    {
        return entity.id_and_name_if_enabled();
    }
    let change = |draft: &mut Draft<'_>| {
        let before = claim_entity(draft, home, login_alias, unbound_id.as_deref())?;
        let mut entity = before.as_deref().cloned().unwrap_or_else(|| Entity::new(now_ms));
        if entity.is_disabled {
            return Err(OperationError::Denied);
        }
        if let Some(alias) = entity.alias_mut(login_alias.mount_accessor) {
            *alias = login_alias.applied_to(alias, is_upgraded, now_ms);
        } else {
            let alias = Alias::new(login_alias.mount_accessor, login_alias.name, now_ms);
            entity
                .aliases
                .push(login_alias.applied_to(&alias, is_upgraded, now_ms));
        }
        if before.as_deref() != Some(&entity) {
            replace(draft, home, before.as_deref(), Some(&entity))?;
        }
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

/// Stores the groups that a renewal reports for an alias, and nothing else of it. Returns whether the account belongs to
/// the entity with this ID.
pub async fn refresh_groups(
    app: &AppState,
    caller: &Caller,
    home: &NamespacePath,
    entity_id: &str,
    login_alias: LoginAlias<'_>,
) -> Result<bool, OperationError> {
    login_alias.check_names()?;
    let is_upgraded = app.cluster.state_machine_version() >= CLUSTER_SETTINGS;
    let (key, now_ms) = (login_alias.key(), expiry_clock_ms(app));
    let refresh = |entity: Option<&Entity>| {
        let mut entity = entity.filter(|entity| entity.has_id(entity_id))?.clone();
        let alias = entity.alias_mut(login_alias.mount_accessor)?;
        let ids = alias.known_provider_id().zip(login_alias.account.id.as_deref());
        if ids.is_some_and(|(stored_id, id)| stored_id != id) {
            return None;
        }
        login_alias.store_groups(alias, is_upgraded, now_ms);
        Some(entity)
    };
    let before = find(app, home, key, app.deadline()).await?;
    let Some(entity) = refresh(before.as_deref()) else {
        return Ok(false);
    };
    if before.as_deref() == Some(&entity) {
        return Ok(true);
    }
    let change = |draft: &mut Draft<'_>| {
        let before = find_in_draft(draft, home, key)?;
        let Some(entity) = refresh(before.as_deref()) else {
            return Ok(false);
        };
        replace(draft, home, before.as_deref(), Some(&entity))?;
        Ok(true)
    };
    let description = format!(
        "the groups of {} at {}",
        login_alias.name, login_alias.mount_accessor
    );
    crate::records::change_records(&app.operations, caller, &description, change, app.deadline()).await
}

impl<'a> LoginAlias<'a> {
    /// An alias of which only the name is known.
    pub fn named(mount_accessor: &'a str, name: &'a str) -> Self {
        static NO_METADATA: BTreeMap<String, String> = BTreeMap::new();
        Self {
            mount_accessor,
            name,
            metadata: &NO_METADATA,
            role_metadata: &NO_METADATA,
            groups: &[],
            account: ProviderAccount::default(),
            limits: ConfirmationLimits::default(),
        }
    }

    pub(super) fn key(&self) -> EntityKey<'a> {
        EntityKey::Alias {
            mount_accessor: self.mount_accessor,
            name: self.name,
        }
    }

    fn check_names(&self) -> Result<(), OperationError> {
        let invalid = |reason: &str| Err(OperationError::Invalid(reason.to_owned()));
        if self.name.is_empty() {
            return invalid("missing name in alias");
        }
        if self.groups.len() > GROUPS_MAX {
            return invalid("the login reports more than 1024 groups");
        }
        let mut names = self.groups.iter().map(String::as_str).chain([self.name]);
        if names.any(|name| name.len() > NAME_BYTES_MAX) {
            return invalid("an alias or group name of the login has more than 1024 bytes");
        }
        if self.account.id.as_ref().is_some_and(|id| !is_printable(id)) {
            return invalid(
                "the provider's ID of the account must have 1 to 1024 bytes, and no invisible characters",
            );
        }
        Ok(())
    }

    /// Aliases are found without regard to case, as in Vault, but OIDC subjects are case-sensitive. The role of single sign-on
    /// has this key. A GitHub name can pass to another account, which must not inherit the entity.
    pub(super) fn is_other_subject(&self, alias: &Alias) -> bool {
        let user_ids = alias
            .metadata
            .get(GITHUB_USER_ID_KEY)
            .zip(self.metadata.get(GITHUB_USER_ID_KEY));
        (self.role_metadata.contains_key(GROUPS_KEY) && alias.name != self.name)
            || (is_github(self.mount_accessor) && user_ids.is_some_and(|(stored_id, id)| stored_id != id))
    }

    /// The alias as this login leaves it. `is_upgraded`: the cluster has state machine version 15.
    fn applied_to(&self, stored_alias: &Alias, is_upgraded: bool, now_ms: u64) -> Alias {
        let mut alias = stored_alias.clone();
        if fold_case(&alias.name) != fold_case(self.name) {
            alias.rename(self.name);
        }
        alias.provider_id = self.account.id.clone().or(alias.provider_id);
        alias.verified_email = self
            .account
            .verified_email
            .clone()
            .filter(|email| is_printable(email));
        alias.metadata = self.metadata.clone();
        // A pair that the role no longer sets must stop granting access. Administrators' own pairs stay.
        let outdated_keys = &alias.role_metadata_keys;
        alias
            .custom_metadata
            .retain(|key, _| !outdated_keys.contains(key));
        alias.custom_metadata.extend(self.role_metadata.clone());
        alias.role_metadata_keys = self.role_metadata.keys().cloned().collect();
        if alias != *stored_alias {
            alias.changed_ms = now_ms;
        }
        self.store_groups(&mut alias, is_upgraded, now_ms);
        alias
    }

    /// A confirmation is part of the entity's own record, so it invalidates no other entity's cached permissions.
    fn store_groups(&self, alias: &mut Alias, is_upgraded: bool, now_ms: u64) {
        let groups: BTreeSet<String> = self.groups.iter().cloned().collect();
        if alias.groups != groups {
            (alias.groups, alias.changed_ms) = (groups, now_ms);
        }
        let is_dated = is_upgraded && !alias.groups.is_empty();
        alias.confirmation = is_dated.then(|| self.limits.confirm(alias.confirmation, now_ms));
    }
}

fn is_printable(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(is_invisible)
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

    pub(super) fn alias_mut(&mut self, mount_accessor: &str) -> Option<&mut Alias> {
        let mut aliases = self.aliases.iter_mut();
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
