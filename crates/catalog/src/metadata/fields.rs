//! The form of what is said of secrets and versions: a JSON object, sealed.

use super::MetadataError;
use conclave_cluster::{
    apply::DESCRIPTION_BYTES_MAX,
    model::{Sealed, SecretId},
};
use conclave_seal::{Binding, Keyring, Kind, OpenError};
use conclave_types::plaintext;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The most bytes of one, as JSON.
pub(super) const LIMIT_BYTES: usize = DESCRIPTION_BYTES_MAX - SEAL_BYTES;
/// What sealing adds: the tag of XChaCha20-Poly1305.
const SEAL_BYTES: usize = 16;

/// The format that is written, and the latest that is read.
const FORMAT: u32 = 1;
const FORMAT_FIELD: &str = "format";

/// The fields of one. Those that have their default are left out.
pub(super) struct Fields(BTreeMap<String, Box<RawValue>>);

impl Fields {
    /// Reads one as it was written.
    pub(super) fn read(json: &[u8]) -> Result<Self, MetadataError> {
        let fields = serde_json::from_slice(json).map_err(|_| MetadataError::Malformed)?;
        let mut fields = Self(fields);
        let format: u32 = fields.take(FORMAT_FIELD)?;
        if format > FORMAT {
            return Err(MetadataError::Later(format));
        }
        Ok(fields)
    }

    /// A field that this build knows; its default where it is absent.
    pub(super) fn take<T: DeserializeOwned + Default>(&mut self, field: &str) -> Result<T, MetadataError> {
        match self.0.remove(field) {
            None => Ok(T::default()),
            Some(value) => serde_json::from_str(value.get()).map_err(|_| MetadataError::Malformed),
        }
    }

    /// Those that nobody took, as they were written.
    pub(super) fn others(self) -> BTreeMap<String, String> {
        let others = self.0.into_iter();
        others
            .map(|(field, value)| (field, value.get().to_owned()))
            .collect()
    }

    /// With these to begin with.
    pub(super) fn with_others(others: &BTreeMap<String, String>) -> Self {
        let kept = others.iter().map(|(field, json)| {
            let kept = RawValue::from_string(json.clone()).expect("it was read as JSON");
            (field.clone(), kept)
        });
        let mut fields = Self(kept.collect());
        fields.put(FORMAT_FIELD, &FORMAT);
        fields
    }

    pub(super) fn put<T: Serialize + Default + PartialEq>(&mut self, field: &str, value: &T) {
        if *value != T::default() {
            let json = serde_json::value::to_raw_value(value);
            let json = json.expect("texts and numbers always have a JSON form");
            self.0.insert(field.to_owned(), json);
        }
    }

    pub(super) fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(&self.0)
    }

    /// # Errors
    /// [`MetadataError::TooLarge`].
    pub(super) fn seal(
        &self,
        keyring: &Keyring,
        secret: SecretId,
        kind: Kind,
    ) -> Result<Sealed, MetadataError> {
        let json = self.write();
        if json.len() > LIMIT_BYTES {
            return Err(MetadataError::TooLarge {
                size_bytes: json.len(),
                limit_bytes: LIMIT_BYTES,
            });
        }
        Ok(keyring.seal(&binding(secret, kind), &json))
    }
}

/// Opens what is stored, to be [read](Fields::read).
pub(super) fn open(
    keyring: &Keyring,
    secret: SecretId,
    kind: Kind,
    sealed: &Sealed,
) -> Result<Zeroizing<Vec<u8>>, OpenError> {
    keyring.open(&binding(secret, kind), sealed)
}

fn binding(secret: SecretId, kind: Kind) -> Binding {
    Binding {
        secret,
        kind,
        sealed_revision: None,
    }
}
