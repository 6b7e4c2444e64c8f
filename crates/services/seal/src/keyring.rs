//! The keyring: the cluster's persistent keys, and the encryption and HMAC operations that use them.
//!
//! - Data keys encrypt stored data. A rotation adds a key with the next term, and new data uses the newest.
//! - The token key computes the HMACs ([`NameHmac`]s) by which the state machine finds names, principals and
//!   leases. It never changes.
//! - Digest keys compute the digests of values. An ordinary rotation keeps them, because stored digests
//!   depend on them.
//!
//! After a leak, a new digest key and a new checkpoint signing key are added.
//! `docs/dev/decisions/cryptography.md` says what a leaked key reveals.

use super::{
    cipher::{self, Binding, CipherContext, KeyringId, Kind, LeaseBinding},
    key::Key,
    xchacha::AeadError,
};
use conclave_cluster::model::{Ciphertext, NameHmac, NameKey, SecretId, ValueDigest};
use conclave_raft::codec;
use conclave_types::{
    grants::Principal,
    name::{FullName, NamespacePath, SecretName, StoreName, StorePath},
    plaintext::Plaintext,
    random::random_bytes,
};
use hmac::Mac;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// All keys of a cluster. It implements neither `Debug` nor `Display`.
pub struct Keyring(Contents);

/// A decryption error. It never names a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecryptError {
    /// The data was encrypted under a key term that this keyring does not have (yet).
    #[error("encrypted under key term {0}, which this node does not have")]
    UnknownTerm(u32),
    /// The key, the ciphertext or the associated data is wrong.
    #[error(transparent)]
    CannotOpen(#[from] AeadError),
    /// The value was decrypted, but does not match its digest.
    #[error("the value does not match its digest")]
    WrongDigest,
    /// The data was decrypted, but cannot be decoded.
    #[error("the plaintext is malformed")]
    Malformed,
}

/// The keyring's serialized form, before encryption.
#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
struct Contents {
    id: KeyringId,
    /// Incremented when the keys change, but not when the keyring is only rewrapped.
    generation: u64,
    data_keys: Vec<NumberedKey>,
    #[serde(with = "written_key")]
    token_key: Key,
    /// Also contains the checkpoint signing keys, numbered from [`CHECKPOINT_KEYS`]. Builds that do not know
    /// those can still read the keyring, because they look up digest keys by number and create digests with
    /// the last one.
    digest_keys: Vec<NumberedKey>,
}

/// The first number of the checkpoint signing keys.
const CHECKPOINT_KEYS: u32 = 1 << 31;

#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
struct NumberedKey {
    number: u32,
    #[serde(with = "written_key")]
    key: Key,
}

/// The only serialization of a [`Key`]. The keyring writes it into buffers that are encrypted and zeroized.
mod written_key {
    use super::Key;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(key: &Key, serializer: S) -> Result<S::Ok, S::Error> {
        key.as_bytes().serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Key, D::Error> {
        <[u8; 32]>::deserialize(deserializer).map(Key::from)
    }
}

/// A secret path's serialized form, before encryption.
#[derive(Serialize, Deserialize)]
struct SerializedName {
    namespace: String,
    store: String,
    name: String,
}

impl Keyring {
    /// The maximum number of proofs in one write, and so the number of leak rotations that a node can be
    /// behind.
    const PROOFS_MAX: usize = 1024;

    /// A new keyring with a random id.
    pub fn generate() -> Self {
        Self(Contents {
            id: random_bytes(),
            generation: 1,
            data_keys: vec![NumberedKey {
                number: 1,
                key: Key::random(),
            }],
            token_key: Key::random(),
            digest_keys: vec![NumberedKey {
                number: 1,
                key: Key::random(),
            }],
        })
    }

    /// Returns a copy with a new data key for the next term.
    pub fn with_next_term(&self) -> Self {
        let mut contents = self.0.clone();
        contents.generation += 1;
        contents.data_keys = with_new_keys(&contents.data_keys, &[self.key_term() + 1]);
        Self(contents)
    }

    /// Returns a copy in which every replaceable key is new, for use after a leak. Digests under different
    /// keys are never compared, so the next put of an unchanged value stores it again.
    pub fn with_keys_replaced(&self) -> Self {
        let Self(mut contents) = self.with_next_term();
        let number = newest(&contents.digest_keys).number + 1;
        // The digest key goes last, because the last key is the one in use.
        contents.digest_keys = with_new_keys(&contents.digest_keys, &[CHECKPOINT_KEYS + number, number]);
        Self(contents)
    }

    /// Returns an identical copy, for rewrapping.
    pub(super) fn duplicate(&self) -> Self {
        Self(self.0.clone())
    }

    /// The keyring's random ID.
    pub fn id(&self) -> &KeyringId {
        &self.0.id
    }

    /// A counter that is incremented whenever the keys change.
    pub fn generation(&self) -> u64 {
        self.0.generation
    }

    /// The term of the data key that encrypts new data.
    pub fn key_term(&self) -> u32 {
        newest(&self.0.data_keys).number
    }

    /// Whether it is the same keyring at the same generation.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.0.id == other.0.id && self.0.generation == other.0.generation
    }

    /// Computes a secret's name key.
    pub fn name_key(&self, name: &FullName) -> NameKey {
        NameKey {
            name: self.name_hmac(name),
            ..self.name_key_of_store(&name.namespace, &name.store)
        }
    }

    /// Computes the name key of a whole mount. Its name part is [`NameHmac::NONE`].
    pub fn store_name_key(&self, store: &StorePath) -> NameKey {
        self.name_key_of_store(&store.namespace, &store.store)
    }

    fn name_key_of_store(&self, namespace: &NamespacePath, store: &StoreName) -> NameKey {
        NameKey {
            namespace: self.truncated_hmac(HmacDomain::Namespace, &[namespace.as_str()]),
            store: self.truncated_hmac(HmacDomain::Store, &[namespace.as_str(), store.as_str()]),
            name: NameHmac::NONE,
        }
    }

    /// Computes the store, within the system namespace, that holds a namespace's authorization records.
    pub fn record_store(&self, namespace: &NamespacePath) -> NameHmac {
        self.truncated_hmac(HmacDomain::RecordStore, &[namespace.as_str()])
    }

    /// Computes the store for numerous authorization records whose names share the prefix `folder`.
    pub fn record_folder(&self, namespace: &NamespacePath, folder: &str) -> NameHmac {
        self.truncated_hmac(HmacDomain::RecordStore, &[namespace.as_str(), folder])
    }

    /// Computes the HMAC of an authorization record's name.
    pub fn record(&self, namespace: &NamespacePath, kind: &str, name: &str) -> NameHmac {
        self.truncated_hmac(HmacDomain::Record, &[namespace.as_str(), kind, name])
    }

    /// Computes a lease's ID from the credential that its holder presents.
    pub fn lease_id(&self, credential: &[u8]) -> [u8; 16] {
        self.truncated_hmac(HmacDomain::Lease, &[credential]).0
    }

    /// Computes the store for one kind of lease in a namespace.
    pub fn lease_store(&self, kind: &str, namespace: &NamespacePath) -> NameHmac {
        self.truncated_hmac(HmacDomain::LeaseStore, &[kind, namespace.as_str()])
    }

    /// Computes the store for one kind of data that belongs to a lease.
    pub fn lease_store_within(&self, kind: &str, lease: [u8; 16]) -> NameHmac {
        self.truncated_hmac(HmacDomain::LeaseStore, &[kind.as_bytes(), &lease])
    }

    /// Computes the handle by which a lease in `store` is found without its credential.
    pub fn lease_handle(&self, store: NameHmac, handle: &str) -> NameHmac {
        self.truncated_hmac(HmacDomain::LeaseHandle, &[&store.0[..], handle.as_bytes()])
    }

    /// Computes the HMAC of a principal.
    pub fn principal(&self, principal: &Principal) -> NameHmac {
        self.truncated_hmac(HmacDomain::Principal, &[principal.as_str()])
    }

    /// Computes the HMAC of a key of the audit log's index by identity, such as `user:ada`.
    pub fn identity(&self, key: &str) -> NameHmac {
        self.truncated_hmac(HmacDomain::Identity, &[key])
    }

    /// Computes the identities of an audit stub from its index keys. With more keys than the state machine
    /// accepts, they are unknown, so that every query by identity still finds the entry.
    pub fn stub_identities(&self, keys: &[impl AsRef<str>]) -> Option<Vec<NameHmac>> {
        let hmacs = keys.iter().map(|key| self.identity(key.as_ref()));
        (keys.len() <= conclave_cluster::apply::IDENTITIES_MAX).then(|| hmacs.collect())
    }

    /// Encrypts with the newest data key.
    pub fn encrypt(&self, binding: &impl CipherContext, plaintext: &[u8]) -> Ciphertext {
        let newest = newest(&self.0.data_keys);
        cipher::encrypt(&self.0.id, newest.number, &newest.key, binding, plaintext)
    }

    /// Like [`Self::seal`], for a plaintext that `make` builds from a fresh salt.
    pub fn encrypt_salted(
        &self,
        binding: &impl CipherContext,
        make: impl FnOnce(&[u8; 32]) -> Zeroizing<Vec<u8>>,
    ) -> Ciphertext {
        let newest = newest(&self.0.data_keys);
        cipher::encrypt_salted(&self.0.id, newest.number, &newest.key, binding, make)
    }

    /// Decrypts data of any key term.
    pub fn decrypt(
        &self,
        binding: &impl CipherContext,
        ciphertext: &Ciphertext,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        let key = key_by_number(&self.0.data_keys, ciphertext.key_term)
            .ok_or(DecryptError::UnknownTerm(ciphertext.key_term))?;
        Ok(cipher::decrypt(&self.0.id, key, binding, ciphertext)?)
    }

    /// Encrypts an ordinary secret value and computes its digest.
    pub fn encrypt_value(&self, secret: SecretId, value: &Plaintext) -> (Ciphertext, ValueDigest) {
        self.encrypt_with_digest(&value_binding(secret, None), value.as_bytes())
    }

    /// Decrypts an ordinary secret value and verifies its digest.
    pub fn decrypt_value(
        &self,
        secret: SecretId,
        ciphertext: &Ciphertext,
        digest: &ValueDigest,
    ) -> Result<Plaintext, DecryptError> {
        let value = self.decrypt_with_digest(&value_binding(secret, None), ciphertext, digest)?;
        Ok(value.into())
    }

    /// Encrypts a version of a secrets engine's key and computes its digest.
    pub fn encrypt_key_material(&self, secret: SecretId, material: &Plaintext) -> (Ciphertext, ValueDigest) {
        self.encrypt_with_digest(&key_material_binding(secret), material.as_bytes())
    }

    /// Decrypts a version of a secrets engine's key and verifies its digest. Only the operations on keys may call it.
    pub fn decrypt_key_material(
        &self,
        secret: SecretId,
        ciphertext: &Ciphertext,
        digest: &ValueDigest,
    ) -> Result<Plaintext, DecryptError> {
        let material = self.decrypt_with_digest(&key_material_binding(secret), ciphertext, digest)?;
        Ok(material.into())
    }

    /// Encrypts an authorization record and computes its digest. `sealed_revision` is the revision that the
    /// write will create. The record decrypts only at that revision, which prevents replay.
    pub fn encrypt_record(
        &self,
        secret: SecretId,
        sealed_revision: u64,
        record: &[u8],
    ) -> (Ciphertext, ValueDigest) {
        self.encrypt_with_digest(&value_binding(secret, Some(sealed_revision)), record)
    }

    /// Decrypts an authorization record and verifies its digest.
    pub fn decrypt_record(
        &self,
        secret: SecretId,
        sealed_revision: u64,
        ciphertext: &Ciphertext,
        digest: &ValueDigest,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        self.decrypt_with_digest(&value_binding(secret, Some(sealed_revision)), ciphertext, digest)
    }

    fn encrypt_with_digest(&self, binding: &Binding, value: &[u8]) -> (Ciphertext, ValueDigest) {
        (self.encrypt(binding, value), self.digest(binding.secret, value))
    }

    fn decrypt_with_digest(
        &self,
        binding: &Binding,
        ciphertext: &Ciphertext,
        digest: &ValueDigest,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        let value = self.decrypt(binding, ciphertext)?;
        self.check_digest(binding.secret, &value, digest)?;
        Ok(value)
    }

    /// Encrypts a lease's content.
    pub fn encrypt_lease(&self, lease: [u8; 16], store: NameHmac, content: &[u8]) -> Ciphertext {
        self.encrypt(&LeaseBinding { lease, store }, content)
    }

    /// Decrypts a lease's content.
    pub fn decrypt_lease(
        &self,
        lease: [u8; 16],
        store: NameHmac,
        ciphertext: &Ciphertext,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        self.decrypt(&LeaseBinding { lease, store }, ciphertext)
    }

    /// Encrypts a secret's path.
    pub fn encrypt_name(&self, secret: SecretId, name: &FullName) -> Ciphertext {
        let serialized_name = SerializedName {
            namespace: name.namespace.as_str().to_owned(),
            store: name.store.as_str().to_owned(),
            name: name.name.as_str().to_owned(),
        };
        let bytes = Zeroizing::new(codec::encode(&serialized_name));
        self.encrypt(
            &Binding {
                secret,
                kind: Kind::Name,
                sealed_revision: None,
            },
            &bytes,
        )
    }

    /// Decrypts a secret's path.
    pub fn decrypt_name(&self, secret: SecretId, ciphertext: &Ciphertext) -> Result<FullName, DecryptError> {
        let bytes = self.decrypt(
            &Binding {
                secret,
                kind: Kind::Name,
                sealed_revision: None,
            },
            ciphertext,
        )?;
        let serialized_name: SerializedName = codec::decode(&bytes).map_err(|_| DecryptError::Malformed)?;
        let parse = || {
            Ok(FullName {
                namespace: NamespacePath::new(serialized_name.namespace)?,
                store: StoreName::new(serialized_name.store)?,
                name: SecretName::new(serialized_name.name)?,
            })
        };
        parse().map_err(|_: conclave_types::name::NameError| DecryptError::Malformed)
    }

    /// A keyed digest of a value, bound to its secret.
    pub fn digest(&self, secret: SecretId, value: &[u8]) -> ValueDigest {
        let newest = newest(&self.0.digest_keys);
        ValueDigest {
            key: newest.number,
            mac: digest_mac(&newest.key, secret, value),
        }
    }

    /// The number of the key that computes new digests.
    pub fn digest_key(&self) -> u32 {
        newest(&self.0.digest_keys).number
    }

    /// Recomputes a digest and compares in constant time.
    pub fn check_digest(
        &self,
        secret: SecretId,
        value: &[u8],
        digest: &ValueDigest,
    ) -> Result<(), DecryptError> {
        let key = key_by_number(&self.0.digest_keys, digest.key).ok_or(DecryptError::WrongDigest)?;
        let equal: bool = digest_mac(key, secret, value).ct_eq(&digest.mac).into();
        if equal {
            Ok(())
        } else {
            Err(DecryptError::WrongDigest)
        }
    }

    /// Computes a proof: a MAC that shows nodes with the same newest digest key that a holder of this keyring
    /// wrote the message.
    pub(super) fn prove(&self, message: &[u8]) -> ValueDigest {
        proof(newest(&self.0.digest_keys), message)
    }

    /// Computes a proof with each digest key, newest first, so that holders of any earlier generation can
    /// verify one.
    pub(super) fn prove_with_all_keys(&self, message: &[u8]) -> Vec<ValueDigest> {
        let keys = self.0.digest_keys.iter().rev();
        keys.filter(|key| key.number < CHECKPOINT_KEYS)
            .take(Self::PROOFS_MAX)
            .map(|key| proof(key, message))
            .collect()
    }

    /// Verifies a proof in constant time. Only a proof with the newest digest key is accepted, because
    /// earlier keys may have leaked.
    pub(super) fn verify_proof(&self, message: &[u8], key: u32, mac: &[u8]) -> bool {
        let newest = newest(&self.0.digest_keys);
        newest.number == key && proof(newest, message).mac.ct_eq(mac).into()
    }

    /// Whether this keyring is `earlier` or derives from it. Forging that requires the newest digest key of
    /// `earlier`.
    pub(super) fn derives_from(&self, earlier: &Self) -> bool {
        let newest = newest(&earlier.0.digest_keys);
        self.0.id == earlier.0.id
            && key_by_number(&self.0.digest_keys, newest.number).is_some_and(|key| *key == newest.key)
    }

    /// Derives the holders' key, which wraps the keyring under a Shamir seal ([`super::shares`]). It stays
    /// the same across ordinary rotations, and changes after a leak.
    pub(super) fn holders_key(&self) -> Key {
        let newest = &newest(&self.0.digest_keys).key;
        let parts = [b"conclave holders key 1\0".as_slice(), newest.as_bytes()];
        self.0.token_key.mac(&parts).into()
    }

    /// The seed of the key that signs audit checkpoints.
    pub fn checkpoint_seed(&self) -> Key {
        let newest_key = self.replaced_checkpoint_keys().last();
        newest_key
            .cloned()
            .unwrap_or_else(|| self.first_checkpoint_seed())
    }

    /// The seeds of the previous checkpoint signing keys, oldest first. They have leaked and must not sign
    /// anything.
    pub fn former_checkpoint_seeds(&self) -> Vec<Key> {
        let first = std::iter::once(self.first_checkpoint_seed());
        let mut seeds: Vec<Key> = first.chain(self.replaced_checkpoint_keys().cloned()).collect();
        seeds.pop();
        seeds
    }

    /// The first seed is derived from the token key.
    fn first_checkpoint_seed(&self) -> Key {
        self.0.token_key.mac(&[b"conclave checkpoint key 1\0"]).into()
    }

    fn replaced_checkpoint_keys(&self) -> impl Iterator<Item = &Key> {
        let keys = self.0.digest_keys.iter();
        keys.filter(|key| key.number >= CHECKPOINT_KEYS)
            .map(|entry| &entry.key)
    }

    /// Hashes a text for audit entries in the format of Vault's audit devices. The hash is the same on every
    /// node, never changes, and reveals nothing about the text.
    pub fn audit_hash(&self, text: &[u8]) -> [u8; 32] {
        self.audit_hash_of_lease(self.lease_id(text))
    }

    /// Computes the [`Self::audit_hash`] of a lease's credential from the lease's ID.
    pub fn audit_hash_of_lease(&self, lease: [u8; 16]) -> [u8; 32] {
        let key = Key::from(self.0.token_key.mac(&[b"conclave audit hash 1\0"]));
        key.mac(&[&lease])
    }

    /// Serializes the keyring for encryption.
    pub(super) fn encode(&self) -> Zeroizing<Vec<u8>> {
        // Reserve enough up front, because reallocation would leave a copy that is not zeroized.
        let key_count = self.0.data_keys.len() + self.0.digest_keys.len();
        let mut bytes = Zeroizing::new(Vec::with_capacity(256 + 64 * key_count));
        codec::encode_into(&self.0, &mut bytes);
        bytes
    }

    /// The inverse of [`Self::encode`].
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecryptError> {
        let contents: Contents = codec::decode(bytes).map_err(|_| DecryptError::Malformed)?;
        let digest_key = contents.digest_keys.last();
        if contents.data_keys.is_empty() || digest_key.is_none_or(|key| key.number >= CHECKPOINT_KEYS) {
            return Err(DecryptError::Malformed);
        }
        Ok(Self(contents))
    }

    fn name_hmac(&self, name: &FullName) -> NameHmac {
        self.truncated_hmac(
            HmacDomain::Name,
            &[name.namespace.as_str(), name.store.as_str(), name.name.as_str()],
        )
    }

    /// HMAC-SHA-256, truncated to 16 bytes. The kind separates domains, and length prefixes make the parts
    /// unambiguous. A name's HMAC includes its namespace and store, so equal names in two stores cannot be
    /// correlated.
    fn truncated_hmac(&self, kind: HmacDomain, parts: &[impl AsRef<[u8]>]) -> NameHmac {
        let mut mac = self.0.token_key.begin_mac();
        mac.update(b"conclave token 1\0");
        mac.update(&[kind as u8]);
        for part in parts.iter().map(AsRef::as_ref) {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part);
        }
        let mac = mac.finalize().into_bytes();
        NameHmac(*mac.first_chunk().expect("a SHA-256 MAC has more than 16 bytes"))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `name_key`")]
    pub fn place(&self, name: &FullName) -> NameKey {
        self.name_key(name)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `store_name_key`")]
    pub fn store_place(&self, store: &StorePath) -> NameKey {
        self.store_name_key(store)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `encrypt`")]
    pub fn seal(&self, binding: &impl CipherContext, plaintext: &[u8]) -> Ciphertext {
        self.encrypt(binding, plaintext)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `encrypt_salted`")]
    pub fn seal_salted(
        &self,
        binding: &impl CipherContext,
        make: impl FnOnce(&[u8; 32]) -> Zeroizing<Vec<u8>>,
    ) -> Ciphertext {
        self.encrypt_salted(binding, make)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decrypt`")]
    pub fn open(
        &self,
        binding: &impl CipherContext,
        ciphertext: &Ciphertext,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        self.decrypt(binding, ciphertext)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `encrypt_value`")]
    pub fn seal_value(&self, secret: SecretId, value: &Plaintext) -> (Ciphertext, ValueDigest) {
        self.encrypt_value(secret, value)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decrypt_value`")]
    pub fn open_value(
        &self,
        secret: SecretId,
        ciphertext: &Ciphertext,
        digest: &ValueDigest,
    ) -> Result<Plaintext, DecryptError> {
        self.decrypt_value(secret, ciphertext, digest)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `encrypt_record`")]
    pub fn seal_record(
        &self,
        secret: SecretId,
        sealed_revision: u64,
        record: &[u8],
    ) -> (Ciphertext, ValueDigest) {
        self.encrypt_record(secret, sealed_revision, record)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decrypt_record`")]
    pub fn open_record(
        &self,
        secret: SecretId,
        sealed_revision: u64,
        ciphertext: &Ciphertext,
        digest: &ValueDigest,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        self.decrypt_record(secret, sealed_revision, ciphertext, digest)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `encrypt_lease`")]
    pub fn seal_lease(&self, lease: [u8; 16], store: NameHmac, content: &[u8]) -> Ciphertext {
        self.encrypt_lease(lease, store, content)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decrypt_lease`")]
    pub fn open_lease(
        &self,
        lease: [u8; 16],
        store: NameHmac,
        ciphertext: &Ciphertext,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        self.decrypt_lease(lease, store, ciphertext)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `encrypt_name`")]
    pub fn seal_name(&self, secret: SecretId, name: &FullName) -> Ciphertext {
        self.encrypt_name(secret, name)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `decrypt_name`")]
    pub fn open_name(&self, secret: SecretId, ciphertext: &Ciphertext) -> Result<FullName, DecryptError> {
        self.decrypt_name(secret, ciphertext)
    }
}

/// The domain of an HMAC. The numbers are part of the format: never reorder, only append.
#[derive(Clone, Copy)]
#[repr(u8)]
enum HmacDomain {
    Namespace = 1,
    Store = 2,
    Name = 3,
    Principal = 4,
    RecordStore = 5,
    Record = 6,
    Lease = 7,
    LeaseStore = 8,
    LeaseHandle = 9,
    Identity = 10,
}

fn value_binding(secret: SecretId, sealed_revision: Option<u64>) -> Binding {
    Binding {
        secret,
        kind: Kind::Value,
        sealed_revision,
    }
}

fn key_material_binding(secret: SecretId) -> Binding {
    Binding {
        secret,
        kind: Kind::KeyMaterial,
        sealed_revision: None,
    }
}

fn digest_mac(key: &Key, secret: SecretId, value: &[u8]) -> [u8; 32] {
    key.mac(&[b"conclave digest 1\0", &secret.0, value])
}

fn proof(NumberedKey { number, key }: &NumberedKey, message: &[u8]) -> ValueDigest {
    ValueDigest {
        key: *number,
        mac: key.mac(&[b"conclave keyring proof 1\0", message]),
    }
}

/// Copies `keys` and appends new keys with these numbers. Growing a list in place would leave keys in freed
/// memory.
fn with_new_keys(keys: &[NumberedKey], numbers: &[u32]) -> Vec<NumberedKey> {
    let mut all_keys = Vec::with_capacity(keys.len() + numbers.len());
    all_keys.extend_from_slice(keys);
    all_keys.extend(numbers.iter().map(|&number| NumberedKey {
        number,
        key: Key::random(),
    }));
    all_keys
}

fn newest(keys: &[NumberedKey]) -> &NumberedKey {
    keys.last()
        .expect("`generate` and `decode` ensure that a keyring has a key of each kind")
}

fn key_by_number(keys: &[NumberedKey], number: u32) -> Option<&Key> {
    keys.iter()
        .find(|candidate| candidate.number == number)
        .map(|entry| &entry.key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyFile, golden::golden};

    const A: SecretId = SecretId([1; 16]);
    const B: SecretId = SecretId([2; 16]);

    fn value(bytes: &[u8]) -> Plaintext {
        Plaintext::new(bytes.to_vec())
    }

    fn name(text: &str) -> FullName {
        FullName::setec(text).unwrap()
    }

    /// Compiles only while none of these types can be printed or serialized; otherwise `Marker` is ambiguous.
    #[test]
    fn keys_and_plaintexts_have_no_debug_and_no_serialize() {
        trait Marker<Which> {
            fn is_neither() {}
        }
        impl<T: ?Sized> Marker<()> for T {}
        impl<T: ?Sized + std::fmt::Debug> Marker<u8> for T {}
        impl<T: ?Sized + Serialize> Marker<u16> for T {}
        <Key as Marker<_>>::is_neither();
        <Keyring as Marker<_>>::is_neither();
        <KeyFile as Marker<_>>::is_neither();
        <Plaintext as Marker<_>>::is_neither();
    }

    /// Compiles only while these types cannot be cloned, so that each has one owner that zeroizes it.
    #[test]
    fn keyrings_and_plaintexts_are_not_copied() {
        trait Marker<Which> {
            fn is_not_copied() {}
        }
        impl<T: ?Sized> Marker<()> for T {}
        impl<T: Clone> Marker<u8> for T {}
        <Keyring as Marker<_>>::is_not_copied();
        <KeyFile as Marker<_>>::is_not_copied();
        <Plaintext as Marker<_>>::is_not_copied();
    }

    #[test]
    fn values_decrypt_only_for_their_own_secret() {
        let keyring = Keyring::generate();
        let (sealed, digest) = keyring.encrypt_value(A, &value(b"v"));
        assert!(keyring.decrypt_value(A, &sealed, &digest).unwrap() == value(b"v"));
        assert_eq!(
            keyring.decrypt_value(B, &sealed, &digest).err(),
            Some(AeadError.into())
        );
        assert_eq!(
            Keyring::generate().decrypt_value(A, &sealed, &digest).err(),
            Some(AeadError.into())
        );
    }

    #[test]
    fn swapped_ciphertexts_of_one_secret_fail_the_digest_check() {
        let keyring = Keyring::generate();
        let (one, one_digest) = keyring.encrypt_value(A, &value(b"one"));
        let (two, two_digest) = keyring.encrypt_value(A, &value(b"two"));
        assert_eq!(
            keyring.decrypt_value(A, &two, &one_digest).err(),
            Some(DecryptError::WrongDigest)
        );
        assert_eq!(
            keyring.decrypt_value(A, &one, &two_digest).err(),
            Some(DecryptError::WrongDigest)
        );
    }

    #[test]
    fn a_leak_rotation_stops_using_the_leaked_keys() {
        let leaked = Keyring::generate();
        assert!(leaked.former_checkpoint_seeds().is_empty());
        // An ordinary rotation keeps digests stable, or putting an unchanged value would create a version.
        let rotated = leaked.with_next_term();
        assert_eq!(rotated.digest(A, b"v"), leaked.digest(A, b"v"));
        assert!(rotated.checkpoint_seed() == leaked.checkpoint_seed());

        let (sealed, digest) = rotated.encrypt_value(A, &value(b"v"));
        let replaced = rotated.with_keys_replaced();
        assert_eq!((replaced.key_term(), replaced.generation()), (3, 3));
        assert!(replaced.decrypt_value(A, &sealed, &digest).unwrap() == value(b"v"));
        assert_ne!(replaced.digest(A, b"v"), digest);
        assert!(leaked.check_digest(A, b"v", &replaced.digest(A, b"v")).is_err());
        assert!(replaced.checkpoint_seed() != leaked.checkpoint_seed());
        assert!(replaced.former_checkpoint_seeds() == [leaked.checkpoint_seed()]);
        // Name keys do not change.
        assert_eq!(replaced.name_key(&name("a")), leaked.name_key(&name("a")));

        let again = Keyring::decode(&replaced.with_keys_replaced().encode()).unwrap();
        assert!(again.checkpoint_seed() != replaced.checkpoint_seed());
        assert!(again.former_checkpoint_seeds() == [leaked.checkpoint_seed(), replaced.checkpoint_seed()]);
        assert!(again.check_digest(A, b"v", &replaced.digest(A, b"v")).is_ok());
    }

    /// Builds that do not know checkpoint keys read the same record and use the last key as the digest key.
    #[test]
    fn builds_without_checkpoint_keys_can_read_a_leak_rotation() {
        let Keyring(contents) = Keyring::generate().with_keys_replaced();
        let numbers: Vec<u32> = contents.digest_keys.iter().map(|key| key.number).collect();
        assert_eq!(numbers, [1, CHECKPOINT_KEYS + 2, 2]);
        let mut ends_with_a_checkpoint_key = contents.clone();
        ends_with_a_checkpoint_key.digest_keys.pop();
        let ends_with_a_checkpoint_key = Keyring(ends_with_a_checkpoint_key);
        assert!(Keyring::decode(&ends_with_a_checkpoint_key.encode()).is_err());
    }

    #[test]
    fn digests_match_equal_values_only_within_one_secret() {
        let keyring = Keyring::generate();
        assert_eq!(keyring.digest(A, b"v"), keyring.digest(A, b"v"));
        assert_ne!(keyring.digest(A, b"v"), keyring.digest(A, b"w"));
        assert_ne!(keyring.digest(A, b"v"), keyring.digest(B, b"v"));
    }

    #[test]
    fn a_rotation_preserves_readability_name_keys_and_digests() {
        let old = Keyring::generate();
        let (sealed, digest) = old.encrypt_value(A, &value(b"v"));
        let new = old.with_next_term();
        assert_eq!((old.key_term(), new.key_term()), (1, 2));
        assert!(new.decrypt_value(A, &sealed, &digest).unwrap() == value(b"v"));
        assert_eq!(new.digest(A, b"v"), digest);
        assert_eq!(new.name_key(&name("a")), old.name_key(&name("a")));
        let (resealed, _) = new.encrypt_value(A, &value(b"v"));
        assert_eq!(
            old.decrypt_value(A, &resealed, &digest).err(),
            Some(DecryptError::UnknownTerm(2))
        );
        assert!(!new.is_same_as(&old));
    }

    #[test]
    fn names_round_trip_and_are_bound_to_their_secret() {
        let keyring = Keyring::generate();
        let sealed = keyring.encrypt_name(A, &name("prod/db"));
        assert!(keyring.decrypt_name(A, &sealed).unwrap() == name("prod/db"));
        assert!(keyring.decrypt_name(B, &sealed).is_err());
    }

    #[test]
    fn hmacs_are_keyed_and_domain_separated() {
        let keyring = Keyring::generate();
        let place = keyring.name_key(&name("secret"));
        assert_eq!(place, keyring.name_key(&name("secret")));
        assert_ne!(place, Keyring::generate().name_key(&name("secret")));
        let elsewhere = FullName {
            namespace: NamespacePath::new("team").unwrap(),
            ..name("secret")
        };
        let other = keyring.name_key(&elsewhere);
        assert!(place.namespace != other.namespace && place.store != other.store && place.name != other.name);
        let parts = [
            keyring.truncated_hmac(HmacDomain::Name, &["a", "b", "c"]),
            keyring.truncated_hmac(HmacDomain::Name, &["ab", "", "c"]),
            keyring.truncated_hmac(HmacDomain::Name, &["a", "bc", ""]),
            keyring.truncated_hmac(HmacDomain::Principal, &["a", "b", "c"]),
        ];
        for (number, token) in parts.iter().enumerate() {
            assert!(!parts[..number].contains(token));
        }
        assert_eq!(keyring.store_name_key(&StorePath::setec()).name, NameHmac::NONE);
    }

    /// Users search archived audit entries by this hash, so it must never change. The expected value is from
    /// Python's `hmac`.
    #[test]
    fn the_audit_hash_is_stable() {
        let keyring = Keyring::decode(&golden("keyring")).unwrap();
        let hash = keyring.audit_hash(b"s.abc");
        assert_eq!(hash, keyring.audit_hash_of_lease(keyring.lease_id(b"s.abc")));
        let written = hex::encode(hash);
        assert_eq!(
            written,
            "50dee94bf97d00ab689fc90cc8c7818c9636e3cbc3503e1a94fd8b69706fdb03"
        );
    }

    #[test]
    fn the_encoding_round_trips_and_garbage_is_rejected() {
        let keyring = Keyring::generate().with_next_term();
        let again = Keyring::decode(&keyring.encode()).unwrap();
        assert!(again.is_same_as(&keyring) && again.key_term() == 2);
        assert_eq!(again.digest(A, b"v"), keyring.digest(A, b"v"));
        let bytes = keyring.encode();
        assert!(Keyring::decode(&bytes[..bytes.len() - 1]).is_err());
        assert!(Keyring::decode(&[]).is_err());
    }
}
