//! Node startup. A node that has its seal key holds requests until it has caught up. Its status says what it
//! waits for: other nodes, membership or the key.

use conclave_client::ClientError;
use conclave_proto::messages::{HealthState, Rekey, SealStatus, Status};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{fs, time::Duration};

/// setec's client uses one address and does not retry, so the first response must succeed. A new cluster has
/// not flushed its database yet, so a killed node has the keyring only in its Raft log.
#[tokio::test]
async fn the_first_read_after_a_crash_of_a_new_cluster_succeeds() {
    let mut cluster = start_with_secret().await;
    let one = (cluster.leader().await + 1) % 3;
    cluster.kill(one).await;
    cluster.spawn(one);
    assert_serves_immediately(&cluster, one).await;

    for node in 0..3 {
        cluster.signal(node, Signal::KILL);
    }
    for node in 0..3 {
        cluster.kill(node).await;
    }
    for node in 0..3 {
        cluster.spawn(node);
    }
    tokio::join!(
        assert_serves_immediately(&cluster, 0),
        assert_serves_immediately(&cluster, 1),
        assert_serves_immediately(&cluster, 2)
    );
}

/// The node's stored keyring still needs the old key, but it must catch up before it concludes that its key
/// is wrong.
#[tokio::test]
async fn a_node_that_missed_a_seal_key_change_unseals_with_the_new_key() {
    let mut cluster = start_with_secret().await;
    let down = (cluster.leader().await + 1) % 3;
    cluster.stop(down).await;
    let new_key = cluster.path().join("new.key");
    cluster.succeed(&["seal", "generate-key", new_key.to_str().expect("a path in UTF-8")]);
    let rekey = Rekey {
        key_file: new_key.to_string_lossy().into_owned(),
    };
    let other = cluster.client_of((down + 1) % 3);
    other.seal_rekey(&rekey).await.expect("rekeyed");
    cluster.set_environment(down, "CONCLAVE_SEAL__KEY_FILE", &new_key);
    cluster.spawn(down);
    assert_serves_immediately(&cluster, down).await;
}

/// Starts three nodes with a secret. The request timeout is long, because requests may wait for an election
/// on a busy host.
async fn start_with_secret() -> TestCluster {
    let cluster = TestCluster::builder()
        .nodes(3)
        .setting("limits.request_timeout_ms", "25000")
        .start()
        .await;
    assert_eq!(cluster.client().put("app/password", b"value").await, Ok(1));
    cluster
}

/// Checks that every method works as soon as the node accepts connections.
async fn assert_serves_immediately(cluster: &TestCluster, node: usize) {
    let http = cluster.http(Some(&cluster.administrator()));
    let get = json!({"Name": "app/password"});
    let first = eventually("the node listens", TIMEOUT, async || {
        match requests::setec(&http, cluster, node, "get", get.clone()).await {
            Err(error) if error.is_connect() => Err(error.to_string()),
            response => Ok(requests::status_and_body(response).await),
        }
    })
    .await;
    assert_eq!(first.0.as_u16(), 200, "{}", first.1);
    let first: Value = serde_json::from_str(&first.1).expect("a secret");
    assert_eq!(first["Value"], "dmFsdWU=");
    for (method, body) in [("list", json!({})), ("info", get)] {
        let response = requests::setec(&http, cluster, node, method, body).await;
        let (status, text) = requests::status_and_body(response).await;
        assert!(status == 200 && text.contains("app/password"), "{status} {text}");
    }
}

mod slow {
    use super::*;

    /// Only the first of three nodes runs, first with its seal key and then without.
    #[tokio::test]
    async fn a_lone_first_node_reports_missing_peers_and_not_a_missing_key() {
        let mut cluster = TestCluster::builder().nodes(3).start_only(&[0]).launch();
        let misses_others = |status: &Status| {
            let waits_for = status.waits_for.as_deref().unwrap_or_default();
            waits_for.contains("node-2") && waits_for.contains("node-3")
        };
        let (status, seal) = wait_for_status(&cluster, HealthState::NoQuorum, misses_others).await;
        // `sealed` stays true, because scripts wait for it to become false before they send requests.
        assert!(status.sealed && status.sealed_reason.is_none(), "{status:?}");
        assert_eq!((seal.sealed, seal.reason), (true, None));
        assert_eq!(seal.waits_for, status.waits_for);
        for command in [["status"].as_slice(), &["seal", "status"]] {
            let output = cluster.run(command);
            let stdout = String::from_utf8_lossy(&output.stdout);
            let seal_state = stdout
                .split_whitespace()
                .find(|word| ["waiting", "sealed", "unsealed"].contains(word));
            assert_eq!(seal_state, Some("waiting"), "{stdout}");
        }
        assert_eq!(requests::metric(&cluster, 0, "conclave_sealed").await, 0.0);
        // Client requests get the same explanation.
        match cluster
            .client_of(0)
            .with_timeout(Duration::from_secs(1))
            .get("app/password", None)
            .await
        {
            Err(ClientError::Unavailable(reason)) => assert!(!reason.contains("sealed"), "{reason}"),
            Err(other) => panic!("{other}"),
            Ok(_) => panic!("a node without a quorum returned a value"),
        }

        cluster.kill(0).await;
        cluster.set_environment(0, "CONCLAVE_SEAL__KEY_FILE", "/nonexistent/seal.key");
        cluster.spawn(0);
        let (status, seal) = wait_for_status(&cluster, HealthState::Sealed, |status| {
            status.sealed_reason.is_some()
        })
        .await;
        let reason = status.sealed_reason.expect("a reason");
        assert!(
            status.sealed && reason.contains("/nonexistent/seal.key"),
            "{reason}"
        );
        assert_eq!((seal.sealed, seal.reason), (true, Some(reason)));
        assert_eq!(requests::metric(&cluster, 0, "conclave_sealed").await, 1.0);
    }
}

/// A node rejoins automatically at most once in ten minutes. After a second disk loss it needs an operator,
/// and says so.
#[tokio::test]
async fn a_disk_that_was_lost_twice_waits_for_the_operator_and_is_not_sealed() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let lost = (cluster.leader().await + 1) % 3;
    lose_disk(&mut cluster, lost).await;
    wait_for_health(&cluster, lost, |state| state == HealthState::Follower).await;
    lose_disk(&mut cluster, lost).await;
    eventually(
        "the node reports that it cannot rejoin yet",
        TIMEOUT,
        async || match cluster.status(lost).await {
            Some(Status {
                waits_for: Some(what),
                ..
            }) if what.contains("cluster replace") => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    let health = cluster.client_of(lost).health().await.expect("its health");
    assert_eq!(health.state, HealthState::NoQuorum);
    let retried = cluster.run(&["seal", "retry"]);
    assert_eq!(retried.status.code(), Some(6), "{retried:?}");
    let stderr = String::from_utf8_lossy(&retried.stderr);
    assert!(
        stderr.contains("is not sealed") && stderr.contains("conclave cluster replace"),
        "{stderr}"
    );

    let name = cluster.node(lost).name.clone();
    cluster.succeed(&["cluster", "replace", &name, "--yes"]);
    wait_for_health(&cluster, lost, HealthState::is_ready).await;
    cluster.succeed(&["seal", "retry"]);
}

async fn lose_disk(cluster: &mut TestCluster, node: usize) {
    cluster.kill(node).await;
    fs::remove_dir_all(&cluster.node(node).data_dir).expect("the disk is lost");
    cluster.spawn(node);
}

async fn wait_for_health(cluster: &TestCluster, node: usize, expected: impl Fn(HealthState) -> bool) {
    eventually("the node serves requests", TIMEOUT, async || {
        let health = cluster.client_of(node).health().await;
        match health.map_err(|error| error.to_string())?.state {
            state if expected(state) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// Waits until the first node's health and status are as expected, and returns what it reports.
async fn wait_for_status(
    cluster: &TestCluster,
    expected: HealthState,
    says_why: impl Fn(&Status) -> bool,
) -> (Status, SealStatus) {
    let client = cluster.client_of(0).with_timeout(Duration::from_secs(2));
    eventually("the node's health says what is missing", TIMEOUT, async || {
        let text = |error: ClientError| error.to_string();
        let state = client.health().await.map_err(text)?.state;
        let status = client.status().await.map_err(text)?;
        let seal = client.seal_status().await.map_err(text)?;
        if state == expected && says_why(&status) && seal.sealed == status.sealed {
            Ok((status, seal))
        } else {
            Err(format!("{state:?} {status:?}"))
        }
    })
    .await
}
