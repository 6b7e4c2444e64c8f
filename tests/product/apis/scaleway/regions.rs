//! A region's first secret creates its mount.

use conclave_testkit::{
    TestCluster,
    setec::{Setec, send},
    vault::Vault,
};
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn a_rejected_request_creates_no_mount() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (root, http) = (Vault::root(&cluster), Setec::administrator(&cluster));
    let request = http.bare_request(Method::POST, "/conclave/v1/keys/create-scaleway");
    let key = send(request.body(json!({"permission": "write", "path": "/app"}).to_string())).await;
    let key = key.expect(200).json();
    let secret_key = key["secret_key"].as_str().expect("a key");

    for (mut secret, status) in [
        (json!({"path": "/other", "name": "x"}), 403),
        (json!({"path": "/app"}), 400),
        (json!({"path": "/app", "name": "x"}), 200),
    ] {
        secret["project_id"] = key["project_id"].clone();
        let request = http.bare_request(Method::POST, "/secret-manager/v1beta1/regions/pl-waw/secrets");
        let request = request.header("X-Auth-Token", secret_key);
        send(request.body(secret.to_string())).await.expect(status);
        let mounts = root.get("sys/mounts").await.expect(200).json();
        assert_eq!(mounts["data"]["pl-waw/"].is_object(), status == 200, "{secret}");
    }
    root.get("pl-waw/metadata/app/x").await.expect(200);
}
