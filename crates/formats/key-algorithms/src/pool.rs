//! Runs slow key operations off the async threads, on a bounded number of cores.
//!
//! There are three lanes, each with its own threads and queue, so a job never waits behind a slower kind of job.

use crate::{
    KeyMaterial, KeySpec,
    error::{KeyError, Result},
};
use std::sync::{
    Arc, LazyLock, Mutex, PoisonError,
    atomic::{AtomicBool, Ordering},
};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

/// How many jobs can wait for a thread.
const SHORT_QUEUE_LIMIT: usize = 1024;
const LONG_QUEUE_LIMIT: usize = 64;

/// The pool. Jobs start in order of arrival. Dropping a job's future removes it from the queue, or cancels it.
pub struct SlowPool {
    bulk: Lane,
    short: Lane,
    long: Lane,
}

impl SlowPool {
    /// The process's pool. Bulk and short jobs each use at most half of the cores, and long jobs a quarter; each has at least one.
    pub fn shared() -> &'static Self {
        static POOL: LazyLock<SlowPool> = LazyLock::new(|| {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            SlowPool {
                bulk: Lane::new((cores / 2).max(1), SHORT_QUEUE_LIMIT),
                short: Lane::new((cores / 2).max(1), SHORT_QUEUE_LIMIT),
                long: Lane::new((cores / 4).max(1), LONG_QUEUE_LIMIT),
            }
        });
        &POOL
    }

    /// Generates a key version.
    pub async fn generate(&self, spec: KeySpec) -> Result<KeyMaterial> {
        let job = move |cancellation: &Cancellation| KeyMaterial::generate_until(spec, cancellation);
        match spec.key_type {
            key_type if key_type.is_rsa() => self.run_long(job).await?,
            key_type if key_type.is_slow() => self.run(job).await?,
            _ => KeyMaterial::generate(spec),
        }
    }

    /// Runs a job of milliseconds, such as one RSA signature. Submit a batch item by item, so that other callers get turns.
    ///
    /// # Errors
    /// [`KeyError::Busy`] if the queue is full.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Cancellation) -> T + Send + 'static,
    ) -> Result<T> {
        self.short.run(job).await
    }

    /// Waits until the jobs that [`Self::run`] has queued have started, and returns together with the other callers that wait.
    ///
    /// Call it before the use of a key is logged. A busy pool finishes one job at a time, so its callers' next requests would
    /// each take a Raft round of their own. A group shares one.
    pub async fn wait_with_group(&self) {
        self.short.wait_with_group().await;
    }

    /// Like [`Self::run`], for a part of a large request to a fast key.
    pub async fn run_bulk<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Cancellation) -> T + Send + 'static,
    ) -> Result<T> {
        self.bulk.run(job).await
    }

    /// Like [`Self::run`], for a job that can take seconds, such as reading or writing a backup.
    pub async fn run_long<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Cancellation) -> T + Send + 'static,
    ) -> Result<T> {
        self.long.run(job).await
    }
}

/// Tells a running job that nobody waits for its result. The default is never cancelled.
#[derive(Clone, Default)]
pub struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    /// Fails once the job is cancelled.
    pub fn check(&self) -> Result<()> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(KeyError::Internal("the operation was cancelled")),
            false => Ok(()),
        }
    }
}

struct CancelOnDrop(Cancellation);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}

struct Lane {
    /// One permit for each job that runs or waits.
    admissions: Arc<Semaphore>,
    threads: Arc<Semaphore>,
    /// It is set when the waiting group reaches the front of the queue.
    group: Mutex<Arc<OnceCell<()>>>,
}

impl Lane {
    fn new(threads: usize, queue_limit: usize) -> Self {
        Self {
            admissions: Arc::new(Semaphore::new(threads + queue_limit)),
            threads: Arc::new(Semaphore::new(threads)),
            group: Mutex::default(),
        }
    }

    async fn wait_with_group(&self) {
        let lock_group = || self.group.lock().unwrap_or_else(PoisonError::into_inner);
        let group = Arc::clone(&lock_group());
        // If the caller that has the group's place in the queue leaves, another one takes a new place.
        let reach_front = async {
            drop(self.threads.acquire().await);
            *lock_group() = Arc::default();
        };
        group.get_or_init(|| reach_front).await;
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Cancellation) -> T + Send + 'static,
    ) -> Result<T> {
        let permits = self.wait_for_thread().await?;
        let cancellation = Cancellation::default();
        let _guard = CancelOnDrop(cancellation.clone());
        // The thread owns the permits, because it is busy until the job returns, even if the caller has gone.
        let task = tokio::task::spawn_blocking(move || {
            let _permits = permits;
            job(&cancellation)
        });
        task.await
            .map_err(|_| KeyError::Internal("a key operation stopped unexpectedly"))
    }

    async fn wait_for_thread(&self) -> Result<[OwnedSemaphorePermit; 2]> {
        let admission = self
            .admissions
            .clone()
            .try_acquire_owned()
            .map_err(|_| KeyError::Busy)?;
        let thread = self
            .threads
            .clone()
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        Ok([admission, thread])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyType;
    use futures::{FutureExt, future::BoxFuture, poll};
    use std::sync::mpsc;
    use tokio::sync::oneshot;

    fn small_pool() -> SlowPool {
        SlowPool {
            bulk: Lane::new(1, 1),
            short: Lane::new(1, 1),
            long: Lane::new(1, 1),
        }
    }

    /// A job that has a lane's thread until `release` is dropped, and then reports whether it was cancelled.
    struct Blocker<'a> {
        caller: BoxFuture<'a, Result<()>>,
        release: mpsc::Sender<()>,
        was_cancelled: oneshot::Receiver<bool>,
    }

    async fn block(lane: &Lane) -> Blocker<'_> {
        let (release, released) = mpsc::channel();
        let (report, was_cancelled) = oneshot::channel();
        let job = move |cancellation: &Cancellation| {
            released.recv().ok();
            report.send(cancellation.check().is_err()).ok();
        };
        let mut caller = lane.run(job).boxed();
        assert!(poll!(&mut caller).is_pending());
        Blocker {
            caller,
            release,
            was_cancelled,
        }
    }

    #[tokio::test]
    async fn a_full_lane_refuses_jobs_and_delays_nothing_else() {
        let pool = small_pool();
        let blocker = block(&pool.long).await;
        let mut waiting = pool.run_long(|_| 1).boxed();
        assert!(poll!(&mut waiting).is_pending());
        assert_eq!(
            pool.generate(KeySpec::of(KeyType::Rsa2048)).await.err(),
            Some(KeyError::Busy)
        );
        assert_eq!(pool.run(|_| 2).await, Ok(2));
        assert!(pool.generate(KeySpec::of(KeyType::EcdsaP521)).await.is_ok());
        assert!(poll!(&mut waiting).is_pending());

        drop(blocker.release);
        assert_eq!((blocker.caller.await, waiting.await), (Ok(()), Ok(1)));
        assert_eq!(blocker.was_cancelled.await, Ok(false));
    }

    #[tokio::test]
    async fn a_group_waits_for_earlier_jobs_and_outlives_its_first_member() {
        let pool = small_pool();
        for _ in 0..2 {
            assert!(pool.wait_with_group().now_or_never().is_some());
            let blocker = block(&pool.short).await;
            let [mut first, mut second, mut third] = [(); 3].map(|()| pool.wait_with_group().boxed());
            for member in [&mut first, &mut second, &mut third] {
                assert!(poll!(member).is_pending());
            }
            drop(first);
            assert!(poll!(&mut second).is_pending());
            drop(blocker.release);
            second.await;
            assert!(poll!(&mut third).is_ready());
        }
    }

    #[tokio::test]
    async fn a_bulk_job_does_not_wait_for_slow_keys() {
        let pool = small_pool();
        let _blockers = (block(&pool.short).await, block(&pool.long).await);
        assert_eq!(pool.run_bulk(|_| 1).await, Ok(1));
    }

    #[tokio::test]
    async fn a_queued_job_is_dropped_with_its_caller() {
        let pool = small_pool();
        let blocker = block(&pool.short).await;
        let (report, has_run) = oneshot::channel();
        let mut abandoned = pool.run(move |_| report.send(())).boxed();
        assert!(poll!(&mut abandoned).is_pending());
        drop(abandoned);
        assert!(has_run.await.is_err());

        let mut next = pool.run(|_| 1).boxed();
        assert!(poll!(&mut next).is_pending());
        drop(blocker.release);
        assert_eq!(next.await, Ok(1));
    }

    #[tokio::test]
    async fn a_running_job_is_cancelled_but_keeps_its_thread_until_it_returns() {
        let pool = small_pool();
        let blocker = block(&pool.short).await;
        drop(blocker.caller);
        assert_eq!(pool.short.threads.available_permits(), 0);
        drop(blocker.release);
        assert_eq!(blocker.was_cancelled.await, Ok(true));
        assert_eq!(pool.run(|_| 1).await, Ok(1));
    }

    #[tokio::test]
    async fn a_panic_is_an_error_and_frees_the_thread() {
        let pool = small_pool();
        let result = pool.run::<()>(|_| panic!("on purpose")).await;
        assert!(matches!(result, Err(KeyError::Internal(_))));
        assert_eq!(pool.run(|_| 1).await, Ok(1));
    }

    #[test]
    fn cancellation_stops_rsa_key_generation() {
        let cancellation = Cancellation::default();
        drop(CancelOnDrop(cancellation.clone()));
        let result = KeyMaterial::generate_until(KeySpec::of(KeyType::Rsa4096), &cancellation);
        assert_eq!(result.err(), cancellation.check().err());
    }
}
