//! Matches a login to an entity by its provider's immutable ID, because a name can change or pass to another person.

use super::{
    entity::{Alias, Entity, EntityKey, SharedKey, find, find_in_draft, fold_case, ids_with_key, replace},
    login::{GITHUB_USER_ID_KEY, LoginAlias},
};
use conclave_api::AppState;
use conclave_catalog::registry::Draft;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use std::sync::Arc;
use tokio::time::Instant;

/// The most former names of a GitHub account that are stored, and the most of its entities that a login examines.
const RENAMES_MAX: usize = 16;

/// What a provider reports about an account in addition to its name.
#[derive(Clone, Default)]
pub struct ProviderAccount {
    /// Immutable, case-sensitive and unique within the mount.
    pub id: Option<String>,
    pub verified_email: Option<String>,
}

impl Alias {
    /// The provider's ID. GitHub's is in the metadata of aliases from before state machine version 15.
    pub fn known_provider_id(&self) -> Option<&str> {
        let github_id = self.metadata.get(GITHUB_USER_ID_KEY);
        let github_id = github_id.filter(|_| is_github(&self.mount_accessor));
        self.provider_id.as_ref().or(github_id).map(String::as_str)
    }

    /// Points the alias at the account that an administrator names. The next login binds that account's ID.
    /// A disabled entity keeps its ID, so that its account stays locked out.
    pub fn reassign(&mut self, mount_accessor: &str, name: &str, is_disabled: bool) {
        let is_same_mount = self.mount_accessor == mount_accessor;
        if !is_same_mount || fold_case(&self.name) != fold_case(name) {
            self.provider_id = self.provider_id.take().filter(|_| is_same_mount && is_disabled);
            self.verified_email = None;
            self.former_names.clear();
        }
        (self.mount_accessor, self.name) = (mount_accessor.to_owned(), name.to_owned());
    }

    /// What follows its name once that has passed to another account.
    pub(super) fn former_suffix(&self) -> String {
        format!(" (former {})", self.id)
    }

    /// Follows a rename at the provider.
    pub(super) fn rename(&mut self, name: &str) {
        let former_name = std::mem::replace(&mut self.name, name.to_owned());
        if is_github(&self.mount_accessor) {
            self.former_names.retain(|other_name| other_name != name);
            self.former_names.insert(0, former_name);
            self.former_names.truncate(RENAMES_MAX);
        }
    }
}

/// Anyone can take a free GitHub name, and user mappings and policy templates grant by name. So there a name stays
/// reserved for its first account until an administrator changes the alias.
pub(super) fn is_github(mount_accessor: &str) -> bool {
    mount_accessor.starts_with("auth_github_")
}

/// The ID of the entity of a GitHub account whose alias is not bound to its ID yet. Before state machine version 15, each
/// rename created another entity.
///
/// # Errors
/// `Denied` if any entity of the account is disabled, or its name is a former one of another account.
pub(super) async fn unbound_github_entity(
    app: &AppState,
    home: &NamespacePath,
    login: &LoginAlias<'_>,
    deadline: Instant,
) -> Result<Option<String>, OperationError> {
    let (mount_accessor, name) = (login.mount_accessor, login.name);
    let Some(id) = login.account.id.as_deref().filter(|_| is_github(mount_accessor)) else {
        return Ok(None);
    };
    let mut candidates = Vec::new();
    for key in [
        SharedKey::FormerName { mount_accessor, name },
        SharedKey::UnboundProviderId { mount_accessor, id },
    ] {
        for entity_id in ids_with_key(app, home, key, RENAMES_MAX).await? {
            if let Some(entity) = find(app, home, EntityKey::Id(&entity_id), deadline).await?
                && let Some(alias) = entity.alias(mount_accessor)
            {
                if entity.is_disabled || alias.known_provider_id() != Some(id) {
                    return Err(OperationError::Denied);
                }
                candidates.push((alias.name.eq_ignore_ascii_case(name), alias.changed_ms, entity_id));
            }
        }
    }
    Ok(candidates.into_iter().max().map(|(.., entity_id)| entity_id))
}

/// Finds a login's entity, and takes the login's name from any other. `unbound_id` is from [`unbound_github_entity`].
pub(super) fn claim_entity(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    login: &LoginAlias<'_>,
    unbound_id: Option<&str>,
) -> Result<Option<Arc<Entity>>, OperationError> {
    let mount_accessor = login.mount_accessor;
    let namesake = find_in_draft(draft, home, login.key())?;
    let namesake_alias = namesake.as_ref().and_then(|entity| entity.alias(mount_accessor));
    if namesake_alias.is_some_and(|alias| login.is_other_subject(alias)) {
        return Err(OperationError::Denied);
    }
    let namesake_has_id = namesake_alias.is_some_and(|alias| alias.provider_id.is_some());
    let Some(id) = login.account.id.as_deref() else {
        return Ok(namesake);
    };
    let mut owner = find_in_draft(draft, home, EntityKey::ProviderId { mount_accessor, id })?;
    if let (None, Some(entity_id)) = (&owner, unbound_id) {
        let entity = find_in_draft(draft, home, EntityKey::Id(entity_id))?;
        let has_id = |entity: &Arc<Entity>| {
            entity.alias(mount_accessor).and_then(Alias::known_provider_id) == Some(id)
        };
        // A concurrent change has moved the alias.
        owner = Some(entity.filter(has_id).ok_or(OperationError::JudgedAnew)?);
    }
    let Some(namesake) =
        namesake.filter(|namesake| owner.as_ref().is_none_or(|owner| owner.id != namesake.id))
    else {
        return Ok(owner);
    };
    // An alias without an ID stands for any account with its name, so its offboarding applies to a renamed account too.
    if !namesake_has_id && (owner.is_none() || namesake.is_disabled) {
        return Ok(Some(namesake));
    }
    let mut updated_entity = Entity::clone(&namesake);
    if let Some(alias) = updated_entity.alias_mut(mount_accessor) {
        alias.name = alias.name.clone() + &alias.former_suffix();
        // The other values repeat the name, and would fill policy templates with the new owner's paths.
        alias.metadata.retain(|key, _| key == GITHUB_USER_ID_KEY);
        alias.verified_email = None;
    }
    replace(draft, home, Some(&namesake), Some(&updated_entity))?;
    Ok(owner)
}
