//! The stages of a rekey, which replaces a Shamir seal key.
//!
//! A threshold of the current shares must be submitted first. With verification, the new shares are returned
//! and take effect only when a threshold of them is submitted back. Without it, they are returned after they
//! have taken effect.
//!
//! **Operators must never be left without valid shares.** If the outcome of the write is unknown, this node
//! retains the new shares, and the old ones still unseal it. If the write succeeded, a lost response can be
//! fetched again for a while. Both cases require a threshold of the old shares again, with the same nonce.

use super::{
    ShamirKeyInfo, ShamirParameters, Share, ShareError, ShareProgress, SplitRequest,
    collector::ShareCollector,
};
use crate::{Delivery, Key};
use std::{mem, net::IpAddr, sync::Arc};

/// A rekey request.
pub struct RekeyRequest {
    /// How to split the new key.
    pub dealing: SplitRequest,
    /// When the new key takes effect.
    pub replacing: RekeyMode,
}

/// When and how a new seal key replaces the current one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RekeyMode {
    /// Immediately, before its shares are returned.
    AtOnce,
    /// After a threshold of its shares has been submitted back.
    OnceVerified,
    /// After verification, and the keyring's keys are replaced too, because the old shares and a copy of the
    /// keyring may have leaked. All other nodes seal until they get the new shares, so verification is
    /// mandatory.
    AfterLeak,
}

/// The status of a rekey.
pub struct RekeyStatus {
    /// Identifies the attempt.
    pub nonce: String,
    /// The new key's number of shares and threshold.
    pub wanted: ShamirParameters,
    /// The number of current shares required.
    pub required: u8,
    /// The number of current shares submitted.
    pub progress: u8,
    /// Whether verification is required.
    pub is_verified: bool,
    /// The verification progress, once the new shares have been returned.
    pub verifying: Option<ShareProgress>,
    /// The fingerprints of the recipients' PGP keys; empty if the shares are returned in plaintext.
    pub fingerprints: Vec<String>,
}

/// The result of submitting a share of the current key.
pub enum RekeyResult {
    /// More shares are needed.
    Progress(RekeyStatus),
    /// The shares of the new key.
    Dealt {
        shares: Arc<Vec<Delivery<Share>>>,
        /// The nonce for verifying the new shares; `None` if they have already taken effect.
        verification_nonce: Option<String>,
    },
}

/// The result of submitting a share of the new key.
pub enum VerificationResult {
    /// More shares are needed.
    Progress(ShareProgress),
    /// The new key has replaced the old one.
    InForce,
}

/// A rekey attempt in progress.
pub(crate) struct Rekey {
    request: RekeyRequest,
    collector: ShareCollector,
    stage: Stage,
    /// How many writes of the verified key have begun and are not known to have failed.
    unresolved_writes: u32,
}

enum Stage {
    /// Collecting shares of the current key.
    Begun,
    /// The new shares were returned, and are being collected for verification.
    Verifying(ShareCollector),
    /// The new key may have been stored, but its shares have not been returned.
    Storing(Arc<NewKey>),
    /// The new key is stored and its shares were returned, but the response may have been lost.
    Answered(Arc<NewKey>),
}

/// A new seal key with its shares.
pub(crate) struct NewKey {
    pub dealt: ShamirKeyInfo,
    pub key: Key,
    shares: Arc<Vec<Delivery<Share>>>,
}

/// What to do after a share of the current key was submitted.
pub(crate) enum RekeyStep {
    /// Return this to the caller.
    Tell(RekeyResult),
    /// Store the new key before responding.
    Store(Arc<NewKey>),
}

impl Rekey {
    /// Starts an attempt with no shares.
    pub(crate) fn new(request: RekeyRequest, current_key: ShamirKeyInfo) -> Self {
        Self {
            request,
            collector: ShareCollector::of(current_key),
            stage: Stage::Begun,
            unresolved_writes: 0,
        }
    }

    /// Returns the status.
    pub(crate) fn standing(&self) -> RekeyStatus {
        let ShareProgress {
            nonce,
            sharing,
            progress,
        } = self.collector.progress();
        RekeyStatus {
            nonce,
            wanted: self.request.dealing.sharing(),
            required: sharing.threshold(),
            progress,
            is_verified: self.request.replacing != RekeyMode::AtOnce,
            verifying: match &self.stage {
                Stage::Verifying(collector) => Some(collector.progress()),
                _ => None,
            },
            fingerprints: self.request.dealing.fingerprints(),
        }
    }

    /// Identifies the attempt.
    pub(crate) fn nonce(&self) -> &str {
        self.collector.nonce()
    }

    /// The id of the key that is to be replaced.
    pub(crate) fn replaces(&self) -> &str {
        self.collector.key().id()
    }

    /// Whether the keyring's keys are replaced too.
    pub(crate) fn is_after_leak(&self) -> bool {
        self.request.replacing == RekeyMode::AfterLeak
    }

    /// The ID of a new key that may have been stored without confirmation. While there is one, the attempt
    /// must not be discarded.
    pub(crate) fn uncertain(&self) -> Option<&str> {
        match &self.stage {
            Stage::Storing(new) => Some(new.dealt.id()),
            Stage::Verifying(new) if self.unresolved_writes > 0 => Some(new.key().id()),
            _ => None,
        }
    }

    /// Records that verification succeeded and the new key is about to be stored.
    pub(crate) fn try_verified(&mut self) {
        self.unresolved_writes = self.unresolved_writes.saturating_add(1);
    }

    /// Records that one such write definitely stored nothing. An earlier one may still be uncertain.
    pub(crate) fn record_not_stored(&mut self) {
        self.unresolved_writes = self.unresolved_writes.saturating_sub(1);
    }

    /// If the shares of `key` were never delivered, returns the previous key, whose shares the operators
    /// have, and the new one.
    pub(crate) fn undelivered(&self, key: &ShamirKeyInfo) -> Option<(ShamirKeyInfo, Arc<NewKey>)> {
        match &self.stage {
            Stage::Storing(new) if new.dealt == *key => Some((self.collector.key().clone(), new.clone())),
            _ => None,
        }
    }

    /// Whether the rekey is complete, and retained only in case the response was lost.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Answered(_))
    }

    /// Records that the new key is stored and its shares are being returned.
    pub(crate) fn answer(&mut self) {
        self.stage = match mem::replace(&mut self.stage, Stage::Begun) {
            Stage::Storing(new) => Stage::Answered(new),
            other => other,
        };
    }

    /// Adds a share of the key that is being, or has just been, replaced.
    pub(crate) fn enter(&mut self, nonce: &str, share: Share, from: IpAddr) -> Result<RekeyStep, ShareError> {
        if let Stage::Verifying(collector) = &self.stage {
            return Err(ShareError::AwaitsVerification {
                nonce: collector.nonce().to_owned(),
            });
        }
        self.collector.check_nonce(nonce)?;
        if self.collector.submit(share, from)?.is_none() {
            return Ok(RekeyStep::Tell(RekeyResult::Progress(self.standing())));
        }
        if let Stage::Storing(new) | Stage::Answered(new) = &self.stage {
            return Ok(RekeyStep::Store(new.clone()));
        }
        let new = NewKey::generate(&self.request.dealing)?;
        if self.request.replacing == RekeyMode::AtOnce {
            let new = Arc::new(new);
            self.stage = Stage::Storing(new.clone());
            return Ok(RekeyStep::Store(new));
        }
        let collector = ShareCollector::of(new.dealt);
        let verification_nonce = Some(collector.nonce().to_owned());
        self.stage = Stage::Verifying(collector);
        Ok(RekeyStep::Tell(RekeyResult::Dealt {
            shares: new.shares,
            verification_nonce,
        }))
    }

    /// Returns the collector of the new shares, during verification.
    pub(crate) fn verifying(&mut self) -> Result<&mut ShareCollector, ShareError> {
        match &mut self.stage {
            Stage::Verifying(collector) => Ok(collector),
            _ => Err(ShareError::NoVerification),
        }
    }
}

impl NewKey {
    fn generate(split_request: &SplitRequest) -> Result<Self, ShareError> {
        let (key_info, key, shares) = split_request.deal()?;
        let shares = Arc::new(shares);
        Ok(Self {
            dealt: key_info,
            key,
            shares,
        })
    }

    /// The response once the key is stored.
    pub(crate) fn to_result(&self) -> RekeyResult {
        RekeyResult::Dealt {
            shares: self.shares.clone(),
            verification_nonce: None,
        }
    }
}
