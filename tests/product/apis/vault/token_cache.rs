//! A node caches what it derives from a token. Revocations and permission changes still apply to the next
//! request, even at a node that has not applied them yet.

use super::lagging_node::LaggingCluster;
use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::{Value, json};

const SECRET: &str = "secret/data/app";
const POLICY: &str = "sys/policies/acl/app";
const ALLOW: &str = r#"path "secret/data/app" { capabilities = ["create", "read", "update"] }"#;
const READ_ONLY: &str = r#"path "secret/data/app" { capabilities = ["read"] }"#;
const DENY: &str = r#"path "secret/data/app" { capabilities = ["deny"] }"#;

fn data() -> Value {
    json!({"data": {"a": "b"}})
}

/// Writes the policy `app` and the secret that it allows.
async fn set_up(root: &Vault) {
    root.write_policy("app", ALLOW).await;
    root.post(SECRET, data()).await.expect(200);
}

/// Fills the cache of the client's node. The put also waits until that node has applied all earlier changes.
async fn warm_up(client: &Vault) {
    client.post(SECRET, data()).await.expect(200);
    client.get(SECRET).await.expect(200);
}

#[tokio::test]
async fn a_revocation_applies_at_a_lagging_node() {
    const REVOKE: &str = "auth/token/revoke";
    let lagging = LaggingCluster::start().await;
    let root = &lagging.root;
    set_up(root).await;
    let new_client = async |parent: &Vault| {
        let (token, _) = parent.create_token(json!({"policies": ["app"]})).await;
        let client = lagging.at_follower(&token);
        warm_up(&client).await;
        client
    };

    let reader = new_client(root).await;
    let revoke = json!({"token": reader.token()});
    lagging
        .after_post(REVOKE, revoke, reader.get(SECRET))
        .await
        .expect(403);
    reader.get(SECRET).await.expect(403);

    // Revoking a parent does not change the child's lease.
    let (parent, _) = root.create_token(json!({"ttl": "1h"})).await;
    let writer = new_client(&parent).await;
    let before = root.fields("app").await;
    let revoke = json!({"token": parent.token()});
    lagging
        .after_post(REVOKE, revoke, writer.post(SECRET, data()))
        .await
        .expect(403);
    assert_eq!(root.fields("app").await, before);
}

#[tokio::test]
async fn a_lagging_node_tells_a_revoked_token_no_other_reason_for_a_failed_renewal() {
    let lagging = LaggingCluster::start().await;
    let root = &lagging.root;
    for (path, body) in [
        ("auth/token/renew-self", json!({})),
        ("auth/token/renew", json!({"token": "unknown"})),
        ("auth/token/renew-accessor", json!({"accessor": "unknown"})),
    ] {
        let (token, _) = root.create_token(json!({"ttl": "1h", "renewable": false})).await;
        let client = lagging.at_follower(&token);
        warm_up(&client).await;
        client.post(path, body.clone()).await.expect(400);
        let revoke = json!({"token": client.token()});
        lagging
            .after_post("auth/token/revoke", revoke, client.post(path, body))
            .await
            .expect(403);
    }
}

#[tokio::test]
async fn a_policy_change_applies_at_a_lagging_node() {
    let lagging = LaggingCluster::start().await;
    let root = &lagging.root;
    set_up(root).await;
    let (token, _) = root.create_token(json!({"policies": ["app", "later"]})).await;
    let client = lagging.at_follower(&token);
    warm_up(&client).await;

    let before = root.fields("app").await;
    let (read_only, allow) = (json!({"policy": READ_ONLY}), json!({"policy": ALLOW}));
    lagging
        .after_post(POLICY, read_only, client.post(SECRET, data()))
        .await
        .expect(403);
    assert_eq!(root.fields("app").await, before);
    lagging
        .after_post(POLICY, allow, client.post(SECRET, data()))
        .await
        .expect(200);

    // A policy that did not exist when the ACL was cached.
    let later = "sys/policies/acl/later";
    lagging
        .after_post(later, json!({"policy": DENY}), client.get(SECRET))
        .await
        .expect(403);
    root.delete(later).await.expect(204);
    client.get(SECRET).await.expect(200);
    root.delete(POLICY).await.expect(204);
    client.get(SECRET).await.expect(403);
}

#[tokio::test]
async fn a_change_of_an_entity_or_group_applies_at_a_lagging_node() {
    let lagging = LaggingCluster::start().await;
    let root = &lagging.root;
    set_up(root).await;
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    let password = json!({"password": "correct horse"});
    root.post("auth/userpass/users/ada", password.clone())
        .await
        .expect(204);
    let login = root.without_token("POST", "auth/userpass/login/ada");
    let login = send(login.body(password.to_string())).await.expect(200).json();
    let field = |name: &str| login["auth"][name].as_str().expect("a string").to_owned();
    let client = lagging.at_follower(&root.with(&field("client_token")));
    let entity = format!("identity/entity/id/{}", field("entity_id"));

    for removal in [json!({"policies": ["other"]}), json!({"disabled": true})] {
        root.post(&entity, json!({"policies": ["app"]})).await.expect(204);
        warm_up(&client).await;
        lagging
            .after_post(&entity, removal, client.get(SECRET))
            .await
            .expect(403);
    }

    root.post(&entity, json!({"policies": ["other"], "disabled": false}))
        .await
        .expect(204);
    let group = json!({"name": "devs", "member_entity_ids": [field("entity_id")], "policies": ["app"]});
    root.post("identity/group", group).await.expect(200);
    warm_up(&client).await;
    let removal = json!({"policies": ["other"]});
    lagging
        .after_post("identity/group/name/devs", removal, client.get(SECRET))
        .await
        .expect(403);
}

#[tokio::test]
async fn a_cached_policy_expires() {
    let cluster = TestCluster::builder().nodes(1).with_faults().start().await;
    let root = Vault::root(&cluster);
    set_up(&root).await;
    let (client, _) = root.create_token(json!({"policies": ["app"]})).await;
    root.post(POLICY, json!({"policy": ALLOW, "ttl": "10m"}))
        .await
        .expect(204);
    client.get(SECRET).await.expect(200);
    // No record changes from here on. Policies expire by the wall clock, so no restart empties the cache.
    cluster.set_clock_offset_ms(0, 600_000);
    client.get(SECRET).await.expect(403);
}
