//! The public keys that verify tokens, and their JWKS (RFC 7517).

use super::NamedKey;
use crate::{Algorithm, current_time_ms};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_api::{ApiResponse, AppState};
use conclave_identity::jwt::jose::{self, JwkMembers};
use conclave_key_algorithms::PublicKey;
use conclave_service::{keys::KeyVersion, mounts::LocatedMount, operations::OperationError};
use conclave_types::{name::Uuid, random::random_bytes};
use conclave_vault::{errors::VaultError, key_errors::retry_on_change};
use http::{HeaderValue, StatusCode, header::CACHE_CONTROL};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;

/// The longest time for which a cache may serve a public key that was withdrawn.
const CACHE_AGE_MAX_MS: u64 = 60 * 60 * 1_000;

/// The public data of a version.
#[derive(Serialize, Deserialize)]
pub(crate) struct VerificationKey {
    /// It is random, so that a version which is created after a restore does not get the ID of a lost one.
    pub(crate) kid: String,
    pub(crate) algorithm: Algorithm,
    /// [`PublicKey::as_bytes`] in base64.
    public_key: String,
}

/// A version that verifiers should accept.
pub(crate) struct PublishedKey {
    pub(crate) key: VerificationKey,
    pub(super) created_ms: u64,
    pub(super) state: KeyState,
}

#[derive(Clone, Copy)]
pub(super) enum KeyState {
    Retired { until_ms: u64 },
    Signing,
    Next,
}

impl VerificationKey {
    pub(super) fn new(algorithm: Algorithm, public_key: &PublicKey) -> Self {
        Self {
            kid: Uuid::of_random(random_bytes()).to_string(),
            algorithm,
            public_key: URL_SAFE_NO_PAD.encode(public_key.as_bytes()),
        }
    }

    pub(super) fn of(version: &KeyVersion) -> Result<Self, OperationError> {
        serde_json::from_str(&version.public).map_err(|_| corruption())
    }

    pub(crate) fn verifies(&self, signing_input: &str, signature: &[u8]) -> Result<bool, OperationError> {
        let options = self.algorithm.signature_options();
        let result = self
            .parse()?
            .verify(signing_input.as_bytes(), signature, &options);
        Ok(result.unwrap_or(false))
    }

    fn parse(&self) -> Result<PublicKey, OperationError> {
        let bytes = URL_SAFE_NO_PAD
            .decode(&self.public_key)
            .map_err(|_| corruption())?;
        PublicKey::from_bytes(self.algorithm.key_type(), &bytes).map_err(|_| corruption())
    }

    fn to_jwk(&self) -> Result<JwkMembers, OperationError> {
        let public_key = self.parse()?;
        let bytes = public_key.as_bytes();
        let mut jwk = match self.algorithm {
            Algorithm::Rs256 | Algorithm::Rs384 | Algorithm::Rs512 => {
                let [modulus, exponent] = public_key.rsa_integers().ok_or_else(corruption)?;
                jose::rsa_jwk(modulus, exponent)
            }
            Algorithm::Es256 => jose::ecdsa_jwk("P-256", bytes),
            Algorithm::Es384 => jose::ecdsa_jwk("P-384", bytes),
            Algorithm::Es512 => jose::ecdsa_jwk("P-521", bytes),
            Algorithm::EdDsa => jose::ed25519_jwk(bytes),
        };
        jwk.extend([
            ("use", "sig".into()),
            ("kid", self.kid.clone()),
            ("alg", self.algorithm.name().into()),
        ]);
        Ok(jwk)
    }
}

impl NamedKey {
    /// The versions that verify at this state time, oldest first.
    ///
    /// # Errors
    /// `Changing` if a rotation has removed one since the key was found.
    pub(crate) async fn published(
        &self,
        app: &AppState,
        now_ms: u64,
    ) -> Result<Vec<PublishedKey>, OperationError> {
        let retired = self
            .settings
            .retired
            .iter()
            .filter(|(_, until_ms)| now_ms < *until_ms);
        let retired = retired.map(|&(version, until_ms)| (version, KeyState::Retired { until_ms }));
        let current = [
            (self.settings.signing, KeyState::Signing),
            (self.stored.record.latest(), KeyState::Next),
        ];
        let (numbers, states): (Vec<_>, Vec<_>) = retired.chain(current).unzip();
        let versions = app
            .operations
            .key_versions(&self.stored, &numbers, app.deadline())
            .await?;
        let published_keys = versions.iter().zip(states).map(|(version, state)| {
            Ok(PublishedKey {
                key: VerificationKey::of(version)?,
                created_ms: version.created_ms,
                state,
            })
        });
        published_keys.collect()
    }
}

/// Responds with the JWKS of these keys, of which some may not exist. It audits nothing.
pub async fn jwks_response(
    app: &AppState,
    mount: &LocatedMount,
    key_names: &BTreeSet<String>,
) -> Result<ApiResponse, VaultError> {
    let attempt = || async move {
        let now_ms = current_time_ms(app).await?;
        let (mut jwks, mut cache_age_ms) = (Vec::new(), CACHE_AGE_MAX_MS);
        for name in key_names {
            let Some(key) = NamedKey::find(app, mount, name).await? else {
                continue;
            };
            for published_key in key.published(app, now_ms).await? {
                jwks.push(published_key.key.to_jwk()?);
            }
            // A cache must learn of each next version within the period before that signs.
            let period_ms = key
                .settings
                .rotation_period_ms
                .min(key.settings.verification_ttl_ms);
            cache_age_ms = cache_age_ms.min(period_ms / 2);
        }
        let response = ApiResponse::json(StatusCode::OK, &json!({ "keys": jwks }));
        if jwks.is_empty() {
            return Ok(response);
        }
        let cache_control = HeaderValue::try_from(format!("max-age={}", cache_age_ms / 1_000));
        Ok(response.with_header(CACHE_CONTROL, cache_control.expect("the text is ASCII")))
    };
    retry_on_change(app, attempt).await
}

fn corruption() -> OperationError {
    OperationError::Damaged("a public key of identity tokens cannot be parsed".to_owned())
}
