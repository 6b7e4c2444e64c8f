//! `conclave run`. The programs are shell scripts that print what they were given.

mod certificate;
mod exec;
mod fallback;
mod login;
mod mask;
mod project;
mod supervisor;
mod templates;
mod watch;

use conclave_testkit::{TestCluster, programs::assert_succeeded};
use std::process::Command;

async fn cluster_with(secrets: &[(&str, &str)]) -> TestCluster {
    let cluster = TestCluster::builder().nodes(1).start().await;
    for (name, value) in secrets {
        rotate(&cluster, name, value).await;
    }
    cluster
}

#[track_caller]
fn printed(command: &mut Command) -> String {
    assert_succeeded("conclave", &command.output().expect("it runs"))
}

/// Asserts that the command prints nothing, and fails with this exit code and cause. Returns its standard error.
#[track_caller]
fn assert_fails(command: &mut Command, code: i32, cause: &str) -> String {
    let output = command.output().expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {error}");
    assert!(
        error.contains(cause) && output.stdout.is_empty(),
        "{command:?}: {output:?}"
    );
    error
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
