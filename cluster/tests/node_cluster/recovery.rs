//! Tests recovery of a cluster from its last surviving node.

use crate::{
    commands::{expect_secret_read, name_key_of, put, read_secret},
    test_cluster::{TEST_TIMEOUT, TestCluster, test_deadline},
};
use conclave_cluster::disaster_recovery::{RecoveryNode, Survivor};
use conclave_raft::identity::RaftId;
use tokio::time::{Instant, sleep};

#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_recovers_with_its_state() {
    let mut cluster = TestCluster::start(3).await;
    let last = cluster.follower().await;
    let mut index = 0;
    for number in 0..50 {
        let command = put(name_key_of(number), &number.to_be_bytes());
        index = cluster
            .node(0)
            .propose(command, test_deadline())
            .await
            .unwrap()
            .index;
    }
    assert!(cluster.node(last).wait_applied(index, test_deadline()).await);
    for lost in (0..3).filter(|&node| node != last) {
        cluster.kill(lost).await;
    }
    // The node's log may hold unapplied maintenance entries from the leader.
    cluster.kill(last).await;

    let survivor = open_survivor(&cluster, last).await;
    let old_cluster = survivor.cluster_id();
    let last_entry = survivor.last_entry().index;
    assert!(last_entry >= index && survivor.last_known_committed() <= last_entry);
    let founded = survivor.recover().unwrap();
    assert_ne!(founded.cluster_id, old_cluster);
    assert_eq!(founded.entry, last_entry);

    cluster.run(last).await;
    assert_eq!(cluster.leader().await, last);
    let status = cluster
        .status(last, |status| status.raft.members.len() == 1)
        .await;
    assert!(status.raft.raft_id > Some(RaftId(3)), "no id is used twice");
    let verification = cluster.node(last).verify(test_deadline()).await.unwrap();
    let scan = verification.nodes[0].result.as_ref().unwrap();
    assert_eq!(scan.scanned, scan.running);
    for number in 0..50 {
        let response = cluster
            .node(last)
            .propose(read_secret(name_key_of(number)), test_deadline())
            .await;
        let value = expect_secret_read(response.unwrap().outcome).value;
        assert_eq!(value.ciphertext[..], number.to_be_bytes());
    }
}

/// A node that was just killed may hold its files for a moment.
async fn open_survivor(cluster: &TestCluster, number: usize) -> Survivor {
    let options = &cluster.options[number];
    let founder = RecoveryNode {
        data_dir: options.data_dir.clone(),
        cluster_name: options.cluster_name.clone(),
        node_name: options.node_name.clone(),
        address: options.advertise.clone(),
    };
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match Survivor::find(founder.clone()) {
            Ok(survivor) => return survivor,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(std::time::Duration::from_millis(20)).await;
    }
}
