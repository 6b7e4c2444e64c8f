//! The stored form of the keyring, and the commands that write it.
//!
//! The keyring is a secret with a fixed name key. Its value is encrypted with a fresh key, which the seal key
//! wraps.
//!
//! A write has the precondition that no keyring exists, or that its `sealed_revision` is unchanged. The
//! resulting revision is bound into the ciphertext. So no node can overwrite another's write, and an old
//! keyring cannot be replayed. The secret is protected against deletion; [`super::unseal_loop`] restores it
//! if it is lost anyway.
//!
//! An unsealed node must be able to tell a genuine write, even one under a seal key that it lacks, from a
//! forgery. Otherwise a node that missed a leak rotation would restore the leaked keys. So each write carries
//! *proofs*: one MAC over the whole write per digest key. A reader accepts only the proof with its own newest
//! digest key, so keys that leaked earlier cannot fool it.

use super::{
    cipher::{self, Binding, KeyringId, Kind},
    key::Key,
    keyring::Keyring,
    keyring_lock::KeyringLock,
    provider::{ProviderError, SealProvider},
    reason::SealedReason,
    slots::{Slot, SlotList},
};
use bytes::Bytes;
use conclave_cluster::{
    command::{
        Activation, CiphertextPart, Command, Create, NumberChoice, Operation, Precondition, Put, SameValue,
        SecretRef, Step,
    },
    model::{
        Ciphertext, NameHmac, NameKey, SecretId, SecretRecord, SecretSettings, ValueDigest, ValueId, Version,
    },
    state::StateView,
};
use conclave_raft::codec;
use serde::{Deserialize, Serialize};
use std::io;

/// The namespace of Conclave's own records. Only the API layer writes to it, never a client.
pub const SYSTEM_NAMESPACE: NameHmac = NameHmac::SYSTEM_NAMESPACE;

/// The keyring's name key.
pub(crate) const KEYRING_NAME_KEY: NameKey = NameKey::KEYRING;

/// The state under the keyring's name key.
pub(crate) struct KeyringLookup {
    /// The highest version number ever used there; `None` if nothing was ever stored.
    pub last_number: Option<Version>,
    /// The current content.
    pub found: KeyringSlot,
}

/// What is stored under the keyring's name key.
pub(crate) enum KeyringSlot {
    /// No secret.
    Nothing,
    /// A secret that is not a keyring: its value was destroyed, or the API layer did not write it.
    NoKeyring(SlotOccupant),
    /// An encrypted keyring.
    Keyring(Box<StoredKeyring>),
}

/// The secret that is stored under the keyring's name key.
#[derive(Clone, Copy)]
pub(crate) struct SlotOccupant {
    pub secret: SecretId,
    /// The revision of the secret's ciphertexts.
    pub sealed_revision: u64,
}

/// An encrypted keyring, as read from the state.
pub(crate) struct StoredKeyring {
    /// The secret that contains it.
    pub occupant: SlotOccupant,
    /// The version number, which increases with each write.
    pub number: Version,
    /// The state time, in milliseconds, at which the newest data key was created.
    pub data_key_made_ms: u64,
    value: Ciphertext,
    digest: ValueDigest,
    envelope: Envelope,
    /// The proof with the digest key that was newest before this write, stored as the version's metadata.
    /// Builds without leak rotation know only this proof.
    proof: Option<Ciphertext>,
    /// One proof per digest key, stored as the secret's name.
    proofs: Vec<ValueDigest>,
}

/// The stored value: the ciphertext, and the unencrypted fields that are needed to decrypt it.
#[derive(Serialize, Deserialize)]
pub(super) struct Envelope {
    keyring: KeyringId,
    /// The id of the seal key that wrapped `wrapped_key`.
    seal_key: String,
    /// The keyring's generation. It tells a node with an outdated key file whether its keys in memory are
    /// still complete.
    generation: u64,
    wrapped_key: Vec<u8>,
    ciphertext: Bytes,
}

/// The ID of the seal key that opens a stored keyring value. `None` if the value is not a keyring.
pub fn seal_key_id_of(value: &Ciphertext) -> Option<String> {
    Some(Envelope::read(value)?.seal_key)
}

/// The names of the seal slots that open a stored keyring value. Empty if the value is not a keyring.
pub fn seal_slots_of(value: &Ciphertext) -> Vec<String> {
    seal_slot_keys_of(value)
        .into_iter()
        .map(|slot| slot.name)
        .collect()
}

/// Like [`seal_slots_of`], with each slot's kind and key ID.
pub fn seal_slot_keys_of(value: &Ciphertext) -> Vec<Slot> {
    let slots = Envelope::read(value).map(|envelope| envelope.slots());
    slots.iter().flat_map(SlotList::iter).cloned().collect()
}

impl Envelope {
    /// `None` if the value is not a keyring.
    pub(super) fn read(value: &Ciphertext) -> Option<Self> {
        codec::decode(&value.ciphertext).ok()
    }

    pub(super) fn seal_key_id(&self) -> &str {
        &self.seal_key
    }

    /// `None` if a key file alone wraps the keyring.
    pub(super) fn lock(&self) -> Option<KeyringLock> {
        KeyringLock::read(&self.seal_key, &self.wrapped_key)
    }

    pub(super) fn slots(&self) -> SlotList {
        KeyringLock::to_slots(self.lock().as_ref(), &self.seal_key)
    }

    /// Whether `provider` unwraps the key that encrypts the keyring. The wrapping is authenticated.
    pub(super) async fn unwraps_with(&self, provider: &dyn SealProvider) -> bool {
        let context = wrapping_context(&self.keyring);
        provider.unwrap(&self.wrapped_key, &context).await.is_ok()
    }
}

impl KeyringLookup {
    /// Reads the local state. An error means local corruption.
    pub(crate) fn read(view: &StateView) -> io::Result<Self> {
        let secrets = view.name_key_secrets(&KEYRING_NAME_KEY)?.unwrap_or_default();
        let deleted_versions = secrets
            .tombstones
            .iter()
            .filter_map(|tombstone| tombstone.used.highest());
        let Some(secret) = secrets.secret else {
            return Ok(Self {
                last_number: deleted_versions.max(),
                found: KeyringSlot::Nothing,
            });
        };
        let record = view
            .secret(&secret)?
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the keyring's record is missing"))?;
        let occupant = SlotOccupant {
            secret,
            sealed_revision: record.sealed_revision,
        };
        Ok(Self {
            last_number: deleted_versions.chain(record.used.highest()).max(),
            found: match StoredKeyring::read(view, occupant, &record)? {
                Some(keyring) => KeyringSlot::Keyring(Box::new(keyring)),
                None => KeyringSlot::NoKeyring(occupant),
            },
        })
    }

    /// The ID of the secret that is stored there.
    pub(crate) fn secret(&self) -> Option<SecretId> {
        match &self.found {
            KeyringSlot::Nothing => None,
            KeyringSlot::NoKeyring(occupant) => Some(occupant.secret),
            KeyringSlot::Keyring(keyring) => Some(keyring.occupant.secret),
        }
    }
}

impl Keyring {
    /// Whether `view` stores this keyring at this generation.
    pub fn is_stored(&self, view: &StateView) -> io::Result<bool> {
        Ok(match KeyringLookup::read(view)?.found {
            KeyringSlot::Keyring(stored_keyring) => stored_keyring.has_same_generation_as(self),
            KeyringSlot::Nothing | KeyringSlot::NoKeyring(_) => false,
        })
    }
}

impl StoredKeyring {
    fn read(view: &StateView, occupant: SlotOccupant, record: &SecretRecord) -> io::Result<Option<Self>> {
        let Some(number) = record.active else {
            return Ok(None);
        };
        let value = view.encrypted_value(&occupant.secret, number)?;
        let version = view.version(&occupant.secret, number)?;
        let (Some(value), Some(version)) = (value, version) else {
            return Ok(None);
        };
        let Some(digest) = version.digest else {
            return Ok(None);
        };
        let Ok(envelope) = codec::decode::<Envelope>(&value.ciphertext) else {
            return Ok(None);
        };
        let data_key_made_ms = DataKeyCreationTime::read(record, envelope.generation);
        Ok(Some(Self {
            occupant,
            number,
            data_key_made_ms: data_key_made_ms.unwrap_or(version.made_ms),
            value,
            digest,
            envelope,
            proof: version.metadata,
            proofs: codec::decode(&record.name.ciphertext).unwrap_or_default(),
        }))
    }

    /// The ID of the seal key that wraps it.
    pub(crate) fn seal_key_id(&self) -> &str {
        &self.envelope.seal_key
    }

    /// The ID of the keyring, as the envelope claims it.
    pub(crate) fn keyring_id(&self) -> &KeyringId {
        &self.envelope.keyring
    }

    /// Returns the lock, or `None` if a key file alone wraps the keyring.
    pub(crate) fn lock(&self) -> Option<KeyringLock> {
        self.envelope.lock()
    }

    /// Its seal as a list of slots.
    pub(crate) fn slots(&self) -> SlotList {
        self.envelope.slots()
    }

    /// Whether the envelope names the same keyring and generation as `keyring`.
    pub(crate) fn has_same_generation_as(&self, keyring: &Keyring) -> bool {
        self.envelope.keyring == *keyring.id() && self.envelope.generation == keyring.generation()
    }

    /// Whether the envelope names an earlier generation of `keyring`. Trust this only after
    /// [`Self::verify_writer`].
    pub(crate) fn is_older_than(&self, keyring: &Keyring) -> bool {
        self.envelope.keyring == *keyring.id() && self.envelope.generation < keyring.generation()
    }

    /// Whether the writer held `keyring` or a later generation of it.
    pub(crate) fn verify_writer(&self, keyring: &Keyring) -> bool {
        let message = proof_message(&self.occupant, &self.value, &self.digest);
        let first = self
            .proof
            .iter()
            .map(|proof| (proof.key_term, &*proof.ciphertext));
        let proofs = self.proofs.iter().map(|proof| (proof.key, &proof.mac[..]));
        first
            .chain(proofs)
            .any(|(key, mac)| keyring.verify_proof(&message, key, mac))
    }

    /// Decrypts and verifies the keyring.
    pub(crate) async fn decrypt(&self, provider: &dyn SealProvider) -> Result<Keyring, SealedReason> {
        let corruption_reason = |error: &dyn std::fmt::Display| SealedReason::Damaged(error.to_string());
        if provider.id() != self.seal_key_id() {
            return Err(SealedReason::WrongSealKey {
                needed: self.seal_key_id().to_owned(),
                configured: provider.id().to_owned(),
            });
        }
        let key = provider
            .unwrap(
                &self.envelope.wrapped_key,
                &wrapping_context(&self.envelope.keyring),
            )
            .await
            .map_err(|error| match error {
                ProviderError::CannotUnwrap { .. } => corruption_reason(&error),
                ProviderError::Unavailable(reason) => SealedReason::SealKey(reason),
            })?;
        let ciphertext = Ciphertext {
            ciphertext: self.envelope.ciphertext.clone(),
            ..self.value.clone()
        };
        let binding = binding(self.occupant.secret, self.occupant.sealed_revision);
        let bytes = cipher::decrypt(&self.envelope.keyring, &key, &binding, &ciphertext)
            .map_err(|error| corruption_reason(&error))?;
        let keyring = Keyring::decode(&bytes).map_err(|error| corruption_reason(&error))?;
        keyring
            .check_digest(self.occupant.secret, &bytes, &self.digest)
            .map_err(|error| corruption_reason(&error))?;
        if !self.has_same_generation_as(&keyring) {
            return Err(corruption_reason(
                &"its ID or generation does not match its envelope",
            ));
        }
        Ok(keyring)
    }
}

/// The creation time of the newest data key, if that was before the last write of the keyring. It is stored
/// unencrypted, as the secret's metadata, so that a sealed node can report it. Only a metric uses it.
#[derive(Serialize, Deserialize)]
struct DataKeyCreationTime {
    /// The keyring generation that this applies to. Any other generation has a newer key.
    generation: u64,
    /// State time in milliseconds.
    made_ms: u64,
}

impl DataKeyCreationTime {
    fn read(keyring: &SecretRecord, generation: u64) -> Option<u64> {
        let metadata = keyring.metadata.as_ref()?;
        let creation_time: Self = codec::decode(&metadata.ciphertext).ok()?;
        (creation_time.generation == generation).then_some(creation_time.made_ms)
    }
}

/// Puts unencrypted bytes in a field that expects a ciphertext.
fn unencrypted_field(bytes: Bytes) -> Ciphertext {
    Ciphertext {
        key_term: 0,
        value_id: ValueId([0; 16]),
        nonce: [0; 24],
        ciphertext: bytes,
    }
}

/// Builds the command that stores a keyring if none exists. Pass `data_key_made_ms` unless the newest data
/// key is new.
pub(crate) async fn create_command(
    keyring: &Keyring,
    data_key_made_ms: Option<u64>,
    provider: &dyn SealProvider,
) -> Result<Command, SealedReason> {
    let new_occupant = SlotOccupant {
        secret: SecretId(conclave_types::random::random_bytes()),
        sealed_revision: 1,
    };
    let (mut put, proofs) = put(keyring, keyring, provider, new_occupant).await?;
    put.create = Some(Create {
        name: proofs,
        metadata: metadata(keyring, data_key_made_ms),
        settings: settings(),
    });
    Ok(command(
        Precondition::Absent {
            place: KEYRING_NAME_KEY,
        },
        vec![Operation::Put(put)],
    ))
}

/// Builds the command that replaces the stored keyring if it is unchanged. `before` is the keyring that
/// `keyring` derives from, whose holders must be able to verify the write. For `data_key_made_ms`, see
/// [`create_command`].
pub(crate) async fn replace_command(
    occupant: &SlotOccupant,
    before: &Keyring,
    keyring: &Keyring,
    data_key_made_ms: Option<u64>,
    provider: &dyn SealProvider,
) -> Result<Command, SealedReason> {
    let SlotOccupant {
        secret,
        sealed_revision,
    } = *occupant;
    let metadata = metadata(keyring, data_key_made_ms);
    let new_occupant = SlotOccupant {
        secret,
        // Writing the proofs and the metadata also increments the revision.
        sealed_revision: sealed_revision + 2 + u64::from(metadata.is_some()),
    };
    let (put, proofs) = put(before, keyring, provider, new_occupant).await?;
    let precondition = Precondition::AtSealedRevision {
        secret,
        sealed_revision,
    };
    // Reset any settings that were tampered with, especially the deletion protection.
    let configure = Operation::Configure {
        at: SecretRef::At(KEYRING_NAME_KEY),
        metadata,
        settings: Some(settings()),
    };
    let prove = Operation::Reseal {
        secret,
        part: CiphertextPart::Name,
        replacement: proofs,
    };
    Ok(command(precondition, vec![configure, prove, Operation::Put(put)]))
}

fn metadata(keyring: &Keyring, data_key_made_ms: Option<u64>) -> Option<Ciphertext> {
    let creation_time = DataKeyCreationTime {
        generation: keyring.generation(),
        made_ms: data_key_made_ms?,
    };
    Some(unencrypted_field(codec::encode(&creation_time).into()))
}

fn settings() -> SecretSettings {
    SecretSettings {
        keep_versions: Some(1),
        protected: true,
        ..SecretSettings::default()
    }
}

/// Builds the put, and the proofs to store as the secret's name. That field is free, because the keyring has
/// no name to hide.
async fn put(
    before: &Keyring,
    keyring: &Keyring,
    provider: &dyn SealProvider,
    new_occupant: SlotOccupant,
) -> Result<(Put, Ciphertext), SealedReason> {
    let secret = new_occupant.secret;
    let key = Key::random();
    let wrapped_key = provider
        .wrap(&key, &wrapping_context(keyring.id()))
        .await
        .map_err(|error| SealedReason::SealKey(error.to_string()))?;
    let bytes = keyring.encode();
    let encrypted_keyring = cipher::encrypt(
        keyring.id(),
        0,
        &key,
        &binding(secret, new_occupant.sealed_revision),
        &bytes,
    );
    let envelope = Envelope {
        keyring: *keyring.id(),
        seal_key: provider.id().to_owned(),
        generation: keyring.generation(),
        wrapped_key,
        ciphertext: encrypted_keyring.ciphertext,
    };
    let value = Ciphertext {
        ciphertext: codec::encode(&envelope).into(),
        ..encrypted_keyring
    };
    let digest = keyring.digest(secret, &bytes);
    let message = proof_message(&new_occupant, &value, &digest);
    let proof = before.prove(&message);
    let proofs = unencrypted_field(codec::encode(&keyring.prove_with_all_keys(&message)).into());
    let put = Put {
        place: KEYRING_NAME_KEY,
        secret,
        create: None,
        number: NumberChoice::Next,
        activation: Activation::Always,
        same_value: SameValue::Store,
        check_and_set: None,
        value,
        digest,
        metadata: Some(Ciphertext {
            key_term: proof.key,
            ..unencrypted_field(Bytes::copy_from_slice(&proof.mac))
        }),
        lifetime_ms: None,
        disclosures: None,
        on_end: None,
    };
    Ok((put, proofs))
}

/// Builds an atomic command with one precondition.
fn command(precondition: Precondition, operations: Vec<Operation>) -> Command {
    let mut preconditions = vec![precondition];
    let steps = operations.into_iter().map(|operation| Step {
        // Only the first step carries the precondition.
        preconditions: std::mem::take(&mut preconditions),
        operation,
        audit: None,
    });
    Command {
        guards: Vec::new(),
        steps: steps.collect(),
    }
}

fn binding(secret: SecretId, sealed_revision: u64) -> Binding {
    Binding {
        secret,
        kind: Kind::Keyring,
        sealed_revision: Some(sealed_revision),
    }
}

/// The message that a proof covers: the stored value, its secret and its revision. Only the last field has a
/// variable length.
fn proof_message(occupant: &SlotOccupant, value: &Ciphertext, digest: &ValueDigest) -> Vec<u8> {
    let mut message = Vec::with_capacity(128 + value.ciphertext.len());
    message.extend_from_slice(&occupant.secret.0);
    message.extend_from_slice(&occupant.sealed_revision.to_be_bytes());
    message.extend_from_slice(&value.key_term.to_be_bytes());
    message.extend_from_slice(&value.value_id.0);
    message.extend_from_slice(&value.nonce);
    message.extend_from_slice(&digest.key.to_be_bytes());
    message.extend_from_slice(&digest.mac);
    message.extend_from_slice(&value.ciphertext);
    message
}

fn wrapping_context(keyring: &KeyringId) -> Vec<u8> {
    [b"conclave keyring key 1\0".as_slice(), keyring].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_file::KeyFile;

    fn key_file() -> KeyFile {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("seal.key");
        KeyFile::generate(&path).unwrap();
        KeyFile::load(&path).unwrap()
    }

    /// Returns what the cluster would store for this command.
    fn stored(command: Command) -> StoredKeyring {
        let (mut sealed_revision, mut written, mut name) = (0, None, None);
        for step in command.steps {
            for precondition in step.preconditions {
                if let Precondition::AtSealedRevision {
                    sealed_revision: before,
                    ..
                } = precondition
                {
                    sealed_revision = before;
                }
            }
            match step.operation {
                Operation::Put(put) => {
                    name = name.or_else(|| put.create.as_ref().map(|create| create.name.clone()));
                    written = Some(put);
                }
                Operation::Reseal {
                    part: CiphertextPart::Name,
                    replacement,
                    ..
                } => name = Some(replacement),
                Operation::Configure {
                    metadata: Some(_), ..
                } => {}
                _ => continue,
            }
            sealed_revision += 1;
        }
        let put = written.expect("a keyring is put");
        let envelope = codec::decode(&put.value.ciphertext).unwrap();
        StoredKeyring {
            occupant: SlotOccupant {
                secret: put.secret,
                sealed_revision,
            },
            number: Version::FIRST,
            data_key_made_ms: 0,
            value: put.value,
            digest: put.digest,
            envelope,
            proof: put.metadata,
            proofs: codec::decode(&name.expect("with proofs").ciphertext).unwrap(),
        }
    }

    async fn created(keyring: &Keyring, key: &KeyFile) -> Command {
        create_command(keyring, None, key).await.unwrap()
    }

    async fn replaced(occupant: &SlotOccupant, keyring: &Keyring, key: &KeyFile) -> Command {
        let command = replace_command(occupant, keyring, keyring, None, key);
        command.await.unwrap()
    }

    #[tokio::test]
    async fn decrypts_with_the_seal_key_that_it_names() {
        let (key, keyring) = (key_file(), Keyring::generate());
        let stored = stored(created(&keyring, &key).await);
        assert!(stored.decrypt(&key).await.unwrap().is_same_as(&keyring));

        let other = key_file();
        let expected = SealedReason::WrongSealKey {
            needed: key.id().to_owned(),
            configured: other.id().to_owned(),
        };
        assert!(expected.to_string().contains(key.id()) && expected.to_string().contains(other.id()));
        assert_eq!(stored.decrypt(&other).await.err(), Some(expected));
    }

    /// The golden envelope still decrypts, and is encoded unchanged.
    #[tokio::test]
    async fn golden_envelope() {
        use crate::golden::{SECRET, golden, golden_ciphertext};
        use std::{fs, os::unix::fs::PermissionsExt};
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("seal.key");
        fs::write(&path, golden("seal_key")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let envelope: Envelope = codec::decode(&golden("envelope")).unwrap();
        assert_eq!(codec::encode(&envelope), golden("envelope"));
        let creation_time: DataKeyCreationTime = codec::decode(&golden("data_key_made")).unwrap();
        assert_eq!((creation_time.generation, creation_time.made_ms), (2, 1000));
        assert_eq!(codec::encode(&creation_time), golden("data_key_made"));
        let stored = StoredKeyring {
            occupant: SlotOccupant {
                secret: SECRET,
                sealed_revision: 3,
            },
            number: Version::FIRST,
            data_key_made_ms: 0,
            value: golden_ciphertext("envelope", 0),
            digest: ValueDigest {
                key: 1,
                mac: golden("keyring_digest").try_into().unwrap(),
            },
            envelope,
            proof: Some(Ciphertext {
                key_term: 1,
                value_id: ValueId([0; 16]),
                nonce: [0; 24],
                ciphertext: golden("keyring_proof").into(),
            }),
            // Builds without leak rotation wrote no such proofs.
            proofs: Vec::new(),
        };
        let keyring = stored.decrypt(&KeyFile::load(&path).unwrap()).await.unwrap();
        assert_eq!(*keyring.encode(), golden("keyring"));
        assert!(stored.verify_writer(&keyring));
    }

    #[tokio::test]
    async fn an_old_keyring_cannot_be_replayed() {
        let (key, keyring) = (key_file(), Keyring::generate());
        let first = stored(created(&keyring, &key).await);
        let second = stored(replaced(&first.occupant, &keyring.with_next_term(), &key).await);
        assert_eq!(second.decrypt(&key).await.unwrap().key_term(), 2);
        let replayed = StoredKeyring {
            occupant: second.occupant,
            ..first
        };
        assert!(matches!(
            replayed.decrypt(&key).await,
            Err(SealedReason::Damaged(_))
        ));
    }

    #[tokio::test]
    async fn proofs_verify_under_any_seal_key() {
        let (key, keyring) = (key_file(), Keyring::generate());
        let first = stored(created(&keyring, &key).await);
        let rotated = keyring.with_next_term();
        let other_key = key_file();
        let second = replaced(&first.occupant, &rotated, &other_key).await;
        let second = || stored(second.clone());
        for holder in [&keyring, &rotated] {
            assert!(first.verify_writer(holder) && second().verify_writer(holder));
            assert!(!second().is_older_than(holder));
        }
        assert!(first.is_older_than(&rotated));
        assert!(!second().verify_writer(&Keyring::generate()));

        // Forgeries: altered bytes, or genuine bytes replayed in a different secret or revision.
        let changed: [fn(&mut StoredKeyring); 5] = [
            |stored| stored.value.ciphertext = [&stored.value.ciphertext[..], b"."].concat().into(),
            |stored| stored.value.nonce[0] ^= 1,
            |stored| stored.digest.mac[0] ^= 1,
            |stored| stored.occupant.sealed_revision += 1,
            |stored| {
                stored.proof = None;
                stored.proofs.clear();
            },
        ];
        for change in changed {
            let mut stored = second();
            change(&mut stored);
            assert!(!stored.verify_writer(&keyring));
        }
    }

    /// Otherwise a node that cannot decrypt the new keyring would treat it as forged, and restore the leaked
    /// keys.
    #[tokio::test]
    async fn nodes_with_leaked_keys_can_verify_the_leak_rotation() {
        let (key, leaked) = (key_file(), Keyring::generate());
        let first = stored(created(&leaked, &key).await);
        let keyring = leaked.with_keys_replaced();
        let second = replace_command(&first.occupant, &leaked, &keyring, None, &key);
        let second = stored(second.await.unwrap());
        assert!(second.verify_writer(&leaked) && second.verify_writer(&keyring));
        assert!(second.decrypt(&key).await.unwrap().is_same_as(&keyring));
        // A later write is verifiable too, in case it is the first that the node sees.
        let third = stored(replaced(&second.occupant, &keyring, &key).await);
        assert!(third.verify_writer(&keyring) && third.verify_writer(&leaked));
        assert!(!third.is_older_than(&leaked));

        // Leaked keys cannot forge a proof for a node with newer keys.
        let forged = stored(replaced(&third.occupant, &leaked.with_next_term().with_next_term(), &key).await);
        assert!(forged.verify_writer(&leaked) && !forged.verify_writer(&keyring));
        assert!(!forged.decrypt(&key).await.unwrap().derives_from(&keyring));
        assert!(keyring.derives_from(&leaked) && keyring.with_next_term().derives_from(&keyring));
    }

    #[tokio::test]
    async fn every_write_is_protected_and_conditional_on_the_previous_one() {
        let (key, keyring) = (key_file(), Keyring::generate());
        let create = created(&keyring, &key).await;
        let occupant = stored(create.clone()).occupant;
        let replace = replaced(&occupant, &keyring, &key).await;
        for command in [create, replace] {
            assert_eq!(command.steps[0].preconditions.len(), 1);
            let protects = command.steps.iter().any(|step| match &step.operation {
                Operation::Put(put) => put
                    .create
                    .as_ref()
                    .is_some_and(|create| create.settings.protected),
                Operation::Configure { settings, .. } => {
                    settings.as_ref().is_some_and(|settings| settings.protected)
                }
                _ => false,
            });
            assert!(protects);
        }
    }

    #[tokio::test]
    async fn rewrapping_keeps_the_keys() {
        let (old_key, new_key, keyring) = (key_file(), key_file(), Keyring::generate());
        let first = stored(created(&keyring, &old_key).await);
        let second = stored(replaced(&first.occupant, &keyring, &new_key).await);
        assert!(second.has_same_generation_as(&keyring));
        assert!(second.decrypt(&new_key).await.unwrap().is_same_as(&keyring));
        assert!(matches!(
            second.decrypt(&old_key).await,
            Err(SealedReason::WrongSealKey { .. })
        ));
    }
}
