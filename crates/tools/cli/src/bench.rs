//! `conclave bench`: measures a cluster's throughput and latency.

use super::{
    CliError,
    connection::Connection,
    output::{Format, table},
    progress::Progress as ProgressLine,
    units,
};
use clap::Args;
use conclave_client::connector::Trust;
use conclave_load::{
    Driver, Measurement, Pace, Plan, Progress, RandomSampler, Secrets, Target, Workload, WorkloadClient, run,
};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How often the progress line is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Measure throughput and latency under load
///
/// Creates secrets under a prefix, runs the workload on them, and leaves them in place. Clients are spread
/// evenly over the given addresses; give one address to measure one node. Each get writes an audit entry,
/// unless the mount counts repeated reads.
#[derive(Args, Debug)]
pub struct Bench {
    /// The workload
    kind: Workload,
    /// Number of clients, each with one connection and one request at a time
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// Total operations per second, evenly spaced (open loop); latency is measured from each scheduled start.
    /// Default: each client sends its next request when it gets a response (closed loop)
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Duration of the measurement
    #[arg(long = "duration", alias = "duration-s", value_name = "DURATION", default_value = "10s",
          value_parser = units::seconds(1..=86_400))]
    duration_s: u64,
    /// Unmeasured warm-up before it
    #[arg(long = "warm-up", alias = "warm-up-s", value_name = "DURATION", default_value = "2s",
          value_parser = units::seconds(0..=3_600))]
    warm_up_s: u64,
    /// Number of secrets
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    secrets: u32,
    /// Size of each value, from 32 bytes to 1MiB
    #[arg(long = "value-size", alias = "value-bytes", value_name = "SIZE", default_value = "256B",
          value_parser = units::bytes(32..=1_048_576))]
    value_bytes: u64,
    /// Prefix of the secrets' names
    #[arg(long, value_name = "PREFIX", default_value = "bench/")]
    prefix: String,
    /// Reuse the secrets of an earlier run instead of creating them
    #[arg(long)]
    filled: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Bench {
    pub fn run(self, format: Format) -> Result<(), CliError> {
        // Unlike the other commands, this one needs several threads.
        tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
            .map_err(|error| CliError::Other(format!("cannot start: {error}")))?
            .block_on(self.measure(format))
    }

    async fn targets(&self) -> Result<Vec<Target>, CliError> {
        let settings = self.connection.settings()?;
        let connector = settings.connector()?;
        let urls = connector.addresses().to_vec();
        if let Some(proxy) = urls.iter().find_map(|url| connector.proxy(url)) {
            return Err(CliError::Usage(format!(
                "`bench` cannot measure through {proxy}; to connect directly, set CONCLAVE_USE_PROXY=false"
            )));
        }
        // The load's own connections neither download a CA nor explain why one is not trusted.
        if !matches!(settings.trust, Trust::File(_)) {
            settings.client()?.authorities().await?;
        }
        Ok(Target::with_tls(urls, connector.tls(), Target::HTTP_1)?)
    }

    async fn measure(self, format: Format) -> Result<(), CliError> {
        let mut targets = self.targets().await?;
        if let Some(token) = self.connection.token()? {
            targets = targets
                .into_iter()
                .map(|target| target.with_token(&token))
                .collect();
        }
        let secrets = Secrets::new(&self.prefix, self.secrets as usize, self.value_bytes as usize);
        if !self.filled {
            let fillers = self.create_clients(&targets, |target| {
                WorkloadClient::filling(target, secrets.clone())
            });
            let fill_measurement = run_with_progress(
                format,
                "filling",
                Plan::of_operations(self.secrets.into()),
                fillers,
            )
            .await;
            fail_on_errors(&fill_measurement)?;
        }
        // The time seeds the run, so that each run has different values and random choices.
        let started_ns = SystemTime::now().duration_since(UNIX_EPOCH);
        let started_ns = started_ns.map_or(0, |since| since.as_nanos() as u64);
        let callers = self.create_clients(&targets, |target| {
            let caller = WorkloadClient::working(target, secrets.clone(), self.kind, started_ns);
            RandomSampler::new(caller, started_ns)
        });
        let plan = Plan {
            pace: self.rate.map_or(Pace::Closed, |rate| Pace::Open {
                per_second: rate.into(),
            }),
            warm_up: Duration::from_secs(self.warm_up_s),
            duration: Duration::from_secs(self.duration_s),
            operations: None,
        };
        let measurement = run_with_progress(format, "measuring", plan, callers).await;
        let mut json = measurement.json();
        json["clients"] = self.clients.into();
        json["rate"] = self.rate.into();
        format.print(&json, || text(&measurement))?;
        if measurement.operations() == 0 {
            fail_on_errors(&measurement)
        } else {
            Ok(())
        }
    }

    fn create_clients<D>(&self, targets: &[Target], make: impl Fn(Target) -> D) -> Vec<D> {
        let spread = targets.iter().cycle().take(self.clients as usize);
        spread.map(|target| make(target.clone())).collect()
    }
}

async fn run_with_progress<D: Driver>(
    format: Format,
    label: &str,
    plan: Plan,
    drivers: Vec<D>,
) -> Measurement {
    let line = ProgressLine::start(format, label.to_owned());
    let progress = Progress::default();
    let counter = progress.clone();
    let (start, operations) = (Instant::now(), plan.operations);
    let total_duration = plan.warm_up.saturating_add(plan.duration);
    let progress_loop = async {
        let mut before = 0;
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let now = counter.operations();
            let per_second = (now - before) as f64 / PROGRESS_INTERVAL.as_secs_f64();
            match operations {
                Some(total) => line.set_position(now, total),
                None => line.set_position(
                    start.elapsed().as_millis() as u64,
                    total_duration.as_millis() as u64,
                ),
            }
            line.set_message(format!("{label}: {now} operations, {per_second:.0}/s"));
            before = now;
        }
    };
    tokio::select! {
        biased;
        measurement = run(plan, drivers, progress) => measurement,
        () = progress_loop => unreachable!("the progress loop never returns"),
    }
}

fn text(measurement: &Measurement) -> String {
    let headings = [
        "PER SECOND",
        "OPERATIONS",
        "ERRORS",
        "P50 MS",
        "P90 MS",
        "P99 MS",
        "P99.9 MS",
        "MAX MS",
    ];
    let latency = |share| format!("{:.2}", measurement.latency_ms(share));
    let row = [
        format!("{:.0}", measurement.per_second()),
        measurement.operations().to_string(),
        measurement.errors().to_string(),
        latency(0.5),
        latency(0.9),
        latency(0.99),
        latency(0.999),
        latency(1.0),
    ];
    let mut lines = vec![table(headings, &[row])];
    lines.extend(
        measurement
            .reasons()
            .iter()
            .map(|(reason, times)| format!("{times} × {reason}")),
    );
    lines.join("\n")
}

/// Fails if any request in the run failed.
fn fail_on_errors(measurement: &Measurement) -> Result<(), CliError> {
    match measurement.reasons().iter().next() {
        Some((reason, _)) => Err(CliError::Other(format!(
            "{} requests failed, for example: {reason}",
            measurement.errors()
        ))),
        None => Ok(()),
    }
}
