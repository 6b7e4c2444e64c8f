//! Removes the entity aliases of an auth mount that was destroyed.

use super::entity::{DIRECTORY, Entity, EntityKey, find_in_draft, replace};
use conclave_catalog::registry::Draft;
use conclave_proto::kinds::AuthKind;
use conclave_service::{
    mounts::AuthCleanUpHook,
    operations::{Caller, OperationError, Operations},
};
use conclave_types::name::NamespacePath;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The number of entities that one command changes.
const BATCH_SIZE: usize = 64;
/// The timeout for one page. Finding it may scan all entities.
const PAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// The clean-up that removes a destroyed auth mount's entity aliases, for `Mounts::forget_also`.
pub fn alias_cleanup_hook(operations: Arc<Operations>) -> Box<AuthCleanUpHook> {
    Box::new(move |caller, home, accessor| {
        Box::pin(remove_aliases(operations.clone(), caller, home, accessor))
    })
}

/// Whether the entity has an alias to remove. A disabled entity keeps one from a provider: the account outlives the mount,
/// and a later auth method must block its name.
fn has_obsolete_alias(entity: &Entity, accessor: &str) -> bool {
    let is_kept = entity.is_disabled && AuthKind::provider_of_accessor(accessor).is_some();
    !is_kept && entity.alias(accessor).is_some()
}

/// Removes a mount's aliases. The entities remain, because they may have aliases at other mounts.
async fn remove_aliases(
    operations: Arc<Operations>,
    caller: Caller,
    home: NamespacePath,
    accessor: String,
) -> Result<(), OperationError> {
    let mut after: Option<String> = None;
    loop {
        let (deadline, mount_accessor) = (Instant::now() + PAGE_TIMEOUT, accessor.clone());
        let called_by_it = move |path: &str, entity: Arc<Entity>| {
            let is_called = has_obsolete_alias(&entity, &mount_accessor);
            is_called.then(|| (path.to_owned(), entity.id.clone()))
        };
        let page = operations
            .registry()
            .page::<Entity, _>(
                &home,
                DIRECTORY,
                after.as_deref(),
                BATCH_SIZE,
                called_by_it,
                deadline,
            )
            .await?;
        let Some((last, _)) = page.picked.last() else {
            return Ok(());
        };
        after = Some(last.clone());
        let forget = |draft: &mut Draft<'_>| {
            for (_, id) in &page.picked {
                let Some(entity) = find_in_draft(draft, &home, EntityKey::Id(id))? else {
                    continue;
                };
                if !has_obsolete_alias(&entity, &accessor) {
                    continue;
                }
                let mut updated_entity = Entity::clone(&entity);
                updated_entity
                    .aliases
                    .retain(|alias| alias.mount_accessor != accessor);
                replace(draft, &home, Some(&entity), Some(&updated_entity))?;
            }
            Ok(())
        };
        let description = "what a removed way to log in called people";
        crate::records::change_records(&operations, &caller, description, forget, deadline).await?;
    }
}
