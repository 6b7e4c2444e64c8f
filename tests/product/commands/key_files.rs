//! The key files that the CLI creates survive a power cut, and are never left half written.

use conclave_fault_layer::FaultLayer;
use conclave_testkit::BINARY;
use std::{fs, path::PathBuf, process::Command};
use tempfile::TempDir;

const GENERATE_KEY: &[&str] = &["seal", "generate-key", "seal.key"];

/// An empty working directory whose syncs are recorded.
struct Disk {
    _parent: TempDir,
    directory: PathBuf,
    faults: FaultLayer,
}

impl Disk {
    fn new() -> Self {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let directory = parent.path().join("disk");
        fs::create_dir(&directory).expect("a directory");
        Self {
            faults: FaultLayer::new(parent.path()),
            _parent: parent,
            directory,
        }
    }

    /// Runs the CLI, and returns whether it succeeded.
    fn run(&self, arguments: &[&str], fault: Option<(&str, &str)>) -> bool {
        let mut command = Command::new(*BINARY);
        command.args(arguments).current_dir(&self.directory);
        let output = command.envs(self.faults.environment()).envs(fault).output();
        output.expect("it runs").status.success()
    }
}

#[test]
fn keys_survive_a_power_cut_with_their_directories() {
    let disk = Disk::new();
    for (arguments, key) in [
        (GENERATE_KEY, "seal.key"),
        (&["pki", "init", "--dir", "new/pki"], "new/pki/node-ca.key"),
        (
            &["pki", "node", "a", "--host", "localhost", "--dir", "new/pki"],
            "new/pki/a.key",
        ),
    ] {
        assert!(disk.run(arguments, None), "{arguments:?}");
        assert_eq!(disk.faults.discard_unsynced(&disk.directory), [], "{arguments:?}");
        assert!(disk.directory.join(key).is_file(), "{key}");
    }
}

#[test]
fn an_interrupted_command_leaves_no_key_file_in_the_way() {
    for fault in [
        ("CONCLAVE_TEST_FULL_FILES", "seal.key"),
        ("CONCLAVE_TEST_KILL_AT_SYNC", "1"),
    ] {
        let disk = Disk::new();
        assert!(!disk.run(GENERATE_KEY, Some(fault)), "{fault:?}");
        assert!(!disk.directory.join("seal.key").exists(), "{fault:?}");
        assert!(disk.run(GENERATE_KEY, None), "{fault:?}");
    }
}
