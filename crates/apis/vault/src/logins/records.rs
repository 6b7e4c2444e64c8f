//! Reads, writes, lists and deletes the users or roles of a mount.

use super::{
    super::{
        address::RequestTarget,
        call::Call,
        envelope,
        errors::VaultError,
        import_blocks::{BlockKind, ImportBlocks},
        listing::{self, LISTED_MAX},
        query,
    },
    into_operation_error, login_preconditions,
    names::record_name,
};
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{Draft, Record, RegistryError, audit_description};
use conclave_service::{mounts::Engine, operations::OperationError};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;

/// The existence check for a record that the second segment of a path names, as in `users/alice`.
pub fn exists<'a, R: Record>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    Box::pin(async move {
        let (Some(located_mount), Some(rest)) = (&target.mounted, target.rest()) else {
            return Ok(false);
        };
        let name = rest.split('/').nth(1).unwrap_or_default();
        // Only token roles have case-sensitive names.
        let name = match located_mount.mount.engine {
            Engine::Token => name.to_owned(),
            _ => name.to_lowercase(),
        };
        let record = format!("{}/{name}", located_mount.mount.accessor);
        let lookup =
            login_preconditions::find_after_barrier::<R>(app, &target.namespace.home, record, deadline);
        Ok(lookup.await?.is_some())
    })
}

/// Audits the lookup and reads a record.
pub async fn audited_read<R: Record>(call: &Call, name: &str) -> Result<Arc<R>, VaultError> {
    let name = record_name(&call.address, name);
    call.audit_lookup(&format!("{} {name}", R::KIND)).await?;
    let registry = call.app.operations.registry();
    let lookup = registry
        .lookup::<R>(call.namespace_path(), &name, call.deadline())
        .await;
    lookup
        .map_err(OperationError::from)?
        .record
        .ok_or(VaultError::Nothing)
}

/// Creates or updates a record. `change` is given the current one, and runs again after a concurrent write.
pub async fn change<R: Record>(
    call: &Call,
    name: &str,
    change: impl Fn(Option<&R>) -> Result<R, VaultError> + Send + Sync,
) -> Result<(), VaultError> {
    change_and_supply(call, name, None, change).await
}

/// Like [`change`]. The same command resolves the mount's import blocks for `missing`, which the new record has.
pub async fn change_and_supply<R: Record>(
    call: &Call,
    name: &str,
    missing: Option<&str>,
    change: impl Fn(Option<&R>) -> Result<R, VaultError> + Send + Sync,
) -> Result<(), VaultError> {
    let (name, home) = (record_name(&call.address, name), call.namespace_path());
    let edit = |draft: &mut Draft<'_>| {
        let existing_record = match draft.get::<R>(home, &name) {
            // A corrupt record can be overwritten.
            Err(RegistryError::Damaged(_)) => None,
            existing_record => existing_record?,
        };
        let record = change(existing_record.as_deref()).map_err(into_operation_error)?;
        draft.put(home, &name, &record)?;
        missing.map_or(Ok(()), |missing| {
            ImportBlocks::supply(draft, &call.address.mounted, BlockKind::Mount, "", missing)
        })
    };
    Ok(call.change(&audit_description::<R>(home, &name), edit).await?)
}

/// Deletes a record, if it exists.
pub async fn delete<R: Record>(call: &Call, name: &str) -> Result<ApiResponse, VaultError> {
    let (name, home) = (record_name(&call.address, name), call.namespace_path());
    let edit = |draft: &mut Draft<'_>| Ok(draft.delete::<R>(home, &name)?);
    call.change(&audit_description::<R>(home, &name), edit).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// Lists the names of a mount's records of one kind.
pub async fn list<R: Record>(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup(&format!("all {}s", R::KIND)).await?;
    let (mount, registry) = (
        &call.address.mounted.mount.accessor,
        call.app.operations.registry(),
    );
    let after = query::parameter(call.query(), "after").unwrap_or_default();
    let limit = listing::limit(&call)?.unwrap_or(usize::MAX).min(LISTED_MAX + 1);
    let names = registry.names_after::<R>(call.namespace_path(), mount, &after, limit, call.deadline());
    let names = names.await.map_err(OperationError::from)?;
    if names.len() > LISTED_MAX {
        return Err(listing::too_many_keys_error());
    }
    listing::list_response_in_order(&call, names)
}
