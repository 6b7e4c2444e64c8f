//! Snapshot catch-up of a running, unsealed follower. After it installs a snapshot, it must rebuild its
//! in-memory indexes, and continue the audit log from the snapshot's files.

use crate::audit_files::{FILE_KINDS, audit_files_below};
use conclave_client::Client;
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use std::fs;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_lists_new_secrets_after_installing_a_snapshot() {
    let cluster = TestCluster::builder()
        .nodes(3)
        .with_network()
        .setting("cluster.snapshot_log_bytes", "262144")
        .setting("cluster.snapshot_keep_log_bytes", "65536")
        .setting("audit.limit_bytes", "32768")
        .start()
        .await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let client = cluster.client_of(leader);
    client.put("before", b"value").await.expect("put");
    // Make the follower build its name index now. Its keys do not change afterwards.
    assert_eq!(list_names(&cluster.client_of(behind)).await, ["before"]);

    // The follower has jobs of its own when the snapshot arrives, and the snapshot has every kind of file.
    let snapshots = cluster.node(leader).data_dir.join("snapshots");
    eventually("a snapshot has a pruned file", TIMEOUT, async || {
        for _ in 0..20 {
            client.get("before", None).await.expect("get");
        }
        let has_one = !audit_files_below(&snapshots, "pruned").is_empty();
        has_one.then_some(()).ok_or_else(|| "none has".to_owned())
    })
    .await;

    cluster.network().partition(&[behind]);
    client.put("first", b"missed").await.expect("put");
    let missed = cluster
        .status(leader)
        .await
        .expect("the node responds")
        .applied_index;
    let mut expected = vec!["before".to_owned(), "first".to_owned()];
    // More than the log keeps for a follower that may come back, plus the 16 MiB that the leader sends without an
    // acknowledgement. Socket buffers can hold all of that, and deliver it once the partition heals.
    for number in 100..400_u16 {
        let name = format!("meanwhile/{number}");
        client
            .put(&name, &number.to_le_bytes().repeat(32 << 10))
            .await
            .expect("put");
        expected.push(name);
    }
    eventually("the others' logs begin later", TIMEOUT, async || {
        for node in (0..3).filter(|&node| node != behind) {
            let status = cluster.status(node).await.ok_or("the node does not respond")?;
            if status.purged_index < missed {
                return Err(format!("{status:?}"));
            }
        }
        Ok(())
    })
    .await;

    cluster.network().heal();
    eventually(
        "a snapshot is installed",
        TIMEOUT,
        async || match installed_snapshots(&cluster, behind).await {
            0.0 => Err(format!("none yet: {:?}", cluster.status(behind).await)),
            _ => Ok(()),
        },
    )
    .await;
    assert_eq!(list_names(&cluster.client_of(behind)).await, expected);
    let state = cluster.node(behind).data_dir.join("state");
    let generation = fs::read_to_string(state.join("current")).expect("the pointer");
    for kind in FILE_KINDS {
        let installed = audit_files_below(&state.join(generation.trim()), kind);
        assert!(!installed.is_empty(), "the installed state has no {kind} file");
    }
    // This entry needs a chain head from before the snapshot. A wrong one would change the follower's digest.
    client.get("before", None).await.expect("get");
    cluster.assert_digests_agree().await;
    assert!(client.verify().await.expect("a verification").agreed);
}

/// Waits until listing succeeds, and returns the names.
async fn list_names(client: &Client) -> Vec<String> {
    let infos = eventually("the node lists secrets", TIMEOUT, async || {
        client.list().await.map_err(|error| error.to_string())
    })
    .await;
    infos.into_iter().map(|info| info.name).collect()
}

/// The number of snapshots that a node has installed.
async fn installed_snapshots(cluster: &TestCluster, node: usize) -> f64 {
    let url = format!("http://127.0.0.1:{}/metrics", cluster.node(node).ports.metrics);
    let scraped = cluster.http(None).get(url).send().await.expect("scraped");
    let text = scraped.text().await.expect("a text");
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("conclave_raft_snapshots_installed_total "));
    line.and_then(|value| value.parse().ok()).unwrap_or_default()
}
