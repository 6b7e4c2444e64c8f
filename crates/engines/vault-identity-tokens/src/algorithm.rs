//! The signature algorithms of JWS (RFC 7518, RFC 8037) that Vault offers.

use conclave_key_algorithms::{HashAlgorithm, KeyType, Marshaling, RsaSignatureScheme, SignatureOptions};
use serde::{Deserialize, Serialize};

/// The `alg` of a key and its tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Es256,
    Es384,
    Es512,
    #[serde(rename = "EdDSA")]
    EdDsa,
}

impl Algorithm {
    /// The names of all algorithms, in the order of the variants.
    pub const NAMES: &[&str] = &["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "EdDSA"];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// The hash function that the signature uses, which is also that of `at_hash` and `c_hash`.
    pub fn hash(self) -> HashAlgorithm {
        match self {
            Self::Rs256 | Self::Es256 => HashAlgorithm::Sha256,
            Self::Rs384 | Self::Es384 => HashAlgorithm::Sha384,
            Self::Rs512 | Self::Es512 | Self::EdDsa => HashAlgorithm::Sha512,
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }

    pub(crate) fn key_type(self) -> KeyType {
        match self {
            Self::Rs256 | Self::Rs384 | Self::Rs512 => KeyType::Rsa2048,
            Self::Es256 => KeyType::EcdsaP256,
            Self::Es384 => KeyType::EcdsaP384,
            Self::Es512 => KeyType::EcdsaP521,
            Self::EdDsa => KeyType::Ed25519,
        }
    }

    pub(crate) fn signature_options(self) -> SignatureOptions {
        match self {
            // Naming its hash function would select Ed25519ph.
            Self::EdDsa => SignatureOptions::default(),
            _ => SignatureOptions {
                hash: Some(self.hash()),
                rsa_scheme: RsaSignatureScheme::Pkcs1v15,
                marshaling: Marshaling::Jws,
                ..SignatureOptions::default()
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_names_are_those_of_jws() {
        for name in Algorithm::NAMES {
            assert_eq!(Algorithm::from_name(name).unwrap().name(), *name);
        }
        for name in ["", "none", "HS256", "rs256", "EDDSA"] {
            assert_eq!(Algorithm::from_name(name), None);
        }
    }
}
