//! The seal commands report no success that they have not checked.

use super::{
    ScriptKey, expect, file, forget_key_file, forget_script_key, initialize, json_of, recovery_keys::enter,
    run, some_keys, start_with_only_a_script_key, wait_for_output, wait_until_sealed,
};
use conclave_testkit::{
    TestCluster,
    node_files::{configure, section},
    vault::Vault,
};
use rustix::process::Signal;
use serde_json::json;
use std::fs;

const NEVER_ENTERED: &str = "no record that the current recovery keys";

#[tokio::test]
async fn adding_an_existing_slot_opens_it_and_wraps_it_again() {
    let (mut cluster, key) = start_with_only_a_script_key();
    initialize(&cluster).await;
    key.set_mode("replaced");
    expect(&cluster, &["seal", "add", "kms"], 5, "key does not open it: ");

    // After the rotation, the first version of the key is no longer needed.
    key.set_mode("rotated");
    expect(&cluster, &["seal", "add", "kms"], 0, "seal slots: kms, shares");
    key.set_mode("replaced");
    cluster.succeed(&["seal", "test"]);
    cluster.stop(0).await;
    cluster.restart(0).await;
}

#[tokio::test]
async fn recovery_keys_are_tested_on_an_unsealed_node_and_reported_until_then() {
    let (mut cluster, _key) = start_with_only_a_script_key();
    let (keys, _) = initialize(&cluster).await;
    let foreign = file(&cluster, "foreign");
    fs::write(&foreign, "ab".repeat(33)).expect("a file");
    expect(
        &cluster,
        &["seal", "unseal", "--file", &foreign],
        0,
        "no key was read or checked",
    );
    wait_for_output(&cluster, &["seal", "list"], NEVER_ENTERED).await;

    let test = |path: &str, code: i32, part: &str| {
        expect(&cluster, &["seal", "test", "--unseal-keys", path], code, part)
    };
    test(&foreign, 5, "does not belong");
    fs::write(&foreign, "garbage!").expect("a file");
    test(&foreign, 5, "is not an unseal key");
    test(&some_keys(&cluster, &keys, &[0, 1, 1]), 6, "2 of 3");
    expect(&cluster, &["status"], 0, NEVER_ENTERED);
    let third = some_keys(&cluster, &keys, &[4]);
    test(&third, 0, "decrypt the keyring");
    // Keys that were entered for a test approve no change.
    test(&some_keys(&cluster, &keys, &[0, 1]), 6, "2 of 3");
    let third = some_keys(&cluster, &keys, &[4]);
    expect(
        &cluster,
        &["seal", "remove", "kms", "--yes", "--unseal-keys", &third],
        6,
        "1 of 3",
    );

    cluster.stop(0).await;
    cluster.restart(0).await;
    assert_eq!(json_of(&cluster, &["seal", "list"])["unseal_keys_entered"], true);
    assert!(!cluster.succeed(&["status"]).contains(NEVER_ENTERED));
}

#[tokio::test]
async fn a_leak_rekey_needs_every_slot_at_its_start_and_can_be_canceled_after_a_failure() {
    let (mut cluster, _key) = start_with_only_a_script_key();
    let (keys, token) = initialize(&cluster).await;
    let west = ScriptKey::install(&mut cluster, "west", 10_000).await;
    cluster.succeed(&["seal", "add", "west", "--unseal-keys", &keys]);
    let root = Vault::with_token(&cluster, &token);
    let rekey =
        json!({"secret_shares": 1, "secret_threshold": 1, "require_verification": true, "after_leak": true});

    let begun = root
        .post("sys/rekey/init", rekey.clone())
        .await
        .expect(200)
        .json();
    let old = fs::read_to_string(&keys).expect("the keys");
    let old: Vec<&str> = old.lines().take(3).collect();
    let new = enter(&root, "sys/rekey/update", &json!(old), &begun["nonce"]).await;
    west.set_mode("denied");
    let last = json!({"key": new["keys"][0], "nonce": new["verification_nonce"]});
    let error = root.post("sys/rekey/verify", last).await.expect(400).text();
    assert!(error.contains("cannot use the seal slot west"), "{error}");
    root.delete("sys/rekey/init").await.expect(204);

    let error = root
        .post("sys/rekey/init", rekey.clone())
        .await
        .expect(400)
        .text();
    assert!(
        error.contains("west: ") && error.contains("access denied"),
        "{error}"
    );
    forget_script_key(&cluster, 0, "west");
    cluster.signal(0, Signal::HUP);
    wait_for_output(&cluster, &["seal", "list"], "no member has the key").await;
    let error = root.post("sys/rekey/init", rekey).await.expect(400).text();
    assert!(
        error.contains("command:west is not in the node's configuration"),
        "{error}"
    );
    cluster.succeed(&["seal", "test", "--unseal-keys", &keys]);
}

/// One voter with a key file, and a standby without any seal key.
async fn start_with_sealed_standby() -> TestCluster {
    let mut cluster = TestCluster::builder().nodes(2).start_only(&[]).launch();
    configure(&cluster, 0, |config| {
        let nodes = section(config, "cluster").get_mut("nodes").expect("the nodes");
        nodes.as_array_mut().expect("a list").truncate(1);
    });
    forget_key_file(&cluster, 1);
    cluster.spawn(0);
    cluster.spawn(1);
    crate::replication::standby::wait_until_ready(&cluster, 0).await;
    cluster.succeed(&[
        "cluster",
        "add",
        "--standby",
        "node-2",
        "--addresses",
        &cluster.api(0),
    ]);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sealed_standby_is_reported_in_the_main_region_until_it_has_a_slot() {
    const UNREPORTED: &str = "node-2 has not reported a recent check";
    let mut cluster = start_with_sealed_standby().await;
    let (east, west, keys) = (cluster.api(0), cluster.api(1), file(&cluster, "keys"));
    // With a key file alone, and then with slots.
    wait_for_output(&cluster, &["status", "--addresses", &east], UNREPORTED).await;
    cluster.succeed(&["seal", "add", "shares", "--output", &keys, "--addresses", &east]);
    for command in ["status", "doctor"] {
        expect(&cluster, &[command, "--addresses", &east], 0, UNREPORTED);
    }
    let recovery = [
        "doctor",
        "--recovery",
        "--unseal-keys",
        &keys,
        "--addresses",
        &east,
    ];
    expect(
        &cluster,
        &recovery,
        6,
        "members: node-2 did not respond, or is sealed",
    );

    wait_until_sealed(&cluster, 1, "unseal keys").await;
    cluster.succeed(&["seal", "unseal", "--file", &keys, "--addresses", &west]);
    expect(
        &cluster,
        &recovery,
        6,
        "members: node-2 has the key of no seal slot",
    );
    expect(
        &cluster,
        &["status", "--addresses", &east],
        0,
        "will not unseal automatically",
    );

    ScriptKey::configure(&cluster, "west", 10_000);
    forget_script_key(&cluster, 0, "west");
    cluster.signal(1, Signal::HUP);
    wait_for_output(
        &cluster,
        &["seal", "list", "--addresses", &west],
        "has the key west",
    )
    .await;
    let (code, printed) = run(
        &cluster,
        &[
            "seal",
            "add",
            "west",
            "--unseal-keys",
            &keys,
            "--addresses",
            &west,
        ],
    );
    assert!(code == Some(0) && !printed.contains("Warning"), "{printed}");
    expect(&cluster, &recovery, 6, "members: node-2 opens west");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_with_a_key_file_reports_until_it_stops() {
    let mut cluster =
        crate::replication::standby::start_with_standby(TestCluster::builder().nodes(2).with_faults()).await;
    let list = ["seal", "list", "--addresses", &cluster.api(0)];
    wait_for_output(&cluster, &list, "node-1,node-2").await;
    assert!(!cluster.succeed(&list).contains("Warning"));

    cluster.kill(1).await;
    cluster.set_clock_offset_ms(0, 30 * 60_000);
    wait_for_output(&cluster, &list, "node-2 has not reported a recent check").await;
}

#[tokio::test]
async fn the_seal_commands_call_encryption_by_its_name() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    expect(&cluster, &["seal", "status"], 0, "  unsealed  ");
    let rotated = "rotated the data key to term 2; all data is encrypted with key term 2";
    expect(&cluster, &["seal", "rotate", "--wait"], 0, rotated);
}
