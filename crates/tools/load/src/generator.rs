//! The load generator: runs drivers for a set time and measures their operations. A driver is one client with
//! one connection, to any kind of server.

use super::Measurement;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::Instant};

/// One client, which performs one operation at a time.
pub trait Driver: Send + 'static {
    /// Performs the operation with this number. Numbers are unique within a run.
    ///
    /// # Errors
    /// A description of why the operation failed.
    fn perform(&mut self, number: u64) -> impl Future<Output = Result<(), String>> + Send;
}

/// When operations start.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    /// Closed loop: each client starts its next operation when the previous one finishes.
    Closed,
    /// Open loop: operations start at a fixed total rate, whether or not earlier ones have finished. If no
    /// client is free, the wait counts as latency.
    Open {
        /// Operations per second; greater than 0.
        per_second: f64,
    },
}

/// The duration and pace of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// When operations start.
    pub pace: Pace,
    /// Operations that are scheduled in this initial period are performed but not measured.
    pub warm_up: Duration,
    /// The measured period, after the warm-up.
    pub duration: Duration,
    /// If set, the run also ends once this many operations have started.
    pub operations: Option<u64>,
}

impl Plan {
    /// A closed-loop run of this many operations.
    pub fn of_operations(operations: u64) -> Self {
        Self {
            pace: Pace::Closed,
            warm_up: Duration::ZERO,
            duration: Duration::from_secs(86_400),
            operations: Some(operations),
        }
    }
}

/// A live counter of a run's operations. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicU64>);

impl Progress {
    /// The number of finished operations, including the warm-up.
    pub fn operations(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Runs the plan with these drivers, and returns the combined measurements.
pub async fn run<D: Driver>(plan: Plan, drivers: Vec<D>, progress: Progress) -> Measurement {
    let next = Arc::new(AtomicU64::new(0));
    let run_start = Instant::now();
    let mut clients = JoinSet::new();
    for driver in drivers {
        let (next, progress) = (next.clone(), progress.clone());
        clients.spawn(run_driver(plan, run_start, driver, next, progress));
    }
    let mut total = Measurement::new(plan.duration);
    while let Some(task_result) = clients.join_next().await {
        match task_result {
            Ok(measurement) => total.add(&measurement),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
    total
}

async fn run_driver<D: Driver>(
    plan: Plan,
    run_start: Instant,
    mut driver: D,
    next: Arc<AtomicU64>,
    progress: Progress,
) -> Measurement {
    let counted_from = run_start + plan.warm_up;
    let until = counted_from + plan.duration;
    let mut measurement = Measurement::new(plan.duration);
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if plan.operations.is_some_and(|operations| number >= operations) {
            return measurement;
        }
        let start = match plan.pace {
            Pace::Closed => Instant::now(),
            Pace::Open { per_second } => run_start + Duration::from_secs_f64(number as f64 / per_second),
        };
        if start >= until {
            return measurement;
        }
        // The timer rounds up to a millisecond, which a closed loop would count as latency.
        if plan.pace != Pace::Closed {
            tokio::time::sleep_until(start).await;
        }
        let outcome = driver.perform(number).await;
        let end = Instant::now();
        progress.0.fetch_add(1, Ordering::Relaxed);
        // In a closed loop, counting an operation that finishes after the period would overstate the rate.
        let counts = start >= counted_from && (plan.pace != Pace::Closed || end <= until);
        match outcome {
            Ok(()) if counts => measurement.succeeded(end - start),
            Err(reason) if counts => measurement.failed(reason),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that stalls once.
    struct StallingDriver {
        stalls_at: u64,
        stall: Duration,
    }

    impl Driver for StallingDriver {
        async fn perform(&mut self, number: u64) -> Result<(), String> {
            if number == self.stalls_at {
                tokio::time::sleep(self.stall).await;
            }
            if number == 7 { Err("seven".into()) } else { Ok(()) }
        }
    }

    fn single_driver(stalls_at: u64) -> Vec<StallingDriver> {
        let stall = Duration::from_millis(500);
        vec![StallingDriver { stalls_at, stall }]
    }

    #[tokio::test]
    async fn an_open_loop_counts_what_waited_behind_a_stall() {
        let plan = Plan {
            pace: Pace::Open { per_second: 100.0 },
            warm_up: Duration::ZERO,
            duration: Duration::from_secs(1),
            operations: None,
        };
        let measured = run(plan, single_driver(20), Progress::default()).await;
        assert_eq!(measured.operations(), 99);
        assert_eq!(measured.errors(), 1);
        // The stall lasts half of the second, and delays the operations queued behind it. A busy host adds
        // more.
        let slow = measured.count_slower_than(Duration::from_millis(5));
        assert!(slow >= 45, "{slow}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_loop_adds_no_delay() {
        // Between two ticks of the timer.
        tokio::time::advance(Duration::from_micros(100)).await;
        let started = Instant::now();
        let measured = run(Plan::of_operations(5), single_driver(9), Progress::default()).await;
        assert_eq!((measured.operations(), started.elapsed()), (5, Duration::ZERO));
    }

    #[tokio::test]
    async fn the_warm_up_is_not_counted() {
        let plan = Plan {
            pace: Pace::Open { per_second: 100.0 },
            warm_up: Duration::from_millis(500),
            duration: Duration::from_millis(500),
            operations: None,
        };
        let progress = Progress::default();
        let measured = run(plan, single_driver(0), progress.clone()).await;
        assert_eq!(progress.operations(), 100);
        assert_eq!((measured.operations(), measured.errors()), (50, 0));
    }
}
