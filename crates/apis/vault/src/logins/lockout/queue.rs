//! Orders the login attempts for a name at this node. Passwords are verified concurrently, but results are
//! returned in the order of arrival.

use std::{
    collections::HashMap,
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::{OwnedMutexGuard, watch};

/// The concurrent attempts for one name.
#[derive(Clone)]
pub struct Queue(Arc<QueueState>);

/// An attempt's turn to return its result. Dropping it lets the next attempt proceed.
pub struct QueuePermit(
    #[expect(dead_code, reason = "the guard is only held until it is dropped")] OwnedMutexGuard<()>,
);

/// Counts among its queue's running attempts until it is dropped.
pub(super) struct RunningAttempt(Queue);

impl Drop for RunningAttempt {
    fn drop(&mut self) {
        self.0.0.running.send_modify(|running| *running -= 1);
    }
}

#[derive(Default)]
struct QueueState {
    /// The number of attempts whose password a provider is checking.
    running: watch::Sender<u32>,
    /// Tokio's mutex is fair: first come, first served.
    mutex: Arc<tokio::sync::Mutex<()>>,
    is_closed: AtomicBool,
}

type Queues = HashMap<String, Weak<QueueState>>;

fn queues() -> MutexGuard<'static, Queues> {
    static QUEUES: LazyLock<Mutex<Queues>> = LazyLock::new(Mutex::default);
    QUEUES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Above this many names, unused queues are removed.
const QUEUES_MAX: usize = 1_024;

impl Queue {
    pub fn for_name(name: &str) -> Self {
        let mut queues = queues();
        if let Some(state) = queues.get(name).and_then(Weak::upgrade) {
            return Self(state);
        }
        if queues.len() >= QUEUES_MAX {
            queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let new = Arc::<QueueState>::default();
        queues.insert(name.to_owned(), Arc::downgrade(&new));
        Self(new)
    }

    /// Waits until all earlier attempts have finished.
    pub async fn acquire(&self) -> QueuePermit {
        QueuePermit(self.0.mutex.clone().lock_owned().await)
    }

    pub(super) fn running(&self) -> u32 {
        *self.0.running.borrow()
    }

    pub(super) fn start_attempt(&self) -> RunningAttempt {
        self.0.running.send_modify(|running| *running += 1);
        RunningAttempt(self.clone())
    }

    pub(super) async fn wait_for_fewer_than(&self, limit: u32) {
        // It fails only without a sender, which `self` has.
        let _ = self
            .0
            .running
            .subscribe()
            .wait_for(|running| *running < limit)
            .await;
    }

    /// Sets whether the name is locked, so that waiting attempts can skip the password check.
    pub fn set_locked_out(&self, is_closed: bool) {
        self.0.is_closed.store(is_closed, Ordering::Release);
    }

    pub fn is_locked_out(&self) -> bool {
        self.0.is_closed.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, poll};

    #[tokio::test]
    async fn attempts_finish_in_order_of_arrival() {
        let (one, same, other) = (
            Queue::for_name("q/a"),
            Queue::for_name("q/a"),
            Queue::for_name("q/b"),
        );
        let first = one.acquire().await;
        let (mut second, mut third) = (Box::pin(same.acquire()), Box::pin(one.acquire()));
        assert!(poll!(&mut second).is_pending() && poll!(&mut third).is_pending());
        assert!(
            other.acquire().now_or_never().is_some(),
            "other names are not affected"
        );
        drop(first);
        assert!(poll!(&mut third).is_pending());
        drop(second.await);
        drop(third.await);
        one.set_locked_out(true);
        assert!(same.is_locked_out() && !other.is_locked_out());
        drop((one, same));
        assert!(
            !Queue::for_name("q/a").is_locked_out(),
            "an unused queue is discarded"
        );
    }
}
