//! The benchmark's command line.

use crate::peers::BareHandler;
use clap::{Args, Parser, Subcommand, ValueEnum};
use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    time::Duration,
};

/// The conditions under which the targets apply.
pub(crate) const TARGET_CLIENTS: u32 = 64;
const TARGET_SECRETS: u32 = 20_000;
const TARGET_SECONDS: u32 = 5;
const TARGET_ROUNDS: u32 = 3;
/// The length of Conclave's retry window, after which it does the work that it has deferred.
pub(crate) const RETRY_WINDOW_S: u32 = 60;
pub(crate) const TARGET_TRANSIT_MINUTES: u32 = 10;
pub(crate) const TARGET_CERTIFICATES: u32 = 1_000_000;
pub(crate) const TARGET_LEASES: u32 = 100_000;
const TARGET_MANY_SECRETS: u32 = 1_000_000;
const TARGET_VAULT_SECRETS: u32 = 1_000;
const TARGET_IMPORT_SECRETS: u32 = 20_000;
const TARGET_WATCHERS: u32 = 10_000;

/// The options that `--quick` stands for.
const QUICK_SCALE: &str = "--rounds 1 --seconds 1 --steady-seconds 1 --lead-in-seconds 2 --audit-mib 4 --kills 1 \
    --in-use 1000 --secrets 10000 --vault-secrets 100 --import-secrets 500 --transit-minutes 1 \
    --certificates 1000 --leases 100 --disk-secrets 1000 --machines 100 --records 1000 --watchers 200";

/// Compares Conclave with etcd, Vault and a bare HTTP handler, and writes docs/performance.md and
/// docs/dev/benchmark-report.md.
#[derive(Parser, Debug)]
#[command(name = "conclave-benchmark", args_override_self = true)]
pub(crate) struct Command {
    #[command(subcommand)]
    pub task: Task,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Task {
    /// Run the benchmarks of the performance page, in less than an hour, or only the named ones.
    Run(Box<Options>),
    /// Run a long mixed load and track memory, files and latency over time.
    Hour(Box<Hour>),
    /// Compare two `conclave` binaries in about two minutes. Writes no report.
    Compare(Compare),
    /// Run puts, gets and polls on an instrumented binary, to collect BOLT's profile. Writes no report.
    Train(Training),
    /// Run the bare HTTP handler that polls are compared with.
    #[command(hide = true)]
    BareHandler(BareHandler),
}

/// The benchmarks. Each has its own tables in the report.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Part {
    /// Durable puts in the steady state, compared with etcd's and Vault's.
    Put,
    /// Audited gets in the steady state, compared with etcd's linearizable reads and Vault's reads.
    Get,
    /// Gets from a mount with `repeated_read_window`, compared with etcd's linearizable reads.
    RepeatedGet,
    /// AppRole logins, compared with Vault. Needs --vault.
    Login,
    /// Signing SSH keys, compared with Vault. Needs --vault.
    Ssh,
    /// Issuing identity tokens, compared with Vault. Needs --vault.
    IdentityTokens,
    /// `import vault --all` and its unchanged rerun, compared with the source's read rate. Needs --vault.
    Import,
    /// The latency of a get while unauthenticated clients flood each route that needs no credential.
    Flood,
    /// Reads through Scaleway's API with an API key, compared with setec's API with a certificate.
    Scaleway,
    /// Puts, gets and logins through Vault's API, compared with OpenBao. Needs --openbao.
    #[value(name = "openbao")]
    OpenBao,
    /// Encrypting, decrypting and signing, compared with Vault. Needs --vault.
    Transit,
    /// The audit log's growth during sustained encryption.
    TransitAudit,
    /// Signing certificates, compared with Vault. Needs --vault.
    Pki,
    /// Many certificates: signing, the inventory and building the CRL.
    PkiMany,
    /// Issuing PostgreSQL users, compared with Vault. Needs --vault.
    Database,
    /// Many live leases of database users: idle CPU time, the removal of users, and failover.
    DatabaseMany,
    /// Unchanged polls on a follower, compared with a bare HTTP handler.
    Poll,
    /// Many change streams: delivery time compared with etcd's watches, memory, and the cost for other requests.
    Watchers,
    /// The CPU time of an idle cluster, compared with etcd's.
    Idle,
    /// Latency in the steady state at half of the maximum throughput.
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
    /// Many secrets: throughput, memory, gets during a backup, restart time and recovery of a wiped node.
    Many,
    /// Puts while audit streams are open: latency, memory and delivery lag.
    Streams,
    /// A year of audit log, extrapolated: disk usage, export and verification.
    Year,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// Run only these benchmarks, as in: --only put,get
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<Part>,
    /// Also run the benchmarks that are not on the performance page. That takes about another hour.
    #[arg(long, conflicts_with = "only")]
    pub all: bool,
    /// Run at a small scale, in a few minutes, to check that the benchmarks work. The report is then written
    /// in --folder. Other options override this one.
    #[arg(long)]
    pub quick: bool,
    /// Print the steps with their planned durations, and run nothing.
    #[arg(long)]
    pub plan: bool,
    /// Let a step take any time. Otherwise it fails after three times its planned duration and two minutes.
    #[arg(long)]
    pub no_deadlines: bool,
    /// The performance page. Default: docs/performance.md for a run with etcd and Vault, without --only and at
    /// the default scale, and otherwise none.
    #[arg(long)]
    pub page: Option<PathBuf>,
    /// The number of rounds of each measurement. Those with a target have twice as many, and puts with many
    /// secrets four times.
    #[arg(long, default_value_t = TARGET_ROUNDS, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// The duration of a round, after a warm-up of a tenth of that and at most two seconds.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    pub seconds: u32,
    /// The same for puts and gets by certificate in "put", "get", "repeated-get", "half" and "many".
    #[arg(long, default_value_t = TARGET_SECONDS, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    pub steady_seconds: u32,
    /// The duration of the unmeasured rounds before those. Below 60, the first measured rounds inherit none of
    /// Conclave's deferred work, and no target is judged.
    #[arg(long, default_value_t = RETRY_WINDOW_S, value_parser = clap::value_parser!(u32).range(0..=3_600))]
    pub lead_in_seconds: u32,
    /// Further numbers of clients, with which "put" and "get" run at the leader.
    #[arg(long, num_args = 0.., value_delimiter = ',', default_value = "1", value_parser = clap::value_parser!(u32).range(1..=500))]
    pub other_clients: Vec<u32>,
    /// The audit log's size limit in those benchmarks, in MiB. The log is filled to it first. A node's
    /// default is 4096. Below 64, its segments are smaller.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub audit_mib: u32,
    /// The number of secrets in the comparison with Vault, which takes long to load.
    #[arg(long, default_value_t = TARGET_VAULT_SECRETS, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub vault_secrets: u32,
    /// The number of secrets in the "import" benchmark. There are a tenth as many entities.
    #[arg(long, default_value_t = TARGET_IMPORT_SECRETS, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub import_secrets: u32,
    /// The duration of the "transit-audit" benchmark.
    #[arg(long, default_value_t = TARGET_TRANSIT_MINUTES, value_parser = clap::value_parser!(u32).range(1..=600))]
    pub transit_minutes: u32,
    /// The number of certificates in the "pki-many" benchmark. A tenth of them are revoked.
    #[arg(long, default_value_t = TARGET_CERTIFICATES, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub certificates: u32,
    /// The number of live leases in the "database-many" benchmark.
    #[arg(long, default_value_t = TARGET_LEASES, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub leases: u32,
    /// The number of streams in the "watchers" benchmark. Each takes an open file.
    #[arg(long, default_value_t = TARGET_WATCHERS, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    pub watchers: u32,
    /// How often the leader is killed.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub kills: u32,
    /// The number of secrets in the "many" benchmark.
    #[arg(long, default_value_t = TARGET_MANY_SECRETS, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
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
pub(crate) struct Hour {
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub minutes: u32,
    /// Operations per second: 10% puts, 20% gets and 70% polls.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    #[command(flatten)]
    pub setup: Setup,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Compare {
    /// The `conclave` binary before a change.
    pub before: PathBuf,
    /// The `conclave` binary after it.
    pub after: PathBuf,
    /// The workloads. Each takes about 25 seconds.
    #[arg(long, value_delimiter = ',', default_value = "get,token-get,put,token-put")]
    pub only: Vec<ComparedWorkload>,
    /// The number of rounds of each workload.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// The measured duration of a round. From 60, rounds of puts include the deletion of old values.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    pub seconds: u32,
    /// The number of clients, each with one connection and one request at a time.
    #[arg(long, default_value_t = TARGET_CLIENTS, value_parser = clap::value_parser!(u32).range(1..=500))]
    pub clients: u32,
    /// The number of secrets. Each operation picks one at random.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1_000..=1_000_000))]
    pub in_use: u32,
    /// The number of versions that each secret starts with. At 10, each put destroys the oldest.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10))]
    pub versions: u32,
    /// The audit log's size limit in MiB. The log is filled to it first.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub audit_mib: u32,
    /// The parent of all data directories, on one disk. Data from earlier runs is deleted.
    #[arg(long, default_value = "target/benchmark")]
    pub folder: PathBuf,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Training {
    /// The instrumented `conclave` binary.
    pub program: PathBuf,
    /// The parent of the cluster's directory. Data from earlier runs is deleted.
    #[arg(long, default_value = "target/benchmark")]
    pub folder: PathBuf,
}

/// The workloads on which two binaries can be compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum ComparedWorkload {
    /// Gets with a certificate at the leader.
    Get,
    /// Gets with a certificate at all nodes.
    GetAll,
    /// Gets through Vault's API at the leader.
    TokenGet,
    /// Puts with a certificate at the leader.
    Put,
    /// Puts with a certificate at all nodes.
    PutAll,
    /// Puts through Vault's API at the leader.
    TokenPut,
}

/// The options that all benchmarks in the report share.
#[derive(Args, Clone, Debug)]
pub(crate) struct Setup {
    /// The number of clients, each with one connection and one request at a time.
    #[arg(long, default_value_t = TARGET_CLIENTS, value_parser = clap::value_parser!(u32).range(2..=500))]
    pub clients: u32,
    /// The number of secrets in benchmarks that have no option of their own. Each operation picks one at
    /// random.
    #[arg(long, default_value_t = TARGET_SECRETS, value_parser = clap::value_parser!(u32).range(1_000..=1_000_000))]
    pub in_use: u32,
    /// The parent of all data directories, on one disk. Data from earlier runs is deleted.
    #[arg(long, default_value = "target/benchmark")]
    pub folder: PathBuf,
    /// The report file. The tables are written between its markers. Default: docs/dev/benchmark-report.md.
    #[arg(long)]
    pub report: Option<PathBuf>,
    /// The `conclave` binary. Default: the one next to this binary.
    #[arg(long)]
    pub conclave: Option<PathBuf>,
    /// An earlier `conclave` binary to compare with in "put", "get" and "idle".
    #[arg(long)]
    pub baseline: Option<PathBuf>,
    /// The earlier `conclave` binary whose puts are compared in "many". Default: --baseline.
    #[arg(long)]
    pub older_baseline: Option<PathBuf>,
    /// The `etcd` binary. The targets refer to version 3.7. Default: `etcd` on the PATH. With --newer-etcd, it is
    /// a second one to compare with in "put" and "get", and has no default.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// The `etcd` binary that takes precedence over --etcd.
    #[arg(long)]
    newer_etcd: Option<PathBuf>,
    /// The `vault` binary (Vault 2.0). Without it, Vault's API and the import are not measured.
    #[arg(long)]
    pub vault: Option<PathBuf>,
    /// The `bao` binary (OpenBao 2.6). Without it, the "openbao" benchmark is skipped.
    #[arg(long)]
    pub openbao: Option<PathBuf>,
}

impl Command {
    /// Parses a command line, and exits if it is invalid.
    pub(crate) fn parse_with_scale(mut arguments: Vec<OsString>) -> Self {
        let command = Self::parse_from(&arguments);
        if !matches!(&command.task, Task::Run(options) if options.quick) {
            return command;
        }
        // After the subcommand, so that the user's own options override these.
        arguments.splice(2..2, QUICK_SCALE.split_whitespace().map(OsString::from));
        Self::parse_from(arguments)
    }
}

impl Part {
    fn is_on_page(self) -> bool {
        use Part::{Get, Half, Idle, LeaderKilled, Many, Poll, Put, RepeatedGet, RollingRestart, Watchers};
        self.needs_vault()
            || matches!(
                self,
                Put | Get
                    | RepeatedGet
                    | Half
                    | Poll
                    | Watchers
                    | Idle
                    | LeaderKilled
                    | RollingRestart
                    | Many
            )
    }

    fn needs_vault(self) -> bool {
        use Part::{Database, IdentityTokens, Import, Login, Pki, Ssh, Transit};
        matches!(
            self,
            Login | Transit | Pki | Ssh | IdentityTokens | Database | Import
        )
    }

    fn name(self) -> String {
        self.to_possible_value()
            .expect("no part is hidden")
            .get_name()
            .to_owned()
    }
}

impl Options {
    /// Whether a benchmark is selected, and has the program that it needs.
    pub(crate) fn is_selected(&self, part: Part) -> bool {
        let is_default = self.all || part.is_on_page() || part == Part::OpenBao;
        let is_wanted = self.only.contains(&part) || (self.only.is_empty() && is_default);
        is_wanted && self.missing_option(part).is_none()
    }

    /// Checks that each benchmark that `--only` names has the program that it needs.
    ///
    /// # Errors
    /// Names the missing option.
    pub(crate) fn check_programs(&self) -> Result<(), String> {
        self.only
            .iter()
            .try_for_each(|&part| match self.missing_option(part) {
                Some(option) => Err(format!("--only {} needs {option}", part.name())),
                None => Ok(()),
            })
    }

    fn missing_option(&self, part: Part) -> Option<&'static str> {
        match part {
            Part::OpenBao => self.setup.openbao.is_none().then_some("--openbao"),
            _ => (part.needs_vault() && self.setup.vault.is_none()).then_some("--vault"),
        }
    }

    /// Returns the value of `--only`.
    pub(crate) fn only_names(&self) -> String {
        self.only
            .iter()
            .map(|part| part.name())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Whether the run yields every figure of the performance page, by the method that the page describes.
    pub(crate) fn is_complete(&self) -> bool {
        let has_programs =
            self.setup.vault.is_some() && (self.setup.etcd.is_some() || self.setup.newer_etcd.is_some());
        self.only.is_empty() && has_programs && self.other_clients.contains(&1) && self.caveat().is_none()
    }

    /// Returns why the targets do not apply to a run with these options, if they do not.
    pub(crate) fn caveat(&self) -> Option<&'static str> {
        let sizes = [
            (self.setup.clients, TARGET_CLIENTS),
            (self.setup.in_use, TARGET_SECRETS),
            (self.secrets, TARGET_MANY_SECRETS),
            (self.vault_secrets, TARGET_VAULT_SECRETS),
            (self.import_secrets, TARGET_IMPORT_SECRETS),
            (self.watchers, TARGET_WATCHERS),
        ];
        if self.steady_seconds < TARGET_SECONDS || self.lead_in_seconds < RETRY_WINDOW_S {
            Some("short rounds")
        } else if self.rounds < TARGET_ROUNDS {
            Some("few rounds")
        } else if sizes.iter().any(|(size, target)| size != target) {
            Some("a different number of clients, secrets or streams")
        } else {
            None
        }
    }

    /// Returns the duration of the unmeasured rounds.
    pub(crate) fn lead_in(&self) -> Duration {
        Duration::from_secs(self.lead_in_seconds.into())
    }
}

impl Setup {
    /// Returns the etcd that the targets refer to.
    pub(crate) fn etcd(&self) -> &Path {
        self.newer_etcd
            .as_deref()
            .or(self.etcd.as_deref())
            .unwrap_or(Path::new("etcd"))
    }

    /// Returns the other etcd, if two were given.
    pub(crate) fn second_etcd(&self) -> Option<&Path> {
        self.newer_etcd.as_ref().and(self.etcd.as_deref())
    }

    /// Returns the build whose puts with many secrets are compared.
    pub(crate) fn many_secrets_baseline(&self) -> Option<&Path> {
        self.older_baseline.as_deref().or(self.baseline.as_deref())
    }

    /// Returns the path of the `conclave` binary.
    pub(crate) fn conclave(&self) -> std::io::Result<PathBuf> {
        match &self.conclave {
            Some(path) => Ok(path.clone()),
            None => Ok(std::env::current_exe()?.with_file_name("conclave")),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn run_options(arguments: &[&str]) -> Options {
        let arguments = ["conclave-benchmark", "run"].iter().chain(arguments);
        match Command::parse_with_scale(arguments.map(OsString::from).collect()).task {
            Task::Run(options) => *options,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_targets_apply_only_under_their_conditions() {
        assert_eq!(run_options(&[]).caveat(), None);
        assert!(run_options(&["--steady-seconds", "4"]).caveat().is_some());
        assert!(run_options(&["--lead-in-seconds", "59"]).caveat().is_some());
        assert!(run_options(&["--in-use", "1000"]).caveat().is_some());
        assert!(run_options(&["--watchers", "200"]).caveat().is_some());
    }

    #[test]
    fn only_a_complete_run_may_write_the_page_unasked() {
        let is_complete = |more: &[&str]| {
            run_options(&[&["--newer-etcd", "a", "--vault", "b"], more].concat()).is_complete()
        };
        assert!(is_complete(&[]) && is_complete(&["--all"]));
        assert!(
            !is_complete(&["--quick"])
                && !is_complete(&["--only", "put"])
                && !is_complete(&["--secrets", "5000"])
        );
        assert!(!run_options(&["--newer-etcd", "a"]).is_complete());
    }

    #[test]
    fn other_options_override_the_quick_scale() {
        let options = run_options(&["--kills", "7", "--quick"]);
        assert_eq!((options.kills, options.rounds), (7, 1));
    }

    #[test]
    fn the_newer_etcd_takes_precedence() {
        let setup = run_options(&["--etcd", "old", "--newer-etcd", "new"]).setup;
        assert_eq!(
            (setup.etcd(), setup.second_etcd()),
            (Path::new("new"), Some(Path::new("old")))
        );
        let setup = run_options(&["--etcd", "old"]).setup;
        assert_eq!((setup.etcd(), setup.second_etcd()), (Path::new("old"), None));
    }

    #[test]
    fn a_named_part_without_its_program_is_rejected() {
        let error = run_options(&["--only", "put,identity-tokens"]).check_programs();
        assert_eq!(error.unwrap_err(), "--only identity-tokens needs --vault");
    }

    #[test]
    fn the_other_client_counts_can_be_omitted() {
        assert_eq!(run_options(&[]).other_clients, [1]);
        assert!(run_options(&["--other-clients"]).other_clients.is_empty());
    }
}
