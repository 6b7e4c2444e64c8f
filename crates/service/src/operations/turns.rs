//! Turns at something of which only a few go on at once. One caller has half of them at most, so that whoever asks for
//! much, or is slow, keeps nobody else waiting for ever.

use super::OperationError;
use conclave_types::grants::Principal;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

/// A few turns, shared among callers.
pub struct Turns {
    all: Arc<Semaphore>,
    /// How many one caller has.
    share: usize,
    /// The shares of those that have a turn or wait for one.
    callers: Mutex<BTreeMap<Principal, Weak<Semaphore>>>,
}

/// One turn, until dropped.
pub struct Turn {
    _of_all: OwnedSemaphorePermit,
    _of_caller: OwnedSemaphorePermit,
}

impl Turns {
    /// So many at once.
    pub fn new(turns: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(turns)),
            share: (turns / 2).max(1),
            callers: Mutex::default(),
        }
    }

    /// Waits for a turn.
    pub async fn take(&self, caller: &Principal, deadline: Instant) -> Result<Turn, OperationError> {
        // In this order: who waits for its own share keeps no turn from others, and stands in nobody's way.
        let own = self.share_of(caller);
        let of_caller = wait(own, deadline).await?;
        let of_all = wait(self.all.clone(), deadline).await?;
        Ok(Turn {
            _of_all: of_all,
            _of_caller: of_caller,
        })
    }

    fn share_of(&self, caller: &Principal) -> Arc<Semaphore> {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(present) = callers.get(caller).and_then(Weak::upgrade) {
            return present;
        }
        callers.retain(|_, share| share.strong_count() > 0);
        let new = Arc::new(Semaphore::new(self.share));
        callers.insert(caller.clone(), Arc::downgrade(&new));
        new
    }
}

async fn wait(turns: Arc<Semaphore>, deadline: Instant) -> Result<OwnedSemaphorePermit, OperationError> {
    timeout_at(deadline, turns.acquire_owned())
        .await
        .map_err(|_| OperationError::Overloaded)?
        .map_err(|_| OperationError::Stopping)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn one_caller_keeps_nobody_else_waiting() {
        let turns = Turns::new(4);
        let soon = || Instant::now() + Duration::from_secs(1);
        let (greedy, other) = ("cn:greedy".parse().unwrap(), "cn:other".parse().unwrap());
        let mut held = Vec::new();
        while let Ok(turn) = turns.take(&greedy, soon()).await {
            held.push(turn);
        }
        assert_eq!(held.len(), 2);
        // Nor do those that it still waits for.
        let (waiting, taken) = tokio::join!(turns.take(&greedy, soon()), turns.take(&other, soon()));
        assert!(matches!(waiting, Err(OperationError::Overloaded)));
        assert!(taken.is_ok());
        drop((held, taken));
        assert!(turns.take(&greedy, soon()).await.is_ok());
        assert_eq!(
            turns.callers.lock().unwrap().len(),
            1,
            "who has no turn is forgotten"
        );
    }
}
