//! `conclave run`. The programs are shell scripts that print what they were given.

mod exec;
mod watch;

use conclave_testkit::TestCluster;
use std::process::Command;

async fn cluster_with(secrets: &[(&str, &str)]) -> TestCluster {
    let cluster = TestCluster::builder().nodes(1).start().await;
    for (name, value) in secrets {
        rotate(&cluster, name, value).await;
    }
    cluster
}

/// Stores and activates a value.
async fn rotate(cluster: &TestCluster, name: &str, value: &str) {
    let client = cluster.client();
    let version = client.put(name, value.as_bytes()).await.expect("a put");
    client.activate(name, version).await.expect("an activation");
}

/// `conclave run` with options that are separated by spaces, and a script for `sh`.
fn run_script(cluster: &TestCluster, options: &str, script: &str) -> Command {
    let mut command = cluster.command();
    command.current_dir(cluster.path()).arg("run");
    command.args(options.split(' ')).args(["--", "sh", "-c", script]);
    command
}
