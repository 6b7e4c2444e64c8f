//! Finds and creates named keys, and signs with them.

use super::{DEFAULT, public_keys::VerificationKey, settings::KeySettings};
use crate::{Algorithm, current_time_ms, is_name, issuer};
use conclave_api::AppState;
use conclave_audit::KeyUseDetails;
use conclave_cluster::{command::Precondition, model::Version};
use conclave_identity::jwt::jose;
use conclave_key_algorithms::{KeyMaterial, KeySpec, SlowPool};
use conclave_service::{
    keys::{DescribedUse, Key, KeyRecord, NewKey, NewKeyVersion},
    mounts::LocatedMount,
    operations::{Caller, OperationError},
};
use conclave_types::{
    name::{FullName, SecretName},
    plaintext::Plaintext,
};
use conclave_vault::{
    call::Call,
    errors::{VaultError, invalid},
    key_errors::{is_changing, key_error},
};
use serde_json::{Map, Value, json};
use std::{mem, sync::Arc};
use zeroize::Zeroizing;

/// The maximum number of keys in a namespace, in addition to the default key. It bounds the size of a JWKS.
const KEYS_MAX: usize = 256;

/// A key, as of one revision of its record.
pub struct NamedKey {
    pub(super) stored: Key,
    pub(super) settings: Arc<KeySettings>,
}

/// What to sign.
pub struct SigningRequest<'a> {
    /// All claims of the token.
    pub claims: &'a Map<String, Value>,
    /// What the audit entry says was signed.
    pub description: String,
    /// That the records which decided the claims are unchanged.
    pub preconditions: &'a [Precondition],
}

impl NamedKey {
    /// Finds a key in this node's applied state. The default key is missing until it is [prepared](prepare).
    pub async fn find(
        app: &AppState,
        mount: &LocatedMount,
        name: &str,
    ) -> Result<Option<Self>, OperationError> {
        if !is_name(name) {
            return Ok(None);
        }
        let key = app
            .operations
            .find_key(&full_name(mount, name)?, app.deadline())
            .await?;
        key.map(Self::new).transpose()
    }

    pub(super) fn new(stored: Key) -> Result<Self, OperationError> {
        let settings = stored.record.settings()?;
        Ok(Self { stored, settings })
    }

    /// The algorithm of the version that signs.
    pub fn algorithm(&self) -> Algorithm {
        self.settings.algorithm
    }

    /// The longest TTL that a token may have.
    pub fn verification_ttl_ms(&self) -> u64 {
        self.settings.verification_ttl_ms
    }

    /// Whether it may sign tokens for this audience.
    pub fn allows(&self, client_id: &str) -> bool {
        self.settings.allows(client_id)
    }

    /// Returns a JWT, after a quorum has logged the use.
    ///
    /// # Errors
    /// `Changing` if the key has changed since it was found, or a precondition fails.
    pub async fn sign(
        &self,
        app: &AppState,
        caller: &Caller,
        request: SigningRequest<'_>,
    ) -> Result<Zeroizing<String>, VaultError> {
        let entry = DescribedUse {
            key_use: KeyUseDetails {
                items: 1,
                operation: "sign".to_owned(),
                ..KeyUseDetails::default()
            },
            detail: request.description,
            certificate: None,
        };
        if self.settings.algorithm.key_type().is_slow() {
            SlowPool::shared().wait_with_group().await;
        }
        let (version, preconditions) = (self.settings.signing, request.preconditions);
        let version = app
            .operations
            .use_version(
                caller,
                &self.stored,
                version,
                preconditions,
                vec![entry],
                app.deadline(),
            )
            .await?;
        let VerificationKey { kid, algorithm, .. } = VerificationKey::of(&version.metadata)?;
        let material = KeyMaterial::decode(version.material.as_bytes()).map_err(key_error)?;
        let (header, claims) = (json!({"alg": algorithm, "kid": kid}), json!(request.claims));
        let sign = move || {
            jose::sign_compact(&header, &claims, |signing_input| {
                material.sign(signing_input, &[], &algorithm.signature_options())
            })
        };
        let token = match algorithm.key_type().is_slow() {
            true => SlowPool::shared().run(move |_| sign()).await.map_err(key_error)?,
            false => sign(),
        };
        token.map_err(key_error)
    }
}

/// Does what must precede the write of a role or client that names a key. Afterwards this node's state is current.
pub async fn prepare(call: &Call, key_name: &str) -> Result<(), VaultError> {
    issuer::pin_default(call).await?;
    current_time_ms(&call.app).await?;
    if key_name != DEFAULT
        || NamedKey::find(&call.app, &call.address.mounted, DEFAULT)
            .await?
            .is_some()
    {
        return Ok(());
    }
    match create(call, DEFAULT, &KeySettings::initial(DEFAULT)).await {
        // A concurrent request has created it.
        result if is_changing(&result) => Ok(()),
        result => result,
    }
}

/// Creates a key with a version that signs and a next one. Fails with `Changing` if it exists.
pub(super) async fn create(call: &Call, name: &str, settings: &KeySettings) -> Result<(), VaultError> {
    let mount = &call.address.mounted;
    let records = all_records(&call.app, mount).await?;
    if name != DEFAULT
        && records
            .iter()
            .filter(|(name, _)| name.as_str() != DEFAULT)
            .count()
            >= KEYS_MAX
    {
        return Err(invalid(format!(
            "the namespace has reached its limit of {KEYS_MAX} keys; delete one first"
        )));
    }
    let numbers = [Some(Version::FIRST), Version::FIRST.next()]
        .into_iter()
        .flatten();
    let versions = [
        generate_version(settings.algorithm).await?,
        generate_version(settings.algorithm).await?,
    ];
    let new_key = NewKey {
        description: "key created for identity tokens",
        settings: json!(settings),
        versions: numbers.zip(versions).collect(),
        replaces: None,
    };
    let (operations, name) = (&call.app.operations, full_name(mount, name)?);
    operations
        .create_key(&call.caller, &name, &new_key, call.deadline())
        .await?;
    Ok(())
}

pub(super) async fn generate_version(algorithm: Algorithm) -> Result<NewKeyVersion, VaultError> {
    let material = SlowPool::shared()
        .generate(KeySpec::of(algorithm.key_type()))
        .await;
    let material = material.map_err(key_error)?;
    let public_key = material.public_key().expect("every algorithm's key type signs");
    Ok(NewKeyVersion {
        public: json!(VerificationKey::new(algorithm, public_key)).to_string(),
        material: Plaintext::new(mem::take(&mut *material.encode())),
        created_ms: None,
    })
}

/// The names and records of a mount's keys, from this node's applied state.
pub(super) async fn all_records(
    app: &AppState,
    mount: &LocatedMount,
) -> Result<Vec<(SecretName, Arc<KeyRecord>)>, OperationError> {
    let store = mount.store();
    let page = app.operations.list_keys(&store, None, usize::MAX, app.deadline());
    Ok(page.await?.picked)
}

fn full_name(mount: &LocatedMount, name: &str) -> Result<FullName, OperationError> {
    let name = SecretName::copy_of(name).map_err(|error| OperationError::Invalid(error.to_string()))?;
    Ok(mount.store().secret(name))
}
