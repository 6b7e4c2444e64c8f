//! Measures a cluster with a million secrets: throughput compared with a thousand secrets, memory, restart
//! time, and recovery of a wiped node.

use super::{
    FEW_SECRETS, conclave, secrets,
    workload::{Load, Scenario},
};
use crate::{
    BenchmarkError,
    measure::{RecordingDriver, Rounds, Spread, Timeline, Usage, fill, mebibytes, thousands},
    options::Options,
    peers::{Cluster, Conclave, READY_TIMEOUT, spread_over},
    progress::log_progress,
    report::{Section, Table},
    summary::{SummaryLine, SummarySubject},
};
use conclave_load::{Plan, Progress, Secrets, Workload, run as drive};
use std::{fs, time::Duration};
use tokio::time::{Instant, sleep};

/// Time for a node's background work after the load ends.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The target for an operation's time, as a multiple of its time with few secrets.
const TARGET_RATIO: f64 = 1.3;
/// The target for a node's memory with a million secrets.
const MEMORY_MIB: f64 = 512.0;

pub async fn run(options: &Options) -> Result<Section, BenchmarkError> {
    let setup = &options.setup;
    let (few, many) = (secrets(FEW_SECRETS), secrets(options.secrets as usize));
    let mut large = conclave(setup, "conclave-many").await?;
    let empty = Memory::of(&large).await?;
    let filled = fill(&large, &many).await?;
    sleep(SETTLE_TIME).await;
    let full = Memory::of(&large).await?;

    let small = conclave(setup, "conclave").await?;
    fill(&small, &few).await?;
    let (rates, rates_line) = rates(options, (&small, &few), (&large, &many)).await?;
    drop(small);
    sleep(SETTLE_TIME).await;
    let worked = Memory::of(&large).await?;
    let (mut memory, memory_line) = memory(
        options,
        [
            ("empty", empty),
            ("filled", full),
            ("after the rounds above", worked),
        ],
    );
    memory.remark(format!(
        "{} secrets were loaded in {:.0} s, by 256 clients of all three nodes.",
        options.secrets,
        filled.as_secs_f64()
    ));
    let restart = restart(options, &mut large, &many).await?;
    let wiped = measure_wiped_rejoin(options, &mut large, &many).await?;
    Ok(Section {
        lines: vec![rates_line, memory_line],
        ..Section::new("many", vec![rates, memory, restart, wiped])
    })
}

async fn rates(
    options: &Options,
    small: (&Conclave, &Secrets),
    large: (&Conclave, &Secrets),
) -> Result<(Table, SummaryLine), BenchmarkError> {
    let (mut found, mut compared) = (Vec::new(), Vec::new());
    let mut table = Table::new(&["work", "secrets", "per second", "median ms", "p99 ms", "errors"]);
    let load = Load {
        clients: options.setup.clients,
        per_second: None,
        seconds: options.seconds,
    };
    for work in [
        Scenario::at_leader(Workload::Put),
        Scenario::at_leader(Workload::Get),
        Scenario::at_follower(Workload::Poll),
    ] {
        let (mut of_few, mut of_many) = (Rounds::default(), Rounds::default());
        for _ in 0..options.rounds {
            of_few.push(work.round(small.0, small.1, load).await?);
            of_many.push(work.round(large.0, large.1, load).await?);
        }
        for (count, rounds) in [(small.1.count(), &of_few), (large.1.count(), &of_many)] {
            table.row([
                format!("{} at {}", work.name(), work.at.name()),
                thousands(count as f64),
                rounds.per_second().to_string(),
                rounds.latency_ms(0.5).to_string(),
                rounds.latency_ms(0.99).to_string(),
                rounds.errors().to_string(),
            ]);
        }
        // In a closed loop, latency is inversely proportional to throughput.
        let ratio = of_few.rate_ratio(&of_many);
        let target = format!("{}: at most {TARGET_RATIO} × the time", work.name());
        table.verdict(&target, format!("{ratio} ×"), ratio.median() <= TARGET_RATIO);
        let per_second = thousands(of_many.per_second().median());
        found.push(format!("{per_second} {}s", work.name()));
        compared.push(thousands(ratio.median()));
    }
    let line = SummaryLine {
        about: SummarySubject::Many,
        secrets: large.1.count(),
        found: format!("{} a second", found.join(", ")),
        compared: format!(
            "{} × the time with {}",
            compared.join(", "),
            thousands(small.1.count() as f64)
        ),
        target: format!("at most {TARGET_RATIO} ×"),
    };
    Ok((table, line))
}

/// The memory of all nodes, with the leader first.
pub(super) struct Memory {
    resident_mib: Vec<f64>,
    anonymous_mib: Vec<f64>,
}

impl Memory {
    pub(super) async fn of(cluster: &Conclave) -> Result<Self, BenchmarkError> {
        let pids = cluster.pids_from_leader().await?;
        let usage = pids.into_iter().map(Usage::of).collect::<Result<Vec<_>, _>>()?;
        let each = |bytes: fn(&Usage) -> u64| usage.iter().map(|of| mebibytes(bytes(of))).collect();
        Ok(Self {
            resident_mib: each(|usage| usage.resident_bytes),
            anonymous_mib: each(|usage| usage.anonymous_bytes),
        })
    }

    /// Formats the resident memory in MiB, as in `71, 70, 70`.
    pub(super) fn resident(&self) -> String {
        format_mib(&self.resident_mib)
    }

    /// Formats the resident memory that is not backed by a file.
    pub(super) fn anonymous(&self) -> String {
        format_mib(&self.anonymous_mib)
    }

    fn max_mib(&self) -> f64 {
        Spread::of(self.resident_mib.iter().copied()).max()
    }
}

fn format_mib(mib: &[f64]) -> String {
    let each: Vec<String> = mib.iter().map(|mib| thousands(*mib)).collect();
    each.join(", ")
}

fn memory(options: &Options, looks: [(&str, Memory); 3]) -> (Table, SummaryLine) {
    let mut table = Table::new(&[
        "memory of a node, leader first",
        "resident MiB",
        "anonymous MiB",
        "growth of the largest node per secret, bytes",
    ]);
    let empty_mib = looks[0].1.max_mib();
    for (when, memory) in &looks {
        let bytes = (memory.max_mib() - empty_mib) * f64::from(1 << 20);
        table.row([
            (*when).to_owned(),
            memory.resident(),
            memory.anonymous(),
            thousands(bytes / f64::from(options.secrets)),
        ]);
    }
    let most = looks[1].1.max_mib().max(looks[2].1.max_mib());
    table.verdict(
        &format!("at most {MEMORY_MIB} MiB at 1,000,000 secrets of 256 bytes"),
        format!("{} MiB at {} secrets", thousands(most), options.secrets),
        most <= MEMORY_MIB,
    );
    let line = SummaryLine {
        about: SummarySubject::Memory,
        secrets: options.secrets as usize,
        found: format!("{} MiB", thousands(most)),
        compared: format!("{} MiB empty", thousands(empty_mib)),
        target: format!("at most {MEMORY_MIB} MiB"),
    };
    (table, line)
}

async fn restart(
    options: &Options,
    cluster: &mut Conclave,
    secrets: &Secrets,
) -> Result<Table, BenchmarkError> {
    let (mut one, mut killed, mut all) = (Vec::new(), Vec::new(), Vec::new());
    let name = secrets.name(secrets.count() / 2);
    for _ in 0..options.rounds {
        for (orderly, times) in [(true, &mut one), (false, &mut killed)] {
            let node = (cluster.leader().await? + 1) % cluster.len();
            if orderly {
                cluster.stop(node).await?;
            } else {
                cluster.kill(node).await;
            }
            let started = Instant::now();
            cluster.start_node(node)?;
            cluster.wait_until_node_serves(node, &name).await?;
            times.push(started.elapsed().as_secs_f64());
            log_progress(format!(
                "conclave: a node served again after {:.1} s",
                started.elapsed().as_secs_f64()
            ));
        }
        for node in 0..cluster.len() {
            cluster.stop(node).await?;
        }
        let started = Instant::now();
        for node in 0..cluster.len() {
            cluster.start_node(node)?;
        }
        for node in 0..cluster.len() {
            cluster.wait_until_node_serves(node, &name).await?;
        }
        all.push(started.elapsed().as_secs_f64());
    }
    let mut table = Table::new(&["restart, from process start to the first successful get", "s"]);
    let (one, killed, all) = (Spread::of(one), Spread::of(killed), Spread::of(all));
    table.row(["a follower, stopped with SIGTERM".to_owned(), one.to_string()]);
    table.row(["a follower, killed".to_owned(), killed.to_string()]);
    table.row([
        "all three together, until each is ready".to_owned(),
        all.to_string(),
    ]);
    table.verdict(
        "restart to serving at 1,000,000 secrets at most 5 s",
        format!("{one} s at {} secrets", options.secrets),
        one.median() <= 5.0,
    );
    Ok(table)
}

async fn measure_wiped_rejoin(
    options: &Options,
    cluster: &mut Conclave,
    secrets: &Secrets,
) -> Result<Table, BenchmarkError> {
    cluster.wait_until_serving().await?;
    let leader = cluster.leader().await?;
    let wiped = (leader + 1) % cluster.len();
    let others: Vec<usize> = (0..cluster.len()).filter(|node| *node != wiped).collect();
    let moments = Timeline::default();
    let clients = spread_over(&others, options.setup.clients).map(|node| RecordingDriver {
        driver: cluster.working(node, secrets, Workload::Mixed),
        moments: moments.clone(),
        patience: READY_TIMEOUT,
    });
    let mut plan = Plan::of_operations(u64::MAX);
    plan.duration = READY_TIMEOUT * 10;
    let load = tokio::spawn(drive(plan, clients.collect(), Progress::default()));
    let before_s = Duration::from_secs(options.seconds.into());
    sleep(SETTLE_TIME).await;
    let before = Instant::now();
    sleep(before_s).await;
    let away = Instant::now();
    cluster.stop(wiped).await?;
    let data_dir = cluster.data_dir(wiped).to_owned();
    fs::remove_dir_all(&data_dir)?;
    sleep(before_s).await;
    let back = Instant::now();
    cluster.start_node(wiped)?;
    wait_until_voter(cluster, wiped).await?;
    let voter = Instant::now();
    cluster.wait_until_node_serves(wiped, &secrets.name(0)).await?;
    let serves = Instant::now();
    log_progress(format!(
        "conclave: a wiped node votes after {:.1} s",
        (voter - back).as_secs_f64()
    ));
    sleep(before_s).await;
    let end = Instant::now();
    load.abort();

    let mut table = Table::new(&[
        "a node wiped, under mixed load of the two others",
        "s",
        "operations per second of the others",
    ]);
    let row = |what: &str, from: Instant, until: Instant| {
        let seconds = (until - from).as_secs_f64();
        [
            what.to_owned(),
            thousands(seconds),
            thousands(moments.per_second(from, until)),
        ]
    };
    table.row(row("before", before, away));
    table.row(row("while the node is down", away, back));
    table.row(row(
        "from its start, with an empty disk, until it votes",
        back,
        voter,
    ));
    table.row(row("until it answers a get", voter, serves));
    table.row(row("after that", serves, end));
    let slower = 100.0 * (1.0 - moments.per_second(back, voter) / moments.per_second(before, away));
    table.verdict(
        "the other nodes at most 20 % slower during the recovery",
        format!("{slower:.0} % at {} secrets", options.secrets),
        slower <= 20.0,
    );
    Ok(table)
}

/// Waits until the node is a voter again, under its new Raft ID.
async fn wait_until_voter(cluster: &Conclave, node: usize) -> Result<(), BenchmarkError> {
    let name = cluster.node_name(node);
    let (asker, started) = ((node + 1) % cluster.len(), Instant::now());
    let client = cluster.client().at(asker);
    let own = cluster.client().at(node).with_timeout(Duration::from_secs(2));
    loop {
        let id = own.status().await.ok().and_then(|status| status.node_id);
        let members = client.members().await?;
        let same = members.members.iter().filter(|member| member.name == name);
        if same.clone().count() == 1 && same.clone().all(|member| member.voter && Some(member.id) == id) {
            return Ok(());
        }
        if started.elapsed() > READY_TIMEOUT {
            return Err(format!("{name} is not a voter after {} s", READY_TIMEOUT.as_secs()).into());
        }
        sleep(Duration::from_millis(100)).await;
    }
}
