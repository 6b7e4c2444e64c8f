//! Membership changes with the CLI, under write load: add, promote, transfer leadership, replace a wiped
//! node, remove and verify. A removal that would lose the quorum is rejected.

use conclave_client::Client;
use conclave_proto::messages::HealthState;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    node_files::{self, section},
    raw,
    vault::Vault,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs,
    process::Output,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

#[tokio::test]
async fn members_are_added_replaced_and_removed() {
    let mut cluster = three_nodes_and_a_spare().await;
    let stop = Arc::new(AtomicBool::new(false));
    let load = tokio::spawn(keep_writing(cluster.client(), stop.clone()));

    // The list as a table and as JSON.
    let table = text(&assert_success(run(&cluster, &["cluster", "list"]).await));
    assert!(table.starts_with("ID"), "{table}");
    assert_eq!(table.matches("node-").count(), 3, "{table}");
    assert_eq!(table.matches("leader").count(), 1, "{table}");
    wait_for_voters(&cluster, &["node-1", "node-2", "node-3"]).await;

    // The fourth node waits until an operator adds it, and catches up as a learner.
    cluster.spawn(3);
    let added = json_of(assert_success(
        run(&cluster, &["cluster", "add", "node-4", "--json"]).await,
    ));
    assert_eq!(added, json!({"id": 4}));
    let again = run(&cluster, &["cluster", "add", "node-4"]).await;
    assert_eq!(again.status.code(), Some(5), "{again:?}");
    assert!(stderr_text(&again).contains("is a member already"), "{again:?}");
    wait_for_voters(&cluster, &["node-1", "node-2", "node-3"]).await;
    // The learner serves requests, but the `voter=true` check makes a rolling restart wait.
    wait_for_health(&cluster, 3, "", &["203"]).await;
    wait_for_health(&cluster, 3, "?voter=true", &["425"]).await;
    assert_success(run(&cluster, &["cluster", "promote", "node-4"]).await);
    wait_for_voters(&cluster, &["node-1", "node-2", "node-3", "node-4"]).await;
    wait_for_health(&cluster, 3, "?voter=true", &["200", "202"]).await;
    cluster.wait_until_serving().await;
    assert!(cluster.client_of(3).put("by/the-fourth", b"value").await.is_ok());

    // Transfer leadership to it, and then to the most up-to-date node.
    let transferred = json_of(assert_success(
        run(&cluster, &["cluster", "transfer", "node-4", "--json"]).await,
    ));
    assert_eq!(transferred, json!({"id": 4}));
    cluster.wait_until_leader(3).await;
    assert_success(run(&cluster, &["cluster", "transfer"]).await);
    cluster.wait_for_new_leader(3).await;

    // A wiped node is a new member, and `rejoin = "manual"` makes it wait for the operator.
    let wiped = 1;
    cluster.kill(wiped).await;
    fs::remove_dir_all(&cluster.node(wiped).data_dir).expect("the disk is wiped");
    cluster.spawn(wiped);
    let replaced = json_of(assert_success(
        run(&cluster, &["cluster", "replace", "node-2", "--yes", "--json"]).await,
    ));
    let successor = replaced["id"].as_u64().expect("an id");
    assert!(successor > 4, "an id is never used twice");
    eventually(
        "the new incarnation has replaced the old one",
        TIMEOUT,
        async || {
            let listed = members(&cluster).await;
            let ids: BTreeSet<u64> = listed.iter().filter_map(|member| member["id"].as_u64()).collect();
            if ids == BTreeSet::from([1, 3, 4, successor]) {
                Ok(())
            } else {
                Err(format!("{listed:?}"))
            }
        },
    )
    .await;
    wait_for_voters(&cluster, &["node-1", "node-2", "node-3", "node-4"]).await;

    // Remove the fourth node. This needs `--yes`, and works even if that node gets the request itself.
    let refused = run(&cluster, &["cluster", "remove", "node-4"]).await;
    assert_eq!(
        refused.status.code(),
        Some(2),
        "there is no terminal for a confirmation: {refused:?}"
    );
    assert_success(run(&cluster, &["cluster", "remove", "node-4", "--yes"]).await);
    wait_for_voters(&cluster, &["node-1", "node-2", "node-3"]).await;
    eventually("the removed node is no longer a member", TIMEOUT, async || {
        let unknown = run(&cluster, &["cluster", "remove", "node-4", "--yes"]).await;
        match unknown.status.code() {
            Some(3) => Ok(()),
            _ => Err(format!("{unknown:?}")),
        }
    })
    .await;
    eventually("the removed node reports its removal", TIMEOUT, async || {
        let health = cluster
            .client_of(3)
            .health()
            .await
            .map_err(|error| error.to_string())?;
        let status = cluster
            .client_of(3)
            .status()
            .await
            .map_err(|error| error.to_string())?;
        if health.state == HealthState::Removed && status.removed {
            Ok(())
        } else {
            Err(format!("{health:?} {status:?}"))
        }
    })
    .await;
    cluster.kill(3).await;

    // No acknowledged write was lost, and the replicas agree.
    stop.store(true, Ordering::Relaxed);
    let written = load.await.expect("the load finishes");
    // The number of writes depends on the host. The checks below are what matters.
    assert!(written > 0, "no write succeeded");
    for node in 0..3 {
        eventually("the node has everything", TIMEOUT, async || {
            match cluster
                .client_of(node)
                .get(&format!("load/{}", written - 1), None)
                .await
            {
                Ok(_) => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        })
        .await;
        let secrets = cluster.client_of(node).list().await.expect("the list");
        let names: BTreeSet<String> = secrets.into_iter().map(|secret| secret.name).collect();
        for number in 0..written {
            assert!(
                names.contains(&format!("load/{number}")),
                "load/{number} is lost on node {node}"
            );
        }
    }
    let verified = json_of(assert_success(
        run(&cluster, &["cluster", "verify", "--json"]).await,
    ));
    assert_eq!(verified["agreed"], true, "{verified}");
    assert_eq!(verified["nodes"].as_array().map(Vec::len), Some(3), "{verified}");

    // With one of three nodes down, removing another would lose the quorum.
    cluster.kill(2).await;
    let healthy = if cluster.leader().await == 0 {
        "node-2"
    } else {
        "node-1"
    };
    eventually("the leader notices that the node is down", TIMEOUT, async || {
        let listed = members(&cluster).await;
        let down = listed
            .iter()
            .find(|member| member["name"] == "node-3")
            .expect("a member");
        match down["last_acknowledged_ms"].as_u64() {
            Some(ago_ms) if ago_ms < 5_000 => Err(format!("{ago_ms} ms ago")),
            _ => Ok(()),
        }
    })
    .await;
    let lost = run(&cluster, &["cluster", "remove", healthy, "--yes"]).await;
    assert_eq!(lost.status.code(), Some(5), "{lost:?}");
    assert!(
        stderr_text(&lost).contains("quorum") || stderr_text(&lost).contains("majority"),
        "{lost:?}"
    );
    wait_for_voters(&cluster, &["node-1", "node-2", "node-3"]).await;
    assert!(cluster.client().put("after/the-refusal", b"value").await.is_ok());
    // The node that is down can be removed, because the rest keep a quorum.
    assert_success(run(&cluster, &["cluster", "remove", "node-3", "--yes"]).await);
    wait_for_voters(&cluster, &["node-1", "node-2"]).await;
    assert!(cluster.client().put("after/the-removal", b"value").await.is_ok());

    // Without a quorum, a node cannot confirm that a member does not exist.
    cluster.kill(1).await;
    let unknown = ["cluster", "remove", "node-9", "--yes", "--wait-s", "1"];
    let unsure = run(&cluster, &unknown).await;
    assert_eq!(unsure.status.code(), Some(6), "{unsure:?}");
}

#[tokio::test]
async fn vaults_api_promotes_a_member_and_demotes_none() {
    let mut cluster = three_nodes_and_a_spare().await;
    cluster.spawn(3);
    assert_success(run(&cluster, &["cluster", "add", "node-4"]).await);
    wait_for_voters(&cluster, &["node-1", "node-2", "node-3"]).await;
    let root = Vault::root(&cluster).at(0);
    for (action, member, status) in [
        ("promote", "node-9", 400),
        ("promote", "node-4", 204),
        ("demote", "node-4", 400),
    ] {
        root.post(
            &format!("sys/storage/raft/{action}"),
            json!({"server_id": member}),
        )
        .await
        .expect(status);
    }
    wait_for_voters(&cluster, &["node-1", "node-2", "node-3", "node-4"]).await;
}

/// Starts a three-node cluster whose configuration omits a fourth node, which is not running yet.
async fn three_nodes_and_a_spare() -> TestCluster {
    let mut cluster = TestCluster::builder()
        .nodes(4)
        .setting("cluster.rejoin", "manual")
        .start_only(&[])
        .launch();
    for node in 0..3 {
        node_files::configure(&cluster, node, |config| {
            let nodes = section(config, "cluster").get_mut("nodes").expect("the nodes");
            nodes.as_array_mut().expect("a list").truncate(3);
        });
        cluster.spawn(node);
    }
    for node in 0..3 {
        eventually("the three nodes are ready", TIMEOUT, async || {
            match cluster.status(node).await {
                Some(status) if status.leader_id.is_some() && !status.sealed => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }
    cluster
}

/// Writes new secrets until stopped, and returns their number.
async fn keep_writing(client: Client, stop: Arc<AtomicBool>) -> usize {
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        let name = format!("load/{written}");
        client.put(&name, name.as_bytes()).await.expect("writes continue");
        written += 1;
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    written
}

/// Runs the CLI without blocking the test's other tasks.
async fn run(cluster: &TestCluster, arguments: &[&str]) -> Output {
    let mut command = tokio::process::Command::from(cluster.command());
    command.args(arguments).stdin(std::process::Stdio::null());
    tokio::time::timeout(2 * TIMEOUT, command.output())
        .await
        .expect("the command exits")
        .expect("the command starts")
}

fn assert_success(output: Output) -> Output {
    assert!(output.status.success(), "{output:?}");
    output
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn json_of(output: Output) -> Value {
    serde_json::from_slice(&output.stdout).expect("one JSON value")
}

async fn members(cluster: &TestCluster) -> Vec<Value> {
    let list = json_of(assert_success(run(cluster, &["cluster", "list", "--json"]).await));
    list["members"].as_array().expect("members").clone()
}

/// Polls a node's health, which may lag briefly, until it has one of these statuses.
async fn wait_for_health(cluster: &TestCluster, node: usize, query: &str, expected_statuses: &[&str]) {
    eventually("the node has the expected health", TIMEOUT, async || {
        let request = format!("GET /conclave/v1/health{query} HTTP/1.0\r\n\r\n");
        let response = raw::send(cluster, node, &request).await;
        match response.split(' ').nth(1) {
            Some(status) if expected_statuses.contains(&status) => Ok(()),
            _ => Err(response),
        }
    })
    .await;
}

async fn wait_for_voters(cluster: &TestCluster, expected: &[&str]) {
    eventually("the voters are known", TIMEOUT, async || {
        let mut names: Vec<String> = members(cluster)
            .await
            .iter()
            .filter(|member| member["voter"] == true)
            .filter_map(|member| member["name"].as_str().map(str::to_owned))
            .collect();
        names.sort();
        if names == expected {
            Ok(())
        } else {
            Err(format!("{names:?}"))
        }
    })
    .await;
}
