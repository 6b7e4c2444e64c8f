//! A cluster that has every kind of audit file, and the ways in which the tests corrupt them.

use crate::{
    audit_files::audit_files_below,
    corruption::{Corruption, log_of},
};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, node_files};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// Eight segments of 16 KiB.
pub(super) const PRUNING_LIMIT_BYTES: u64 = 128 << 10;
/// Segments are still small, but nothing more is pruned.
const GROWING_LIMIT_BYTES: u64 = 320 << 10;
/// No test fills another segment.
const FINAL_LIMIT_BYTES: u64 = 100_000_000;
/// Enough gets to replace a log of [`PRUNING_LIMIT_BYTES`].
pub(super) const GETS_PER_ROUND: usize = 600;
/// A secret whose entries are all pruned, so that only the heads file and the pruned file know them.
pub(super) const IDLE_SECRET: &str = "idle";
/// The secret that most entries are about.
pub(super) const BUSY_SECRET: &str = "busy";
/// A secret whose last entry is in the segment that [`Fixture::file`] returns, or close to it.
pub(super) const RECENT_SECRET: &str = "recent";
pub(super) const SECRETS: [&str; 3] = [IDLE_SECRET, BUSY_SECRET, RECENT_SECRET];

pub(super) struct Fixture {
    pub cluster: TestCluster,
    /// A backup that has every file.
    pub backup: PathBuf,
    /// The bytes of an earlier file of each kind.
    stale: BTreeMap<&'static str, Vec<u8>>,
    clock_offset_ms: i64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    Missing,
    Truncated,
    Flipped,
    /// It has the bytes of an earlier file, whose checksums are valid.
    Stale,
}

impl Damage {
    pub(super) const ALL: [Self; 4] = [Self::Missing, Self::Truncated, Self::Flipped, Self::Stale];
}

impl Fixture {
    /// A stopped cluster without pending jobs, which has segments before and after its heads file. Its Raft log no longer
    /// has their entries.
    pub(super) async fn stopped(nodes: usize) -> Self {
        let mut fixture = Self::with_whole_log(nodes).await;
        fixture.purge_logs().await;
        fixture
    }

    /// Like [`Self::stopped`], but the Raft log has every entry.
    pub(super) async fn with_whole_log(nodes: usize) -> Self {
        let builder = TestCluster::builder().nodes(nodes).with_faults();
        let builder = builder.setting("audit.limit_bytes", &PRUNING_LIMIT_BYTES.to_string());
        let cluster = builder.start().await;
        cluster.wait_for_audit_limit(PRUNING_LIMIT_BYTES).await;
        let mut fixture = Self {
            backup: cluster.path().join("intact.backup"),
            cluster,
            stale: BTreeMap::new(),
            clock_offset_ms: 0,
        };
        for secret in SECRETS {
            fixture
                .cluster
                .client()
                .put(secret, secret.as_bytes())
                .await
                .expect("a put");
        }
        fixture.read(BUSY_SECRET, GETS_PER_ROUND).await;
        fixture.finish_jobs().await;
        for kind in crate::audit_files::FILE_KINDS {
            let file = fixture.files(0, kind).remove(0);
            fixture.stale.insert(kind, fs::read(file).unwrap());
        }
        fixture.read(BUSY_SECRET, GETS_PER_ROUND).await;
        fixture.set_limit(GROWING_LIMIT_BYTES);
        fixture.finish_jobs().await;
        for _ in 0..GETS_PER_ROUND / 40 {
            fixture.read(RECENT_SECRET, 1).await;
            fixture.read(BUSY_SECRET, 10).await;
        }
        fixture.read(BUSY_SECRET, GETS_PER_ROUND / 10).await;
        fixture.set_limit(FINAL_LIMIT_BYTES);
        fixture.finish_jobs().await;
        fixture.cluster.succeed(&["backup", "-o", text(&fixture.backup)]);
        fixture.stop_all().await;
        fixture
    }

    /// Has each stopped node take a snapshot and purge its log, so that it cannot write any of its files again.
    pub(super) async fn purge_logs(&mut self) {
        const SETTINGS: [(&str, i64); 2] = [("snapshot_log_bytes", 1), ("snapshot_keep_log_bytes", 65_536)];
        let nodes = 0..self.cluster.len();
        let original_configs: Vec<_> = nodes
            .clone()
            .map(|node| self.cluster.node(node).config.clone())
            .map(|path| (fs::read(&path).unwrap(), path))
            .collect();
        for node in nodes.clone() {
            node_files::configure(&self.cluster, node, |config| {
                let settings = SETTINGS.map(|(key, bytes)| (key.to_owned(), bytes.into()));
                node_files::section(config, "cluster").extend(settings);
            });
        }
        self.start_all().await;
        for node in nodes {
            let applied_index = self.cluster.status(node).await.expect("a status").applied_index;
            eventually("the log is purged", TIMEOUT, async || {
                let status = self.cluster.status(node).await.ok_or("no status")?;
                let is_purged = status.snapshot_index >= applied_index && status.purged_index.is_some();
                is_purged.then_some(()).ok_or(format!("{status:?}"))
            })
            .await;
        }
        self.stop_all().await;
        for (config, path) in original_configs {
            fs::write(path, config).unwrap();
        }
    }

    /// Fills a segment on the only node, and returns its file. It has the only entry about a new secret.
    pub(super) async fn add_segment_about(&mut self, secret: &str) -> PathBuf {
        let file_count = self.files(0, "segment").len();
        self.cluster.client().put(secret, b"value").await.expect("a put");
        // Segments of 64 KiB, and no pruning.
        self.set_limit(1 << 20);
        self.read(BUSY_SECRET, GETS_PER_ROUND / 2).await;
        self.set_limit(FINAL_LIMIT_BYTES);
        self.finish_jobs().await;
        self.files(0, "segment").remove(file_count)
    }

    pub(super) async fn start_all(&mut self) {
        (0..self.cluster.len()).for_each(|node| self.cluster.spawn(node));
        self.cluster.wait_until_serving().await;
    }

    pub(super) async fn stop_all(&mut self) {
        self.cluster.wait_until_converged().await;
        for node in 0..self.cluster.len() {
            self.cluster.stop(node).await;
        }
    }

    pub(super) async fn read(&self, secret: &str, times: usize) {
        let client = self.cluster.client();
        for _ in 0..times {
            client.get(secret, None).await.expect("a get");
        }
    }

    pub(super) fn set_limit(&self, limit_bytes: u64) {
        self.cluster
            .succeed(&["audit", "limit", "--bytes", &limit_bytes.to_string(), "--yes"]);
    }

    /// Restarts at later times until the state names every file in its directory. A start deletes the others.
    pub(super) async fn finish_jobs(&mut self) {
        let all_files = |fixture: &Self| fixture.files(0, "");
        loop {
            let before = all_files(self);
            self.stop_all().await;
            self.clock_offset_ms += 20_000;
            for node in 0..self.cluster.len() {
                self.cluster.set_clock_offset_ms(node, self.clock_offset_ms);
            }
            self.start_all().await;
            self.read(BUSY_SECRET, 1).await;
            let has_one = |kind| self.files(0, kind).len() == 1;
            if all_files(self) == before && has_one("heads") && has_one("pruned") {
                return;
            }
        }
    }

    /// A node's files of one kind, oldest first.
    pub(super) fn files(&self, node: usize, kind: &str) -> Vec<PathBuf> {
        audit_files_below(&self.cluster.node(node).data_dir.join("state"), kind)
    }

    /// A file that the node reads when it starts. A segment is newer than the heads file.
    pub(super) fn file(&self, node: usize, kind: &str) -> PathBuf {
        let mut files = self.files(node, kind);
        if kind != "segment" {
            return files.remove(0);
        }
        // The newest may not be adopted yet.
        let segment = files.remove(files.len() - 2);
        assert!(
            segment.file_stem() > self.file(node, "heads").file_stem(),
            "{files:?}"
        );
        segment
    }

    /// Corrupts a file and deletes its links in snapshots. Returns its former bytes.
    pub(super) fn damage(&self, node: usize, file: &Path, damage: Damage) -> Vec<u8> {
        let intact = fs::read(file).unwrap();
        let snapshots = self.cluster.node(node).data_dir.join("snapshots");
        for link in audit_files_below(&snapshots, name_of(file)) {
            fs::remove_file(link).unwrap();
        }
        match damage {
            Damage::Missing => Corruption::Remove.apply(file),
            Damage::Truncated => Corruption::CutHalf.apply(file),
            Damage::Flipped => Corruption::FlipEarly.apply(file),
            Damage::Stale => {
                let stale = &self.stale[file.extension().unwrap().to_str().unwrap()];
                assert!(*stale != intact, "{file:?} was never rewritten");
                fs::write(file, stale).unwrap();
            }
        }
        intact
    }

    /// Asserts that the node does not start, and returns what it logged.
    pub(super) async fn failed_start(&mut self, node: usize) -> String {
        let before = log_of(&self.cluster, node).len();
        self.cluster.spawn(node);
        assert!(!self.cluster.wait_for_exit(node).await.success());
        log_of(&self.cluster, node).split_off(before)
    }

    /// Runs the CLI. The result has its standard output and standard error.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let output = self.cluster.run(arguments);
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(printed)
        }
    }

    /// Runs `conclave cluster repair` for a node.
    pub(super) fn repair(&self, node: usize, options: &[&str]) -> Result<String, String> {
        let command = [
            "cluster",
            "repair",
            "--config",
            text(&self.cluster.node(node).config),
        ];
        self.run(&[&command[..], options].concat())
    }

    /// Asserts that the secrets are served, and that the replicas match their digests and each other.
    pub(super) async fn assert_serving(&self) {
        let client = self.cluster.client();
        for secret in SECRETS {
            let value = client.get(secret, None).await.expect("a get");
            assert_eq!(value.value.as_slice(), secret.as_bytes());
        }
        assert!(client.verify().await.expect("a verification").agreed);
    }

    /// Like [`Self::assert_serving`], and asserts that each secret's audit chain is unbroken.
    pub(super) async fn assert_intact(&self) {
        self.assert_serving().await;
        let (keys, bundle) = (
            self.cluster.succeed(&["audit", "key"]),
            self.cluster.path().join("bundle"),
        );
        self.cluster
            .succeed(&["audit", "export", "-o", text(&bundle), "--secret", "*"]);
        self.cluster
            .succeed(&["audit", "verify", text(&bundle), "--key", &keys, "--allow-pruned"]);
    }
}

pub(super) fn name_of(file: &Path) -> &str {
    file.file_name().and_then(|name| name.to_str()).expect("a name")
}

pub(super) fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}
