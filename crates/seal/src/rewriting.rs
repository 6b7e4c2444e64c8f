//! Writing the keyring anew: with more keys, or under another seal key.

use super::{
    error::SealError,
    held::Held,
    key::Key,
    keyring::Keyring,
    provider::SealProvider,
    reason::SealedReason,
    reseal_pass,
    sealer::Sealer,
    shares::{DealtKey, ShareLock},
    stored_keyring::{self, Found, StoredKeyring},
};
use conclave_cluster::{
    command::{Outcome, Refusal},
    node::ProposeError,
};
use std::sync::Arc;
use tokio::time::Instant;

/// What the keyring is to be wrapped under.
enum Wrapping<'a> {
    /// The seal key that it is wrapped under.
    Kept,
    /// That of this provider.
    By(&'a dyn SealProvider),
    /// One that was dealt in shares, in place of the one with this id and no other.
    Dealt {
        dealt: &'a DealtKey,
        key: &'a Key,
        replaces: &'a str,
    },
}

impl Sealer {
    /// Adds a data key term, returns it, and begins to re-seal in the background.
    pub async fn rotate(&self, deadline: Instant) -> Result<u32, SealError> {
        self.rotate_with(Keyring::with_next_term, deadline).await
    }

    /// As [`Self::rotate`], and replaces the other keys too that can be: after those leaked, and once another seal key
    /// wraps them.
    pub async fn rotate_after_leak(&self, deadline: Instant) -> Result<u32, SealError> {
        self.rotate_with(Keyring::with_keys_replaced, deadline).await
    }

    async fn rotate_with(
        &self,
        change: impl Fn(&Keyring) -> Keyring,
        deadline: Instant,
    ) -> Result<u32, SealError> {
        let keyring = self.write(deadline, Wrapping::Kept, change).await?;
        self.reseal_under(&keyring);
        Ok(keyring.key_term())
    }

    /// Wraps the keyring under another seal key, which this node's source has to give by its id from
    /// now on. Other nodes stay unsealed, but need the new key before their next start.
    pub async fn rekey(&self, provider: &dyn SealProvider, deadline: Instant) -> Result<(), SealError> {
        self.write(deadline, Wrapping::By(provider), Keyring::duplicate)
            .await?;
        Ok(())
    }

    /// Wraps the keyring under a seal key that was dealt in shares, in place of the one that has the id `replaces`. Other nodes
    /// follow, unless it is `after_leak`: then the keys behind are replaced as well, and only the new shares open them.
    pub(super) async fn rekey_to_shares(
        &self,
        (dealt, key): (&DealtKey, &Key),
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
            Ok(keyring) if after_leak => self.reseal_under(&keyring),
            Ok(_) => {}
            // By an earlier try, which was still on its way.
            Err(SealError::KeyReplaced) if self.is_wrapped_by(dealt, key).await? => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether an earlier try put this key in force, of which no majority said so in time. Then this node follows.
    async fn is_wrapped_by(&self, dealt: &DealtKey, key: &Key) -> Result<bool, SealError> {
        let Found::Keyring(stored) = self.read_place()?.found else {
            return Ok(false);
        };
        if stored.seal_key_id() != dealt.id() {
            return Ok(false);
        }
        if let Some(Ok(lock)) = stored.share_lock().map(|lock| lock.open(key)) {
            self.unseal_by(Some(&lock)).await;
        }
        Ok(true)
    }

    fn reseal_under(&self, keyring: &Keyring) {
        // Whoever looks from now on sees that it is not finished.
        reseal_pass::progress(self, keyring.key_term(), |progress| progress.finished = false);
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
            let Found::Keyring(stored) = self.read_place()?.found else {
                return Err(SealedReason::KeyringGone.into());
            };
            // Keys that are held need not be opened: so that a node may wrap them anew which has no
            // longer the key that they are wrapped under.
            let mut held = self.held()?;
            if !stored.holds_the_keys_of(&held.keyring) {
                held = self
                    .open(&stored, Some(&held), None)
                    .await
                    .map_err(|failure| failure.reason().clone())?;
            }
            let keyring = change(&held.keyring);
            let made;
            let provider = match wrapping {
                Wrapping::By(provider) => provider,
                Wrapping::Kept => {
                    made = self.present_wrapping(&stored, &held, &keyring)?;
                    &*made
                }
                Wrapping::Dealt { replaces, .. } if stored.seal_key_id() != replaces => {
                    return Err(SealError::KeyReplaced);
                }
                Wrapping::Dealt { dealt, key, .. } => {
                    let lock = ShareLock::new(dealt.clone(), key, &keyring);
                    made = Arc::new(lock.held_with(&keyring)) as Arc<dyn SealProvider>;
                    &*made
                }
            };
            // Another wrapping leaves the keys, and so when they were made.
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
                    // After a leak the keys that this node has open no more of them.
                    let is_dealt = matches!(wrapping, Wrapping::Dealt { .. });
                    self.unseal_by(is_dealt.then_some(provider)).await;
                    return Ok(keyring);
                }
                Outcome::Refused {
                    refusal: Refusal::Precondition { .. },
                    ..
                } => {}
                Outcome::Refused { refusal, .. } => return Err(SealError::Damaged(refusal.to_string())),
            }
        }
        Err(SealError::Contended)
    }

    /// What wraps `keyring`, which was made of the one that is held, as the stored one is wrapped.
    fn present_wrapping(
        &self,
        stored: &StoredKeyring,
        held: &Held,
        keyring: &Keyring,
    ) -> Result<Arc<dyn SealProvider>, SealError> {
        // How shares open it is taken from somebody who holds the keys.
        let lock = match stored.share_lock() {
            Some(lock) if stored.is_proven_to(&held.keyring) => Some(lock),
            _ => held.lock.clone(),
        };
        match lock {
            None => Ok(self.source.with_id(stored.seal_key_id())?),
            Some(_) if keyring.holders_key() != held.keyring.holders_key() => Err(SealError::NeedsNewShares),
            Some(lock) => Ok(Arc::new(lock.held_with(keyring))),
        }
    }
}
