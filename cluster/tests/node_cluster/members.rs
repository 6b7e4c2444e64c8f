//! Tests of adding, removing and replacing members.

use crate::{
    commands::{expect_secret_read, name_key_of, put, read_secret},
    test_cluster::{TestCluster, test_deadline},
};
use conclave_cluster::{
    model::AuditKey,
    node::{Change, OperateError, RejoinPolicy},
};
use conclave_raft::node::Role;
use futures::future::join_all;
use std::time::Duration;
use tokio::{sync::broadcast::error::RecvError, time::Instant};

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_rejoins_as_a_new_incarnation() {
    let mut cluster = TestCluster::start(3).await;
    let wiped = cluster.follower().await;
    cluster
        .node(wiped)
        .propose(put(name_key_of(1), b"value"), test_deadline())
        .await
        .unwrap();
    let old_id = cluster.node(wiped).status().borrow().raft.raft_id.unwrap();
    cluster.kill(wiped).await;
    cluster.wipe(wiped);
    cluster.run(wiped).await;
    let status = cluster
        .status(wiped, |status| {
            let me = status.raft.raft_id;
            me.is_some_and(|me| status.raft.members.get(&me).is_some_and(|member| member.voter))
                && !status.raft.members.contains_key(&old_id)
        })
        .await;
    assert!(status.raft.raft_id.unwrap() > old_id);
    assert_eq!(status.raft.members.len(), 3);
    let response = cluster
        .node(wiped)
        .propose(read_secret(name_key_of(1)), test_deadline())
        .await
        .unwrap();
    assert_eq!(
        &expect_secret_read(response.outcome).value.ciphertext[..],
        b"value"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_gets_a_snapshot_if_the_log_was_purged() {
    let mut cluster = TestCluster::start_with(3, |options| {
        options.snapshot_log_bytes = 64 * 1024;
        options.snapshot_keep_log_bytes = 16 * 1024;
    })
    .await;
    let wiped = cluster.follower().await;
    cluster.kill(wiped).await;
    cluster.wipe(wiped);
    let leader = cluster.leader().await;
    for _ in 0..10 {
        let node = cluster.node(leader);
        join_all((0..50).map(|n| node.propose(put(name_key_of(n), &[n as u8; 1_000]), test_deadline())))
            .await;
    }
    for (number, _) in cluster.running() {
        cluster
            .status(number, |status| status.raft.purged_index.is_some())
            .await;
    }
    cluster.run(wiped).await;
    let mut changes = cluster.node(wiped).changes();
    let replaced = async {
        while !matches!(
            changes.recv().await,
            Ok(Change::Replaced) | Err(RecvError::Lagged(_))
        ) {}
    };
    tokio::time::timeout_at(test_deadline(), replaced)
        .await
        .expect("a snapshot replaces the empty state");
    cluster
        .status(wiped, |status| {
            let me = status.raft.raft_id.and_then(|me| status.raft.members.get(&me));
            me.is_some_and(|member| member.voter)
        })
        .await;
    let response = cluster
        .node(wiped)
        .propose(read_secret(name_key_of(7)), test_deadline())
        .await
        .unwrap();
    assert_eq!(
        expect_secret_read(response.outcome).value.ciphertext[..],
        [7; 1_000]
    );
    for node in cluster.node(wiped).verify(test_deadline()).await.unwrap().nodes {
        let sound = node
            .result
            .as_ref()
            .is_ok_and(|scan| scan.scanned == scan.running);
        assert!(sound, "{node:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_manual_rejoin_a_wiped_node_waits_for_the_operator() {
    let mut cluster = TestCluster::start_with(3, |options| options.rejoin = RejoinPolicy::Manual).await;
    let wiped = cluster.follower().await;
    let old_id = cluster.node(wiped).status().borrow().raft.raft_id.unwrap();
    cluster.kill(wiped).await;
    cluster.wipe(wiped);
    cluster.run(wiped).await;
    cluster
        .status(wiped, |status| status.raft.raft_id.is_some())
        .await;
    let requester = cluster.follower().await;
    let record = cluster.write_audit_entry(requester).await;
    let new_id = cluster
        .node(requester)
        .replace_member(old_id, record, test_deadline())
        .await
        .unwrap();
    // The joint membership is briefly in effect.
    cluster
        .status(wiped, |status| {
            let members = &status.raft.members;
            members.get(&new_id).is_some_and(|member| member.voter) && !members.contains_key(&old_id)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_added_promoted_and_removed_from_any_node() {
    let mut cluster = TestCluster::start(3).await;
    let fourth = cluster.add();
    cluster.run(fourth).await;
    let requester = cluster.running().map(|(n, _)| n).find(|&n| n != fourth).unwrap();
    let record = cluster.write_audit_entry(requester).await;
    let raft_id = cluster
        .node(requester)
        .add_member("node-3", record, test_deadline())
        .await
        .unwrap();
    // Each command sees the previous one's effect, through any node.
    for (number, node) in cluster.running() {
        let members = node.raft_status_now(test_deadline()).await.members;
        assert!(members.contains_key(&raft_id), "node {number}: {members:?}");
    }
    let record = cluster.write_audit_entry(requester).await;
    cluster
        .node(requester)
        .promote_member(raft_id, record, test_deadline())
        .await
        .unwrap();
    for (number, node) in cluster.running() {
        let members = node.raft_status_now(test_deadline()).await.members;
        assert!(members[&raft_id].voter, "node {number}: {members:?}");
    }
    cluster
        .status(fourth, |status| {
            status.raft.members.get(&raft_id).is_some_and(|m| m.voter)
        })
        .await;
    let record = cluster.write_audit_entry(requester).await;
    cluster
        .node(requester)
        .remove_member(raft_id, record, test_deadline())
        .await
        .unwrap();
    assert!(cluster.status(fourth, |status| status.removed).await.removed);
    let record = cluster.write_audit_entry(requester).await;
    let again = cluster
        .node(requester)
        .add_member("node-0", record, test_deadline())
        .await
        .unwrap_err();
    assert!(matches!(again, OperateError::Refused(_)), "{again:?}");
}

/// The leader verifies the audit entry of every change, including its own node's.
#[tokio::test(flavor = "multi_thread")]
async fn every_change_needs_its_own_audit_entry() {
    let cluster = TestCluster::start(3).await;
    let (leader, requester) = (cluster.leader().await, cluster.follower().await);
    let id = |number: usize| cluster.node(number).status().borrow().raft.raft_id.unwrap();
    let other = (0..3)
        .find(|&number| number != leader && number != requester)
        .unwrap();
    let refused = async |by: usize, record: AuditKey| {
        let removed = cluster
            .node(by)
            .remove_member(id(other), record, test_deadline())
            .await;
        assert!(matches!(removed, Err(OperateError::Refused(_))), "{removed:?}");
    };
    let of_the_leader = cluster.write_audit_entry(leader).await;
    let nowhere = AuditKey {
        position: of_the_leader.position + 1,
        ..of_the_leader
    };
    let put = cluster
        .node(requester)
        .propose(put(name_key_of(1), b"v"), test_deadline())
        .await;
    let of_a_put = AuditKey {
        index: put.unwrap().index,
        position: 0,
        step: 0,
    };
    for record in [of_the_leader, nowhere, of_a_put] {
        refused(requester, record).await;
    }
    let used = cluster.write_audit_entry(requester).await;
    cluster
        .node(requester)
        .promote_member(id(other), used, test_deadline())
        .await
        .unwrap();
    refused(requester, used).await;
    refused(leader, cluster.write_audit_entry(requester).await).await;
    let members = cluster.status(leader, |status| !status.raft.joint()).await;
    assert_eq!(members.raft.members.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_transfers_to_the_requested_node() {
    let cluster = TestCluster::start(3).await;
    let to = cluster.follower().await;
    let raft_id = cluster.node(to).status().borrow().raft.raft_id.unwrap();
    let requester = (to + 1) % 3;
    let record = cluster.write_audit_entry(requester).await;
    let leads = cluster
        .node(requester)
        .transfer_leadership(Some(raft_id), record, test_deadline())
        .await
        .unwrap();
    assert_eq!(leads, raft_id);
    cluster
        .status(to, |status| status.raft.role == Role::Leader)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_lose_the_quorum_is_rejected() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let down = cluster.follower().await;
    let up = (0..3).find(|&number| number != leader && number != down).unwrap();
    let id =
        |cluster: &TestCluster, number: usize| cluster.node(number).status().borrow().raft.raft_id.unwrap();
    let (up_id, down_id) = (id(&cluster, up), id(&cluster, down));
    cluster.kill(down).await;
    let until_seen = test_deadline();
    loop {
        // The removal could succeed until the leader notices that the node does not respond.
        let members = cluster.node(leader).status().borrow().raft.members.clone();
        let heard_ms = members[&down_id].last_acknowledged_ms;
        if heard_ms.is_some_and(|ms| ms > 2_000) || Instant::now() > until_seen {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let record = cluster.write_audit_entry(leader).await;
    let refused = cluster
        .node(leader)
        .remove_member(up_id, record, test_deadline())
        .await
        .unwrap_err();
    assert!(matches!(refused, OperateError::Refused(_)), "{refused:?}");
    cluster
        .node(leader)
        .propose(put(name_key_of(1), b"still"), test_deadline())
        .await
        .unwrap();
}

/// The leader serves no requests from a removed node, although its certificate is still valid.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_has_no_permissions() {
    let mut cluster = TestCluster::start(3).await;
    let removed = cluster.follower().await;
    let id = |cluster: &TestCluster, number: usize| cluster.node(number).status().borrow().raft.raft_id;
    let removed_id = id(&cluster, removed).unwrap();
    let leader = cluster.leader().await;
    cluster
        .node(removed)
        .propose(put(name_key_of(1), b"as a member"), test_deadline())
        .await
        .unwrap();
    let as_a_member = cluster.write_audit_entry(removed).await;
    let record = cluster.write_audit_entry(leader).await;
    cluster
        .node(leader)
        .remove_member(removed_id, record, test_deadline())
        .await
        .unwrap();

    let shortly = || Instant::now() + Duration::from_secs(2);
    let proposed = cluster
        .node(removed)
        .propose(put(name_key_of(2), b"as a stranger"), shortly())
        .await;
    assert!(proposed.is_err(), "{proposed:?}");
    let other = id(&cluster, leader).unwrap();
    let operated = cluster
        .node(removed)
        .remove_member(other, as_a_member, shortly())
        .await;
    assert!(operated.is_err(), "{operated:?}");
    assert!(cluster.status(removed, |status| status.removed).await.removed);

    // Its name is not a member's, so after a wipe it waits for an operator.
    cluster.kill(removed).await;
    cluster.wipe(removed);
    cluster.run(removed).await;
    assert!(!joins_within(&cluster, removed, Duration::from_secs(3)).await);
    let name = format!("node-{removed}");
    let record = cluster.write_audit_entry(leader).await;
    let again = cluster
        .node(leader)
        .add_member(&name, record, test_deadline())
        .await
        .unwrap();
    assert!(again > removed_id);
    let response = cluster
        .node(leader)
        .propose(read_secret(name_key_of(2)), test_deadline())
        .await
        .unwrap();
    assert!(
        matches!(
            response.outcome,
            conclave_cluster::command::Outcome::Refused { .. }
        ),
        "{response:?}"
    );
}

/// A disk that keeps failing cannot fill the membership, even if all nodes restart.
#[tokio::test(flavor = "multi_thread")]
async fn the_rejoin_limit_survives_a_restart_of_all_nodes() {
    let mut cluster = TestCluster::start(3).await;
    let wiped = cluster.follower().await;
    let old_id = cluster.node(wiped).status().borrow().raft.raft_id.unwrap();
    cluster.kill(wiped).await;
    cluster.wipe(wiped);
    cluster.run(wiped).await;
    let status = cluster
        .status(wiped, |status| {
            let me = status.raft.raft_id;
            me.is_some_and(|me| status.raft.members.get(&me).is_some_and(|member| member.voter))
                && !status.raft.joint()
                && !status.raft.members.contains_key(&old_id)
        })
        .await;
    let id = status.raft.raft_id.unwrap();
    for number in 0..3 {
        cluster.kill(number).await;
    }
    cluster.wipe(wiped);
    for number in 0..3 {
        cluster.run(number).await;
    }
    let requester = (wiped + 1) % 3;
    cluster
        .status(requester, |status| status.raft.leader.is_some())
        .await;
    assert!(!joins_within(&cluster, wiped, Duration::from_secs(4)).await);
    // An operator can admit it.
    let record = cluster.write_audit_entry(requester).await;
    let successor = cluster
        .node(requester)
        .replace_member(id, record, test_deadline())
        .await
        .unwrap();
    assert!(successor > id);
}

/// Whether a node with an empty directory is admitted within `time`.
async fn joins_within(cluster: &TestCluster, number: usize, time: Duration) -> bool {
    let mut status = cluster.node(number).status();
    let joined = status.wait_for(|status| status.raft.raft_id.is_some());
    tokio::time::timeout(time, joined).await.is_ok()
}
