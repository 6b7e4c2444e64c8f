//! The storage layout of registry records, and their encryption and decryption.

use super::{DamagedRecord, Record, record::DecryptedRecord};
use conclave_cluster::{
    command::{Activation, Create, NumberChoice, Operation, Precondition, Put, SameValue},
    model::{Place, Sealed, SecretId, SecretRecord, SecretSettings, Token},
    state::StateView,
};
use conclave_seal::{Keyring, OpenError, SYSTEM_NAMESPACE};
use conclave_types::{name::NamespacePath, random::random_bytes};
use std::{io, sync::Arc};

/// The name of a namespace's change counter. It is a secret without a value, whose revision is the count.
const COUNTER: Token = Token(*b"changes.........");

/// The length of the prefix that identifies the kind in an on-demand record's name HMAC. The remaining 12
/// bytes still make collisions negligible.
const KIND_BYTES: usize = 4;

/// A stored record, with the result of decrypting it.
#[derive(Clone)]
pub(super) struct StoredRecord {
    pub(super) secret: SecretId,
    pub(super) revision: u64,
    pub(super) sealed_revision: u64,
    pub(super) opened: Result<Arc<DecryptedRecord>, OpenError>,
}

impl StoredRecord {
    /// Reads and decrypts the record with this name key, if there is one. `held` supplies a cached copy.
    pub(super) fn find(
        view: &StateView,
        layout: Layout<'_>,
        place: Place,
        held: impl FnOnce(SecretId) -> Option<Self>,
    ) -> io::Result<Option<Self>> {
        match secret_at(view, &place)? {
            Some(secret) => Self::open(view, layout, (place, secret), held(secret).as_ref()),
            None => Ok(None),
        }
    }

    /// Reads and decrypts a record. The cached copy `held` is reused if the record is unchanged.
    pub(super) fn open(
        view: &StateView,
        layout: Layout<'_>,
        (place, secret): (Place, SecretId),
        held: Option<&Self>,
    ) -> io::Result<Option<Self>> {
        let Some(record) = view.secret(&secret)? else {
            return Ok(None);
        };
        let (revision, sealed_revision) = (record.revision, record.sealed_revision);
        let is_same = |held: &&Self| held.secret == secret && held.sealed_revision == sealed_revision;
        let opened = match held.filter(is_same).map(|held| &held.opened) {
            Some(Ok(opened)) => Ok(opened.clone()),
            _ => Self::value(view, layout.keyring, secret, &record)?.and_then(|opened| {
                // The name key is not authenticated, so check it against the decrypted kind and name.
                let is_its_own = layout.token(&opened.kind, &opened.name) == place.name;
                is_its_own.then(|| Arc::new(opened)).ok_or(OpenError::Malformed)
            }),
        };
        Ok(Some(Self {
            secret,
            revision,
            sealed_revision,
            opened,
        }))
    }

    /// Returns the record, parsed as `R`.
    pub(super) fn record<R: Record>(&self) -> Result<Arc<R>, DamagedRecord> {
        let opened = self.opened.as_ref().map_err(|error| DamagedRecord(*error))?;
        opened.as_record()
    }

    /// Estimates the memory of the plaintext, its parsed form and the index entries that point to it.
    pub(super) fn memory_bytes(&self) -> usize {
        512 + 8 * self.plaintext_bytes()
    }

    pub(super) fn plaintext_bytes(&self) -> usize {
        self.opened.as_ref().map_or(0, |opened| opened.written().len())
    }

    /// Whether the record was encrypted with a key that this node has not loaded.
    pub(super) fn lacks_keys(&self) -> bool {
        matches!(self.opened, Err(OpenError::UnknownTerm(_)))
    }

    fn value(
        view: &StateView,
        keyring: &Keyring,
        secret: SecretId,
        record: &SecretRecord,
    ) -> io::Result<Result<DecryptedRecord, OpenError>> {
        let Some(number) = record.active else {
            return Ok(Err(OpenError::Malformed));
        };
        let digest = view.version(&secret, number)?.and_then(|version| version.digest);
        let (Some(value), Some(digest)) = (view.sealed_value(&secret, number)?, digest) else {
            return Ok(Err(OpenError::Malformed));
        };
        let opened = keyring.open_record(secret, record.sealed_revision, &value, &digest);
        Ok(opened.and_then(DecryptedRecord::read))
    }
}

/// Returns the precondition that a record is unchanged, or still absent.
pub(super) fn unchanged(place: Place, stored: Option<&StoredRecord>) -> Precondition {
    match stored {
        Some(StoredRecord { secret, revision, .. }) => Precondition::Unchanged {
            secret: *secret,
            revision: *revision,
        },
        None => Precondition::StillThere { place, secret: None },
    }
}

/// Builds the operation that stores `record` in place of `stored`.
pub(super) fn put_operation(
    keyring: &Keyring,
    place: Place,
    stored: Option<&StoredRecord>,
    record: &DecryptedRecord,
) -> Operation {
    let (secret, before) = match stored {
        Some(stored) => (stored.secret, stored.sealed_revision),
        None => (SecretId(random_bytes()), 0),
    };
    let (value, digest) = keyring.seal_record(secret, before + 1, record.written());
    Operation::Put(Put {
        place,
        secret,
        create: stored.is_none().then(|| Create {
            // The record's name is inside the value.
            name: Sealed::nothing(),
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
    pub(super) fn place(&self, kind: &str, name: &str) -> Place {
        let folder = name.split_once('/').map_or("", |(folder, _)| folder);
        Place {
            namespace: SYSTEM_NAMESPACE,
            store: self.store(folder),
            name: self.token(kind, name),
        }
    }

    pub(super) fn store(&self, folder: &str) -> Token {
        if self.are_many {
            self.keyring.record_folder(self.namespace, folder)
        } else {
            self.keyring.record_store(self.namespace)
        }
    }

    pub(super) fn token(&self, kind: &str, name: &str) -> Token {
        let mut token = self.keyring.record(self.namespace, kind, name);
        if self.are_many {
            token.0[..KIND_BYTES].copy_from_slice(&self.beginning(kind));
        }
        token
    }

    /// Returns the key prefix of an on-demand kind.
    pub(super) fn beginning(&self, kind: &str) -> [u8; KIND_BYTES] {
        let kind = self.keyring.record(self.namespace, kind, "");
        std::array::from_fn(|at| kind.0[at])
    }
}

/// Returns the name key of a record store's change counter.
pub(super) fn counter(store: Token) -> Place {
    Place {
        namespace: SYSTEM_NAMESPACE,
        store,
        name: COUNTER,
    }
}

pub(super) fn secret_at(view: &StateView, place: &Place) -> io::Result<Option<SecretId>> {
    Ok(view.place(place)?.and_then(|place| place.secret))
}
