//! Runs several histories of a one-node cluster in turn, all with the same configuration and directory of backups.

use super::{json_of, next_backup, text};
use conclave_testkit::{TestCluster, node_files::copy, programs::json_lines};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Output,
};
use tempfile::TempDir;

/// A node that is stopped between calls.
pub(super) struct Lab {
    pub cluster: TestCluster,
    /// The audit keys that `--latest` is given.
    pub keys: String,
    directory: TempDir,
    paths: usize,
}

/// The data directory of a stopped node.
pub(super) struct Disk {
    files: PathBuf,
    /// The empty directory that holds the Raft log while the node runs. The snapshots of a volume share it, because they
    /// have the same inodes.
    volume: PathBuf,
    /// The locations of the backups that its history wrote, oldest first.
    pub backups: Vec<String>,
}

impl Lab {
    /// Returns the original's disk, which has written a backup.
    pub(super) async fn start() -> (Self, Disk) {
        let directory = tempfile::tempdir().expect("a directory");
        let builder = TestCluster::builder()
            .nodes(1)
            .setting("backup.to", text(&directory.path().join("backups")))
            .setting("backup.every", "1s")
            .setting("backup.keep", "1");
        let cluster = builder.start().await;
        let keys = cluster.succeed(&["audit", "key"]);
        let mut lab = Self {
            cluster,
            keys,
            directory,
            paths: 0,
        };
        let mut original = Disk {
            files: lab.new_path(),
            volume: lab.new_path(),
            backups: Vec::new(),
        };
        // The very first backup can precede the raise of the state machine version.
        next_backup(&lab.cluster).await;
        next_backup(&lab.cluster).await;
        lab.cluster.kill(0).await;
        original.backups = lab.backups();
        lab.detach(&original);
        (lab, original)
    }

    /// Starts the node on a disk, calls `action`, waits until retention has run after a new backup, and kills the node.
    pub(super) async fn run_with<T>(
        &mut self,
        disk: &mut Disk,
        action: impl AsyncFnOnce(&TestCluster) -> T,
    ) -> T {
        let before: BTreeSet<String> = self.backups().into_iter().collect();
        self.attach(disk);
        self.cluster.restart(0).await;
        let result = action(&self.cluster).await;
        // The second begins only after the retention of the first.
        next_backup(&self.cluster).await;
        next_backup(&self.cluster).await;
        self.cluster.kill(0).await;
        self.detach(disk);
        let new = self
            .backups()
            .into_iter()
            .filter(|backup| !before.contains(backup));
        disk.backups.extend(new);
        result
    }

    pub(super) async fn run(&mut self, disk: &mut Disk) {
        self.run_with(disk, async |_| {}).await;
    }

    /// A copy that the file system cannot tell from the original.
    pub(super) fn snapshot(&mut self, disk: &Disk) -> Disk {
        let files = self.new_path();
        copy(&disk.files, &files);
        let permissions = fs::metadata(&disk.files).expect("a directory").permissions();
        fs::set_permissions(&files, permissions).expect("the mode is set");
        Disk {
            files,
            volume: disk.volume.clone(),
            backups: disk.backups.clone(),
        }
    }

    /// A copy as `cp -a` makes it.
    pub(super) fn copy(&mut self, disk: &Disk) -> Disk {
        let mut copy = self.snapshot(disk);
        copy.volume = self.new_path();
        fs::create_dir(&copy.volume).expect("a directory");
        copy
    }

    /// Restores a backup to a new disk, runs it, and returns it with its audit keys.
    pub(super) async fn rehearse(&mut self, backup: &str) -> (Disk, String) {
        let config = text(&self.cluster.node(0).config);
        self.cluster.succeed(&["restore", backup, "--config", config]);
        let mut disk = Disk {
            files: self.new_path(),
            volume: self.new_path(),
            backups: Vec::new(),
        };
        self.detach(&disk);
        let keys = self
            .run_with(&mut disk, async |cluster| cluster.succeed(&["audit", "key"]))
            .await;
        (disk, keys)
    }

    /// The locations of all backups, by cluster and index.
    pub(super) fn backups(&self) -> Vec<String> {
        let listed = json_of(&self.cluster, &["backup", "list", &self.address()]);
        let location =
            |backup: &serde_json::Value| backup["location"].as_str().expect("a location").to_owned();
        listed.iter().map(location).collect()
    }

    pub(super) fn address(&self) -> String {
        text(&self.directory.path().join("backups")).to_owned()
    }

    /// Runs `backup verify --latest --json`.
    pub(super) fn verify_latest(&self, options: &[&str]) -> Output {
        let arguments = [
            "--json",
            "backup",
            "verify",
            &self.address(),
            "--latest",
            "--key",
            self.keys.trim(),
        ];
        self.cluster.run(&[&arguments[..], options].concat())
    }

    /// The location that `--latest` gives, or all that it printed if it stops.
    pub(super) fn latest(&self, options: &[&str]) -> Result<String, String> {
        let output = self.verify_latest(options);
        match output.status.code() {
            Some(0) => Ok(json_lines(&output)[0]["location"]
                .as_str()
                .expect("a location")
                .to_owned()),
            Some(2 | 5) => {
                Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
            }
            _ => panic!("{output:?}"),
        }
    }

    /// What `--latest` prints on standard error.
    pub(super) fn warnings_of_latest(&self) -> String {
        String::from_utf8_lossy(&self.verify_latest(&[]).stderr).into_owned()
    }

    /// Deletes the backups that a disk's history did not write, as the runbook says.
    pub(super) fn remove_all_but(&self, disk: &Disk) {
        for backup in self
            .backups()
            .iter()
            .filter(|backup| !disk.backups.contains(backup))
        {
            fs::remove_file(backup).expect("it is deleted");
        }
    }

    fn attach(&self, disk: &Disk) {
        let log = disk.files.join("log");
        move_files(&log, &disk.volume);
        fs::rename(&disk.volume, log).expect("it replaces the empty directory");
        fs::rename(&disk.files, &self.cluster.node(0).data_dir).expect("it is renamed");
    }

    fn detach(&self, disk: &Disk) {
        let log = disk.files.join("log");
        fs::rename(&self.cluster.node(0).data_dir, &disk.files).expect("it is renamed");
        fs::rename(&log, &disk.volume).expect("it is renamed");
        fs::create_dir(&log).expect("a directory");
        move_files(&disk.volume, &log);
    }

    fn new_path(&mut self) -> PathBuf {
        self.paths += 1;
        self.cluster.path().join(format!("disk-{}", self.paths))
    }
}

impl Disk {
    pub(super) fn newest(&self) -> String {
        self.backups.last().expect("a backup").clone()
    }
}

pub(super) fn exists(location: &str) -> bool {
    Path::new(location).exists()
}

fn move_files(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        fs::rename(entry.path(), to.join(entry.file_name())).expect("it is moved");
    }
}
