//! `conclave seal init`, `unseal` and `seal`.

use super::{assert_contains, expect_exit, parse_json};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, terminal::Terminal, vault::Vault};
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt};

#[tokio::test]
async fn key_holders_initialize_unseal_and_seal_a_cluster() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .with_shamir_seal()
        .launch();
    let directory = tempfile::tempdir().expect("a directory");
    let anonymous = || {
        let mut command = cluster.command_as(None);
        command.current_dir(directory.path());
        command
    };
    eventually("the node waits to be initialized", TIMEOUT, async || {
        let output = anonymous().arg("doctor").output().expect("it runs");
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if printed.contains("conclave seal init") {
            Ok(())
        } else {
            Err(printed)
        }
    })
    .await;
    assert_contains(
        &expect_exit(anonymous(), "seal unseal", 5),
        &["conclave seal init"],
    );

    // Nothing is initialized unless the keys can be delivered as requested.
    fs::write(directory.path().join("empty"), "").expect("a file");
    expect_exit(anonymous(), "seal init --key-shares 2", 2);
    expect_exit(anonymous(), "seal init -o empty", 5);
    expect_exit(anonymous(), "seal init -o keys --root-token-pgp-key empty", 5);
    let init = "--json seal init --key-shares 3 --key-threshold 2 -o keys";
    let result = parse_json(&expect_exit(anonymous(), init, 0));
    assert_eq!(result["unseal_keys"], json!([]));
    let path = directory.path().join("keys");
    assert_eq!(
        fs::metadata(&path).expect("the keys").permissions().mode() & 0o777,
        0o600
    );
    let text = fs::read_to_string(&path).expect("the keys");
    let keys: Vec<&str> = text.lines().collect();
    assert_eq!(keys.len(), 3);
    assert_contains(
        &expect_exit(anonymous(), "seal init", 5),
        &["already initialized"],
    );

    let enter = |key: &str, code| {
        fs::write(directory.path().join("key"), key).expect("a file");
        expect_exit(anonymous(), "seal unseal --file key", code)
    };
    assert_contains(&enter(keys[0], 6), &["1 of 2"]);
    assert_contains(&enter(keys[0], 6), &["1 of 2"]);
    assert_contains(&enter(&"ab".repeat(33), 5), &["does not belong", "try again"]);
    assert_contains(
        &expect_exit(anonymous(), "doctor", 6),
        &["1 of 2", "conclave seal unseal"],
    );
    assert_contains(&expect_exit(anonymous(), "seal unseal --reset", 0), &["0 of 2"]);
    assert_contains(
        &expect_exit(anonymous(), "seal unseal --file keys", 0),
        &["unsealed"],
    );
    cluster.wait_until_serving().await;

    expect_exit(cluster.command(), "seal seal", 2);
    expect_exit(anonymous(), "seal seal --yes", 4);
    // This token has `sudo` on sys/seal, but not `operate`.
    let root = Vault::with_token(&cluster, result["root_token"].as_str().expect("a token"));
    root.write_policy(
        "sealer",
        r#"path "sys/seal" { capabilities = ["update", "sudo"] }"#,
    )
    .await;
    let (sealer, _) = root.create_token(json!({"policies": ["sealer"]})).await;
    let mut with_token = anonymous();
    with_token.env("CONCLAVE_TOKEN", sealer.token());
    assert_contains(
        &expect_exit(with_token, "seal seal --yes", 0),
        &["sealed, 0 of 2"],
    );

    if !Terminal::is_available() {
        return;
    }
    let mut unseal = Terminal::start(&anonymous(), &["seal", "unseal"]).await;
    unseal.answer_hidden("Unseal key 1 of 2", keys[2]).await;
    unseal.wait_for("Unseal key 2 of 2").await;
    unseal.shown.clear();
    unseal.answer_hidden("", "mistyped").await;
    unseal.wait_for("try again").await;
    unseal.answer_hidden("Unseal key 2 of 2", keys[1]).await;
    let (screen, code) = unseal.wait_for_exit().await;
    assert_eq!(code, 0, "{screen}");
    assert!(!keys.iter().any(|key| screen.contains(key)), "{screen}");
}
