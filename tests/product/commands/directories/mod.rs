//! `conclave move`, `copy`, `diff`, `edit`, `delete --prefix`, `import json` and `import yaml`.

mod edit;
mod import;
mod transfers;

use super::administration::Cli;
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
};
use serde_json::json;

async fn start() -> TestCluster {
    TestCluster::builder().nodes(1).production().start().await
}

/// Activates each value.
fn put_all(cli: &Cli<'_>, secrets: &[(&str, &str)]) {
    for (name, value) in secrets {
        cli.succeed_with(&format!("put {name} --activate"), value);
    }
}

/// Asserts the title and the number of events of the newest change in history.
#[track_caller]
fn assert_last_change(cli: &Cli<'_>, title: &str, event_count: usize) {
    let change = cli.json("history --limit 1")["changes"][0].take();
    assert!(
        change["title"] == title && change["event_count"] == event_count,
        "{change}"
    );
}

/// Creates a secret whose value, `once`, can be read once.
async fn put_single_read(cluster: &TestCluster, directory: &str, name: &str) {
    let scaleway = Scaleway::full(cluster).await;
    let policy = json!({"expires_once_accessed": true, "action": "disable"});
    let fields = json!({"path": format!("/{directory}"), "ephemeral_policy": policy});
    scaleway
        .add(id(&scaleway.create(name, fields).await), b"once")
        .await;
}
