//! The handler that moves a secret to another name in its mount.

use super::mount::{KvMount, MountKind, parse_name};
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
};
use conclave_api::token_auth::SecretAccess;
use conclave_cluster::model::Action;
use conclave_identity::{Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, PreconditionGranularity};
use conclave_proto::{
    messages::ErrorCode,
    store::{MoveSecret, SecretMoved},
};
use conclave_service::operations::{CheckedChange, OperationError};
use conclave_types::{grants::Action as Right, name::SecretName};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;

pub(crate) async fn move_secret(call: Call) -> Result<Json<SecretMoved>, NativeError> {
    let request: MoveSecret = call.parse_body()?;
    let from = parse_name(&request.secret)?;
    let to = SecretName::new(&request.to).map_err(|error| invalid_field("to", &error.to_string()))?;
    let mount = KvMount::resolve(&call, &request.location, Action::Move, &request.secret).await?;
    // Every version moves, also deleted ones, to where the caller may be able to undelete and read it.
    let versions = mount.authorize(&from, SecretAccess::ImportAndCompare).await?;
    let destination = mount.authorize(&to, SecretAccess::Import).await?;
    let mut source = mount.authorize(&from, SecretAccess::Destroy).await?;
    mount.reject(MountKind::Yaml, &source, "does not support moves")?;
    if call.credential.is_token() {
        for basis in [versions.caller.basis, destination.caller.basis] {
            let preconditions = basis.preconditions().to_vec();
            source.caller.basis = source
                .caller
                .basis
                .and(Arc::new(OtherAuthorization(basis)), preconditions);
        }
    }
    let (app, to, is_dry_run) = (&call.app, &destination.name, request.dry_run);
    let change = CheckedChange::Move { to, is_dry_run };
    let expected = request.if_state.as_deref();
    let move_result =
        app.operations
            .change_checked(&source.caller, &source.name, change, expected, app.deadline());
    move_result.await.map_err(|error| {
        let allows = |right, name| source.caller.current_grants().allows(right, name);
        match error {
            OperationError::AlreadyExists => {
                NativeError::new(ErrorCode::Conflict, format!("{:?} already exists", request.to))
            }
            OperationError::NumbersOverlap => {
                let message = format!(
                    "{:?} cannot be the new name: {error}; copy the value instead",
                    request.to
                );
                NativeError::new(ErrorCode::Conflict, message)
            }
            OperationError::Denied if !call.credential.is_token() => {
                let (action, name) = match (
                    allows(Right::Delete, &source.name),
                    allows(Right::Get, &source.name),
                ) {
                    (false, _) => (Action::Delete, &request.secret),
                    (true, false) => (Action::Get, &request.secret),
                    (true, true) => (Action::Put, &request.to),
                };
                mount.error(error, name).for_action(action)
            }
            error => mount.error(error, &request.secret),
        }
    })?;
    Ok(Json(SecretMoved::default()))
}

/// Another authorization of the same request, which must also still apply when its command does.
struct OtherAuthorization(AuthzPreconditions);

impl Authorizer for OtherAuthorization {
    fn judge(
        &self,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            let is_allowed = self.0.reauthorize(granularity, deadline).await?;
            let by = self.0.preconditions().to_vec();
            Ok(AuthzDecision { is_allowed, by })
        })
    }

    fn note_use_spent(&self) {
        self.0.note_use_spent();
    }
}
