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

/// How long the keys that approve a change of the seal slots are retained.
const APPROVAL_RETENTION: Duration = Duration::from_secs(3600);

/// The attempts in progress, at most one of each kind.
#[derive(Default)]
pub(crate) struct ShareAttempts {
    unseal: Mutex<Option<ShareCollector>>,
    proof: Mutex<Option<RootTokenAttempt>>,
    rekey: Mutex<Option<Rekey>>,
    /// A description of a change of the seal slots, and the keys that approve it.
    approval: Mutex<Option<(String, ShareCollector)>>,
    /// The ID of the last key of which a threshold of shares was entered on this node.
    entered_key_id: Mutex<Option<String>>,
}

/// Whether a threshold of unseal keys has approved a change of the seal slots.
pub(crate) enum Approval {
    Pending(ShareProgress),
    /// Holds the reconstructed key.
    Given(Box<Key>),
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
    collector: ShareCollector,
    to: RootTokenRequest,
}

impl ShareAttempts {
    /// Discards all attempts, except a rekey whose new key may have taken effect without confirmation.
    pub(crate) fn discard_all(&self) {
        *lock(&self.unseal) = None;
        *lock(&self.proof) = None;
        *lock(&self.approval) = None;
        lock(&self.rekey).take_if(|rekey| rekey.uncertain().is_none());
    }

    /// Returns the unseal progress for this key.
    pub(crate) fn unseal_progress(&self, key: &ShamirKeyInfo) -> ShareProgress {
        let attempt = lock(&self.unseal);
        let collector = attempt.as_ref().filter(|collector| collector.key() == key);
        let progress = collector.map(ShareCollector::progress);
        progress
            .filter(|progress| progress.progress > 0)
            .unwrap_or(ShareProgress {
                nonce: String::new(),
                sharing: key.sharing(),
                progress: 0,
            })
    }

    /// Adds an unseal key for `key`, the current seal key. Returns the reconstructed key at the threshold.
    pub(crate) fn submit_unseal_share(
        &self,
        key: &ShamirKeyInfo,
        share: Share,
        from: IpAddr,
    ) -> Result<Option<Key>, ShareError> {
        let mut attempt = lock(&self.unseal);
        attempt.take_if(|collector| collector.key() != key);
        let collector = attempt.get_or_insert_with(|| ShareCollector::of(key.clone()));
        let seal_key = collector.submit(share, from)?;
        Ok(seal_key.inspect(|_| self.record_entered(key)))
    }

    /// Records that a threshold of this key's shares was entered.
    pub(crate) fn record_entered(&self, key: &ShamirKeyInfo) {
        *lock(&self.entered_key_id) = Some(key.id().to_owned());
    }

    /// The ID of the last key of which a threshold of shares was entered.
    pub(crate) fn entered(&self) -> Option<String> {
        lock(&self.entered_key_id).clone()
    }

    /// Discards the unseal keys that were submitted from an address.
    pub(crate) fn discard_from(&self, from: IpAddr) {
        if let Some(collector) = &mut *lock(&self.unseal) {
            collector.discard_from(from);
        }
    }

    /// Starts a root token generation.
    pub(crate) fn begin_root_generation(
        &self,
        key: ShamirKeyInfo,
        to: RootTokenRequest,
    ) -> Result<ShareProgress, ShareError> {
        let mut proof = lock(&self.proof);
        if proof.is_some() {
            return Err(ShareError::AlreadyBegun);
        }
        let collector = ShareCollector::of(key);
        let progress = collector.progress();
        *proof = Some(RootTokenAttempt { collector, to });
        Ok(progress)
    }

    /// Returns the progress and the request of the root token generation.
    pub(crate) fn root_generation(&self) -> Option<(ShareProgress, RootTokenRequest)> {
        let proof = lock(&self.proof);
        let proof = proof.as_ref()?;
        Some((proof.collector.progress(), proof.to.clone()))
    }

    /// Adds a share to the root token generation. At the threshold, returns the seal key's ID and the
    /// request.
    pub(crate) fn submit_root_share(
        &self,
        nonce: &str,
        share: Share,
        from: IpAddr,
    ) -> Result<Option<(String, RootTokenRequest)>, ShareError> {
        let mut proof = lock(&self.proof);
        let RootTokenAttempt { collector, to } = proof.as_mut().ok_or(ShareError::NotBegun)?;
        collector.check_nonce(nonce)?;
        let is_proven = collector.submit(share, from)?.is_some();
        if is_proven {
            self.record_entered(collector.key());
        }
        Ok(is_proven.then(|| (collector.key().id().to_owned(), to.clone())))
    }

    /// Ends the root token generation.
    pub(crate) fn end_root_generation(&self) {
        *lock(&self.proof) = None;
    }

    /// Starts collecting the shares of `key` for a change, in place of any other. They are discarded after
    /// [`APPROVAL_RETENTION`].
    pub(crate) fn begin_approval(self: &Arc<Self>, change: &str, key: ShamirKeyInfo) -> ShareProgress {
        let collector = self.expiring_collector(key);
        let progress = collector.progress();
        *lock(&self.approval) = Some((change.to_owned(), collector));
        progress
    }

    /// The key whose shares are being collected for this change.
    pub(crate) fn key_awaiting_approval(&self, change: &str) -> Option<ShamirKeyInfo> {
        let approval = lock(&self.approval);
        let (_, collector) = approval.as_ref().filter(|(pending, _)| pending == change)?;
        Some(collector.key().clone())
    }

    /// Adds shares of `key` to the approval of a change. Shares count only for the change that they were entered for, and only a
    /// valid share displaces those of another change.
    pub(crate) fn approve(
        self: &Arc<Self>,
        change: &str,
        key: &ShamirKeyInfo,
        shares: Vec<Share>,
        from: IpAddr,
    ) -> Result<Approval, ShareError> {
        if !shares.iter().all(|share| key.contains(share)) {
            return Err(ShareError::WrongShare);
        }
        let mut approval = lock(&self.approval);
        let is_same =
            |(pending, collector): &(String, ShareCollector)| pending == change && collector.key() == key;
        if !approval.as_ref().is_some_and(is_same) {
            if shares.is_empty() {
                return Ok(Approval::Pending(ShareCollector::of(key.clone()).progress()));
            }
            *approval = None;
        }
        let (_, collector) =
            approval.get_or_insert_with(|| (change.to_owned(), self.expiring_collector(key.clone())));
        for share in shares {
            match collector.submit(share, from) {
                Ok(Some(seal_key)) => {
                    self.record_entered(key);
                    return Ok(Approval::Given(Box::new(seal_key)));
                }
                Ok(None) | Err(ShareError::SameShare) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Approval::Pending(collector.progress()))
    }

    fn expiring_collector(self: &Arc<Self>, key: ShamirKeyInfo) -> ShareCollector {
        let collector = ShareCollector::of(key);
        let (attempts, nonce) = (Arc::downgrade(self), collector.nonce().to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(APPROVAL_RETENTION).await;
            if let Some(attempts) = attempts.upgrade() {
                lock(&attempts.approval).take_if(|(_, collector)| collector.nonce() == nonce);
            }
        });
        collector
    }

    /// Locks the rekey attempt.
    pub(crate) fn rekey(&self) -> MutexGuard<'_, Option<Rekey>> {
        lock(&self.rekey)
    }

    /// If the shares of `key` were never delivered, returns the previous key, whose shares the operators
    /// have, and the new one.
    pub(crate) fn undelivered(&self, key: &ShamirKeyInfo) -> Option<(ShamirKeyInfo, Arc<NewKey>)> {
        self.rekey().as_ref()?.undelivered(key)
    }

    /// Marks this rekey as stored and its shares as returned. They are discarded after [`SHARE_RETENTION`].
    pub(crate) fn complete_rekey(self: &Arc<Self>, nonce: &str) {
        let is_meant = |rekey: &&mut Rekey| rekey.nonce() == nonce;
        if let Some(rekey) = self.rekey().as_mut().filter(is_meant) {
            rekey.answer();
        }
        let (attempts, nonce) = (Arc::downgrade(self), nonce.to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(SHARE_RETENTION).await;
            if let Some(attempts) = attempts.upgrade() {
                attempts.end_rekey(&nonce);
            }
        });
    }

    /// Records that a write of the rekey with this nonce definitely stored nothing.
    pub(crate) fn record_rekey_not_stored(&self, nonce: &str) {
        if let Some(rekey) = self.rekey().as_mut().filter(|rekey| rekey.nonce() == nonce) {
            rekey.record_not_stored();
        }
    }

    /// Discards the rekey with this nonce.
    pub(crate) fn end_rekey(&self, nonce: &str) {
        self.rekey().take_if(|rekey| rekey.nonce() == nonce);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
