//! Tests of barriers: linearizable reads, and polls within the staleness bound.

use crate::{
    commands::{created_version, name_key_of, put},
    test_cluster::{TestCluster, test_deadline},
};
use futures::future::join_all;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn a_read_sees_every_acknowledged_write() {
    let cluster = TestCluster::start(3).await;
    for round in 0..30 {
        let writer = cluster.node(round % 3);
        let reader = cluster.node((round + 1) % 3);
        let response = writer
            .propose(put(name_key_of(1), &round.to_be_bytes()), test_deadline())
            .await
            .unwrap();
        let freshness = reader.read_barrier(test_deadline()).await.unwrap();
        assert!(freshness.index >= response.index);
        assert!(freshness.time_ms >= response.time_ms);
        let view = reader.view();
        let secret = view.secret_at(&name_key_of(1)).unwrap().unwrap();
        let active = view
            .secret(&secret)
            .unwrap()
            .and_then(|record| record.active)
            .unwrap();
        assert_eq!(active.get(), created_version(&response.outcome));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_sees_every_change_that_its_node_acknowledged() {
    let cluster = TestCluster::start(3).await;
    let follower = cluster.follower().await;
    let node = cluster.node(follower);
    for round in 0..200_u32 {
        let response = node
            .propose(put(name_key_of(1), &round.to_be_bytes()), test_deadline())
            .await
            .unwrap();
        let freshness = node.poll_barrier(test_deadline()).await.unwrap();
        assert!(freshness.age_ms <= 2_000);
        let view = node.view();
        assert!(view.applied_index() >= Some(response.index), "round {round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_confirmation_serves_every_poll_within_the_bound() {
    let longer_than_the_test = Duration::from_secs(3600);
    let cluster = TestCluster::start_with(3, |options| options.staleness_bound = longer_than_the_test).await;
    // The leader's time runs from its first stamp on.
    cluster
        .node(0)
        .propose(put(name_key_of(1), b"value"), test_deadline())
        .await
        .unwrap();
    for (_, node) in cluster.running() {
        // Each confirmation carries the leader's time.
        let mut confirmations = BTreeSet::new();
        for _ in 0..1_000 {
            confirmations.insert(node.poll_barrier(test_deadline()).await.unwrap().time_ms);
        }
        // One for the first poll, and the one that the node asks for when it starts.
        assert!(confirmations.len() <= 2, "{confirmations:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_leader_and_follower_stop_serving_polls() {
    let bound = Duration::from_millis(1_000);
    let mut cluster = TestCluster::start_with(5, |options| options.staleness_bound = bound).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    for number in [leader, follower] {
        cluster.node(number).poll_barrier(test_deadline()).await.unwrap();
    }
    // Kill the other three, so that no quorum can confirm the leader.
    for number in (0..5).filter(|&number| number != leader && number != follower) {
        cluster.kill(number).await;
    }
    let cut_off = Instant::now();
    let last_answer = async |number| {
        let mut last_answer = None;
        while cut_off.elapsed() < bound * 3 {
            let start = Instant::now();
            let deadline = start + Duration::from_millis(50);
            if cluster.node(number).poll_barrier(deadline).await.is_ok() {
                last_answer = Some(start - cut_off);
            }
        }
        last_answer
    };
    for last_answer in join_all([leader, follower].map(last_answer)).await {
        // Any later response would be older than the bound.
        assert!(last_answer.is_none_or(|last| last <= bound), "{last_answer:?}");
    }
    for number in [leader, follower] {
        let read = cluster.node(number).read_barrier(Instant::now() + bound).await;
        assert!(read.is_err(), "{read:?}");
    }
}
