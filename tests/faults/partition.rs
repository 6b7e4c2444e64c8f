//! A leader partitioned from the majority. It returns no secret, acknowledges no write, and answers polls
//! only within the staleness bound. It is replaced, and does not depose the new leader when it returns.

use conclave_client::Client;
use conclave_proto::messages::HealthState;
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use std::time::{Duration, Instant};

const NAME: &str = "app/key";
/// `cluster.staleness_bound_ms`'s default.
const STALENESS_BOUND: Duration = Duration::from_secs(2);
/// Allowance for the delivery of a response that was decided within the bound.
const DELIVERY_MARGIN: Duration = Duration::from_millis(250);
/// Long enough for several elections.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_partitioned_from_both_followers() {
    partition_the_leader(3, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_and_one_follower_are_partitioned_from_three_nodes() {
    partition_the_leader(5, 1).await;
}

async fn partition_the_leader(nodes: usize, followers: usize) {
    let cluster = TestCluster::builder().nodes(nodes).with_network().start().await;
    assert_eq!(cluster.client().put(NAME, b"first").await, Ok(1));
    let leader = cluster.leader().await;
    let minority: Vec<usize> = (0..=followers).map(|step| (leader + step) % nodes).collect();
    let majority: Vec<usize> = (0..nodes).filter(|node| !minority.contains(node)).collect();
    let term = cluster.status(leader).await.expect("the node responds").term;
    for node in &minority {
        // Refresh the node's confirmation from the leader, so that it can answer polls for a while.
        assert!(poll_is_not_modified(&cluster.client_of(*node)).await);
    }

    cluster.network().partition(&minority);
    let cut = Instant::now();
    let watched = minority
        .iter()
        .map(|node| probe_partitioned_node(cluster.client_of(*node), cut));
    let watched = futures::future::join_all(watched);
    let outside = async {
        let (next, next_term) = leader_among(&cluster, &majority).await;
        assert!(next_term > term);
        eprintln!("replaced after {:?}", cut.elapsed());
        let client = cluster.client_of(next);
        assert_eq!(client.put(NAME, b"second").await, Ok(2));
        client.activate(NAME, 2).await.expect("activated");
        (next, next_term)
    };
    let (poll_counts, (next, next_term)) = tokio::join!(watched, outside);
    eprintln!("polls answered by partitioned nodes: {poll_counts:?}");

    // The new leader stays when the partition heals.
    cluster.network().heal();
    let returned = Instant::now();
    eventually(
        "the partitioned nodes follow the new leader",
        TIMEOUT,
        async || {
            let new = cluster.status(next).await.and_then(|status| status.node_id);
            for node in &minority {
                let status = cluster.status(*node).await.ok_or("the node does not respond")?;
                if status.leader_id != new || new.is_none() {
                    return Err(format!("{status:?}"));
                }
            }
            Ok(())
        },
    )
    .await;
    while returned.elapsed() < OBSERVATION_TIME {
        for node in 0..nodes {
            let status = cluster.status(node).await.expect("the node responds");
            assert_eq!(
                status.term, next_term,
                "an election was held after the partition healed"
            );
        }
    }
    for node in 0..nodes {
        let got = cluster.client_of(node).get(NAME, None).await.expect("served");
        assert_eq!((got.value.as_slice(), got.version), (&b"second"[..], 2));
    }
    cluster.assert_digests_agree().await;
}

/// Sends reads, writes and polls to a partitioned node until well after the staleness bound. Returns how many
/// polls it answered.
async fn probe_partitioned_node(client: Client, cut: Instant) -> usize {
    let patient = client.with_timeout(STALENESS_BOUND * 3);
    let disclosure = patient.get(NAME, None);
    let write = patient.put("app/cut-off", b"never acknowledged");
    let polls = async {
        let impatient = client.with_timeout(Duration::from_millis(500));
        let mut poll_count = 0;
        while cut.elapsed() < STALENESS_BOUND * 2 {
            if poll_is_not_modified(&impatient).await {
                let after = cut.elapsed();
                assert!(
                    after <= STALENESS_BOUND + DELIVERY_MARGIN,
                    "a poll was answered after {after:?}"
                );
                poll_count += 1;
            } else {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        poll_count
    };
    let (disclosure, write, poll_count) = tokio::join!(disclosure, write, polls);
    let health = client.health().await.expect("its health");
    assert_eq!(health.state, HealthState::NoQuorum);
    assert!(disclosure.is_err(), "the partitioned node returned a value");
    assert!(write.is_err(), "it acknowledged a write: {write:?}");
    poll_count
}

/// Whether a poll returns "not modified".
async fn poll_is_not_modified(client: &Client) -> bool {
    match client.get_if_changed(NAME, 1).await {
        Ok(None) => true,
        Ok(Some(_)) => panic!("a changed value was returned"),
        Err(_) => false,
    }
}

async fn leader_among(cluster: &TestCluster, nodes: &[usize]) -> (usize, u64) {
    eventually("the majority has a leader", TIMEOUT, async || {
        for node in nodes {
            let status = cluster.status(*node).await.ok_or("the node does not respond")?;
            if status.leader_id.is_some() && status.leader_id == status.node_id {
                return Ok((*node, status.term));
            }
        }
        Err("there is no leader".to_owned())
    })
    .await
}
