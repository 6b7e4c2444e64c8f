//! Tests that expired soft-deleted data is destroyed, even if the node that is doing it fails.

use super::fixture::{OneNode, ServiceLayer, deadline, full_name, root};
use crate::lone_node;
use conclave_cluster::{model::SecretId, node::Cluster};
use conclave_raft::node::Role;
use conclave_service::operations::{Change, NewValue, Operations, WriteRules, sweep::grace_period};
use conclave_types::plaintext::Plaintext;
use std::time::Duration;

const SECRETS: usize = 100;

/// Waits until one of these nodes is the leader, and returns its index.
async fn leader(nodes: &[OneNode]) -> usize {
    let waiting = nodes.iter().enumerate().map(|(which, node)| {
        Box::pin(async move {
            let mut status = node.cluster.status();
            let leads = status.wait_for(|status| status.raft.role == Role::Leader).await;
            leads.expect("the node runs");
            which
        })
    });
    futures::future::select_all(waiting).await.0
}

fn count_remaining(cluster: &Cluster, secrets: &[SecretId]) -> usize {
    let view = cluster.view();
    let is_there = |secret: &&SecretId| view.secret(secret).unwrap().is_some();
    secrets.iter().filter(is_there).count()
}

async fn create_and_soft_delete(operations: &Operations, name: &str, recoverable_ms: u64) -> SecretId {
    let (caller, name) = (root(), full_name(name));
    let (value, rules) = (
        NewValue::Value(Plaintext::new(b"one".to_vec())),
        WriteRules::activating(None),
    );
    let written = operations.write(&caller, &name, value, &rules, deadline()).await;
    let change = Change::Remove { recoverable_ms };
    operations
        .change(&caller, &name, change, deadline())
        .await
        .unwrap();
    written.ok().unwrap().secret.secret
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_finishes_the_sweep() {
    let folder = tempfile::tempdir().unwrap();
    let clusters = lone_node::start_three(folder.path()).await;
    let mut nodes: Vec<OneNode> = clusters.into_iter().map(OneNode::from_cluster).collect();
    let key_file = nodes[0].key_file("seal.key");
    let mut edges: Vec<ServiceLayer> = nodes.iter().map(|node| node.service_layer(&key_file)).collect();
    for edge in &edges {
        edge.wait(|status| status.sealed.is_none()).await;
    }
    let first = leader(&nodes).await;
    let operations = edges[first].operations.clone();
    let removing = (0..SECRETS).map(|number| {
        let operations = &operations;
        async move { create_and_soft_delete(operations, &format!("gone/{number}"), 0).await }
    });
    let gone = futures::future::join_all(removing).await;
    let restorable_secret = create_and_soft_delete(&operations, "kept", 3_600_000).await;

    let sweeping = tokio::spawn(async move { operations.destroy_overdue(Duration::ZERO).await });
    let mut status = nodes[first].cluster.status();
    while count_remaining(&nodes[first].cluster, &gone) > SECRETS / 2 {
        status.changed().await.unwrap();
    }
    nodes[first].cluster.crash().await;
    assert!(sweeping.await.unwrap().is_err(), "it did not get through");
    drop((edges.remove(first), nodes.remove(first)));

    let next = leader(&nodes).await;
    let (cluster, operations) = (&nodes[next].cluster, &edges[next].operations);
    assert_eq!(grace_period(cluster), Duration::ZERO, "the leader does not wait");
    let destroyed = operations.destroy_overdue(grace_period(cluster)).await.unwrap();
    assert!(destroyed > 0 && destroyed < SECRETS, "{destroyed}");
    assert_eq!(
        (
            count_remaining(cluster, &gone),
            count_remaining(cluster, &[restorable_secret])
        ),
        (0, 1)
    );
}
