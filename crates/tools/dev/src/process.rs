//! Runs one node as a child process.

use super::{DevError, NodeLayout};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    ffi::OsString,
    fs::{self, OpenOptions},
    io::{Read, Seek, SeekFrom},
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};
use tokio::process::Child;

/// A running `conclave server`. Killed when dropped.
#[derive(Debug)]
pub struct NodeProcess {
    name: String,
    pid: u32,
    log: PathBuf,
    config: PathBuf,
    child: Child,
}

/// A node's exit status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeExit(pub ExitStatus);

impl NodeProcess {
    /// Starts a node from its configuration file. The node exits when this process does, for any reason.
    ///
    /// Call it on a thread that lives as long as the node should, because Linux sends the parent-death signal
    /// when the thread exits, not the process.
    pub fn start(
        program: &Path,
        node: &NodeLayout,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, DevError> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&node.log)
            .map_err(|error| DevError::at(&node.log, error))?;
        let log_again = log.try_clone().map_err(|error| DevError::at(&node.log, error))?;
        let mut command = Command::new(program);
        command
            .arg("server")
            .arg("--config")
            .arg(&node.config)
            .arg("--exit-with-parent")
            .arg(std::process::id().to_string())
            .envs(environment)
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(log_again)
            // A separate process group keeps Ctrl-C from reaching the nodes, so that they can be stopped in
            // order.
            .process_group(0);
        // The developer's environment must not override the nodes' configuration files.
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("CONCLAVE_") {
                command.env_remove(variable);
            }
        }
        let child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| DevError::at(program, error))?;
        let pid = child
            .id()
            .ok_or_else(|| DevError(format!("{} exited immediately", node.name)))?;
        Ok(Self {
            name: node.name.clone(),
            pid,
            log: node.log.clone(),
            config: node.config.clone(),
            child,
        })
    }

    /// Waits until the process exits. This is cancel safe.
    pub async fn wait(&mut self) -> NodeExit {
        let status = self
            .child
            .wait()
            .await
            .expect("a child process can be waited for");
        NodeExit(status)
    }

    /// The exit status, if the process has exited.
    pub fn exit_status(&mut self) -> Option<NodeExit> {
        self.child.try_wait().ok().flatten().map(NodeExit)
    }

    /// Sends a signal, unless the process has exited.
    pub fn signal(&mut self, signal: Signal) {
        // The process ID is not reused until the child is reaped, so the signal cannot reach another process.
        if self.exit_status().is_none()
            && let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw)
        {
            // An error means that the child has just exited.
            let _ = kill_process(pid, signal);
        }
    }

    /// Sends SIGTERM, and SIGKILL if the process has not exited after `grace`.
    pub async fn stop(&mut self, grace: Duration) -> NodeExit {
        self.signal(Signal::TERM);
        match tokio::time::timeout(grace, self.wait()).await {
            Ok(exit) => exit,
            Err(_) => {
                self.signal(Signal::KILL);
                self.wait().await
            }
        }
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The process ID.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// The configuration file.
    pub fn config(&self) -> &Path {
        &self.config
    }

    /// The last 4 KiB of the node's log, to explain why it exited.
    pub fn log_tail(&self) -> String {
        tail(&self.log, 4 << 10).unwrap_or_default()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `exit_status`")]
    pub fn ended(&mut self) -> Option<NodeExit> {
        self.exit_status()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `log_tail`")]
    pub fn last_words(&self) -> String {
        self.log_tail()
    }
}

impl std::fmt::Display for NodeExit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.0.code(), self.0.signal()) {
            (Some(code), _) => write!(f, "exited with code {code}"),
            (None, Some(signal)) => write!(f, "was killed by signal {signal}"),
            (None, None) => f.write_str("exited"),
        }
    }
}

fn tail(path: &Path, bytes: u64) -> std::io::Result<String> {
    let mut file = fs::File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(bytes)))?;
    let mut text = Vec::new();
    file.take(bytes).read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}
