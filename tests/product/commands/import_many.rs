//! Importing many secrets from a mock Vault that generates them on demand.

use conclave_testkit::{
    TestCluster,
    programs::json_lines,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    future::pending,
    path::Path,
    process::{Command, Output},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};
use tokio::{process::Child, time::interval};

mod heavy {
    use super::*;

    /// Listing runs only a few directories ahead of copying, so memory does not grow with the number of secrets.
    #[tokio::test]
    async fn a_large_mount_is_imported_in_bounded_memory() {
        const SECRETS: usize = 8_000;
        let cluster = TestCluster::builder().nodes(1).start().await;
        let many = MockVault::start(SECRETS).await;
        let tried = many.import(&cluster, &["--dry-run"]).output().await;
        let summary = json_lines(&tried.expect("it runs")).pop().expect("a summary");
        assert_eq!(summary["copied_versions"], SECRETS, "{summary}");
        let ahead = many.asked.ahead.load(SeqCst);
        assert!((1..SECRETS / 2).contains(&ahead), "{ahead}");
        // Each secret was requested exactly once.
        assert_eq!(many.asked.secrets.load(SeqCst), SECRETS);
        assert_eq!(many.asked.values.load(SeqCst), 0);
    }
}

/// A value's size is unknown until it is read, so the memory budget allows 64 concurrent reads whatever the
/// concurrency.
#[tokio::test]
async fn kv_version_1_reads_are_limited_by_the_memory_budget() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let values = Arc::new(Mutex::new(BTreeSet::new()));
    let requested_values = values.clone();
    let server = MockProviderServer::start(move |question: ProviderRequest| {
        let data = match question.path.split('?').next().unwrap_or_default() {
            "/v1/auth/token/lookup-self" => Some(json!({})),
            "/v1/sys/internal/ui/mounts" => Some(json!({"secret": {"many/": {"type": "kv"}}})),
            "/v1/sys/mounts/many/tune" => Some(json!({})),
            "/v1/many/" => Some(json!({"keys": (0..200).map(|name| format!("{name}")).collect::<Vec<_>>()})),
            value => {
                requested_values
                    .lock()
                    .expect("the lock is not poisoned")
                    .insert(value.to_owned());
                None
            }
        };
        async move {
            match data {
                Some(data) => Reply::of(json!({"data": data})),
                None => pending().await,
            }
        }
    });
    let silent = MockVault {
        server: server.await,
        asked: Arc::default(),
    };
    let more = ["--at-once", "128", "--timeout-s", "3"];
    let ended = silent.import(&cluster, &more).output().await.expect("it runs");
    assert_eq!(ended.status.code(), Some(6), "{ended:?}");
    let values = values.lock().expect("the lock is not poisoned").len();
    assert!((1..=64).contains(&values), "{values}");
}

/// Measures the import's throughput and memory:
/// `CONCLAVE_IMPORT_SECRETS=1000000 make test TEST="--test product import_many::measure -- --ignored
/// --nocapture"`
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement, which needs an idle host"]
async fn measure_throughput_and_memory() {
    let secrets = env::var("CONCLAVE_IMPORT_SECRETS").map_or(20_000, |text| text.parse().expect("a number"));
    let cluster = TestCluster::builder().start().await;
    let many = MockVault::start(secrets).await;
    for (run, outcome) in [("first", "copied_versions"), ("second", "alike")] {
        let begun = Instant::now();
        let (output, peak_kib) =
            run_measuring_memory(many.import(&cluster, &[]), &cluster.path().join("told")).await;
        let took = begun.elapsed();
        let summary = json_lines(&output).pop().expect("a summary");
        assert_eq!(summary[outcome], secrets, "{summary}");
        let values = many.asked.values.swap(0, SeqCst);
        println!(
            "{run}: {secrets} secrets in {:.1} s, {:.0} a second; {} MiB of memory; {values} values read",
            took.as_secs_f64(),
            secrets as f64 / took.as_secs_f64(),
            peak_kib >> 10,
        );
    }
}

/// The mock Vault.
struct MockVault {
    server: MockProviderServer,
    asked: Arc<RequestCounts>,
}

/// Counters of the mock's requests.
#[derive(Default)]
struct RequestCounts {
    names: AtomicUsize,
    secrets: AtomicUsize,
    values: AtomicUsize,
    /// The largest number of names that were listed but not yet requested.
    ahead: AtomicUsize,
}

/// The number of secrets per directory.
const SECRETS_PER_FOLDER: usize = 100;

impl MockVault {
    async fn start(secrets: usize) -> Self {
        let request_counts = Arc::new(RequestCounts::default());
        let (answering, text) = (request_counts.clone(), "x".repeat(200));
        let server = MockProviderServer::start(move |question: ProviderRequest| {
            let data = answering.respond(&question.path, secrets, &text);
            async move {
                match data {
                    Some(data) => Reply::of(json!({"data": data})),
                    None => Reply::with(404, json!({"errors": []})),
                }
            }
        });
        Self {
            server: server.await,
            asked: request_counts,
        }
    }

    fn import(&self, cluster: &TestCluster, more: &[&str]) -> tokio::process::Command {
        let mut command: Command = cluster.command();
        command
            .args(["--json", "import", "vault", "--only-secrets", "--mount", "many"])
            .args(["--address", &self.server.url])
            .args(more)
            .env("VAULT_TOKEN", "s.token")
            .env("NO_PROXY", "127.0.0.1");
        let mut command = tokio::process::Command::from(command);
        command.kill_on_drop(true);
        command
    }
}

impl RequestCounts {
    fn respond(&self, path: &str, secrets: usize, text: &str) -> Option<Value> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let is_list = query.contains("list=true");
        Some(match path.strip_prefix("/v1/")? {
            "auth/token/lookup-self" => json!({}),
            "sys/internal/ui/mounts" => json!({
                "auth": {}, "secret": {"many/": {"type": "kv", "options": {"version": "2"}}},
            }),
            "many/config" => json!({"max_versions": 0, "cas_required": false, "delete_version_after": "0s"}),
            "many/metadata/" => {
                let folders = (0..secrets.div_ceil(SECRETS_PER_FOLDER)).map(|folder| format!("{folder}/"));
                json!({"keys": page(folders.collect(), query)})
            }
            folder if is_list => {
                let folder = folder.strip_prefix("many/metadata/")?.strip_suffix('/')?;
                let first = folder.parse::<usize>().ok()? * SECRETS_PER_FOLDER;
                let names = (first..secrets.min(first + SECRETS_PER_FOLDER)).map(|number| number.to_string());
                let names = page(names.collect(), query);
                let known = self.names.fetch_add(names.len(), SeqCst) + names.len();
                self.ahead
                    .fetch_max(known.saturating_sub(self.secrets.load(SeqCst)), SeqCst);
                json!({"keys": names})
            }
            secret if secret.starts_with("many/metadata/") => {
                self.secrets.fetch_add(1, SeqCst);
                json!({
                    "cas_required": false, "current_version": 1, "custom_metadata": null, "delete_version_after": "0s",
                    "max_versions": 0,
                    "versions": {"1": {"created_time": "2026-01-01T00:00:00.5Z", "deletion_time": "", "destroyed": false}},
                })
            }
            value if value.starts_with("many/data/") => {
                self.values.fetch_add(1, SeqCst);
                json!({"data": {"of": value, "text": text}, "metadata": {}})
            }
            _ => return None,
        })
    }
}

/// Paginates names as OpenBao does.
fn page(mut names: Vec<String>, query: &str) -> Vec<String> {
    let parameter = |key: &str| query.split('&').find_map(|pair| pair.strip_prefix(key));
    let after = parameter("after=").unwrap_or_default().replace("%2F", "/");
    let limit = parameter("limit=").and_then(|limit| limit.parse().ok());
    names.sort_unstable();
    names.retain(|name| *name > after);
    names.truncate(limit.unwrap_or(usize::MAX));
    names
}

/// Runs a command to completion. Returns its output and its peak memory in KiB.
pub(crate) async fn run_measuring_memory(
    mut command: tokio::process::Command,
    stdout_path: &Path,
) -> (Output, u64) {
    let file = File::create(stdout_path).expect("a new file");
    let mut process: Child = command.stdout(file).spawn().expect("it starts");
    let status = format!("/proc/{}/status", process.id().expect("it runs"));
    let (mut peak_kib, mut often) = (0, interval(Duration::from_millis(50)));
    let ended = loop {
        tokio::select! {
            ended = process.wait() => break ended,
            _ = often.tick() => {
                let status = fs::read_to_string(&status).unwrap_or_default();
                let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
                let peak = peak.and_then(|peak| peak.trim().trim_end_matches(" kB").parse().ok());
                peak_kib = peak.unwrap_or(peak_kib);
            }
        }
    };
    let output = Output {
        status: ended.expect("the process can be awaited"),
        stdout: fs::read(stdout_path).expect("it exists"),
        stderr: Vec::new(),
    };
    (output, peak_kib)
}
