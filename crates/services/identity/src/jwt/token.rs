//! Parses a JWT in compact serialization ([RFC 7515](https://www.rfc-editor.org/rfc/rfc7515#section-7.1)) and
//! verifies its signature.

use super::{
    Algorithm, Claims, PublicKey,
    jose::{BYTES_MAX, Jws},
};
use conclave_types::credential;
use serde::Deserialize;
use serde_json::Value;
use std::marker::PhantomData;

/// A parsed JWT whose signature has not been verified yet.
pub struct Jwt<'a> {
    jws: Jws,
    /// The lifetime is part of the released type.
    text: PhantomData<&'a str>,
    algorithm: Algorithm,
    key_id: Option<String>,
}

/// Why a JWT was rejected. No message quotes the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JwtError {
    /// The token exceeds the size limit.
    #[error("token has more than {BYTES_MAX} bytes")]
    TooLong,
    /// The token is not a JWT.
    #[error("token is malformed: it must be a signed JWT in three parts")]
    Malformed,
    /// The algorithm is unsupported or not allowed here.
    #[error("invalid algorithm (alg) header parameter: token signed with unexpected algorithm")]
    Algorithm,
    /// The header has critical extensions.
    #[error("token has critical (crit) header parameters, which are not supported")]
    Critical,
    /// No known key has the token's key ID, or none verifies a token without one.
    #[error("error verifying token signature: no known key successfully validated the token signature")]
    UnknownKey,
    /// The key that the token names does not verify its signature.
    #[error("error verifying token signature: failed to verify id token signature")]
    Signature,
    /// The payload is not a JSON object.
    #[error("the token's claims are not a JSON object")]
    Claims,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

impl<'a> Jwt<'a> {
    /// Parses a JWT. White space and a byte-order mark around it are ignored.
    pub fn read(text: &'a str) -> Result<Self, JwtError> {
        let jws = Jws::from_compact(credential::trim(text))?;
        let header: Header = serde_json::from_slice(&jws.header).map_err(|_| JwtError::Malformed)?;
        if header.crit.is_some() {
            return Err(JwtError::Critical);
        }
        Ok(Self {
            jws,
            text: PhantomData,
            algorithm: header.alg.parse().map_err(|_| JwtError::Algorithm)?,
            key_id: header.kid,
        })
    }

    /// Returns the claims if one of these keys signed the token with one of these algorithms.
    pub fn verify(&self, keys: &[PublicKey], algorithms: &[Algorithm]) -> Result<Claims, JwtError> {
        if !algorithms.contains(&self.algorithm) {
            return Err(JwtError::Algorithm);
        }
        let (algorithm, id) = (self.algorithm, self.key_id.as_deref());
        let mut candidates = keys
            .iter()
            .filter(|key| key.is_candidate_for(algorithm, id))
            .peekable();
        let is_named = id.is_some() && candidates.peek().is_some();
        if candidates.any(|key| {
            key.verify_signature(algorithm, self.jws.signing_input.as_bytes(), &self.jws.signature)
        }) {
            self.unverified()
        } else if is_named {
            Err(JwtError::Signature)
        } else {
            Err(JwtError::UnknownKey)
        }
    }

    /// Whether one of these keys matches the token's algorithm and key ID.
    pub(super) fn matches_any_key(&self, keys: &[PublicKey]) -> bool {
        let id = self.key_id.as_deref();
        keys.iter().any(|key| key.is_candidate_for(self.algorithm, id))
    }

    /// The claims without verification. Only for tokens that another service verifies.
    pub fn unverified(&self) -> Result<Claims, JwtError> {
        let claims = serde_json::from_slice(&self.jws.payload).map_err(|_| JwtError::Claims)?;
        Claims::new(claims).ok_or(JwtError::Claims)
    }
}
