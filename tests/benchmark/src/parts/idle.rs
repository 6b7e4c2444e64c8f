//! Measures the CPU time of idle clusters, compared with etcd's at the same heartbeat interval. All clusters run
//! concurrently, because a paused one would wake with overdue timers.

use super::{conclave, etcd_caveat};
use crate::{
    BenchmarkError,
    measure::{Estimate, Spread, Usage, thousands},
    page::PageRow,
    peers::{Cluster, Conclave, Etcd},
    report::{Section, Table},
    runner::Runner,
    summary::{Figure, SummaryLine, SummarySubject},
    time_plan::IDLE_ROUND_FACTOR,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Conclave's default between nearby nodes. Its heartbeat interval is a third of that.
const ELECTION_TIMEOUT_S: f64 = 0.15;
/// The same heartbeat interval. etcd rejects an election timeout of less than five intervals.
const ETCD_TIMING: &[&str] = &["--heartbeat-interval=50", "--election-timeout=250"];

/// One cluster's rounds.
struct IdleCluster {
    label: String,
    pids: Vec<u32>,
    /// The CPU time of all nodes in each round, in percent of a core.
    percent: Vec<f64>,
}

pub(super) async fn run(runner: &Runner<'_>) -> Result<Section, BenchmarkError> {
    let (options, setup) = (runner.options, &runner.options.setup);
    let etcd = Etcd::start_with_flags(setup.etcd(), &setup.folder.join("etcd"), ETCD_TIMING).await?;
    let mut builds = vec![conclave(setup, "conclave").await?];
    if let Some(program) = &setup.baseline {
        let baseline = Conclave::start(program, &setup.folder.join("baseline"), &[]).await?;
        builds.push(baseline.with_label("baseline"));
    }
    let mut clusters = vec![IdleCluster::new(&etcd)];
    clusters.extend(builds.iter().map(IdleCluster::new));

    let round_time = Duration::from_secs((IDLE_ROUND_FACTOR * options.seconds).into());
    // A new cluster first raises its state machine version and runs its jobs.
    sleep(round_time).await;
    for _ in 0..runner.rounds(1) {
        let before: Result<Vec<_>, _> = clusters.iter().map(IdleCluster::cpu_time).collect();
        let started = Instant::now();
        sleep(round_time).await;
        for (cluster, before) in clusters.iter_mut().zip(before?) {
            let share = (cluster.cpu_time()? - before).div_duration_f64(started.elapsed());
            cluster.percent.push(100.0 * share);
        }
    }

    let (ours, theirs) = (&clusters[1], &clusters[0]);
    let ratio = |cluster: &IdleCluster| Estimate::of_sums(&cluster.percent, &theirs.percent);
    let mut table = Table::new(&["program", "% of a core, all nodes"]);
    for cluster in &clusters {
        let percent = Spread::of(cluster.percent.iter().copied());
        table.row([cluster.label.clone(), percent.to_string()]);
    }
    let [our_percent, their_percent] = [ours, theirs].map(|cluster| thousands(cluster.mean_percent()));
    let figure = Figure {
        estimate: ratio(ours),
        detail: format!("{our_percent}% of a core against {their_percent}%"),
        errors: 0,
    };
    let text = format!(
        "{our_percent}% of a core; etcd: {their_percent}%; ratio {}",
        figure.estimate
    );
    let caveat = etcd_caveat(options, etcd.name()).or(heartbeat_caveat(&builds[0]).await?);
    let mut line = SummaryLine::new(SummarySubject::Idle, figure, caveat);
    line.baseline = clusters.get(2).map(ratio);
    Ok(Section {
        lines: vec![line],
        page_rows: vec![(PageRow::Idle, vec![text])],
        ..Section::new(vec![table])
    })
}

/// On a busy host, the leader measures long round trips and sends fewer heartbeats than etcd.
async fn heartbeat_caveat(cluster: &Conclave) -> Result<Option<&'static str>, BenchmarkError> {
    let metrics = cluster.metrics(cluster.leader().await?).await?;
    let timeout_s = metrics.decimal("conclave_raft_election_timeout_seconds");
    let is_same = timeout_s.is_some_and(|timeout_s| (timeout_s - ELECTION_TIMEOUT_S).abs() < 0.005);
    Ok((!is_same).then_some("a different heartbeat interval"))
}

impl IdleCluster {
    fn new<C: Cluster>(cluster: &C) -> Self {
        Self {
            label: cluster.name().to_owned(),
            pids: cluster.pids_from(0),
            percent: Vec::new(),
        }
    }

    fn cpu_time(&self) -> Result<Duration, BenchmarkError> {
        self.pids.iter().map(|pid| Ok(Usage::of(*pid)?.processor)).sum()
    }

    fn mean_percent(&self) -> f64 {
        self.percent.iter().sum::<f64>() / self.percent.len() as f64
    }
}
