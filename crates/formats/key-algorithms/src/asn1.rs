//! Object identifiers, and helpers for DER and big-endian integers.

use crate::{
    SecretBytes,
    error::{KeyError, Result},
};
use der::{
    Encode, Tag,
    asn1::{AnyRef, ObjectIdentifier},
};

pub(crate) const RSA_ENCRYPTION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
pub(crate) const RSASSA_PSS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.10");
pub(crate) const EC_PUBLIC_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
pub(crate) const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

impl From<der::Error> for KeyError {
    /// For encoding only. Code that decodes names the input that is wrong.
    fn from(_: der::Error) -> Self {
        Self::Internal("a key could not be encoded")
    }
}

/// Encodes into a buffer of the final size, so that no copy is left behind.
pub(crate) fn secret_der(value: &impl Encode) -> Result<SecretBytes> {
    let mut der = SecretBytes::new(vec![0; value.encoded_len()?.try_into()?]);
    value.encode_to_slice(&mut der)?;
    Ok(der)
}

/// A SEQUENCE of encoded values.
pub(crate) fn sequence(values: &[&[u8]]) -> Result<Vec<u8>> {
    Ok(AnyRef::new(Tag::Sequence, &values.concat())?.to_der()?)
}

/// A big-endian integer as exactly `width` bytes, if it fits.
pub(crate) fn fixed_width(integer: &[u8], width: usize) -> Option<SecretBytes> {
    let (excess, digits) = integer.split_at(integer.len().saturating_sub(width));
    let mut bytes = SecretBytes::new(vec![0; width]);
    bytes[width - digits.len()..].copy_from_slice(digits);
    excess.iter().all(|byte| *byte == 0).then_some(bytes)
}
