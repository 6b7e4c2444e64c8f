//! Everything that commit 96c3294 stored opens in this build: segment log, state machine version 8 and a Shamir seal.
//! `tests/released/make-format-2` created the fixtures.

use crate::released::{fixture_directory, path, run, text, unpack};
use conclave_testkit::{Builder, TestCluster, setec::send, vault::Vault};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::fs;

pub(crate) const FORMAT_2: &str = "format-2";

pub(crate) fn file(name: &str) -> String {
    path(&fixture_directory(FORMAT_2).join(name))
}

fn credentials() -> Value {
    serde_json::from_slice(&fs::read(file("credentials.json")).expect("credentials")).expect("JSON")
}

fn string(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Nodes that are not running, with new certificates and ports and the fixture's shares.
pub(crate) async fn unstarted_nodes(builder: Builder) -> TestCluster {
    let cluster = builder.with_shamir_seal().start_only(&[]).start().await;
    fs::write(
        cluster.layout().unseal_keys(),
        credentials()["shares"].to_string(),
    )
    .expect("the shares are written");
    // A development node replaces the stored root token if its configuration has another one.
    fs::write(
        cluster.path().join("root-token"),
        string(&credentials()["root_token"]),
    )
    .expect("the token is written");
    cluster
}

#[tokio::test]
async fn data_directories_open_with_all_data_and_credentials() {
    let mut cluster = unstarted_nodes(TestCluster::builder()).await;
    for node in 0..3 {
        unpack(&cluster, FORMAT_2, node);
        cluster.spawn(node);
    }
    cluster.unseal().await;
    assert_has_data_and_lasting_credentials(&cluster).await;
    let killed_node = cluster.client_of(2).get("app/after-kill", None).await;
    assert_eq!(&killed_node.expect("the last write").value[..], b"without node-3");

    let credentials = credentials();
    let root = Vault::with_token(&cluster, string(&credentials["root_token"]));
    for token in credentials["tokens"].as_array().expect("tokens") {
        // The fixture ages, so these are valid or expired depending on the date.
        let left_s = token["expires_s"].as_i64().expect("a time") - Timestamp::now().as_second();
        if left_s.abs() > 600 {
            let holder = root.with(string(&token["token"]));
            holder
                .get("secret/data/app/vault")
                .await
                .expect(if left_s > 0 { 200 } else { 403 });
        }
    }

    let keys = fs::read_to_string(file("keys")).expect("keys");
    let (bundle, checkpoint) = (path(&cluster.path().join("bundle")), file("checkpoint"));
    run(
        &cluster,
        &["audit", "export", "-o", &bundle, "--previous", &checkpoint],
    )
    .await;
    run(
        &cluster,
        &[
            "audit",
            "verify",
            &bundle,
            "--key",
            &keys,
            "--previous",
            &checkpoint,
        ],
    )
    .await;
    assert_eq!(cluster.client().put("app/password", b"third").await, Ok(3));
    run(&cluster, &["seal", "rotate", "--wait"]).await;
    run(&cluster, &["cluster", "verify"]).await;
}

#[tokio::test]
async fn the_backup_is_restored_and_the_export_verifies() {
    let mut cluster = unstarted_nodes(TestCluster::builder().nodes(1)).await;
    let keys = fs::read_to_string(file("keys")).expect("keys");
    let verified = run(
        &cluster,
        &["--json", "audit", "verify", &file("audit-export"), "--key", &keys],
    )
    .await;
    assert!(text(&verified).contains("\"records\""), "{verified:?}");

    let key = keys.lines().next().expect("the log's key");
    let config = path(&cluster.node(0).config);
    run(&cluster, &["backup", "verify", &file("backup"), "--key", key]).await;
    run(
        &cluster,
        &["restore", &file("backup"), "--key", key, "--config", &config],
    )
    .await;
    cluster.spawn(0);
    cluster.unseal().await;
    assert_has_data_and_lasting_credentials(&cluster).await;
}

async fn assert_has_data_and_lasting_credentials(cluster: &TestCluster) {
    let credentials = credentials();
    let http = cluster.http(None);
    let api = cluster.api(0);

    let password = cluster.client().get("app/password", None).await.expect("a value");
    assert_eq!((&password.value[..], password.version), (&b"second"[..], 2));

    let root = Vault::with_token(cluster, string(&credentials["root_token"]));
    for (path, pointer, expected) in [
        ("team/kv/data/db", "/data/data/password", json!("in a namespace")),
        ("old/db", "/data/password", json!("unversioned")),
        (
            "secret/metadata/app/vault",
            "/data/custom_metadata/team",
            json!("a"),
        ),
        (
            "auth/token/roles/batch-jobs",
            "/data/allowed_policies",
            json!(["app"]),
        ),
    ] {
        assert_eq!(
            root.get(path).await.expect(200).json().pointer(pointer),
            Some(&expected),
            "{path}"
        );
    }
    let approle = json!({"role_id": "web-role-id", "secret_id": credentials["secret_id"]});
    let approle = root.post("auth/approle/login", approle).await.expect(200).json();
    assert_eq!(approle["auth"]["entity_id"], credentials["approle_entity"]);
    // The mount's max_lease_ttl of a year had no effect in that release, and gets none until the mount is tuned.
    assert_eq!(approle["auth"]["lease_duration"], 768 * 3600);
    // This user's only policy comes from a group.
    let user = root
        .post("auth/userpass/login/ada", json!({"password": "ada-password"}))
        .await;
    for login in [approle, user.expect(200).json()] {
        let holder = root.with(string(&login["auth"]["client_token"]));
        assert_eq!(
            holder.fields("app/vault").await.0,
            json!({"password": "from vault"})
        );
        holder.get("old/db").await.expect(403);
    }

    let scaleway = &credentials["scaleway"];
    let url = format!(
        "{api}/secret-manager/v1beta1/regions/{}/versions/1/access",
        string(&scaleway["secret"])
    );
    let version = send(http.get(url).header("X-Auth-Token", string(&scaleway["key"]))).await;
    assert_eq!(version.expect(200).json()["data"], "ZnJvbSBzY2FsZXdheQ==");

    let url = format!("{api}/api/secrets/value?uri=openbao%2Bkv2://secret/app/crud%23token");
    assert_eq!(send(http.get(url)).await.expect(200).json()["value"], "from crud");

    let client = &credentials["oauth_client"];
    let form = format!(
        "client_id={}&client_secret={}",
        string(&client["id"]),
        string(&client["secret"])
    );
    let request = http.post(format!("{api}/api/v2/oauth/token")).body(form);
    let token = send(request.header("Content-Type", "application/x-www-form-urlencoded"))
        .await
        .expect(200)
        .json();
    let request = http.get(format!("{api}/api/v2/tailnet/-/devices"));
    let devices = send(request.bearer_auth(string(&token["access_token"])))
        .await
        .expect(200)
        .json();
    assert_eq!(devices["devices"][0]["hostname"], "build-1");
    assert_eq!(devices["devices"][0]["tags"], json!(["tag:ci"]));
}
