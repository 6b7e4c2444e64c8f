//! A node's key for signing audit checkpoints. It is generated in the data directory and never leaves it.
//!
//! The file is encrypted with the keyring, so a stolen disk cannot sign. It also stores the last tree that
//! the key signed, so the node signs only one history, whatever state it receives later. Each new tree is
//! checked with a consistency proof instead of a lookup, because the rows of a forged state need not agree
//! with each other.

use super::{
    checkpoint::{Checkpoint, CheckpointKey, node_key_name},
    log::Log,
};
use conclave_cluster::{
    audit::HASH_BYTES,
    model::{Ciphertext, SecretId},
};
use conclave_files::durable;
use conclave_raft::codec;
use conclave_seal::{Binding, DecryptError, Key, Keyring, Kind};
use signed_note::Signature;
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use tlog_tiles::Hash;
use zeroize::Zeroizing;

const LOG_TARGET: &str = "conclave::audit::node_key";

/// A node's signing key and the last tree that it signed.
pub struct NodeKey {
    data_dir: PathBuf,
    seed: Key,
    key: CheckpointKey,
    last: Option<SignedTree>,
}

/// Why nothing was signed.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// The log does not continue the last signed tree.
    #[error("the audit log's first {size} records differ from those that this node saw before")]
    AnotherHistory { size: u64 },
    /// The last signed tree is so old that the hashes for a consistency proof were pruned.
    #[error(
        "cannot prove that the audit log continues its first {size} records, because the required \
     hashes were pruned"
    )]
    Forgotten { size: u64 },
    /// The key file or the state cannot be read or written.
    #[error(transparent)]
    Unusable(#[from] io::Error),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SignedTree {
    size: u64,
    root: [u8; HASH_BYTES],
}

const BINDING: Binding = Binding {
    secret: SecretId([0; 16]),
    kind: Kind::SigningKey,
    sealed_revision: None,
};

impl NodeKey {
    /// The name of the key file in the data directory.
    pub const FILE: &str = "audit.key";

    /// Loads the node's key. Generates a new one if the file is missing or cannot be decrypted.
    pub fn open(data_dir: &Path, log: &Log, node: &str, keyring: &Keyring) -> io::Result<Self> {
        let path = data_dir.join(Self::FILE);
        let (seed, last) = match fs::read(&path) {
            Ok(bytes) => match decrypt_key_file(keyring, &bytes) {
                Ok((seed, last)) => (Some(seed), last),
                // This node has not loaded the newer keyring yet.
                Err(error @ DecryptError::UnknownTerm(_)) => return Err(io::Error::other(error)),
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, path = %path.display(), %error, "cannot decrypt this node's audit signing key; generating a new one");
                    (None, None)
                }
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => (None, None),
            Err(error) => return Err(error),
        };
        let is_new = seed.is_none();
        let seed = seed.unwrap_or_else(Key::random);
        let key = Self {
            data_dir: data_dir.to_owned(),
            key: CheckpointKey::new(node_key_name(&log.name, node), &seed),
            seed,
            last,
        };
        if is_new {
            key.write(keyring)?;
        }
        Ok(key)
    }

    /// Returns the public key in signed-note format.
    pub fn verifier_key(&self) -> String {
        self.key.verifier_key()
    }

    /// Deletes the key file, so that the node generates a new key.
    pub fn discard(data_dir: &Path) -> io::Result<()> {
        fs::remove_file(data_dir.join(Self::FILE))
    }

    /// Signs checkpoints, which are given oldest first. The node's tree has `size` entries. `prove(old, new)`
    /// returns a consistency proof between two sizes of that tree.
    ///
    /// # Errors
    /// Fails if the tree does not continue what this key signed before, or the checkpoints do not continue
    /// each other.
    pub fn sign(
        &mut self,
        keyring: &Keyring,
        checkpoints: &[Checkpoint],
        size: u64,
        prove: impl Fn(u64, u64) -> io::Result<Option<Vec<[u8; HASH_BYTES]>>>,
    ) -> Result<Vec<Signature>, SignError> {
        let before = self.last;
        for tree in checkpoints.iter().map(SignedTree::of) {
            if let Some(last) = self.last {
                last.check_continuation(&tree, size, &prove)
                    .inspect_err(|_| self.last = before)?;
            }
            // After a crash, checkpoints older than the last signed one can be signed again.
            self.last = self.last.filter(|last| last.size > tree.size).or(Some(tree));
        }
        // Persist the last tree before any signature is released.
        if !checkpoints.is_empty() {
            self.write(keyring)?;
        }
        Ok(checkpoints
            .iter()
            .map(|checkpoint| self.key.sign(checkpoint))
            .collect())
    }

    fn write(&self, keyring: &Keyring) -> io::Result<()> {
        let last = self.last.unwrap_or(SignedTree {
            size: 0,
            root: [0; HASH_BYTES],
        });
        let size = last.size.to_be_bytes();
        let plaintext = Zeroizing::new([&self.seed.as_bytes()[..], &size, &last.root].concat());
        let ciphertext = codec::encode(&keyring.encrypt(&BINDING, &plaintext));
        durable::replace(&self.data_dir.join(Self::FILE), &ciphertext, 0o600)
    }
}

impl SignedTree {
    fn of(checkpoint: &Checkpoint) -> Self {
        Self {
            size: checkpoint.roots.size,
            root: checkpoint.roots.tree,
        }
    }

    /// Checks that the smaller of two trees is a prefix of the larger.
    fn check_continuation(
        &self,
        other: &Self,
        size: u64,
        prove: impl Fn(u64, u64) -> io::Result<Option<Vec<[u8; HASH_BYTES]>>>,
    ) -> Result<(), SignError> {
        let (old, new) = if self.size <= other.size {
            (self, other)
        } else {
            (other, self)
        };
        let another = SignError::AnotherHistory { size: old.size };
        if new.size > size || old.size == new.size && old.root != new.root {
            return Err(another);
        }
        if old == new {
            return Ok(());
        }
        let proof = prove(old.size, new.size)?.ok_or(SignError::Forgotten { size: old.size })?;
        let proof = proof.into_iter().map(Hash).collect();
        tlog_tiles::check_tree(&proof, new.size, Hash(new.root), old.size, Hash(old.root))
            .map_err(|_| another)
    }
}

/// Decrypts the key file: a seed, then the size and root of the last signed tree. Size 0 means that nothing
/// was signed.
fn decrypt_key_file(keyring: &Keyring, bytes: &[u8]) -> Result<(Key, Option<SignedTree>), DecryptError> {
    let ciphertext: Ciphertext = codec::decode(bytes).map_err(|_| DecryptError::Malformed)?;
    let plaintext = keyring.decrypt(&BINDING, &ciphertext)?;
    let parts = || {
        let (seed, rest) = plaintext.split_at_checked(32)?;
        let (size, root) = rest.split_first_chunk()?;
        let (size, root) = (u64::from_be_bytes(*size), root.try_into().ok()?);
        let last = Some(SignedTree { size, root }).filter(|_| size > 0);
        Some((Key::from_slice(seed)?, last))
    };
    parts().ok_or(DecryptError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::audit::SavedRoots;
    use std::os::unix::fs::PermissionsExt;
    use tlog_tiles::HashReader;

    /// The hashes of a log.
    struct Log(Vec<Hash>);

    impl HashReader for Log {
        fn read_hashes(&self, positions: &[u64]) -> Result<Vec<Hash>, tlog_tiles::Error> {
            Ok(positions
                .iter()
                .map(|&position| self.0[position as usize])
                .collect())
        }
    }

    impl Log {
        /// Builds a log of `size` entries. Each value of `history` gives different entries.
        fn new(history: u8, size: u64) -> Self {
            let mut log = Self(Vec::new());
            for number in 0..size {
                let hashes = tlog_tiles::stored_hashes(number, &[history, number as u8], &log);
                log.0.extend(hashes.unwrap());
            }
            log
        }

        fn prove(&self, old_size: u64, size: u64) -> Vec<[u8; HASH_BYTES]> {
            let proof = tlog_tiles::prove_tree(size, old_size, self).unwrap();
            proof.into_iter().map(|hash| hash.0).collect()
        }

        fn checkpoint(&self, keyring: &Keyring, size: u64) -> Checkpoint {
            let roots = SavedRoots {
                time_ms: 1,
                size,
                first: 0,
                gone_until_ms: 0,
                tree: tlog_tiles::tree_hash(size, self).unwrap().0,
                places: [0; HASH_BYTES],
            };
            Checkpoint::new(&super::Log::first(keyring), size, roots)
        }
    }

    #[test]
    fn the_key_is_generated_once_and_signs_only_one_history() {
        let (folder, keyring) = (tempfile::tempdir().unwrap(), Keyring::generate());
        let open = || NodeKey::open(folder.path(), &super::Log::first(&keyring), "n1", &keyring).unwrap();
        let verifier_key = open().verifier_key();
        assert!(verifier_key.starts_with(&format!("{}/n1+", super::Log::first(&keyring).name)));
        let mode = fs::metadata(folder.path().join(NodeKey::FILE))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);

        let (ours, other) = (Log::new(1, 12), Log::new(2, 12));
        // Roots and proofs can come from different rows of a forged state.
        let sign = |roots: &Log, proofs: Option<&Log>, size, sizes: &[u64]| {
            let mut key = open();
            assert_eq!(key.verifier_key(), verifier_key);
            let checkpoints: Vec<Checkpoint> = sizes
                .iter()
                .map(|&size| roots.checkpoint(&keyring, size))
                .collect();
            let prove = |old_size, size| Ok(proofs.map(|log| log.prove(old_size, size)));
            match key.sign(&keyring, &checkpoints, size, prove) {
                Ok(signatures) => {
                    for (signature, checkpoint) in signatures.into_iter().zip(&checkpoints) {
                        let note = checkpoint.note(&[signature]);
                        assert!(Checkpoint::open(&note, std::slice::from_ref(&verifier_key)).is_ok());
                    }
                    "signed".to_owned()
                }
                Err(error) => error.to_string(),
            }
        };
        let another = |size| SignError::AnotherHistory { size }.to_string();
        assert_eq!(sign(&ours, Some(&ours), 5, &[3, 5]), "signed");
        // Sign old checkpoints again, as after a crash, and a new one.
        assert_eq!(sign(&ours, Some(&ours), 7, &[3, 5, 7]), "signed");
        for proofs in [&ours, &other] {
            assert_eq!(sign(&other, Some(proofs), 9, &[9]), another(7));
            assert_eq!(sign(&other, Some(proofs), 9, &[7]), another(7));
        }
        // A log that is shorter than what was signed.
        assert_eq!(sign(&ours, Some(&ours), 6, &[6]), another(6));
        let forgotten = SignError::Forgotten { size: 7 }.to_string();
        assert_eq!(sign(&ours, None, 9, &[9]), forgotten);
        assert_eq!(sign(&ours, Some(&ours), 9, &[9]), "signed");
    }

    #[test]
    fn the_key_file_needs_its_keyring_and_intact_bytes() {
        let (folder, keyring) = (tempfile::tempdir().unwrap(), Keyring::generate());
        let open = |keyring: &Keyring| {
            NodeKey::open(folder.path(), &super::Log::first(keyring), "n1", keyring)
                .map(|key| key.verifier_key())
        };
        let lost = open(&keyring).unwrap();
        assert_ne!(open(&Keyring::generate()).unwrap(), lost);
        let first = open(&keyring).unwrap();
        assert_ne!(first, lost);
        let next = keyring.with_next_term();
        assert_eq!(open(&next).unwrap(), first);
        // A key that is encrypted under a term that is not known yet must not be replaced.
        let mut key = NodeKey::open(folder.path(), &super::Log::first(&next), "n1", &next).unwrap();
        let checkpoint = Log::new(1, 1).checkpoint(&next, 1);
        key.sign(&next, &[checkpoint], 1, |_, _| Ok(None)).unwrap();
        assert!(open(&keyring).is_err());
        assert_eq!(open(&next).unwrap(), first);

        fs::write(folder.path().join(NodeKey::FILE), b"garbage").unwrap();
        assert_ne!(open(&keyring).unwrap(), first);
    }

    #[test]
    fn the_layout_is_fixed() {
        let keyring = Keyring::generate();
        let plain = [&[7; 32][..], &9_u64.to_be_bytes(), &[8; HASH_BYTES]].concat();
        let written = codec::encode(&keyring.encrypt(&BINDING, &plain));
        let (seed, last) = decrypt_key_file(&keyring, &written).unwrap();
        assert!(seed == Key::from([7; 32]));
        let root = [8; HASH_BYTES];
        assert_eq!(last, Some(SignedTree { size: 9, root }));
    }
}
