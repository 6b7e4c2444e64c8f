//! A provider's discovery document and public keys. Neither needs a token or is audited.

use crate::{
    client::ClientIndex,
    pkce,
    provider::{Provider, ProviderUrls},
    resource,
    scope::OPENID,
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_vault::{call::PublicCall, errors::VaultError, paths::PathParameter, routes::RouteSpec};
use conclave_vault_identity_tokens::{Algorithm, keys};
use conclave_vault_policy::Operation;
use http::{HeaderValue, StatusCode, header::CACHE_CONTROL};
use serde_json::json;

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let configuration = RouteSpec::new("The provider's OpenID Connect discovery document.")
        .read(Action::Info, configuration)
        .public_for(&[Operation::Read]);
    let keys = RouteSpec::new("The public keys that verify the provider's ID tokens.")
        .read(Action::Info, public_keys)
        .public_for(&[Operation::Read]);
    vec![
        (
            "/identity/oidc/provider/{name}/.well-known/openid-configuration",
            configuration,
        ),
        ("/identity/oidc/provider/{name}/.well-known/keys", keys),
    ]
}

async fn configuration(call: PublicCall, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let records = resource::applied_records(&call).await?;
    let provider = resource::find::<Provider>(&records, name.as_str())?.ok_or(VaultError::Nothing)?;
    let ProviderUrls {
        issuer,
        authorization_page,
        source,
    } = provider.urls(&call, name.as_str()).await?;
    let scopes: Vec<&str> = provider
        .scopes_supported
        .iter()
        .map(String::as_str)
        .chain([OPENID])
        .collect();
    let document = json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        "authorization_endpoint": authorization_page,
        "token_endpoint": format!("{issuer}/token"),
        "userinfo_endpoint": format!("{issuer}/userinfo"),
        "request_parameter_supported": false,
        "request_uri_parameter_supported": false,
        "id_token_signing_alg_values_supported": Algorithm::NAMES,
        "response_types_supported": ["code"],
        "scopes_supported": scopes,
        "claims_supported": [],
        "subject_types_supported": ["public"],
        "grant_types_supported": ["authorization_code"],
        "token_endpoint_auth_methods_supported": ["none", "client_secret_basic", "client_secret_post"],
        "code_challenge_methods_supported": pkce::METHODS,
    });
    let response = ApiResponse::json(StatusCode::OK, &document);
    Ok(response.with_header(CACHE_CONTROL, source.cache_control()))
}

async fn public_keys(call: PublicCall, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let records = resource::applied_records(&call).await?;
    let provider = resource::find::<Provider>(&records, name.as_str())?.ok_or(VaultError::Nothing)?;
    let index = ClientIndex::of(&records)?;
    let clients = index.clients().filter(|client| provider.allows(&client.id));
    let key_names = clients.map(|client| client.key.clone()).collect();
    let response = keys::jwks_response(&call.app, &call.address.mounted, &key_names).await?;
    // The next client may have another key, and a cached set without it would fail that client's first sign-ins.
    Ok(response.with_header(CACHE_CONTROL, HeaderValue::from_static("no-store")))
}
