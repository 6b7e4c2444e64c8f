//! Device joins are decided on confirmed state, whichever node receives them.

use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    setec::TestResponse,
    tailscale::{Tailnet, TestDevice, id, secret},
};
use futures::future::join_all;
use serde_json::json;

/// Joins at a node that is partitioned from the others, and heals the partition while the request waits there.
async fn join_while_behind(
    cluster: &TestCluster,
    (tailnet, node): (&Tailnet, usize),
    key: &str,
    machine: &TestDevice,
) -> TestResponse {
    let behind = tailnet.at(node);
    let joining = eventually("the node responds", TIMEOUT, async || {
        let response = behind.join(key, machine).await;
        if response.status == 503 {
            Err(response.text())
        } else {
            Ok(response)
        }
    });
    let healing = async {
        // A few round trips to the same node give the join time to arrive.
        for _ in 0..3 {
            drop(cluster.client_of(node).health().await);
        }
        cluster.network().heal();
    };
    tokio::join!(joining, healing).0
}

// The network's proxies need a thread of their own while the test waits for the CLI.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_behind_reports_no_conflict() {
    let cluster = TestCluster::builder().nodes(3).with_network().start().await;
    let tailnet = Tailnet::full(&cluster).await;
    let key = tailnet.auth_key(json!({"reusable": true})).await;
    let leader = cluster.leader().await;
    let (follower, at_leader) = ((leader + 1) % 3, tailnet.at(leader));
    let (first, second) = (TestDevice::new("first"), TestDevice::new("second"));
    tailnet.at(follower).join(secret(&key), &first).await.expect(200);

    cluster.network().partition(&[follower]);
    let joined = at_leader.join(secret(&key), &second).await.expect(200).json();
    let repeated = join_while_behind(&cluster, (&tailnet, follower), secret(&key), &second).await;
    assert_eq!(repeated.expect(200).json()["certificate"], joined["certificate"]);

    // With a deleted key, a name that is taken is not reported as a conflict either.
    cluster.network().partition(&[follower]);
    at_leader
        .delete(&format!("tailnet/-/keys/{}", id(&key)))
        .await
        .expect(200);
    let other = first.with_new_key_pair();
    join_while_behind(&cluster, (&tailnet, follower), secret(&key), &other)
        .await
        .expect(401);
}

#[tokio::test]
async fn concurrent_copies_of_a_join_get_one_certificate() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let tailnet = Tailnet::full(&cluster).await;
    let key = tailnet.auth_key(json!({"reusable": true})).await;
    for round in 0..8 {
        let machine = TestDevice::new(&format!("machine-{round}"));
        let responses = join_all((0..6).map(|_| tailnet.join(secret(&key), &machine))).await;
        let responses: Vec<_> = responses
            .into_iter()
            .map(|response| response.expect(200).json())
            .collect();
        assert!(
            responses.iter().all(|response| *response == responses[0]),
            "{responses:?}"
        );
    }
}

#[tokio::test]
async fn a_key_of_another_type_is_named_as_such() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let tailnet = Tailnet::full(&cluster).await;
    let client = json!({"keyType": "client", "scopes": ["auth_keys"], "tags": ["tag:ci"]});
    let client = tailnet.post("tailnet/-/keys", client).await.expect(200).json();
    for (key, kind) in [
        (secret(&client), "an OAuth client secret"),
        (tailnet.key(), "an API key"),
    ] {
        let rejected = tailnet.join(key, &TestDevice::new("a")).await.expect(401).text();
        assert!(rejected.contains(kind), "{rejected}");
    }
}
