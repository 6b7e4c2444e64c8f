//! One unseal attempt: reads the committed keyring, decrypts it, and rejects one that is older or forged.

use super::{
    attempt::UnsealError,
    keyring::Keyring,
    keyring_lock::KeyringLock,
    loaded_keyring::LoadedKeyring,
    provider::SealProvider,
    reason::SealedReason,
    sealer::Sealer,
    slots::{self, CheckOutcome, Slot, SlotCheck, SlotList},
    stored_keyring::{KeyringLookup, KeyringSlot, StoredKeyring},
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
        let outcome = self.load_stored(key).await;
        let is_outdated = self.keyring().is_err()
            && !self.has_caught_up.load(Ordering::Acquire)
            && (outcome.as_ref()).is_err_and(|failure| failure.reason().depends_on_local_state());
        if !is_outdated {
            return outcome;
        }
        if !self.catch_up().await {
            return outcome;
        }
        self.load_stored(key).await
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

    async fn load_stored(&self, key: Option<&dyn SealProvider>) -> Result<LoadedKeyring, UnsealError> {
        let loaded_keyring = self.loaded_keyring().ok();
        let mut lookup = self.look_up_keyring()?;
        if loaded_keyring.is_none() && matches!(lookup.found, KeyringSlot::Nothing) {
            lookup = self.create_keyring().await?;
        }
        let KeyringSlot::Keyring(stored_keyring) = lookup.found else {
            return Err(UnsealError::Lost(SealedReason::KeyringGone));
        };
        self.status.send_if_modified(|status| {
            let id = Some(stored_keyring.seal_key_id().to_owned());
            let has_changed = status.seal_key_id != id;
            status.seal_key_id = id;
            has_changed
        });
        if let (Some(loaded_keyring), Some(KeyringLock::Slots(slots)), None) =
            (&loaded_keyring, stored_keyring.lock(), key)
            && self.may_have_used_removed_slot(loaded_keyring, &slots)
            && stored_keyring.verify_writer(&loaded_keyring.keyring)
            && !stored_keyring.is_older_than(&loaded_keyring.keyring)
        {
            let keyring = self.open_slots(&stored_keyring, &slots).await;
            return accept(
                &stored_keyring,
                Some(loaded_keyring),
                keyring.map_err(UnsealError::Sealed)?,
            );
        }
        self.decrypt_stored(&stored_keyring, loaded_keyring.as_ref(), key)
            .await
    }

    /// Whether this node unsealed before it had caught up, from a keyring with a slot that `current_slots` lack. It must then open
    /// a current slot, because the keys in memory would decrypt every later keyring.
    fn may_have_used_removed_slot(&self, loaded_keyring: &LoadedKeyring, current_slots: &SlotList) -> bool {
        // A rekey of the unseal keys does not seal a node.
        let remains = |slot: &Slot| {
            let current_slot = current_slots.get(&slot.name);
            current_slot
                .is_some_and(|current_slot| !slot.is_automatic() || current_slot.key_id == slot.key_id)
        };
        !self.has_read_current_keyring.load(Ordering::Acquire) && !loaded_keyring.slots().iter().all(remains)
    }

    /// Decrypts the stored keyring, which must not be older than `loaded_keyring`. `key` overrides the seal
    /// source.
    pub(super) async fn decrypt_stored(
        &self,
        stored_keyring: &StoredKeyring,
        loaded_keyring: Option<&LoadedKeyring>,
        key: Option<&dyn SealProvider>,
    ) -> Result<LoadedKeyring, UnsealError> {
        // With a Shamir seal or slots, an unsealed node needs no seal key to reload the keyring, except after a
        // leak rotation.
        let lock = stored_keyring.lock();
        if let (Some(loaded_keyring), Some(lock)) = (loaded_keyring, &lock)
            && stored_keyring.verify_writer(&loaded_keyring.keyring)
            && let Ok(keyring) = stored_keyring
                .decrypt(&*lock.unlock_with_keyring(&loaded_keyring.keyring))
                .await
        {
            return accept(stored_keyring, Some(loaded_keyring), keyring);
        }
        let without_key = |reason| match loaded_keyring.map(|loaded_keyring| &*loaded_keyring.keyring) {
            // Without a valid proof, the envelope's claims cannot be trusted: the writer did not have the
            // keys.
            Some(keyring) if !stored_keyring.verify_writer(keyring) => {
                UnsealError::Lost(forged_keyring_reason())
            }
            Some(keyring) if stored_keyring.is_older_than(keyring) => {
                UnsealError::Lost(older_keyring_reason())
            }
            Some(keyring) if stored_keyring.has_same_generation_as(keyring) => {
                UnsealError::HoldsAllKeys(reason)
            }
            _ => UnsealError::Sealed(reason),
        };
        let source_provider;
        let provider = match (key, &lock) {
            (Some(key), _) => key,
            (None, _) if self.is_closed() => return Err(self.record_closed(lock.as_ref()).into()),
            // Do not send a forgery to a KMS.
            (None, Some(KeyringLock::Slots(_)))
                if loaded_keyring
                    .is_some_and(|loaded_keyring| !stored_keyring.verify_writer(&loaded_keyring.keyring)) =>
            {
                return Err(UnsealError::Lost(forged_keyring_reason()));
            }
            (None, Some(KeyringLock::Slots(slots))) => {
                let keyring = self
                    .open_slots(stored_keyring, slots)
                    .await
                    .map_err(without_key)?;
                return accept(stored_keyring, loaded_keyring, keyring);
            }
            (None, _) => {
                source_provider = self
                    .source
                    .with_id(stored_keyring.seal_key_id())
                    .map_err(without_key)?;
                &*source_provider
            }
        };
        let keyring = stored_keyring
            .decrypt(provider)
            .await
            .map_err(|reason| match reason {
                // It names the right seal key but does not decrypt, so the writer did not have that key.
                SealedReason::Damaged(_) => UnsealError::Lost(reason),
                other => without_key(other),
            })?;
        accept(stored_keyring, loaded_keyring, keyring)
    }

    /// Decrypts the keyring with any slot whose key this node has.
    async fn open_slots(
        &self,
        stored_keyring: &StoredKeyring,
        slots: &SlotList,
    ) -> Result<Keyring, SealedReason> {
        let failures = tokio::select! {
            outcome = slots::open_any(&*self.source, stored_keyring, slots) => match outcome {
                Ok(keyring) => return Ok(keyring),
                Err(failures) => failures,
            },
            // A KMS that hangs must not make an operator wait.
            () = self.operator_waits.notified() => {
                return Err(SealedReason::SealKey("no seal slot has opened yet".to_owned()));
            }
        };
        let parameters = slots.iter().find_map(|slot| slot.sharing());
        let is_configured = |check: &SlotCheck| check.outcome != CheckOutcome::NotConfigured;
        let reason = match parameters {
            Some(parameters) if !failures.iter().any(is_configured) => SealedReason::AwaitsShares(parameters),
            _ => SealedReason::SealKey(format!(
                "no seal slot opens ({}); the node keeps trying{}",
                SlotCheck::describe_failures(&failures),
                parameters.map_or("", |_| ", and `conclave seal unseal` accepts the recovery keys")
            )),
        };
        if let Some(state) = &self.slot_state {
            state.record(failures, None);
        }
        Err(reason)
    }

    pub(super) fn look_up_keyring(&self) -> Result<KeyringLookup, SealedReason> {
        let read = self.cluster.read("the keyring", KeyringLookup::read);
        read.map_err(unreadable_keyring_reason)
    }
}

/// Checks that a decrypted keyring may replace the one in memory.
fn accept(
    stored_keyring: &StoredKeyring,
    loaded_keyring: Option<&LoadedKeyring>,
    keyring: Keyring,
) -> Result<LoadedKeyring, UnsealError> {
    match loaded_keyring {
        Some(LoadedKeyring {
            keyring: current_keyring,
            ..
        }) if current_keyring.id() == keyring.id() && current_keyring.generation() > keyring.generation() => {
            Err(UnsealError::Lost(older_keyring_reason()))
        }
        // This node may still have a leaked seal key, so decrypting with it does not prove that the keyring
        // is genuine.
        Some(loaded_keyring) if !keyring.derives_from(&loaded_keyring.keyring) => {
            Err(UnsealError::Lost(forged_keyring_reason()))
        }
        _ => Ok(LoadedKeyring {
            keyring: Arc::new(keyring),
            number: stored_keyring.number,
            seal_key_id: stored_keyring.seal_key_id().to_owned(),
            data_key_made_ms: stored_keyring.data_key_made_ms,
            lock: stored_keyring.lock(),
        }),
    }
}

/// The reason of a node that an operator sealed, which says what unseals it.
pub(super) fn closed_reason(lock: Option<&KeyringLock>) -> SealedReason {
    match (lock, lock.and_then(KeyringLock::share_lock)) {
        (Some(KeyringLock::Slots(slots)), _) if slots.automatic().next().is_some() => {
            SealedReason::ClosedUntilRetry
        }
        (_, Some(shares)) => SealedReason::AwaitsShares(shares.key_info().sharing()),
        (_, None) => SealedReason::Closed,
    }
}

fn older_keyring_reason() -> SealedReason {
    SealedReason::Damaged("the stored keyring was replaced with an older one".to_owned())
}

fn forged_keyring_reason() -> SealedReason {
    SealedReason::Damaged("the stored keyring was not written by a node that has the keys".to_owned())
}

pub(super) fn unreadable_keyring_reason(error: io::Error) -> SealedReason {
    SealedReason::Unreadable(error.to_string())
}
