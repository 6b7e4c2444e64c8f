//! The benchmark's command line.

use crate::peers::BareHandler;
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;

/// Compares Conclave with etcd and a bare HTTP handler, and writes docs/dev/benchmark-report.md.
#[derive(Parser, Debug)]
#[command(name = "conclave-benchmark")]
pub struct Command {
    #[command(subcommand)]
    pub task: Task,
}

#[derive(Subcommand, Debug)]
pub enum Task {
    /// Run all benchmarks except the hour of mixed load, or only the named ones.
    Run(Options),
    /// Run a long mixed load and track memory, files and latency over time.
    Hour(Hour),
    /// Run the bare HTTP handler that polls are compared with.
    #[command(hide = true)]
    BareHandler(BareHandler),
}

/// The benchmarks. Each has its own tables in the report.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Part {
    /// Durable puts, compared with etcd's.
    Put,
    /// Audited gets, compared with etcd's linearizable reads.
    Get,
    /// Vault's API with a token, compared with setec's API with a certificate.
    Kv,
    /// The latency of a get while unauthenticated clients flood each route that needs no credential.
    Flood,
    /// Reads through Scaleway's API with an API key, compared with setec's API with a certificate.
    Scaleway,
    /// Puts, gets and logins through Vault's API, compared with OpenBao. Needs --openbao.
    #[value(name = "openbao")]
    OpenBao,
    /// Unchanged polls on a follower, compared with a bare HTTP handler.
    Poll,
    /// Latency at half of the maximum throughput.
    Half,
    /// The number of disk syncs by all processes.
    Syncs,
    /// Failover time after the leader is killed, compared with etcd's.
    LeaderKilled,
    /// A rolling restart under load.
    RollingRestart,
    /// Disk usage with 100,000 secrets, compared with etcd's.
    Disk,
    /// Full and paged listings of 100,000 secrets.
    List,
    /// Device enrollment: throughput, memory, and how long a deleted device is still served.
    Machines,
    /// Many secrets: throughput, memory, restart time and recovery of a wiped node.
    Many,
    /// Puts while audit streams are open: latency, memory and delivery lag.
    Streams,
    /// A year of audit log, extrapolated: disk usage, export and verification.
    Year,
}

#[derive(Args, Clone, Debug)]
pub struct Options {
    /// Run only these benchmarks, as in: --only put,get
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<Part>,
    /// The number of rounds of each measurement.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// The measured duration of a round, after two seconds of warm-up.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    pub seconds: u32,
    /// How often the leader is killed.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub kills: u32,
    /// The number of secrets in the "many" benchmark.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub secrets: u32,
    /// The number of secrets in the "disk" and "list" benchmarks.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub disk_secrets: u32,
    /// The number of devices that enroll for the memory measurement.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub machines: u32,
    /// The number of audit entries that the "year" benchmark writes and measures.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub records: u32,
    #[command(flatten)]
    pub setup: Setup,
}

#[derive(Args, Clone, Debug)]
pub struct Hour {
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub minutes: u32,
    /// Operations per second: 10% puts, 20% gets and 70% polls.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    #[command(flatten)]
    pub setup: Setup,
}

/// The options that all benchmarks share.
#[derive(Args, Clone, Debug)]
pub struct Setup {
    /// The number of clients, each with one connection and one request at a time.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(2..=500))]
    pub clients: u32,
    /// The number of secrets in benchmarks that have no option of their own. Each operation picks one at
    /// random.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1_000..=1_000_000))]
    pub in_use: u32,
    /// The parent of all data directories, on one disk. Data from earlier runs is deleted.
    #[arg(long, default_value = "target/benchmark")]
    pub folder: PathBuf,
    /// The report file. The tables are written between its markers.
    #[arg(long, default_value = "docs/dev/benchmark-report.md")]
    pub report: PathBuf,
    /// The `conclave` binary. Default: the one next to this binary.
    #[arg(long)]
    pub conclave: Option<PathBuf>,
    /// The `etcd` binary.
    #[arg(long, default_value = "etcd")]
    pub etcd: PathBuf,
    /// The `bao` binary (OpenBao 2.6). Without it, the "openbao" benchmark is skipped.
    #[arg(long)]
    pub openbao: Option<PathBuf>,
}

impl Options {
    /// Whether a benchmark is selected.
    pub fn is_selected(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

impl Setup {
    /// Returns the path of the `conclave` binary.
    pub fn conclave(&self) -> std::io::Result<PathBuf> {
        match &self.conclave {
            Some(path) => Ok(path.clone()),
            None => Ok(std::env::current_exe()?.with_file_name("conclave")),
        }
    }
}
