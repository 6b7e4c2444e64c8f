//! The issuers' public keys as text, without a token. They have no signature, so the plain HTTP listener does not serve them.

use super::records::{DEFAULT, Issuers};
use crate::revocation::published_issuers;
use conclave_api::ApiResponse;
use conclave_cluster::model::Action::Info;
use conclave_service::operations::OperationError;
use conclave_vault::{
    call::PublicCall, envelope, errors::VaultError, paths::PathParameter, routes::RouteSpec,
};
use conclave_vault_policy::Operation::Read;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let routes = [
        (
            "/ssh/public_key",
            RouteSpec::new("The default issuer's public key.").read(Info, read_default),
        ),
        (
            "/ssh/issuer/{issuer_ref}/public_key",
            RouteSpec::new("An issuer's public key.").read(Info, read_named),
        ),
        (
            "/ssh/public_keys",
            RouteSpec::new("The public keys of all issuers, for TrustedUserCAKeys.").read(Info, read_all),
        ),
    ];
    routes
        .map(|(path, route)| (path, route.public_for(&[Read])))
        .into()
}

async fn read_default(call: PublicCall) -> Result<ApiResponse, VaultError> {
    read_one(&call, DEFAULT).await
}

async fn read_named(call: PublicCall, reference: PathParameter) -> Result<ApiResponse, VaultError> {
    read_one(&call, reference.as_str()).await
}

async fn read_one(call: &PublicCall, reference: &str) -> Result<ApiResponse, VaultError> {
    let (issuers, _) = Issuers::load(&call.app, &call.address.mounted).await?;
    respond(
        issuers
            .find(reference)
            .filter(|issuer| !issuers.is_revoked(issuer))
            .map(|issuer| issuer.public_key.clone())
            .unwrap_or_default(),
    )
}

async fn read_all(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let issuers = published_issuers(&call.app, &call.address.mounted).await?;
    let lines = issuers
        .all
        .iter()
        .filter(|issuer| !issuers.is_revoked(issuer))
        .map(|issuer| Ok(issuer.parsed_key()?.to_line()));
    respond(lines.collect::<Result<_, OperationError>>()?)
}

/// An empty text is a 404, because a host that stored it would trust no CA.
fn respond(text: String) -> Result<ApiResponse, VaultError> {
    match text.is_empty() {
        true => Err(VaultError::Nothing),
        false => Ok(envelope::raw("text/plain", text.into_bytes())),
    }
}
