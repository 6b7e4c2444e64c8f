//! What takes events out of a cluster, as its users have it: the receiver of a webhook, rsyslog, a browser.

mod browser;
pub mod server;
mod syslog;
mod webhook;

use conclave_testkit::{PATIENCE, TestCluster};
use std::process::Stdio;
use tokio::{
    process::{Child, Command},
    time::timeout,
};

/// Starts `conclave …` with all rights, and kills it when dropped.
fn start(cluster: &TestCluster, arguments: &[&str], output: impl Into<Stdio>) -> Child {
    let mut command = cluster.command();
    command.args(arguments).stdout(output);
    let started = Command::from(command).kill_on_drop(true).spawn();
    started.expect("the command starts")
}

/// `kill -9`, and waits until the process is gone.
async fn kill(mut process: Child) {
    process.kill().await.expect("it ran until now");
}

/// How a process ended by itself.
async fn exit_code(mut process: Child) -> Option<i32> {
    let ended = timeout(PATIENCE, process.wait()).await.expect("it ends");
    ended.expect("it can be waited for").code()
}

/// Puts a secret so many times, each time with another value.
async fn put(cluster: &TestCluster, name: &str, versions: std::ops::RangeInclusive<u32>) {
    for version in versions {
        let put = cluster.client().put(name, &version.to_be_bytes()).await;
        assert_eq!(put, Ok(version));
    }
}
