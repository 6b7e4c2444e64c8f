//! A CA's key is not used unless a quorum has logged the use.

use super::{issue, mount_with_ca};
use conclave_testkit::{TestCluster, vault::Vault};
use futures::future::join_all;
use serde_json::json;

#[tokio::test]
async fn no_certificate_is_issued_without_a_quorum() {
    let mut cluster = TestCluster::builder()
        .nodes(3)
        .setting("limits.request_timeout_ms", "2000")
        .start()
        .await;
    let root = Vault::root(&cluster).at(0);
    // Without a certificate to store, the audit entry is the only write that needs a quorum.
    mount_with_ca(&root, "pki", json!({"no_store": true})).await;
    mount_with_ca(&root, "ssh", json!({})).await;
    let engines = ["pki", "ssh"];
    // This also fills the node's caches.
    for engine in engines {
        issue(&root, engine).await.expect(200);
    }

    for node in [1, 2] {
        cluster.kill(node).await;
    }
    for response in join_all(engines.map(|engine| issue(&root, engine))).await {
        let body = response.expect(503).json();
        assert!(body["errors"][0].is_string() && body["data"].is_null(), "{body}");
    }
}
