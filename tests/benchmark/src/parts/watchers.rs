//! Measures many change streams: how soon a change reaches them all, compared with etcd's watches, their
//! memory, and what they add to the CPU time of requests for other secrets.

use super::{
    FEW_SECRETS, VALUE_BYTES, etcd, etcd_caveat,
    rates::{HEADINGS, load, row},
    secrets,
    workload::Scenario,
};
use crate::{
    BenchmarkError,
    measure::{Estimate, Fleet, Rounds, Spread, Usage, fill, thousands, whole},
    options::Options,
    page::PageRow,
    peers::{Cluster, Conclave, Watcher},
    progress::log_progress,
    report::{Section, Table},
    runner::Runner,
    summary::{Figure, SummaryLine, SummarySubject},
};
use conclave_load::{Driver, Secrets, Workload};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// One address has all connections, and those of the previous round may still be closing.
const LIMITS: [(&str, &str); 3] = [
    ("limits.connections", "8192"),
    ("limits.connections_per_source", "8192"),
    ("limits.streams", "32768"),
];
const CHANGES_PER_ROUND: u64 = 5;
/// The time before each change, in which the nodes finish their work on the last.
const CHANGE_INTERVAL: Duration = Duration::from_millis(200);

/// One program's rounds with all streams on one secret.
#[derive(Default)]
struct FanOut {
    /// Each round's mean time from sending a put until the last stream has the change.
    delivery_ms: Vec<f64>,
    /// From the first round only, because later ones reuse the memory that it has freed.
    kib_per_stream: Option<f64>,
}

pub(super) async fn run(runner: &Runner<'_>) -> Result<Section, BenchmarkError> {
    let (cluster, watchers) = start(runner.options, "conclave").await?;
    let mut section = Section::default();
    measure_fan_out(runner, &cluster, &watchers, &mut section).await?;
    measure_requests(runner, &cluster, &watchers, &mut section).await?;
    Ok(section)
}

async fn start(options: &Options, folder: &str) -> Result<(Conclave, Vec<Watcher>), BenchmarkError> {
    let setup = &options.setup;
    let cluster = Conclave::start(&setup.conclave()?, &setup.folder.join(folder), &LIMITS).await?;
    let watchers = Watcher::of_conclave(&cluster, options.watchers as usize).await?;
    Ok((cluster, watchers))
}

async fn measure_fan_out(
    runner: &Runner<'_>,
    cluster: &Conclave,
    watchers: &[Watcher],
    section: &mut Section,
) -> Result<(), BenchmarkError> {
    let options = runner.options;
    let etcd = etcd(&options.setup, "etcd").await?;
    let etcd_watchers = etcd.watchers(watchers.len());
    let (mut ours, mut theirs) = (FanOut::default(), FanOut::default());
    for _ in 0..runner.rounds(1) {
        ours.round(cluster, watchers).await?;
        theirs.round(&etcd, &etcd_watchers).await?;
    }

    let streams = whole(watchers.len() as f64);
    let mut table = Table::new(&[
        "program",
        "streams",
        "until the last has a change, ms",
        "resident KiB per stream",
    ]);
    for (name, side) in [(cluster.name(), &ours), (etcd.name(), &theirs)] {
        table.row([
            name.to_owned(),
            streams.clone(),
            Spread::of(side.delivery_ms.iter().copied()).to_string(),
            thousands(side.kib()),
        ]);
    }
    section.tables.push(table);
    let [our_ms, their_ms] = [&ours, &theirs].map(|side| thousands(side.mean_ms()));
    let [our_kib, their_kib] = [&ours, &theirs].map(|side| thousands(side.kib()));
    let delivery = Figure {
        estimate: Estimate::of_sums(&ours.delivery_ms, &theirs.delivery_ms),
        detail: format!("{our_ms} ms against {their_ms} ms, for {streams} streams"),
        errors: 0,
    };
    let memory = Figure::single(ours.kib(), format!("etcd: {their_kib} KiB"));
    let delivery_text = format!("{our_ms} ms; etcd: {their_ms} ms; ratio {}", delivery.estimate);
    let memory_text = format!("{our_kib} KiB; etcd: {their_kib} KiB");
    section.page_rows.extend([
        (PageRow::Delivery, vec![delivery_text]),
        (PageRow::StreamMemory, vec![memory_text]),
    ]);
    let caveat = etcd_caveat(options, etcd.name());
    section.lines.extend([
        SummaryLine::new(SummarySubject::Delivery, delivery, caveat),
        SummaryLine::new(SummarySubject::StreamMemory, memory, options.caveat()),
    ]);
    Ok(())
}

/// Neither cluster is paused, because the streams' heartbeats would accumulate.
async fn measure_requests(
    runner: &Runner<'_>,
    watched: &Conclave,
    watchers: &[Watcher],
    section: &mut Section,
) -> Result<(), BenchmarkError> {
    let (options, secrets) = (runner.options, secrets(FEW_SECRETS));
    let (unwatched, _) = start(options, "unwatched").await?;
    let clusters = [watched, &unwatched];
    for cluster in clusters {
        fill(cluster, &secrets).await?;
    }
    let other_secrets = Secrets::new(Watcher::PREFIX, watchers.len(), VALUE_BYTES);
    let mut fleet = Fleet::open(watchers, &other_secrets).await?;
    // A lead-in. The first entry after a stream's opening makes it check its caller once more.
    for cluster in clusters {
        let work = Scenario::at_leader(Workload::Get);
        work.round(cluster, &secrets, load(options)).await?;
    }
    let (mut table, streams) = (Table::new(&HEADINGS), whole(watchers.len() as f64));
    for (kind, subject, page_row) in [
        (Workload::Get, SummarySubject::WatchedGets, PageRow::WatchedGet),
        (Workload::Put, SummarySubject::WatchedPuts, PageRow::WatchedPut),
    ] {
        let work = Scenario::at_leader(kind);
        let (mut rounds, mut order) = ([Rounds::default(), Rounds::default()], [0_usize, 1]);
        for _ in 0..runner.rounds(1) {
            for side in order {
                rounds[side].push(work.round(clusters[side], &secrets, load(options)).await?);
            }
            order.reverse();
        }
        fleet.check_quiet()?;
        let [with, without] = &rounds;
        let name = work.name();
        table.row(row(&format!("{name}, {streams} streams"), watched.name(), with));
        table.row(row(&format!("{name}, no streams"), unwatched.name(), without));
        let figure = Figure {
            estimate: with.cpu_ratio(without),
            ..Figure::rate_ratio(with, without)
        };
        let cells = vec![figure.estimate.to_string()];
        section.page_rows.push((page_row, cells));
        section
            .lines
            .push(SummaryLine::new(subject, figure, options.caveat()));
    }
    section.tables.push(table);
    Ok(())
}

impl FanOut {
    /// Opens the streams, changes their secret several times, and closes them. Both programs' streams together
    /// could exceed this process's limit of open files.
    async fn round<C: Cluster>(&mut self, cluster: &C, watchers: &[Watcher]) -> Result<(), BenchmarkError> {
        let (secret, leader) = (
            Secrets::new(Watcher::PREFIX, 1, VALUE_BYTES),
            cluster.leader().await?,
        );
        let resident_kib = || -> Result<f64, BenchmarkError> {
            let pids = cluster.pids_from(leader).into_iter();
            pids.map(|pid| Ok(Usage::of(pid)?.resident_bytes as f64 / 1024.0))
                .sum()
        };
        let before_kib = resident_kib()?;
        let mut fleet = Fleet::open(watchers, &secret).await?;
        let mut writer = cluster.working(leader, &secret, Workload::Put);
        let mut total = Duration::ZERO;
        for number in 0..=CHANGES_PER_ROUND {
            sleep(CHANGE_INTERVAL).await;
            let started = Instant::now();
            writer.perform(number).await?;
            let delivery = fleet.last_arrival().await? - started;
            // The first put also opens the writer's connection.
            if number > 0 {
                total += delivery;
            }
        }
        fleet.check_quiet()?;
        let kib_per_stream = (resident_kib()? - before_kib) / watchers.len() as f64;
        self.kib_per_stream.get_or_insert(kib_per_stream);
        let mean_ms = total.as_secs_f64() * 1e3 / CHANGES_PER_ROUND as f64;
        log_progress(format!(
            "{}: a change reaches all streams in {mean_ms:.0} ms",
            cluster.name()
        ));
        self.delivery_ms.push(mean_ms);
        Ok(())
    }

    fn mean_ms(&self) -> f64 {
        self.delivery_ms.iter().sum::<f64>() / self.delivery_ms.len() as f64
    }

    fn kib(&self) -> f64 {
        self.kib_per_stream.expect("a measurement has rounds")
    }
}
