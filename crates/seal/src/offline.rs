//! Decrypts the keyring of a state that no node is serving, for `restore` and `cluster recover`.

use super::{
    KeyFile, Keyring, Share,
    provider::SealProvider,
    shares::parameters_from_id,
    stored_keyring::{KeyringLookup, KeyringSlot, StoredKeyring},
};
use conclave_cluster::state::StateView;
use futures::executor::block_on;
use std::io;

/// A stored keyring that has not been decrypted.
pub struct EncryptedKeyring(Box<StoredKeyring>);

impl EncryptedKeyring {
    /// Reads the keyring of a state. `None` if it has none.
    pub fn read(view: &StateView) -> io::Result<Option<Self>> {
        Ok(match KeyringLookup::read(view)?.found {
            KeyringSlot::Keyring(stored) => Some(Self(stored)),
            KeyringSlot::Nothing | KeyringSlot::NoKeyring(_) => None,
        })
    }

    /// The ID of the seal key that opens it.
    pub fn seal_key_id(&self) -> &str {
        self.0.seal_key_id()
    }

    /// Whether that key is split into Shamir shares.
    pub fn has_shamir_seal(&self) -> bool {
        parameters_from_id(self.seal_key_id()).is_some()
    }

    /// Decrypts it with a key file.
    ///
    /// # Errors
    /// The key is a different one, or the keyring is corrupt.
    pub fn decrypt_with_file(&self, key: &KeyFile) -> Result<Keyring, String> {
        self.decrypt(key)
    }

    /// Decrypts it with unseal keys. Duplicates count once.
    ///
    /// # Errors
    /// An unseal key belongs to a different seal key, there are too few, or the keyring is corrupt.
    pub fn decrypt_with_shares(&self, mut shares: Vec<Share>) -> Result<Keyring, String> {
        let id = self.seal_key_id();
        let lock = self.0.share_lock();
        let lock = lock.ok_or_else(|| format!("seal key {id} is a key file, and has no unseal keys"))?;
        if let Some(foreign) = shares.iter().position(|share| !lock.key_info().contains(share)) {
            return Err(format!(
                "unseal key {} does not belong to seal key {id}",
                foreign + 1
            ));
        }
        shares.sort_by_key(|share| share.as_bytes()[Share::BYTES - 1]);
        shares.dedup_by_key(|share| share.as_bytes()[Share::BYTES - 1]);
        let (given, threshold) = (shares.len(), lock.key_info().sharing().threshold());
        let too_few = || format!("seal key {id} needs {threshold} different unseal keys; given: {given}");
        let key = lock.key_info().combine(&shares).ok_or_else(too_few)?;
        let lock = lock.unlock(&key);
        self.decrypt(&lock.map_err(|_| "the stored keyring is corrupt".to_owned())?)
    }

    /// Key files and shares unwrap without I/O, so the future is ready at once.
    fn decrypt(&self, provider: &dyn SealProvider) -> Result<Keyring, String> {
        block_on(self.0.decrypt(provider)).map_err(|reason| reason.to_string())
    }
}

/// A seal key's ID with the form that the key has, for messages.
pub fn describe_seal_key(id: &str) -> String {
    match parameters_from_id(id) {
        Some(sharing) => format!(
            "{id} ({} of {} unseal keys)",
            sharing.threshold(),
            sharing.shares()
        ),
        None => format!("{id} (a key file)"),
    }
}
