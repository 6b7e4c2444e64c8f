//! Tests with high latency and low bandwidth between nodes.

use crate::support::{LinkQuality, TEST_TIMEOUT, TestCluster, short_log_policy, test_deadline};
use conclave_raft::node::{MembershipChange, RaftStatus};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Dozens of heartbeats, whatever the distance, and several elections.
const MANY_HEARTBEATS: Duration = Duration::from_secs(6);

/// Two survivors can split the vote, but rarely several times in a row.
const ELECTIONS_MAX: u64 = 8;

/// Bootstraps three nodes whose election timeout adapts to the round-trip time.
async fn form_with_latency(distance: impl Fn(&TestCluster)) -> TestCluster {
    let mut cluster = TestCluster::with_links(3).await;
    cluster.election_timeout = None;
    distance(&cluster);
    for name in ["n1", "n2", "n3"] {
        cluster.start(name).await;
    }
    // The first leader may not have measured the round-trip times yet.
    for node in cluster.nodes.values() {
        while node.raft.round_trips().len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    cluster
}

/// Proposes until it is applied, also if a leader is deposed meanwhile.
async fn propose(cluster: &TestCluster, payload: &'static str) {
    let proposing = async {
        loop {
            let leader = cluster.leader().await;
            let term = cluster.status(&leader).term;
            let proposed = cluster.node(&leader).raft.propose(term, payload.into()).await;
            if proposed.is_ok() {
                return;
            }
        }
    };
    timeout(TEST_TIMEOUT, proposing)
        .await
        .expect("it is applied in time");
}

fn round_trip(milliseconds: u64) -> LinkQuality {
    LinkQuality {
        delay: Duration::from_micros(milliseconds * 500),
        bytes_per_s: None,
    }
}

/// Asserts that the leader keeps its term for a while, and then commits a proposal and hears from every member.
async fn assert_stable_leader(cluster: &TestCluster) {
    propose(cluster, "a").await;
    let leader = cluster.leader().await;
    let term = cluster.status(&leader).term;
    let mut status = cluster.node(&leader).raft.status();
    let unrest = status.wait_for(|status| status.term != term);
    assert!(
        timeout(MANY_HEARTBEATS, unrest).await.is_err(),
        "the leader of term {term} was deposed"
    );
    let index = cluster.propose("b").await.position.index;
    let all_acknowledged = |status: &RaftStatus| {
        let mut members = status.members.values();
        members.all(|member| member.matched_index >= Some(index))
    };
    cluster
        .wait(&leader, "an acknowledgement from every member", all_acknowledged)
        .await;
}

/// A failover lasts some election timeouts for each election. This bounds both factors, and not their product, which
/// depends on the machine's load.
async fn assert_quick_failover(cluster: &mut TestCluster, election_timeout_max: Duration) {
    let deadline = test_deadline();
    for node in cluster.nodes.values() {
        while node.raft.election_timeout() > election_timeout_max {
            assert!(Instant::now() < deadline, "{:?}", node.raft.round_trips());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    let leader = cluster.leader().await;
    let term = cluster.status(&leader).term;
    cluster.kill(&leader).await;
    propose(cluster, "c").await;
    let elections = cluster.status(&cluster.leader().await).term - term;
    assert!((1..=ELECTIONS_MAX).contains(&elections), "{elections} elections");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nearby_nodes_fail_over_quickly() {
    let mut cluster = form_with_latency(|_| {}).await;
    assert_stable_leader(&cluster).await;
    assert_quick_failover(&mut cluster, Duration::from_millis(150)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_60_ms_apart_keep_a_stable_leader() {
    distant_nodes_keep_a_stable_leader(60).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_150_ms_apart_keep_a_stable_leader() {
    distant_nodes_keep_a_stable_leader(150).await;
}

async fn distant_nodes_keep_a_stable_leader(milliseconds: u64) {
    let mut cluster = form_with_latency(|cluster| cluster.change_links(round_trip(milliseconds))).await;
    assert_stable_leader(&cluster).await;
    // Six round trips, which the links make somewhat longer than they are set to.
    assert_quick_failover(&mut cluster, Duration::from_millis(milliseconds) * 10).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_distant_node_causes_no_elections() {
    let far = |cluster: &TestCluster| {
        for near in ["n1", "n2"] {
            cluster.change_link(near, "n3", round_trip(150));
        }
    };
    let cluster = form_with_latency(far).await;
    assert_stable_leader(&cluster).await;
    // The cluster also stays stable when the distant node is the leader.
    let leader = cluster.leader().await;
    let to = Some(cluster.raft_id("n3"));
    let node = &cluster.node(&leader).raft;
    let led = node.transfer_leadership(to, Instant::now() + TEST_TIMEOUT).await;
    led.expect("it is let lead");
    assert_stable_leader(&cluster).await;
    assert_eq!(cluster.leader().await, "n3");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_stabilizes_after_latency_rises() {
    let cluster = form_with_latency(|_| {}).await;
    cluster.change_links(round_trip(100));
    let deadline = Instant::now() + TEST_TIMEOUT;
    for name in cluster.nodes.keys() {
        let node = &cluster.node(name).raft;
        while node.election_timeout() < Duration::from_millis(580) {
            assert!(Instant::now() < deadline, "{:?}", node.round_trips());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    assert_stable_leader(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distant_nodes_make_progress_over_a_busy_link() {
    let mut cluster = form_with_latency(|cluster| cluster.change_links(round_trip(150))).await;
    // A node that has no membership yet cannot vote for a new leader.
    let formed = cluster.propose("a").await;
    cluster.wait_applied_everywhere(formed.position.index).await;
    let leader = cluster.leader().await;
    cluster.kill(&leader).await;
    cluster.change_links(round_trip(500));
    let deadline = Instant::now() + TEST_TIMEOUT;
    for node in cluster.nodes.values() {
        // Six times the maximum round trip of 400 ms.
        while node.raft.election_timeout() < Duration::from_millis(2400) {
            assert!(Instant::now() < deadline, "{:?}", node.raft.round_trips());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    propose(&cluster, "b").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_distant_learner_does_not_slow_the_voters_and_can_be_promoted() {
    let mut cluster = form_with_latency(|_| {}).await;
    let former = cluster.raft_id("n3");
    cluster.wipe("n3").await;
    propose(&cluster, "a").await;
    let leader = cluster.leader().await;
    let removal = MembershipChange::Remove { raft_id: former };
    let node = cluster.node(&leader).raft.clone();
    node.change_membership(removal, test_deadline()).await.unwrap();
    for near in ["n1", "n2"] {
        cluster.change_link(near, "n3", round_trip(150));
    }
    cluster.allow_joins();
    cluster.start("n3").await;
    let is_let_in = |status: &RaftStatus| status.raft_id.is_some_and(|raft_id| raft_id != former);
    cluster.wait("n3", "an id", is_let_in).await;
    let raft_id = cluster.raft_id("n3");
    let deadline = Instant::now() + TEST_TIMEOUT;
    let far = Duration::from_millis(900);
    while !node.round_trips().contains_key(&raft_id) || cluster.node("n3").raft.election_timeout() < far {
        assert!(Instant::now() < deadline, "{:?}", node.round_trips());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(node.election_timeout(), Duration::from_millis(150));

    // Nothing is written meanwhile, and openraft counts a heartbeat as failed after 50 ms.
    let promotion = MembershipChange::Promote { raft_id };
    while let Err(refused) = node.change_membership(promotion.clone(), test_deadline()).await {
        assert!(Instant::now() < deadline, "{refused}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_stable_leader(&cluster).await;
    assert!(node.election_timeout() >= far);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up_over_a_slow_link() {
    let mut cluster = form_with_latency(|_| {}).await;
    cluster.kill("n3").await;
    let payload = "x".repeat(10_000);
    let mut last = 0;
    for _ in 0..80 {
        last = cluster.propose(&payload).await.position.index;
    }
    // Sending everything in one append would take twice the response deadline.
    let carries_little = LinkQuality {
        delay: Duration::ZERO,
        bytes_per_s: Some(40_000),
    };
    for near in ["n1", "n2"] {
        cluster.change_link(near, "n3", carries_little);
    }
    cluster.start("n3").await;
    cluster.wait_applied("n3", last).await;
    cluster.stop().await;
}

/// openraft purges nothing that a replication stream may still send, and a stream never ends by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_follower_does_not_block_log_purging() {
    const ENTRY_BYTES: u64 = 10_000;
    let mut cluster = TestCluster::with_links(3).await;
    cluster.snapshots = short_log_policy();
    for name in ["n1", "n2", "n3"] {
        cluster.start(name).await;
    }
    let leader = cluster.leader().await;
    let slow = if leader == "n3" { "n2" } else { "n3" };
    let carries_little = LinkQuality {
        delay: Duration::ZERO,
        bytes_per_s: Some(20_000),
    };
    for other in ["n1", "n2", "n3"].into_iter().filter(|other| *other != slow) {
        cluster.change_link(other, slow, carries_little);
    }
    let payload = "x".repeat(ENTRY_BYTES as usize);
    let mut last = 0;
    for _ in 0..500 {
        last = cluster.propose(&payload).await.position.index;
    }
    // With a large snapshot, a responding follower can make the log grow to four times the limit.
    let log_bytes = |status: &RaftStatus| (last - status.purged_index.unwrap_or(0)) * ENTRY_BYTES;
    cluster
        .wait(&cluster.leader().await, "a log within its limit", |status| {
            log_bytes(status) < 4 * 300_000 + 200_000
        })
        .await;
    assert!(cluster.status(slow).applied_index < Some(last / 2));

    // The follower catches up from a snapshot and continues with the log.
    cluster.change_links(LinkQuality::default());
    cluster.wait_applied(slow, last).await;
    cluster.stop().await;
}
