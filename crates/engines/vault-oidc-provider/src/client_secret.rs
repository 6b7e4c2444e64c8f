//! Client secrets. A client's record holds only a digest, so a secret is decrypted only for an audited read.

use crate::{
    client::{Client, ClientType},
    command::AuditedCommand,
    resource::{self, name_from_path},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{Draft, Record, audit_description};
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_types::{plaintext, random::random_characters};
use conclave_vault::{
    call::Call, envelope, errors::VaultError, key_errors::retry_on_change, logins::names::record_name,
    paths::PathParameter,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{borrow::Cow, sync::Arc};
use subtle::ConstantTimeEq;
use zeroize::{ZeroizeOnDrop, Zeroizing};

/// Vault's prefix, which secret scanners know.
const PREFIX: &str = "hvo_secret_";
const RANDOM_CHARACTERS: usize = 64;
const ALPHABET: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

#[derive(Serialize, Deserialize, ZeroizeOnDrop)]
#[serde(transparent)]
pub(crate) struct ClientSecret(pub(crate) String);

impl Record for ClientSecret {
    const KIND: &'static str = "secret of oidc client";
    const ARE_MANY: bool = true;

    /// Leaves out the mount's accessor.
    fn audit_name(name: &str) -> Cow<'_, str> {
        name.split_once('/').map_or(name, |(_, client)| client).into()
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl ClientSecret {
    pub(crate) fn generate() -> Self {
        Self([PREFIX, &random_text(RANDOM_CHARACTERS)].concat())
    }
}

/// Unguessable letters and digits.
pub(crate) fn random_text(characters: usize) -> Zeroizing<String> {
    random_characters(ALPHABET, characters)
}

/// The SHA-256 of a random credential, in base64url.
pub(crate) fn digest(credential: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(credential))
}

/// Compares in constant time.
pub(crate) fn has_digest(credential: &str, expected_digest: &str) -> bool {
    digest(credential)
        .as_bytes()
        .ct_eq(expected_digest.as_bytes())
        .into()
}

/// Drafts a client's secret, or its deletion. Returns the digest for the client's record.
pub(crate) fn store(
    call: &Call,
    draft: &mut Draft<'_>,
    client_name: &str,
    secret: Option<&ClientSecret>,
) -> Result<Option<String>, OperationError> {
    let (home, name) = (call.namespace_path(), record_name(&call.address, client_name));
    match secret {
        Some(secret) => draft.put(home, &name, secret)?,
        None => draft.delete::<ClientSecret>(home, &name)?,
    }
    Ok(secret.map(|secret| digest(&secret.0)))
}

/// Reads a client. If it has a secret, a quorum logs a secret read first.
pub(crate) async fn audited_read(
    call: &Call,
    name: &str,
) -> Result<(Arc<Client>, Option<Arc<ClientSecret>>), VaultError> {
    let (home, secret_name) = (call.namespace_path(), &record_name(&call.address, name));
    let attempt = || async move {
        let (records, _) = resource::current_records(call).await?;
        let client = resource::find::<Client>(&records, name)?;
        let Some(client) = client.filter(|client| client.secret_digest.is_some()) else {
            let client = resource::audited_read::<Client>(call, name).await?;
            return match client.secret_digest {
                None => Ok((client, None)),
                Some(_) => Err(OperationError::Changing.into()),
            };
        };
        let mut command = AuditedCommand::new(call, &call.caller, vec![records.unchanged()])?;
        let detail = audit_description::<ClientSecret>(home, secret_name);
        command.add_disclosure(&detail);
        command.propose(Action::Get).await?;
        let registry = call.app.operations.registry();
        let lookup = registry.lookup::<ClientSecret>(home, secret_name, call.deadline());
        let secret = lookup.await.map_err(OperationError::from)?.record;
        // Only the secret that the client had when the read was logged is returned.
        match secret.filter(|secret| Some(digest(&secret.0)) == client.secret_digest) {
            Some(secret) => Ok((client, Some(secret))),
            None if resource::applied_records(call).await?.unchanged() != records.unchanged() => {
                Err(OperationError::Changing.into())
            }
            None => Err(
                OperationError::Damaged("an OIDC client's secret is missing; rotate it".to_owned()).into(),
            ),
        }
    };
    retry_on_change(&call.app, attempt).await
}

pub(crate) async fn rotate(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let (name, home) = (name_from_path(&name)?, call.namespace_path());
    let draft_rotation = |draft: &mut Draft<'_>| {
        let client = draft.get::<Client>(home, name)?;
        let client =
            client.ok_or_else(|| OperationError::Invalid(format!("client {name:?} does not exist")))?;
        if client.client_type == ClientType::Public {
            return Err(OperationError::Invalid(
                "a public client has no secret".to_owned(),
            ));
        }
        let secret_digest = store(&call, draft, name, Some(&ClientSecret::generate()))?;
        Ok(draft.put(
            home,
            name,
            &Client {
                secret_digest,
                ..Client::clone(&client)
            },
        )?)
    };
    call.change(&audit_description::<Client>(home, name), draft_rotation)
        .await?;
    Ok(envelope::no_content(&call.caller, &[]))
}
