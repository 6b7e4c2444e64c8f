//! The keyring: every key that outlives a process, and what they are used for.
//!
//! Data keys have terms; a rotation adds one, and everything is sealed under the newest. The token
//! key and the digest keys outlive terms and never change in place, since places and digests were
//! computed with them. After a leak there is a new digest key for what is stored from then on, and a new one that signs
//! checkpoints. What a leaked one reveals is in `docs/decisions/cryptography.md`.

use super::{
    cipher::{self, Binding, Bound, KeyringId, Kind, LeaseBinding},
    key::Key,
    xchacha::CannotOpen,
};
use conclave_cluster::model::{Place, Sealed, SecretId, Token, ValueDigest};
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

/// All keys of a cluster. Neither `Debug` nor printable.
pub struct Keyring(Contents);

/// Why something could not be opened. No case names a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OpenError {
    /// It was sealed under a term that this keyring does not have (yet).
    #[error("sealed under key term {0}, which this node does not have")]
    UnknownTerm(u32),
    /// Another key, other bytes, or another binding.
    #[error(transparent)]
    CannotOpen(#[from] CannotOpen),
    /// The value opened, but is not the one that its digest was made for.
    #[error("the value does not have its digest")]
    WrongDigest,
    /// It opened, but is not what it should be.
    #[error("the plaintext is malformed")]
    Malformed,
}

/// A keyring as it is written, before it is sealed.
#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
struct Contents {
    id: KeyringId,
    /// Counts changes of the keys themselves; another wrapping leaves it.
    generation: u64,
    data_keys: Vec<NumberedKey>,
    #[serde(with = "written_key")]
    token_key: Key,
    /// And, under numbers from [`CHECKPOINT_KEYS`] on, those that sign checkpoints. Builds that know nothing of these read
    /// such a keyring all the same: they look for digest keys by their number, and make new digests with the last one.
    digest_keys: Vec<NumberedKey>,
}

/// The numbers of keys that sign checkpoints begin here.
const CHECKPOINT_KEYS: u32 = 1 << 31;

#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
struct NumberedKey {
    number: u32,
    #[serde(with = "written_key")]
    key: Key,
}

/// A key as the keyring writes it, into buffers that are wiped and sealed. Nothing else can.
mod written_key {
    use super::Key;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(key: &Key, serializer: S) -> Result<S::Ok, S::Error> {
        key.as_bytes().serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Key, D::Error> {
        <[u8; 32]>::deserialize(deserializer).map(Key::from)
    }
}

/// A name as it is sealed.
#[derive(Serialize, Deserialize)]
struct WrittenName {
    namespace: String,
    store: String,
    name: String,
}

impl Keyring {
    /// Proofs of one write, for those who still hold a keyring from before so many leaks.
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

    /// The same keyring with one more data key term.
    pub fn with_next_term(&self) -> Self {
        let mut contents = self.0.clone();
        contents.generation += 1;
        contents.data_keys = with_new(&contents.data_keys, &[self.key_term() + 1]);
        Self(contents)
    }

    /// The same keyring with a new key wherever one can be replaced: after the present ones leaked. Digests under
    /// different keys are never compared, so that an unchanged value that is put again is stored again, once.
    pub fn with_keys_replaced(&self) -> Self {
        let Self(mut contents) = self.with_next_term();
        let number = newest(&contents.digest_keys).number + 1;
        // The digest key last: it is the one in use.
        contents.digest_keys = with_new(&contents.digest_keys, &[CHECKPOINT_KEYS + number, number]);
        Self(contents)
    }

    /// The same keyring once more, to be wrapped anew.
    pub(super) fn duplicate(&self) -> Self {
        Self(self.0.clone())
    }

    /// Its random id.
    pub fn id(&self) -> &KeyringId {
        &self.0.id
    }

    /// Counts changes of the keys.
    pub fn generation(&self) -> u64 {
        self.0.generation
    }

    /// The term that is sealed under.
    pub fn key_term(&self) -> u32 {
        newest(&self.0.data_keys).number
    }

    /// Whether it is the same keyring at the same generation.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.0.id == other.0.id && self.0.generation == other.0.generation
    }

    /// Where a secret lies, in tokens.
    pub fn place(&self, name: &FullName) -> Place {
        Place {
            name: self.name_token(name),
            ..self.place_of_store(&name.namespace, &name.store)
        }
    }

    /// A whole store, in tokens: the name is [`Token::NONE`].
    pub fn store_place(&self, store: &StorePath) -> Place {
        self.place_of_store(&store.namespace, &store.store)
    }

    fn place_of_store(&self, namespace: &NamespacePath, store: &StoreName) -> Place {
        Place {
            namespace: self.token(TokenKind::Namespace, &[namespace.as_str()]),
            store: self.token(TokenKind::Store, &[namespace.as_str(), store.as_str()]),
            name: Token::NONE,
        }
    }

    /// Where the records of a namespace lie that decide rights there: a store's token in the system's namespace.
    pub fn record_store(&self, namespace: &NamespacePath) -> Token {
        self.token(TokenKind::RecordStore, &[namespace.as_str()])
    }

    /// Where those lie of which there are many, and whose names begin with the same folder.
    pub fn record_folder(&self, namespace: &NamespacePath, folder: &str) -> Token {
        self.token(TokenKind::RecordStore, &[namespace.as_str(), folder])
    }

    /// The token of one of them in its place.
    pub fn record(&self, namespace: &NamespacePath, kind: &str, name: &str) -> Token {
        self.token(TokenKind::Record, &[namespace.as_str(), kind, name])
    }

    /// The id of the lease for which somebody presents this.
    pub fn lease_id(&self, presented: &[u8]) -> [u8; 16] {
        self.token(TokenKind::Lease, &[presented]).0
    }

    /// The token of a store of leases.
    pub fn lease_store(&self, kind: &str, namespace: &NamespacePath) -> Token {
        self.token(TokenKind::LeaseStore, &[kind, namespace.as_str()])
    }

    /// The token of a store of what lies within a lease.
    pub fn lease_store_within(&self, kind: &str, lease: [u8; 16]) -> Token {
        self.token(TokenKind::LeaseStore, &[kind.as_bytes(), &lease])
    }

    /// By which one of its leases is found without its bearer.
    pub fn lease_handle(&self, store: Token, handle: &str) -> Token {
        self.token(TokenKind::LeaseHandle, &[&store.0[..], handle.as_bytes()])
    }

    /// A principal's token.
    pub fn principal(&self, principal: &Principal) -> Token {
        self.token(TokenKind::Principal, &[principal.as_str()])
    }

    /// Seals under the newest term.
    pub fn seal(&self, binding: &impl Bound, plaintext: &[u8]) -> Sealed {
        let newest = newest(&self.0.data_keys);
        cipher::seal(&self.0.id, newest.number, &newest.key, binding, plaintext)
    }

    /// The same of what is made of a fresh salt.
    pub fn seal_salted(
        &self,
        binding: &impl Bound,
        make: impl FnOnce(&[u8; 32]) -> Zeroizing<Vec<u8>>,
    ) -> Sealed {
        let newest = newest(&self.0.data_keys);
        cipher::seal_salted(&self.0.id, newest.number, &newest.key, binding, make)
    }

    /// Opens what was sealed under any term.
    pub fn open(&self, binding: &impl Bound, sealed: &Sealed) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        let key =
            numbered(&self.0.data_keys, sealed.key_term).ok_or(OpenError::UnknownTerm(sealed.key_term))?;
        Ok(cipher::open(&self.0.id, key, binding, sealed)?)
    }

    /// Seals a value of a store that decides no rights, with its digest.
    pub fn seal_value(&self, secret: SecretId, value: &Plaintext) -> (Sealed, ValueDigest) {
        self.seal_with_digest(&value_binding(secret, None), value.as_bytes())
    }

    /// Opens such a value and checks its digest.
    pub fn open_value(
        &self,
        secret: SecretId,
        sealed: &Sealed,
        digest: &ValueDigest,
    ) -> Result<Plaintext, OpenError> {
        let value = self.open_with_digest(&value_binding(secret, None), sealed, digest)?;
        Ok(value.into())
    }

    /// Seals what decides rights, with its digest. It opens only while the sealed bytes of its secret are at this revision,
    /// the one that the write results in: so nobody puts an old one back.
    pub fn seal_record(
        &self,
        secret: SecretId,
        sealed_revision: u64,
        record: &[u8],
    ) -> (Sealed, ValueDigest) {
        self.seal_with_digest(&value_binding(secret, Some(sealed_revision)), record)
    }

    /// Opens such a record and checks its digest.
    pub fn open_record(
        &self,
        secret: SecretId,
        sealed_revision: u64,
        sealed: &Sealed,
        digest: &ValueDigest,
    ) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        self.open_with_digest(&value_binding(secret, Some(sealed_revision)), sealed, digest)
    }

    fn seal_with_digest(&self, binding: &Binding, value: &[u8]) -> (Sealed, ValueDigest) {
        (self.seal(binding, value), self.digest(binding.secret, value))
    }

    fn open_with_digest(
        &self,
        binding: &Binding,
        sealed: &Sealed,
        digest: &ValueDigest,
    ) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        let value = self.open(binding, sealed)?;
        self.check_digest(binding.secret, &value, digest)?;
        Ok(value)
    }

    /// Seals the content of a lease.
    pub fn seal_lease(&self, lease: [u8; 16], store: Token, content: &[u8]) -> Sealed {
        self.seal(&LeaseBinding { lease, store }, content)
    }

    /// Opens it.
    pub fn open_lease(
        &self,
        lease: [u8; 16],
        store: Token,
        sealed: &Sealed,
    ) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        self.open(&LeaseBinding { lease, store }, sealed)
    }

    /// Seals a secret's name.
    pub fn seal_name(&self, secret: SecretId, name: &FullName) -> Sealed {
        let written = WrittenName {
            namespace: name.namespace.as_str().to_owned(),
            store: name.store.as_str().to_owned(),
            name: name.name.as_str().to_owned(),
        };
        let bytes = Zeroizing::new(codec::encode(&written));
        self.seal(
            &Binding {
                secret,
                kind: Kind::Name,
                sealed_revision: None,
            },
            &bytes,
        )
    }

    /// Opens a secret's name.
    pub fn open_name(&self, secret: SecretId, sealed: &Sealed) -> Result<FullName, OpenError> {
        let bytes = self.open(
            &Binding {
                secret,
                kind: Kind::Name,
                sealed_revision: None,
            },
            sealed,
        )?;
        let written: WrittenName = codec::decode(&bytes).map_err(|_| OpenError::Malformed)?;
        let parse = || {
            Ok(FullName {
                namespace: NamespacePath::new(written.namespace)?,
                store: StoreName::new(written.store)?,
                name: SecretName::new(written.name)?,
            })
        };
        parse().map_err(|_: conclave_types::name::NameError| OpenError::Malformed)
    }

    /// A keyed digest of a value, bound to its secret.
    pub fn digest(&self, secret: SecretId, value: &[u8]) -> ValueDigest {
        let newest = newest(&self.0.digest_keys);
        ValueDigest {
            key: newest.number,
            mac: digest_mac(&newest.key, secret, value),
        }
    }

    /// The number of the key that digests are made with.
    pub fn digest_key(&self) -> u32 {
        newest(&self.0.digest_keys).number
    }

    /// Recomputes a digest and compares in constant time.
    pub fn check_digest(
        &self,
        secret: SecretId,
        value: &[u8],
        digest: &ValueDigest,
    ) -> Result<(), OpenError> {
        let key = numbered(&self.0.digest_keys, digest.key).ok_or(OpenError::WrongDigest)?;
        let equal: bool = digest_mac(key, secret, value).ct_eq(&digest.mac).into();
        if equal {
            Ok(())
        } else {
            Err(OpenError::WrongDigest)
        }
    }

    /// Shows whoever has the same newest digest key that a holder of this keyring wrote the message.
    pub(super) fn prove(&self, message: &[u8]) -> ValueDigest {
        proof(newest(&self.0.digest_keys), message)
    }

    /// Shows the same to whoever holds this keyring at any generation up to this one: a proof with each digest key, the
    /// newest first.
    pub(super) fn prove_to_all(&self, message: &[u8]) -> Vec<ValueDigest> {
        let keys = self.0.digest_keys.iter().rev();
        keys.filter(|key| key.number < CHECKPOINT_KEYS)
            .take(Self::PROOFS_MAX)
            .map(|key| proof(key, message))
            .collect()
    }

    /// Recomputes a proof and compares in constant time. Only one with the newest digest key counts: those before may
    /// have leaked.
    pub(super) fn is_proven(&self, message: &[u8], key: u32, mac: &[u8]) -> bool {
        let newest = newest(&self.0.digest_keys);
        newest.number == key && proof(newest, message).mac.ct_eq(mac).into()
    }

    /// Whether it is the given keyring, or was made from it: nobody makes one who lacks that one's newest digest key.
    pub(super) fn follows(&self, earlier: &Self) -> bool {
        let newest = newest(&earlier.0.digest_keys);
        self.0.id == earlier.0.id
            && numbered(&self.0.digest_keys, newest.number).is_some_and(|key| *key == newest.key)
    }

    /// What every holder of this keyring has, also at another term, until keys that leaked are replaced. It wraps the
    /// keyring where shares open it ([`super::shares`]).
    pub(super) fn holders_key(&self) -> Key {
        let newest = &newest(&self.0.digest_keys).key;
        let parts = [b"conclave holders key 1\0".as_slice(), newest.as_bytes()];
        self.0.token_key.mac(&parts).into()
    }

    /// What the key follows from that signs checkpoints of the audit.
    pub fn checkpoint_seed(&self) -> Key {
        let replaced = self.replaced_checkpoint_keys().last();
        replaced.cloned().unwrap_or_else(|| self.first_checkpoint_seed())
    }

    /// The same of the keys that signed before, the oldest first. They leaked: nothing that is signed now is theirs.
    pub fn former_checkpoint_seeds(&self) -> Vec<Key> {
        let first = std::iter::once(self.first_checkpoint_seed());
        let mut seeds: Vec<Key> = first.chain(self.replaced_checkpoint_keys().cloned()).collect();
        seeds.pop();
        seeds
    }

    /// It follows from the token key, as long as it was never replaced.
    fn first_checkpoint_seed(&self) -> Key {
        self.0.token_key.mac(&[b"conclave checkpoint key 1\0"]).into()
    }

    fn replaced_checkpoint_keys(&self) -> impl Iterator<Item = &Key> {
        let keys = self.0.digest_keys.iter();
        keys.filter(|key| key.number >= CHECKPOINT_KEYS)
            .map(|numbered| &numbered.key)
    }

    /// What stands for a text where audit records are shown as Vault's devices write them: the same at every node and for
    /// good, and it says nothing of the text.
    pub fn audit_hash(&self, text: &[u8]) -> [u8; 32] {
        self.audit_hash_of_lease(self.lease_id(text))
    }

    /// The same of what the holder of a lease presents, by the lease's id.
    pub fn audit_hash_of_lease(&self, lease: [u8; 16]) -> [u8; 32] {
        let key = Key::from(self.0.token_key.mac(&[b"conclave audit hash 1\0"]));
        key.mac(&[&lease])
    }

    /// Its encoding, to be sealed.
    pub(super) fn encode(&self) -> Zeroizing<Vec<u8>> {
        // Room for all of it, so that growing leaves no copy behind that nobody wipes.
        let numbered = self.0.data_keys.len() + self.0.digest_keys.len();
        let mut bytes = Zeroizing::new(Vec::with_capacity(256 + 64 * numbered));
        codec::encode_into(&self.0, &mut bytes);
        bytes
    }

    /// The inverse of [`Self::encode`].
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, OpenError> {
        let contents: Contents = codec::decode(bytes).map_err(|_| OpenError::Malformed)?;
        let digest_key = contents.digest_keys.last();
        if contents.data_keys.is_empty() || digest_key.is_none_or(|key| key.number >= CHECKPOINT_KEYS) {
            return Err(OpenError::Malformed);
        }
        Ok(Self(contents))
    }

    fn name_token(&self, name: &FullName) -> Token {
        self.token(
            TokenKind::Name,
            &[name.namespace.as_str(), name.store.as_str(), name.name.as_str()],
        )
    }

    /// HMAC-SHA-256 truncated to 16 bytes. Kinds are kept apart, and lengths before the parts keep
    /// two lists of parts apart. A name's token covers where it lies, so that equal names in two
    /// stores do not show as equal.
    fn token(&self, kind: TokenKind, parts: &[impl AsRef<[u8]>]) -> Token {
        let mut mac = self.0.token_key.begin_mac();
        mac.update(b"conclave token 1\0");
        mac.update(&[kind as u8]);
        for part in parts.iter().map(AsRef::as_ref) {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part);
        }
        let mac = mac.finalize().into_bytes();
        Token(*mac.first_chunk().expect("the whole MAC is longer"))
    }
}

/// Numbers are part of the format: never reorder, only append.
#[derive(Clone, Copy)]
#[repr(u8)]
enum TokenKind {
    Namespace = 1,
    Store = 2,
    Name = 3,
    Principal = 4,
    RecordStore = 5,
    Record = 6,
    Lease = 7,
    LeaseStore = 8,
    LeaseHandle = 9,
}

fn value_binding(secret: SecretId, sealed_revision: Option<u64>) -> Binding {
    Binding {
        secret,
        kind: Kind::Value,
        sealed_revision,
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

/// These keys, and new ones with these numbers. A list that grew would leave the former ones in freed memory.
fn with_new(keys: &[NumberedKey], numbers: &[u32]) -> Vec<NumberedKey> {
    let mut all = Vec::with_capacity(keys.len() + numbers.len());
    all.extend_from_slice(keys);
    all.extend(numbers.iter().map(|&number| NumberedKey {
        number,
        key: Key::random(),
    }));
    all
}

fn newest(keys: &[NumberedKey]) -> &NumberedKey {
    keys.last()
        .expect("a keyring has at least one key of each kind: `generate` and `decode` see to it")
}

fn numbered(keys: &[NumberedKey], number: u32) -> Option<&Key> {
    keys.iter()
        .find(|candidate| candidate.number == number)
        .map(|found| &found.key)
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

    /// Compiles only while none of these can be printed or written: else `Marker` is ambiguous.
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

    /// Likewise, while what was opened has one owner, who wipes it.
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
    fn values_open_for_their_secret_only() {
        let keyring = Keyring::generate();
        let (sealed, digest) = keyring.seal_value(A, &value(b"v"));
        assert!(keyring.open_value(A, &sealed, &digest).unwrap() == value(b"v"));
        assert_eq!(
            keyring.open_value(B, &sealed, &digest).err(),
            Some(CannotOpen.into())
        );
        assert_eq!(
            Keyring::generate().open_value(A, &sealed, &digest).err(),
            Some(CannotOpen.into())
        );
    }

    #[test]
    fn swapped_ciphertexts_of_one_secret_do_not_have_their_digests() {
        let keyring = Keyring::generate();
        let (one, one_digest) = keyring.seal_value(A, &value(b"one"));
        let (two, two_digest) = keyring.seal_value(A, &value(b"two"));
        assert_eq!(
            keyring.open_value(A, &two, &one_digest).err(),
            Some(OpenError::WrongDigest)
        );
        assert_eq!(
            keyring.open_value(A, &one, &two_digest).err(),
            Some(OpenError::WrongDigest)
        );
    }

    #[test]
    fn after_a_leak_nothing_new_is_made_with_what_leaked() {
        let leaked = Keyring::generate();
        assert!(leaked.former_checkpoint_seeds().is_empty());
        // An ordinary rotation leaves what is compared: else unchanged values would become new versions.
        let rotated = leaked.with_next_term();
        assert_eq!(rotated.digest(A, b"v"), leaked.digest(A, b"v"));
        assert!(rotated.checkpoint_seed() == leaked.checkpoint_seed());

        let (sealed, digest) = rotated.seal_value(A, &value(b"v"));
        let replaced = rotated.with_keys_replaced();
        assert_eq!((replaced.key_term(), replaced.generation()), (3, 3));
        assert!(replaced.open_value(A, &sealed, &digest).unwrap() == value(b"v"));
        assert_ne!(replaced.digest(A, b"v"), digest);
        assert!(leaked.check_digest(A, b"v", &replaced.digest(A, b"v")).is_err());
        assert!(replaced.checkpoint_seed() != leaked.checkpoint_seed());
        assert!(replaced.former_checkpoint_seeds() == [leaked.checkpoint_seed()]);
        // Places stay where they are.
        assert_eq!(replaced.place(&name("a")), leaked.place(&name("a")));

        let again = Keyring::decode(&replaced.with_keys_replaced().encode()).unwrap();
        assert!(again.checkpoint_seed() != replaced.checkpoint_seed());
        assert!(again.former_checkpoint_seeds() == [leaked.checkpoint_seed(), replaced.checkpoint_seed()]);
        assert!(again.check_digest(A, b"v", &replaced.digest(A, b"v")).is_ok());
    }

    /// What builds rely on that know no keys of checkpoints: they have the same record, and take the last of these keys.
    #[test]
    fn earlier_builds_go_on_with_replaced_keys() {
        let Keyring(contents) = Keyring::generate().with_keys_replaced();
        let numbers: Vec<u32> = contents.digest_keys.iter().map(|key| key.number).collect();
        assert_eq!(numbers, [1, CHECKPOINT_KEYS + 2, 2]);
        let mut ends_with_a_checkpoint_key = contents.clone();
        ends_with_a_checkpoint_key.digest_keys.pop();
        let ends_with_a_checkpoint_key = Keyring(ends_with_a_checkpoint_key);
        assert!(Keyring::decode(&ends_with_a_checkpoint_key.encode()).is_err());
    }

    #[test]
    fn digests_tell_equal_values_of_one_secret_and_nothing_across_secrets() {
        let keyring = Keyring::generate();
        assert_eq!(keyring.digest(A, b"v"), keyring.digest(A, b"v"));
        assert_ne!(keyring.digest(A, b"v"), keyring.digest(A, b"w"));
        assert_ne!(keyring.digest(A, b"v"), keyring.digest(B, b"v"));
    }

    #[test]
    fn a_rotation_keeps_everything_readable_and_every_place_and_digest() {
        let old = Keyring::generate();
        let (sealed, digest) = old.seal_value(A, &value(b"v"));
        let new = old.with_next_term();
        assert_eq!((old.key_term(), new.key_term()), (1, 2));
        assert!(new.open_value(A, &sealed, &digest).unwrap() == value(b"v"));
        assert_eq!(new.digest(A, b"v"), digest);
        assert_eq!(new.place(&name("a")), old.place(&name("a")));
        let (resealed, _) = new.seal_value(A, &value(b"v"));
        assert_eq!(
            old.open_value(A, &resealed, &digest).err(),
            Some(OpenError::UnknownTerm(2))
        );
        assert!(!new.is_same_as(&old));
    }

    #[test]
    fn names_round_trip_and_are_bound_to_their_secret() {
        let keyring = Keyring::generate();
        let sealed = keyring.seal_name(A, &name("prod/db"));
        assert!(keyring.open_name(A, &sealed).unwrap() == name("prod/db"));
        assert!(keyring.open_name(B, &sealed).is_err());
    }

    #[test]
    fn tokens_are_keyed_and_kept_apart() {
        let keyring = Keyring::generate();
        let place = keyring.place(&name("secret"));
        assert_eq!(place, keyring.place(&name("secret")));
        assert_ne!(place, Keyring::generate().place(&name("secret")));
        let elsewhere = FullName {
            namespace: NamespacePath::new("team").unwrap(),
            ..name("secret")
        };
        let other = keyring.place(&elsewhere);
        assert!(place.namespace != other.namespace && place.store != other.store && place.name != other.name);
        let parts = [
            keyring.token(TokenKind::Name, &["a", "b", "c"]),
            keyring.token(TokenKind::Name, &["ab", "", "c"]),
            keyring.token(TokenKind::Name, &["a", "bc", ""]),
            keyring.token(TokenKind::Principal, &["a", "b", "c"]),
        ];
        for (number, token) in parts.iter().enumerate() {
            assert!(!parts[..number].contains(token));
        }
        assert_eq!(keyring.store_place(&StorePath::setec()).name, Token::NONE);
    }

    /// Whoever keeps records for years looks for them by it. Computed by Python's `hmac`.
    #[test]
    fn the_hash_of_a_text_in_audit_records_stays() {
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
    fn the_encoding_round_trips_and_garbage_is_refused() {
        let keyring = Keyring::generate().with_next_term();
        let again = Keyring::decode(&keyring.encode()).unwrap();
        assert!(again.is_same_as(&keyring) && again.key_term() == 2);
        assert_eq!(again.digest(A, b"v"), keyring.digest(A, b"v"));
        let bytes = keyring.encode();
        assert!(Keyring::decode(&bytes[..bytes.len() - 1]).is_err());
        assert!(Keyring::decode(&[]).is_err());
    }
}
