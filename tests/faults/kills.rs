//! SIGKILL of the leader, a follower and all nodes under load. No acknowledged write is lost, no version
//! number is used for two values, and the replicas agree afterwards.

use conclave_testkit::{TestCluster, load::Load};
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// How often the leader is killed. Each kill yields one measurement of the failover time.
const LEADERS_KILLED: usize = 3;

/// Writes should resume within a second. A busy host may miss that, but not on every attempt.
const TARGET_GAP: Duration = Duration::from_secs(1);

/// The limit for every attempt.
const LONGEST_GAP: Duration = Duration::from_secs(3);

#[tokio::test]
async fn nothing_acknowledged_is_lost_when_nodes_are_killed() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let load = Load::start(&cluster, 8);
    load.wait_for_more(200).await;

    let mut killed = Vec::new();
    for _ in 0..LEADERS_KILLED {
        let leader = cluster.leader().await;
        let before = Instant::now();
        cluster.kill(leader).await;
        load.wait_for_more(200).await;
        killed.push((before, Instant::now()));
        cluster.restart(leader).await;
        load.wait_for_more(100).await;
    }

    let follower = (cluster.leader().await + 1) % cluster.len();
    let before = Instant::now();
    cluster.kill(follower).await;
    load.wait_for_more(200).await;
    let follower_killed = (before, Instant::now());
    cluster.restart(follower).await;

    // Kill all nodes together. The writers wait until a quorum is back.
    let all = 0..cluster.len();
    all.clone().for_each(|node| cluster.signal(node, Signal::KILL));
    for node in all.clone() {
        cluster.kill(node).await;
    }
    all.for_each(|node| cluster.spawn(node));
    cluster.wait_until_serving().await;
    load.wait_for_more(200).await;

    let ledger = load.stop().await;
    let acknowledged = ledger.acknowledged.len();
    eprintln!(
        "{acknowledged} puts were acknowledged, {} failed",
        ledger.failed.len()
    );
    let gaps: Vec<Duration> = killed
        .into_iter()
        .map(|(before, after)| ledger.longest_gap(before, after))
        .collect();
    eprintln!("write gaps when the leader is killed: {gaps:?}");
    assert!(gaps.iter().all(|gap| *gap < LONGEST_GAP), "{gaps:?}");
    assert!(gaps.iter().any(|gap| *gap < TARGET_GAP), "{gaps:?}");
    let (before, after) = follower_killed;
    let gap = ledger.longest_gap(before, after);
    eprintln!("write gap when a follower is killed: {} ms", gap.as_millis());
    assert_eq!(ledger.failed, Vec::<String>::new());
    ledger.assert_nothing_lost(&cluster.client()).await;
    cluster.assert_digests_agree().await;
    assert!(cluster.client().verify().await.expect("verified").agreed);
}
