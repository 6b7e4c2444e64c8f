//! The storage layout of registry records, and their encryption and decryption.

use super::{CorruptRecordError, Record, record::DecryptedRecord};
use conclave_cluster::{
    command::{Activation, Create, NumberChoice, Operation, Precondition, Put, SameValue},
    model::{Ciphertext, NameHmac, NameKey, SecretId, SecretRecord, SecretSettings},
    state::StateView,
};
use conclave_seal::{DecryptError, Keyring, SYSTEM_NAMESPACE};
use conclave_types::{name::NamespacePath, random::random_bytes};
use std::{io, sync::Arc};

/// The name of a namespace's change counter. It is a secret without a value, whose revision is the count.
const COUNTER: NameHmac = NameHmac(*b"changes.........");

/// The length of the prefix that identifies the kind in an on-demand record's name HMAC. The remaining 12
/// bytes still make collisions negligible.
const KIND_BYTES: usize = 4;

/// A stored record, with the result of decrypting it.
#[derive(Clone)]
pub(super) struct StoredRecord {
    pub(super) secret: SecretId,
    pub(super) revision: u64,
    pub(super) sealed_revision: u64,
    pub(super) content: Result<Arc<DecryptedRecord>, DecryptError>,
}

impl StoredRecord {
    /// Reads and decrypts the record with this name key, if there is one. `cache_lookup` supplies a cached copy.
    pub(super) fn find(
        view: &StateView,
        layout: Layout<'_>,
        name_key: NameKey,
        cache_lookup: impl FnOnce(SecretId) -> Option<Self>,
    ) -> io::Result<Option<Self>> {
        match view.secret_at(&name_key)? {
            Some(secret) => Self::decrypt(view, layout, (name_key, secret), cache_lookup(secret).as_ref()),
            None => Ok(None),
        }
    }

    /// Reads and decrypts a record. `cached_record` is reused if the record is unchanged.
    pub(super) fn decrypt(
        view: &StateView,
        layout: Layout<'_>,
        (name_key, secret): (NameKey, SecretId),
        cached_record: Option<&Self>,
    ) -> io::Result<Option<Self>> {
        let Some(record) = view.secret(&secret)? else {
            return Ok(None);
        };
        let (revision, sealed_revision) = (record.revision, record.sealed_revision);
        let is_same = |copy: &&Self| copy.secret == secret && copy.sealed_revision == sealed_revision;
        let content = match cached_record.filter(is_same).map(|copy| &copy.content) {
            Some(Ok(content)) => Ok(content.clone()),
            _ => Self::value(view, layout.keyring, secret, &record)?.and_then(|content| {
                // The name key is not authenticated, so check it against the decrypted kind and name.
                let is_its_own = layout.name_hmac(&content.kind, &content.name) == name_key.name;
                is_its_own
                    .then(|| Arc::new(content))
                    .ok_or(DecryptError::Malformed)
            }),
        };
        Ok(Some(Self {
            secret,
            revision,
            sealed_revision,
            content,
        }))
    }

    /// Returns the record, parsed as `R`.
    pub(super) fn record<R: Record>(&self) -> Result<Arc<R>, CorruptRecordError> {
        let content = self
            .content
            .as_ref()
            .map_err(|error| CorruptRecordError(*error))?;
        content.as_record()
    }

    /// Estimates the memory of the plaintext, its parsed form and the index entries that point to it.
    pub(super) fn memory_bytes(&self) -> usize {
        512 + 8 * self.plaintext_bytes()
    }

    pub(super) fn plaintext_bytes(&self) -> usize {
        self.content
            .as_ref()
            .map_or(0, |content| content.as_bytes().len())
    }

    /// Whether the record was encrypted with a key that this node has not loaded.
    pub(super) fn lacks_keys(&self) -> bool {
        matches!(self.content, Err(DecryptError::UnknownTerm(_)))
    }

    fn value(
        view: &StateView,
        keyring: &Keyring,
        secret: SecretId,
        record: &SecretRecord,
    ) -> io::Result<Result<DecryptedRecord, DecryptError>> {
        let Some(number) = record.active else {
            return Ok(Err(DecryptError::Malformed));
        };
        let digest = view.version(&secret, number)?.and_then(|version| version.digest);
        let (Some(value), Some(digest)) = (view.encrypted_value(&secret, number)?, digest) else {
            return Ok(Err(DecryptError::Malformed));
        };
        let plaintext = keyring.decrypt_record(secret, record.sealed_revision, &value, &digest);
        Ok(plaintext.and_then(DecryptedRecord::decode))
    }
}

/// Returns the precondition that a record is unchanged, or still absent.
pub(super) fn unchanged(name_key: NameKey, stored_record: Option<&StoredRecord>) -> Precondition {
    match stored_record {
        Some(StoredRecord { secret, revision, .. }) => Precondition::Unchanged {
            secret: *secret,
            revision: *revision,
        },
        None => Precondition::StillThere {
            place: name_key,
            secret: None,
        },
    }
}

/// Builds the operation that stores `record` in place of `existing`.
pub(super) fn put_operation(
    keyring: &Keyring,
    name_key: NameKey,
    existing: Option<&StoredRecord>,
    record: &DecryptedRecord,
) -> Operation {
    let (secret, before) = match existing {
        Some(existing) => (existing.secret, existing.sealed_revision),
        None => (SecretId(random_bytes()), 0),
    };
    let (value, digest) = keyring.encrypt_record(secret, before + 1, record.as_bytes());
    Operation::Put(Put {
        place: name_key,
        secret,
        create: existing.is_none().then(|| Create {
            // The record's name is inside the value.
            name: Ciphertext::nothing(),
            metadata: None,
            settings: SecretSettings {
                keep_versions: Some(1),
                ..SecretSettings::default()
            },
        }),
        number: NumberChoice::Next,
        activation: Activation::Always,
        same_value: SameValue::Store,
        check_and_set: None,
        value,
        digest,
        metadata: None,
        lifetime_ms: None,
        disclosures: None,
        on_end: None,
    })
}

/// Maps the names of a namespace's records to name keys.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a> {
    pub(super) keyring: &'a Keyring,
    pub(super) namespace: &'a NamespacePath,
    /// Whether these are on-demand records. Each folder (the part of a name before the first slash) then has
    /// its own store, in which each kind has a key prefix, so that it can be listed alone.
    pub(super) are_many: bool,
}

impl<'a> Layout<'a> {
    pub(super) fn of<R: Record>(keyring: &'a Keyring, namespace: &'a NamespacePath) -> Self {
        Self {
            keyring,
            namespace,
            are_many: R::ARE_MANY,
        }
    }

    /// Returns a record's name key.
    pub(super) fn name_key(&self, kind: &str, name: &str) -> NameKey {
        let folder = name.split_once('/').map_or("", |(folder, _)| folder);
        NameKey {
            namespace: SYSTEM_NAMESPACE,
            store: self.store(folder),
            name: self.name_hmac(kind, name),
        }
    }

    pub(super) fn store(&self, folder: &str) -> NameHmac {
        if self.are_many {
            self.keyring.record_folder(self.namespace, folder)
        } else {
            self.keyring.record_store(self.namespace)
        }
    }

    pub(super) fn name_hmac(&self, kind: &str, name: &str) -> NameHmac {
        let mut token = self.keyring.record(self.namespace, kind, name);
        if self.are_many {
            token.0[..KIND_BYTES].copy_from_slice(&self.kind_prefix(kind));
        }
        token
    }

    /// Returns the key prefix of an on-demand kind.
    pub(super) fn kind_prefix(&self, kind: &str) -> [u8; KIND_BYTES] {
        let kind = self.keyring.record(self.namespace, kind, "");
        std::array::from_fn(|index| kind.0[index])
    }
}

/// Returns the name key of a record store's change counter.
pub(super) fn counter(store: NameHmac) -> NameKey {
    NameKey {
        namespace: SYSTEM_NAMESPACE,
        store,
        name: COUNTER,
    }
}
