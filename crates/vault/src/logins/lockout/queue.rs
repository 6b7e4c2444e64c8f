//! Those who try a name at this node. They are told in the order in which they came, while their passwords are compared in any.

use std::{
    collections::HashMap,
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::OwnedMutexGuard;

/// Whoever tries the same name at this time.
#[derive(Clone)]
pub struct Queue(Arc<Shared>);

/// Whose turn it is to be told, until dropped.
pub struct Place(#[expect(dead_code, reason = "it is held")] OwnedMutexGuard<()>);

#[derive(Default)]
struct Shared {
    /// It is fair: first come, first told.
    turn: Arc<tokio::sync::Mutex<()>>,
    is_closed: AtomicBool,
}

type Queues = HashMap<String, Weak<Shared>>;

fn queues() -> MutexGuard<'static, Queues> {
    static QUEUES: LazyLock<Mutex<Queues>> = LazyLock::new(Mutex::default);
    QUEUES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Beyond so many names those are forgotten that nobody tries any more.
const KEPT: usize = 1_024;

impl Queue {
    pub fn of(name: &str) -> Self {
        let mut queues = queues();
        if let Some(present) = queues.get(name).and_then(Weak::upgrade) {
            return Self(present);
        }
        if queues.len() >= KEPT {
            queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let new = Arc::<Shared>::default();
        queues.insert(name.to_owned(), Arc::downgrade(&new));
        Self(new)
    }

    /// Waits until all are told who came before.
    pub async fn place(&self) -> Place {
        Place(self.0.turn.clone().lock_owned().await)
    }

    /// Nobody can log in by this name now, or they can again: those who wait need not be tried.
    pub fn close(&self, is_closed: bool) {
        self.0.is_closed.store(is_closed, Ordering::Release);
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, poll};

    #[tokio::test]
    async fn whoever_came_first_is_told_first() {
        let (one, same, other) = (Queue::of("q/a"), Queue::of("q/a"), Queue::of("q/b"));
        let first = one.place().await;
        let (mut second, mut third) = (Box::pin(same.place()), Box::pin(one.place()));
        assert!(poll!(&mut second).is_pending() && poll!(&mut third).is_pending());
        assert!(other.place().now_or_never().is_some(), "others are unhurt");
        drop(first);
        assert!(poll!(&mut third).is_pending());
        drop(second.await);
        drop(third.await);
        one.close(true);
        assert!(same.is_closed() && !other.is_closed());
        drop((one, same));
        assert!(!Queue::of("q/a").is_closed(), "nobody tries it any more");
    }
}
