//! Enforces [import blocks](ImportBlocks). The routes that manage them are in `conclave-vault-sys`.

use crate::{
    call::Call,
    errors::{Reason, VaultError, rejected},
};
use conclave_api::AppState;
use conclave_catalog::registry::Draft;
use conclave_proto::import_blocks::{POLICY_TEXT, TOKEN_MOUNT};
use conclave_service::{
    mounts::{LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_types::shell::namespace_option;
use std::sync::Arc;

pub use conclave_proto::import_blocks::{BIND_PASSWORD, BlockKind, ImportBlock};
pub use conclave_service::mounts::ImportBlocks;

/// The active blocks of the request's mount.
pub async fn of_mount(call: &Call) -> Result<Vec<ImportBlock>, VaultError> {
    Ok(read_current(call).await?.all(&call.address.mounted.path))
}

/// An active block of a role or key in the request's mount, or else one of the whole mount.
pub async fn find(call: &Call, kind: BlockKind, name: &str) -> Result<Option<ImportBlock>, VaultError> {
    Ok(read_current(call)
        .await?
        .find(&call.address.mounted.path, kind, name))
}

/// Returns an inner error if logins through this role are blocked. The request must have taken a read barrier.
pub(crate) async fn check_role(
    app: &AppState,
    mounted: &LocatedMount,
    role: &str,
) -> Result<Result<(), VaultError>, OperationError> {
    let block = read_local(app, mounted)
        .await?
        .find(&mounted.path, BlockKind::Role, role);
    Ok(block.map_or(Ok(()), |block| Err(rejection(&block, &mounted.namespace))))
}

/// Fails if a policy of a new token is blocked. The request must have taken a read barrier.
pub(crate) async fn check_policies(call: &Call, policies: &[String]) -> Result<(), VaultError> {
    let record = read_local(&call.app, &call.address.mounted).await?;
    // A block of the whole mount applies only to token roles.
    let block = policies
        .iter()
        .filter_map(|name| record.find(TOKEN_MOUNT, BlockKind::Policy, name))
        .find(|block| block.kind == BlockKind::Policy);
    block.map_or(Ok(()), |block| Err(rejection(&block, &call.address.namespace)))
}

/// Resolves the block of a policy that did not exist, in the command that writes it.
pub(crate) fn supply_policy(
    draft: &mut Draft<'_>,
    namespace: &Namespace,
    name: &str,
) -> Result<(), OperationError> {
    let selector = ImportBlock::new(TOKEN_MOUNT, BlockKind::Policy, name, POLICY_TEXT, "");
    ImportBlocks::resolve(draft, namespace, &selector)
}

/// The error for a blocked request. A login is not told the block's reason, which can name policies and groups.
pub fn rejection(block: &ImportBlock, namespace: &Namespace) -> VaultError {
    let option = namespace_option(namespace.path.as_str());
    let message = match block.blocks_logins() {
        true => format!(
            "{block} is blocked because its import from Vault is incomplete (missing: {}); an administrator can see why \
             with `conclave mount block list{option}`",
            block.missing
        ),
        false => format!(
            "an import has reserved {block}: {}. To use a different key, run `{}{option}`",
            block.reason.trim_end_matches('.'),
            block.lift_command()
        ),
    };
    rejected(Reason::ImportBlocked, message)
}

async fn read_current(call: &Call) -> Result<Arc<ImportBlocks>, OperationError> {
    call.app.cluster.read_barrier(call.deadline()).await?;
    read_local(&call.app, &call.address.mounted).await
}

/// A mount's blocks in this node's applied state.
pub async fn read_local(app: &AppState, mounted: &LocatedMount) -> Result<Arc<ImportBlocks>, OperationError> {
    let lookup = ImportBlocks::lookup(&app.operations, &mounted.namespace, &mounted.path, app.deadline());
    Ok(lookup.await?.record.unwrap_or_default())
}
