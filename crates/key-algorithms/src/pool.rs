//! Runs slow key operations off the async threads, on a bounded number of cores.
//!
//! There are two lanes, each with its own threads and queue, so a job of seconds never delays one of milliseconds.

use crate::{
    KeyMaterial, KeySpec,
    error::{KeyError, Result},
};
use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicBool, Ordering},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many jobs can wait for a thread.
const SHORT_QUEUE_LIMIT: usize = 1024;
const LONG_QUEUE_LIMIT: usize = 64;

/// The pool. Jobs start in order of arrival. Dropping a job's future removes it from the queue, or cancels it.
pub struct SlowPool {
    short: Lane,
    long: Lane,
}

impl SlowPool {
    /// The process's pool. Short jobs use at most half of the cores, and long jobs a quarter; each has at least one.
    pub fn shared() -> &'static Self {
        static POOL: LazyLock<SlowPool> = LazyLock::new(|| {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            SlowPool {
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
}

impl Lane {
    fn new(threads: usize, queue_limit: usize) -> Self {
        Self {
            admissions: Arc::new(Semaphore::new(threads + queue_limit)),
            threads: Arc::new(Semaphore::new(threads)),
        }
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
