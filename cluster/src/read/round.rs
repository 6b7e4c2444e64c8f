//! Coalesces concurrent requests into shared rounds. A request that arrives during a round gets the next one,
//! because messages sent before the request must not answer it.

use conclave_raft::runtime::{AsyncRuntime, Runtime};
use std::{
    future::Future,
    sync::{Mutex, PoisonError},
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
};

/// Maximum number of requests per round; further ones wait to be queued.
const WAITERS_MAX: usize = 4096;

/// Runs one round at a time and shares its result.
pub(crate) struct SharedRounds<T> {
    requests: mpsc::Sender<oneshot::Sender<T>>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl<T: Clone + Send + 'static> SharedRounds<T> {
    /// Starts a task that runs `round` whenever a request is waiting.
    pub(crate) fn start<F, R>(round: F) -> Self
    where
        F: Fn() -> R + Send + 'static,
        R: Future<Output = T> + Send,
    {
        let (requests, mut request_receiver) = mpsc::channel::<oneshot::Sender<T>>(WAITERS_MAX);
        let task = Runtime::spawn(async move {
            let mut waiters = Vec::new();
            while request_receiver.recv_many(&mut waiters, WAITERS_MAX).await > 0 {
                let result = round().await;
                for waiter in waiters.drain(..) {
                    let _ = waiter.send(result.clone());
                }
            }
        });
        Self {
            requests,
            task: Mutex::new(Some(task)),
        }
    }

    /// The result of a round that starts after this call. `None` once the task has stopped.
    pub(crate) async fn next(&self) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.requests.send(sender).await.ok()?;
        receiver.await.ok()
    }

    /// Stops the task; waiting requests get `None`.
    pub(crate) async fn stop(&self) {
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            task.abort();
            let _ = task.await;
        }
    }
}

impl<T> Drop for SharedRounds<T> {
    fn drop(&mut self) {
        let task = self.task.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(task) = task {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };
    use tokio::sync::Semaphore;

    #[tokio::test]
    async fn a_request_never_gets_a_round_that_began_before_it() {
        let (begun, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
        let rounds = {
            let (begun, gate) = (begun.clone(), gate.clone());
            Arc::new(SharedRounds::start(move || {
                let (begun, gate) = (begun.clone(), gate.clone());
                async move {
                    let number = begun.fetch_add(1, Ordering::SeqCst) + 1;
                    gate.acquire().await.unwrap().forget();
                    number
                }
            }))
        };
        let ask = |rounds: &Arc<SharedRounds<usize>>| {
            let rounds = rounds.clone();
            tokio::spawn(async move { rounds.next().await })
        };
        let first = ask(&rounds);
        while begun.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        // These arrive during the first round, so they share the second.
        let later: Vec<_> = (0..10).map(|_| ask(&rounds)).collect();
        while rounds.requests.capacity() > WAITERS_MAX - 10 {
            tokio::task::yield_now().await;
        }
        gate.add_permits(2);
        assert_eq!(first.await.unwrap(), Some(1));
        for waiter in later {
            assert_eq!(waiter.await.unwrap(), Some(2));
        }
        assert_eq!(begun.load(Ordering::SeqCst), 2);
    }
}
