//! Tests of the userpass auth method.

use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use futures::{
    StreamExt,
    future::{join_all, pending},
    stream::FuturesUnordered,
};
use serde_json::{Value, json};
use std::time::Instant;

async fn log_in(vault: &Vault, name: &str, password: &str) -> TestResponse {
    let request = vault.without_token("POST", &format!("auth/userpass/login/{name}"));
    send(request.body(json!({ "password": password }).to_string())).await
}

fn token(response: &TestResponse) -> String {
    let response: Value = response.json();
    response["auth"]["client_token"]
        .as_str()
        .expect("a token")
        .to_owned()
}

#[tokio::test]
async fn users_log_in_with_passwords() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    root.write_policy("app", r#"path "secret/data/app" { capabilities = ["read"] }"#)
        .await;
    root.put("app", json!({"a": "b"})).await;
    let alice = json!({"password": "correct horse", "token_policies": ["app"], "ttl": "1h"});
    root.post("auth/userpass/users/alice", alice).await.expect(204);

    for node in 0..cluster.len() {
        let response = log_in(&root.at(node), "Alice", "correct horse").await.expect(200);
        let auth = response.json()["auth"].clone();
        assert_eq!(auth["metadata"], json!({"username": "alice"}));
        assert_eq!(auth["lease_duration"], 3600);
        let holder = root.with(&token(&response));
        for other in 0..cluster.len() {
            holder.at(other).get("secret/data/app").await.expect(200);
        }
        let own = holder.get("auth/token/lookup-self").await.expect(200).json();
        assert_eq!(own["data"]["display_name"], "userpass-alice");
        holder.post("auth/token/renew-self", json!({})).await.expect(200);
    }

    let user = root.get("auth/userpass/users/alice").await.expect(200).json();
    assert_eq!(
        (&user["data"]["ttl"], &user["data"]["token_ttl"]),
        (&json!(3600), &json!(3600))
    );
    assert!(!user.to_string().contains("$2"), "{user}");
    let listed = send(root.request("LIST", "auth/userpass/users"))
        .await
        .expect(200);
    assert_eq!(listed.json()["data"]["keys"], json!(["alice"]));

    // A policy rule for a user name covers all its spellings, and `update` does not imply `create`.
    let rules = r#"
        path "auth/userpass/users/*" { capabilities = ["update"] }
        path "auth/userpass/users/alice" { capabilities = ["deny"] }"#;
    root.write_policy("helper", rules).await;
    let (helper, _) = root.create_token(json!({"policies": ["helper"]})).await;
    for name in ["alice", "Alice", "dave"] {
        let body = json!({"password": "taken over"});
        let refused = helper.post(&format!("auth/userpass/users/{name}"), body).await;
        assert_eq!(refused.status, 403, "{name}");
    }

    // A password hash can be imported. A new password replaces the old one.
    let hash = "$2b$05$5/qPUbUDOKyBmmWGmvttEuptuXeKRaHvFrds6WWY3rwN5DxpS9NuO";
    root.post("auth/userpass/users/bob", json!({ "password_hash": hash }))
        .await
        .expect(204);
    log_in(&root, "bob", "secret").await.expect(200);
    let changed = json!({"password": "another"});
    root.post("auth/userpass/users/alice/password", changed)
        .await
        .expect(204);
    log_in(&root, "alice", "correct horse").await.expect(400);
    let response = log_in(&root, "alice", "another").await.expect(200);
    let holder = root.with(&token(&response));

    // A renewal fails if the user's policies have changed.
    for (policies, status) in [("default", 400), ("app", 200)] {
        let policies = json!({ "token_policies": policies });
        root.post("auth/userpass/users/alice/policies", policies)
            .await
            .expect(204);
        let renewed = holder.post("auth/token/renew-self", json!({})).await;
        assert_eq!(renewed.status, status);
    }

    // A token cannot be renewed once its user is deleted.
    root.delete("auth/userpass/users/alice").await.expect(204);
    log_in(&root, "alice", "another").await.expect(400);
    holder.get("secret/data/app").await.expect(200);
    holder.post("auth/token/renew-self", json!({})).await.expect(400);

    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(log.contains("token:userpass-alice") && log.contains("address:127.0.0.1"));
    assert!(!log.contains("correct horse") && !cluster.logs().contains("correct horse"));
}

#[tokio::test]
async fn invalid_user_requests_are_rejected() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    for (path, body, words) in [
        (
            "users/carol",
            json!({}),
            "must provide either password or password_hash",
        ),
        ("users/carol", json!({"password": []}), "password: "),
        ("users/carol", json!({"password_hash": "x"}), "password_hash: "),
        (
            "users/carol",
            json!({"password": "a", "token_policies": {}}),
            "token_policies: ",
        ),
        ("login/bob", json!({}), "missing password"),
    ] {
        let refused = root
            .post(&format!("auth/userpass/{path}"), body)
            .await
            .expect(400);
        assert!(refused.text().contains(words), "{path}: {}", refused.text());
    }
}

#[tokio::test]
async fn repeated_failures_lock_a_user_out() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    root.post("auth/userpass/users/alice", json!({"password": "right"}))
        .await
        .expect(204);

    // A successful login resets the failure count.
    for _ in 0..2 {
        for guess in 0..4 {
            log_in(&root.at(guess % 3), "alice", "wrong").await.expect(400);
        }
        log_in(&root.at(2), "alice", "right").await.expect(200);
    }

    // The limit of five failures applies across concurrent requests to all nodes. Neither the response nor
    // its timing reveals whether the user exists.
    let (mut responses, first) = (Vec::new(), root.at(0));
    for name in ["alice", "nobody"] {
        let began = Instant::now();
        let nodes: Vec<Vault> = (0..3).map(|node| root.at(node)).collect();
        let guesses = join_all((0..12).map(|guess| log_in(&nodes[guess % 3], name, "wrong"))).await;
        let (wrong, refused): (Vec<_>, Vec<_>) = guesses.iter().partition(|guess| guess.status == 400);
        assert_eq!(wrong.len(), 5, "{name}");
        for failure in wrong {
            assert_eq!(
                failure.json(),
                json!({"errors": ["invalid username or password"]})
            );
        }
        assert!(refused.iter().all(|guess| guess.status == 403));
        assert!(began.elapsed().as_millis() >= 500);
        responses.push(log_in(&first, name, "right").await.expect(403).json());
    }
    assert_eq!(responses[0], responses[1]);

    // All nodes enforce the lockout until an administrator unlocks the user.
    for node in 0..cluster.len() {
        log_in(&root.at(node), "alice", "right").await.expect(403);
    }
    let locked = root.get("sys/locked-users").await.expect(200).json()["data"].clone();
    assert_eq!(locked["total"], 2);
    let mount = &locked["by_namespace"][0]["mount_accessors"][0];
    assert_eq!(mount["alias_identifiers"], json!(["alice", "nobody"]));
    let accessor = mount["mount_accessor"].as_str().expect("an accessor");
    let unlock = format!("sys/locked-users/{accessor}/unlock/alice");
    root.at(1).post(&unlock, json!({})).await.expect(204);
    for node in 0..cluster.len() {
        log_in(&root.at(node), "alice", "right").await.expect(200);
    }
}

#[tokio::test]
async fn password_guesses_do_not_block_other_callers() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let guesser = Vault::root(&cluster);
    guesser
        .post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);

    guesser.put("a", json!({"b": "c"})).await;
    // The reader has its own connection.
    let reader = Vault::root(&cluster);
    let guess = |number: usize| {
        let guesser = &guesser;
        async move { log_in(guesser, &format!("guess{number}"), "wrong").await }
    };
    let mut guesses: FuturesUnordered<_> = (0..100).map(guess).collect();
    guesses.next().await.expect("a response");
    let reads = async {
        for _ in 0..20 {
            // A request that is held up beyond the node's request timeout fails.
            assert_eq!(reader.fields("a").await.1, 1);
        }
    };
    let others = async {
        while guesses.next().await.is_some() {}
        pending::<()>().await;
    };
    tokio::select! {
        () = reads => {}
        () = others => {}
    }
}
