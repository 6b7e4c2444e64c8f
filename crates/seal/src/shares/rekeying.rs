//! Another seal key in place of the present one. So many of the present shares have to come in first. Where it is to be
//! verified, the new ones are given out and have to come back before they count; else they are given out once they do.
//!
//! **Nobody is to be left without shares that are in force.** Where no majority says whether the new ones are, this node keeps
//! them, and opens with the former ones if it was closed. Where they are, whoever did not hear the answer has a while to get it
//! once more. Either way enough of the former shares have to come in again, with the same nonce.

use super::{Dealing, DealtKey, Gathering, Share, ShareError, Sharing, entering::Entering};
use crate::{Given, Key};
use std::{mem, net::IpAddr, sync::Arc};

/// What somebody wants in place of the present seal key.
pub struct NewRekey {
    /// How the new key is to be dealt.
    pub dealing: Dealing,
    /// When it counts, and for what.
    pub replacing: Replacing,
}

/// How a new seal key takes the place of the present one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replacing {
    /// At once, before anybody has its shares.
    AtOnce,
    /// Once enough of its shares came back.
    OnceVerified,
    /// The same, and the keys behind are replaced as well: the present shares may be known to others, and a copy of the keyring
    /// too. Every other node closes until the new shares open it, so that people must have these first.
    AfterLeak,
}

/// How far a node is with it.
pub struct Rekeying {
    /// Names this attempt.
    pub nonce: String,
    /// How the new key is to be dealt.
    pub wanted: Sharing,
    /// Shares of the present key that are needed.
    pub required: u8,
    /// Those that came in.
    pub progress: u8,
    /// Whether the new ones have to come back.
    pub is_verified: bool,
    /// How many did, once they were given out.
    pub verifying: Option<Gathering>,
    /// Of the PGP keys that the new shares are encrypted for; none: they are given out in clear.
    pub fingerprints: Vec<String>,
}

/// What entering a share of the present key came to.
pub enum Rekeyed {
    /// More are needed.
    Progress(Rekeying),
    /// The shares of the new key.
    Dealt {
        shares: Arc<Vec<Given<Share>>>,
        /// By which they have to come back; `None`: they are in force.
        verification_nonce: Option<String>,
    },
}

/// What entering a share of the new key came to.
pub enum Verified {
    /// More are needed.
    Progress(Gathering),
    /// The new key has taken the place of the other one.
    InForce,
}

/// What a node has in hand of it.
pub struct Rekey {
    wanted: NewRekey,
    present: Entering,
    stage: Stage,
    /// Whether enough verified shares came back once, so that their key may be in force.
    is_tried: bool,
}

enum Stage {
    /// The present shares come in.
    Begun,
    /// The new ones were given out, and come back.
    Verifying(Entering),
    /// The new key may be in force, and nobody has its shares.
    Storing(Arc<NewKey>),
    /// It is in force, and its shares were answered. Perhaps nobody heard that.
    Answered(Arc<NewKey>),
}

/// A key that is to take the place of another.
pub struct NewKey {
    pub dealt: DealtKey,
    pub key: Key,
    shares: Arc<Vec<Given<Share>>>,
}

/// What follows from the last share of the present key.
pub enum Next {
    /// Its caller is told.
    Tell(Rekeyed),
    /// It has to be put in force first.
    Store(Arc<NewKey>),
}

impl Rekey {
    /// Begins with none of the present key's shares.
    pub fn new(wanted: NewRekey, present: DealtKey) -> Self {
        Self {
            wanted,
            present: Entering::of(present),
            stage: Stage::Begun,
            is_tried: false,
        }
    }

    /// How far it is.
    pub fn standing(&self) -> Rekeying {
        let Gathering {
            nonce,
            sharing,
            progress,
        } = self.present.gathering();
        Rekeying {
            nonce,
            wanted: self.wanted.dealing.sharing(),
            required: sharing.threshold(),
            progress,
            is_verified: self.wanted.replacing != Replacing::AtOnce,
            verifying: match &self.stage {
                Stage::Verifying(entering) => Some(entering.gathering()),
                _ => None,
            },
            fingerprints: self.wanted.dealing.fingerprints(),
        }
    }

    /// Names this attempt.
    pub fn nonce(&self) -> &str {
        self.present.nonce()
    }

    /// The id of the key that is to be replaced.
    pub fn replaces(&self) -> &str {
        self.present.key().id()
    }

    /// Whether the keys behind are to be replaced too.
    pub fn is_after_leak(&self) -> bool {
        self.wanted.replacing == Replacing::AfterLeak
    }

    /// The id of a key that may be in force, without anybody having heard so. Nobody may forget it.
    pub fn uncertain(&self) -> Option<&str> {
        match &self.stage {
            Stage::Storing(new) => Some(new.dealt.id()),
            Stage::Verifying(new) if self.is_tried => Some(new.key().id()),
            _ => None,
        }
    }

    /// Enough verified shares came back, and their key is put in force.
    pub fn try_verified(&mut self) {
        self.is_tried = true;
    }

    /// If nobody has shares of this key: the one before, whose shares people have, and itself.
    pub fn unheard(&self, key: &DealtKey) -> Option<(DealtKey, Arc<NewKey>)> {
        match &self.stage {
            Stage::Storing(new) if new.dealt == *key => Some((self.present.key().clone(), new.clone())),
            _ => None,
        }
    }

    /// Whether it was done, and is there only for whoever did not hear the answer.
    pub fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Answered(_))
    }

    /// Its shares are in force, and are answered now.
    pub fn answer(&mut self) {
        self.stage = match mem::replace(&mut self.stage, Stage::Begun) {
            Stage::Storing(new) => Stage::Answered(new),
            other => other,
        };
    }

    /// Takes a share of the present key, or of the former one where the new one is in force.
    pub fn enter(&mut self, nonce: &str, share: Share, from: IpAddr) -> Result<Next, ShareError> {
        if let Stage::Verifying(verifying) = &self.stage {
            return Err(ShareError::AwaitsVerification {
                nonce: verifying.nonce().to_owned(),
            });
        }
        self.present.check_nonce(nonce)?;
        if self.present.enter(share, from)?.is_none() {
            return Ok(Next::Tell(Rekeyed::Progress(self.standing())));
        }
        if let Stage::Storing(new) | Stage::Answered(new) = &self.stage {
            return Ok(Next::Store(new.clone()));
        }
        let new = NewKey::deal(&self.wanted.dealing)?;
        if self.wanted.replacing == Replacing::AtOnce {
            let new = Arc::new(new);
            self.stage = Stage::Storing(new.clone());
            return Ok(Next::Store(new));
        }
        let verifying = Entering::of(new.dealt);
        let verification_nonce = Some(verifying.nonce().to_owned());
        self.stage = Stage::Verifying(verifying);
        Ok(Next::Tell(Rekeyed::Dealt {
            shares: new.shares,
            verification_nonce,
        }))
    }

    /// The shares that come back.
    pub fn verifying(&mut self) -> Result<&mut Entering, ShareError> {
        match &mut self.stage {
            Stage::Verifying(entering) => Ok(entering),
            _ => Err(ShareError::NoVerification),
        }
    }
}

impl NewKey {
    fn deal(dealing: &Dealing) -> Result<Self, ShareError> {
        let (dealt, key, shares) = dealing.deal()?;
        let shares = Arc::new(shares);
        Ok(Self { dealt, key, shares })
    }

    /// The answer once it is in force.
    pub fn given_out(&self) -> Rekeyed {
        Rekeyed::Dealt {
            shares: self.shares.clone(),
            verification_nonce: None,
        }
    }
}
