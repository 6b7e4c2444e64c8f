//! Graceful shutdown. On SIGTERM a leader transfers leadership before it rejects any request, so a rolling
//! restart under load fails no write.

use conclave_testkit::{TestCluster, load::Load};
use std::time::{Duration, Instant};

/// A leadership transfer is much faster than an election after a crash.
const LONGEST_GAP: Duration = Duration::from_secs(2);

#[tokio::test]
async fn a_rolling_restart_fails_no_write() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let load = Load::start(&cluster, 8);
    load.wait_for_more(200).await;
    let mut stopped = Vec::new();
    for node in 0..cluster.len() {
        // Stop each node while it is the leader.
        let id = cluster.status(node).await.and_then(|status| status.node_id);
        let transfer = conclave_proto::messages::TransferLeadership {
            to: id,
            timeout_ms: Some(10_000),
        };
        let leads = cluster.client().transfer_leadership(&transfer).await;
        assert_eq!(leads.map(|changed| Some(changed.id)), Ok(id));
        let before = Instant::now();
        cluster.stop(node).await;
        let log = std::fs::read_to_string(&cluster.node(node).log).expect("its log");
        assert!(
            !log.contains("failed to transfer leadership"),
            "node {node} is still the leader"
        );
        load.wait_for_more(100).await;
        stopped.push((before, Instant::now()));
        cluster.restart(node).await;
        load.wait_for_more(50).await;
    }
    let ledger = load.stop().await;
    assert_eq!(ledger.failed, Vec::<String>::new());
    for (before, after) in stopped {
        let gap = ledger.longest_gap(before, after);
        eprintln!("write gap when the leader is stopped: {} ms", gap.as_millis());
        assert!(gap < LONGEST_GAP, "no write for {gap:?}");
    }
    ledger.assert_nothing_lost(&cluster.client()).await;
    cluster.assert_digests_agree().await;

    // Stop the whole cluster in turn. The last nodes have no node to transfer leadership to.
    for node in 0..cluster.len() {
        cluster.stop(node).await;
        let log = std::fs::read_to_string(&cluster.node(node).log).expect("its log");
        assert!(log.contains("transferred leadership before stopping"), "{log}");
        assert!(!log.contains("halted"), "node {node} was only stopped:\n{log}");
        // openraft would repeat this many times a second while a node is down.
        assert!(!log.contains("sending error to RaftCore"), "{log}");
    }
}
