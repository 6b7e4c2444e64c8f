//! A node's unseal, root token generation and rekey attempts in progress. They exist only in memory, so a
//! restart or sealing the node discards them.

use super::{
    ShamirKeyInfo, Share, ShareError, ShareProgress,
    collector::ShareCollector,
    rekeying::{NewKey, Rekey},
};
use crate::{Key, PgpKey};
use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use zeroize::Zeroizing;

/// How long the new shares can be fetched again after a rekey, in case the response was lost.
const SHARE_RETENTION: Duration = Duration::from_secs(600);

/// The attempts in progress, at most one of each kind.
#[derive(Default)]
pub struct ShareAttempts {
    opening: Mutex<Option<ShareCollector>>,
    proof: Mutex<Option<RootTokenAttempt>>,
    rekey: Mutex<Option<Rekey>>,
}

/// How a generated root token is hidden from the operator who submits the last share.
#[derive(Clone)]
pub enum RootTokenRequest {
    /// With a one-time password of the token's length.
    HiddenBy(Zeroizing<String>),
    /// By encrypting it to this PGP key.
    EncryptedFor(Arc<PgpKey>),
}

/// A root token generation in progress.
struct RootTokenAttempt {
    entering: ShareCollector,
    to: RootTokenRequest,
}

impl ShareAttempts {
    /// Discards all attempts, except a rekey whose new key may have taken effect without confirmation.
    pub fn discard_all(&self) {
        *lock(&self.opening) = None;
        *lock(&self.proof) = None;
        lock(&self.rekey).take_if(|rekey| rekey.uncertain().is_none());
    }

    /// Returns the unseal progress for this key.
    pub fn unseal_progress(&self, key: &ShamirKeyInfo) -> ShareProgress {
        let opening = lock(&self.opening);
        let entering = opening.as_ref().filter(|entering| entering.key() == key);
        let gathering = entering.map(ShareCollector::progress);
        gathering
            .filter(|gathering| gathering.progress > 0)
            .unwrap_or(ShareProgress {
                nonce: String::new(),
                sharing: key.sharing(),
                progress: 0,
            })
    }

    /// Adds an unseal key for `key`, the current seal key. Returns the reconstructed key at the threshold.
    pub fn submit_unseal_share(
        &self,
        key: &ShamirKeyInfo,
        share: Share,
        from: IpAddr,
    ) -> Result<Option<Key>, ShareError> {
        let mut opening = lock(&self.opening);
        opening.take_if(|entering| entering.key() != key);
        let entering = opening.get_or_insert_with(|| ShareCollector::of(key.clone()));
        entering.submit(share, from)
    }

    /// Discards the unseal keys that were submitted from an address.
    pub fn discard_from(&self, from: IpAddr) {
        if let Some(entering) = &mut *lock(&self.opening) {
            entering.discard_from(from);
        }
    }

    /// Starts a root token generation.
    pub fn begin_root_generation(
        &self,
        key: ShamirKeyInfo,
        to: RootTokenRequest,
    ) -> Result<ShareProgress, ShareError> {
        let mut proof = lock(&self.proof);
        if proof.is_some() {
            return Err(ShareError::AlreadyBegun);
        }
        let entering = ShareCollector::of(key);
        let gathering = entering.progress();
        *proof = Some(RootTokenAttempt { entering, to });
        Ok(gathering)
    }

    /// Returns the progress and the request of the root token generation.
    pub fn root_generation(&self) -> Option<(ShareProgress, RootTokenRequest)> {
        let proof = lock(&self.proof);
        let proof = proof.as_ref()?;
        Some((proof.entering.progress(), proof.to.clone()))
    }

    /// Adds a share to the root token generation. At the threshold, returns the seal key's ID and the
    /// request.
    pub fn submit_root_share(
        &self,
        nonce: &str,
        share: Share,
        from: IpAddr,
    ) -> Result<Option<(String, RootTokenRequest)>, ShareError> {
        let mut proof = lock(&self.proof);
        let RootTokenAttempt { entering, to } = proof.as_mut().ok_or(ShareError::NotBegun)?;
        entering.check_nonce(nonce)?;
        let is_proven = entering.submit(share, from)?.is_some();
        Ok(is_proven.then(|| (entering.key().id().to_owned(), to.clone())))
    }

    /// Ends the root token generation.
    pub fn end_root_generation(&self) {
        *lock(&self.proof) = None;
    }

    /// Locks the rekey attempt.
    pub fn rekey(&self) -> MutexGuard<'_, Option<Rekey>> {
        lock(&self.rekey)
    }

    /// If the shares of `key` were never delivered, returns the previous key, whose shares the operators
    /// have, and the new one.
    pub fn undelivered(&self, key: &ShamirKeyInfo) -> Option<(ShamirKeyInfo, Arc<NewKey>)> {
        self.rekey().as_ref()?.undelivered(key)
    }

    /// Marks this rekey as stored and its shares as returned. They are discarded after [`SHARE_RETENTION`].
    pub fn complete_rekey(self: &Arc<Self>, nonce: &str) {
        let is_meant = |rekey: &&mut Rekey| rekey.nonce() == nonce;
        if let Some(rekey) = self.rekey().as_mut().filter(is_meant) {
            rekey.answer();
        }
        let (in_hand, nonce) = (Arc::downgrade(self), nonce.to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(SHARE_RETENTION).await;
            if let Some(in_hand) = in_hand.upgrade() {
                in_hand.end_rekey(&nonce);
            }
        });
    }

    /// Discards the rekey with this nonce.
    pub fn end_rekey(&self, nonce: &str) {
        self.rekey().take_if(|rekey| rekey.nonce() == nonce);
    }
}

fn lock<T>(held: &Mutex<T>) -> MutexGuard<'_, T> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}
