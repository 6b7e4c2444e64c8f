//! [`Sealer`], which holds a node's keyring while it is unsealed, and otherwise the reason why it is sealed.
//!
//! A node encrypts only with the committed keyring. Several nodes may propose the first one, on the
//! precondition that none exists, and all load the one that was stored ([`super::first_keyring`]). No node
//! ever creates a second one. If the stored keyring is lost, unsealed nodes restore it
//! ([`super::unseal_loop`]).
//!
//! A node that was sealed manually stays sealed across reloads and writes of the keyring. Unless a key
//! file alone wraps the keyring, it also stays sealed across restarts.

use super::{
    attempt::{AttemptResult, NextAction, UnsealError},
    cache_eviction::{self, PlaintextCache},
    keyring::Keyring,
    keyring_lock::KeyringLock,
    loaded_keyring::LoadedKeyring,
    provider::{SealProvider, SealSource},
    reason::SealedReason,
    reencrypt,
    shares::ShareAttempts,
    slots::{self, SlotOptions, SlotState},
    stored_keyring::KeyringSlot,
    unseal::closed_reason,
    unseal_loop,
};
use conclave_cluster::node::Cluster;
use conclave_jobs::{JobOwner, TaskFuture, spawn_standalone};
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

/// The configuration of a [`Sealer`].
#[derive(Clone)]
pub struct SealOptions {
    /// Where the seal key is found.
    pub source: Arc<dyn SealSource>,
    /// The re-encryption rate after a rotation, in bytes per second. Default 4 MiB.
    pub reseal_bytes_per_s: u64,
}

/// A node's seal status. It contains no key material.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SealStatus {
    /// Why the node has no keys; `None` if it is unsealed. Clients are told "sealed" only if the reason is
    /// not [awaited](SealedReason::is_awaited).
    pub sealed: Option<SealedReason>,
    /// The id of the seal key that the stored keyring needs, once read.
    pub seal_key_id: Option<String>,
    /// The keyring's id, in hex.
    pub keyring_id: Option<String>,
    /// The term of the newest data key.
    pub key_term: Option<u32>,
    /// This node's re-encryption progress after a rotation.
    pub reseal: Option<ReencryptionProgress>,
    /// Set if this node will not unseal at its next start, or if the stored keyring is lost.
    pub warning: Option<String>,
}

/// The progress of re-encryption after a rotation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReencryptionProgress {
    /// The term that data is re-encrypted to.
    pub key_term: u32,
    /// Secrets scanned in this pass.
    pub secrets_seen: u64,
    /// Ciphertexts that this node has replaced.
    pub parts_resealed: u64,
    /// Whether a pass found nothing under an older term. One more pass, about a minute later, catches writes
    /// that were in flight.
    pub finished: bool,
}

/// Holds this node's keys.
pub struct Sealer {
    pub(super) cluster: Cluster,
    pub(super) reseal_bytes_per_s: u64,
    pub(super) source: Arc<dyn SealSource>,
    keys: RwLock<Result<LoadedKeyring, SealedReason>>,
    pub(super) status: watch::Sender<SealStatus>,
    pub(super) retry: Arc<Notify>,
    /// Notified when a rotation on this node should start re-encryption.
    pub(super) reencrypt_trigger: Arc<Notify>,
    /// Serializes unseal attempts.
    attempt: tokio::sync::Mutex<()>,
    /// Whether this node has applied all that was committed when it started.
    pub(super) has_caught_up: AtomicBool,
    /// Whether an unseal attempt has read the keyring since then. Until it has, the keys in memory may come from a slot that the
    /// cluster has removed.
    pub(super) has_read_current_keyring: AtomicBool,
    /// Set when an operator seals the node, so that the key file or an unseal in flight does not unseal it
    /// again.
    is_closed: AtomicBool,
    /// Interrupts an attempt that waits for a slot's key.
    pub(super) operator_waits: Notify,
    /// `None` if the sealer was started without [`SlotOptions`].
    pub(super) slot_state: Option<SlotState>,
    /// Shares that were submitted to this node.
    pub(super) share_attempts: Arc<ShareAttempts>,
    /// Caches of decrypted data, to be cleared when the node is sealed.
    pub(super) caches: Mutex<Vec<Weak<dyn PlaintextCache>>>,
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
    pub(super) const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
    /// The maximum number of attempts to write the keyring when other nodes' writes conflict.
    pub(super) const WRITE_TRIES: usize = 8;

    /// Starts sealed and unseals in the background as soon as the seal key and the keyring allow.
    /// The background work ends when the last handle is dropped.
    pub fn start(cluster: Cluster, options: SealOptions) -> Arc<Self> {
        let sealer = Self::with_slot_state(cluster, options, None);
        sealer.spawn_key_tasks();
        sealer
    }

    /// Like [`Self::start`], and also checks the seal slots periodically and remembers a manual seal.
    pub fn start_with_slots(cluster: Cluster, options: SealOptions, slots: &SlotOptions) -> Arc<Self> {
        let sealer = Self::new(cluster, options, slots);
        sealer.spawn_key_tasks();
        spawn_standalone("seal-slot-checks", &sealer, Self::slot_check_task);
        sealer
    }

    /// Like [`Self::start_with_slots`], for a caller that runs the four tasks below itself.
    pub fn new(cluster: Cluster, options: SealOptions, slots: &SlotOptions) -> Arc<Self> {
        Self::with_slot_state(cluster, options, Some(SlotState::new(slots)))
    }

    /// The task that unseals the node and follows the writes of the keyring.
    pub fn unseal_task(self: &Arc<Self>) -> TaskFuture {
        let changes = self.cluster.changes();
        Box::pin(unseal_loop::keep_unsealed(Arc::downgrade(self), changes))
    }

    /// The task that re-encrypts data after a rotation.
    pub fn reencryption_task(self: &Arc<Self>) -> TaskFuture {
        Box::pin(reencrypt::run(Arc::downgrade(self)))
    }

    /// The task that clears the registered caches while the node is sealed.
    pub fn cache_eviction_task(self: &Arc<Self>) -> TaskFuture {
        Box::pin(cache_eviction::run(Arc::downgrade(self)))
    }

    /// The task that checks the seal slots.
    pub fn slot_check_task(self: &Arc<Self>) -> TaskFuture {
        Box::pin(slots::run_checks(Arc::downgrade(self)))
    }

    fn spawn_key_tasks(self: &Arc<Self>) {
        spawn_standalone("unseal", self, Self::unseal_task);
        spawn_standalone("reencryption", self, Self::reencryption_task);
        spawn_standalone("cache-eviction", self, Self::cache_eviction_task);
    }

    fn with_slot_state(cluster: Cluster, options: SealOptions, slot_state: Option<SlotState>) -> Arc<Self> {
        let is_closed = slot_state.as_ref().is_some_and(|state| state.marker.exists());
        let status = SealStatus {
            sealed: Some(SealedReason::Starting),
            seal_key_id: None,
            keyring_id: None,
            key_term: None,
            reseal: None,
            warning: None,
        };
        Arc::new(Self {
            cluster,
            reseal_bytes_per_s: options.reseal_bytes_per_s,
            source: options.source,
            keys: RwLock::new(Err(SealedReason::Starting)),
            status: watch::Sender::new(status),
            retry: Arc::default(),
            reencrypt_trigger: Arc::default(),
            attempt: tokio::sync::Mutex::new(()),
            has_caught_up: AtomicBool::new(false),
            has_read_current_keyring: AtomicBool::new(false),
            is_closed: AtomicBool::new(is_closed),
            operator_waits: Notify::new(),
            slot_state,
            share_attempts: Arc::default(),
            caches: Mutex::default(),
        })
    }

    /// Returns the keyring, or why the node is sealed.
    pub fn keyring(&self) -> Result<Arc<Keyring>, SealedReason> {
        match &*self.keys() {
            Ok(loaded_keyring) => Ok(loaded_keyring.keyring.clone()),
            Err(reason) => Err(reason.clone()),
        }
    }

    /// Like [`Self::keyring`], but waits until `deadline` if the node is starting or the keyring has not been
    /// replicated yet. It never waits for a seal key.
    pub async fn keyring_by(&self, deadline: Instant) -> Result<Arc<Keyring>, SealedReason> {
        let is_awaited = |status: &SealStatus| status.sealed.as_ref().is_some_and(SealedReason::is_awaited);
        let mut status = self.status();
        let status_change = status.wait_for(|status| !is_awaited(status));
        // After a timeout, the returned reason says what the node is waiting for.
        let _ = timeout_at(deadline, status_change).await.is_ok();
        self.keyring()
    }

    /// Like [`Self::keyring`], with facts about the stored version.
    pub(super) fn loaded_keyring(&self) -> Result<LoadedKeyring, SealedReason> {
        self.keys().clone()
    }

    fn keys(&self) -> RwLockReadGuard<'_, Result<LoadedKeyring, SealedReason>> {
        self.keys.read().unwrap_or_else(|error| error.into_inner())
    }

    /// Returns the keyring as committed up to `index`. Use it for a ciphertext with an unknown key term: the
    /// keyring with that term was committed before the ciphertext.
    pub async fn keyring_as_of(&self, index: u64, deadline: Instant) -> Result<Arc<Keyring>, SealedReason> {
        if self.cluster.wait_applied(index, deadline).await {
            self.unseal().await;
        }
        self.keyring()
    }

    /// The state time, in milliseconds, at which the newest data key was created. Available on a sealed node
    /// too.
    pub fn data_key_made_ms(&self) -> Option<u64> {
        match self.look_up_keyring().ok()?.found {
            KeyringSlot::Keyring(stored_keyring) => Some(stored_keyring.data_key_made_ms),
            KeyringSlot::Nothing | KeyringSlot::NoKeyring(_) => None,
        }
    }

    /// Whether this node's configuration has a key that can have a slot.
    pub fn has_slot_keys(&self) -> bool {
        !self.source.slots().is_empty()
    }

    /// Subscribes to the seal status.
    pub fn status(&self) -> watch::Receiver<SealStatus> {
        self.status.subscribe()
    }

    /// Reloads the seal key and tries to unseal (on SIGHUP). Returns immediately; the outcome appears in
    /// [`Self::status`]. An unsealed node stays unsealed, and a manually sealed one stays sealed.
    pub fn retry(&self) {
        if let Some(state) = &self.slot_state {
            state.check_again();
        }
        self.retry.notify_one();
    }

    /// Tries to unseal, even if the node was sealed manually, and waits for the outcome.
    pub async fn retry_and_wait(&self, deadline: Instant) -> Result<(), SealedReason> {
        self.reopen().await;
        let _ = timeout_at(deadline, self.unseal()).await;
        // If the attempt failed, the background loop retries it.
        self.retry();
        self.keyring().map(drop)
    }

    /// Seals the node: drops the keys and the submitted shares. It stays sealed until it gets enough shares
    /// or, with a key file or another automatic slot, until [`Self::retry_and_wait`].
    pub async fn seal_node(&self) {
        self.operator_waits.notify_waiters();
        let _one_at_a_time = self.attempt.lock().await;
        self.share_attempts.discard_all();
        self.is_closed.store(true, Ordering::Release);
        let lock = match (
            self.loaded_keyring(),
            self.look_up_keyring().map(|lookup| lookup.found),
        ) {
            (Ok(loaded_keyring), _) => loaded_keyring.lock,
            (Err(_), Ok(KeyringSlot::Keyring(stored_keyring))) => stored_keyring.lock(),
            (Err(_), _) => None,
        };
        let reason = self.record_closed(lock.as_ref());
        if self.keyring().is_ok() || !self.source.is_held_by_people() {
            self.set_keys(Err(reason), None);
        }
        // Refresh the status, because the stored keyring may need different shares by now.
        self.retry.notify_one();
    }

    /// Whether an operator has sealed the node.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Makes a manual seal outlast a restart if `lock` calls for it, and returns the reason to report. It runs again after each
    /// write of the keyring, which may have gained slots. The caller holds [`Self::attempt`].
    pub(super) fn record_closed(&self, lock: Option<&KeyringLock>) -> SealedReason {
        if let Some(state) = self
            .slot_state
            .as_ref()
            .filter(|state| lock.is_some() && !state.marker.exists())
        {
            state.marker.create();
        }
        closed_reason(lock)
    }

    /// Allows a manually sealed node to unseal.
    async fn reopen(&self) {
        if !self.is_closed() {
            return;
        }
        let _one_at_a_time = self.attempt.lock().await;
        self.is_closed.store(false, Ordering::Release);
        if let Some(state) = &self.slot_state {
            state.marker.remove();
        }
    }

    /// Unseals with a key that was reconstructed from shares, even if the node was sealed manually.
    pub(super) async fn unseal_with_key(&self, key: &dyn SealProvider) {
        self.reopen().await;
        self.operator_waits.notify_waiters();
        self.attempt_unseal(Some(key)).await;
        // If the attempt failed, the background loop goes on with the other slots.
        self.retry.notify_one();
    }

    /// Makes one attempt to load the committed keyring.
    ///
    /// Boxed, so that its body is compiled once and not into each operation that may wait for a key.
    #[inline(never)]
    pub(super) fn unseal(&self) -> BoxFuture<'_, NextAction> {
        Box::pin(self.unseal_unboxed())
    }

    async fn unseal_unboxed(&self) -> NextAction {
        self.attempt_unseal(None).await
    }

    /// Makes one unseal attempt. `key` overrides the seal source.
    pub(super) async fn attempt_unseal(&self, key: Option<&dyn SealProvider>) -> NextAction {
        let _one_at_a_time = self.attempt.lock().await;
        let is_closed = self.is_closed();
        // A manually sealed node still runs the attempt, without a key, so that its status says what unseals
        // it.
        let key = key.filter(|_| !is_closed);
        let had_caught_up = self.has_caught_up.load(Ordering::Acquire);
        let outcome = self.try_unseal(key).await;
        if had_caught_up && !matches!(outcome, Err(UnsealError::Unread(_))) {
            self.has_read_current_keyring.store(true, Ordering::Release);
        } else if outcome.is_ok() && self.keyring().is_err() {
            // The unseal loop must catch up now, or it would take a later removal for one that this node had missed.
            self.retry.notify_one();
        }
        let AttemptResult {
            keys,
            warning,
            standing,
        } = AttemptResult::of(outcome, self.loaded_keyring().ok());
        self.set_keys(keys, warning);
        standing
    }

    /// Installs the keys, or seals the node, and publishes the new status.
    fn set_keys(&self, keys: Result<LoadedKeyring, SealedReason>, warning: Option<String>) {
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
            tracing::warn!(target: LOG_TARGET, %warning, "the stored keyring cannot be loaded");
        }
        let slot_warning = || self.slot_state.as_ref()?.latest().warning.clone();
        let warning = warning.or_else(|| slot_warning().filter(|_| keys.is_ok()));
        let id_and_term = keys.as_ref().ok().map(|LoadedKeyring { keyring, .. }| {
            let id = hex::encode(keyring.id());
            (id, keyring.key_term())
        });
        // Install the keys first, because subscribers use them as soon as they see "unsealed".
        *self.keys.write().unwrap_or_else(|error| error.into_inner()) = keys;
        self.status.send_modify(|status| {
            status.sealed = after;
            status.warning = warning;
            status.key_term = id_and_term.as_ref().map(|(_, key_term)| *key_term);
            status.keyring_id = id_and_term.map(|(id, _)| id).or(status.keyring_id.take());
        });
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `seal_node`")]
    pub async fn close(&self) {
        self.seal_node().await
    }
}
