//! The GitHub token that is stored for renewals ends with the login's token. LDAP stores a password in the same way.
//!
//! No route shows it, but a restore counts the leases that are valid in a backup.

use super::{Fixture, TOKEN};
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use serde_json::{Value, json};
use std::fs;

/// For each way in which a token ends. It exceeds the number of leases that a node adds for itself during the test.
const LOGINS: u64 = 4;

#[tokio::test]
async fn the_stored_token_ends_with_a_revocation_an_orphaning_or_the_expiry() {
    let mut fixture = Fixture::start(1).await;
    let mut logins = Vec::new();
    for _ in 0..LOGINS {
        let client = async || fixture.session(TOKEN).await.1;
        logins.push([client().await, client().await, client().await]);
    }
    let before = back_up(&fixture.cluster, "before");
    for [revoked, orphaning, expiring] in &logins {
        for (path, client) in [
            ("auth/token/revoke", revoked),
            ("auth/token/revoke-orphan", orphaning),
        ] {
            fixture.write(path, json!({"token": client.token()})).await;
        }
        let renewal = expiring.post("auth/token/renew-self", json!({"increment": 1}));
        renewal.await.expect(200);
    }
    for [_, _, expiring] in &logins {
        eventually("the token expires", TIMEOUT, async || {
            let status = expiring.get("auth/token/lookup-self").await.status;
            (status == 403).then_some(()).ok_or(status.to_string())
        })
        .await;
    }
    let after = back_up(&fixture.cluster, "after");

    fixture.cluster.kill(0).await;
    let [before, after] = [before, after].map(|backup| valid_leases(&fixture.cluster, &backup));
    // Each login had two leases. If one way left the stored token, the difference would be smaller by `LOGINS`.
    assert!(before - after > 2 * 3 * LOGINS - LOGINS, "{before}, then {after}");
}

fn back_up(cluster: &TestCluster, name: &str) -> String {
    let path = cluster.path().join(name).to_string_lossy().into_owned();
    cluster.succeed(&["backup", &path]);
    path
}

fn valid_leases(cluster: &TestCluster, backup: &str) -> u64 {
    let node = cluster.node(0);
    fs::remove_dir_all(&node.data_dir).expect("the disk is wiped");
    let config = node.config.to_string_lossy();
    let output = cluster.succeed(&[
        "--json",
        "restore",
        backup,
        "--config",
        &config,
        "--keep-credentials",
    ]);
    let report: Value = serde_json::from_str(&output).expect("JSON");
    report["living_leases"].as_u64().expect("a number")
}
