//! Tests of backup, restore and disaster recovery.

mod backup_files;
mod credentials;
mod seal_keys;

use conclave_testkit::TestCluster;
use serde_json::Value;
use std::{fs, path::Path};

fn text(path: &Path) -> String {
    path.to_str().expect("a path in UTF-8").to_owned()
}

/// A path in the cluster's temporary directory.
fn file(cluster: &TestCluster, name: &str) -> String {
    text(&cluster.path().join(name))
}

/// Runs a command that must succeed, with `--json`.
fn json_of(cluster: &TestCluster, arguments: &[&str]) -> Value {
    let printed = cluster.succeed(&[&["--json"], arguments].concat());
    serde_json::from_str(&printed).expect("one JSON value")
}

/// Runs a command that must exit with `code`, and returns its standard error.
#[track_caller]
fn stderr_of(cluster: &TestCluster, arguments: &[&str], code: i32) -> String {
    let output = cluster.run(arguments);
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
    String::from_utf8(output.stderr).expect("text")
}

/// Kills the only node and deletes its data.
async fn lose_node(cluster: &mut TestCluster) {
    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
}
