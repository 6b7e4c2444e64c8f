//! The tests that start third-party programs.

use super::moto::{Moto, write_private};
use crate::{
    apis::vault_reference::server::RealServer,
    replication::standby::{wait_for_metric, wait_until_ready},
    services::seal_slots::{file, wait_until_sealed},
};
use conclave_proto::seal_slots::{SealSlots, SlotState};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    load::Load,
    node_files::{configure, section},
    prerequisites::install,
    programs::assert_succeeded,
    repository,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{fs, net::TcpListener, path::Path, process::Command};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_migrates_from_a_file_to_transit_to_kms_and_shares_outlive_the_kms_key() {
    let (Some(moto_server), Some(_)) = (install("moto").await, install("vault-server").await) else {
        return;
    };
    let mut cluster = TestCluster::builder().start().await;
    let (vault, mut moto) = tokio::join!(
        RealServer::start(),
        Moto::start(&moto_server, cluster.path(), cluster.http(None))
    );
    enable_transit(&vault).await;
    let (token_file, shares, backup) = (
        file(&cluster, "token"),
        file(&cluster, "shares"),
        file(&cluster, "backup"),
    );
    create_token(&vault, &token_file, json!({"period": "1h"})).await;
    let load = Load::start(&cluster, 1);
    load.wait_for_more(20).await;

    let transit = json!({"address": vault.address, "key": "seal", "token_file": token_file});
    set_slot(&mut cluster, "transit", "vault", &transit);
    wait_for_slot(&cluster, "vault", SlotState::NotAdded).await;
    cluster.succeed(&["seal", "add", "vault"]);
    cluster.succeed(&["seal", "test"]);
    cluster.succeed(&["seal", "remove", "file", "--yes"]);
    load.wait_for_more(20).await;

    for node in 0..cluster.len() {
        configure(&cluster, node, |config| {
            section(config, "seal").remove("key_file");
            let aws = json!({"credentials": "file", "credentials_file": moto.credentials_file});
            config.insert("aws".to_owned(), toml::Value::try_from(aws).expect("TOML"));
        });
    }
    fs::remove_file(cluster.layout().seal_key()).expect("the key file is deleted");
    let kms = json!({"key": moto.key_arn, "endpoint": moto.endpoint});
    set_slot(&mut cluster, "awskms", "kms", &kms);
    wait_for_slot(&cluster, "kms", SlotState::NotAdded).await;
    moto.write_credentials(Some("wrong"));
    assert_fails(&cluster, &["seal", "add", "kms"], "SignatureDoesNotMatch");
    moto.write_credentials(None);
    cluster.succeed(&["seal", "add", "kms"]);
    cluster.succeed(&[
        "seal",
        "add",
        "shares",
        "--key-shares",
        "3",
        "--key-threshold",
        "2",
        "-o",
        &shares,
    ]);
    cluster.succeed(&["seal", "test"]);
    cluster.succeed(&["seal", "remove", "vault", "--yes", "--unseal-keys", &shares]);
    drop(vault);
    load.wait_for_more(20).await;
    let ledger = load.stop().await;
    assert_eq!(ledger.failed, Vec::<String>::new());

    // Only KMS can have unsealed this node.
    cluster.kill(2).await;
    cluster.restart(2).await;
    cluster.succeed(&["backup", "-o", &backup]);

    moto.delete_key().await;
    let error = wait_for_slot(&cluster, "kms", SlotState::Failed).await;
    assert!(error.contains("NotFoundException"), "{error}");
    wait_for_metric(
        &cluster,
        0,
        r#"conclave_seal_slot_usable{slot="kms"}"#,
        |usable| usable == 0.0,
    )
    .await;
    cluster.kill(2).await;
    cluster.spawn(2);
    wait_until_sealed(&cluster, 2, "NotFoundException").await;
    cluster
        .client_of(0)
        .put("app/key", b"value")
        .await
        .expect("running nodes keep serving");
    cluster.succeed(&["seal", "unseal", "--file", &shares]);
    wait_until_ready(&cluster, 2).await;

    for node in 0..cluster.len() {
        cluster.kill(node).await;
    }
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.display().to_string();
    cluster.succeed(&["restore", &backup, "--config", &config, "--unseal-keys", &shares]);
    cluster.spawn(0);
    wait_until_sealed(&cluster, 0, "NotFoundException").await;
    cluster.succeed(&[
        "seal",
        "unseal",
        "--file",
        &shares,
        "--addresses",
        &cluster.api(0),
    ]);
    wait_until_ready(&cluster, 0).await;
    ledger.assert_nothing_lost(&cluster.client_of(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_transit_token_is_reported_and_every_auth_method_unseals() {
    if install("vault-server").await.is_none() {
        return;
    }
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    // Vault gets a second listener, with the node's API certificate.
    let tls_address = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    let tls_address = tls_address.expect("a free port");
    let [certificate, key] = ["node-1/api.pem", "node-1/api.key"].map(|name| file(&cluster, name));
    let listener = format!(
        "listener \"tcp\" {{\naddress = \"{tls_address}\"\ntls_cert_file = {certificate:?}\ntls_key_file = {key:?}\n}}"
    );
    let vault_config = file(&cluster, "vault.hcl");
    fs::write(&vault_config, listener).expect("the file is written");
    let vault = RealServer::start_with(&[&format!("-config={vault_config}")]).await;
    enable_transit(&vault).await;
    let transit = |mut settings: Value| {
        settings["address"] = json!(format!("https://{tls_address}"));
        settings["authority"] = json!(Path::new(&vault_config).with_file_name("ca.pem"));
        settings["key"] = json!("seal");
        settings
    };

    let token_file = file(&cluster, "token");
    let token = create_token(&vault, &token_file, json!({"period": "1h"})).await;
    set_slot(
        &mut cluster,
        "transit",
        "vault",
        &transit(json!({"token_file": token_file})),
    );
    use_only_slot(&mut cluster, "vault").await;
    let token = vault
        .call("POST", "auth/token/lookup", json!({ "token": token }))
        .await;
    assert!(
        token["data"]["last_renewal_time"].is_u64(),
        "it was not renewed: {token}"
    );
    // An old version of a rotated key still decrypts.
    vault.call("POST", "transit/keys/seal/rotate", Value::Null).await;
    cluster.succeed(&["seal", "test"]);

    create_token(&vault, &token_file, json!({"explicit_max_ttl": "1s"})).await;
    let error = wait_for_slot(&cluster, "vault", SlotState::Failed).await;
    assert!(
        error.contains("returned 403") && error.contains("has expired"),
        "{error}"
    );
    wait_for_metric(
        &cluster,
        0,
        r#"conclave_seal_slot_usable{slot="vault"}"#,
        |usable| usable == 0.0,
    )
    .await;
    cluster
        .client()
        .put("app/key", b"value")
        .await
        .expect("the running node keeps serving");
    cluster.kill(0).await;
    cluster.spawn(0);
    wait_until_sealed(&cluster, 0, "has expired").await;
    // The node retries without a reload.
    create_token(&vault, &token_file, json!({"period": "1h"})).await;
    wait_until_ready(&cluster, 0).await;

    let (secret_id_file, identity) = (file(&cluster, "secret-id"), cluster.administrator());
    write_private(Path::new(&secret_id_file), "the-secret-id\n");
    let client_ca = fs::read_to_string(cluster.layout().client_authority().0).expect("the client CA");
    for (path, body) in [
        ("sys/auth/approle", json!({"type": "approle"})),
        (
            "auth/approle/role/nodes",
            json!({"role_id": "the-role-id", "token_policies": "seal"}),
        ),
        (
            "auth/approle/role/nodes/custom-secret-id",
            json!({"secret_id": "the-secret-id"}),
        ),
        ("sys/auth/nodes", json!({"type": "cert"})),
        (
            "auth/nodes/certs/nodes",
            json!({"certificate": client_ca, "token_policies": "seal"}),
        ),
    ] {
        vault.call("POST", path, body).await;
    }
    for settings in [
        json!({"auth": "approle", "role": "the-role-id", "secret_id_file": secret_id_file}),
        json!({"auth": "cert", "auth_mount": "nodes", "certificate": identity.certificate, "private_key": identity.key}),
    ] {
        set_slot(&mut cluster, "transit", "vault", &transit(settings));
        cluster.kill(0).await;
        cluster.restart(0).await;
    }
    let log = fs::read_to_string(&cluster.node(0).log).expect("the log");
    assert!(!log.contains("hvs.") && !log.contains("the-secret-id"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pkcs11_example_unseals_with_softhsm() {
    let Some(module) = install("softhsm").await else {
        return;
    };
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let [settings, tokens, pin] = ["softhsm2.conf", "tokens", "pin"].map(|name| file(&cluster, name));
    fs::create_dir(&tokens).expect("a directory");
    fs::write(&settings, format!("directories.tokendir = {tokens}\n")).expect("the file is written");
    for command in [
        "softhsm2-util --init-token --free --label conclave --pin 1234 --so-pin 5678".to_owned(),
        format!(
            "pkcs11-tool --module {module} --token-label conclave --pin 1234 --keygen --key-type AES:32 --id 01 \
             --sensitive --private"
        ),
    ] {
        let output = Command::new("sh")
            .args(["-c", &command])
            .env("SOFTHSM2_CONF", &settings)
            .output();
        assert_succeeded(&command, &output.expect("it runs"));
    }
    write_private(Path::new(&pin), "1234\n");
    let slot = json!({
        "program": repository().join("deployment/seal-pkcs11"),
        "args": [module, "conclave", "01", pin],
        "environment": {"SOFTHSM2_CONF": settings, "TMPDIR": cluster.path()},
    });
    set_slot(&mut cluster, "command", "hsm", &slot);
    use_only_slot(&mut cluster, "hsm").await;

    write_private(Path::new(&pin), "4321\n");
    let error = wait_for_slot(&cluster, "hsm", SlotState::Failed).await;
    assert!(error.contains("CKR_PIN_INCORRECT"), "{error}");
    // The token would lock if the node kept trying this PIN.
    let error = wait_for_slot(&cluster, "hsm", SlotState::Failed).await;
    assert!(error.contains("rejected this PIN earlier"), "{error}");
    write_private(Path::new(&pin), "1234\n");
    wait_for_slot(&cluster, "hsm", SlotState::Usable).await;
}

/// Creates the key `seal`, and the policy `seal` that docs/seal-providers.md shows.
async fn enable_transit(vault: &RealServer) {
    let policy = r#"path "transit/encrypt/seal" { capabilities = ["update"] }
                    path "transit/decrypt/seal" { capabilities = ["update"] }"#;
    vault
        .call("POST", "sys/mounts/transit", json!({"type": "transit"}))
        .await;
    vault.call("POST", "transit/keys/seal", json!({})).await;
    vault
        .call("PUT", "sys/policies/acl/seal", json!({ "policy": policy }))
        .await;
}

/// Creates a token with that policy, writes it to a file and returns it.
async fn create_token(vault: &RealServer, path: &str, mut parameters: Value) -> String {
    parameters["policies"] = json!(["seal"]);
    let created = vault.call("POST", "auth/token/create", parameters).await;
    let token = created["auth"]["client_token"].as_str().expect("a token");
    write_private(Path::new(path), token);
    token.to_owned()
}

/// Sets the table `[seal.KIND.NAME]` on every node, and reloads the nodes.
pub(crate) fn set_slot(cluster: &mut TestCluster, kind: &str, name: &str, settings: &Value) {
    for node in 0..cluster.len() {
        configure(cluster, node, |config| {
            let settings = toml::Value::try_from(settings).expect("TOML");
            section(section(config, "seal"), kind).insert(name.to_owned(), settings);
        });
        cluster.signal(node, Signal::HUP);
    }
}

/// Replaces the key file of a one-node cluster with a configured slot, and checks that the node unseals after a restart.
pub(crate) async fn use_only_slot(cluster: &mut TestCluster, name: &str) {
    cluster
        .client()
        .put("app/before", b"value")
        .await
        .expect("it is written");
    wait_for_slot(cluster, name, SlotState::NotAdded).await;
    cluster.succeed(&["seal", "add", name]);
    cluster.succeed(&["seal", "remove", "file", "--yes"]);
    cluster.kill(0).await;
    configure(cluster, 0, |config| {
        drop(section(config, "seal").remove("key_file"))
    });
    cluster.restart(0).await;
    let value = cluster
        .client()
        .get("app/before", None)
        .await
        .expect("it is decrypted")
        .value;
    assert_eq!(*value, b"value");
}

/// Runs `seal test` until every member has a slot in this state. Returns the first member's error.
async fn wait_for_slot(cluster: &TestCluster, name: &str, state: SlotState) -> String {
    eventually(&format!("the slot {name} is {state:?}"), TIMEOUT, async || {
        let output = cluster.run(&["seal", "test", "--json"]);
        let tested: SealSlots = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        let checks = tested.members.iter().flat_map(|member| &member.checks);
        let matching: Vec<_> = checks
            .filter(|check| check.slot == name && check.state == state)
            .collect();
        match matching.len() == cluster.len() {
            true => Ok(matching[0].error.clone().unwrap_or_default()),
            false => Err(format!("{tested:?}")),
        }
    })
    .await
}

fn assert_fails(cluster: &TestCluster, arguments: &[&str], message: &str) {
    let output = cluster.run(arguments);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains(message),
        "{arguments:?}: {output:?}"
    );
}
