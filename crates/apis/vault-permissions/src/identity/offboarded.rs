//! Keeps an offboarded person from becoming a new person at an auth method that replaces theirs.
//!
//! Their entity keeps its aliases at deleted auth methods, and each first login is compared with those. The new method may have
//! another provider, at which the name is a stranger's. So a match is only rejected, and never gets the entity.

use super::{
    entity::{Alias, Entity, EntityKey, SharedKey, find, ids_with_key},
    login::LoginAlias,
};
use conclave_api::AppState;
use conclave_proto::kinds::AuthKind;
use conclave_service::{mounts::Namespace, operations::OperationError};
use conclave_types::name::NamespacePath;
use tokio::time::Instant;

/// The kind of provider at which the accounts of this auth mount outlive it.
pub(super) fn provider_of(mount_accessor: &str) -> Option<AuthKind> {
    AuthKind::of_accessor(mount_accessor)?.account_provider()
}

/// The index keys of an account, whichever auth mount it uses.
fn account_keys<'a>(mount_accessor: &str, name: &'a str, id: Option<&'a str>) -> Vec<SharedKey<'a>> {
    let Some(provider) = provider_of(mount_accessor) else {
        return Vec::new();
    };
    let mut keys = vec![SharedKey::OffboardedName { provider, name }];
    keys.extend(id.map(|id| SharedKey::OffboardedProviderId { provider, id }));
    keys
}

impl Entity {
    /// The index keys that one of its aliases has while it is offboarded.
    pub(super) fn offboarded_keys<'a>(&self, alias: &'a Alias) -> Vec<SharedKey<'a>> {
        if !(self.is_disabled && self.is_offboarded) {
            return Vec::new();
        }
        account_keys(&alias.mount_accessor, &alias.name, alias.known_provider_id())
    }
}

/// Whether a login would create an entity, and has the name or ID that an offboarded person had at a deleted auth method with the
/// same kind of provider. It reads this node's applied state, so the caller must have taken a read barrier.
pub async fn is_former_login(
    app: &AppState,
    namespace: &Namespace,
    login: &LoginAlias<'_>,
    deadline: Instant,
) -> Result<bool, OperationError> {
    let home = &namespace.home;
    let keys = account_keys(login.mount_accessor, login.name, login.account.id.as_deref());
    if keys.is_empty() || has_entity(app, home, login, deadline).await? {
        return Ok(false);
    }
    let mounts = app.mounts.by_accessor(namespace, deadline).await?;
    for key in keys {
        for entity_id in ids_with_key(app, home, key, usize::MAX).await? {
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
    }
    Ok(false)
}

/// Whether the account has an alias at the login's mount. An administrator admits a namesake by creating one.
async fn has_entity(
    app: &AppState,
    home: &NamespacePath,
    login: &LoginAlias<'_>,
    deadline: Instant,
) -> Result<bool, OperationError> {
    let mount_accessor = login.mount_accessor;
    let namesake = find(app, home, login.key(), deadline).await?;
    let Some(id) = login.account.id.as_deref() else {
        return Ok(namesake.is_some());
    };
    let alias = namesake.as_ref().and_then(|entity| entity.alias(mount_accessor));
    if alias.is_some_and(|alias| alias.known_provider_id().is_none_or(|stored_id| stored_id == id)) {
        return Ok(true);
    }
    let key = EntityKey::ProviderId { mount_accessor, id };
    Ok(find(app, home, key, deadline).await?.is_some())
}
