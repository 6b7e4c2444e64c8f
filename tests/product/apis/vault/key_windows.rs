//! The audit windows of transit keys (rule 17 of docs/dev/rules.md).

use super::lagging_node::LaggingCluster;
use conclave_proto::messages::AuditEntry;
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests, setec::TestResponse, vault::Vault};
use futures::future::join_all;
use serde_json::{Value, json};

const POLICY: &str = r#"path "transit/*" { capabilities = ["update"] }"#;
const INPUT: &str = "aGVsbG8=";

#[tokio::test]
async fn a_use_is_logged_first_and_later_calls_are_counted() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let leader = cluster.leader().await;
    let root = Vault::root(&cluster).at(leader);
    create_key(&root).await;
    let (app, accessor) = root.create_token(json!({"policies": ["app"]})).await;
    let clients = [0, 1, 2].map(|node| Vault::with_token(&cluster, app.token()).at(node));

    // Concurrent first calls share one entry on each node.
    let calls = clients
        .iter()
        .flat_map(|client| (0..10).map(move |_| encrypt(client)));
    for response in join_all(calls).await {
        response.expect(200);
    }
    let batch = json!({"batch_input": [{"plaintext": INPUT}, {"plaintext": INPUT}]});
    clients[leader]
        .post("transit/encrypt/orders", batch)
        .await
        .expect(200);
    let entries = use_entries(&cluster).await;
    assert_eq!(details(&entries), ["encrypt, 1 item; opens a window"; 3]);
    for entry in &entries {
        assert!(
            entry
                .principal
                .as_ref()
                .is_some_and(|principal| principal.ends_with(&accessor))
        );
        assert_eq!((entry.version, entry.attempts), (Some(1), 1));
    }

    // A shutdown logs the node's count. A crash loses it, but not the entry that opened the window.
    let (stopped, killed) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.stop(stopped).await;
    cluster.restart(stopped).await;
    cluster.kill(killed).await;
    cluster.restart(killed).await;
    // A change of the key ends the leader's window. Its count is logged although the token is revoked.
    root.post("auth/token/revoke-accessor", json!({"accessor": accessor}))
        .await
        .expect(204);
    change(&root, "transit/keys/orders/rotate", json!({})).await;
    let entries = wait_for_calls(&cluster, 10 + 1 + 11).await;
    assert_eq!(
        details(&entries[3..]),
        [
            "encrypt, 9 items; counts earlier calls",
            "encrypt, 11 items; counts earlier calls"
        ]
    );
    assert!(
        entries
            .iter()
            .all(|entry| entry.version == Some(1) && entry.error.is_none())
    );
}

#[tokio::test]
async fn an_acknowledged_change_applies_within_a_window_on_a_lagging_node() {
    let lagging = LaggingCluster::start().await;
    let root = &lagging.root;
    create_key(root).await;
    let ciphertext = encrypt(root).await.expect(200).json()["data"]["ciphertext"].clone();
    change(root, "transit/keys/orders/rotate", json!({})).await;
    let decrypt = async |client: &Vault| {
        let body = json!({"ciphertext": ciphertext});
        lagging
            .at_follower(client)
            .post("transit/decrypt/orders", body)
            .await
    };

    root.write_policy("other", POLICY).await;
    root.write_policy(
        "parent",
        r#"path "auth/token/create" { capabilities = ["update"] }"#,
    )
    .await;
    let (revoked, _) = root.create_token(json!({"policies": ["app"]})).await;
    let (parent, _) = root.create_token(json!({"policies": ["app", "parent"]})).await;
    let (child, _) = parent.create_token(json!({"policies": ["app"]})).await;
    let (restricted, _) = root.create_token(json!({"policies": ["other"]})).await;
    let (user, entity_id) = log_in(root).await;
    let entity_path = format!("identity/entity/id/{entity_id}");
    let (app, _) = root.create_token(json!({"policies": ["app"]})).await;
    for (client, path, body, status) in [
        (
            &revoked,
            "auth/token/revoke",
            json!({"token": revoked.token()}),
            403,
        ),
        (&child, "auth/token/revoke", json!({"token": parent.token()}), 403),
        (
            &restricted,
            "sys/policies/acl/other",
            json!({"policy": POLICY.replace("update", "read")}),
            403,
        ),
        (&user, entity_path.as_str(), json!({"disabled": true}), 403),
        (
            &app,
            "transit/keys/orders/config",
            json!({"min_decryption_version": 2}),
            400,
        ),
    ] {
        decrypt(client).await.expect(200);
        let response = lagging.after_post(path, body, decrypt(client)).await;
        assert_eq!(response.status, status, "{path}: {}", response.text());
    }

    let follower = lagging.at_follower(&app);
    encrypt(&follower).await.expect(200);
    root.delete("sys/mounts/transit").await.expect(204);
    assert_ne!(encrypt(&follower).await.status, 200);
}

#[tokio::test]
async fn signatures_limited_tokens_and_keys_with_log_every_use_get_an_entry_each() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    create_key(&root).await;
    change(&root, "transit/keys/releases", json!({"type": "ed25519"})).await;
    let (limited, _) = root
        .create_token(json!({"policies": ["app"], "num_uses": 2}))
        .await;
    for _ in 0..2 {
        root.post("transit/sign/releases", json!({"input": INPUT}))
            .await
            .expect(200);
        encrypt(&limited).await.expect(200);
    }
    encrypt(&limited).await.expect(403);
    assert_eq!(
        details(&use_entries(&cluster).await),
        ["sign, 1 item", "encrypt, 1 item"].repeat(2)
    );

    // The setting also applies to a caller whose window is open.
    encrypt(&root).await.expect(200);
    change(
        &root,
        "transit/keys/orders/config",
        json!({"log_every_use": true}),
    )
    .await;
    for _ in 0..2 {
        encrypt(&root).await.expect(200);
    }
    assert_eq!(
        details(&use_entries(&cluster).await[4..]),
        [
            "encrypt, 1 item; opens a window",
            "encrypt, 1 item",
            "encrypt, 1 item"
        ]
    );
}

#[tokio::test]
async fn a_full_audit_log_that_rejects_reads_opens_no_window() {
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("audit.limit_bytes", "65536");
    let cluster = builder
        .setting("audit.at_limit", "refuse-disclosures")
        .start()
        .await;
    cluster.wait_for_audit_limit(65_536).await;
    let root = Vault::root(&cluster);
    create_key(&root).await;
    let (app, _) = root.create_token(json!({"policies": ["app"]})).await;
    encrypt(&root).await.expect(200);
    root.put("filler", json!({"a": 1})).await;
    while root.get("secret/data/filler").await.status == 200 {}

    let response = encrypt(&app).await;
    assert!(
        response.status >= 500 && response.text().contains("audit log"),
        "{}",
        response.text()
    );
    encrypt(&root).await.expect(200);
}

/// Mounts the engine, and creates the key `orders` and the policy `app`, which may use it.
async fn create_key(root: &Vault) {
    change(root, "sys/mounts/transit", json!({"type": "transit"})).await;
    change(root, "transit/keys/orders", json!({})).await;
    root.write_policy("app", POLICY).await;
}

/// Returns a client with the policy `app`, and the ID of its entity.
async fn log_in(root: &Vault) -> (Vault, String) {
    change(root, "sys/auth/userpass", json!({"type": "userpass"})).await;
    change(
        root,
        "auth/userpass/users/ada",
        json!({"password": "pw", "token_policies": ["app"]}),
    )
    .await;
    let response = root
        .post("auth/userpass/login/ada", json!({"password": "pw"}))
        .await;
    let auth = &response.expect(200).json()["auth"];
    let text = |field: &str| auth[field].as_str().expect("a text").to_owned();
    (root.with(&text("client_token")), text("entity_id"))
}

async fn change(root: &Vault, path: &str, body: Value) {
    let response = root.post(path, body).await;
    assert!(
        matches!(response.status, 200 | 204),
        "{path}: {}",
        response.text()
    );
}

async fn encrypt(client: &Vault) -> TestResponse {
    client
        .post("transit/encrypt/orders", json!({"plaintext": INPUT}))
        .await
}

/// The entries of successful uses, oldest first.
async fn use_entries(cluster: &TestCluster) -> Vec<AuditEntry> {
    let mut entries = requests::audit(cluster).await;
    entries.retain(|entry| entry.action == "use" && entry.outcome == "done");
    entries
}

async fn wait_for_calls(cluster: &TestCluster, calls: u32) -> Vec<AuditEntry> {
    eventually("the calls are logged", TIMEOUT, async || {
        let entries = use_entries(cluster).await;
        match entries.iter().map(|entry| entry.attempts).sum::<u32>() == calls {
            true => Ok(entries),
            false => Err(format!("{:?}", details(&entries))),
        }
    })
    .await
}

fn details(entries: &[AuditEntry]) -> Vec<&str> {
    entries
        .iter()
        .filter_map(|entry| entry.detail.as_deref())
        .collect()
}
