//! How many accounts a mount stores, and what a restore keeps.

use super::{
    AcmeServer,
    client::{AcmeClient, assert_problem, new_key},
    one_node,
};
use crate::engines::pki::{assert_rejected, call};
use serde_json::json;
use std::fs;

#[tokio::test]
async fn a_mount_has_a_limit_of_accounts_and_of_unused_binding_keys() {
    let server = AcmeServer::start(one_node().setting("acme.accounts_per_mount", "2")).await;
    let new_binding = async || call(&server.root, "acme/new-eab", json!({})).await;
    let [mut first, mut second, mut third] = [(); 3].map(|()| AcmeClient::new(&server.cluster, "pki/acme"));
    for client in [&mut first, &mut second] {
        client.register_bound(&new_binding().await).await.expect(201);
    }
    for response in [
        third.register_bound(&new_binding().await).await,
        third.register(json!({})).await,
    ] {
        assert_problem(&response, 429, "rateLimited");
        assert!(
            response.text().contains("accounts_per_mount"),
            "{}",
            response.text()
        );
    }
    first.register(json!({})).await.expect(200);
    first.order(&["a.test"]).await;

    // The rejected account has not spent its key.
    new_binding().await;
    assert_rejected(&server.root, "acme/new-eab", json!({}), "2 unused binding keys").await;
}

#[tokio::test]
async fn accounts_and_orders_continue_after_a_restore() {
    let mut server = AcmeServer::start(one_node()).await;
    let client = server.account("pki/acme").await;
    let certificate = server.obtain(&client, "old.test", &new_key()).await;
    let ready = server.ready_order(&client, &["ready.test"]).await;
    let pending = client.order(&["pending.test"]).await;
    let binding = call(&server.root, "acme/new-eab", json!({})).await;
    let backup = server.cluster.path().join("backup").display().to_string();
    server.cluster.succeed(&["backup", &backup]);
    let mut later_client = server.account("pki/acme").await;
    let later_order = client.order(&["later.test"]).await;

    let cluster = &mut server.cluster;
    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.display().to_string();
    cluster.succeed(&["restore", &backup, "--config", &config]);
    cluster.restart(0).await;

    client.certificates(&ready, &["ready.test"], &new_key()).await;
    let (url, key_authorization) = client.challenge(&pending, 0, "dns-01").await;
    server.dns.publish("pending.test", &key_authorization);
    assert_eq!(client.validate(&url).await["status"], "valid");
    client.certificates(&pending, &["pending.test"], &new_key()).await;
    client.revoke(&certificate).await.expect(200);

    assert_problem(
        &client.post(&later_order.url, json!(null)).await,
        404,
        "malformed",
    );
    assert_problem(
        &later_client.try_order(&["a.test"]).await,
        400,
        "accountDoesNotExist",
    );
    assert_problem(&later_client.register_bound(&binding).await, 403, "unauthorized");
    later_client.register(json!({})).await.expect(201);

    let cluster = &mut server.cluster;
    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let report = cluster.succeed(&["restore", &backup, "--config", &config, "--revoke-credentials"]);
    assert!(report.contains("ACME accounts"), "{report}");
    cluster.restart(0).await;
    assert_problem(&client.try_order(&["a.test"]).await, 400, "accountDoesNotExist");
}
