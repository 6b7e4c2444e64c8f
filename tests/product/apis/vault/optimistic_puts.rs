//! A put needs no read barrier, and still obeys every setting that was acknowledged before it began.

use super::lagging_node::LaggingCluster;
use conclave_testkit::{TestCluster, requests::metric, setec::Setec, vault::Vault};
use futures::future::join_all;
use serde_json::json;

const READ_ROUNDS: &str = "conclave_read_rounds_total";
const CONFIG: &str = "secret/config";

#[tokio::test]
async fn a_put_takes_no_read_barrier() {
    const PUTS: u32 = 100;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let policy = r#"path "secret/data/*" { capabilities = ["create", "update"] }"#;
    root.write_policy("writer", policy).await;
    let (writer, _) = root.create_token(json!({"policies": ["writer"]})).await;
    let config = json!({"max_versions": 3, "delete_version_after": "1h"});
    root.post(CONFIG, config).await.expect(200);

    let before = metric(&cluster, 0, READ_ROUNDS).await;
    for number in 0..PUTS {
        writer
            .put(&format!("app/{}", number % 10), json!({"a": "b"}))
            .await;
    }
    // Background tasks take a few.
    let rounds = metric(&cluster, 0, READ_ROUNDS).await - before;
    assert!(rounds < f64::from(PUTS / 2), "{rounds} read barriers");
}

#[tokio::test]
async fn a_setec_put_to_a_secret_with_a_version_limit_takes_no_read_barrier() {
    const PUTS: u32 = 100;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let setec = Setec::administrator(&cluster);
    Vault::root(&cluster).put("app", json!({"a": "b"})).await;

    let before = metric(&cluster, 0, READ_ROUNDS).await;
    for number in 0..PUTS {
        assert_eq!(
            setec.put("app", &number.to_be_bytes()).await,
            u64::from(number) + 2
        );
    }
    let rounds = metric(&cluster, 0, READ_ROUNDS).await - before;
    assert!(rounds < f64::from(PUTS / 2), "{rounds} read barriers");
}

#[tokio::test]
async fn a_setec_put_at_a_lagging_node_obeys_a_raised_version_limit() {
    let lagging = LaggingCluster::start().await;
    let root = &lagging.root;
    let setec = Setec::administrator(&lagging.cluster).at(lagging.follower);
    root.post(CONFIG, json!({"max_versions": 2})).await.expect(200);
    // The follower waits until it has applied its own puts. The second is active, so the first can be destroyed.
    for value in ["one", "two"] {
        lagging.at_follower(root).put("app", json!({"a": value})).await;
    }

    for (path, limit, value) in [(CONFIG, 3, "Mw=="), ("secret/metadata/app", 4, "NA==")] {
        let put = setec.json("put", json!({"Name": "app", "Value": value}));
        let raised = json!({"max_versions": limit});
        let written = lagging.after_post(path, raised, put).await.expect(200);
        assert_eq!(written.json(), limit);
        root.get("secret/data/app?version=1").await.expect(200);
        // This read makes the follower current before the next partition.
        lagging
            .at_follower(root)
            .get("secret/metadata/app")
            .await
            .expect(200);
    }
}

#[tokio::test]
async fn concurrent_puts_to_one_secret_are_each_applied_once() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    // The first round races to create the secret, and the second to add to it.
    for first in [1_u64, 17] {
        let mut versions = join_all((0..16).map(|_| root.put("app", json!({"a": "b"})))).await;
        versions.sort_unstable();
        assert_eq!(versions, (first..first + 16).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_lagging_node_obeys_the_current_settings() {
    let lagging = LaggingCluster::start().await;
    let (root, follower) = (&lagging.root, lagging.at_follower(&lagging.root));
    let put = || follower.post("secret/data/app", json!({"data": {"a": "b"}}));
    put().await.expect(200);

    // The mount's first settings, and then a change of them.
    let required = json!({"cas_required": true});
    let rejected = lagging.after_post(CONFIG, required, put()).await.expect(400);
    assert!(rejected.text().contains("check-and-set"), "{}", rejected.text());
    let lifted = json!({"cas_required": false, "max_versions": 2});
    lagging.after_post(CONFIG, lifted, put()).await.expect(200);

    // The old limit would destroy the first version.
    let raised = json!({"max_versions": 5});
    let third = lagging.after_post(CONFIG, raised, put()).await.expect(200);
    assert_eq!(third.json()["data"]["version"], 3);
    root.get("secret/data/app?version=1").await.expect(200);

    // The secret's own TTL is the shorter one. Once it is removed, the mount's applies.
    let metadata = "secret/metadata/app";
    root.post(CONFIG, json!({"delete_version_after": "2h"}))
        .await
        .expect(200);
    root.post(metadata, json!({"delete_version_after": "1h"}))
        .await
        .expect(204);
    put().await.expect(200);
    let removed = json!({"delete_version_after": "0s"});
    let written = lagging
        .after_post(metadata, removed, put())
        .await
        .expect(200)
        .json();
    let expiry = written["data"]["deletion_time"].as_str();
    assert!(expiry.is_some_and(|expiry| !expiry.is_empty()), "{written}");
}
