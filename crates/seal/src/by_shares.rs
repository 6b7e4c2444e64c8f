//! What people do to a node with their shares: open it, show that enough of them agree to something, and replace the seal key.

use super::{
    error::SealError,
    reason::SealedReason,
    sealer::Sealer,
    shares::{
        DealtKey, Gathering, NewKey, NewRekey, NewRootToken, Next, Rekey, Rekeyed, Rekeying, Share,
        ShareError, ShareLock, Sharing, Verified,
    },
    stored_keyring::{Found, StoredKeyring},
};
use std::{net::IpAddr, sync::Arc};
use tokio::time::Instant;

/// How a node stands that shares open.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SharedSeal {
    /// Nobody initialised the cluster yet.
    NotInitialised,
    /// No keyring can be read here. The seal's status says why: most often this node waits for the others.
    Unknown,
    /// It is sealed, and so many shares came in.
    Sealed(Gathering),
    /// It has its keys.
    Open(Sharing),
}

impl Sealer {
    /// How it stands with the shares; `None`: a key file opens this node.
    pub fn shared_seal(&self) -> Option<SharedSeal> {
        if !self.source.is_held_by_people() {
            return None;
        }
        let in_hands = |lock: ShareLock| self.in_hands(&lock).0;
        Some(match self.held() {
            Ok(held) => held.lock.map_or(SharedSeal::Unknown, |lock| {
                SharedSeal::Open(lock.dealt().sharing())
            }),
            Err(SealedReason::NotInitialised) => SharedSeal::NotInitialised,
            Err(SealedReason::AwaitsShares(_)) => self.stored_lock().map_or(SharedSeal::Unknown, |lock| {
                SharedSeal::Sealed(self.in_hand.opening(&in_hands(lock)))
            }),
            Err(_) => SharedSeal::Unknown,
        })
    }

    /// Takes a share to open this node. Where it is open the share is not looked at.
    pub async fn enter_share(&self, share: Share, from: IpAddr) -> Result<SharedSeal, ShareError> {
        let standing = || self.shared_seal().ok_or(ShareError::NotShared);
        if matches!(standing()?, SharedSeal::Open(_)) {
            return standing();
        }
        // Else shares of a key that was replaced might open what this node had before it was away.
        self.catch_up().await;
        let mut lock = self.stored_lock()?;
        let (mut dealt, mut unheard) = self.in_hands(&lock);
        if !dealt.has(&share) {
            // Another node may have replaced the seal key just now.
            let _ = self.cluster.read_barrier(Instant::now() + Self::PATIENCE).await;
            lock = self.stored_lock()?;
            (dealt, unheard) = self.in_hands(&lock);
        }
        let Some(key) = self.in_hand.open_with(&dealt, share, from)? else {
            return standing();
        };
        let lock = match unheard {
            Some(new) => lock.open(&new.key),
            None => lock.open(&key),
        };
        drop(key);
        let lock = lock.map_err(|_| {
            SealedReason::Damaged("what stands beside the stored keyring does not open".to_owned())
        })?;
        self.open_with(&lock).await;
        if matches!(self.keyring(), Err(SealedReason::WrongSealKey { .. })) {
            // Replaced since the lock was read. Where nobody has the new shares, these open it all the same.
            let lock = self.stored_lock()?;
            let (former, unheard) = self.in_hands(&lock);
            let unheard = unheard.filter(|_| former == dealt);
            if let Some(lock) = unheard.and_then(|new| lock.open(&new.key).ok()) {
                self.open_with(&lock).await;
            } else {
                self.unseal().await;
            }
        }
        self.keyring()?;
        standing()
    }

    /// The key whose shares people have who are to open what is stored: the one that wraps it or, where nobody has heard its
    /// shares yet, the one before. Then this node knows the other one.
    fn in_hands(&self, lock: &ShareLock) -> (DealtKey, Option<Arc<NewKey>>) {
        match self.in_hand.unheard(lock.dealt()) {
            Some((former, new)) => (former, Some(new)),
            None => (lock.dealt().clone(), None),
        }
    }

    /// How shares open what is stored here.
    fn stored_lock(&self) -> Result<ShareLock, ShareError> {
        match self.read_place()?.found {
            Found::Keyring(stored) => Ok(lock_of(&stored)?),
            // Or what is stored did not come here yet.
            Found::Nothing => {
                let reason = self.keyring().err();
                Err(reason.unwrap_or(SealedReason::NotInitialised).into())
            }
            Found::NoKeyring(_) => Err(SealedReason::KeyringGone.into()),
        }
    }

    /// Forgets the shares that came from this address to open the node.
    pub fn forget_shares(&self, from: IpAddr) {
        self.in_hand.forget_from(from);
    }

    /// Begins to gather shares that show that enough of their holders agree to this.
    pub async fn begin_proof(&self, to: NewRootToken, deadline: Instant) -> Result<Gathering, ShareError> {
        let present = self.present_key(deadline).await?;
        self.in_hand.begin_proof(present, to)
    }

    /// How far that is, if it was begun.
    pub fn proof(&self) -> Option<(Gathering, NewRootToken)> {
        self.in_hand.proof()
    }

    /// Takes a share for it, and says for what enough came in. That counts once. `None`: more are needed.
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
        // Whoever held a share of a replaced key has no say any more.
        if self.present_key(deadline).await?.id() != proven {
            self.in_hand.end_proof();
            return Err(ShareError::KeyReplaced);
        }
        Ok(Some(to))
    }

    /// Ends it.
    pub fn end_proof(&self) {
        self.in_hand.end_proof();
    }

    /// Begins to replace the seal key.
    pub async fn begin_rekey(&self, new: NewRekey, deadline: Instant) -> Result<Rekeying, ShareError> {
        let present = self.present_key(deadline).await?;
        let mut rekey = self.in_hand.rekey();
        if rekey.as_ref().is_some_and(|rekey| !rekey.is_over()) {
            return Err(ShareError::AlreadyBegun);
        }
        Ok(rekey.insert(Rekey::new(new, present)).standing())
    }

    /// How far that is, if it was begun and is not over.
    pub fn rekeying(&self) -> Option<Rekeying> {
        let rekey = self.in_hand.rekey();
        let rekey = rekey.as_ref().filter(|rekey| !rekey.is_over());
        rekey.map(Rekey::standing)
    }

    /// Takes a share of the present key to replace it. With the last that is needed it answers the new shares.
    pub async fn rekey_with(
        &self,
        nonce: &str,
        share: Share,
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Rekeyed, ShareError> {
        let (new, replaces) = {
            let mut rekey = self.in_hand.rekey();
            // Of one that is over only those hear who were there.
            let is_meant = |rekey: &&mut Rekey| !rekey.is_over() || rekey.nonce() == nonce;
            let rekey = rekey.as_mut().filter(is_meant).ok_or(ShareError::NotBegun)?;
            match rekey.enter(nonce, share, from)? {
                Next::Tell(rekeyed) => return Ok(rekeyed),
                Next::Store(new) => (new, rekey.replaces().to_owned()),
            }
        };
        let key = (&new.dealt, &new.key);
        let stored = self.rekey_to_shares(key, &replaces, false, deadline).await;
        self.check_replaced(nonce, stored)?;
        self.in_hand.answer_rekey(nonce);
        Ok(new.given_out())
    }

    /// Takes a share of the new key, which counts once enough of them came back.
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

    /// Has the new shares come back from the first on, under another nonce.
    pub fn restart_verification(&self) -> Result<Gathering, ShareError> {
        let mut rekey = self.in_hand.rekey();
        let verifying = rekey.as_mut().ok_or(ShareError::NotBegun)?.verifying()?;
        verifying.restart();
        Ok(verifying.gathering())
    }

    /// Leaves the seal key as it is.
    pub async fn cancel_rekey(&self, deadline: Instant) -> Result<(), ShareError> {
        let present = self.present_key(deadline).await?;
        let mut rekey = self.in_hand.rekey();
        // Where another node replaced the key meanwhile the new one never will be in force.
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

    /// What was begun can never be done where another node replaced the key.
    fn check_replaced(&self, nonce: &str, stored: Result<(), SealError>) -> Result<(), ShareError> {
        stored.map_err(|error| match error {
            SealError::KeyReplaced => {
                self.in_hand.end_rekey(nonce);
                ShareError::KeyReplaced
            }
            error => error.into(),
        })
    }

    /// The key whose shares open the cluster now, on a node that is open.
    async fn present_key(&self, deadline: Instant) -> Result<DealtKey, ShareError> {
        if !self.source.is_held_by_people() {
            return Err(ShareError::NotShared);
        }
        let keyring = self.keyring()?;
        self.cluster
            .read_barrier(deadline)
            .await
            .map_err(SealError::from)?;
        match self.read_place()?.found {
            Found::Keyring(stored) if stored.is_proven_to(&keyring) => Ok(lock_of(&stored)?.dealt().clone()),
            // It is put back in a moment.
            _ => Err(SealError::Contended.into()),
        }
    }
}

fn lock_of(stored: &StoredKeyring) -> Result<ShareLock, SealedReason> {
    let another = || SealedReason::WrongSealKey {
        needed: stored.seal_key_id().to_owned(),
        configured: "held in shares".to_owned(),
    };
    stored.share_lock().ok_or_else(another)
}
