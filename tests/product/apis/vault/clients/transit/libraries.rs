//! hvac and Spring Vault. Their programs in `tests/interop` have the assertions.

use super::{Lab, require, succeed};
use conclave_testkit::programs::interop;
use serde_json::json;
use std::{env, path::Path};

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn hvac_decrypts_and_verifies_earlier_results() {
    let python = require("hvac-tests").join("bin/python");
    let mut lab = Lab::start(&[
        ("transit/encrypt/orders", "update"),
        ("transit/decrypt/orders", "update"),
        ("transit/rewrap/orders", "update"),
        ("transit/datakey/plaintext/orders", "update"),
        ("transit/hmac/orders", "update"),
        ("transit/verify/orders", "update"),
        ("transit/sign/releases", "update"),
        ("transit/verify/releases", "update"),
    ])
    .await;
    let run = |lab: &Lab, phase: &str| {
        succeed(
            lab.command(&python, "")
                .arg(interop("vault-hvac/transit.py"))
                .arg(phase),
        );
    };
    lab.manage("orders", json!({})).await;
    lab.manage("releases", json!({"type": "rsa-2048"})).await;
    run(&lab, "before");

    lab.fail_over().await;
    lab.rotate("orders").await;
    lab.rotate("releases").await;
    run(&lab, "after");
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn spring_vault_manages_keys_and_uses_batches() {
    let libraries = require("spring-vault");
    let mut lab = Lab::start(&[
        ("transit/keys", "list"),
        ("transit/keys/*", "read update delete"),
        ("transit/encrypt/*", "update"),
        ("transit/decrypt/*", "update"),
        ("transit/rewrap/*", "update"),
        ("transit/hmac/orders", "update"),
        ("transit/sign/releases", "update"),
        ("transit/verify/*", "update"),
        ("transit/export/encryption-key/tenants", "read"),
    ])
    .await;
    let jdk_command = |lab: &Lab, program: &str, arguments: &str| {
        let mut command = lab.command(Path::new(program), arguments);
        command.env("PATH", env::var_os("PATH").unwrap_or_default());
        command.arg("-classpath").arg(libraries.join("*"));
        command.arg(interop("vault-spring/Transit.java"));
        command
    };
    succeed(&mut jdk_command(
        &lab,
        "javac",
        "-Xlint:all -Werror -proc:none -d classes",
    ));
    let run = |lab: &Lab, phase: &str| {
        succeed(jdk_command(lab, "java", "").arg(phase));
    };
    run(&lab, "before");
    lab.fail_over().await;
    run(&lab, "after");
}
