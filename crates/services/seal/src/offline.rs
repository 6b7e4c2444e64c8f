//! Decrypts the keyring of a state that no node is serving, for `restore` and `cluster recover`.

use super::{
    KeyFile, Keyring, Share,
    keyring_lock::KeyringLock,
    provider::{SealProvider, SealSource},
    shares::parameters_from_id,
    slots::{self, CheckOutcome, Slot, SlotCheck},
    stored_keyring::{KeyringLookup, KeyringSlot, StoredKeyring},
};
use conclave_cluster::state::StateView;
use futures::executor::block_on;
use std::io;

/// A stored keyring that has not been decrypted.
pub struct EncryptedKeyring(Box<StoredKeyring>);

/// Why no slot opened a keyring.
pub struct NoSlotOpens {
    /// Whether the configuration has a key for any of its slots.
    pub is_any_configured: bool,
    /// The reason for each slot that needs no operator.
    pub reasons: String,
}

impl EncryptedKeyring {
    /// Reads the keyring of a state. `None` if it has none.
    pub fn read(view: &StateView) -> io::Result<Option<Self>> {
        Ok(match KeyringLookup::read(view)?.found {
            KeyringSlot::Keyring(stored_keyring) => Some(Self(stored_keyring)),
            KeyringSlot::Nothing | KeyringSlot::NoKeyring(_) => None,
        })
    }

    /// The ID of the seal key that opens it.
    pub fn seal_key_id(&self) -> &str {
        self.0.seal_key_id()
    }

    /// Its slots. A single seal key counts as one.
    pub fn slots(&self) -> Vec<Slot> {
        self.0.slots().iter().cloned().collect()
    }

    /// Whether that key is split into Shamir shares.
    pub fn has_shamir_seal(&self) -> bool {
        parameters_from_id(self.seal_key_id()).is_some()
    }

    /// Whether it is wrapped in slots, instead of a single seal key.
    pub fn has_slots(&self) -> bool {
        matches!(self.0.lock(), Some(KeyringLock::Slots(_)))
    }

    /// Whether unseal keys open it, alone or as one of its slots.
    pub fn accepts_shares(&self) -> bool {
        self.0.slots().share_lock().is_some()
    }

    /// Decrypts a keyring that [has slots](Self::has_slots) with any key of `source`.
    ///
    /// # Errors
    /// No slot opens.
    pub async fn decrypt_with_slots(&self, source: &dyn SealSource) -> Result<Keyring, NoSlotOpens> {
        let keyring = slots::open_any(source, &self.0, &self.0.slots()).await;
        keyring.map_err(|failures| NoSlotOpens {
            is_any_configured: failures
                .iter()
                .any(|check| check.outcome != CheckOutcome::NotConfigured),
            reasons: SlotCheck::describe_failures(&failures),
        })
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
        let keyring_lock = self.0.lock();
        let keyring_lock =
            keyring_lock.ok_or_else(|| format!("seal key {id} is a key file, and has no unseal keys"))?;
        let lock = keyring_lock.share_lock();
        let lock = lock.ok_or_else(|| format!("seal key {id} has no slot for unseal keys"))?;
        if let Some(foreign) = shares.iter().position(|share| !lock.key_info().contains(share)) {
            return Err(format!(
                "unseal key {} does not belong to seal key {id} (a backup needs the keys that the cluster had when it was taken)",
                foreign + 1
            ));
        }
        shares.sort_by_key(|share| share.as_bytes()[Share::BYTES - 1]);
        shares.dedup_by_key(|share| share.as_bytes()[Share::BYTES - 1]);
        let (share_count, threshold) = (shares.len(), lock.key_info().sharing().threshold());
        let too_few =
            || format!("seal key {id} needs {threshold} different unseal keys; given: {share_count}");
        let key = lock.key_info().combine(&shares).ok_or_else(too_few)?;
        let provider = keyring_lock.unlock(&key);
        self.decrypt(&*provider.ok_or_else(|| "the stored keyring is corrupt".to_owned())?)
    }

    /// Key files and shares unwrap without I/O, so the future is ready at once.
    fn decrypt(&self, provider: &dyn SealProvider) -> Result<Keyring, String> {
        block_on(self.0.decrypt(provider)).map_err(|reason| reason.to_string())
    }
}

/// Like [`describe_seal_key`], with the kind and the key ID of each slot.
pub fn describe_seal(id: &str, slots: &[Slot]) -> String {
    if !id.starts_with(slots::ID_PREFIX) || slots.is_empty() {
        return describe_seal_key(id);
    }
    let describe = |slot: &Slot| match slot.sharing() {
        Some(parameters) => format!(
            "{}: {} of {} unseal keys {}",
            slot.name,
            parameters.threshold(),
            parameters.shares(),
            slot.key_id
        ),
        None => format!("{}: {} key {}", slot.name, slot.kind.as_str(), slot.key_id),
    };
    let slots: Vec<String> = slots.iter().map(describe).collect();
    format!("{id} (any one of {})", slots.join("; "))
}

/// A seal key's ID with the form that the key has, for messages.
pub fn describe_seal_key(id: &str) -> String {
    if id.starts_with(slots::ID_PREFIX) {
        return format!("{id} (any one of these slots)");
    }
    match parameters_from_id(id) {
        Some(parameters) => format!(
            "{id} ({} of {} unseal keys)",
            parameters.threshold(),
            parameters.shares()
        ),
        None => format!("{id} (a key file)"),
    }
}
