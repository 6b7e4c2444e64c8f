//! A `conclave run` that the test watches and signals.

use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, ExitStatus, Stdio},
};

pub(super) const WATCH: &str = "--watch --interval 1s";
/// Waits in short steps, because a shell runs its traps only between commands.
pub(super) const IDLE: &str = "while :; do sleep 0.1; done";

/// A running supervisor. Its output and the program's go to one file.
pub(super) struct Supervisor {
    child: Child,
    log: PathBuf,
}

impl Supervisor {
    pub(super) fn start(cluster: &TestCluster, mut command: Command) -> Self {
        let log = cluster.path().join("supervisor.log");
        let file = File::options().create(true).append(true).open(&log);
        let file = file.expect("a file");
        command.stdin(Stdio::null());
        command.stdout(file.try_clone().expect("a copy")).stderr(file);
        let child = command.spawn().expect("it starts");
        Self { child, log }
    }

    pub(super) fn output(&self) -> String {
        fs::read_to_string(&self.log).expect("the log")
    }

    /// Waits for a line that contains `text`, and returns what follows it.
    pub(super) async fn wait_for(&self, text: &str) -> String {
        eventually(text, TIMEOUT, async || {
            let output = self.output();
            let rest = output
                .split_once(text)
                .and_then(|(_, rest)| rest.split_once('\n'));
            rest.map(|(rest, _)| rest.to_owned())
                .ok_or_else(|| output.clone())
        })
        .await
    }

    pub(super) fn starts(&self) -> usize {
        self.output().matches("started").count()
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    pub(super) async fn exit(&mut self) -> ExitStatus {
        eventually("the supervisor exits", TIMEOUT, async || {
            let status = self.child.try_wait().expect("its status");
            status.ok_or_else(|| "it runs".to_owned())
        })
        .await
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        // Either call fails only if the process is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
