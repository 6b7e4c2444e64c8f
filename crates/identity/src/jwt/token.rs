//! A JWT, taken apart but not believed: three texts with dots between them
//! ([RFC 7515](https://www.rfc-editor.org/rfc/rfc7515#section-7.1)).

use super::{Algorithm, Claims, PublicKey};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_types::credential;
use serde::Deserialize;
use serde_json::Value;
use zeroize::Zeroizing;

/// What somebody presents, before its signature is checked.
pub struct Jwt<'a> {
    signed: &'a str,
    payload: &'a str,
    signature: Zeroizing<Vec<u8>>,
    algorithm: Algorithm,
    key_id: Option<String>,
}

/// Why a JWT proves nothing. No message repeats anything of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JwtError {
    /// It is too long to be looked at.
    #[error("token has more than {BYTES_MAX} bytes")]
    TooLong,
    /// It is no JWT.
    #[error("token is malformed: it must be a signed JWT in three parts")]
    Malformed,
    /// By an algorithm that counts nothing here, or not for whoever checks it.
    #[error("invalid algorithm (alg) header parameter: token signed with unexpected algorithm")]
    Algorithm,
    /// It asks for something that is not understood here.
    #[error("token has critical (crit) header parameters, which are not supported")]
    Critical,
    /// None of the keys is the one that it names, or none signed it.
    #[error("error verifying token signature: no known key successfully validated the token signature")]
    UnknownKey,
    /// The key that it names did not sign it.
    #[error("error verifying token signature: failed to verify id token signature")]
    Signature,
    /// It was signed, and says nothing that can be read.
    #[error("the token's claims are not a JSON object")]
    Claims,
}

/// The longest JWT: more than an HTTP header takes, and quick to look at.
pub const BYTES_MAX: usize = 64 << 10;

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

impl<'a> Jwt<'a> {
    /// Parses a JWT. White space and a byte-order mark around it are ignored.
    pub fn read(text: &'a str) -> Result<Self, JwtError> {
        let text = credential::trim(text);
        if text.len() > BYTES_MAX {
            return Err(JwtError::TooLong);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(JwtError::Malformed)?;
        let (header, payload) = signed.split_once('.').ok_or(JwtError::Malformed)?;
        let header = decoded(header).ok_or(JwtError::Malformed)?;
        let header: Header = serde_json::from_slice(&header).map_err(|_| JwtError::Malformed)?;
        if header.crit.is_some() {
            return Err(JwtError::Critical);
        }
        Ok(Self {
            signed,
            payload,
            signature: decoded(signature).ok_or(JwtError::Malformed)?,
            algorithm: header.alg.parse().map_err(|_| JwtError::Algorithm)?,
            key_id: header.kid,
        })
    }

    /// What it says, if one of these keys signed it by one of these algorithms.
    pub fn verify(&self, keys: &[PublicKey], algorithms: &[Algorithm]) -> Result<Claims, JwtError> {
        if !algorithms.contains(&self.algorithm) {
            return Err(JwtError::Algorithm);
        }
        let (algorithm, id) = (self.algorithm, self.key_id.as_deref());
        let mut suiting = keys.iter().filter(|key| key.suits(algorithm, id)).peekable();
        let is_named = id.is_some() && suiting.peek().is_some();
        if suiting.any(|key| key.signed(algorithm, self.signed.as_bytes(), &self.signature)) {
            self.unverified()
        } else if is_named {
            Err(JwtError::Signature)
        } else {
            Err(JwtError::UnknownKey)
        }
    }

    /// Whether one of these keys can have signed it.
    pub(super) fn names_one_of(&self, keys: &[PublicKey]) -> bool {
        let id = self.key_id.as_deref();
        keys.iter().any(|key| key.suits(self.algorithm, id))
    }

    /// What it says, whoever wrote that: for asking somebody else who can tell.
    pub fn unverified(&self) -> Result<Claims, JwtError> {
        let payload = decoded(self.payload).ok_or(JwtError::Malformed)?;
        let claims = serde_json::from_slice(&payload).map_err(|_| JwtError::Claims)?;
        Claims::new(claims).ok_or(JwtError::Claims)
    }
}

fn decoded(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    URL_SAFE_NO_PAD.decode(text).ok().map(Zeroizing::new)
}
