//! One unseal attempt: reads the committed keyring, decrypts it, and rejects one that is older or forged.

use super::{
    attempt::UnsealError,
    keyring::Keyring,
    loaded_keyring::LoadedKeyring,
    provider::SealProvider,
    reason::SealedReason,
    sealer::Sealer,
    stored_keyring::{KeyringPlace, KeyringSlot, StoredKeyring},
};
use std::{
    io,
    sync::{Arc, atomic::Ordering},
};
use tokio::time::Instant;

impl Sealer {
    /// Tries to decrypt the stored keyring. The local state can be stale after a restart, so a failure that
    /// depends on it is retried after catching up.
    pub(super) async fn try_unseal(
        &self,
        key: Option<&dyn SealProvider>,
    ) -> Result<LoadedKeyring, UnsealError> {
        let tried = self.open_stored(key).await;
        let is_outdated = self.keyring().is_err()
            && !self.has_caught_up.load(Ordering::Acquire)
            && (tried.as_ref()).is_err_and(|failure| failure.reason().depends_on_local_state());
        if !is_outdated {
            return tried;
        }
        if !self.catch_up().await {
            return tried;
        }
        self.open_stored(key).await
    }

    /// Waits, once, until this node has applied everything that was committed when it started. Returns
    /// whether it has.
    pub(super) async fn catch_up(&self) -> bool {
        if !self.has_caught_up.load(Ordering::Acquire) {
            let caught_up = self
                .cluster
                .read_barrier(Instant::now() + Self::QUORUM_TIMEOUT)
                .await;
            self.has_caught_up.fetch_or(caught_up.is_ok(), Ordering::AcqRel);
        }
        self.has_caught_up.load(Ordering::Acquire)
    }

    async fn open_stored(&self, key: Option<&dyn SealProvider>) -> Result<LoadedKeyring, UnsealError> {
        let held = self.held().ok();
        let mut place = self.read_place()?;
        if held.is_none() && matches!(place.found, KeyringSlot::Nothing) {
            place = self.make_keyring().await?;
        }
        let KeyringSlot::Keyring(stored) = place.found else {
            return Err(UnsealError::Lost(SealedReason::KeyringGone));
        };
        self.status.send_if_modified(|status| {
            let id = Some(stored.seal_key_id().to_owned());
            let modified = status.seal_key_id != id;
            status.seal_key_id = id;
            modified
        });
        self.open(&stored, held.as_ref(), key).await
    }

    /// Decrypts the stored keyring, which must not be older than `held`. `key` overrides the seal source.
    pub(super) async fn open(
        &self,
        stored: &StoredKeyring,
        held: Option<&LoadedKeyring>,
        key: Option<&dyn SealProvider>,
    ) -> Result<LoadedKeyring, UnsealError> {
        // With a Shamir seal, an unsealed node needs no shares to reload the keyring, except after a leak
        // rotation.
        if let (Some(held), Some(lock)) = (held, stored.share_lock())
            && stored.is_proven_to(&held.keyring)
            && let Ok(keyring) = stored.open(&lock.held_with(&held.keyring)).await
        {
            return accept(stored, Some(held), keyring);
        }
        let without_key = |reason| match held.map(|held| &*held.keyring) {
            // Without a valid proof, the envelope's claims cannot be trusted: the writer did not have the
            // keys.
            Some(held) if !stored.is_proven_to(held) => UnsealError::Lost(forged()),
            Some(held) if stored.is_older_than(held) => UnsealError::Lost(older()),
            Some(held) if stored.holds_the_keys_of(held) => UnsealError::HoldsAllKeys(reason),
            _ => UnsealError::Sealed(reason),
        };
        let found;
        let provider = match key {
            Some(key) => key,
            None => {
                found = self.source.with_id(stored.seal_key_id()).map_err(without_key)?;
                &*found
            }
        };
        let keyring = stored.open(provider).await.map_err(|reason| match reason {
            // It names the right seal key but does not decrypt, so the writer did not have that key.
            SealedReason::Damaged(_) => UnsealError::Lost(reason),
            other => without_key(other),
        })?;
        accept(stored, held, keyring)
    }

    pub(super) fn read_place(&self) -> Result<KeyringPlace, SealedReason> {
        let read = self.cluster.read("the keyring", KeyringPlace::read);
        read.map_err(unreadable)
    }
}

/// Checks that a decrypted keyring may replace the one in memory.
fn accept(
    stored: &StoredKeyring,
    held: Option<&LoadedKeyring>,
    keyring: Keyring,
) -> Result<LoadedKeyring, UnsealError> {
    match held {
        Some(LoadedKeyring { keyring: held, .. })
            if held.id() == keyring.id() && held.generation() > keyring.generation() =>
        {
            Err(UnsealError::Lost(older()))
        }
        // This node may still have a leaked seal key, so decrypting with it does not prove that the keyring
        // is genuine.
        Some(held) if !keyring.follows(&held.keyring) => Err(UnsealError::Lost(forged())),
        _ => Ok(LoadedKeyring {
            keyring: Arc::new(keyring),
            number: stored.number,
            seal_key_id: stored.seal_key_id().to_owned(),
            data_key_made_ms: stored.data_key_made_ms,
            lock: stored.share_lock(),
        }),
    }
}

fn older() -> SealedReason {
    SealedReason::Damaged("the stored keyring was replaced with an older one".to_owned())
}

fn forged() -> SealedReason {
    SealedReason::Damaged("the stored keyring was not written by a node that has the keys".to_owned())
}

pub(super) fn unreadable(error: io::Error) -> SealedReason {
    SealedReason::Unreadable(error.to_string())
}
