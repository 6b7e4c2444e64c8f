//! Named keys: their settings, their rotation, and the roles and clients that depend on them.

use super::{Oidc, key_id};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    requests::{audit, metric, metrics},
    setec::send,
    vault::Vault,
};
use serde_json::json;

#[tokio::test]
async fn a_public_key_is_published_before_it_signs_and_until_its_ttl_ends() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let oidc = Oidc::new(&root, "");
    let user = oidc.log_in().await;
    oidc.write("key/unused", json!({"algorithm": "EdDSA"})).await;
    let cache_control = async || {
        let response = send(root.without_token("GET", "identity/oidc/.well-known/keys")).await;
        response.expect(200).header("cache-control").to_owned()
    };
    assert!(oidc.published().await.is_empty());
    assert_eq!(cache_control().await, "no-store");

    oidc.add_key_and_role("r").await;
    assert_eq!(cache_control().await, "max-age=3600");
    oidc.write(
        "key/r",
        json!({"rotation_period": "10m", "verification_ttl": "1h"}),
    )
    .await;
    assert_eq!(cache_control().await, "max-age=300");
    let (first, published) = (oidc.token(&user, "r").await, oidc.published().await);
    oidc.write("key/r/rotate", json!({})).await;
    let second = oidc.token(&user, "r").await;
    assert_eq!(published, [key_id(&first), key_id(&second)]);
    let public_keys = oidc.read("key/r").await["public_keys"].take();
    let states: Vec<_> = public_keys
        .as_array()
        .expect("a list")
        .iter()
        .map(|key| &key["state"])
        .collect();
    assert_eq!(states, ["retired", "signing", "next"]);

    oidc.reject(
        "key/r/rotate",
        json!({"verification_ttl": "2h"}),
        "10x rotation_period",
    )
    .await;
    oidc.write("key/r/rotate", json!({"verification_ttl": 0})).await;
    assert!(oidc.fault(&second).await.contains("signature"));
    assert!(!oidc.published().await.contains(&key_id(&second)));
    let third = oidc.token(&user, "r").await;
    oidc.write("key/r/rotate", json!({"verification_ttl": "1m"}))
        .await;
    cluster.advance_clock_s(60).await;
    assert!(!oidc.published().await.contains(&key_id(&third)));
    assert_eq!(oidc.fault(&first).await, "");

    // A later key with the same name does not bring tokens back.
    root.delete("identity/oidc/role/r").await.expect(204);
    root.delete("identity/oidc/key/r").await.expect(204);
    oidc.add_key_and_role("r").await;
    assert!(oidc.fault(&first).await.contains("signature"));
}

#[tokio::test]
async fn a_key_cannot_fail_its_roles_and_clients() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let oidc = Oidc::new(&root, "");
    let default = oidc.read("key/default").await;
    let settings = [
        "algorithm",
        "allowed_client_ids",
        "rotation_period",
        "verification_ttl",
    ]
    .map(|name| &default[name]);
    assert_eq!(json!(settings), json!(["RS256", ["*"], 86_400, 86_400]));
    root.delete("identity/oidc/key/default").await.expect(400);
    let many_ids: Vec<String> = (0..2_000).map(|number| format!("client-{number}")).collect();
    for (body, reason) in [
        (json!({"algorithm": "HS256"}), "unknown signing algorithm"),
        (json!({"rotation_period": 59}), "at least one minute"),
        (json!({"rotation_period": "1h"}), "10x rotation_period"),
        (json!({"verification_ttl": -1}), "verification_ttl"),
        (
            json!({ "allowed_client_ids": many_ids.join(",") }),
            "allowed_client_ids",
        ),
    ] {
        oidc.reject("key/k", body, reason).await;
    }
    oidc.reject("key/k/rotate", json!({}), "no named key").await;
    oidc.reject("role/r", json!({"key": "k"}), "cannot find key")
        .await;
    assert_eq!(oidc.read("key?list=true").await["keys"], json!(["default"]));

    oidc.add_key_and_role("k").await;
    oidc.add_key_and_role("other").await;
    oidc.write("client/app", json!({"key": "k", "id_token_ttl": "1h"}))
        .await;
    oidc.reject("role/k", json!({"ttl": "25h"}), "cannot be longer")
        .await;
    oidc.reject("key/k", json!({"verification_ttl": "1m"}), "roles: k")
        .await;
    oidc.reject("key/k", json!({"verification_ttl": "30m"}), "clients: app")
        .await;
    let delete = async || root.delete("identity/oidc/key/k").await;
    assert!(delete().await.expect(400).text().contains("roles: k"));
    oidc.write("role/k", json!({"key": "other"})).await;
    assert!(delete().await.expect(400).text().contains("clients: app"));
    root.delete("identity/oidc/client/app").await.expect(204);
    delete().await.expect(204);

    for round in 0..10 {
        let (key, role) = (
            format!("identity/oidc/key/{round}"),
            format!("identity/oidc/role/{round}"),
        );
        root.post(&key, json!({"algorithm": "EdDSA"})).await.expect(204);
        let (creation, deletion) = tokio::join!(
            root.post(&role, json!({"key": round.to_string()})),
            root.delete(&key)
        );
        assert_eq!(creation.status + deletion.status, 204 + 400, "exactly one wins");
    }

    root.write_policy(
        "editor",
        r#"path "identity/oidc/*" { capabilities = ["update"] }"#,
    )
    .await;
    let (editor, _) = root.create_token(json!({"policies": ["editor"]})).await;
    editor
        .post("identity/oidc/key/other", json!({}))
        .await
        .expect(204);
    editor
        .post("identity/oidc/role/other", json!({}))
        .await
        .expect(204);
    // A change of the algorithm takes two commands, but one use of the token.
    let (limited, _) = root
        .create_token(json!({"policies": ["editor"], "num_uses": 1}))
        .await;
    for status in [204, 403] {
        limited
            .post(
                "identity/oidc/key/other",
                json!({"name": "other", "algorithm": "EdDSA"}),
            )
            .await
            .expect(status);
    }
    editor.post("identity/oidc/key/new", json!({})).await.expect(403);
    editor
        .post("identity/oidc/role/Other", json!({"key": "other"}))
        .await
        .expect(403);
}

#[tokio::test]
async fn a_key_that_is_due_rotates_once() {
    let mut cluster = TestCluster::builder().nodes(1).with_faults().start().await;
    let oidc = Oidc::new(&Vault::root(&cluster), "");
    let user = oidc.log_in().await;
    for name in ["due", "later"] {
        oidc.add_key_and_role(name).await;
    }
    oidc.write(
        "key/due",
        json!({"rotation_period": "1m", "verification_ttl": "10m"}),
    )
    .await;
    let (token, published) = (oidc.token(&user, "due").await, oidc.published().await);

    // The job runs when a node is unsealed, possibly before it is the leader.
    cluster.stop(0).await;
    cluster.set_clock_offset_ms(0, 5 * 60 * 1_000);
    cluster.restart(0).await;
    let next_token = eventually("the key rotates", TIMEOUT, async || {
        let next_token = oidc.token(&user, "due").await;
        (key_id(&next_token) != key_id(&token))
            .then_some(next_token)
            .ok_or("the same key signs".to_owned())
    })
    .await;
    assert!(published.contains(&key_id(&next_token)));
    assert_eq!(oidc.fault(&token).await, "");
    assert_eq!(oidc.published().await.len(), published.len() + 1);
    let entries = audit(&cluster).await;
    let rotations = entries.iter().filter(|entry| {
        entry.action == "put" && entry.detail.as_deref() == Some("key rotated automatically")
    });
    assert_eq!(rotations.count(), 1);
    assert!(
        metrics(&cluster, 0)
            .await
            .contains("conclave_identity_key_rotation_overdue_seconds")
    );
    assert!(metric(&cluster, 0, "conclave_identity_key_rotation_failures_total").await < 1.0);
}

#[tokio::test]
async fn a_rotation_can_withdraw_the_retired_public_keys() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let oidc = Oidc::new(&Vault::root(&cluster), "");
    oidc.add_key_and_role("k").await;
    let user = oidc.log_in().await;
    let older_token = oidc.token(&user, "k").await;
    oidc.write("key/k/rotate", json!({})).await;
    let newer_token = oidc.token(&user, "k").await;
    oidc.write("key/k/rotate", json!({"withdraw_retired": true}))
        .await;
    assert!(oidc.fault(&older_token).await.contains("signature"));
    assert_eq!(oidc.fault(&newer_token).await, "");
}
