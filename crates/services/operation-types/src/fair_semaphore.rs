//! A semaphore that gives one caller at most half of its permits, so that a busy or slow caller cannot starve
//! the others.

use crate::error::OperationError;
use conclave_types::grants::Principal;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

/// A semaphore with a limit per caller.
pub struct FairSemaphore {
    global: Arc<Semaphore>,
    /// The maximum number of permits per caller.
    share: usize,
    /// The semaphores of the callers that hold or await a permit.
    callers: Mutex<BTreeMap<Principal, Weak<Semaphore>>>,
}

/// A permit, released on drop.
pub struct FairPermit {
    _global_permit: OwnedSemaphorePermit,
    _caller_permit: OwnedSemaphorePermit,
}

impl FairSemaphore {
    /// Creates a semaphore with this many permits.
    pub fn new(permits: usize) -> Self {
        Self {
            global: Arc::new(Semaphore::new(permits)),
            share: (permits / 2).max(1),
            callers: Mutex::default(),
        }
    }

    /// Waits for a permit.
    pub async fn acquire(&self, caller: &Principal, deadline: Instant) -> Result<FairPermit, OperationError> {
        // Take the caller's permit first, so that a caller at its limit neither holds nor queues for a shared
        // one.
        let caller_semaphore = self.semaphore_for(caller);
        let caller_permit = wait(caller_semaphore, deadline).await?;
        let global_permit = wait(self.global.clone(), deadline).await?;
        Ok(FairPermit {
            _global_permit: global_permit,
            _caller_permit: caller_permit,
        })
    }

    fn semaphore_for(&self, caller: &Principal) -> Arc<Semaphore> {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(semaphore) = callers.get(caller).and_then(Weak::upgrade) {
            return semaphore;
        }
        callers.retain(|_, share| share.strong_count() > 0);
        let new = Arc::new(Semaphore::new(self.share));
        callers.insert(caller.clone(), Arc::downgrade(&new));
        new
    }
}

async fn wait(semaphore: Arc<Semaphore>, deadline: Instant) -> Result<OwnedSemaphorePermit, OperationError> {
    timeout_at(deadline, semaphore.acquire_owned())
        .await
        .map_err(|_| OperationError::Overloaded)?
        .map_err(|_| OperationError::Stopping)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn one_caller_cannot_starve_others() {
        let turns = FairSemaphore::new(4);
        let soon = || Instant::now() + Duration::from_secs(1);
        let (greedy, other) = ("cn:greedy".parse().unwrap(), "cn:other".parse().unwrap());
        let mut permits = Vec::new();
        while let Ok(turn) = turns.acquire(&greedy, soon()).await {
            permits.push(turn);
        }
        assert_eq!(permits.len(), 2);
        // Its waiting requests do not block others either.
        let (waiting, other_permit) =
            tokio::join!(turns.acquire(&greedy, soon()), turns.acquire(&other, soon()));
        assert!(matches!(waiting, Err(OperationError::Overloaded)));
        assert!(other_permit.is_ok());
        drop((permits, other_permit));
        assert!(turns.acquire(&greedy, soon()).await.is_ok());
        assert_eq!(
            turns.callers.lock().unwrap().len(),
            1,
            "callers without a permit are removed"
        );
    }
}
