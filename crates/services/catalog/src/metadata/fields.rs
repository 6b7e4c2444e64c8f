//! The stored form of secret and version metadata: an encrypted JSON object.

use super::MetadataError;
use conclave_cluster::{
    apply::DESCRIPTION_BYTES_MAX,
    model::{Ciphertext, SecretId},
};
use conclave_seal::{Binding, DecryptError, Keyring, Kind};
use conclave_types::plaintext;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The maximum size of the JSON.
pub(super) const LIMIT_BYTES: usize = DESCRIPTION_BYTES_MAX - ENCRYPTION_OVERHEAD_BYTES;
/// The overhead of encryption: the XChaCha20-Poly1305 tag.
const ENCRYPTION_OVERHEAD_BYTES: usize = 16;

/// The format that is written, and the newest that can be read.
const FORMAT: u32 = 1;
const FORMAT_FIELD: &str = "format";

/// The fields of a metadata object. Fields with their default value are omitted.
pub(super) struct Fields(BTreeMap<String, Box<RawValue>>);

impl Fields {
    /// Parses the JSON and checks its format number.
    pub(super) fn parse(json: &[u8]) -> Result<Self, MetadataError> {
        let fields = serde_json::from_slice(json).map_err(|_| MetadataError::Malformed)?;
        let mut fields = Self(fields);
        let format: u32 = fields.take(FORMAT_FIELD)?;
        if format > FORMAT {
            return Err(MetadataError::Later(format));
        }
        Ok(fields)
    }

    /// Removes and parses a known field. An absent field gives the default.
    pub(super) fn take<T: DeserializeOwned + Default>(&mut self, field: &str) -> Result<T, MetadataError> {
        match self.0.remove(field) {
            None => Ok(T::default()),
            Some(value) => serde_json::from_str(value.get()).map_err(|_| MetadataError::Malformed),
        }
    }

    /// Returns the remaining, unknown fields as raw JSON.
    pub(super) fn into_unknown(self) -> BTreeMap<String, String> {
        let others = self.0.into_iter();
        others
            .map(|(field, value)| (field, value.get().to_owned()))
            .collect()
    }

    /// Starts an object with the unknown fields that were preserved.
    pub(super) fn with_unknown(others: &BTreeMap<String, String>) -> Self {
        let unknown_fields = others.iter().map(|(field, json)| {
            let raw_json = RawValue::from_string(json.clone()).expect("the field was parsed from JSON");
            (field.clone(), raw_json)
        });
        let mut fields = Self(unknown_fields.collect());
        fields.put(FORMAT_FIELD, &FORMAT);
        fields
    }

    pub(super) fn put<T: Serialize + Default + PartialEq>(&mut self, field: &str, value: &T) {
        if *value != T::default() {
            let json = serde_json::value::to_raw_value(value);
            let json = json.expect("strings and numbers always serialize to JSON");
            self.0.insert(field.to_owned(), json);
        }
    }

    pub(super) fn to_json(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(&self.0)
    }

    /// Serializes and encrypts the fields.
    ///
    /// # Errors
    /// [`MetadataError::TooLarge`].
    pub(super) fn encrypt(
        &self,
        keyring: &Keyring,
        secret: SecretId,
        kind: Kind,
    ) -> Result<Ciphertext, MetadataError> {
        let json = self.to_json();
        if json.len() > LIMIT_BYTES {
            return Err(MetadataError::TooLarge {
                size_bytes: json.len(),
                limit_bytes: LIMIT_BYTES,
            });
        }
        Ok(keyring.encrypt(&binding(secret, kind), &json))
    }
}

/// Decrypts stored metadata, for [`Fields::parse`].
pub(super) fn decrypt(
    keyring: &Keyring,
    secret: SecretId,
    kind: Kind,
    ciphertext: &Ciphertext,
) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
    keyring.decrypt(&binding(secret, kind), ciphertext)
}

fn binding(secret: SecretId, kind: Kind) -> Binding {
    Binding {
        secret,
        kind,
        sealed_revision: None,
    }
}
