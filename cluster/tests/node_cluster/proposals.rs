//! Tests of proposals: from any node, batched, and applied once across leader failures.

use crate::{
    commands::{created_version, expect_secret_read, name_key_of, put, read_secret},
    test_cluster::{TestCluster, test_deadline},
};
use conclave_cluster::{
    audit::AuditFilter,
    command::{Command, Operation, Outcome, Step, StepRejection},
    node::ProposeError,
    state::Meta,
};
use futures::future::join_all;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn every_node_writes_and_reads() {
    let cluster = TestCluster::start(3).await;
    for (number, node) in cluster.running() {
        let value = format!("value of node {number}");
        let response = node
            .propose(put(name_key_of(1), value.as_bytes()), test_deadline())
            .await
            .unwrap();
        assert_eq!(created_version(&response.outcome), number as u32 + 1);
        let response = node
            .propose(read_secret(name_key_of(1)), test_deadline())
            .await
            .unwrap();
        assert_eq!(
            &expect_secret_read(response.outcome).value.ciphertext[..],
            value.as_bytes()
        );
    }
    let missing = cluster
        .node(0)
        .propose(read_secret(name_key_of(2)), test_deadline())
        .await
        .unwrap();
    assert!(matches!(
        missing.outcome,
        Outcome::Refused {
            refusal: StepRejection::NotFound,
            ..
        }
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_entries_name_the_proposing_node() {
    let cluster = TestCluster::start(3).await;
    let mut proposers = Vec::new();
    for (number, node) in cluster.running() {
        let response = node
            .propose(put(name_key_of(1), &[7]), test_deadline())
            .await
            .unwrap();
        let status = cluster
            .status(number, |status| status.raft.applied_index >= Some(response.index))
            .await;
        // What the leader wrote, as this node applied it.
        // A new cluster's leader sets the retention, whose entry may be newer.
        let page = node.view().audit(&AuditFilter::default(), None, 2, true).unwrap();
        let mut records = page.records.iter();
        let (_, record) = records.find(|(key, _)| key.index == response.index).unwrap();
        assert_eq!(Some(record.node), status.raft.raft_id);
        proposers.push(record.node);
    }
    proposers.dedup();
    assert_eq!(proposers.len(), 3, "{proposers:?}");
}

/// Without syncs, these entries can be applied before the leader's maintenance has run twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_busy_from_its_start_gets_its_configured_retention() {
    let cluster = TestCluster::start_with(3, |options| options.sync = false).await;
    let leader = cluster.leader().await;
    let writers = cluster.running().map(|(_, node)| async move {
        while node.view().applied_index() < Some(1_100) {
            let proposal = put(name_key_of(1), b"value");
            node.propose(proposal, test_deadline()).await.unwrap();
        }
    });
    join_all(writers).await;
    let limit_bytes = cluster.options[leader].audit_retention.limit_bytes;
    assert_ne!(limit_bytes, Meta::default().retention.limit_bytes);
    cluster
        .status(leader, |status| status.audit_limit_bytes == limit_bytes)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_applies_no_configured_retention_to_an_old_cluster() {
    let default_retention = Meta::default().retention;
    let mut cluster = TestCluster::start_with(1, |options| {
        (options.sync, options.audit_retention) = (false, default_retention);
    })
    .await;
    for n in 0..1_100 {
        let proposal = put(name_key_of(n), b"value");
        cluster.node(0).propose(proposal, test_deadline()).await.unwrap();
    }
    cluster.options[0].audit_retention.limit_bytes = 1 << 20;
    cluster.stop(0).await;
    cluster.options[0].checkpoint_every = Duration::ZERO;
    cluster.run(0).await;
    // The leader's maintenance sets the retention before it saves roots.
    let node = cluster.node(0);
    let response = node.propose(put(name_key_of(1), b"value"), test_deadline()).await;
    let (index, deadline) = (response.unwrap().index, test_deadline());
    while node
        .view()
        .newest_roots(1)
        .unwrap()
        .pop()
        .is_none_or(|(roots_index, _)| roots_index < index)
    {
        assert!(Instant::now() < deadline, "the leader saves no roots");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(node.view().meta().retention, default_retention);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_leader_expires_the_retry_window() {
    let cluster = TestCluster::start(1).await;
    let node = cluster.node(0);
    let response = node
        .propose(put(name_key_of(1), b"value"), test_deadline())
        .await
        .unwrap();
    assert!(node.wait_applied(response.index, test_deadline()).await);
    assert!(node.view().meta().window.floor_index < response.index);
    let deadline = test_deadline();
    let retention = cluster.options[0].audit_retention;
    while node.view().meta().retention != retention {
        assert!(
            Instant::now() < deadline,
            "a new cluster's leader sets its retention"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // No client proposes anything from here on.
    cluster.walls[0].suspend(10 * 60 * 1000);
    while node.view().meta().window.floor_index < response.index {
        assert!(
            Instant::now() < deadline,
            "the retry window did not expire: {:?}",
            node.view().meta()
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_saves_audit_roots_at_the_checkpoint_interval() {
    let cluster = TestCluster::start(1).await;
    let node = cluster.node(0);
    let records = || node.view().audit_tree().unwrap().size();
    let newest_roots = || node.view().newest_roots(1).unwrap().pop();
    let (deadline, pause) = (test_deadline(), Duration::from_millis(20));
    let all_are_covered = async || {
        while newest_roots().is_none_or(|(_, roots)| roots.size < records()) {
            assert!(Instant::now() < deadline, "{:?} of {}", newest_roots(), records());
            tokio::time::sleep(pause).await;
        }
        newest_roots().unwrap()
    };
    // The first roots are saved immediately; later audit entries wait for the interval.
    let (first, _) = all_are_covered().await;
    let response = node
        .propose(put(name_key_of(1), b"value"), test_deadline())
        .await
        .unwrap();
    assert!(node.wait_applied(response.index, test_deadline()).await);
    cluster.walls[0].suspend(10 * 60 * 1000);
    let (second, roots) = all_are_covered().await;
    assert!(second > first);

    // Without new audit entries, time only expires the retry window.
    cluster.walls[0].suspend(10 * 60 * 1000);
    while node.view().meta().window.floor_index < second {
        assert!(Instant::now() < deadline, "{:?}", node.view().meta());
        tokio::time::sleep(pause).await;
    }
    assert_eq!(newest_roots(), Some((second, roots)));
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_responses_are_split_across_retries() {
    let cluster = TestCluster::start(3).await;
    let value = vec![7; 512 * 1024];
    cluster
        .node(0)
        .propose(put(name_key_of(1), &value), test_deadline())
        .await
        .unwrap();
    // 48 MiB requested concurrently: three times one entry's response limit.
    for number in [cluster.leader().await, cluster.follower().await] {
        let node = cluster.node(number);
        let responses =
            join_all((0..96).map(|_| node.propose(read_secret(name_key_of(1)), test_deadline()))).await;
        for response in responses {
            assert_eq!(
                expect_secret_read(response.unwrap().outcome).value.ciphertext,
                value
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_commands_are_rejected_from_other_nodes() {
    let cluster = TestCluster::start(3).await;
    let own = Command {
        guards: vec![],
        steps: vec![Step {
            preconditions: vec![],
            operation: Operation::AllocateRaftId,
            audit: None,
        }],
    };
    loop {
        let leader = cluster.leader().await;
        let asker = cluster.node((leader + 1) % 3);
        let result = asker
            .propose(own.clone(), Instant::now() + Duration::from_millis(300))
            .await;
        if cluster.leader().await != leader {
            // The node may have become the leader in the meantime.
            continue;
        }
        assert!(matches!(result, Err(ProposeError::NoLeader)), "{result:?}");
        // The same node's client commands are accepted.
        asker
            .propose(put(name_key_of(1), b"value"), test_deadline())
            .await
            .unwrap();
        return;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_proposals_share_entries() {
    let cluster = TestCluster::start(3).await;
    const COMMANDS: u32 = 256;
    for number in [cluster.leader().await, cluster.follower().await] {
        let node = cluster.node(number);
        let responses =
            join_all((0..COMMANDS).map(|n| node.propose(put(name_key_of(n), b"value"), test_deadline())))
                .await;
        let entries: BTreeSet<u64> = responses
            .iter()
            .map(|response| response.as_ref().unwrap().index)
            .collect();
        let positions: BTreeSet<(u64, u32)> = responses
            .iter()
            .map(|response| response.as_ref().unwrap())
            .map(|response| (response.index, response.position))
            .collect();
        assert_eq!(
            positions.len(),
            COMMANDS as usize,
            "two commands have one position"
        );
        assert!(
            entries.len() < COMMANDS as usize / 4,
            "{} entries for {COMMANDS} commands",
            entries.len()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_is_replaced_and_each_proposal_is_applied_once() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let node = cluster.node(follower).clone();
    node.propose(put(name_key_of(1), b"first"), test_deadline())
        .await
        .unwrap();

    // Sixteen writers continue while the leader is killed.
    const WRITERS: u32 = 16;
    const WRITES: u32 = 40;
    let writers = (0..WRITERS).map(|writer| {
        let node = node.clone();
        tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            for write in 0..WRITES {
                let began = Instant::now();
                let response = node
                    .propose(
                        put(name_key_of(100 + writer), &write.to_be_bytes()),
                        test_deadline(),
                    )
                    .await
                    .unwrap();
                longest = longest.max(began.elapsed());
                // A proposal that was applied twice would have used two numbers.
                assert_eq!(created_version(&response.outcome), write + 1);
            }
            longest
        })
    });
    let writers: Vec<_> = writers.collect();
    cluster
        .status(follower, |status| status.raft.applied_index > Some(20))
        .await;
    cluster.kill(leader).await;
    let mut longest = Duration::ZERO;
    for writer in writers {
        longest = longest.max(writer.await.unwrap());
    }
    eprintln!("longest write while the leader was killed: {longest:?}");
    assert_ne!(cluster.leader().await, leader);
    for writer in 0..WRITERS {
        let response = node
            .propose(read_secret(name_key_of(100 + writer)), test_deadline())
            .await
            .unwrap();
        assert_eq!(
            &expect_secret_read(response.outcome).value.ciphertext[..],
            (WRITES - 1).to_be_bytes()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicates_apply_once_and_get_the_same_response() {
    let cluster = TestCluster::start(3).await;
    for number in [cluster.leader().await, cluster.follower().await] {
        let node = cluster.node(number);
        let before = created_version(
            &node
                .propose(put(name_key_of(1), b"before"), test_deadline())
                .await
                .unwrap()
                .outcome,
        );
        let responses = node
            .propose_copies(put(name_key_of(1), b"copied"), 8, test_deadline())
            .await;
        let positions: BTreeSet<(u64, u32)> = responses
            .iter()
            .map(|response| response.as_ref().unwrap())
            .map(|response| (response.index, response.position))
            .collect();
        assert_eq!(positions.len(), 8, "not every copy went through the log");
        for response in responses {
            assert_eq!(created_version(&response.unwrap().outcome), before + 1);
        }
        let after = node
            .propose(put(name_key_of(1), b"after"), test_deadline())
            .await
            .unwrap();
        assert_eq!(created_version(&after.outcome), before + 2);
        // A read's value is returned again too.
        for response in node
            .propose_copies(read_secret(name_key_of(1)), 4, test_deadline())
            .await
        {
            assert_eq!(
                &expect_secret_read(response.unwrap().outcome).value.ciphertext[..],
                b"after"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_nothing_is_acknowledged() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster
        .running()
        .map(|(number, _)| number)
        .filter(|&n| n != leader)
        .collect();
    for follower in followers {
        cluster.kill(follower).await;
    }
    let error = cluster
        .node(leader)
        .propose(
            put(name_key_of(1), b"value"),
            Instant::now() + Duration::from_secs(1),
        )
        .await
        .unwrap_err();
    assert!(
        matches!(error, ProposeError::OutcomeUnknown | ProposeError::NoLeader),
        "{error:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_enforced_before_proposing() {
    let cluster = TestCluster::start_with(1, |options| {
        options.proposal_queue_bytes = 100_000;
        options.batch_bytes = 50_000;
    })
    .await;
    let node = cluster.node(0);
    let error = node
        .propose(put(name_key_of(1), &[1; 60_000]), test_deadline())
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            ProposeError::TooLarge {
                limit_bytes: 49_936,
                ..
            }
        ),
        "{error:?}"
    );
    let responses =
        join_all((0..8).map(|n| node.propose(put(name_key_of(n), &[1; 30_000]), test_deadline()))).await;
    let overloaded = responses
        .iter()
        .filter(|response| matches!(response, Err(ProposeError::Overloaded)))
        .count();
    assert_eq!(overloaded, 5, "{responses:?}");
    assert!(
        responses
            .iter()
            .filter_map(|response| response.as_ref().ok())
            .count()
            == 3
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_leader_transfers_leadership_and_all_nodes_restart() {
    let mut cluster = TestCluster::start(3).await;
    let first = cluster.leader().await;
    cluster
        .node(first)
        .propose(put(name_key_of(1), b"value"), test_deadline())
        .await
        .unwrap();
    cluster.stop(first).await;
    let second = cluster.leader().await;
    assert_ne!(second, first);
    for number in 0..3 {
        if number != first {
            cluster.kill(number).await;
        }
    }
    for number in 0..3 {
        cluster.run(number).await;
    }
    let leader = cluster.leader().await;
    let response = cluster
        .node(leader)
        .propose(read_secret(name_key_of(1)), test_deadline())
        .await
        .unwrap();
    assert_eq!(
        &expect_secret_read(response.outcome).value.ciphertext[..],
        b"value"
    );
}
