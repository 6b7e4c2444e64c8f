//! Public keys and JWT signature verification. A key's type determines which algorithms it accepts; the JWT's
//! header never does.

use super::{Algorithm, jose};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_files::{FileContentError, pem};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use rustls_pki_types::pem::SectionKind;
use serde::Deserialize;
use x509_parser::{
    oid_registry::{OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_EC_P384, OID_SIG_ED25519},
    prelude::{FromDer, X509Certificate},
    public_key::PublicKey as Parsed,
    x509::SubjectPublicKeyInfo,
};

/// A public key that verifies JWTs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublicKey {
    /// The key ID. If `None`, the key matches any `kid`.
    id: Option<String>,
    /// The only algorithm that the key may be used with, if its JWK names one.
    only: Option<Algorithm>,
    material: KeyMaterial,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum KeyMaterial {
    /// Both without leading zeros.
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// Why a public key was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyError {
    /// There is no PEM section of the right kind.
    #[error("data does not contain any valid public keys: it must be a public key or a certificate in PEM")]
    NoPem,
    /// The key's type or size is not supported.
    #[error("the public key is neither RSA with 2048 to 8192 bits, nor ECDSA on P-256 or P-384, nor Ed25519")]
    Unsupported,
}

impl PublicKey {
    /// Reads the first public key or certificate in a PEM text.
    pub fn from_pem(text: &str) -> Result<Self, KeyError> {
        match pem::parse_blocks(text, &PEM_LABELS).into_iter().flatten().next() {
            Some((SectionKind::Certificate, der)) => Self::from_certificate(&der),
            Some((_, der)) => Self::from_der(&der),
            None => Err(KeyError::NoPem),
        }
    }

    /// Checks keys that are about to be stored, and returns a warning for each entry that holds more than one.
    pub fn check_pem_entries(entries: &[String]) -> Result<Vec<String>, FileContentError> {
        let mut warnings = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            let blocks: Vec<_> = pem::parse_blocks(entry, &PEM_LABELS)
                .into_iter()
                .collect::<Result<_, _>>()?;
            if blocks.len() > 1 {
                warnings.push(format!(
                    "public key {} has {} PEM blocks; give each key as its own list entry",
                    index + 1,
                    blocks.len()
                ));
            }
        }
        Ok(warnings)
    }

    /// Like [`Self::check_pem_entries`], but rejects an entry with several keys, because all but its first would be ignored.
    pub fn require_one_per_entry(entries: &[String]) -> Result<(), String> {
        let problems = Self::check_pem_entries(entries).map_err(|error| error.to_string())?;
        problems.into_iter().next().map_or(Ok(()), Err)
    }

    /// The key of a certificate in DER.
    pub fn from_certificate(der: &[u8]) -> Result<Self, KeyError> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| KeyError::NoPem)?;
        Self::from_spki(certificate.public_key())
    }

    /// Parses a `SubjectPublicKeyInfo`.
    pub fn from_der(der: &[u8]) -> Result<Self, KeyError> {
        let (_, key) = SubjectPublicKeyInfo::from_der(der).map_err(|_| KeyError::NoPem)?;
        Self::from_spki(&key)
    }

    /// Parses one JWK. `None` if it is not for signing, or of an unknown type.
    pub fn from_jwk_value(jwk: &serde_json::Value) -> Option<Self> {
        Self::from_jwk(Jwk::deserialize(jwk).ok()?)
    }

    /// The JWK whose digest is the key's thumbprint (RFC 7638). Equal keys give equal texts.
    pub fn canonical_jwk(&self) -> String {
        let members = match &self.material {
            KeyMaterial::Rsa { modulus, exponent } => jose::rsa_jwk(modulus, exponent),
            KeyMaterial::P256(point) => jose::ecdsa_jwk("P-256", point),
            KeyMaterial::P384(point) => jose::ecdsa_jwk("P-384", point),
            KeyMaterial::Ed25519(key) => jose::ed25519_jwk(key),
        };
        serde_json::to_string(&members).expect("a map of strings is JSON")
    }

    /// Parses a JWK set. Keys that are not for signing, or of unknown types, are skipped.
    pub(super) fn all_from_jwks(json: &[u8]) -> Option<Vec<Self>> {
        #[derive(Deserialize)]
        struct Jwks {
            keys: Vec<serde_json::Value>,
        }
        let set: Jwks = serde_json::from_slice(json).ok()?;
        let keys = set.keys.into_iter().take(KEYS_MAX);
        let keys = keys.filter_map(|key| serde_json::from_value(key).ok());
        Some(keys.filter_map(Self::from_jwk).collect())
    }

    /// Whether this key is a candidate for a token with this algorithm and key ID.
    pub(super) fn is_candidate_for(&self, algorithm: Algorithm, id: Option<&str>) -> bool {
        let is_meant = match (&self.id, id) {
            (Some(key_id), Some(id)) => key_id == id,
            _ => true,
        };
        is_meant && self.only.is_none_or(|only| only == algorithm) && self.material.supports(algorithm)
    }

    /// Verifies a signature.
    pub fn verify_signature(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let verify_with = |parameters: &'static dyn VerificationAlgorithm, key: &[u8]| {
            let key = UnparsedPublicKey::new(parameters, key);
            key.verify(message, signature).is_ok()
        };
        match (&self.material, algorithm) {
            (KeyMaterial::Rsa { modulus, exponent }, algorithm) => {
                let key = RsaPublicKeyComponents {
                    n: modulus,
                    e: exponent,
                };
                let parameters = rsa_parameters(algorithm);
                parameters.is_some_and(|parameters| key.verify(parameters, message, signature).is_ok())
            }
            (KeyMaterial::P256(key), Algorithm::Es256) => verify_with(&ECDSA_P256_SHA256_FIXED, key),
            (KeyMaterial::P384(key), Algorithm::Es384) => verify_with(&ECDSA_P384_SHA384_FIXED, key),
            (KeyMaterial::Ed25519(key), Algorithm::EdDsa) => verify_with(&ED25519, key),
            _ => false,
        }
    }

    fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, KeyError> {
        let bits = info.subject_public_key.data.to_vec();
        let kind = &info.algorithm.algorithm;
        let material = if *kind == OID_SIG_ED25519 {
            (bits.len() == 32).then_some(KeyMaterial::Ed25519(bits))
        } else if *kind == OID_KEY_TYPE_EC_PUBLIC_KEY {
            let curve = info.algorithm.parameters.as_ref();
            let curve = curve.and_then(|curve| curve.as_oid().ok());
            match curve {
                Some(curve) if curve == OID_EC_P256 => Some(KeyMaterial::P256(bits)),
                Some(curve) if curve == OID_NIST_EC_P384 => Some(KeyMaterial::P384(bits)),
                _ => None,
            }
        } else if let Ok(Parsed::RSA(key)) = info.parsed() {
            KeyMaterial::rsa(key.modulus, key.exponent)
        } else {
            None
        };
        Ok(Self {
            id: None,
            only: None,
            material: material.ok_or(KeyError::Unsupported)?,
        })
    }

    fn from_jwk(key: Jwk) -> Option<Self> {
        // A SPIFFE bundle marks its keys for JWTs as `jwt-svid`.
        if !matches!(key.r#use.as_deref(), None | Some("sig" | "jwt-svid")) {
            return None;
        }
        let bytes = |text: &Option<String>| {
            let text = text.as_ref()?;
            URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
        };
        let point = |length: usize| {
            let (x, y) = (bytes(&key.x)?, bytes(&key.y)?);
            (x.len() == length && y.len() == length).then(|| [&[4], &*x, &*y].concat())
        };
        let material = match (key.kty.as_str(), key.crv.as_deref()) {
            ("RSA", _) => KeyMaterial::rsa(&bytes(&key.n)?, &bytes(&key.e)?)?,
            ("EC", Some("P-256")) => KeyMaterial::P256(point(32)?),
            ("EC", Some("P-384")) => KeyMaterial::P384(point(48)?),
            ("OKP", Some("Ed25519")) => KeyMaterial::Ed25519(bytes(&key.x).filter(|x| x.len() == 32)?),
            _ => return None,
        };
        let only = match key.alg {
            None => None,
            // Skip a key whose algorithm is unknown or not for signing.
            Some(algorithm) => Some(algorithm.parse().ok()?),
        };
        Some(Self {
            id: key.kid,
            only,
            material,
        })
    }
}

const PEM_LABELS: [&str; 2] = ["PUBLIC KEY", "CERTIFICATE"];

/// The maximum number of keys read from one JWK set.
const KEYS_MAX: usize = 256;

/// A JSON Web Key ([RFC 7517](https://www.rfc-editor.org/rfc/rfc7517)).
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    r#use: Option<String>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl KeyMaterial {
    /// `None` if the modulus is shorter than 2048 bits or longer than 8192.
    fn rsa(modulus: &[u8], exponent: &[u8]) -> Option<Self> {
        let strip_zeros = |number: &[u8]| {
            let zeros = number.iter().take_while(|byte| **byte == 0).count();
            number[zeros..].to_vec()
        };
        let (modulus, exponent) = (strip_zeros(modulus), strip_zeros(exponent));
        let first_bits = modulus.first()?.ilog2() as usize + 1;
        let bits = (modulus.len() - 1) * 8 + first_bits;
        (RSA_BITS.contains(&bits) && !exponent.is_empty()).then_some(Self::Rsa { modulus, exponent })
    }

    fn supports(&self, algorithm: Algorithm) -> bool {
        match self {
            Self::Rsa { .. } => rsa_parameters(algorithm).is_some(),
            Self::P256(_) => algorithm == Algorithm::Es256,
            Self::P384(_) => algorithm == Algorithm::Es384,
            Self::Ed25519(_) => algorithm == Algorithm::EdDsa,
        }
    }
}

const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

fn rsa_parameters(algorithm: Algorithm) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        Algorithm::Rs256 => &RSA_PKCS1_2048_8192_SHA256,
        Algorithm::Rs384 => &RSA_PKCS1_2048_8192_SHA384,
        Algorithm::Rs512 => &RSA_PKCS1_2048_8192_SHA512,
        Algorithm::Ps256 => &RSA_PSS_2048_8192_SHA256,
        Algorithm::Ps384 => &RSA_PSS_2048_8192_SHA384,
        Algorithm::Ps512 => &RSA_PSS_2048_8192_SHA512,
        Algorithm::Es256 | Algorithm::Es384 | Algorithm::EdDsa => return None,
    })
}
