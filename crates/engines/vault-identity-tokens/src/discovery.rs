//! The discovery document and the JWKS, which need no token.

use crate::{
    Algorithm,
    issuer::Issuer,
    keys::{jwks_response, names_used_by_roles},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action::Info;
use conclave_vault::{
    call::PublicCall,
    errors::{VaultError, invalid},
    routes::RouteSpec,
};
use conclave_vault_policy::Operation::Read;
use http::{StatusCode, header::CACHE_CONTROL};
use serde_json::json;

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let child = || RouteSpec::new("Rejected: there are no child issuers.").read(Info, reject_child_issuer);
    let routes = [
        (
            "/identity/oidc/.well-known/openid-configuration",
            RouteSpec::new("The discovery document of identity tokens.").read(Info, read_document),
        ),
        (
            "/identity/oidc/.well-known/keys",
            RouteSpec::new("The public keys that verify identity tokens, as a JWKS.").read(Info, read_keys),
        ),
        ("/identity/oidc/{name}/.well-known/openid-configuration", child()),
        ("/identity/oidc/{name}/.well-known/keys", child()),
    ];
    routes
        .map(|(path, route)| (path, route.public_for(&[Read])))
        .into()
}

async fn read_document(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let Issuer {
        url: issuer, source, ..
    } = Issuer::of(&call.app, &call.address.namespace).await?;
    let document = json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": Algorithm::NAMES,
    });
    let response = ApiResponse::json(StatusCode::OK, &document);
    Ok(response.with_header(CACHE_CONTROL, source.cache_control()))
}

async fn read_keys(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let (app, mount) = (&call.app, &call.address.mounted);
    jwks_response(app, mount, &names_used_by_roles(app, mount).await?).await
}

async fn reject_child_issuer(_: PublicCall) -> VaultError {
    invalid("invalid child issuer: tokens for plugins are not supported")
}
