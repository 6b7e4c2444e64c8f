//! Key rotation and rekey: rewrites the stored keyring with more keys or under a new seal key.

use super::{
    error::SealError,
    key::Key,
    keyring::Keyring,
    loaded_keyring::LoadedKeyring,
    provider::SealProvider,
    reason::SealedReason,
    reencrypt_pass,
    sealer::Sealer,
    shares::{ShamirKeyInfo, ShareLock},
    stored_keyring::{self, KeyringSlot, StoredKeyring},
};
use conclave_cluster::{
    command::{Outcome, StepRejection},
    node::ProposeError,
};
use std::sync::Arc;
use tokio::time::Instant;

/// The seal key for the rewritten keyring.
enum Wrapping<'a> {
    /// The current seal key.
    Kept,
    /// This provider's key.
    By(&'a dyn SealProvider),
    /// A new Shamir seal key, provided that the current key's ID is `replaces`.
    Dealt {
        dealt: &'a ShamirKeyInfo,
        key: &'a Key,
        replaces: &'a str,
    },
}

impl Sealer {
    /// Adds a data key, returns its term, and starts re-encryption in the background.
    pub async fn rotate(&self, deadline: Instant) -> Result<u32, SealError> {
        self.rotate_with(Keyring::with_next_term, deadline).await
    }

    /// Like [`Self::rotate`], and also replaces all other replaceable keys. Call it after a leak, once the
    /// seal key has been replaced.
    pub async fn rotate_after_leak(&self, deadline: Instant) -> Result<u32, SealError> {
        self.rotate_with(Keyring::with_keys_replaced, deadline).await
    }

    async fn rotate_with(
        &self,
        change: impl Fn(&Keyring) -> Keyring,
        deadline: Instant,
    ) -> Result<u32, SealError> {
        let keyring = self.write(deadline, Wrapping::Kept, change).await?;
        self.start_reencryption(&keyring);
        Ok(keyring.key_term())
    }

    /// Wraps the keyring with a new seal key, which this node's source must be able to find by ID from now
    /// on. Other nodes stay unsealed, but need the new key before their next start.
    pub async fn rekey(&self, provider: &dyn SealProvider, deadline: Instant) -> Result<(), SealError> {
        self.write(deadline, Wrapping::By(provider), Keyring::duplicate)
            .await?;
        Ok(())
    }

    /// Wraps the keyring with a new Shamir seal key, provided that the current key's ID is `replaces`. Other
    /// nodes stay unsealed. With `after_leak`, the keyring's keys are replaced too, and other nodes need the
    /// new shares.
    pub(super) async fn rekey_to_shares(
        &self,
        (dealt, key): (&ShamirKeyInfo, &Key),
        replaces: &str,
        after_leak: bool,
        deadline: Instant,
    ) -> Result<(), SealError> {
        self.cluster.read_barrier(deadline).await?;
        if self.is_wrapped_by(dealt, key).await? {
            return Ok(());
        }
        let wrapping = Wrapping::Dealt { dealt, key, replaces };
        let written = if after_leak {
            self.write(deadline, wrapping, Keyring::with_keys_replaced).await
        } else {
            self.write(deadline, wrapping, Keyring::duplicate).await
        };
        match written {
            Ok(keyring) if after_leak => self.start_reencryption(&keyring),
            Ok(_) => {}
            // An earlier attempt that was still in flight has stored this key.
            Err(SealError::KeyReplaced) if self.is_wrapped_by(dealt, key).await? => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether an earlier attempt with an unknown outcome has stored this key. If so, this node loads that
    /// keyring.
    async fn is_wrapped_by(&self, dealt: &ShamirKeyInfo, key: &Key) -> Result<bool, SealError> {
        let KeyringSlot::Keyring(stored) = self.look_up_keyring()?.found else {
            return Ok(false);
        };
        if stored.seal_key_id() != dealt.id() {
            return Ok(false);
        }
        if let Some(Ok(lock)) = stored.share_lock().map(|lock| lock.unlock(key)) {
            self.attempt_unseal(Some(&lock)).await;
        }
        Ok(true)
    }

    fn start_reencryption(&self, keyring: &Keyring) {
        // Mark it unfinished before returning, so that the caller never sees a stale "finished".
        reencrypt_pass::update_progress(self, keyring.key_term(), |progress| progress.finished = false);
        self.reseal_asked.notify_one();
    }

    /// Reads the stored keyring, changes it, and stores it on the precondition that it is unchanged.
    async fn write(
        &self,
        deadline: Instant,
        wrapping: Wrapping<'_>,
        change: impl Fn(&Keyring) -> Keyring,
    ) -> Result<Keyring, SealError> {
        self.keyring()?;
        for _ in 0..Self::WRITE_TRIES {
            self.cluster.read_barrier(deadline).await?;
            let KeyringSlot::Keyring(stored) = self.look_up_keyring()?.found else {
                return Err(SealedReason::KeyringGone.into());
            };
            // Use the keys in memory if they are current, so that a node can rekey even if it has lost the
            // old seal key.
            let mut held = self.loaded_keyring()?;
            if !stored.has_same_generation_as(&held.keyring) {
                held = self
                    .decrypt_stored(&stored, Some(&held), None)
                    .await
                    .map_err(|failure| failure.reason().clone())?;
            }
            let keyring = change(&held.keyring);
            let made;
            let provider = match wrapping {
                Wrapping::By(provider) => provider,
                Wrapping::Kept => {
                    made = self.current_seal_provider(&stored, &held, &keyring)?;
                    &*made
                }
                Wrapping::Dealt { replaces, .. } if stored.seal_key_id() != replaces => {
                    return Err(SealError::KeyReplaced);
                }
                Wrapping::Dealt { dealt, key, .. } => {
                    let lock = ShareLock::new(dealt.clone(), key, &keyring);
                    made = Arc::new(lock.unlock_with_keyring(&keyring)) as Arc<dyn SealProvider>;
                    &*made
                }
            };
            // Rewrapping changes no key, so the data key's creation time is retained.
            let has_same_keys = keyring.is_same_as(&held.keyring);
            let data_key_made_ms = has_same_keys.then_some(held.data_key_made_ms);
            let (occupant, before) = (&stored.occupant, &*held.keyring);
            let command =
                stored_keyring::replace_command(occupant, before, &keyring, data_key_made_ms, provider)
                    .await?;
            let answer = self.cluster.propose(command, deadline).await?;
            match answer.outcome {
                Outcome::Done(_) => {
                    if !self.cluster.wait_applied(answer.index, deadline).await {
                        return Err(ProposeError::OutcomeUnknown.into());
                    }
                    // After a leak rotation, the keys in memory cannot decrypt the new keyring.
                    let is_dealt = matches!(wrapping, Wrapping::Dealt { .. });
                    self.attempt_unseal(is_dealt.then_some(provider)).await;
                    return Ok(keyring);
                }
                Outcome::Refused {
                    refusal: StepRejection::Precondition { .. },
                    ..
                } => {}
                Outcome::Refused { refusal, .. } => return Err(SealError::Damaged(refusal.to_string())),
            }
        }
        Err(SealError::Contended)
    }

    /// Returns the stored keyring's seal key as a provider for `keyring`, which was derived from `held`.
    fn current_seal_provider(
        &self,
        stored: &StoredKeyring,
        held: &LoadedKeyring,
        keyring: &Keyring,
    ) -> Result<Arc<dyn SealProvider>, SealError> {
        // Trust the stored lock only if a holder of the keys wrote it.
        let lock = match stored.share_lock() {
            Some(lock) if stored.verify_writer(&held.keyring) => Some(lock),
            _ => held.lock.clone(),
        };
        match lock {
            None => Ok(self.source.with_id(stored.seal_key_id())?),
            Some(_) if keyring.holders_key() != held.keyring.holders_key() => Err(SealError::NeedsNewShares),
            Some(lock) => Ok(Arc::new(lock.unlock_with_keyring(keyring))),
        }
    }
}
