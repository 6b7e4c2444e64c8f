//! SOPS, OpenTofu, Terraform's Vault provider, cosign and Vault's CLI.

use super::{Lab, assert_fails, documented_hcl, require, succeed};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::programs::interop;
use rcgen::KeyPair;
use serde_json::json;
use std::fs;

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn sops_decrypts_rotates_and_changes_keys() {
    const SECRETS: &str = "password: hunter2\n";
    let program = require("sops");
    let mut lab = Lab::start(&[
        ("transit/encrypt/sops", "update"),
        ("transit/decrypt/sops", "update"),
        ("transit/encrypt/next", "update"),
        ("transit/decrypt/next", "update"),
    ])
    .await;
    let sops = |lab: &Lab, arguments: &str| {
        let mut command = lab.command(&program, arguments);
        succeed(command.env("SOPS_DISABLE_VERSION_CHECK", "true"))
    };
    for key in ["sops", "next"] {
        lab.manage(key, json!({})).await;
    }
    let first_address = lab.address();
    lab.write("secrets.yaml", SECRETS);
    let encrypt = format!("encrypt --hc-vault-transit {first_address}/v1/transit/keys/sops secrets.yaml");
    let encrypted = sops(&lab, &encrypt);
    assert!(!encrypted.contains("hunter2"), "{encrypted}");

    lab.fail_over().await;
    lab.rotate("sops").await;
    lab.write("secrets.yaml", &encrypted.replace(&first_address, &lab.address()));
    assert_eq!(sops(&lab, "decrypt secrets.yaml"), SECRETS);
    sops(&lab, "rotate --in-place secrets.yaml");
    lab.retire_first_version("sops").await;
    assert_eq!(sops(&lab, "decrypt secrets.yaml"), SECRETS);

    let rule = json!({"hc_vault_transit_uri": format!("{}/v1/transit/keys/next", lab.address())});
    lab.write(".sops.yaml", &json!({"creation_rules": [rule]}).to_string());
    sops(&lab, "updatekeys --yes secrets.yaml");
    let updated = lab.read("secrets.yaml");
    assert!(
        updated.contains("key_name: next") && !updated.contains("key_name: sops"),
        "{updated}"
    );
    assert_eq!(sops(&lab, "decrypt secrets.yaml"), SECRETS);
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn opentofu_encrypts_its_state() {
    let program = require("opentofu").join("bin/tofu");
    let mut lab = Lab::start(&[
        ("transit/datakey/plaintext/state", "update"),
        ("transit/decrypt/state", "update"),
    ])
    .await;
    let tofu = |lab: &Lab, arguments: &str| {
        let mut command = lab.command(&program, arguments);
        for name in ["ADDR", "CACERT", "TOKEN"] {
            command.env_remove(format!("VAULT_{name}"));
        }
        command
            .env("BAO_ADDR", lab.address())
            .env("BAO_CACERT", lab.cluster.layout().ca_certificate())
            .env("BAO_TOKEN", &lab.token);
        succeed(&mut command)
    };
    let apply = |lab: &Lab, password: &str| {
        lab.write(
            "main.tf",
            &format!("output \"password\" {{ value = {password:?} }}"),
        );
        tofu(lab, "apply -auto-approve -no-color");
        let state = lab.read("terraform.tfstate");
        assert!(
            state.contains("encrypted_data") && !state.contains(password),
            "{state}"
        );
    };
    lab.manage("state", json!({})).await;
    // Without a provider, OpenTofu needs neither `init` nor a registry.
    lab.write("encryption.tf", &documented_hcl("OpenTofu state encryption"));
    apply(&lab, "first password");

    lab.fail_over().await;
    lab.rotate("state").await;
    assert_eq!(tofu(&lab, "output -raw password"), "first password");
    apply(&lab, "second password");
    lab.retire_first_version("state").await;
    assert_eq!(tofu(&lab, "output -raw password"), "second password");
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn the_vault_provider_applies_without_drift_destroys_and_recreates() {
    let installation = require("opentofu");
    let mut lab = Lab::start(&[
        ("auth/token/create", "update"),
        ("transit/keys/*", "read update delete"),
        ("transit/cache-config", "read update"),
        ("sys/plugins/reload/backend", "update"),
        ("transit/encrypt/orders", "update"),
        ("transit/decrypt/orders", "update"),
    ])
    .await;
    let tofu = |lab: &Lab, arguments: &str| lab.run(&installation.join("bin/tofu"), arguments);
    let apply = |lab: &Lab, variables: &str| {
        tofu(lab, &format!("apply -auto-approve -no-color {variables}"));
        tofu(lab, &format!("plan -detailed-exitcode -no-color {variables}"));
        assert_eq!(tofu(lab, "output -raw plaintext"), "a card number");
        tofu(lab, "output -raw ciphertext")
    };
    fs::copy(interop("vault-opentofu/transit.tf"), lab.path("main.tf")).expect("the file is copied");
    // With this option OpenTofu contacts no registry.
    tofu(
        &lab,
        &format!("init -plugin-dir={}/plugins", installation.display()),
    );
    let first = apply(&lab, "");

    lab.fail_over().await;
    tofu(&lab, "plan -detailed-exitcode -no-color");
    lab.rotate("orders").await;
    let rotated = apply(&lab, &format!("-var=ciphertext={first}"));
    assert!(rotated.starts_with("vault:v2:"), "{rotated}");
    apply(&lab, "-var=min_decryption_version=2");
    let key = lab.root().get("transit/keys/orders").await.expect(200).json();
    assert_eq!(key["data"]["min_decryption_version"], 2);

    tofu(&lab, "destroy -auto-approve -no-color");
    lab.root().get("transit/keys?list=true").await.expect(404);
    let recreated = apply(&lab, "");
    assert!(
        recreated.starts_with("vault:v1:") && recreated != first,
        "{recreated}"
    );
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn cosign_generates_a_key_signs_and_verifies() {
    // Without these options cosign contacts Sigstore's TUF repository and transparency log.
    const SIGN: &str = "sign-blob --use-signing-config=false --tlog-upload=false";
    const VERIFY: &str = "verify-blob --insecure-ignore-tlog";
    const KEY: &str = "hashivault://images";
    let cosign = require("cosign");
    let mut lab = Lab::start(&[
        ("transit/keys/images", "read update"),
        ("transit/sign/images/*", "update"),
        ("transit/verify/images/*", "update"),
    ])
    .await;
    lab.write("release", "a release");
    lab.write("changed", "a changed release");
    lab.run(&cosign, &format!("generate-key-pair --kms {KEY}"));
    lab.run(
        &cosign,
        &format!("{SIGN} --key {KEY} --bundle first.json release"),
    );

    lab.fail_over().await;
    let public_key = |lab: &Lab| lab.run(&cosign, &format!("public-key --key {KEY}"));
    assert_eq!(public_key(&lab), lab.read("cosign.pub"));
    lab.rotate("images").await;
    lab.write("rotated.pub", &public_key(&lab));
    lab.run(
        &cosign,
        &format!("{SIGN} --key {KEY} --bundle second.json release"),
    );

    let verify =
        |key: &str, arguments: &str| lab.command(&cosign, &format!("{VERIFY} --key {key} {arguments}"));
    succeed(&mut verify(KEY, "--bundle first.json release"));
    succeed(&mut verify("cosign.pub", "--bundle first.json release"));
    succeed(&mut verify("rotated.pub", "--bundle second.json release"));
    assert_fails(
        &mut verify(KEY, "--bundle first.json changed"),
        "failed to verify",
    );
    // cosign drops a signature's version, and assumes the first.
    let mut second = verify(KEY, "--bundle second.json release");
    assert_fails(&mut second, "failed vault verification");
    succeed(second.env("VAULT_KEY_PREFIX", "vault:v2:"));
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn the_vault_cli_imports_a_key_and_a_version() {
    let vault = require("vault-server");
    let mut lab = Lab::start(&[
        ("transit/wrapping_key", "read"),
        ("transit/keys/signer/import", "update"),
        ("transit/keys/signer/import_version", "update"),
    ])
    .await;
    let key_pairs = ["first", "second"].map(|file| {
        let key_pair = KeyPair::generate().expect("a P-256 key");
        lab.write(file, &STANDARD.encode(key_pair.serialize_der()));
        key_pair
    });
    lab.run(
        &vault,
        "transit import transit/keys/signer @first type=ecdsa-p256",
    );
    let response = lab
        .root()
        .post("transit/sign/signer", json!({"input": "YQ=="}))
        .await;
    let signature = response.expect(200).json()["data"]["signature"].take();

    lab.fail_over().await;
    lab.run(&vault, "transit import-version transit/keys/signer @second");
    let key = lab.root().get("transit/keys/signer").await.expect(200).json();
    for (version, key_pair) in ["1", "2"].into_iter().zip(key_pairs) {
        let public_key = key["data"]["keys"][version]["public_key"].as_str().expect("PEM");
        assert_eq!(public_key.trim_end(), key_pair.public_key_pem().trim_end());
    }
    let body = json!({"input": "YQ==", "signature": signature});
    let response = lab.root().post("transit/verify/signer", body).await;
    assert_eq!(response.expect(200).json()["data"]["valid"], true);
}
