//! The [`Sealer`]'s operations with a Shamir seal: unseal, root token generation and rekey.

use super::{
    error::SealError,
    reason::SealedReason,
    sealer::Sealer,
    shares::{
        Gathering, NewKey, NewRekey, NewRootToken, Rekey, RekeyStep, Rekeyed, Rekeying, ShamirKeyInfo, Share,
        ShareError, ShareLock, Sharing, Verified,
    },
    stored_keyring::{KeyringSlot, StoredKeyring},
};
use std::{net::IpAddr, sync::Arc};
use tokio::time::Instant;

/// The state of a node with a Shamir seal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SharedSeal {
    /// The cluster has not been initialized.
    NotInitialised,
    /// No keyring can be read on this node, usually because it is waiting for the others. The seal status has
    /// the reason.
    Unknown,
    /// Sealed, with the unseal progress.
    Sealed(Gathering),
    /// Unsealed.
    Open(Sharing),
}

impl Sealer {
    /// Returns the state of the Shamir seal, or `None` if this node uses a key file.
    pub fn shared_seal(&self) -> Option<SharedSeal> {
        if !self.source.is_held_by_people() {
            return None;
        }
        let operators_key = |lock: ShareLock| self.operators_key(&lock).0;
        Some(match self.held() {
            Ok(held) => held.lock.map_or(SharedSeal::Unknown, |lock| {
                SharedSeal::Open(lock.dealt().sharing())
            }),
            Err(SealedReason::NotInitialised) => SharedSeal::NotInitialised,
            Err(SealedReason::AwaitsShares(_)) => self.stored_lock().map_or(SharedSeal::Unknown, |lock| {
                SharedSeal::Sealed(self.in_hand.opening(&operators_key(lock)))
            }),
            Err(_) => SharedSeal::Unknown,
        })
    }

    /// Submits an unseal key. It is ignored if the node is already unsealed.
    pub async fn enter_share(&self, share: Share, from: IpAddr) -> Result<SharedSeal, ShareError> {
        let standing = || self.shared_seal().ok_or(ShareError::NotShared);
        if matches!(standing()?, SharedSeal::Open(_)) {
            return standing();
        }
        // Catch up first, or shares of a replaced seal key could unseal this node's stale state.
        self.catch_up().await;
        let mut lock = self.stored_lock()?;
        let (mut dealt, mut undelivered) = self.operators_key(&lock);
        if !dealt.has(&share) {
            // Another node may have replaced the seal key just now.
            let _ = self
                .cluster
                .read_barrier(Instant::now() + Self::QUORUM_TIMEOUT)
                .await;
            lock = self.stored_lock()?;
            (dealt, undelivered) = self.operators_key(&lock);
        }
        let Some(key) = self.in_hand.open_with(&dealt, share, from)? else {
            return standing();
        };
        let lock = match undelivered {
            Some(new) => lock.open(&new.key),
            None => lock.open(&key),
        };
        drop(key);
        let lock = lock.map_err(|_| {
            SealedReason::Damaged("its Shamir lock cannot be decrypted with the unseal keys".to_owned())
        })?;
        self.open_with(&lock).await;
        if matches!(self.keyring(), Err(SealedReason::WrongSealKey { .. })) {
            // The seal key was replaced after the lock was read. If the new shares were never delivered, the
            // old ones still unseal the node.
            let lock = self.stored_lock()?;
            let (former, undelivered) = self.operators_key(&lock);
            let undelivered = undelivered.filter(|_| former == dealt);
            if let Some(lock) = undelivered.and_then(|new| lock.open(&new.key).ok()) {
                self.open_with(&lock).await;
            } else {
                self.unseal().await;
            }
        }
        self.keyring()?;
        standing()
    }

    /// Returns the key whose shares the operators have. Normally that is the key of `lock`. If its shares
    /// were never delivered, it is the previous key, and the new key is returned too.
    fn operators_key(&self, lock: &ShareLock) -> (ShamirKeyInfo, Option<Arc<NewKey>>) {
        match self.in_hand.undelivered(lock.dealt()) {
            Some((former, new)) => (former, Some(new)),
            None => (lock.dealt().clone(), None),
        }
    }

    /// Reads the Shamir lock of the locally stored keyring.
    fn stored_lock(&self) -> Result<ShareLock, ShareError> {
        match self.read_place()?.found {
            KeyringSlot::Keyring(stored) => Ok(lock_of(&stored)?),
            // The keyring may also just not have been replicated here yet.
            KeyringSlot::Nothing => {
                let reason = self.keyring().err();
                Err(reason.unwrap_or(SealedReason::NotInitialised).into())
            }
            KeyringSlot::NoKeyring(_) => Err(SealedReason::KeyringGone.into()),
        }
    }

    /// Discards the unseal keys that were submitted from this address.
    pub fn forget_shares(&self, from: IpAddr) {
        self.in_hand.forget_from(from);
    }

    /// Starts a root token generation, which a threshold of share holders must approve.
    pub async fn begin_proof(&self, to: NewRootToken, deadline: Instant) -> Result<Gathering, ShareError> {
        let present = self.current_shamir_key(deadline).await?;
        self.in_hand.begin_proof(present, to)
    }

    /// Returns the progress of the root token generation, if one was started.
    pub fn proof(&self) -> Option<(Gathering, NewRootToken)> {
        self.in_hand.proof()
    }

    /// Submits a share for the root token generation. Returns the request exactly once, when the threshold is
    /// reached, and `None` before that.
    pub async fn prove_with(
        &self,
        nonce: &str,
        share: Share,
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<NewRootToken>, ShareError> {
        let Some((proven, to)) = self.in_hand.prove_with(nonce, share, from)? else {
            return Ok(None);
        };
        // Shares of a seal key that has since been replaced authorize nothing.
        if self.current_shamir_key(deadline).await?.id() != proven {
            self.in_hand.end_proof();
            return Err(ShareError::KeyReplaced);
        }
        Ok(Some(to))
    }

    /// Ends or cancels the root token generation.
    pub fn end_proof(&self) {
        self.in_hand.end_proof();
    }

    /// Starts a rekey.
    pub async fn begin_rekey(&self, new: NewRekey, deadline: Instant) -> Result<Rekeying, ShareError> {
        let present = self.current_shamir_key(deadline).await?;
        let mut rekey = self.in_hand.rekey();
        if rekey.as_ref().is_some_and(|rekey| !rekey.is_over()) {
            return Err(ShareError::AlreadyBegun);
        }
        Ok(rekey.insert(Rekey::new(new, present)).standing())
    }

    /// Returns the progress of the rekey, if one is in progress.
    pub fn rekeying(&self) -> Option<Rekeying> {
        let rekey = self.in_hand.rekey();
        let rekey = rekey.as_ref().filter(|rekey| !rekey.is_over());
        rekey.map(Rekey::standing)
    }

    /// Submits a share of the current key for a rekey. Returns the new shares when the threshold is reached.
    pub async fn rekey_with(
        &self,
        nonce: &str,
        share: Share,
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Rekeyed, ShareError> {
        let (new, replaces) = {
            let mut rekey = self.in_hand.rekey();
            // A completed rekey is visible only to callers who know its nonce.
            let is_meant = |rekey: &&mut Rekey| !rekey.is_over() || rekey.nonce() == nonce;
            let rekey = rekey.as_mut().filter(is_meant).ok_or(ShareError::NotBegun)?;
            match rekey.enter(nonce, share, from)? {
                RekeyStep::Tell(rekeyed) => return Ok(rekeyed),
                RekeyStep::Store(new) => (new, rekey.replaces().to_owned()),
            }
        };
        let key = (&new.dealt, &new.key);
        let stored = self.rekey_to_shares(key, &replaces, false, deadline).await;
        self.check_replaced(nonce, stored)?;
        self.in_hand.answer_rekey(nonce);
        Ok(new.given_out())
    }

    /// Submits a share of the new key for verification. The new key takes effect when the threshold is
    /// reached.
    pub async fn verify_rekey(
        &self,
        nonce: &str,
        share: Share,
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Verified, ShareError> {
        let (dealt, key, replaces, after_leak, begun) = {
            let mut rekey = self.in_hand.rekey();
            let rekey = rekey.as_mut().ok_or(ShareError::NotBegun)?;
            let (replaces, after_leak) = (rekey.replaces().to_owned(), rekey.is_after_leak());
            let begun = rekey.nonce().to_owned();
            let verifying = rekey.verifying()?;
            verifying.check_nonce(nonce)?;
            let Some(key) = verifying.enter(share, from)? else {
                return Ok(Verified::Progress(verifying.gathering()));
            };
            let dealt = verifying.key().clone();
            rekey.try_verified();
            (dealt, key, replaces, after_leak, begun)
        };
        let stored = self
            .rekey_to_shares((&dealt, &key), &replaces, after_leak, deadline)
            .await;
        self.check_replaced(&begun, stored)?;
        self.in_hand.end_rekey(&begun);
        Ok(Verified::InForce)
    }

    /// Restarts the verification with a new nonce.
    pub fn restart_verification(&self) -> Result<Gathering, ShareError> {
        let mut rekey = self.in_hand.rekey();
        let verifying = rekey.as_mut().ok_or(ShareError::NotBegun)?.verifying()?;
        verifying.restart();
        Ok(verifying.gathering())
    }

    /// Cancels the rekey. Fails if the new key may already have been stored.
    pub async fn cancel_rekey(&self, deadline: Instant) -> Result<(), ShareError> {
        let present = self.current_shamir_key(deadline).await?;
        let mut rekey = self.in_hand.rekey();
        // If another node has installed a third key, this rekey can never take effect.
        let may_count = |rekey: &Rekey| {
            let new = rekey.uncertain();
            new.is_some_and(|new| [new, rekey.replaces()].contains(&present.id()))
        };
        if rekey.as_ref().is_some_and(may_count) {
            return Err(ShareError::Uncertain);
        }
        *rekey = None;
        Ok(())
    }

    /// Ends the rekey if another node replaced the seal key first, because it can then never succeed.
    fn check_replaced(&self, nonce: &str, stored: Result<(), SealError>) -> Result<(), ShareError> {
        stored.map_err(|error| match error {
            SealError::KeyReplaced => {
                self.in_hand.end_rekey(nonce);
                ShareError::KeyReplaced
            }
            error => error.into(),
        })
    }

    /// Returns the cluster's current Shamir seal key, after a read barrier. The node must be unsealed.
    async fn current_shamir_key(&self, deadline: Instant) -> Result<ShamirKeyInfo, ShareError> {
        if !self.source.is_held_by_people() {
            return Err(ShareError::NotShared);
        }
        let keyring = self.keyring()?;
        self.cluster
            .read_barrier(deadline)
            .await
            .map_err(SealError::from)?;
        match self.read_place()?.found {
            KeyringSlot::Keyring(stored) if stored.is_proven_to(&keyring) => {
                Ok(lock_of(&stored)?.dealt().clone())
            }
            // The keyring is lost, and the unseal loop is about to restore it.
            _ => Err(SealError::Contended.into()),
        }
    }
}

fn lock_of(stored: &StoredKeyring) -> Result<ShareLock, SealedReason> {
    let another = || SealedReason::WrongSealKey {
        needed: stored.seal_key_id().to_owned(),
        configured: "a Shamir seal".to_owned(),
    };
    stored.share_lock().ok_or_else(another)
}
