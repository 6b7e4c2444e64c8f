//! A service token or a wrapping token. They are stored as different kinds of lease, but Vault's API looks up and revokes
//! both through the same paths.

use super::super::{
    address::MountAddress,
    errors::VaultError,
    wrapping::{self, WrappedResponse},
};
use conclave_api::AppState;
use conclave_service::{
    leases::{Lease, LeaseContent, LeaseSelector, Token},
    operations::{Caller, OperationError},
};

pub enum AnyToken {
    Service(Lease<Token>),
    Wrapping(Lease<WrappedResponse>),
}

impl AnyToken {
    /// Finds a valid token in the request's namespace, after a read barrier.
    pub async fn find(
        app: &AppState,
        address: &MountAddress,
        selector: LeaseSelector<'_>,
    ) -> Result<Option<Self>, VaultError> {
        if let Some(token) = super::target_token::find(app, address, selector).await? {
            return Ok(Some(Self::Service(token)));
        }
        let wrapping_token = wrapping::find_in(app, &address.namespace, selector).await?;
        Ok(wrapping_token.map(Self::Wrapping))
    }

    /// The token as a lookup describes it.
    pub fn describe(&self) -> Lease<Token> {
        match self {
            Self::Service(token) => token.clone(),
            Self::Wrapping(wrapping_token) => wrapping::describe(wrapping_token),
        }
    }

    /// Writes the audit entry for a lookup.
    pub async fn audit_lookup(&self, app: &AppState, caller: &Caller) -> Result<(), VaultError> {
        let (leases, deadline) = (&app.leases, app.deadline());
        Ok(match self {
            Self::Service(token) => leases.record_look(caller, token, deadline).await,
            Self::Wrapping(wrapping_token) => leases.record_look(caller, wrapping_token, deadline).await,
        }?)
    }

    /// Revokes the token and its children.
    pub async fn revoke(&self, app: &AppState, caller: &Caller) -> Result<(), VaultError> {
        match self {
            Self::Service(token) => revoke_lease(app, caller, token, false).await,
            Self::Wrapping(wrapping_token) => revoke_lease(app, caller, wrapping_token, false).await,
        }
    }
}

/// Revokes a lease. It is no error if the lease expired or was revoked after it was found.
pub async fn revoke_lease<T: LeaseContent>(
    app: &AppState,
    caller: &Caller,
    lease: &Lease<T>,
    keep_children: bool,
) -> Result<(), VaultError> {
    let revocation = app.leases.revoke(caller, lease, keep_children, app.deadline());
    match revocation.await {
        Ok(()) | Err(OperationError::NotFound) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
