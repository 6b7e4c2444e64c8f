//! The async runtime of a node and of openraft: tokio, with randomness and threads that a simulator can take
//! over, and a clock for openraft that can be slowed down ([`ScaledClock`]).
//!
//! Election timeouts, jitter and random IDs are drawn from the runtime. Normally they come from the operating
//! system. Inside a [`Runtime::seeded`] scope they follow from the seed and the order of the tasks, so a run
//! is reproducible. Blocking work then runs as ordinary tasks on the same thread. The clock is tokio's, which
//! a test can pause and advance (`tokio::time::pause`).
//!
//! Invariants: a task spawned inside a scope gets its own seed, derived from its parent's, so no two tasks or
//! nodes in a process share a sequence. No thread is started inside a scope. Nothing in this crate or above
//! it bypasses the runtime to spawn a task, start a thread or draw a random number.
//!
//! tokio's task code is compiled for each type that it spawns, about 25 kB each time. So the runtime boxes a future or a
//! blocking function before it spawns it.

mod scaled_clock;

pub use openraft::AsyncRuntime;
pub use scaled_clock::{ScaledClock, ScaledInstant};

use futures::future::{BoxFuture, Either};
use openraft::{
    OptionalSend,
    async_runtime::{Select2, Select3, Select4},
};
use openraft_rt_tokio::TokioRuntime;
use rand::{Rng, SeedableRng, TryRng, rngs::SmallRng, rngs::ThreadRng};
use rustix::rand::{GetRandomFlags, getrandom};
use std::{any::Any, cell::Cell, convert::Infallible, future::Future, io, thread, time::Duration};
use tokio::task::JoinHandle;

/// Tokio with an injectable source of randomness.
#[derive(Debug)]
pub struct Runtime {
    tokio: TokioRuntime,
}

tokio::task_local! {
    static SCOPE: Scope;
}

/// The task-local state that spawned tasks inherit.
struct Scope {
    /// The random seed; `None` to use the operating system's randomness.
    seed: Option<Cell<u64>>,
    /// The clock that openraft reads; `None` for tokio's.
    pace: Option<ScaledClock>,
}

impl Scope {
    /// The scope for a task that is spawned now; `None` if there is nothing to inherit.
    fn inherited() -> Option<Self> {
        let seed = draw_seed().map(|seed| Cell::new(mix(seed, CHILD_STEP)));
        let pace = ScaledClock::current();
        (seed.is_some() || pace.is_some()).then_some(Self { seed, pace })
    }
}

impl Runtime {
    /// Runs `future` so that it, and every task that is spawned from it through the runtime, draws
    /// its randomness from `seed` and starts no thread.
    pub async fn seeded<F: Future>(seed: u64, future: F) -> F::Output {
        let scope = Scope {
            seed: Some(Cell::new(seed)),
            pace: ScaledClock::current(),
        };
        SCOPE.scope(scope, future).await
    }

    /// Whether the caller runs inside a [`Self::seeded`] scope, in which no thread may be started.
    pub fn is_seeded() -> bool {
        is_seeded()
    }

    /// Runs `future` so that openraft reads this clock, in it and in every task that it spawns through the
    /// runtime.
    pub async fn paced<F: Future>(pace: ScaledClock, future: F) -> F::Output {
        let scope = Scope {
            seed: draw_seed().map(|seed| Cell::new(mix(seed, CHILD_STEP))),
            pace: Some(pace),
        };
        SCOPE.scope(scope, future).await
    }

    /// Wraps `future` for a `JoinSet` or `TaskTracker`, so that it inherits the scope as with
    /// [`AsyncRuntime::spawn`].
    pub fn inherited<F: Future>(future: F) -> impl Future<Output = F::Output> + use<F> {
        match Scope::inherited() {
            Some(scope) => Either::Left(SCOPE.scope(scope, future)),
            None => Either::Right(future),
        }
    }

    /// Like [`AsyncRuntime::spawn`], but saves an allocation, and compiles tokio's task code for this future. Use it
    /// only for tasks that are spawned per request or per Raft entry.
    pub fn spawn_unboxed<F>(future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        tokio::spawn(Self::inherited(future))
    }

    /// Runs a blocking task on a dedicated thread or, inside a seeded scope, as an ordinary task.
    ///
    /// # Errors
    /// The thread cannot be created.
    pub fn spawn_thread(
        name: &str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<DedicatedThread> {
        DedicatedThread::start(name, Box::pin(task))
    }

    /// Returns 16 random bytes for a unique ID. Outside a seeded scope they come directly from the kernel, so
    /// they differ even between clones of a running virtual machine.
    pub fn random_16_bytes() -> [u8; 16] {
        let mut bytes = [0; 16];
        if let Some(seed) = draw_seed() {
            SmallRng::seed_from_u64(seed).fill_bytes(&mut bytes);
            return bytes;
        }
        let mut offset = 0;
        while offset < bytes.len() {
            offset += getrandom(&mut bytes[offset..], GetRandomFlags::empty())
                .expect("the kernel's random source, once seeded, does not fail for 16 bytes");
        }
        bytes
    }
}

/// The thread started by [`Runtime::spawn_thread`]. Dropping it joins the thread, so tell the task to end
/// first. Inside a seeded scope there is no thread, and the task finishes independently.
#[derive(Debug)]
pub struct DedicatedThread {
    thread: Option<thread::JoinHandle<()>>,
}

impl DedicatedThread {
    fn start(name: &str, task: BoxFuture<'static, ()>) -> io::Result<Self> {
        let thread = if is_seeded() {
            drop(Runtime::spawn_unboxed(task));
            None
        } else {
            let thread = thread::Builder::new().name(name.to_owned());
            Some(thread.spawn(|| futures::executor::block_on(task))?)
        };
        Ok(Self { thread })
    }
}

impl Drop for DedicatedThread {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != thread::current().id()
        {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

/// The random number generator that the runtime gives to a caller.
#[derive(Debug)]
pub enum Randomness {
    /// The thread-local generator, seeded by the operating system.
    System(ThreadRng),
    /// A generator seeded from the current [`Runtime::seeded`] scope.
    Seeded(SmallRng),
}

impl TryRng for Randomness {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(match self {
            Self::System(source) => source.next_u32(),
            Self::Seeded(source) => source.next_u32(),
        })
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(match self {
            Self::System(source) => source.next_u64(),
            Self::Seeded(source) => source.next_u64(),
        })
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        match self {
            Self::System(source) => source.fill_bytes(bytes),
            Self::Seeded(source) => source.fill_bytes(bytes),
        }
        Ok(())
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = ScaledInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = Randomness;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let future: BoxFuture<'static, T::Output> = Box::pin(future);
        Self::spawn_unboxed(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(ScaledClock::here().stretch(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(ScaledClock::here().real_time_of(deadline))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout(ScaledClock::here().stretch(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(ScaledClock::here().real_time_of(deadline), future)
    }

    fn select2<A, B>(a: A, b: B) -> impl Future<Output = Select2<A::Output, B::Output>> + OptionalSend
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
    {
        TokioRuntime::select2(a, b)
    }

    fn select3<A, B, C>(
        a: A,
        b: B,
        c: C,
    ) -> impl Future<Output = Select3<A::Output, B::Output, C::Output>> + OptionalSend
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
        C: Future + OptionalSend,
    {
        TokioRuntime::select3(a, b, c)
    }

    fn select4<A, B, C, D>(
        a: A,
        b: B,
        c: C,
        d: D,
    ) -> impl Future<Output = Select4<A::Output, B::Output, C::Output, D::Output>> + OptionalSend
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
        C: Future + OptionalSend,
        D: Future + OptionalSend,
    {
        TokioRuntime::select4(a, b, c, d)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        match draw_seed() {
            Some(seed) => Randomness::Seeded(SmallRng::seed_from_u64(seed)),
            None => Randomness::System(rand::rng()),
        }
    }

    fn new(threads: usize) -> Self {
        Self {
            tokio: TokioRuntime::new(threads),
        }
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.tokio.block_on(future)
    }

    fn spawn_blocking<F, T>(function: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let task = spawn_blocking_boxed(Box::new(move || -> AnyOutput { Box::new(function()) }));
        async {
            let output = task.await.map_err(io::Error::other)?;
            Ok(*output
                .downcast::<T>()
                .expect("the task returns the function's output"))
        }
    }
}

/// The output of a blocking function of any type.
type AnyOutput = Box<dyn Any + Send>;

/// The function runs to completion even if the handle is dropped.
#[inline(never)]
fn spawn_blocking_boxed(function: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    if is_seeded() {
        Runtime::spawn(async { function() })
    } else {
        tokio::task::spawn_blocking(function)
    }
}

fn is_seeded() -> bool {
    SCOPE.try_with(|scope| scope.seed.is_some()).unwrap_or(false)
}

/// Returns the current scope's seed and advances it.
fn draw_seed() -> Option<u64> {
    let drawn_seed = SCOPE.try_with(|scope| {
        let seed = scope.seed.as_ref()?;
        let current_seed = seed.get();
        seed.set(mix(current_seed, NEXT_DRAW_STEP));
        Some(current_seed)
    });
    drawn_seed.ok().flatten()
}

/// Two different odd steps, so that a child's sequence and its parent's never coincide.
const CHILD_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
const NEXT_DRAW_STEP: u64 = 0xd1b5_4a32_d192_ed03;

/// SplitMix64 (Steele, Lea, Flood 2014): a bijection in which each bit of the input affects half
/// of the output.
fn mix(seed: u64, step: u64) -> u64 {
    let mut hash = seed.wrapping_add(step);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{ScaledClock as Pace, ScaledInstant as PacedInstant};

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::rt::testing::Suite;

    async fn draws(seed: u64) -> Vec<u64> {
        Runtime::seeded(seed, async {
            let mut drawn = vec![Runtime::thread_rng().next_u64()];
            drawn.push(
                Runtime::spawn(async { Runtime::thread_rng().next_u64() })
                    .await
                    .unwrap(),
            );
            drawn.push(Runtime::thread_rng().next_u64());
            drawn
        })
        .await
    }

    #[tokio::test]
    async fn a_seed_decides_every_draw() {
        let first = draws(7).await;
        assert_eq!(first, draws(7).await);
        assert_ne!(first, draws(8).await);
        assert!(first[0] != first[1] && first[1] != first[2] && first[0] != first[2]);
    }

    #[tokio::test]
    async fn without_a_seed_system_randomness_is_used() {
        assert!(matches!(Runtime::thread_rng(), Randomness::System(_)));
        let spawned = Runtime::spawn(async { matches!(Runtime::thread_rng(), Randomness::System(_)) });
        assert!(spawned.await.unwrap());
    }

    #[tokio::test]
    async fn inside_a_scope_everything_runs_on_one_thread() {
        let here = thread::current().id();
        let ids = || async {
            let (tell, receiver) = tokio::sync::oneshot::channel();
            let dedicated = Runtime::spawn_thread("dedicated", async {
                let _ = tell.send((thread::current().id(), Runtime::random_16_bytes()));
            })
            .unwrap();
            let blocking = Runtime::spawn_blocking(|| thread::current().id()).await.unwrap();
            let mut set = tokio::task::JoinSet::new();
            set.spawn(Runtime::inherited(async { Runtime::random_16_bytes() }));
            let drawn = set.join_next().await.unwrap().unwrap();
            let (thread, other) = receiver.await.unwrap();
            drop(dedicated);
            (thread, blocking, [drawn, other])
        };
        let (thread, blocking, first) = Runtime::seeded(7, ids()).await;
        assert_eq!((thread, blocking), (here, here));
        assert_ne!(first[0], first[1]);
        assert_eq!(first, Runtime::seeded(7, ids()).await.2);
        let (thread, blocking, _) = ids().await;
        assert!(thread != here && blocking != here);
    }

    #[tokio::test]
    async fn a_blocking_function_returns_its_output_or_its_panic() {
        let run = || async {
            assert_eq!(Runtime::spawn_blocking(|| "output").await.unwrap(), "output");
            let panicking = Runtime::spawn_blocking(|| -> u8 { panic!("on purpose") });
            assert!(panicking.await.unwrap_err().to_string().contains("panicked"));
        };
        run().await;
        Runtime::seeded(7, run()).await;
    }

    #[tokio::test]
    async fn boxed_and_unboxed_tasks_inherit_the_same_seed() {
        let draw = || async { Runtime::random_16_bytes() };
        let boxed = Runtime::seeded(7, async { Runtime::spawn(draw()).await.unwrap() }).await;
        let unboxed = Runtime::seeded(7, async { Runtime::spawn_unboxed(draw()).await.unwrap() }).await;
        assert_eq!(boxed, unboxed);
    }

    #[test]
    fn openrafts_runtime_suite_passes() {
        Suite::<Runtime>::test_all();
    }
}
