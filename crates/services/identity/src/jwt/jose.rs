//! The encodings of JOSE that logins, ACME and identity tokens share: JWS (RFC 7515) and JWK (RFC 7517). Each user
//! decides which algorithms and header parameters it accepts.

use super::JwtError;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::Value;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The maximum size of a JWT. It exceeds what fits into an HTTP header, and is still cheap to verify.
pub(super) const BYTES_MAX: usize = 64 << 10;

/// The decoded parts of a JWS whose signature is not verified yet.
pub struct Jws {
    pub header: Zeroizing<Vec<u8>>,
    pub payload: Zeroizing<Vec<u8>>,
    pub signature: Zeroizing<Vec<u8>>,
    pub signing_input: Zeroizing<String>,
}

/// The named part of a JWS cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("the JWS {0} is not base64url without padding")]
pub struct JwsEncodingError(&'static str);

impl Jws {
    /// Decodes the three parts, as the flattened serialization has them.
    pub fn from_parts(header: &str, payload: &str, signature: &str) -> Result<Self, JwsEncodingError> {
        let decode = |name: &'static str, part: &str| {
            let bytes = URL_SAFE_NO_PAD.decode(part);
            bytes.map(Zeroizing::new).map_err(|_| JwsEncodingError(name))
        };
        Ok(Self {
            header: decode("header", header)?,
            payload: decode("payload", payload)?,
            signature: decode("signature", signature)?,
            signing_input: Zeroizing::new([header, payload].join(".")),
        })
    }

    /// Decodes the compact serialization.
    pub fn from_compact(text: &str) -> Result<Self, JwtError> {
        if text.len() > BYTES_MAX {
            return Err(JwtError::TooLong);
        }
        let (header, rest) = text.split_once('.').ok_or(JwtError::Malformed)?;
        let (payload, signature) = rest.split_once('.').ok_or(JwtError::Malformed)?;
        Self::from_parts(header, payload, signature).map_err(|_| JwtError::Malformed)
    }
}

/// Returns a JWT in the compact serialization, with the signature that `sign` gives for its signing input.
pub fn sign_compact<E>(
    header: &Value,
    claims: &Value,
    sign: impl FnOnce(&[u8]) -> Result<Vec<u8>, E>,
) -> Result<Zeroizing<String>, E> {
    let signing_input = [header, claims]
        .map(|part| encode(part.to_string().as_bytes()))
        .join(".");
    let signature = Zeroizing::new(sign(signing_input.as_bytes())?);
    let signature = Zeroizing::new(encode(&signature));
    // `join` allocates once, so it leaves no copy that is not wiped.
    Ok(Zeroizing::new(
        [signing_input.as_str(), signature.as_str()].join("."),
    ))
}

/// The members of a JWK, in the order that its thumbprint needs (RFC 7638).
pub type JwkMembers = BTreeMap<&'static str, String>;

/// The required members for an RSA key. Both integers are big-endian, without leading zeros.
pub fn rsa_jwk(modulus: &[u8], exponent: &[u8]) -> JwkMembers {
    [
        ("kty", "RSA".into()),
        ("n", encode(modulus)),
        ("e", encode(exponent)),
    ]
    .into()
}

/// The required members for an uncompressed point: one byte for its form, and two coordinates of equal length.
pub fn ecdsa_jwk(curve: &str, point: &[u8]) -> JwkMembers {
    let coordinates = point.get(1..).unwrap_or_default();
    let (x, y) = coordinates.split_at(coordinates.len() / 2);
    [
        ("kty", "EC".into()),
        ("crv", curve.into()),
        ("x", encode(x)),
        ("y", encode(y)),
    ]
    .into()
}

/// The required members for an Ed25519 key.
pub fn ed25519_jwk(key: &[u8]) -> JwkMembers {
    [
        ("kty", "OKP".into()),
        ("crv", "Ed25519".into()),
        ("x", encode(key)),
    ]
    .into()
}

fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
