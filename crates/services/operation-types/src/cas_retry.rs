//! Locks and backoff for compare-and-swap changes.
//!
//! Each failed attempt writes an audit entry, so changes of the same secret are serialized within a node.
//! Conflicts between nodes are retried after a random delay.

use crate::error::OperationError;
use conclave_backoff::Backoff;
use conclave_cluster::model::NameKey;
use conclave_types::random::random_bytes;
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, sleep, timeout_at},
};

/// Striped locks by name key.
pub struct StripedLocks([Mutex<()>; 64]);

impl Default for StripedLocks {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::default()))
    }
}

impl StripedLocks {
    /// Locks a name key.
    pub async fn lock_name_key(
        &self,
        name_key: &NameKey,
        deadline: Instant,
    ) -> Result<MutexGuard<'_, ()>, OperationError> {
        // The key is an HMAC, so its first byte is uniformly distributed.
        self.lock_stripe(usize::from(name_key.name.0[0]), deadline).await
    }

    /// Locks any other subject, identified by a string.
    pub async fn lock_subject(
        &self,
        subject: &str,
        deadline: Instant,
    ) -> Result<MutexGuard<'_, ()>, OperationError> {
        self.lock_stripe(Self::stripe_for(subject), deadline).await
    }

    /// Like [`Self::lock_subject`], but returns `None` instead of waiting.
    pub fn try_lock_subject(&self, subject: &str) -> Option<MutexGuard<'_, ()>> {
        self.0[Self::stripe_for(subject) % self.0.len()].try_lock().ok()
    }

    fn stripe_for(subject: &str) -> usize {
        let mut hasher = DefaultHasher::new();
        subject.hash(&mut hasher);
        hasher.finish() as usize
    }

    async fn lock_stripe(
        &self,
        number: usize,
        deadline: Instant,
    ) -> Result<MutexGuard<'_, ()>, OperationError> {
        let stripe = &self.0[number % self.0.len()];
        let guard = timeout_at(deadline, stripe.lock()).await;
        guard.map_err(|_| OperationError::Overloaded)
    }
}

/// The pauses between the attempts of one change.
pub struct ConflictBackoff(Backoff);

impl Default for ConflictBackoff {
    fn default() -> Self {
        Self(Backoff::new(Duration::from_millis(1), Duration::from_millis(64)))
    }
}

impl ConflictBackoff {
    /// Waits before the next attempt, for a random number of milliseconds below the backoff's next pause. So the first
    /// retry is immediate.
    ///
    /// # Errors
    /// `Overloaded`: the deadline would pass. Nothing was changed.
    pub async fn wait(&mut self, deadline: Instant) -> Result<(), OperationError> {
        let limit_ms = self.0.pause().as_millis() as u64;
        let pause = Duration::from_millis(u64::from_be_bytes(random_bytes()) % limit_ms);
        if Instant::now() + pause >= deadline {
            return Err(OperationError::Overloaded);
        }
        sleep(pause).await;
        Ok(())
    }
}
