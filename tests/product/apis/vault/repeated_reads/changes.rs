//! An acknowledged change applies to the next read in an open window: at the node that acknowledged it, and at a follower
//! that has not applied it yet.

use super::{
    Entry::{self, Opening, Single},
    LONG_WINDOW_S, POLICY, change, create_mount, entries_of, open_window, read_entries, set_window,
};
use crate::apis::vault::lagging_node::LaggingCluster;
use conclave_testkit::{
    scaleway::{Scaleway, id},
    setec::{Setec, TestResponse},
    vault::Vault,
};
use serde_json::{Value, json};

/// Opens a window at the leader and at the follower, makes a change, and returns both nodes' responses to the next read.
async fn read_after(
    lagging: &LaggingCluster,
    change: impl Future<Output = ()>,
    read_at: impl AsyncFn(usize) -> TestResponse,
) -> [TestResponse; 2] {
    let (leader, follower) = (lagging.leader, lagging.follower);
    for node in [leader, follower] {
        open_window(&lagging.cluster, node, async || read_at(node).await).await;
    }
    let mut leader_response = None;
    let change_and_read = async {
        change.await;
        leader_response = Some(read_at(leader).await);
    };
    let follower_response = lagging.after(change_and_read, read_at(follower)).await;
    [
        leader_response.expect("the change has completed"),
        follower_response,
    ]
}

/// Like [`read_after`], for a path of Vault's API.
async fn get_after(
    lagging: &LaggingCluster,
    change: impl Future<Output = ()>,
    client: &Vault,
    path: &str,
) -> [TestResponse; 2] {
    let client = Vault::with_token(&lagging.cluster, client.token());
    read_after(lagging, change, async |node| client.at(node).get(path).await).await
}

async fn delete(root: &Vault, path: &str) {
    root.delete(path).await.expect(204);
}

#[track_caller]
fn assert_no_value(responses: [TestResponse; 2], status: u16) {
    for response in responses {
        assert_eq!(response.expect(status).json()["data"]["data"], Value::Null);
    }
}

#[tokio::test]
async fn a_change_of_a_secret_applies_to_the_next_read() {
    let lagging = LaggingCluster::start().await;
    let (cluster, root) = (&lagging.cluster, &lagging.root);
    set_window(root, "secret", LONG_WINDOW_S).await;
    for name in ["rotated", "deleted", "destroyed", "removed", "replaced"] {
        root.put(name, json!({"a": 1})).await;
    }

    let rotation = change(root, "secret/data/rotated", json!({"data": {"a": 2}}));
    for response in get_after(&lagging, rotation, root, "secret/data/rotated").await {
        assert_eq!(response.expect(200).json()["data"]["data"], json!({"a": 2}));
    }
    let mut entries = read_entries(cluster, "rotated").await;
    entries.retain(|entry| entry.version == Some(2));
    assert_eq!(entries.iter().map(Entry::of).collect::<Vec<_>>(), [Opening; 2]);

    let setec = Setec::administrator(cluster);
    let activation = async {
        let body = json!({"Name": "rotated", "Version": 1});
        setec.at(lagging.leader).json("activate", body).await.expect(200);
    };
    let get = async |node| setec.at(node).json("get", json!({"Name": "rotated"})).await;
    for response in read_after(&lagging, activation, get).await {
        assert_eq!(response.expect(200).value(), (br#"{"a":1}"#.to_vec(), 1));
    }

    let deletion = delete(root, "secret/data/deleted");
    assert_no_value(
        get_after(&lagging, deletion, root, "secret/data/deleted").await,
        404,
    );
    let destruction = change(root, "secret/destroy/destroyed", json!({"versions": [1]}));
    let path = "secret/data/destroyed?version=1";
    assert_no_value(get_after(&lagging, destruction, root, path).await, 404);
    let removal = delete(root, "secret/metadata/removed");
    assert_no_value(
        get_after(&lagging, removal, root, "secret/data/removed").await,
        404,
    );
    let replacement = async {
        delete(root, "secret/metadata/replaced").await;
        root.put("replaced", json!({"a": 2})).await;
    };
    for response in get_after(&lagging, replacement, root, "secret/data/replaced").await {
        assert_eq!(response.expect(200).json()["data"]["data"], json!({"a": 2}));
    }

    let scaleway = Scaleway::full(cluster).await;
    let secret = scaleway.create("disabled", json!({})).await;
    scaleway.add(id(&secret), b"value").await;
    let version = format!("secrets/{}/versions/1", id(&secret));
    let disabling = async {
        let path = format!("{version}/disable");
        scaleway
            .at(lagging.leader)
            .post(&path, json!({}))
            .await
            .expect(200);
    };
    let access = async |node| scaleway.at(node).get(&format!("{version}/access")).await;
    for response in read_after(&lagging, disabling, access).await {
        assert_eq!(response.expect(412).json()["data"], Value::Null);
    }
}

#[tokio::test]
async fn a_change_of_a_token_policy_or_mount_applies_to_the_next_read() {
    let lagging = LaggingCluster::start().await;
    let (cluster, root) = (&lagging.cluster, &lagging.root);
    for mount in ["kv", "unmounted", "moved", "replaced"] {
        create_mount(root, mount).await;
    }
    for policy in ["app", "rewritten", "deleted"] {
        root.write_policy(policy, POLICY).await;
    }
    root.write_policy(
        "parent",
        r#"path "auth/token/create" { capabilities = ["update"] }"#,
    )
    .await;
    let token = async |policies: &[&str]| root.create_token(json!({"policies": policies})).await.0;
    let revoke = |client: &Vault| change(root, "auth/token/revoke", json!({"token": client.token()}));
    let path = "kv/data/app";

    let app = token(&["app"]).await;
    assert_no_value(get_after(&lagging, revoke(&app), &app, path).await, 403);
    let parent = token(&["app", "parent"]).await;
    let (child, _) = parent.create_token(json!({"policies": ["app"]})).await;
    assert_no_value(get_after(&lagging, revoke(&parent), &child, path).await, 403);
    let app = token(&["rewritten"]).await;
    let rewrite = root.write_policy("rewritten", r#"path "+/data/*" { capabilities = ["list"] }"#);
    assert_no_value(get_after(&lagging, rewrite, &app, path).await, 403);
    let app = token(&["deleted"]).await;
    let deletion = delete(root, "sys/policies/acl/deleted");
    assert_no_value(get_after(&lagging, deletion, &app, path).await, 403);

    let unmount = delete(root, "sys/mounts/unmounted");
    assert_no_value(
        get_after(&lagging, unmount, root, "unmounted/data/app").await,
        404,
    );
    let remount = change(root, "sys/remount", json!({"from": "moved", "to": "target"}));
    assert_no_value(get_after(&lagging, remount, root, "moved/data/app").await, 404);
    // The option moves with its mount.
    open_window(cluster, lagging.leader, async || {
        root.get("target/data/app").await
    })
    .await;
    // The new mount's secret has the same name and version number.
    let replacement = async {
        delete(root, "sys/mounts/replaced").await;
        change(root, "sys/mounts/replaced", json!({"type": "kv-v2"})).await;
        change(root, "replaced/data/app", json!({"data": {"a": 2}})).await;
    };
    for response in get_after(&lagging, replacement, root, "replaced/data/app").await {
        assert_eq!(response.expect(200).json()["data"]["data"], json!({"a": 2}));
    }

    change(root, "kv/data/audited", json!({"data": {"a": 1}})).await;
    for response in get_after(&lagging, set_window(root, "kv", 0), root, "kv/data/audited").await {
        response.expect(200);
    }
    let mut entries = entries_of(cluster, "audited").await;
    entries.retain(|entry| matches!(entry, Opening | Single));
    assert_eq!(entries, [Opening, Opening, Single, Single]);
}
