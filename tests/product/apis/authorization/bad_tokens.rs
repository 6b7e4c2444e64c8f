//! Tests of unknown, revoked and misplaced credentials.

use super::{assert_error, start};
use conclave_testkit::{TestCluster, scaleway::Scaleway, setec::TestResponse, vault::Vault};
use serde_json::json;

#[tokio::test]
async fn only_a_token_that_does_not_exist_is_called_invalid() {
    let (_cluster, root) = start().await;
    let (client, _) = root.create_token(json!({"policies": ["default"]})).await;
    let role = json!({"token_bound_cidrs": ["192.0.2.0/24"], "allowed_policies": "default"});
    root.post("auth/token/roles/remote", role).await.expect(204);
    let bound = root
        .post("auth/token/create/remote", json!({}))
        .await
        .expect(200)
        .json();
    let bound = root.with(bound["auth"]["client_token"].as_str().expect("a token"));
    for denied in [&client, &bound, &root.with("")] {
        let response = denied.get("secret/data/app").await.expect(403);
        assert!(!response.text().contains("invalid token"), "{}", response.text());
    }

    client.post("auth/token/revoke-self", json!({})).await.expect(204);
    for invalid in [&client, &root.with("hvs.from-another-server")] {
        assert_error(
            &invalid.get("secret/data/app").await,
            403,
            "permission denied: invalid token",
        );
    }
}

#[tokio::test]
async fn unknown_credentials_are_rate_limited_and_valid_ones_keep_working() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder
        .setting("limits.unknown_keys_per_s_per_source", "1")
        .start()
        .await;
    let (root, scaleway) = (Vault::root(&cluster), Scaleway::full(&cluster).await);

    let unknown = root.with("s.000000000000000000000000");
    repeat_until_limited(403, async || unknown.get("secret/data/app").await).await;
    let (client, _) = root.create_token(json!({"policies": ["default"]})).await;
    client.get("auth/token/lookup-self").await.expect(200);

    let unknown = scaleway.with("00000000-0000-4000-8000-000000000000");
    repeat_until_limited(401, async || unknown.get("secrets").await).await;
    scaleway
        .get(&format!("secrets?project_id={}", scaleway.project_id))
        .await
        .expect(200);
}

#[tokio::test]
async fn a_token_in_a_path_does_not_reach_the_audit_log() {
    let (cluster, root) = start().await;
    let (client, _) = root.create_token(json!({"policies": ["default"]})).await;
    for parent in ["auth/token/renew-self", "sys/capabilities"] {
        client
            .post(&format!("{parent}/{}", client.token()), json!({}))
            .await
            .expect(403);
    }
    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(!log.contains(client.token()), "the token is in the audit log");
    assert!(log.contains("sys/capabilities/[redacted]"), "{log}");
}

async fn repeat_until_limited(status_before: u16, request: impl AsyncFn() -> TestResponse) {
    for _ in 0..300 {
        let response = request().await;
        if response.status == 429 {
            assert_eq!(response.header("retry-after"), "1");
            return;
        }
        response.expect(status_before);
    }
    panic!("300 unknown credentials were not rate limited");
}
