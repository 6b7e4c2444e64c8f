//! Hash functions, and HMAC with them.

use crate::error::{KeyError, Result};
use hmac::{KeyInit, Mac, SimpleHmac};
use sha2::Digest;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HashAlgorithm {
    Sha1,
    Sha224,
    #[default]
    Sha256,
    Sha384,
    Sha512,
    Sha3_224,
    Sha3_256,
    Sha3_384,
    Sha3_512,
}

/// Evaluates `$body` with `$hash` as the type that implements the algorithm.
macro_rules! with_hash {
    ($algorithm:expr, $hash:ident => $body:expr) => {
        match $algorithm {
            HashAlgorithm::Sha1 => {
                type $hash = sha1::Sha1;
                $body
            }
            HashAlgorithm::Sha224 => {
                type $hash = sha2::Sha224;
                $body
            }
            HashAlgorithm::Sha256 => {
                type $hash = sha2::Sha256;
                $body
            }
            HashAlgorithm::Sha384 => {
                type $hash = sha2::Sha384;
                $body
            }
            HashAlgorithm::Sha512 => {
                type $hash = sha2::Sha512;
                $body
            }
            HashAlgorithm::Sha3_224 => {
                type $hash = sha3::Sha3_224;
                $body
            }
            HashAlgorithm::Sha3_256 => {
                type $hash = sha3::Sha3_256;
                $body
            }
            HashAlgorithm::Sha3_384 => {
                type $hash = sha3::Sha3_384;
                $body
            }
            HashAlgorithm::Sha3_512 => {
                type $hash = sha3::Sha3_512;
                $body
            }
        }
    };
}
pub(crate) use with_hash;

impl HashAlgorithm {
    pub const ALL: [Self; 9] = [
        Self::Sha1,
        Self::Sha224,
        Self::Sha256,
        Self::Sha384,
        Self::Sha512,
        Self::Sha3_224,
        Self::Sha3_256,
        Self::Sha3_384,
        Self::Sha3_512,
    ];

    /// Parses a name such as `sha2-256`.
    pub fn parse(name: &str) -> Result<Self> {
        let algorithm = Self::ALL.into_iter().find(|algorithm| algorithm.name() == name);
        algorithm.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            KeyError::invalid(format!("unsupported hash algorithm; use one of {names}"))
        })
    }

    /// Like [`Self::parse`], and also accepts `none`, as signatures do.
    pub fn parse_or_none(name: &str) -> Result<Option<Self>> {
        (name != "none").then(|| Self::parse(name)).transpose()
    }

    /// Parses the `hash_function` of a wrapped key, such as `SHA256`.
    pub fn parse_for_wrapping(name: &str) -> Result<Self> {
        match name.to_ascii_uppercase().as_str() {
            "SHA1" => Ok(Self::Sha1),
            "SHA224" => Ok(Self::Sha224),
            "SHA256" => Ok(Self::Sha256),
            "SHA384" => Ok(Self::Sha384),
            "SHA512" => Ok(Self::Sha512),
            _ => Err(KeyError::invalid(
                "unknown hash function; use SHA1, SHA224, SHA256, SHA384 or SHA512",
            )),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha1 => "sha1",
            Self::Sha224 => "sha2-224",
            Self::Sha256 => "sha2-256",
            Self::Sha384 => "sha2-384",
            Self::Sha512 => "sha2-512",
            Self::Sha3_224 => "sha3-224",
            Self::Sha3_256 => "sha3-256",
            Self::Sha3_384 => "sha3-384",
            Self::Sha3_512 => "sha3-512",
        }
    }

    pub fn output_bytes(self) -> usize {
        with_hash!(self, Hash => <Hash as Digest>::output_size())
    }

    pub fn digest(self, input: &[u8]) -> Vec<u8> {
        with_hash!(self, Hash => Hash::digest(input).to_vec())
    }

    pub(crate) fn hmac(self, key: &[u8], input: &[u8]) -> Vec<u8> {
        with_hash!(self, Hash => {
            let mac = SimpleHmac::<Hash>::new_from_slice(key).expect("HMAC accepts a key of any length");
            mac.chain_update(input).finalize().as_bytes().to_vec()
        })
    }
}
