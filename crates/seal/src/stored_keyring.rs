//! The keyring as the cluster stores it: one secret at a fixed place, whose value is sealed under a
//! key of its own, which in turn the seal wraps.
//!
//! It is written only on the precondition that none exists, or that its sealed revision is the one
//! that was read; the resulting revision is bound into the ciphertext. So no node can replace
//! another's keyring, and an old one cannot be put back. It is protected against deletion; what
//! happens when it is gone all the same stands in [`super::keep`].
//!
//! Whoever holds the keys, at whatever generation, has to tell another holder's write, under whichever
//! seal key, from bytes that somebody without keys wrote: else a node that missed how leaked keys were
//! replaced would put those back. So each write brings a keyed hash over all of it for each digest key
//! that there is, and a reader believes the one with its own newest key alone: with keys that leaked
//! before nobody fools it.

use super::{
    cipher::{self, Binding, KeyringId, Kind},
    key::Key,
    keyring::Keyring,
    provider::{ProviderError, SealProvider},
    reason::SealedReason,
    shares::ShareLock,
};
use bytes::Bytes;
use conclave_cluster::{
    command::{
        Activation, Command, Create, Expected, NumberChoice, Operation, Precondition, Put, SameValue,
        SealedPart, Step,
    },
    model::{Place, Sealed, SecretId, SecretRecord, SecretSettings, Token, ValueDigest, ValueId, Version},
    state::StateView,
};
use conclave_raft::codec;
use serde::{Deserialize, Serialize};
use std::io;

/// The namespace of what is no secret of clients. Nothing but the edge itself writes there.
pub const SYSTEM_NAMESPACE: Token = Token::SYSTEM_NAMESPACE;

/// Where the keyring lies.
pub const KEYRING_PLACE: Place = Place::KEYRING;

/// What lies at the keyring's place.
pub struct KeyringPlace {
    /// The highest number that anything ever had there; `None`: nothing was ever there.
    pub last_number: Option<Version>,
    /// What is there now.
    pub found: Found,
}

/// What lies at the keyring's place now.
pub enum Found {
    /// Nothing.
    Nothing,
    /// Something that is no keyring: its value was destroyed, or others than the edge wrote it.
    NoKeyring(Occupant),
    /// A keyring, still sealed.
    Keyring(Box<StoredKeyring>),
}

/// The secret that lies at the keyring's place.
#[derive(Clone, Copy)]
pub struct Occupant {
    /// Its id.
    pub secret: SecretId,
    /// The revision of its sealed bytes.
    pub sealed_revision: u64,
}

/// A keyring read from the state, still sealed.
pub struct StoredKeyring {
    /// Its secret.
    pub occupant: Occupant,
    /// Its version: each write of the keyring has a number above all before.
    pub number: Version,
    /// State time in milliseconds when its newest data key was made.
    pub data_key_made_ms: u64,
    value: Sealed,
    digest: ValueDigest,
    envelope: Envelope,
    /// Where a version's metadata lies: the proof with the newest digest key that there was before this write. The only
    /// one that builds know which replace no leaked keys.
    proof: Option<Sealed>,
    /// Where a secret's name lies: the proofs with each digest key.
    proofs: Vec<ValueDigest>,
}

/// The stored value. What stands in clear is needed before anything can be opened.
#[derive(Serialize, Deserialize)]
pub(super) struct Envelope {
    keyring: KeyringId,
    /// The id of the seal key that wrapped `wrapped_key`.
    seal_key: String,
    /// The keyring's generation: tells a node whose key file is outdated whether its keys still are
    /// all there are.
    generation: u64,
    wrapped_key: Vec<u8>,
    ciphertext: Bytes,
}

/// The ID of the seal key that opens a stored keyring value. `None` if the value is not a keyring.
pub fn seal_key_id_of(value: &Sealed) -> Option<String> {
    let envelope: Envelope = codec::decode(&value.ciphertext).ok()?;
    Some(envelope.seal_key)
}

impl KeyringPlace {
    /// Reads it from the local state. An error is local damage.
    pub fn read(view: &StateView) -> io::Result<Self> {
        let place = view.place(&KEYRING_PLACE)?.unwrap_or_default();
        let buried = place.tombstones.iter().filter_map(|buried| buried.used.highest());
        let Some(secret) = place.secret else {
            return Ok(Self {
                last_number: buried.max(),
                found: Found::Nothing,
            });
        };
        let record = view
            .secret(&secret)?
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the keyring's record is missing"))?;
        let occupant = Occupant {
            secret,
            sealed_revision: record.sealed_revision,
        };
        Ok(Self {
            last_number: buried.chain(record.used.highest()).max(),
            found: match StoredKeyring::read(view, occupant, &record)? {
                Some(keyring) => Found::Keyring(Box::new(keyring)),
                None => Found::NoKeyring(occupant),
            },
        })
    }

    /// The id of the secret that lies there.
    pub fn secret(&self) -> Option<SecretId> {
        match &self.found {
            Found::Nothing => None,
            Found::NoKeyring(occupant) => Some(occupant.secret),
            Found::Keyring(keyring) => Some(keyring.occupant.secret),
        }
    }
}

impl Keyring {
    /// Whether these are all the keys that the cluster had at that time.
    pub fn is_stored(&self, view: &StateView) -> io::Result<bool> {
        Ok(match KeyringPlace::read(view)?.found {
            Found::Keyring(stored) => stored.holds_the_keys_of(self),
            Found::Nothing | Found::NoKeyring(_) => false,
        })
    }
}

impl StoredKeyring {
    fn read(view: &StateView, occupant: Occupant, record: &SecretRecord) -> io::Result<Option<Self>> {
        let Some(number) = record.active else {
            return Ok(None);
        };
        let value = view.sealed_value(&occupant.secret, number)?;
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
        let data_key_made_ms = DataKeyMade::read(record, envelope.generation);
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

    /// The id of the seal key that opens it.
    pub fn seal_key_id(&self) -> &str {
        &self.envelope.seal_key
    }

    /// How shares open it. `None`: it has another seal.
    pub fn share_lock(&self) -> Option<ShareLock> {
        ShareLock::read(&self.envelope.seal_key, &self.envelope.wrapped_key)
    }

    /// Whether it holds no more than the given keyring.
    pub fn holds_the_keys_of(&self, keyring: &Keyring) -> bool {
        self.envelope.keyring == *keyring.id() && self.envelope.generation == keyring.generation()
    }

    /// Whether it holds fewer keys than the given keyring. To be believed of what is proven only.
    pub fn is_older_than(&self, keyring: &Keyring) -> bool {
        self.envelope.keyring == *keyring.id() && self.envelope.generation < keyring.generation()
    }

    /// Whether somebody who holds the given keyring, at this or a later generation, wrote it.
    pub fn is_proven_to(&self, keyring: &Keyring) -> bool {
        let message = proven(&self.occupant, &self.value, &self.digest);
        let first = self
            .proof
            .iter()
            .map(|proof| (proof.key_term, &*proof.ciphertext));
        let all = self.proofs.iter().map(|proof| (proof.key, &proof.mac[..]));
        first
            .chain(all)
            .any(|(key, mac)| keyring.is_proven(&message, key, mac))
    }

    /// Opens it.
    pub async fn open(&self, provider: &dyn SealProvider) -> Result<Keyring, SealedReason> {
        let damaged = |error: &dyn std::fmt::Display| SealedReason::Damaged(error.to_string());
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
                ProviderError::CannotUnwrap { .. } => damaged(&error),
                ProviderError::Unavailable(reason) => SealedReason::SealKey(reason),
            })?;
        let sealed = Sealed {
            ciphertext: self.envelope.ciphertext.clone(),
            ..self.value.clone()
        };
        let binding = binding(self.occupant.secret, self.occupant.sealed_revision);
        let bytes =
            cipher::open(&self.envelope.keyring, &key, &binding, &sealed).map_err(|error| damaged(&error))?;
        let keyring = Keyring::decode(&bytes).map_err(|error| damaged(&error))?;
        keyring
            .check_digest(self.occupant.secret, &bytes, &self.digest)
            .map_err(|error| damaged(&error))?;
        if !self.holds_the_keys_of(&keyring) {
            return Err(damaged(&"it is not the keyring that its envelope names"));
        }
        Ok(keyring)
    }
}

/// When the newest data key was made, where that was before the keyring was last written. It is stored in clear, as the
/// metadata of the keyring's secret, for a sealed node shows it too. Only a metric depends on it.
#[derive(Serialize, Deserialize)]
struct DataKeyMade {
    /// The keyring's generation: with another one, there is a newer key.
    generation: u64,
    /// State time in milliseconds.
    made_ms: u64,
}

impl DataKeyMade {
    fn read(keyring: &SecretRecord, generation: u64) -> Option<u64> {
        let stored = keyring.metadata.as_ref()?;
        let stored: Self = codec::decode(&stored.ciphertext).ok()?;
        (stored.generation == generation).then_some(stored.made_ms)
    }
}

/// What has no key, where something sealed is expected.
fn in_clear(bytes: Bytes) -> Sealed {
    Sealed {
        key_term: 0,
        value_id: ValueId([0; 16]),
        nonce: [0; 24],
        ciphertext: bytes,
    }
}

/// The command that stores a keyring where none is. Refused when there is one. `data_key_made_ms` is given if its
/// newest data key is not new.
pub async fn create_command(
    keyring: &Keyring,
    data_key_made_ms: Option<u64>,
    provider: &dyn SealProvider,
) -> Result<Command, SealedReason> {
    let resulting = Occupant {
        secret: SecretId(conclave_types::random::random_bytes()),
        sealed_revision: 1,
    };
    let (mut put, proofs) = put(keyring, keyring, provider, resulting).await?;
    put.create = Some(Create {
        name: proofs,
        metadata: metadata(keyring, data_key_made_ms),
        settings: settings(),
    });
    Ok(command(
        Precondition::Absent { place: KEYRING_PLACE },
        vec![Operation::Put(put)],
    ))
}

/// The command that replaces what is stored. Refused when it was replaced meanwhile. `before`: the keyring from which
/// this one was made, whose holders have to know that one of them wrote it. `data_key_made_ms` as in [`create_command`].
pub async fn replace_command(
    occupant: &Occupant,
    before: &Keyring,
    keyring: &Keyring,
    data_key_made_ms: Option<u64>,
    provider: &dyn SealProvider,
) -> Result<Command, SealedReason> {
    let Occupant {
        secret,
        sealed_revision,
    } = *occupant;
    let metadata = metadata(keyring, data_key_made_ms);
    let resulting = Occupant {
        secret,
        // The proofs and the metadata count as well.
        sealed_revision: sealed_revision + 2 + u64::from(metadata.is_some()),
    };
    let (put, proofs) = put(before, keyring, provider, resulting).await?;
    let unchanged = Precondition::AtSealedRevision {
        secret,
        sealed_revision,
    };
    // Whatever others set there is set back, protection above all.
    let configure = Operation::Configure {
        at: Expected::At(KEYRING_PLACE),
        metadata,
        settings: Some(settings()),
    };
    let prove = Operation::Reseal {
        secret,
        part: SealedPart::Name,
        replacement: proofs,
    };
    Ok(command(unchanged, vec![configure, prove, Operation::Put(put)]))
}

fn metadata(keyring: &Keyring, data_key_made_ms: Option<u64>) -> Option<Sealed> {
    let made = DataKeyMade {
        generation: keyring.generation(),
        made_ms: data_key_made_ms?,
    };
    Some(in_clear(codec::encode(&made).into()))
}

fn settings() -> SecretSettings {
    SecretSettings {
        keep_versions: Some(1),
        protected: true,
        ..SecretSettings::default()
    }
}

/// With the proofs that are to lie where a secret's name does: the place is a constant, so there is no name to hide.
async fn put(
    before: &Keyring,
    keyring: &Keyring,
    provider: &dyn SealProvider,
    resulting: Occupant,
) -> Result<(Put, Sealed), SealedReason> {
    let secret = resulting.secret;
    let key = Key::random();
    let wrapped_key = provider
        .wrap(&key, &wrapping_context(keyring.id()))
        .await
        .map_err(|error| SealedReason::SealKey(error.to_string()))?;
    let bytes = keyring.encode();
    let sealed = cipher::seal(
        keyring.id(),
        0,
        &key,
        &binding(secret, resulting.sealed_revision),
        &bytes,
    );
    let envelope = Envelope {
        keyring: *keyring.id(),
        seal_key: provider.id().to_owned(),
        generation: keyring.generation(),
        wrapped_key,
        ciphertext: sealed.ciphertext,
    };
    let value = Sealed {
        ciphertext: codec::encode(&envelope).into(),
        ..sealed
    };
    let digest = keyring.digest(secret, &bytes);
    let message = proven(&resulting, &value, &digest);
    let proof = before.prove(&message);
    let proofs = in_clear(codec::encode(&keyring.prove_to_all(&message)).into());
    let put = Put {
        place: KEYRING_PLACE,
        secret,
        create: None,
        number: NumberChoice::Next,
        activation: Activation::Always,
        same_value: SameValue::Store,
        check_and_set: None,
        value,
        digest,
        metadata: Some(Sealed {
            key_term: proof.key,
            ..in_clear(Bytes::copy_from_slice(&proof.mac))
        }),
        lifetime_ms: None,
        disclosures: None,
        on_end: None,
    };
    Ok((put, proofs))
}

/// All or nothing, on one precondition.
fn command(precondition: Precondition, operations: Vec<Operation>) -> Command {
    let mut preconditions = vec![precondition];
    let steps = operations.into_iter().map(|operation| Step {
        // The later steps follow the first within the command.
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

/// What a proof is made over: everything that is stored, and where. The last alone has no fixed length.
fn proven(occupant: &Occupant, value: &Sealed, digest: &ValueDigest) -> Vec<u8> {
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

    /// As the cluster stores it.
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
                    part: SealedPart::Name,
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
            occupant: Occupant {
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

    async fn replaced(occupant: &Occupant, keyring: &Keyring, key: &KeyFile) -> Command {
        let command = replace_command(occupant, keyring, keyring, None, key);
        command.await.unwrap()
    }

    #[tokio::test]
    async fn opens_with_the_seal_key_that_it_names() {
        let (key, keyring) = (key_file(), Keyring::generate());
        let stored = stored(created(&keyring, &key).await);
        assert!(stored.open(&key).await.unwrap().is_same_as(&keyring));

        let other = key_file();
        let expected = SealedReason::WrongSealKey {
            needed: key.id().to_owned(),
            configured: other.id().to_owned(),
        };
        assert!(expected.to_string().contains(key.id()) && expected.to_string().contains(other.id()));
        assert_eq!(stored.open(&other).await.err(), Some(expected));
    }

    /// What an earlier build stored opens, and is written as it always was.
    #[tokio::test]
    async fn golden_envelope() {
        use crate::golden::{SECRET, golden, golden_sealed};
        use std::{fs, os::unix::fs::PermissionsExt};
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("seal.key");
        fs::write(&path, golden("seal_key")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let envelope: Envelope = codec::decode(&golden("envelope")).unwrap();
        assert_eq!(codec::encode(&envelope), golden("envelope"));
        let made: DataKeyMade = codec::decode(&golden("data_key_made")).unwrap();
        assert_eq!((made.generation, made.made_ms), (2, 1000));
        assert_eq!(codec::encode(&made), golden("data_key_made"));
        let stored = StoredKeyring {
            occupant: Occupant {
                secret: SECRET,
                sealed_revision: 3,
            },
            number: Version::FIRST,
            data_key_made_ms: 0,
            value: golden_sealed("envelope", 0),
            digest: ValueDigest {
                key: 1,
                mac: golden("keyring_digest").try_into().unwrap(),
            },
            envelope,
            proof: Some(Sealed {
                key_term: 1,
                value_id: ValueId([0; 16]),
                nonce: [0; 24],
                ciphertext: golden("keyring_proof").into(),
            }),
            // Builds that replace no leaked keys wrote none.
            proofs: Vec::new(),
        };
        let keyring = stored.open(&KeyFile::load(&path).unwrap()).await.unwrap();
        assert_eq!(*keyring.encode(), golden("keyring"));
        assert!(stored.is_proven_to(&keyring));
    }

    #[tokio::test]
    async fn an_old_keyring_cannot_be_put_back() {
        let (key, keyring) = (key_file(), Keyring::generate());
        let first = stored(created(&keyring, &key).await);
        let second = stored(replaced(&first.occupant, &keyring.with_next_term(), &key).await);
        assert_eq!(second.open(&key).await.unwrap().key_term(), 2);
        let replayed = StoredKeyring {
            occupant: second.occupant,
            ..first
        };
        assert!(matches!(replayed.open(&key).await, Err(SealedReason::Damaged(_))));
    }

    #[tokio::test]
    async fn holders_know_each_others_writes_whatever_they_are_wrapped_under() {
        let (key, keyring) = (key_file(), Keyring::generate());
        let first = stored(created(&keyring, &key).await);
        let rotated = keyring.with_next_term();
        let other_key = key_file();
        let second = replaced(&first.occupant, &rotated, &other_key).await;
        let second = || stored(second.clone());
        for holder in [&keyring, &rotated] {
            assert!(first.is_proven_to(holder) && second().is_proven_to(holder));
            assert!(!second().is_older_than(holder));
        }
        assert!(first.is_older_than(&rotated));
        assert!(!second().is_proven_to(&Keyring::generate()));

        // Bytes of somebody without keys: other ones, or right ones where they were not written.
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
            assert!(!stored.is_proven_to(&keyring));
        }
    }

    /// Else whoever cannot open it would take it for a stranger's, and put the leaked keys back.
    #[tokio::test]
    async fn holders_of_leaked_keys_know_who_replaced_them() {
        let (key, leaked) = (key_file(), Keyring::generate());
        let first = stored(created(&leaked, &key).await);
        let keyring = leaked.with_keys_replaced();
        let second = replace_command(&first.occupant, &leaked, &keyring, None, &key);
        let second = stored(second.await.unwrap());
        assert!(second.is_proven_to(&leaked) && second.is_proven_to(&keyring));
        assert!(second.open(&key).await.unwrap().is_same_as(&keyring));
        // Also of a later write, if that is the first that they see.
        let third = stored(replaced(&second.occupant, &keyring, &key).await);
        assert!(third.is_proven_to(&keyring) && third.is_proven_to(&leaked));
        assert!(!third.is_older_than(&leaked));

        // With what leaked nobody proves anything to whoever has newer keys.
        let forged = stored(replaced(&third.occupant, &leaked.with_next_term().with_next_term(), &key).await);
        assert!(forged.is_proven_to(&leaked) && !forged.is_proven_to(&keyring));
        assert!(!forged.open(&key).await.unwrap().follows(&keyring));
        assert!(keyring.follows(&leaked) && keyring.with_next_term().follows(&keyring));
    }

    #[tokio::test]
    async fn every_write_protects_it_and_names_what_it_replaces() {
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
    async fn another_wrapping_leaves_the_keys() {
        let (old_key, new_key, keyring) = (key_file(), key_file(), Keyring::generate());
        let first = stored(created(&keyring, &old_key).await);
        let second = stored(replaced(&first.occupant, &keyring, &new_key).await);
        assert!(second.holds_the_keys_of(&keyring));
        assert!(second.open(&new_key).await.unwrap().is_same_as(&keyring));
        assert!(matches!(
            second.open(&old_key).await,
            Err(SealedReason::WrongSealKey { .. })
        ));
    }
}
