//! The benchmarks in `docs/dev/benchmark-report.md`. Each file has one, or a group that shares clusters.
//!
//! | module | purpose |
//! |---|---|
//! | `workload` | one round of one workload on some nodes of a cluster |
//! | `write_breakdown` | disk writes by column family |
//! | `rates` | the table of rates, latencies and costs that most benchmarks use |
//! | `steady` | puts and gets in the steady state, compared with an earlier build and etcd |
//! | `vault_api` | KV, logins and the engines, compared with Vault |
//! | `import` | the import of a whole Vault |
//! | `poll` | poll throughput, compared with the bare handler |
//! | `watchers` | 10,000 change streams: delivery time, memory, and their cost for other requests |
//! | `idle` | the CPU time of an idle cluster, compared with etcd's |
//! | `flood` | get latency while unauthenticated clients flood a route |
//! | `scaleway` | Scaleway API keys compared with client certificates |
//! | `openbao` | Vault's API, compared with OpenBao |
//! | `transit` | the transit engine's audit volume |
//! | `pki` | the PKI engine with a million certificates |
//! | `database` | the database engine with 100,000 live leases |
//! | `syncs` | disk syncs, counted with strace |
//! | `leader_killed` | failover time |
//! | `rolling_restart` | a rolling restart under load |
//! | `disk` | disk usage with 100,000 secrets |
//! | `list` | full and paged listings of 100,000 secrets |
//! | `devices` | device enrollment and deletion |
//! | `many` | a million secrets: throughput, memory, backups, restart and a wiped node |
//! | `streams` | 1,000 open audit streams during 1,000 puts per second |
//! | `audit_year` | a year of audit log, extrapolated: disk usage, export and verification |
//! | `hour` | an hour of mixed load |

mod audit_year;
mod database;
mod devices;
mod disk;
mod flood;
mod hour;
mod idle;
mod import;
mod leader_killed;
mod list;
mod many;
mod openbao;
mod pki;
mod poll;
mod rates;
mod rolling_restart;
mod scaleway;
mod steady;
mod streams;
mod syncs;
mod transit;
mod vault_api;
mod watchers;
mod workload;
mod write_breakdown;

use crate::{
    BenchmarkError,
    options::{Command, Options, Setup, Task},
    peers::{Conclave, Etcd},
    progress::{log_progress, minutes_and_seconds},
    report::Report,
    runner::Runner,
    time_plan,
};
use conclave_load::Secrets;
use std::time::Duration;

/// The size of every value.
const VALUE_BYTES: usize = 256;
/// The small data set that large ones are compared with.
const FEW_SECRETS: usize = 1_000;
const PREFIX: &str = "bench/";
/// The label of the etcd that the targets refer to begins with this.
const TARGET_ETCD: &str = "etcd 3.7.";

/// Runs the task that the command line selects.
///
/// # Errors
/// Fails if a measurement or the report does. Sections that were already measured stay written.
pub(crate) async fn run(command: Command) -> Result<(), BenchmarkError> {
    match command.task {
        Task::BareHandler(handler) => handler.serve().await,
        Task::Compare(options) => steady::compare_builds(&options).await,
        Task::Train(options) => steady::train(&options).await,
        Task::Hour(options) => {
            let report = Report::begin(&options.setup)?;
            report.write("hour", &hour::run(&options).await?)
        }
        Task::Run(options) => run_parts(&options).await,
    }
}

async fn run_parts(options: &Options) -> Result<(), BenchmarkError> {
    options.check_programs()?;
    let mut total = Duration::ZERO;
    for step in time_plan::steps(options) {
        total += step.duration;
        println!(
            "{:>6} {:>6} {}",
            minutes_and_seconds(step.duration),
            minutes_and_seconds(total),
            step.name
        );
    }
    if options.plan {
        return Ok(());
    }
    log_progress(format!("the plan takes {} minutes", minutes_and_seconds(total)));
    let report = Report::begin_run(options)?;
    let runner = Runner::new(options, &report);
    // The time plan has the same order, and a step that is not in it is skipped.
    many::run(&runner).await;
    steady::run(&runner).await;
    vault_api::run(&runner).await;
    runner.measure("import", import::run(options)).await;
    runner.measure("poll", poll::run(&runner)).await;
    runner.measure("watchers", watchers::run(&runner)).await;
    runner.measure("idle", idle::run(&runner)).await;
    runner.measure("leader-killed", leader_killed::run(options)).await;
    runner
        .measure("rolling-restart", rolling_restart::run(options))
        .await;
    runner.measure("flood", flood::run(options)).await;
    runner.measure("scaleway", scaleway::run(options)).await;
    runner.measure("openbao", openbao::run(options)).await;
    runner
        .measure("transit-audit", transit::audit_growth(options))
        .await;
    runner.measure("pki-many", pki::many_certificates(options)).await;
    runner
        .measure("database-many", database::many_leases(options))
        .await;
    runner.measure("syncs", syncs::run(options)).await;
    runner.measure("disk", disk::run(options)).await;
    runner.measure("list", list::run(options)).await;
    runner.measure("machines", devices::run(options)).await;
    runner.measure("streams", streams::run(options)).await;
    runner.measure("year", audit_year::run(options)).await;
    runner.finish()
}

async fn conclave(setup: &Setup, folder: &str) -> Result<Conclave, BenchmarkError> {
    Conclave::start(&setup.conclave()?, &setup.folder.join(folder), &[]).await
}

async fn etcd(setup: &Setup, folder: &str) -> Result<Etcd, BenchmarkError> {
    Etcd::start(setup.etcd(), &setup.folder.join(folder)).await
}

/// Returns why a ratio to the etcd with this label is not judged, if it is not.
fn etcd_caveat(options: &Options, label: &str) -> Option<&'static str> {
    let is_target = label.starts_with(TARGET_ETCD);
    options.caveat().or((!is_target).then_some("not etcd 3.7"))
}

/// Returns the default data set.
fn default_secrets(setup: &Setup) -> Secrets {
    secrets(setup.in_use as usize)
}

fn secrets(count: usize) -> Secrets {
    Secrets::new(PREFIX, count, VALUE_BYTES)
}
