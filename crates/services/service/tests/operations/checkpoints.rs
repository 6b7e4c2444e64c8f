//! Tests of the nodes' stored checkpoint signatures.

use super::fixture::{OneNode, deadline};
use conclave_audit::{Checkpoint, CheckpointKey, CheckpointSignatures, Log, NodeSignatures};
use conclave_cluster::{
    audit::SavedRoots,
    command::{Command, Outcome, Step},
};
use conclave_seal::Key;
use tokio::time::Instant;

/// Only the test signs here, in the role of a dishonest node.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_signs_another_history_is_detected() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let keyring = edge.sealer.keyring().expect("it is unsealed");
    let mut roots_watch = node.cluster.roots_kept();
    // The leader saves the roots automatically once there is an audit entry.
    let (entry, roots) = loop {
        let newest = node.cluster.view().newest_roots(1);
        match newest.expect("the state can be read").pop() {
            Some(newest) => break newest,
            None => roots_watch.changed().await.expect("the node runs"),
        }
    };
    let log = Log::first(&keyring);
    let real = Checkpoint::new(&log, entry, roots);
    let key = CheckpointKey::new(format!("{}/n1", log.name), &Key::random());
    let tree = [7; 32];
    let made_up = Checkpoint::new(&log, entry, SavedRoots { tree, ..roots });
    for (signed, is_real) in [(&made_up, false), (&real, true)] {
        let signature = key.sign(signed).signature().to_vec();
        let stored = NodeSignatures {
            key: key.verifier_key(),
            signatures: vec![(entry, signature.into())],
        };
        let operation = stored.put(&node.cluster.view(), &keyring, "n1");
        let step = Step {
            preconditions: Vec::new(),
            operation: operation.expect("the state can be read"),
            audit: None,
        };
        let command = Command {
            guards: Vec::new(),
            steps: vec![step],
        };
        let response = node
            .cluster
            .propose(command, deadline())
            .await
            .expect("an answer");
        assert!(matches!(response.outcome, Outcome::Done(_)), "{response:?}");
        assert!(node.cluster.wait_applied(response.index, deadline()).await);

        let cosigned = CheckpointSignatures::collect(&node.cluster, &keyring, &real, Instant::now()).await;
        let cosigned = cosigned.expect("the state can be read");
        assert_eq!(cosigned.signatures.len(), usize::from(is_real));
        let contradicted_by: &[&str] = if is_real { &[] } else { &["n1"] };
        assert_eq!(cosigned.contradicted_by, contradicted_by);
    }
}
