//! A key has no permission that its creator lacks.

use super::{add_grants, mount_with_secret};
use conclave_testkit::{
    TestCluster,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};

const TEAM_PROJECT: &str = "11111111-2222-4333-8444-555555555555";

async fn create_key(cluster: &TestCluster, principal: &str, request: &Value) -> TestResponse {
    let creator = Setec::principal(cluster, principal);
    send(
        creator
            .bare_request(Method::POST, "/conclave/v1/keys/create-scaleway")
            .body(request.to_string()),
    )
    .await
}

/// The status with which a key reads the secret `app` in a region.
async fn read_status(cluster: &TestCluster, key: &Value, region: &str) -> u16 {
    let path = format!(
        "/secret-manager/v1beta1/regions/{region}/secrets-by-path/versions/latest/access?secret_name=app"
    );
    let request = Setec::new(cluster, None).bare_request(Method::GET, &path);
    let secret_key = key["secret_key"].as_str().expect("a secret key");
    send(request.header("X-Auth-Token", secret_key)).await.status
}

#[tokio::test]
async fn a_scaleway_key_needs_its_permissions_in_its_own_mounts() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .setting("scaleway.projects", &format!("{{ {TEAM_PROJECT} = \"team\" }}"))
        .start()
        .await;
    let rules = r#"
        "uri:reader" = [{ action = ["operate", "get", "info"], secret = ["*"] }]
        "uri:admin" = [{ action = ["operate", "get", "info", "put", "create-version", "activate", "delete"], secret = ["*"] }]
        "uri:team" = [{ action = ["operate"] }, { action = ["get", "info"], secret = ["*"], namespace = "team" }]"#;
    add_grants(&mut cluster, rules).await;
    let root = Vault::root(&cluster);
    root.put("app", json!({"a": "b"})).await;
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    mount_with_secret(&root, "team/", "secret").await;
    let in_default = json!({"permission": "read"});
    let in_team = json!({"permission": "read", "project_id": TEAM_PROJECT});

    create_key(&cluster, "uri:reader", &in_team).await.expect(403);
    create_key(&cluster, "uri:team", &in_default).await.expect(403);
    let writing = json!({"permission": "write", "project_id": TEAM_PROJECT});
    create_key(&cluster, "uri:team", &writing).await.expect(403);
    for principal in ["uri:team", "uri:admin"] {
        let key = create_key(&cluster, principal, &in_team).await.expect(200).json();
        assert_eq!(read_status(&cluster, &key, "fr-par").await, 200, "{principal}");
    }

    // Only an administrator's key can access a region that is mounted later.
    let of_reader = create_key(&cluster, "uri:reader", &in_default)
        .await
        .expect(200)
        .json();
    let of_admin = create_key(&cluster, "uri:admin", &in_default)
        .await
        .expect(200)
        .json();
    mount_with_secret(&root, "", "nl-ams").await;
    assert_eq!(read_status(&cluster, &of_reader, "fr-par").await, 200);
    assert_eq!(read_status(&cluster, &of_reader, "nl-ams").await, 403);
    assert_eq!(read_status(&cluster, &of_admin, "nl-ams").await, 200);
    create_key(&cluster, "uri:reader", &in_default).await.expect(403);
}
