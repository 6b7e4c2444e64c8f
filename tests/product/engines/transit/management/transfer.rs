//! Export, backup, restore and import of keys, and their certificates.

use super::{PLAINTEXT, assert_decrypts, audit_details, encrypt, numbers};
use crate::engines::transit::{assert_rejected, call, read, start, text};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, vault::Vault};
use rcgen::{CertificateParams, CertificateSigningRequestParams, Issuer, KeyPair};
use serde_json::{Value, json};
use std::time::Duration;

async fn write(root: &Vault, path: &str, body: Value) {
    root.post(&format!("transit/{path}"), body).await.expect(204);
}

#[tokio::test]
async fn a_key_leaves_only_as_its_settings_allow() {
    let (cluster, root) = start(&[("a", json!({})), ("signer", json!({"type": "ecdsa-p256"}))]).await;
    let ciphertext = encrypt(&root, "a").await;
    call(&root, "keys/a/rotate", json!({})).await;
    let public_key = read(&root, "export/public-key/signer").await;
    assert!(text(&public_key["keys"]["1"]).starts_with("-----BEGIN PUBLIC KEY-----"));
    for path in [
        "export/encryption-key/a",
        "export/hmac-key/a/1",
        "backup/a",
        "byok-export/signer/a",
    ] {
        root.get(&format!("transit/{path}")).await.expect(400);
    }
    assert!(!audit_details(&cluster, "a", "get", "denied").await.is_empty());

    call(
        &root,
        "keys/a/config",
        json!({"exportable": true, "min_decryption_version": 2}),
    )
    .await;
    for path in [
        "backup/a",
        "export/encryption-key/a/1",
        "export/encryption-key/a/3",
        "export/signing-key/a",
    ] {
        root.get(&format!("transit/{path}")).await.expect(400);
    }
    assert!(audit_details(&cluster, "a", "get", "done").await.is_empty());
    for suffix in ["", "/latest", "/v2"] {
        assert_eq!(
            numbers(&read(&root, &format!("export/encryption-key/a{suffix}")).await),
            ["2"]
        );
    }
    assert_eq!(
        audit_details(&cluster, "a", "get", "done").await,
        ["key exported: encryption-key"; 3]
    );

    let change = json!({"exportable": false, "allow_plaintext_backup": true, "log_every_use": true});
    assert_eq!(call(&root, "keys/a/config", change).await["exportable"], true);
    let backup = read(&root, "backup/a").await["backup"].take();
    assert_eq!(read(&root, "keys/a").await["backup_info"]["version"], 2);
    for path in ["restore", "restore/signer"] {
        assert_rejected(&root, path, json!({"backup": backup}), "already exists").await;
        let response = root
            .post(
                &format!("transit/{path}"),
                json!({"backup": backup, "force": true}),
            )
            .await;
        assert!(response.status < 300, "{}", response.text());
    }
    assert_eq!(read(&root, "keys/a").await["log_every_use"], true);
    assert_eq!(
        read(&root, "deleted-keys?list=true").await["keys"],
        json!(["a", "signer"])
    );
    write(&root, "restore/copy", json!({"backup": backup, "name": "other"})).await;
    let copy = call(&root, "keys/copy/config", json!({"min_decryption_version": 1})).await;
    assert_eq!(copy["restore_info"]["version"], 2);
    assert_decrypts(&root, "copy", &ciphertext).await;
    assert_rejected(
        &root,
        "restore/bad",
        json!({"backup": "YQ=="}),
        "cannot be restored",
    )
    .await;
    assert_eq!(
        read(&root, "keys?list=true").await["keys"],
        json!(["a", "copy", "signer"])
    );
}

#[tokio::test]
async fn a_backup_that_is_too_large_to_restore_names_the_limit() {
    const VERSIONS: usize = 300;
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("limits.value_bytes", "65536");
    let cluster = builder.setting("limits.body_bytes", "131072").start().await;
    let root = Vault::root(&cluster);
    root.post("sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    call(
        &root,
        "keys/a",
        json!({"exportable": true, "allow_plaintext_backup": true}),
    )
    .await;
    let small = root.get("transit/backup/a").await.expect(200).json();
    assert!(small["warnings"].is_null(), "{}", small["warnings"]);

    // This backup has each version once. The next has each twice, because none is retired.
    let json = STANDARD.decode(text(&small["data"]["backup"])).unwrap();
    let mut backup: Value = serde_json::from_slice(&json).unwrap();
    backup["archived_keys"]["keys"] = vec![backup["policy"]["keys"]["1"].clone(); VERSIONS + 1].into();
    backup["policy"]["latest_version"] = VERSIONS.into();
    write(
        &root,
        "restore/many",
        json!({"backup": STANDARD.encode(backup.to_string())}),
    )
    .await;
    let large = root.get("transit/backup/many").await.expect(200).json();
    assert!(text(&large["warnings"][0]).contains("limits.body_bytes"));
    for (path, advice) in [
        ("restore", "trim"),
        ("restore/b", "trim"),
        ("encrypt/a", "data key"),
    ] {
        let response = root.post(&format!("transit/{path}"), large["data"].clone()).await;
        let error = response.expect(413).json()["errors"][0].take();
        assert!(
            text(&error).contains("limits.body_bytes") && text(&error).contains(advice),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_wrapped_key_is_imported() {
    let signer = json!({"type": "ecdsa-p256", "exportable": true});
    let (cluster, root) = start(&[
        ("a", json!({"exportable": true, "derived": true})),
        ("signer", signer),
    ])
    .await;
    assert_rejected(
        &root,
        "keys/early/import",
        json!({"ciphertext": "YQ=="}),
        "wrapping_key",
    )
    .await;
    // A busy host can need minutes for a 4096-bit RSA key.
    eventually(
        "short attempts create the wrapping key",
        TIMEOUT * 3,
        async || {
            let request = root.request("GET", "transit/wrapping_key");
            let attempt = request.timeout(Duration::from_millis(250)).send().await;
            let is_created = !audit_details(&cluster, "import", "put", "done").await.is_empty();
            is_created.then_some(()).ok_or(format!("{attempt:?}"))
        },
    )
    .await;
    let wrapping_key = read(&root, "wrapping_key").await;
    assert_eq!(read(&root, "wrapping_key").await, wrapping_key);
    write(
        &root,
        "keys/to/import",
        json!({"type": "rsa-4096", "public_key": wrapping_key["public_key"]}),
    )
    .await;
    assert_rejected(&root, "keys/to/rotate", json!({}), "does not allow rotation").await;
    assert_rejected(
        &root,
        "keys/to/config",
        json!({"auto_rotate_period": "1h"}),
        "allow_rotation",
    )
    .await;

    let wrapped = read(&root, "byok-export/to/a?hash=SHA512").await["keys"]["1"].take();
    assert_rejected(
        &root,
        "keys/b/import",
        json!({"ciphertext": wrapped}),
        "could not be unwrapped",
    )
    .await;
    let import = json!({
        "ciphertext": wrapped, "hash_function": "SHA512", "derived": true, "allow_rotation": true, "exportable": true,
        "allow_plaintext_backup": true, "auto_rotate_period": "2h", "log_every_use": true,
    });
    write(&root, "keys/b/import", import.clone()).await;
    assert_rejected(&root, "keys/b/import", import, "existing key").await;
    let encrypted = call(
        &root,
        "encrypt/a",
        json!({"plaintext": PLAINTEXT, "context": "YQ=="}),
    )
    .await;
    let input = json!({"ciphertext": encrypted["ciphertext"], "context": "YQ=="});
    assert_eq!(call(&root, "decrypt/b", input).await["plaintext"], PLAINTEXT);
    let wrapped = read(&root, "byok-export/to/a/1?hash=SHA1").await["keys"]["1"].take();
    let new_version = json!({"ciphertext": wrapped, "hash_function": "SHA1"});
    assert_rejected(
        &root,
        "keys/a/import_version",
        new_version.clone(),
        "imported key",
    )
    .await;
    write(&root, "keys/b/import_version", new_version.clone()).await;
    let key = call(&root, "keys/b/rotate", json!({})).await;
    assert_eq!(key["imported_key"], false);
    assert_rejected(&root, "keys/b/import_version", new_version, "imported key").await;
    let usage = read(&root, "keys/b/usage").await;
    let states = [0, 1].map(|position| text(&usage["versions"][position]["state"]));
    assert_eq!(states, ["unused", "unknown"], "{usage}");
    assert_eq!(numbers(&key), ["1", "2", "3"]);
    assert_eq!(
        json!([key["auto_rotate_period"], key["log_every_use"]]),
        json!([7200, true])
    );
    read(&root, "backup/b").await;

    // Two versions have only their public keys, and then the first gets its private key.
    let key = call(&root, "keys/signer/rotate", json!({})).await;
    let public_key = |version: &str| key["keys"][version]["public_key"].clone();
    write(
        &root,
        "keys/c/import",
        json!({"type": "ecdsa-p256", "public_key": public_key("1")}),
    )
    .await;
    write(
        &root,
        "keys/c/import_version",
        json!({"public_key": public_key("2")}),
    )
    .await;
    let input = json!({"input": PLAINTEXT, "key_version": 1});
    assert_rejected(&root, "sign/c", input.clone(), "only a public key").await;
    let wrapped = read(&root, "byok-export/to/signer/1").await["keys"]["1"].take();
    assert_rejected(
        &root,
        "keys/c/import_version",
        json!({"ciphertext": wrapped, "version": 2}),
        "does not match",
    )
    .await;
    write(
        &root,
        "keys/c/import_version",
        json!({"ciphertext": wrapped, "version": 1}),
    )
    .await;
    root.get("transit/deleted-keys/c").await.expect(404);
    let signature = call(&root, "sign/c", input).await["signature"].take();
    let verified = call(
        &root,
        "verify/signer",
        json!({"input": PLAINTEXT, "signature": signature}),
    )
    .await;
    assert_eq!(verified["valid"], true);
    assert_eq!(
        read(&root, "keys/c").await["keys"]["2"]["public_key"],
        public_key("2")
    );
    assert_eq!(
        read(&root, "keys?list=true").await["keys"],
        json!(["a", "b", "c", "signer", "to"])
    );
}

#[tokio::test]
async fn a_version_gets_a_certificate() {
    let (_cluster, root) = start(&[("a", json!({"type": "ecdsa-p256"})), ("aes", json!({}))]).await;
    call(&root, "keys/a/rotate", json!({})).await;
    let issuer_key = KeyPair::generate().unwrap();
    let template = CertificateParams::new(["app.example".to_owned()]).unwrap();
    let template_pem = template.serialize_request(&issuer_key).unwrap().pem().unwrap();
    let response = call(&root, "keys/a/csr", json!({"csr": template_pem, "version": 1})).await;
    let request = CertificateSigningRequestParams::from_pem(text(&response["csr"])).unwrap();
    assert_eq!(request.params.subject_alt_names, template.subject_alt_names);
    assert_rejected(&root, "keys/aes/csr", json!({}), "does not support signing").await;

    let issuer = Issuer::new(CertificateParams::default(), issuer_key);
    let pem = request.signed_by(&issuer).unwrap().pem();
    assert_rejected(
        &root,
        "keys/a/set-certificate",
        json!({"certificate_chain": pem}),
        "does not match",
    )
    .await;
    call(
        &root,
        "keys/a/set-certificate",
        json!({"certificate_chain": pem, "version": 1}),
    )
    .await;
    assert_eq!(
        read(&root, "keys/a").await["keys"]["1"]["certificate_chain"],
        pem.trim()
    );
    assert_eq!(
        read(&root, "export/certificate-chain/a/1").await["keys"]["1"],
        pem.trim()
    );
    root.get("transit/export/certificate-chain/a/2").await.expect(400);
}
