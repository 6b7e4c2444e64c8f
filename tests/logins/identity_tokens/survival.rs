//! Tokens, keys and the issuer across nodes, a failover, a rotation of the keyring, and a restore.

use super::{Oidc, User, claims, key_id};
use conclave_testkit::{TestCluster, vault::Vault};
use futures::future::join_all;
use serde_json::json;
use std::fs;

#[tokio::test]
async fn all_nodes_share_the_issuer_and_keys_and_none_signs_without_a_quorum() {
    let cluster = TestCluster::builder().nodes(3).production();
    let mut cluster = cluster.setting("limits.request_timeout_ms", "2000").start().await;
    let created = cluster.succeed(&["--json", "vault", "root-token"]);
    let created: serde_json::Value = serde_json::from_str(&created).expect("JSON");
    let root = Vault::with_token(&cluster, &super::text(&created["token"]));
    let at = |node: usize| Oidc::new(&root.at(node), "");
    let leader = cluster.leader().await;
    at(leader).add_key_and_role("r").await;
    let user = at(leader).log_in().await;
    let user_at = |node: usize| User {
        client: root.at(node).with(user.client.token()),
        entity_id: user.entity_id.clone(),
        accessor: user.accessor.clone(),
    };
    let issuer = format!("{}/v1/identity/oidc", cluster.api(leader));
    let config = root.get("identity/oidc/config").await.expect(200).text();
    assert!(config.contains("depend on one node"), "{config}");

    let token = at(0).token(&user_at(0), "r").await;
    join_all((0..3).map(async |node| at(node).write("key/r/rotate", json!({})).await)).await;
    let published = at(0).published().await;
    assert_eq!(published.len(), 5, "each rotation adds one key");
    for node in 0..3 {
        assert_eq!(at(node).published().await, published);
        assert_eq!(
            at(node).public_document("openid-configuration").await["issuer"],
            issuer
        );
    }

    cluster.kill(leader).await;
    let survivor = cluster.wait_for_new_leader(leader).await;
    let later_token = at(survivor).token(&user_at(survivor), "r").await;
    assert_eq!(claims(&later_token)["iss"], issuer);
    assert_eq!(key_id(&later_token), published[3]);
    assert_eq!(at(survivor).fault(&token).await, "");

    cluster.kill(3 - leader - survivor).await;
    user_at(survivor)
        .client
        .get("identity/oidc/token/r")
        .await
        .expect(503);
}

#[tokio::test]
async fn a_restore_verifies_the_tokens_of_one_later_rotation_and_reuses_no_key_id() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let oidc = Oidc::new(&Vault::root(&cluster), "");
    oidc.add_key_and_role("r").await;
    let user = oidc.log_in().await;
    let mut tokens = vec![oidc.token(&user, "r").await];
    cluster.succeed(&["seal", "rotate", "--after-leak", "--wait"]);
    assert_eq!(key_id(&oidc.token(&user, "r").await), key_id(&tokens[0]));
    let backup = cluster.path().join("backup").to_string_lossy().into_owned();
    cluster.succeed(&["backup", &backup]);
    for _ in 0..2 {
        oidc.write("key/r/rotate", json!({})).await;
        tokens.push(oidc.token(&user, "r").await);
    }

    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.to_string_lossy().into_owned();
    cluster.succeed(&["restore", &backup, "--config", &config]);
    cluster.restart(0).await;
    let oidc = Oidc::new(&Vault::root(&cluster), "");
    let user = oidc.log_in_again().await;
    for _ in 0..3 {
        assert_eq!(
            [oidc.fault(&tokens[0]).await, oidc.fault(&tokens[1]).await],
            ["", ""]
        );
        assert!(!oidc.published().await.contains(&key_id(&tokens[2])));
        oidc.write("key/r/rotate", json!({})).await;
        assert_eq!(oidc.fault(&oidc.token(&user, "r").await).await, "");
    }
}
