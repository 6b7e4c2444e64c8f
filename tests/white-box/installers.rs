//! Installers share one installation and never accept an unfinished one, and tests report what they cannot install.

use conclave_testkit::{prerequisites::install_blocking, programs::assert_succeeded, repository};
use rustix::{
    fs::{FlockOperation, flock},
    process::{Pid, Signal, kill_process_group},
};
use std::{
    env,
    ffi::OsStr,
    fs,
    io::{BufRead, BufReader},
    os::unix::{fs::symlink, process::CommandExt},
    process::{Child, Command, Output, Stdio},
};
use tempfile::TempDir;

/// An empty cache, and a `PATH` with only basic tools and a mock of micromamba.
struct Host(TempDir);

impl Host {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = env::var_os("PATH").unwrap();
        for tool in ["awk", "bash", "chmod", "dirname", "flock", "mkdir", "rm", "touch"] {
            let mut candidates = env::split_paths(&path).map(|folder| folder.join(tool));
            let program = candidates.find(|program| program.is_file()).expect(tool);
            symlink(program, directory.path().join(tool)).unwrap();
        }
        let mock = repository().join("tests/support/mock-micromamba");
        symlink(mock, directory.path().join("micromamba")).unwrap();
        Self(directory)
    }

    fn command(&self, program: impl AsRef<OsStr>, ending: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env_remove("CONCLAVE_NO_SKIPS")
            .env("PATH", self.0.path())
            .env("XDG_CACHE_HOME", self.0.path())
            .env("MOCK_ENDING", ending);
        command
    }

    /// Starts an installer. The mock pauses until its standard input is closed.
    fn start(&self, ending: &str) -> Child {
        let mut command = self.command(repository().join("scripts/install-postgres"), ending);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.arg("1.2").process_group(0).spawn().unwrap()
    }

    fn start_and_pause(&self) -> Child {
        let mut installer = self.start("success");
        let mut lines = BufReader::new(installer.stderr.as_mut().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap() == "paused"));
        installer
    }

    fn assert_installs(&self, installer: Child) {
        let printed = assert_succeeded("the installer", &installer.wait_with_output().unwrap());
        let program = self.0.path().join("conclave/postgres-1.2/bin/postgres");
        assert_eq!(printed, format!("{}\n", program.display()));
        assert_eq!(fs::read_to_string(program).unwrap(), "begun\nfinished\n");
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap_or_default()
    }

    fn attempts(&self) -> usize {
        self.read("attempts").lines().count()
    }

    /// Runs a test of this program, in which installations fail.
    fn run_test(&self, name: &str) -> Output {
        let mut command = self.command(env::current_exe().unwrap(), "failure");
        command.env("CONCLAVE_SKIPPED_FILE", self.0.path().join("skipped"));
        command.args(["--exact", name]).output().unwrap()
    }
}

#[test]
fn concurrent_callers_share_one_installation() {
    let host = Host::new();
    let first = host.start_and_pause();
    let others = [(); 3].map(|()| host.start("success"));
    let lock = fs::File::open(host.0.path().join("conclave/postgres-1.2.lock")).unwrap();
    assert!(flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err());
    for installer in [first].into_iter().chain(others) {
        host.assert_installs(installer);
    }
    assert_eq!(host.attempts(), 1);
}

#[test]
fn an_interrupted_installation_starts_again() {
    let host = Host::new();
    let mut installer = host.start_and_pause();
    kill_process_group(Pid::from_child(&installer), Signal::KILL).unwrap();
    installer.wait().unwrap();
    host.assert_installs(host.start("success"));
    assert_eq!(host.attempts(), 2);
}

#[test]
fn a_failed_installation_starts_again() {
    let host = Host::new();
    let output = host.start("failure").wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    host.assert_installs(host.start("success"));
    assert_eq!(host.attempts(), 2);
}

#[test]
fn only_a_missing_prerequisite_skips_a_test() {
    const NAME: &str = "installers::only_a_missing_prerequisite_skips_a_test";
    // The test runs itself as the test that needs a program.
    if env::var_os("MOCK_ENDING").is_some() {
        for _ in 0..2 {
            assert_eq!(install_blocking("postgres"), None);
        }
        return;
    }
    let host = Host::new();
    assert!(!host.run_test(NAME).status.success());
    assert_eq!(host.attempts(), 1);

    fs::remove_file(host.0.path().join("micromamba")).unwrap();
    assert_succeeded("the test", &host.run_test(NAME));
    let reason = "install-from-conda: install micromamba, which is needed to install postgres";
    assert_eq!(host.read("skipped"), format!("white_box {NAME}: {reason}\n"));
}
