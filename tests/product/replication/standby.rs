//! Standby members. `tests/regions.py` rehearses the loss of a whole region.

use conclave_testkit::{
    Builder, TIMEOUT, TestCluster, eventually,
    node_files::{configure, section},
    vault::Vault,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_never_votes_and_its_lag_is_reported() {
    let mut cluster = start_with_standby(TestCluster::builder().nodes(2)).await;
    let list = cluster.succeed(&["cluster", "list"]);
    let row = list
        .lines()
        .find(|line| line.contains("127.0.0.1") && line.contains("node-2"));
    assert!(
        row.is_some_and(|row| row.contains(" standby ") && !row.contains('#')),
        "{list}"
    );
    for command in ["status", "doctor"] {
        let output = cluster.succeed(&[command]);
        assert!(
            output.contains("standby node-2 is ") && !output.contains("learner"),
            "{output}"
        );
    }
    for (name, expected) in [
        ("conclave_standbys", 1.0),
        ("conclave_learners", 0.0),
        ("conclave_voters", 1.0),
    ] {
        wait_for_metric(&cluster, 0, name, |value| value == expected).await;
    }
    // The standby gets its lag from the leader.
    let standbys = cluster.client_of(1).standbys().await.expect("the list").standbys;
    assert!(
        standbys.len() == 1 && standbys[0].lag_ms.is_some(),
        "{standbys:?}"
    );

    assert_cannot_be_promoted(&cluster);
    let promote = json!({"server_id": "node-2"});
    let root = Vault::root(&cluster).at(0);
    let rejected = root.post("sys/storage/raft/promote", promote).await.expect(400);
    assert!(rejected.text().contains("is a standby"), "{}", rejected.text());

    // The only voter needs nothing from the standby.
    const LAG: &str = r#"conclave_standby_lag_seconds{standby="node-2"}"#;
    cluster.signal(1, Signal::STOP);
    cluster
        .client_of(0)
        .put("app/key", b"value")
        .await
        .expect("a quorum");
    wait_for_metric(&cluster, 0, LAG, |lag_s| lag_s > 1.5).await;
    cluster.signal(1, Signal::CONT);
    wait_for_metric(&cluster, 0, LAG, |lag_s| lag_s < 1.0).await;

    cluster.kill(1).await;
    fs::remove_dir_all(&cluster.node(1).data_dir).expect("the disk is wiped");
    cluster.spawn(1);
    cluster.succeed(&[
        "cluster",
        "replace",
        "node-2",
        "--yes",
        "--addresses",
        &cluster.api(0),
    ]);
    wait_until_ready(&cluster, 1).await;
    assert_cannot_be_promoted(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_standby_is_the_voter_of_a_new_cluster() {
    let mut cluster = start_with_standby(TestCluster::builder().nodes(2)).await;
    cluster
        .client_of(0)
        .put("app/key", b"replicated")
        .await
        .expect("a quorum");
    cluster.wait_until_converged().await;
    cluster.kill(0).await;
    // An operator can still list the standby, without a lag.
    let standbys = cluster.client_of(1).standbys().await.expect("the list").standbys;
    assert!(
        standbys.len() == 1 && standbys[0].lag_ms.is_none(),
        "{standbys:?}"
    );
    cluster.kill(1).await;

    let config = cluster
        .node(1)
        .config
        .to_str()
        .expect("a path in UTF-8")
        .to_owned();
    cluster.succeed(&["cluster", "recover", "--yes", "--config", &config]);
    cluster.restart(1).await;
    let value = cluster
        .client_of(1)
        .get("app/key", None)
        .await
        .expect("it was replicated")
        .value;
    assert_eq!(*value, b"replicated");
    let list = cluster.succeed(&["cluster", "list", "--json", "--addresses", &cluster.api(1)]);
    let list: Value = serde_json::from_str(&list).expect("JSON");
    assert!(
        list["members"][0]["voter"] == true && list["standbys"].is_null(),
        "{list}"
    );
}

/// Starts a cluster whose last node is a standby.
pub(crate) async fn start_with_standby(builder: Builder) -> TestCluster {
    let mut cluster = builder.start_only(&[]).launch();
    let standby = cluster.len() - 1;
    for node in 0..standby {
        configure(&cluster, node, |config| {
            let nodes = section(config, "cluster").get_mut("nodes").expect("the nodes");
            nodes.as_array_mut().expect("a list").truncate(standby);
        });
        cluster.spawn(node);
    }
    for node in 0..standby {
        wait_until_ready(&cluster, node).await;
    }
    cluster.spawn(standby);
    let name = &cluster.node(standby).name;
    let added = cluster.succeed(&[
        "cluster",
        "add",
        "--standby",
        name,
        "--addresses",
        &cluster.api(0),
    ]);
    assert!(
        added.starts_with(&format!("{name} is a standby with id ")),
        "{added}"
    );
    wait_until_ready(&cluster, standby).await;
    cluster
}

/// Waits until a node is unsealed and has a leader.
pub(crate) async fn wait_until_ready(cluster: &TestCluster, node: usize) {
    eventually("the node is ready", TIMEOUT, async || {
        match cluster.status(node).await {
            Some(status) if status.leader_id.is_some() && !status.sealed && status.waits_for.is_none() => {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// Waits until a node exports a series with an expected value.
pub(crate) async fn wait_for_metric(
    cluster: &TestCluster,
    node: usize,
    series: &str,
    is_expected: impl Fn(f64) -> bool,
) {
    let (http, port) = (cluster.http(None), cluster.node(node).ports.metrics);
    eventually(&format!("{series} has the expected value"), TIMEOUT, async || {
        let response = http.get(format!("http://127.0.0.1:{port}/metrics")).send().await;
        let text = response.map_err(|error| error.to_string())?.text().await;
        let text = text.map_err(|error| error.to_string())?;
        let mut values = text
            .lines()
            .filter_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        match values.next().and_then(|value| value.parse::<f64>().ok()) {
            Some(value) if is_expected(value) => Ok(()),
            other => Err(format!("it is {other:?}")),
        }
    })
    .await;
}

fn assert_cannot_be_promoted(cluster: &TestCluster) {
    let output = cluster.run(&["cluster", "promote", "node-2"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(5) && error.contains("is a standby"),
        "{output:?}"
    );
}
