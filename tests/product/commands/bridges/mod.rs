//! Delivery of events to real consumers: webhook receivers, SIEM collectors, rsyslog and a browser.

mod browser;
mod collectors;
pub(crate) mod server;
mod siem;
mod siem_receivers;
mod state_file;
mod syslog;
mod webhook;

use conclave_testkit::{TIMEOUT, TestCluster};
use std::process::Stdio;
use tokio::{
    process::{Child, Command},
    time::timeout,
};

/// Starts the CLI as the administrator. The process is killed when the result is dropped.
fn start(cluster: &TestCluster, arguments: &[&str], output: impl Into<Stdio>) -> Child {
    let mut command = cluster.command();
    command.args(arguments).stdout(output);
    let started = Command::from(command).kill_on_drop(true).spawn();
    started.expect("the command starts")
}

/// Sends SIGKILL and waits for the process to exit.
async fn kill(mut process: Child) {
    process.kill().await.expect("the process is still running");
}

/// Waits for a process to exit, and returns its exit code.
async fn exit_code(mut process: Child) -> Option<i32> {
    let ended = timeout(TIMEOUT, process.wait()).await.expect("it finishes");
    ended.expect("the process can be awaited").code()
}

/// Puts these versions of a secret, each with a different value.
async fn put(cluster: &TestCluster, name: &str, versions: std::ops::RangeInclusive<u32>) {
    for version in versions {
        let put = cluster.client().put(name, &version.to_be_bytes()).await;
        assert_eq!(put, Ok(version));
    }
}
