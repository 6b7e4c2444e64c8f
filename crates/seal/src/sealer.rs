//! Holds this node's keys, or says why it has none.
//!
//! A node seals nothing before it read the committed keyring, and uses no other. Which keyring that
//! is, the cluster decides: several nodes may propose the first one, on the precondition that none
//! exists, and all of them open the one that was stored ([`super::first_keyring`]). Once there was one, no node ever makes
//! another; those that hold it keep it if it disappears, and put it back ([`super::keep`]).
//!
//! Whoever closes a node by hand finds it closed: neither a reload nor a write of the keyring opens it.

use super::{
    attempt::{Attempted, Standing},
    forgetting::{self, KeepsOpened},
    held::Held,
    keep,
    keyring::Keyring,
    provider::{SealProvider, SealSource},
    reason::SealedReason,
    reseal,
    shares::InHand,
    stored_keyring::Found,
};
use conclave_cluster::node::Cluster;
use conclave_jobs::JobOwner;
use conclave_raft::node::Role;
use futures::future::BoxFuture;
use std::{
    sync::{
        Arc, Mutex, RwLock, RwLockReadGuard, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

const LOG_TARGET: &str = "conclave::seal::sealer";

/// How a node gets its keys.
#[derive(Clone)]
pub struct SealOptions {
    /// Where the seal key is found.
    pub source: Arc<dyn SealSource>,
    /// How fast a rotation re-seals, in bytes per second. Default 4 MiB.
    pub reseal_bytes_per_s: u64,
}

/// How this node's seal stands. Holds no key material.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SealStatus {
    /// Why the node has no keys; `None`: it has them. Only where that is not [awaited](SealedReason::is_awaited) is it
    /// sealed.
    pub sealed: Option<SealedReason>,
    /// The id of the seal key that the stored keyring needs, once read.
    pub seal_key_id: Option<String>,
    /// The keyring's id, in hex.
    pub keyring_id: Option<String>,
    /// The data keys' present term.
    pub key_term: Option<u32>,
    /// Re-sealing after a rotation, as far as this node does it.
    pub reseal: Option<ResealProgress>,
    /// Something that will keep this node from unsealing at its next start, or that the stored keyring
    /// is gone.
    pub warning: Option<String>,
}

/// How far re-sealing is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ResealProgress {
    /// The term that everything is sealed under afterwards.
    pub key_term: u32,
    /// Secrets looked at in this pass.
    pub secrets_seen: u64,
    /// Sealed parts that this node replaced.
    pub parts_resealed: u64,
    /// Whether a pass found nothing under an older term. What was on its way meanwhile is looked for
    /// once more, about a minute later.
    pub finished: bool,
}

/// Holds this node's keys.
pub struct Sealer {
    pub(super) cluster: Cluster,
    pub(super) reseal_bytes_per_s: u64,
    pub(super) source: Arc<dyn SealSource>,
    keys: RwLock<Result<Held, SealedReason>>,
    pub(super) status: watch::Sender<SealStatus>,
    pub(super) retry: Arc<Notify>,
    /// Notified when this node was asked to re-seal.
    pub(super) reseal_asked: Arc<Notify>,
    /// One attempt to unseal at a time.
    attempt: tokio::sync::Mutex<()>,
    /// Whether this node has applied all that was committed when it started.
    pub(super) has_caught_up: AtomicBool,
    /// Whether somebody closed the node, which a key file, or what was under way with shares, would open again at once.
    is_closed: AtomicBool,
    /// Shares that were entered here.
    pub(super) in_hand: Arc<InHand>,
    /// Who keeps in memory what the keys opened.
    pub(super) keepers: Mutex<Vec<Weak<dyn KeepsOpened>>>,
}

impl JobOwner for Sealer {
    fn is_unsealed(&self) -> bool {
        self.keyring().is_ok()
    }

    fn is_leader(&self) -> bool {
        self.cluster.status().borrow().raft.role == Role::Leader
    }
}

impl Sealer {
    /// How long a node waits for a majority.
    pub(super) const PATIENCE: Duration = Duration::from_secs(5);
    /// How often a write of the keyring is tried again when another node was faster.
    pub(super) const WRITE_TRIES: usize = 8;

    /// Starts sealed and unseals in the background as soon as the seal key and the keyring allow.
    /// The background work ends when the last handle is dropped.
    pub fn start(cluster: Cluster, options: SealOptions) -> Arc<Self> {
        let status = SealStatus {
            sealed: Some(SealedReason::Starting),
            seal_key_id: None,
            keyring_id: None,
            key_term: None,
            reseal: None,
            warning: None,
        };
        let changes = cluster.changes();
        let sealer = Arc::new(Self {
            cluster,
            reseal_bytes_per_s: options.reseal_bytes_per_s,
            source: options.source,
            keys: RwLock::new(Err(SealedReason::Starting)),
            status: watch::Sender::new(status),
            retry: Arc::default(),
            reseal_asked: Arc::default(),
            attempt: tokio::sync::Mutex::new(()),
            has_caught_up: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            in_hand: Arc::default(),
            keepers: Mutex::default(),
        });
        tokio::spawn(keep::keep_unsealed(Arc::downgrade(&sealer), changes));
        tokio::spawn(reseal::run(Arc::downgrade(&sealer)));
        tokio::spawn(forgetting::run(Arc::downgrade(&sealer)));
        sealer
    }

    /// The keys, or why there are none.
    pub fn keyring(&self) -> Result<Arc<Keyring>, SealedReason> {
        match &*self.keys() {
            Ok(held) => Ok(held.keyring.clone()),
            Err(reason) => Err(reason.clone()),
        }
    }

    /// The keys, once this node has them: until the deadline it waits for what the cluster stores, which a node that has
    /// just started may not have yet, and never for a seal key.
    pub async fn keyring_by(&self, deadline: Instant) -> Result<Arc<Keyring>, SealedReason> {
        let is_awaited = |status: &SealStatus| status.sealed.as_ref().is_some_and(SealedReason::is_awaited);
        let mut status = self.status();
        let settled = status.wait_for(|status| !is_awaited(status));
        // Where the time is up, the reason says what was waited for.
        let _ = timeout_at(deadline, settled).await.is_ok();
        self.keyring()
    }

    /// The same, with where they come from.
    pub(super) fn held(&self) -> Result<Held, SealedReason> {
        self.keys().clone()
    }

    fn keys(&self) -> RwLockReadGuard<'_, Result<Held, SealedReason>> {
        self.keys.read().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// The keys that were committed up to `index`. For ciphertext under a term that is not known here
    /// yet: the keyring that has it was committed before.
    pub async fn keyring_as_of(&self, index: u64, deadline: Instant) -> Result<Arc<Keyring>, SealedReason> {
        if self.cluster.wait_applied(index, deadline).await {
            self.unseal().await;
        }
        self.keyring()
    }

    /// State time in milliseconds when the newest data key was made. Also a sealed node knows it.
    pub fn data_key_made_ms(&self) -> Option<u64> {
        match self.read_place().ok()?.found {
            Found::Keyring(stored) => Some(stored.data_key_made_ms),
            Found::Nothing | Found::NoKeyring(_) => None,
        }
    }

    /// How it stands, and a notice of each change.
    pub fn status(&self) -> watch::Receiver<SealStatus> {
        self.status.subscribe()
    }

    /// Asks for the seal key again and tries to unseal (SIGHUP). Returns at once; the outcome shows in
    /// [`Self::status`]. A node that is unsealed stays so, and one that was closed too.
    pub fn retry(&self) {
        self.retry.notify_one();
    }

    /// Tries to unseal, also a node that was closed, and waits for the outcome.
    pub async fn retry_and_wait(&self, deadline: Instant) -> Result<(), SealedReason> {
        self.is_closed.store(false, Ordering::Release);
        let _ = timeout_at(deadline, self.unseal()).await;
        // What hindered it, if anything did, is tried again in the background.
        self.retry.notify_one();
        self.keyring().map(drop)
    }

    /// Drops the keys, and all shares that were entered here. Nothing opens the node again by itself: its shares do, or with
    /// a key file [`Self::retry_and_wait`].
    pub async fn close(&self) {
        let _one_at_a_time = self.attempt.lock().await;
        self.in_hand.forget();
        self.is_closed.store(true, Ordering::Release);
        let reason = if self.source.is_held_by_people() {
            let held = self.held().ok();
            held.and_then(|held| self.source.with_id(&held.seal_key_id).err())
        } else {
            Some(SealedReason::Closed)
        };
        if let Some(reason) = reason {
            self.take_up(Err(reason), None);
        }
        // Other shares may be needed by now.
        self.retry.notify_one();
    }

    /// Opens the node with a key that came together from shares, also one that was closed.
    pub(super) async fn open_with(&self, key: &dyn SealProvider) {
        self.is_closed.store(false, Ordering::Release);
        self.unseal_by(Some(key)).await;
    }

    /// One attempt to hold the committed keyring.
    ///
    /// Boxed, so that its body is compiled once and not into each operation that may wait for a key.
    #[inline(never)]
    pub(super) fn unseal(&self) -> BoxFuture<'_, Standing> {
        Box::pin(self.unseal_unboxed())
    }

    async fn unseal_unboxed(&self) -> Standing {
        self.unseal_by(None).await
    }

    /// The same with a seal key that no source gives.
    pub(super) async fn unseal_by(&self, key: Option<&dyn SealProvider>) -> Standing {
        let _one_at_a_time = self.attempt.lock().await;
        let is_closed = self.is_closed.load(Ordering::Acquire);
        if is_closed && !self.source.is_held_by_people() {
            return Standing::Settled;
        }
        // Without a key people still hear which shares are needed.
        let key = key.filter(|_| !is_closed);
        let outcome = self.try_unseal(key).await;
        let Attempted {
            keys,
            warning,
            standing,
        } = Attempted::of(outcome, self.held().ok());
        self.take_up(keys, warning);
        standing
    }

    /// From now on the node has these keys, or none.
    fn take_up(&self, keys: Result<Held, SealedReason>, warning: Option<String>) {
        let (before, after) = (self.keyring().err(), keys.as_ref().err().cloned());
        if before != after {
            match &after {
                None => tracing::info!(target: LOG_TARGET, "unsealed"),
                Some(reason) => tracing::warn!(target: LOG_TARGET, %reason, "sealed"),
            }
        }
        if let Some(warning) = warning
            .as_ref()
            .filter(|warning| self.status.borrow().warning.as_ref() != Some(warning))
        {
            tracing::warn!(target: LOG_TARGET, %warning, "the stored keyring does not open");
        }
        let told = keys.as_ref().ok().map(|Held { keyring, .. }| {
            let id = hex::encode(keyring.id());
            (id, keyring.key_term())
        });
        // The keys first: whoever hears "unsealed" uses them at once.
        *self.keys.write().unwrap_or_else(|poisoned| poisoned.into_inner()) = keys;
        self.status.send_modify(|status| {
            status.sealed = after;
            status.warning = warning;
            status.key_term = told.as_ref().map(|(_, key_term)| *key_term);
            status.keyring_id = told.map(|(id, _)| id).or(status.keyring_id.take());
        });
    }
}
