//! Aggregated audit entries that become due during an outage.

use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests};
use std::time::Duration;

/// The window of an aggregated entry, a request's usual timeout, and a margin.
const OUTAGE: Duration = Duration::from_secs(23);
/// The window of an aggregated entry, and a margin.
const UNTIL_DUE: Duration = Duration::from_secs(13);
/// More than the burst that is logged individually.
const LISTS: u32 = 15;

async fn logged_lists(cluster: &TestCluster) -> Vec<u32> {
    let audit = requests::audit(cluster).await;
    let lists = audit.iter().filter(|entry| entry.action == "list");
    lists.map(|entry| entry.attempts).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_that_commits_late_is_logged_once() {
    let mut cluster = TestCluster::builder().nodes(3).with_network().start().await;
    let leader = cluster.leader().await;
    // Without it, only the leader's log can win an election, so the entry from the outage commits.
    let stopped = (leader + 1) % 3;
    cluster.kill(stopped).await;
    let client = cluster.client_of(leader);
    for _ in 0..LISTS {
        client.list().await.expect("listed");
    }

    cluster.network().partition(&[leader]);
    tokio::time::sleep(OUTAGE).await;
    cluster.network().heal();
    eventually("the leader commits again", TIMEOUT, async || {
        let result = client.put("app/key", b"value").await;
        result.map_err(|error| error.to_string())
    })
    .await;
    cluster.restart(stopped).await;
    // Stopping writes whatever the node still counts.
    cluster.stop(leader).await;
    cluster.restart(leader).await;
    cluster.wait_until_serving().await;

    let counts = logged_lists(&cluster).await;
    assert!(counts.iter().any(|&count| count > 1), "none was aggregated");
    assert_eq!(counts.iter().sum::<u32>(), LISTS, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_during_the_outage_reports_the_loss() {
    let mut cluster = TestCluster::builder().nodes(3).with_network().start().await;
    let client = cluster.client_of(0);
    for _ in 0..LISTS {
        client.list().await.expect("listed");
    }
    cluster.network().partition(&[0]);
    tokio::time::sleep(UNTIL_DUE).await;
    cluster.stop(0).await;
    requests::wait_for_log(&cluster, 0, "the last aggregated audit entries").await;
}
