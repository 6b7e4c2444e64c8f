//! The shares that a node has in hand, by what they are for. They are in its memory alone: a restart forgets them, and
//! closing the node does too.

use super::{
    DealtKey, Gathering, Share, ShareError,
    entering::Entering,
    rekeying::{NewKey, Rekey},
};
use crate::{Key, PgpKey};
use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use zeroize::Zeroizing;

/// How long new shares that are in force are there for whoever did not hear the answer.
const HEARD_WITHIN: Duration = Duration::from_secs(600);

/// All that a node has in hand.
#[derive(Default)]
pub struct InHand {
    opening: Mutex<Option<Entering>>,
    proof: Mutex<Option<Proof>>,
    rekey: Mutex<Option<Rekey>>,
}

/// A root token that is to be made once enough shares agree, and what hides it from whoever enters the last one.
#[derive(Clone)]
pub enum NewRootToken {
    /// A one-time password, as long as the token is to be.
    HiddenBy(Zeroizing<String>),
    /// It is encrypted for this key.
    EncryptedFor(Arc<PgpKey>),
}

/// Shares that show that enough of their holders agree.
struct Proof {
    entering: Entering,
    to: NewRootToken,
}

impl InHand {
    /// Forgets all of it but shares that may be in force and that nobody has.
    pub fn forget(&self) {
        *lock(&self.opening) = None;
        *lock(&self.proof) = None;
        lock(&self.rekey).take_if(|rekey| rekey.uncertain().is_none());
    }

    /// How far opening the node is, with shares of this key.
    pub fn opening(&self, key: &DealtKey) -> Gathering {
        let opening = lock(&self.opening);
        let entering = opening.as_ref().filter(|entering| entering.key() == key);
        let gathering = entering.map(Entering::gathering);
        gathering
            .filter(|gathering| gathering.progress > 0)
            .unwrap_or(Gathering {
                nonce: String::new(),
                sharing: key.sharing(),
                progress: 0,
            })
    }

    /// Takes a share to open the node, whose keyring this key opens now. With the last that is needed they are the key.
    pub fn open_with(&self, key: &DealtKey, share: Share, from: IpAddr) -> Result<Option<Key>, ShareError> {
        let mut opening = lock(&self.opening);
        opening.take_if(|entering| entering.key() != key);
        let entering = opening.get_or_insert_with(|| Entering::of(key.clone()));
        entering.enter(share, from)
    }

    /// Forgets what came from an address to open the node.
    pub fn forget_from(&self, from: IpAddr) {
        if let Some(entering) = &mut *lock(&self.opening) {
            entering.forget_from(from);
        }
    }

    /// Begins to gather a proof.
    pub fn begin_proof(&self, key: DealtKey, to: NewRootToken) -> Result<Gathering, ShareError> {
        let mut proof = lock(&self.proof);
        if proof.is_some() {
            return Err(ShareError::AlreadyBegun);
        }
        let entering = Entering::of(key);
        let gathering = entering.gathering();
        *proof = Some(Proof { entering, to });
        Ok(gathering)
    }

    /// How far it is, and to what.
    pub fn proof(&self) -> Option<(Gathering, NewRootToken)> {
        let proof = lock(&self.proof);
        let proof = proof.as_ref()?;
        Some((proof.entering.gathering(), proof.to.clone()))
    }

    /// Takes a share for it. With the last that is needed: of which key they are, and to what.
    pub fn prove_with(
        &self,
        nonce: &str,
        share: Share,
        from: IpAddr,
    ) -> Result<Option<(String, NewRootToken)>, ShareError> {
        let mut proof = lock(&self.proof);
        let Proof { entering, to } = proof.as_mut().ok_or(ShareError::NotBegun)?;
        entering.check_nonce(nonce)?;
        let is_proven = entering.enter(share, from)?.is_some();
        Ok(is_proven.then(|| (entering.key().id().to_owned(), to.clone())))
    }

    /// Ends it.
    pub fn end_proof(&self) {
        *lock(&self.proof) = None;
    }

    /// Another key in place of the present one, if that was begun.
    pub fn rekey(&self) -> MutexGuard<'_, Option<Rekey>> {
        lock(&self.rekey)
    }

    /// If nobody has shares of this key yet: the one before, whose shares people have, and itself.
    pub fn unheard(&self, key: &DealtKey) -> Option<(DealtKey, Arc<NewKey>)> {
        self.rekey().as_ref()?.unheard(key)
    }

    /// The new key of this attempt is in force, and its shares are answered. They are forgotten after a while.
    pub fn answer_rekey(self: &Arc<Self>, nonce: &str) {
        let is_meant = |rekey: &&mut Rekey| rekey.nonce() == nonce;
        if let Some(rekey) = self.rekey().as_mut().filter(is_meant) {
            rekey.answer();
        }
        let (in_hand, nonce) = (Arc::downgrade(self), nonce.to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(HEARD_WITHIN).await;
            if let Some(in_hand) = in_hand.upgrade() {
                in_hand.end_rekey(&nonce);
            }
        });
    }

    /// Forgets this attempt.
    pub fn end_rekey(&self, nonce: &str) {
        self.rekey().take_if(|rekey| rekey.nonce() == nonce);
    }
}

fn lock<T>(held: &Mutex<T>) -> MutexGuard<'_, T> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}
