//! Keeps an offboarded person, or any other disabled entity, from becoming a new person at an auth method that replaces theirs.
//!
//! Their entity keeps its aliases at deleted auth methods, and each first login is compared with those. The new method may have
//! another provider, at which the name is a stranger's. So a match is only rejected, and never gets the entity.

use super::{
    entity::{Alias, Entity, EntityKey, SharedKey, find, ids_with_key},
    login::LoginAlias,
};
use conclave_api::AppState;
use conclave_cluster::apply::CLUSTER_SETTINGS;
use conclave_proto::kinds::AuthKind;
use conclave_service::{mounts::Namespace, operations::OperationError};
use tokio::time::Instant;

/// What a login shares with a disabled entity's alias at a deleted auth method with the same kind of provider.
pub enum FormerLogin {
    /// The provider's ID, so it is the same account.
    Account,
    /// Only the name. An administrator admits a namesake by creating their alias.
    Name,
}

impl Entity {
    /// The index keys that one of its aliases has while it is disabled.
    pub(super) fn offboarded_keys<'a>(&self, alias: &'a Alias) -> Vec<SharedKey<'a>> {
        let provider = AuthKind::provider_of_accessor(&alias.mount_accessor);
        let Some(provider) = provider.filter(|_| self.is_disabled) else {
            return Vec::new();
        };
        let (name, id) = (alias.name.as_str(), alias.known_provider_id());
        let mut keys = vec![SharedKey::OffboardedName { provider, name }];
        keys.extend(id.map(|id| SharedKey::OffboardedProviderId { provider, id }));
        keys
    }
}

/// Compares an account's first login at a mount with the former logins of disabled entities, from state machine version 15. It
/// reads this node's applied state, so the caller must have taken a read barrier.
pub async fn find_former_login(
    app: &AppState,
    namespace: &Namespace,
    login: &LoginAlias<'_>,
    deadline: Instant,
) -> Result<Option<FormerLogin>, OperationError> {
    let (home, mount_accessor, name) = (&namespace.home, login.mount_accessor, login.name);
    let is_upgraded = app.cluster.state_machine_version() >= CLUSTER_SETTINGS;
    let Some(provider) = AuthKind::provider_of_accessor(mount_accessor).filter(|_| is_upgraded) else {
        return Ok(None);
    };
    let namesake = find(app, home, login.key(), deadline).await?;
    let alias = namesake.as_ref().and_then(|entity| entity.alias(mount_accessor));
    let mut has_alias = alias.is_some();
    if let Some(id) = login.account.id.as_deref() {
        let (stored_id, key) = (
            alias.and_then(Alias::known_provider_id),
            EntityKey::ProviderId { mount_accessor, id },
        );
        if stored_id == Some(id) || find(app, home, key, deadline).await?.is_some() {
            return Ok(None);
        }
        has_alias &= stored_id.is_none();
        // An alias without an ID may be meant for a namesake, so it decides only if its entity is disabled or had this account.
        let is_same_account = |alias: &Alias| {
            AuthKind::provider_of_accessor(&alias.mount_accessor) == Some(provider)
                && alias.known_provider_id() == Some(id)
        };
        let is_decided = has_alias
            && namesake
                .as_ref()
                .is_some_and(|entity| entity.is_disabled || entity.aliases.iter().any(is_same_account));
        let key = SharedKey::OffboardedProviderId { provider, id };
        if !is_decided && is_at_deleted_mount(app, namespace, key, deadline).await? {
            return Ok(Some(FormerLogin::Account));
        }
    }
    let key = SharedKey::OffboardedName { provider, name };
    let is_blocked = !has_alias && is_at_deleted_mount(app, namespace, key, deadline).await?;
    Ok(is_blocked.then_some(FormerLogin::Name))
}

/// Whether a disabled entity's alias at a deleted auth method has this key.
async fn is_at_deleted_mount(
    app: &AppState,
    namespace: &Namespace,
    key: SharedKey<'_>,
    deadline: Instant,
) -> Result<bool, OperationError> {
    let home = &namespace.home;
    let entity_ids = ids_with_key(app, home, key, usize::MAX).await?;
    if entity_ids.is_empty() {
        return Ok(false);
    }
    let mounts = app.mounts.by_accessor(namespace, deadline).await?;
    for entity_id in entity_ids {
        let Some(entity) = find(app, home, EntityKey::Id(&entity_id), deadline).await? else {
            continue;
        };
        for alias in &entity.aliases {
            let alias_keys = entity.offboarded_keys(alias);
            if !mounts.contains_key(&alias.mount_accessor)
                && alias_keys.iter().any(|alias_key| alias_key.text() == key.text())
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
