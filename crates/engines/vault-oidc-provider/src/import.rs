//! `sys/import/oidc-client/NAME`: writes a client with the ID and secret that it has on another server, so that its
//! application keeps its configuration. Like all of `sys/import`, it requires a root token.

use crate::{
    client::{self, Client, ClientIndex, ClientSettings, ClientType},
    client_secret::{self, ClientSecret},
    pkce::is_unreserved,
    resource::{self, name_from_path},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_service::{mounts::Engine, operations::OperationError};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use conclave_vault_identity_tokens::keys;
use std::ops::RangeInclusive;

const ID_BYTES: RangeInclusive<usize> = 1..=128;
/// Failed client authentications cause no lockout, so a secret must be too long to guess.
const SECRET_BYTES: RangeInclusive<usize> = 32..=256;

const CLIENT_ID: Field = field("client_id", Kind::Text, "The client's ID.").required();
const CLIENT_SECRET: Field = field(
    "client_secret",
    Kind::Text,
    "The secret of a confidential client.",
)
.secret();

fn known_fields() -> Vec<Field> {
    [&client::FIELDS[..], &[CLIENT_ID, CLIENT_SECRET]].concat()
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route =
        RouteSpec::new("Creates or replaces a client of the OIDC provider, with the given ID and secret.")
            .write(Action::Put, write)
            .fields(&known_fields())
            .with_options(RouteOptions::REQUIRES_ROOT);
    vec![("/sys/import/oidc-client/{name}", route)]
}

async fn write(mut call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    let id = fields.string(CLIENT_ID.name)?.unwrap_or_default();
    check_credential(CLIENT_ID, &id, ID_BYTES)?;
    let client = ClientSettings::parse(&fields)?.apply_to(Client::new(id.to_string()));
    let secret = fields.string(CLIENT_SECRET.name)?.unwrap_or_default();
    let secret = match client.client_type {
        ClientType::Confidential => {
            check_credential(CLIENT_SECRET, &secret, SECRET_BYTES)?;
            Some(ClientSecret(secret.to_string()))
        }
        ClientType::Public if secret.is_empty() => None,
        ClientType::Public => return Err(VaultError::field(CLIENT_SECRET.name, "a public client has none")),
    };
    // Keys and secrets belong to the identity mount, but this request is addressed to `sys/`.
    let mounts = call
        .app
        .mounts
        .all(&call.address.namespace, call.deadline())
        .await?;
    let identity_mount = mounts
        .iter()
        .find(|located_mount| located_mount.mount.engine == Engine::Identity);
    call.address.mounted = identity_mount.ok_or(VaultError::UnsupportedPath)?.clone();
    keys::prepare(&call, &client.key).await?;
    resource::write::<Client>(&call, name, |stored_client, records, draft| {
        if let Some(owner) = ClientIndex::of(records)?
            .get(&client.id)
            .filter(|owner| owner.name != name)
        {
            return Err(OperationError::Invalid(format!(
                "the client {:?} has the same client_id",
                owner.name
            )));
        }
        client.link(&call, draft, name, stored_client)?;
        let secret_digest = client_secret::store(&call, draft, name, secret.as_ref())?;
        Ok(Client {
            secret_digest,
            ..client.clone()
        })
    })
    .await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&known_fields()),
    ))
}

/// These characters are the same in URLs and in HTTP Basic authentication, whether or not a client encodes them.
fn check_credential(field: Field, text: &str, length: RangeInclusive<usize>) -> Result<(), VaultError> {
    if length.contains(&text.len()) && text.bytes().all(is_unreserved) {
        return Ok(());
    }
    let (min, max) = length.into_inner();
    Err(VaultError::field(
        field.name,
        format!("it must be {min} to {max} letters, digits and `-._~`"),
    ))
}
