//! Runs one round of load and measures its cost for each process.

use super::{Spread, Usage, disk_writes::host_bytes_written};
use crate::{
    BenchmarkError,
    peers::{Cluster, run_number},
    progress::log_progress,
};
use conclave_load::{Driver, Measurement, Pace, Plan, Progress, RandomSampler, Secrets, run};
use std::time::Duration;

/// The unmeasured time at the start of a round. A short round warms up for a third of its duration.
const WARM_UP: Duration = Duration::from_secs(2);
/// The number of clients that load the data set. It is high, because loading only needs to be fast.
pub(crate) const FILLERS: usize = 256;

/// The results of one round.
pub(crate) struct Round {
    pub measured: Measurement,
    /// The number of operations, including the warm-up.
    pub operations: f64,
    /// Each server's CPU time per operation, in microseconds, in the order of the PIDs given.
    pub server_us: Vec<f64>,
    /// The load generator's CPU time per operation, in microseconds.
    pub client_us: f64,
    /// The bytes written to disk per operation, if the host exposes its disks.
    pub written_bytes: Option<f64>,
}

impl Round {
    /// Returns the CPU time per operation of all servers together, in microseconds.
    pub(crate) fn total_server_us(&self) -> f64 {
        self.server_us.iter().sum()
    }
}

/// Repeated rounds of one measurement.
#[derive(Default)]
pub(crate) struct Rounds(Vec<Round>);

/// Builds a plan with a fixed rate, or a closed loop if `per_second` is `None`.
pub(crate) fn plan(per_second: Option<f64>, seconds: u32) -> Plan {
    let duration = Duration::from_secs(seconds.into());
    Plan {
        pace: per_second.map_or(Pace::Closed, |per_second| Pace::Open { per_second }),
        warm_up: WARM_UP.min(duration / 3),
        duration,
        operations: None,
    }
}

/// Runs one round against the servers with these PIDs.
///
/// # Errors
/// Fails if no operation succeeded or a process cannot be inspected.
pub(crate) async fn round<D: Driver>(
    plan: Plan,
    drivers: Vec<D>,
    servers: &[u32],
) -> Result<Round, BenchmarkError> {
    let look = || -> Result<Vec<Usage>, BenchmarkError> {
        let pids = servers.iter().copied().chain([std::process::id()]);
        pids.map(Usage::of).collect()
    };
    let round = run_number();
    let drivers = drivers
        .into_iter()
        .map(|driver| RandomSampler::new(driver, round));
    let drivers = drivers.collect();
    let progress = Progress::default();
    // Flush earlier rounds' writes, so that they are not counted here.
    rustix::fs::sync();
    let (before, sent_before) = (look()?, host_bytes_written()?);
    let measured = run(plan, drivers, progress.clone()).await;
    let after = look()?;
    rustix::fs::sync();
    let sent_after = host_bytes_written()?;
    if let Some((reason, times)) = measured.reasons().iter().next() {
        log_progress(format!("{times} × {reason}"));
    }
    if measured.operations() == 0 {
        return Err("no operation succeeded".into());
    }
    // The CPU time includes the warm-up, so the count must too.
    let operations = progress.operations() as f64;
    let mut processor_us: Vec<f64> = before
        .iter()
        .zip(&after)
        .map(|(before, after)| (after.processor - before.processor).as_micros() as f64 / operations)
        .collect();
    let client_us = processor_us.pop().expect("this process is the last one");
    let sent = sent_before.zip(sent_after).map(|(before, after)| after - before);
    Ok(Round {
        measured,
        operations,
        server_us: processor_us,
        client_us,
        written_bytes: sent.map(|bytes| bytes as f64 / operations),
    })
}

/// Creates each secret once, with clients on every node. Returns the elapsed time.
///
/// # Errors
/// Fails if any secret was not created.
pub(crate) async fn fill<C: Cluster>(cluster: &C, secrets: &Secrets) -> Result<Duration, BenchmarkError> {
    let count = secrets.count() as u64;
    log_progress(format!("{}: loading {count} secrets", cluster.name()));
    let callers = (0..FILLERS).map(|client| cluster.filling(client % cluster.len(), secrets));
    perform_all(cluster.name(), count, callers.collect()).await
}

/// Performs `count` operations as fast as possible. Returns the elapsed time.
///
/// # Errors
/// Fails if any operation does.
pub(crate) async fn perform_all<D: Driver>(
    label: &str,
    count: u64,
    drivers: Vec<D>,
) -> Result<Duration, BenchmarkError> {
    let started = tokio::time::Instant::now();
    let progress = Progress::default();
    let filling = run(Plan::of_operations(count), drivers, progress.clone());
    let saying = async {
        loop {
            tokio::time::sleep(Duration::from_secs(15)).await;
            log_progress(format!("{label}: {} of {count}", progress.operations()));
        }
    };
    let filled = tokio::select! {
        biased;
        filled = filling => filled,
        () = saying => unreachable!("the progress loop never ends"),
    };
    match filled.reasons().iter().next() {
        Some((reason, _)) => Err(format!("{label}: {} operations failed: {reason}", filled.errors()).into()),
        None => Ok(started.elapsed()),
    }
}

impl Rounds {
    /// Adds a round.
    pub(crate) fn push(&mut self, round: Round) {
        self.0.push(round);
    }

    /// Collects one figure from each round.
    pub(crate) fn spread(&self, figure: impl Fn(&Round) -> f64) -> Spread {
        Spread::of(self.0.iter().map(figure))
    }

    /// Returns the operations per second.
    pub(crate) fn per_second(&self) -> Spread {
        self.spread(|round| round.measured.per_second())
    }

    /// Returns the latency at the quantile `share`.
    pub(crate) fn latency_ms(&self, share: f64) -> Spread {
        self.spread(|round| round.measured.latency_ms(share))
    }

    /// Formats the median rate and server CPU time, as in `5,841/s at 237 µs`.
    pub(crate) fn format_summary(&self) -> String {
        let rate = super::thousands(self.per_second().median());
        let cpu_us = super::thousands(self.spread(Round::total_server_us).median());
        format!("{rate}/s at {cpu_us} µs")
    }

    /// Formats each server's CPU time per operation in microseconds, as in `186 + 104 + 104`.
    pub(crate) fn server_us(&self) -> String {
        let servers = self.0.first().map_or(0, |round| round.server_us.len());
        let each = (0..servers).map(|server| self.spread(|round| round.server_us[server]).median());
        each.map(super::thousands).collect::<Vec<_>>().join(" + ")
    }

    /// Returns the bytes written to disk per operation, if the host exposes its disks.
    pub(crate) fn written_bytes(&self) -> Option<Spread> {
        let each: Option<Vec<f64>> = self.0.iter().map(|round| round.written_bytes).collect();
        each.map(Spread::of)
    }

    /// Returns the number of failed operations in all rounds.
    pub(crate) fn errors(&self) -> u64 {
        self.0.iter().map(|round| round.measured.errors()).sum()
    }

    /// Divides each round's figure by that of the matching round of `other`, which ran next to it in time.
    pub(crate) fn ratio(&self, other: &Self, figure: impl Fn(&Round) -> f64) -> Spread {
        let pairs = self.0.iter().zip(&other.0);
        Spread::of(pairs.map(|(one, other)| figure(one) / figure(other)))
    }

    /// Divides each round's rate by that of the matching round of `other`.
    pub(crate) fn rate_ratio(&self, other: &Self) -> Spread {
        self.ratio(other, |round| round.measured.per_second())
    }
}
