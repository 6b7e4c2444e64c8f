//! The algorithms and formats of keys that secrets engines use for their callers, compatible with Vault's transit engine.
//!
//! [`KeyMaterial`] is one version of a key. It encrypts, signs and computes HMACs, and knows nothing of names, version
//! numbers, permissions or storage. No function blocks on I/O, but some take seconds: run those in the [`SlowPool`].
//!
//! The libraries instantiate their generic arithmetic in this crate, which is fully optimized in every profile. Keep the
//! public functions non-generic, or their callers compile that code again without optimization.
//!
//! May depend on `conclave-files`, and on no other Conclave crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod asn1;
mod backup;
mod certificates;
mod derivation;
mod ecdsa;
mod encryption;
mod error;
mod export;
#[cfg(feature = "fast-rsa")]
mod fast_rsa;
#[cfg(not(feature = "fast-rsa"))]
#[path = "no_fast_rsa.rs"]
mod fast_rsa;
#[cfg(test)]
mod fuzz;
mod hash;
mod key_type;
mod material;
mod pool;
mod private_key;
mod public_key;
mod random;
mod rsa_keys;
mod signing;
mod stored;
#[cfg(test)]
mod tests;
mod text;
mod wrapping;

pub use backup::{BackupVersion, KeyBackup};
pub use certificates::{CertificateChain, CsrTemplate};
pub use encryption::{EncryptionOptions, RsaPadding};
pub use error::KeyError;
pub use export::ExportType;
pub use hash::HashAlgorithm;
pub use key_type::{Derivation, KeySpec, KeyType};
pub use material::KeyMaterial;
pub use pool::{Cancellation, SlowPool};
pub use public_key::PublicKey;
pub use random::random_bytes;
pub use rsa_keys::verify_rsa;
pub use signing::{Marshaling, RsaSignatureScheme, SaltLength, SignatureOptions};
pub use text::{Versioned, decode_base64, encode_base64};

/// Bytes that are wiped when dropped.
pub type SecretBytes = zeroize::Zeroizing<Vec<u8>>;
/// Text that is wiped when dropped.
pub type SecretText = zeroize::Zeroizing<String>;
