//! The substitute for a batch token ends with its TTL. The expected types are those of Vault 2.0.1.

use super::{enable_approle, log_in, start, text};
use conclave_testkit::vault::Vault;
use serde_json::{Value, json};

const CREATOR: &str = r#"path "auth/token/create*" { capabilities = ["update"] }"#;

/// Checks whether a token can outlive its TTL, by a renewal or through a new token.
async fn assert_batch(root: &Vault, auth: &Value, is_batch: bool, case: &str) {
    assert_eq!(auth["renewable"], !is_batch, "{case}");
    let token = root.with(&text(&auth["client_token"]));
    let expected = if is_batch { 400 } else { 200 };
    for path in ["renew-self", "create", "create-orphan", "create/plain"] {
        let response = token.post(&format!("auth/token/{path}"), json!({})).await;
        assert_eq!(response.status, expected, "{case}: {path}: {}", response.text());
    }
    let renewal = root.post("auth/token/renew-accessor", json!({"accessor": auth["accessor"]}));
    assert_eq!(renewal.await.status, expected, "{case}");
}

async fn prepare(root: &Vault) {
    root.write_policy("creator", CREATOR).await;
    root.post("auth/token/roles/plain", json!({})).await.expect(204);
}

#[tokio::test]
async fn a_batch_login_is_not_renewable_and_creates_no_tokens() {
    let (_cluster, root) = start().await;
    prepare(&root).await;
    enable_approle(&root, json!({})).await;
    for (of_mount, batch_roles) in [
        ("default-service", &["batch"][..]),
        ("default-batch", &["default", "batch"]),
        ("service", &[]),
        ("batch", &["default", "service", "batch"]),
    ] {
        let tuned = root
            .post("sys/auth/approle/tune", json!({"token_type": of_mount}))
            .await;
        assert!(tuned.status < 300, "{}", tuned.text());
        for of_role in ["default", "service", "batch"] {
            let role = json!({"token_type": of_role, "token_policies": "creator"});
            assert!(root.post("auth/approle/role/app", role).await.status < 300);
            let case = format!("mount {of_mount}, role {of_role}");
            assert_batch(
                &root,
                &log_in(&root).await["auth"],
                batch_roles.contains(&of_role),
                &case,
            )
            .await;
        }
    }
}

#[tokio::test]
async fn a_batch_token_role_and_an_imported_batch_token_have_the_same_limits() {
    let (_cluster, root) = start().await;
    prepare(&root).await;
    for (of_role, requested, is_batch) in [
        ("batch", "", true),
        ("batch", "service", true),
        ("default-batch", "", true),
        ("default-batch", "service", false),
    ] {
        root.post("auth/token/roles/ci", json!({"token_type": of_role}))
            .await
            .expect(200);
        let created = root.post(
            "auth/token/create/ci",
            json!({"policies": ["creator"], "type": requested}),
        );
        let auth = created.await.expect(200).json()["auth"].take();
        assert_batch(
            &root,
            &auth,
            is_batch,
            &format!("role {of_role}, request {requested}"),
        )
        .await;
    }
    // Without policies it would be a root token, which does not expire.
    root.post("auth/token/create/ci", json!({})).await.expect(400);

    let token = "hvb.a-batch-token-of-another-server";
    let settings = json!({"policies": ["creator", "default"], "ttl": 600, "renewable": true, "batch": true});
    let imported = root.post("sys/import/token", json!({"token": token, "settings": settings}));
    imported.await.expect(200);
    let mut auth = root
        .with(token)
        .get("auth/token/lookup-self")
        .await
        .expect(200)
        .json()["data"]
        .take();
    auth["client_token"] = token.into();
    assert_batch(&root, &auth, true, "imported").await;
}
