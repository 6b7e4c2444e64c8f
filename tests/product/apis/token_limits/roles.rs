//! The restrictions of a token role apply in full.

use super::{enable_approle, log_in, start};
use serde_json::json;

#[tokio::test]
async fn globs_and_deny_lists_of_a_role_apply_in_full() {
    let (_cluster, root) = start().await;
    let policy = r#"path "auth/token/create/*" { capabilities = ["update"] }"#;
    root.write_policy("creator", policy).await;
    let (creator, _) = root.create_token(json!({"policies": ["creator"]})).await;
    let with_policy = |policy: &str| json!({ "policies": [policy] });
    let with_alias = |alias: &str| json!({ "entity_alias": alias });
    let cases = [
        (
            json!({"disallowed_policies_glob": "team-*-admin"}),
            with_policy("team-a-ro"),
            with_policy("team-a-admin"),
        ),
        (
            json!({"allowed_policies_glob": "team-*-ro"}),
            with_policy("team-a-ro"),
            with_policy("team-a-admin"),
        ),
        (
            json!({"allowed_entity_aliases": "root,ci-*-job"}),
            with_alias("ci-a-job"),
            with_alias("ci-a-user"),
        ),
        (
            json!({"disallowed_policies": "root,admin"}),
            with_policy("app"),
            with_policy("admin"),
        ),
        (
            json!({"disallowed_policies_glob": "root,admin-*"}),
            with_policy("app"),
            with_policy("admin-a"),
        ),
    ];
    for (name, (role, allowed, denied)) in cases.into_iter().enumerate() {
        let path = format!("auth/token/roles/r{name}");
        root.post(&path, role.clone()).await.expect(204);
        for (body, status) in [(allowed, 200), (denied, 400)] {
            let response = creator.post(&format!("auth/token/create/r{name}"), body).await;
            assert_eq!(response.status, status, "{role}: {}", response.text());
        }
    }
}

#[tokio::test]
async fn batch_tokens_are_replaced_by_service_tokens_with_a_warning() {
    let (_cluster, root) = start().await;
    let assert_warns = |response: &serde_json::Value| {
        assert!(response["warnings"].to_string().contains("batch"), "{response}");
        assert!(response["auth"].is_null() || response["auth"]["token_type"] == "service");
    };
    // Nomad's documented role has `name` in its body.
    root.post("auth/token/roles/ci", json!({"name": "ci"}))
        .await
        .expect(204);
    enable_approle(&root, json!({})).await;
    for token_type in ["batch", "default-batch"] {
        let setting = json!({ "token_type": token_type });
        for path in ["auth/token/roles/ci", "sys/auth/approle/tune"] {
            assert_warns(&root.post(path, setting.clone()).await.expect(200).json());
            assert_eq!(
                root.get(path).await.expect(200).json()["data"]["token_type"],
                token_type
            );
        }
        let body = json!({"policies": ["default"], "type": "batch"});
        assert_warns(&root.post("auth/token/create/ci", body).await.expect(200).json());
        assert_warns(&log_in(&root).await);
    }
    let service = json!({"token_type": "default-service"});
    root.post("sys/auth/approle/tune", service).await.expect(204);
    assert!(log_in(&root).await["warnings"].is_null());
    let batch = json!({"token_type": "batch"});
    root.post("auth/approle/role/app", batch).await.expect(200);
    assert_warns(&log_in(&root).await);
}
