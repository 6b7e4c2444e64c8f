//! The rows of the table in `docs/dev/benchmark-report.md`, one file a row or a group of rows that share clusters.
//!
//! | file              | idea                                                           |
//! |-------------------|----------------------------------------------------------------|
//! | `work`            | one round of one kind of work at some nodes of a cluster        |
//! | `accounts`        | what accounts for the bytes that the disks were sent            |
//! | `rates`           | put, get and poll beside etcd and the bare handler              |
//! | `half`            | latency at half of the highest rate                            |
//! | `kv`              | a get by a token beside one by a certificate                    |
//! | `flood`           | a get while unauthenticated clients flood a route               |
//! | `scaleway`        | an access by an API key beside a get by a certificate           |
//! | `openbao`         | the same work through Vault's API beside OpenBao                |
//! | `syncs`           | syncs of all processes, counted by the kernel's tracer          |
//! | `leader_killed`   | how long writes stand still                                     |
//! | `rolling_restart` | each node stopped and started under load                        |
//! | `disk`            | what 100,000 secrets take, and what accounts for it             |
//! | `list`            | listings of 100,000 secrets, and pages of them                 |
//! | `machines`        | machines that join, and one that was deleted                   |
//! | `many`            | a million secrets: rates, memory, restart, a wiped node         |
//! | `streams`         | a thousand open streams beside a thousand puts a second         |
//! | `year`            | a year of the audit by calculation: disk, export, verification   |
//! | `hour`            | an hour of mixed load                                           |

mod accounts;
mod disk;
mod flood;
mod half;
mod hour;
mod kv;
mod leader_killed;
mod list;
mod machines;
mod many;
mod openbao;
mod rates;
mod rolling_restart;
mod scaleway;
mod streams;
mod syncs;
mod work;
mod year;

use crate::{
    Failure,
    options::{Command, Options, Part, Setup, Task},
    peers::{Conclave, Etcd},
    report::Report,
};
use conclave_load::Secrets;

/// Every section that is ever written.
#[cfg(test)]
pub const SECTIONS: [&str; 20] = [
    crate::report::SUMMARY,
    "machine",
    "put",
    "get",
    "kv",
    "flood",
    "scaleway",
    "openbao",
    "poll",
    "half",
    "syncs",
    "leader-killed",
    "rolling-restart",
    "disk",
    "list",
    "machines",
    "many",
    "streams",
    "year",
    "hour",
];

/// Bytes of a value, everywhere.
const VALUE_BYTES: usize = 256;
/// What many secrets in use are compared with.
const FEW_SECRETS: usize = 1_000;
const PREFIX: &str = "bench/";

/// Does what the command line says.
///
/// # Errors
/// When something could not be measured or written; what was measured before is written.
pub async fn run(command: Command) -> Result<(), Failure> {
    match command.task {
        Task::BareHandler(handler) => handler.serve().await,
        Task::Hour(options) => {
            let report = Report::begin(&options.setup)?;
            report.write(&hour::run(&options).await?)
        }
        Task::Run(options) => {
            let report = Report::begin(&options.setup)?;
            run_parts(&options, &report).await
        }
    }
}

async fn run_parts(options: &Options, report: &Report<'_>) -> Result<(), Failure> {
    let setup = &options.setup;
    let rates = [Part::Put, Part::Get, Part::Poll, Part::Half];
    if rates.iter().any(|part| options.wants(*part)) {
        rates::run(options, report).await?;
    }
    if options.wants(Part::Kv) {
        report.write(&kv::run(options).await?)?;
    }
    if options.wants(Part::Flood) {
        report.write(&flood::run(options).await?)?;
    }
    if options.wants(Part::Scaleway) {
        report.write(&scaleway::run(options).await?)?;
    }
    if let Some(program) = &setup.openbao
        && options.wants(Part::OpenBao)
    {
        report.write(&openbao::run(options, program).await?)?;
    }
    if options.wants(Part::Syncs) {
        report.write(&syncs::run(options).await?)?;
    }
    if options.wants(Part::LeaderKilled) {
        report.write(&leader_killed::run(options).await?)?;
    }
    if options.wants(Part::RollingRestart) {
        report.write(&rolling_restart::run(options).await?)?;
    }
    if options.wants(Part::Disk) {
        report.write(&disk::run(options).await?)?;
    }
    if options.wants(Part::List) {
        report.write(&list::run(options).await?)?;
    }
    if options.wants(Part::Machines) {
        report.write(&machines::run(options).await?)?;
    }
    if options.wants(Part::Many) {
        report.write(&many::run(options).await?)?;
    }
    if options.wants(Part::Streams) {
        report.write(&streams::run(options).await?)?;
    }
    if options.wants(Part::Year) {
        report.write(&year::run(options).await?)?;
    }
    Ok(())
}

async fn conclave(setup: &Setup, folder: &str) -> Result<Conclave, Failure> {
    Conclave::start(&setup.conclave()?, &setup.folder.join(folder), &[]).await
}

async fn etcd(setup: &Setup, folder: &str) -> Result<Etcd, Failure> {
    Etcd::start(&setup.etcd, &setup.folder.join(folder)).await
}

/// The secrets that are worked on where nothing else is said.
fn in_use(setup: &Setup) -> Secrets {
    secrets(setup.in_use as usize)
}

fn secrets(count: usize) -> Secrets {
    Secrets::new(PREFIX, count, VALUE_BYTES)
}
