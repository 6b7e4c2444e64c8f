//! A child process other than `conclave server`. It is killed when the benchmark exits, for whatever reason.

use crate::BenchmarkError;
use std::{
    ffi::OsString,
    fs::OpenOptions,
    path::Path,
    process::{Command, Stdio},
};
use tokio::process::Child;

/// A child process that is killed on drop.
pub(super) struct Process {
    child: Child,
    pid: u32,
}

impl Process {
    /// Starts a program and appends its output to the file `log`.
    ///
    /// # Errors
    /// Fails if it cannot be started or the file cannot be opened.
    pub(super) fn start(program: &Path, arguments: &[OsString], log: &Path) -> Result<Self, BenchmarkError> {
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL"])
            .arg(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("setpriv: {error}"))?;
        let pid = child.id().ok_or("the process exited immediately")?;
        Ok(Self { child, pid })
    }

    /// Returns the PID.
    pub(super) fn pid(&self) -> u32 {
        self.pid
    }

    /// Sends SIGKILL and waits for the exit.
    pub(super) async fn kill(mut self) {
        // This fails only if the process has already exited.
        let _ = self.child.kill().await;
    }
}
