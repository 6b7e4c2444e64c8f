//! Power cuts, corruption and full disks for the audit log's segment files, heads file and pruned file.
//!
//! A small audit limit makes the files small. Their jobs are due seconds after they start, so the tests use one
//! node and move its clock forward at restarts. They flush the state by stopping the node and take no snapshot,
//! because a snapshot syncs the files that it links and would hide a missing sync.

use crate::corruption::{Corruption, log_of};
use conclave_client::Client;
use conclave_fault_layer::{copy_directory, files_below};
use conclave_testkit::{
    BINARY, TIMEOUT, TestCluster,
    load::{AcknowledgedPut, Ledger},
};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

/// The endings of the audit files' names.
pub(crate) const FILE_KINDS: [&str; 3] = ["segment", "heads", "pruned"];

/// Two segments.
const AUDIT_LIMIT_BYTES: u64 = 32 << 10;
/// Enough puts to replace the whole audit log.
const PUTS_PER_ROUND: usize = 120;
/// The number of secrets to which the puts go.
const SECRETS: usize = 10;
/// A secret that is written only once, so its chain head and last pruned entry are soon only in the files.
const IDLE_SECRET: &str = "idle";

#[tokio::test]
async fn audit_files_survive_power_cuts() {
    let mut node = LoneNode::start(&[]).await;
    node.put_round().await;
    let first_segment = node.files("segment").remove(0);
    for kind in FILE_KINDS {
        // A job syncs its file, and then the directory. Other threads' syncs can come in between.
        for sync in ["1", "2"] {
            // The flushed state names files that only their jobs have synced.
            node.cluster.stop(0).await;
            node.cluster.faults(0).discard_unsynced(&node.data_dir());

            // Some of them are replaced or dropped, and that change is not flushed.
            node.restart_later().await;
            node.put_round().await;
            node.cluster.cut_power(&[0]).await;

            // A job is interrupted.
            node.set_variable("CONCLAVE_TEST_COUNT_SYNCS_FROM", &format!(".{kind}.tmp"));
            node.set_variable("CONCLAVE_TEST_KILL_AT_SYNC", sync);
            node.run_until_exit().await;
            node.cluster.cut_power(&[0]).await;
            node.set_variable("CONCLAVE_TEST_KILL_AT_SYNC", "0");
            node.cluster.restart(0).await;
        }
    }
    assert!(!first_segment.exists(), "no segment was deleted");
    node.assert_intact().await;
}

/// A control: the first step of the test above fails if the jobs do not sync.
#[tokio::test]
async fn without_syncing_audit_files_a_power_cut_loses_them() {
    let mut node = LoneNode::start(&[("CONCLAVE_TEST_UNSYNCED_FILES", "/audit-")]).await;
    node.put_round().await;
    node.cluster.stop(0).await;
    node.cluster.faults(0).discard_unsynced(&node.data_dir());
    let logged = node.failed_start().await;
    assert!(logged.contains("/audit-"), "{logged}");
}

#[tokio::test]
async fn lost_and_corrupt_audit_files_are_detected_and_named() {
    let mut node = LoneNode::start(&[]).await;
    for _ in 0..2 {
        node.put_round().await;
        node.cluster.stop(0).await;
        node.restart_later().await;
    }
    node.put_round().await;
    node.cluster.stop(0).await;
    let (data_dir, intact) = (node.data_dir(), node.cluster.path().join("intact"));
    // The node would take a lost file from a snapshot.
    fs::remove_dir_all(data_dir.join("snapshots")).expect("the snapshots are removed");
    copy_directory(&data_dir, &intact);

    for kind in FILE_KINDS {
        for corruption in [Corruption::Remove, Corruption::CutHalf, Corruption::FlipEarly] {
            // The state does not name the output of a pending job, so corrupt every file of the kind.
            let files = node.files(kind);
            files.iter().for_each(|file| corruption.apply(file));
            // The node would compute the heads file from the pruned file.
            if kind == "heads" {
                node.files("pruned")
                    .iter()
                    .for_each(|file| corruption.apply(file));
            }
            let reported = match corruption {
                Corruption::Remove | Corruption::CutHalf => node.failed_start().await,
                // Startup does not read old segments.
                Corruption::FlipEarly => node.failed_rescan(),
            };
            let is_named = |file: &PathBuf| reported.contains(name_of(file));
            assert!(
                files.iter().any(is_named),
                "{corruption:?}: none of {files:?} is named: {reported}"
            );
            fs::remove_dir_all(&data_dir).expect("the corrupt disk is removed");
            copy_directory(&intact, &data_dir);
        }
    }
    node.cluster.restart(0).await;
    node.assert_intact().await;
}

#[tokio::test]
async fn a_full_disk_stops_a_job_and_loses_nothing() {
    let mut node = LoneNode::start(&[]).await;
    for kind in FILE_KINDS {
        node.put_round().await;
        node.cluster.stop(0).await;
        let temporary = format!("{kind}.tmp");
        node.set_variable("CONCLAVE_TEST_FULL_FILES", &temporary);
        node.advance_clock();
        let logged = node.run_until_exit().await;
        assert!(!node.cluster.wait_for_exit(0).await.success(), "{logged}");
        let is_reason = |line: &str| line.contains(&format!(".{kind}")) && line.contains("No space left");
        assert!(logged.lines().any(is_reason), "{kind}: {logged}");
        assert_eq!(node.files(&temporary), Vec::<PathBuf>::new());

        // A full disk is not corruption, so the node needs only space to start again.
        node.set_variable("CONCLAVE_TEST_FULL_FILES", "");
        node.cluster.restart(0).await;
    }
    node.assert_intact().await;
}

/// A cluster of one node with the fault layer, and the puts that it acknowledged.
struct LoneNode {
    cluster: TestCluster,
    client: Client,
    ledger: Ledger,
    puts: usize,
    clock_offset_ms: i64,
}

impl LoneNode {
    async fn start(environment: &[(&str, &str)]) -> Self {
        let mut builder = TestCluster::builder()
            .nodes(1)
            .with_faults()
            .setting("audit.limit_bytes", &AUDIT_LIMIT_BYTES.to_string());
        for (name, value) in environment {
            builder = builder.environment(*name, *value);
        }
        let cluster = builder.start().await;
        cluster.wait_for_audit_limit(AUDIT_LIMIT_BYTES).await;
        let client = cluster.client();
        client.put(IDLE_SECRET, b"value").await.expect("a put");
        Self {
            cluster,
            client,
            ledger: Ledger::default(),
            puts: 0,
            clock_offset_ms: 0,
        }
    }

    fn data_dir(&self) -> PathBuf {
        self.cluster.node(0).data_dir.clone()
    }

    fn files(&self, ending: &str) -> Vec<PathBuf> {
        audit_files_below(&self.data_dir().join("state"), ending)
    }

    /// Sets a variable of the fault layer for the next start.
    fn set_variable(&mut self, name: &str, value: &str) {
        self.cluster.set_environment(0, name, value);
    }

    /// Makes all pending jobs due at the next start.
    fn advance_clock(&mut self) {
        self.clock_offset_ms += 20_000;
        self.cluster.set_clock_offset_ms(0, self.clock_offset_ms);
    }

    async fn restart_later(&mut self) {
        self.advance_clock();
        self.cluster.restart(0).await;
    }

    async fn put(&mut self, timeout: Duration) -> Result<(), String> {
        self.puts += 1;
        let (name, value) = (format!("busy/{}", self.puts % SECRETS), self.puts.to_string());
        let put = self
            .client
            .with_timeout(timeout)
            .put(&name, value.as_bytes())
            .await;
        self.ledger.acknowledged.push(AcknowledgedPut {
            name,
            version: put.map_err(|error| error.to_string())?,
            value,
            at: Instant::now(),
        });
        Ok(())
    }

    async fn put_round(&mut self) {
        for _ in 0..PUTS_PER_ROUND {
            self.put(TIMEOUT).await.expect("a put");
        }
    }

    /// Starts the node and sends puts until it exits. Returns what it logged.
    async fn run_until_exit(&mut self) -> String {
        let (before, deadline) = (log_of(&self.cluster, 0).len(), Instant::now() + TIMEOUT);
        self.cluster.spawn(0);
        while self.cluster.is_running(0) {
            assert!(Instant::now() < deadline, "the node does not exit");
            // Puts fail while the node starts and once it is gone.
            let _ = self.put(Duration::from_millis(200)).await;
        }
        log_of(&self.cluster, 0).split_off(before)
    }

    /// Asserts that the node does not start, and returns what it logged.
    async fn failed_start(&mut self) -> String {
        let before = log_of(&self.cluster, 0).len();
        self.cluster.spawn(0);
        assert!(!self.cluster.wait_for_exit(0).await.success());
        log_of(&self.cluster, 0).split_off(before)
    }

    /// Asserts that a rescan fails, and returns its error.
    fn failed_rescan(&self) -> String {
        let rescan = Command::new(*BINARY)
            .args(["server", "--rescan", "--config"])
            .arg(&self.cluster.node(0).config)
            .output()
            .expect("the command runs");
        assert!(!rescan.status.success(), "{rescan:?}");
        String::from_utf8_lossy(&rescan.stderr).into_owned()
    }

    /// Asserts that no put is lost, that the files match their hashes, and that the audit chains are unbroken.
    async fn assert_intact(&self) {
        // Stop pruning, which would otherwise overtake the exports.
        self.cluster
            .succeed(&["audit", "limit", "--bytes", "100000000", "--yes"]);
        self.client.get(IDLE_SECRET, None).await.expect("a get");
        self.ledger.assert_nothing_lost(&self.client).await;
        assert!(self.client.verify().await.expect("a verification").agreed);
        let keys = self.cluster.succeed(&["audit", "key"]);
        for (number, secret) in [IDLE_SECRET, "busy/0"].into_iter().enumerate() {
            let bundle = self.cluster.path().join(format!("bundle-{number}"));
            let bundle = bundle.to_str().expect("a path in UTF-8");
            self.cluster
                .succeed(&["audit", "export", "-o", bundle, "--secret", secret]);
            let verify = ["audit", "verify", bundle, "--key", &keys, "--allow-pruned"];
            self.cluster.succeed(&verify);
            // A chain that had started again would look complete.
            let complete = self.cluster.run(&verify[..5]);
            assert!(!complete.status.success(), "{secret} has no pruned entries");
        }
    }
}

/// The audit files below a directory whose names have this ending, oldest first. The node may be running.
pub(crate) fn audit_files_below(directory: &Path, ending: &str) -> Vec<PathBuf> {
    let mut files = files_below(directory).unwrap_or_default();
    files.retain(|file| name_of(file).starts_with("audit-") && name_of(file).ends_with(ending));
    files
}

fn name_of(file: &Path) -> &str {
    file.file_name().and_then(|name| name.to_str()).expect("a name")
}
