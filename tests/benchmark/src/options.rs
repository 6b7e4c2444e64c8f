//! The command line.

use crate::peers::BareHandler;
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;

/// Measures Conclave beside etcd and a bare handler, and writes docs/dev/benchmark-report.md.
#[derive(Parser, Debug)]
#[command(name = "conclave-benchmark")]
pub struct Command {
    #[command(subcommand)]
    pub task: Task,
}

#[derive(Subcommand, Debug)]
pub enum Task {
    /// Everything but the hour of mixed load, or the parts that are named.
    Run(Options),
    /// Mixed load for long: memory, files and latency over time.
    Hour(Hour),
    /// The handler that polls are compared with.
    #[command(hide = true)]
    BareHandler(BareHandler),
}

/// Parts of a run, each with tables of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Part {
    /// Durable puts beside etcd's.
    Put,
    /// Audited gets beside etcd's linearizable ones.
    Get,
    /// Gets by a token through Vault's API beside those by a certificate through setec's.
    Kv,
    /// The latency of a get while unauthenticated clients flood each route that needs no credential.
    Flood,
    /// Accesses by an API key through Scaleway's API beside gets by a certificate through setec's.
    Scaleway,
    /// Puts, gets and logins through Vault's API beside OpenBao's, where its program is given.
    #[value(name = "openbao")]
    OpenBao,
    /// Polls answered 304 by a follower beside a bare handler.
    Poll,
    /// Latency at half of the highest rate.
    Half,
    /// Syncs of all processes.
    Syncs,
    /// The writes' pause when the leader is killed, beside etcd's.
    LeaderKilled,
    /// A rolling restart under load.
    RollingRestart,
    /// Disk at 100,000 secrets beside etcd's.
    Disk,
    /// Listings of 100,000 secrets, and pages of them.
    List,
    /// Machines that join: rates, memory, and for how long one that was deleted is still served.
    Machines,
    /// Many secrets: rates, memory, restart, a wiped node.
    Many,
    /// Open streams of the audit beside puts: latency, memory, lag.
    Streams,
    /// A year of the audit by calculation: disk, export, verification.
    Year,
}

#[derive(Args, Clone, Debug)]
pub struct Options {
    /// Only these parts, as in: --only put,get
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<Part>,
    /// Rounds of each measurement.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// How long a round is counted, after two seconds of warm-up.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    pub seconds: u32,
    /// How often the leader is killed.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub kills: u32,
    /// What "many secrets" means.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub secrets: u32,
    /// What the parts about disk and listings fill in.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub disk_secrets: u32,
    /// How many machines join for the figures of memory.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub machines: u32,
    /// How many records the part about a year makes and measures.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub records: u32,
    #[command(flatten)]
    pub setup: Setup,
}

#[derive(Args, Clone, Debug)]
pub struct Hour {
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub minutes: u32,
    /// Operations a second: one put, two gets, seven polls of ten.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    #[command(flatten)]
    pub setup: Setup,
}

/// What is the same for all.
#[derive(Args, Clone, Debug)]
pub struct Setup {
    /// Clients, each with one connection and one request at a time.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(2..=500))]
    pub clients: u32,
    /// Secrets in use where nothing else is said. Each operation draws one of them.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1_000..=1_000_000))]
    pub in_use: u32,
    /// All data directories lie in here, on one disk. What an earlier run left there is deleted.
    #[arg(long, default_value = "target/benchmark")]
    pub folder: PathBuf,
    /// The tables are written into this file, between its markers.
    #[arg(long, default_value = "docs/dev/benchmark-report.md")]
    pub report: PathBuf,
    /// The `conclave` program. Default: the one beside this program.
    #[arg(long)]
    pub conclave: Option<PathBuf>,
    /// The `etcd` program.
    #[arg(long, default_value = "etcd")]
    pub etcd: PathBuf,
    /// The `bao` program (OpenBao 2.6). Without it there is no such part.
    #[arg(long)]
    pub openbao: Option<PathBuf>,
}

impl Options {
    /// Whether a part is to be measured.
    pub fn wants(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

impl Setup {
    /// The `conclave` program.
    pub fn conclave(&self) -> std::io::Result<PathBuf> {
        match &self.conclave {
            Some(path) => Ok(path.clone()),
            None => Ok(std::env::current_exe()?.with_file_name("conclave")),
        }
    }
}
