//! OAuth clients and tokens. They never have more access than their creator, and tokens are revoked with
//! their client.

use super::conformance::client;
use conclave_testkit::{
    TestCluster,
    tailscale::{Tailnet, TestDevice, assert_error, id, secret},
};
use serde_json::{Value, json};

#[tokio::test]
async fn oauth_tokens_grant_no_more_than_their_client_and_are_revoked_with_it() {
    super::run(3, check_tokens_do_not_escalate).await;
}

async fn check_tokens_do_not_escalate(cluster: &TestCluster, tailnet: &Tailnet) {
    let scopes = json!(["auth_keys", "oauth_keys", "devices:core"]);
    let oauth_client = client(tailnet, scopes, json!(["tag:ci", "tag:prod"])).await;
    let token = tailnet.token(&oauth_client).await;
    for (tags, status) in [
        (json!([]), 403),
        (json!(["tag:other"]), 403),
        (json!(["tag:ci", "tag:other"]), 403),
        (json!(["tag:ci"]), 200),
    ] {
        let body = json!({ "capabilities": { "devices": { "create": { "tags": tags } } } });
        let response = token.post("tailnet/-/keys", body).await;
        assert_eq!(response.status, status, "{tags}: {}", response.text());
        if status == 403 {
            assert_error(&response, 403, "tag");
        }
    }
    for (scopes, tags, status) in [
        (json!(["all"]), json!([]), 403),
        (json!(["secrets"]), json!([]), 403),
        (json!(["api_access_tokens:read"]), json!([]), 403),
        (json!(["auth_keys"]), json!(["tag:other"]), 403),
        (json!(["auth_keys"]), json!(["tag:ci"]), 200),
        (json!(["devices:core:read"]), json!([]), 200),
    ] {
        let body = json!({ "keyType": "client", "scopes": scopes, "tags": tags });
        let created = token.post("tailnet/-/keys", body.clone()).await;
        assert_eq!(created.status, status, "{body}: {}", created.text());
        if status == 403 {
            // Updating an existing client cannot escalate either.
            assert_error(
                &token.put(&path(&oauth_client), body).await,
                403,
                "that the caller has",
            );
        }
    }
    // The token cannot give another device a tag that it lacks itself.
    let others = tailnet.auth_key(json!({ "tags": ["tag:other"] })).await;
    let joined = tailnet.join(secret(&others), &TestDevice::new("tagged")).await;
    let joined = joined.expect(200).json();
    let device = format!("device/{}", joined["device"].as_str().expect("an id"));
    for tags in [json!([]), json!(["tag:ci", "tag:other"])] {
        let body = json!({ "tags": tags });
        assert_error(&token.post(&format!("{device}/tags"), body).await, 403, "tag");
    }
    let device_view = tailnet.get(&device).await.expect(200).json();
    assert_eq!(device_view["tags"], json!(["tag:other"]));

    // Updating a client revokes its tokens, including the caller's.
    let less = json!({ "scopes": ["devices:core:read"], "tags": ["tag:ci"] });
    let changed = token
        .put(&path(&oauth_client), less.clone())
        .await
        .expect(200)
        .json();
    assert_eq!(
        (&changed["scopes"], changed.get("key")),
        (&json!(["devices:core:read"]), None)
    );
    assert_revoked(cluster, &token).await;
    // No node issues a token from a stale version of the client.
    for _ in 0..10 {
        tailnet.put(&path(&oauth_client), less.clone()).await.expect(200);
        for node in 0..cluster.len() {
            tailnet.at(node).token(&oauth_client).await;
        }
    }
    let reader = tailnet.token(&oauth_client).await;
    reader.get("tailnet/-/devices").await.expect(200);
    let body = json!({ "capabilities": { "devices": {} } });
    assert_error(&reader.post("tailnet/-/keys", body).await, 403, "auth_keys");
    tailnet.delete(&path(&oauth_client)).await.expect(200);
    assert_revoked(cluster, &reader).await;
    // A deleted client is still shown for a while, but cannot be updated.
    let again = json!({ "scopes": ["all:read"] });
    assert_error(&tailnet.put(&path(&oauth_client), again).await, 404, "key");
    let client_view = tailnet.get(&path(&oauth_client)).await.expect(200).json();
    assert_eq!(client_view["scopes"], json!(["devices:core:read"]));
}

/// Asserts that every node rejects the token immediately.
async fn assert_revoked(cluster: &TestCluster, token: &Tailnet) {
    for node in 0..cluster.len() {
        assert_error(&token.at(node).get("tailnet/-/devices").await, 401, "");
    }
}

fn path(key: &Value) -> String {
    format!("tailnet/-/keys/{}", id(key))
}
