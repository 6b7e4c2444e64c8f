//! Measures a cluster with a million secrets and a full audit log: throughput compared with a thousand
//! secrets, memory, restart time, and recovery of a wiped node. The builds are measured one after the other,
//! so that only one large cluster runs at a time.

use super::{
    FEW_SECRETS,
    rates::{HEADINGS, load, row},
    secrets,
    steady::{fill_audit_log, lead_in, start_with_audit_limit},
    workload::{Load, Scenario, row_label},
};
use crate::{
    BenchmarkError,
    measure::{RecordingDriver, Rounds, Spread, Timeline, Usage, fill, mebibytes, thousands},
    options::{Options, TARGET_MANY_SECRETS},
    peers::{Cluster, Conclave, READY_TIMEOUT, spread_over},
    progress::log_progress,
    report::{Section, Table},
    summary::{Figure, SummaryLine, SummarySubject},
};
use conclave_load::{Plan, Progress, Secrets, Workload, run as drive};
use std::{fs, path::Path, time::Duration};
use tokio::time::{Instant, sleep};

/// Time for a node's background work after the load ends.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// The results of one build. Every build has the same subjects in the same order.
#[derive(Default)]
struct BuildResults {
    tables: Vec<Table>,
    figures: Vec<(SummarySubject, Figure)>,
}

pub(super) async fn run(options: &Options) -> Result<Section, BenchmarkError> {
    let current = measure_build(options, "conclave", &options.setup.conclave()?).await?;
    let baseline = match &options.setup.baseline {
        Some(program) => measure_build(options, "baseline", program).await?,
        None => BuildResults::default(),
    };
    let caveat = (options.secrets != TARGET_MANY_SECRETS).then_some("a different number of secrets");
    let mut baseline_figures = baseline.figures.into_iter();
    let lines = current.figures.into_iter().map(|(about, figure)| {
        let earlier = baseline_figures.next().map(|(_, earlier)| earlier);
        SummaryLine::new(about, figure, earlier, caveat.or(options.caveat()))
    });
    let tables = current.tables.into_iter().chain(baseline.tables);
    Ok(Section {
        lines: lines.collect(),
        ..Section::new("many", tables.collect())
    })
}

async fn measure_build(
    options: &Options,
    label: &'static str,
    program: &Path,
) -> Result<BuildResults, BenchmarkError> {
    let (folder, audit_mib) = (&options.setup.folder, options.audit_mib);
    let (few, many) = (secrets(FEW_SECRETS), secrets(options.secrets as usize));
    let mut large = start_with_audit_limit(label, program, &folder.join("conclave-many"), audit_mib).await?;
    let empty = Memory::of(&large).await?;
    let filled = fill(&large, &many).await?;
    fill_audit_log(&large, &many).await?;
    sleep(SETTLE_TIME).await;
    let full = Memory::of(&large).await?;

    let small = start_with_audit_limit(label, program, &folder.join("conclave"), audit_mib).await?;
    fill(&small, &few).await?;
    fill_audit_log(&small, &few).await?;
    let mut results = rates(options, (&small, &few), (&large, &many)).await?;
    drop(small);
    sleep(SETTLE_TIME).await;
    let worked = Memory::of(&large).await?;
    let (mut memory, most_mib) = memory(
        options,
        label,
        [
            ("empty", empty),
            ("filled", full),
            ("after the rounds above", worked),
        ],
    );
    memory.remark(format!(
        "{} secrets were loaded in {:.0} s, by 256 clients of all three nodes. The audit log is at its limit of \
         {audit_mib} MiB.",
        options.secrets,
        filled.as_secs_f64()
    ));
    let restart = restart(options, &mut large, &many).await?;
    let (wiped, serves_after_s) = measure_wiped_rejoin(options, &mut large, &many).await?;
    results.tables.extend([memory, restart, wiped]);
    results.figures.extend([
        (SummarySubject::Memory, most_mib),
        (SummarySubject::WipedNode, serves_after_s),
    ]);
    Ok(results)
}

async fn rates(
    options: &Options,
    small: (&Conclave, &Secrets),
    large: (&Conclave, &Secrets),
) -> Result<BuildResults, BenchmarkError> {
    let (mut table, mut figures) = (Table::new(&HEADINGS), Vec::new());
    let short = load(options);
    let long = Load {
        seconds: options.steady_seconds,
        ..short
    };
    for (work, load, about) in [
        (
            Scenario::at_leader(Workload::Put),
            long,
            Some(SummarySubject::ManyPuts),
        ),
        (
            Scenario::at_leader(Workload::Get),
            long,
            Some(SummarySubject::ManyGets),
        ),
        (Scenario::at_follower(Workload::Poll), short, None),
    ] {
        let (mut of_few, mut of_many) = (Rounds::default(), Rounds::default());
        for _ in 0..options.rounds {
            for ((cluster, secrets), rounds) in [(small, &mut of_few), (large, &mut of_many)] {
                // Either also lets the other cluster finish its background work.
                match lead_in(load) {
                    Some(lead_in) => drop(work.round(cluster, secrets, lead_in).await?),
                    None => sleep(SETTLE_TIME).await,
                }
                rounds.push(work.round(cluster, secrets, load).await?);
            }
        }
        for ((cluster, secrets), rounds) in [(small, &of_few), (large, &of_many)] {
            let what = row_label(work.name(), load.clients, work.at, secrets);
            table.row(row(&what, cluster.name(), rounds));
        }
        let figure = Figure::time_ratio(&of_many, &of_few);
        table.remark(format!(
            "A {} takes {} × the time of one with {} secrets.",
            work.name(),
            figure.value,
            thousands(small.1.count() as f64)
        ));
        figures.extend(about.map(|about| (about, figure)));
    }
    Ok(BuildResults {
        tables: vec![table],
        figures,
    })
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

fn memory(options: &Options, label: &str, looks: [(&str, Memory); 3]) -> (Table, Figure) {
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
            format!("{label}, {when}"),
            memory.resident(),
            memory.anonymous(),
            thousands(bytes / f64::from(options.secrets)),
        ]);
    }
    let most = looks[1].1.max_mib().max(looks[2].1.max_mib());
    (
        table,
        Figure::single(most, format!("{} MiB empty", thousands(empty_mib))),
    )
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
                "{}: a node served again after {:.1} s",
                cluster.name(),
                started.elapsed().as_secs_f64()
            ));
        }
        cluster.stop_all().await?;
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
    let label = cluster.name();
    table.row([
        format!("{label}, a follower, stopped with SIGTERM"),
        one.to_string(),
    ]);
    table.row([format!("{label}, a follower, killed"), killed.to_string()]);
    table.row([
        format!("{label}, all three together, until each is ready"),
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
) -> Result<(Table, Figure), BenchmarkError> {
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
        "{}: a wiped node votes after {:.1} s",
        cluster.name(),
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
    let phase = |what: &str, from: Instant, until: Instant| {
        let seconds = (until - from).as_secs_f64();
        [
            format!("{}, {what}", cluster.name()),
            thousands(seconds),
            thousands(moments.per_second(from, until)),
        ]
    };
    table.row(phase("before", before, away));
    table.row(phase("while the node is down", away, back));
    table.row(phase(
        "from its start, with an empty disk, until it votes",
        back,
        voter,
    ));
    table.row(phase("until it answers a get", voter, serves));
    table.row(phase("after that", serves, end));
    // The first phase follows a restart of all nodes, so cold caches can make it the slowest one.
    let healthy_per_second = f64::max(moments.per_second(before, away), moments.per_second(serves, end));
    let slower = 100.0 * (1.0 - moments.per_second(back, voter) / healthy_per_second);
    table.verdict(
        "the other nodes at most 20 % slower during the recovery",
        format!("{slower:.0} % at {} secrets", options.secrets),
        slower <= 20.0,
    );
    let detail = format!("votes after {} s", thousands((voter - back).as_secs_f64()));
    Ok((table, Figure::single((serves - back).as_secs_f64(), detail)))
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
