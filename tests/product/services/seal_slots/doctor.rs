//! `conclave doctor --recovery` and `--production`: each precondition is broken in turn, and must be named.

use super::{
    ScriptKey, expect, file, forget_key_file, forget_script_key, initialize, recovery_keys::enter, run,
    some_keys, wait_for_output,
};
use conclave_testkit::{
    Builder, TIMEOUT, TestCluster, eventually,
    node_files::{configure, section},
    programs::json_lines,
    vault::Vault,
};
use rustix::process::Signal;
use serde_json::json;
use std::{collections::BTreeSet, fs};

/// Nodes with the key `kms` that are not initialized. They take one backup when they are unsealed, and no other during a test.
fn start_with_backups(builder: Builder) -> (TestCluster, ScriptKey) {
    let mut cluster = builder.start_only(&[]).launch();
    let key = ScriptKey::configure(&cluster, "kms", 10_000);
    let archive = file(&cluster, "archive");
    fs::create_dir(&archive).expect("a directory");
    for node in 0..cluster.len() {
        forget_key_file(&cluster, node);
        configure(&cluster, node, |config| {
            section(config, "backup").insert("to".into(), file(&cluster, "backups").into());
            section(config, "backup").insert("every".into(), "1h".into());
            section(config, "audit").insert("archive".into(), archive.as_str().into());
        });
        cluster.spawn(node);
    }
    (cluster, key)
}

/// Waits for a backup below the directory `name`, and returns its path.
async fn wait_for_backup(cluster: &TestCluster, name: &str) -> String {
    eventually("there is a backup", TIMEOUT, async || {
        let status = cluster
            .client_of(0)
            .backup_status()
            .await
            .map_err(|error| error.to_string())?;
        let location = status.last_success.as_ref().map(|backup| backup.location.clone());
        location
            .filter(|location| location.starts_with(&file(cluster, name)))
            .ok_or(format!("{status:?}"))
    })
    .await
}

/// Makes the only node take a backup, by giving it a new destination.
async fn back_up_to(cluster: &mut TestCluster, name: &str) -> String {
    cluster.stop(0).await;
    configure(cluster, 0, |config| {
        drop(section(config, "backup").insert("to".into(), file(cluster, name).into()))
    });
    cluster.restart(0).await;
    wait_for_backup(cluster, name).await
}

/// The items of the checklist that have this result.
fn items(cluster: &TestCluster, arguments: &[&str], result: &str) -> String {
    let lines = json_lines(&cluster.run(&[&["--json", "doctor"], arguments].concat()));
    let matching = lines
        .iter()
        .filter(|line| line["check"] == "checklist" && line["result"] == result);
    let items: BTreeSet<&str> = matching.filter_map(|line| line["item"].as_str()).collect();
    Vec::from_iter(items).join(" ")
}

#[tokio::test]
async fn the_recovery_test_names_a_wrong_key_and_a_bad_backup() {
    let (cluster, key) = start_with_backups(
        TestCluster::builder()
            .nodes(1)
            .grant("uri:app", &["get"], &["*"])
            .production(),
    );
    let (keys, _) = initialize(&cluster).await;
    let backup = wait_for_backup(&cluster, "backups").await;
    let recovery = |keys: &str, code: i32, part: &str| {
        expect(
            &cluster,
            &["doctor", "--recovery", "--unseal-keys", keys],
            code,
            part,
        )
    };
    for part in [
        "ok    recovery    members: node-1 opens kms",
        "ok    recovery    unseal-keys: they are the current ones",
        "ok    recovery    backup: its slot kms opens on node-1",
        "ok    recovery    backup: its slot shares opens with the recovery keys",
    ] {
        recovery(&keys, 0, part);
    }
    assert!(!cluster.succeed(&["doctor"]).contains("recovery    "));

    expect(&cluster, &["doctor", "--recovery"], 6, "unseal-keys: only 0 of 3");
    let foreign = file(&cluster, "foreign");
    fs::write(&foreign, "ab".repeat(33)).expect("a file");
    recovery(&foreign, 6, "does not belong to the current seal key");
    recovery(
        &some_keys(&cluster, &keys, &[0]),
        6,
        "its slot shares needs the recovery keys",
    );

    key.set_mode("denied");
    recovery(&keys, 6, "members: node-1 cannot open kms");
    // The slot is wrapped again, and the key's first version, which the backup needs, is retired.
    key.set_mode("rotated");
    cluster.succeed(&["seal", "add", "kms"]);
    recovery(&keys, 0, "its slot kms opens on node-1");
    key.set_mode("replaced");
    cluster.succeed(&["seal", "test"]);
    recovery(&keys, 6, "its slot kms does not open on node-1");
    key.set_mode("rotated");

    let intact = fs::read(&backup).expect("the backup");
    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 1;
    for content in [&flipped[..], &intact[..intact.len() - 1]] {
        fs::write(&backup, content).expect("the backup is damaged");
        recovery(&keys, 6, "it does not verify");
    }
    cluster.succeed(&["backup", "--output", &file(&cluster, "manual")]);
    fs::rename(file(&cluster, "manual"), &backup).expect("the backup is replaced");
    recovery(&keys, 6, "replaced with another backup");
    fs::remove_file(&backup).expect("the backup is deleted");
    recovery(&keys, 6, "it does not exist");

    // A missing permission must not pass for success.
    for option in ["--recovery", "--production"] {
        let mut command = cluster.command_as(Some(&cluster.identity("uri:app")));
        let output = command.args(["doctor", option]).output().expect("it runs");
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.code() == Some(6) && printed.contains("It needs the `operate`"),
            "{output:?}"
        );
    }
}

#[tokio::test]
async fn the_recovery_test_names_a_backup_from_before_a_change_of_the_seal() {
    let (mut cluster, _key) = start_with_backups(TestCluster::builder().nodes(1));
    let (keys, token) = initialize(&cluster).await;
    wait_for_backup(&cluster, "backups").await;
    let recovery = ["doctor", "--recovery", "--unseal-keys", &keys];
    ScriptKey::install(&mut cluster, "next", 10_000).await;
    cluster.succeed(&["seal", "add", "next", "--unseal-keys", &keys]);
    expect(&cluster, &recovery, 6, "does not have the slot next");

    forget_script_key(&cluster, 0, "next");
    back_up_to(&mut cluster, "second").await;
    expect(&cluster, &recovery, 6, "no member opens its slot next");
    cluster.succeed(&["seal", "remove", "next", "--yes", "--unseal-keys", &keys]);
    expect(&cluster, &recovery, 0, "still has the removed slot next");

    for (after_leak, part) in [
        (false, "its slot shares needs the earlier key"),
        (true, "from before a leak rotation"),
    ] {
        let root = Vault::with_token(&cluster, &token);
        let rekey = json!({"secret_shares": 3, "secret_threshold": 3, "require_verification": true, "after_leak": after_leak});
        let begun = root.post("sys/rekey/init", rekey).await.expect(200).json();
        let old = fs::read_to_string(&keys).expect("the keys");
        let old: Vec<&str> = old.lines().take(3).collect();
        let new = enter(&root, "sys/rekey/update", &json!(old), &begun["nonce"]).await;
        enter(
            &root,
            "sys/rekey/verify",
            &new["keys"],
            &new["verification_nonce"],
        )
        .await;
        expect(&cluster, &recovery, 6, "unseal-keys: their test failed");
        let new: Vec<String> = serde_json::from_value(new["keys"].clone()).expect("keys");
        fs::write(&keys, new.join("\n")).expect("a file");
        expect(&cluster, &recovery, 6, part);
    }
    expect(&cluster, &recovery, 6, "take a backup now");
    back_up_to(&mut cluster, "third").await;
    cluster.succeed(&recovery);
}

#[tokio::test]
async fn the_recovery_test_works_with_a_key_file_and_with_unseal_keys_alone() {
    let directory = tempfile::tempdir().expect("a directory");
    let builder = || {
        let builder = TestCluster::builder().nodes(1).setting("backup.every", "1h");
        builder.setting("backup.to", directory.path().to_str().expect("a path in UTF-8"))
    };
    let cluster = builder().start().await;
    wait_for_output(&cluster, &["status"], "last verified backup").await;
    expect(
        &cluster,
        &["doctor", "--recovery"],
        0,
        "its slot file opens on node-1",
    );
    fs::remove_file(cluster.layout().seal_key()).expect("the key is lost");
    expect(
        &cluster,
        &["doctor", "--recovery"],
        6,
        "its slot file does not open on node-1",
    );

    let cluster = builder().with_shamir_seal().launch();
    let keys = file(&cluster, "keys");
    fs::write(&keys, cluster.unseal().await.join("\n")).expect("a file");
    wait_for_output(&cluster, &["status"], "last verified backup").await;
    expect(
        &cluster,
        &["doctor", "--recovery"],
        6,
        "node-1 needs the unseal keys",
    );
    let recovery = ["doctor", "--recovery", "--unseal-keys", &keys];
    expect(
        &cluster,
        &recovery,
        0,
        "its slot shares opens with the unseal keys",
    );
}

#[tokio::test]
async fn a_default_installation_works_but_fails_the_checklist() {
    let cluster = TestCluster::builder().nodes(1).production().start().await;
    cluster.succeed(&["vault", "root-token"]);
    expect(&cluster, &["doctor"], 0, "conclave token list --policy root");
    let missing = "audit-archive auto-unseal backups configuration recovery-keys root-token voters";
    expect(
        &cluster,
        &["doctor"],
        0,
        "has the seal key on the file system that holds the data",
    );
    assert_eq!(items(&cluster, &[], "warn"), missing);
    assert_eq!(items(&cluster, &[], "manual"), "");

    expect(
        &cluster,
        &["doctor", "--production"],
        6,
        "manual checklist  alerts: ",
    );
    assert_eq!(items(&cluster, &["--production"], "fail"), missing);
    let (_, printed) = run(&cluster, &["doctor", "--production"]);
    assert!(
        printed.contains("1 check failed: checklist") && !printed.contains("unavailable"),
        "{printed}"
    );
    expect(
        &cluster,
        &["doctor", "--recovery"],
        6,
        "no unsealed node reports a backup schedule",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_and_the_checklist_name_an_unoptimized_build() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let is_unoptimized = run(&cluster, &["version"]).1.contains("unoptimized build");
    let log = conclave_testkit::requests::log(&cluster, 0);
    assert_eq!(log.contains("This is an unoptimized build"), is_unoptimized);
    let expected = match is_unoptimized {
        true => "warn  checklist   build: node-1 runs an unoptimized build",
        false => "ok    checklist   build: node-1 runs an optimized build",
    };
    expect(&cluster, &["doctor", "--production"], 6, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_complete_checklist_passes_until_an_item_is_broken() {
    let (mut cluster, key) = start_with_backups(TestCluster::builder().production());
    let (keys, token) = initialize(&cluster).await;
    wait_for_backup(&cluster, "backups").await;
    wait_for_output(&cluster, &["doctor"], "ok    checklist   auto-unseal").await;
    let failed = |cluster: &TestCluster| items(cluster, &["--production"], "fail");
    assert_eq!(failed(&cluster), "recovery-keys root-token warnings");
    let root = Vault::with_token(&cluster, &token);
    root.post("auth/token/revoke-self", json!({})).await.expect(204);
    let (code, printed) = run(
        &cluster,
        &["doctor", "--production", "--recovery", "--unseal-keys", &keys],
    );
    assert!(
        code == Some(0) && printed.contains("manual checklist  rehearsal: "),
        "{printed}"
    );

    let one_node = ["doctor", "--production", "--addresses", &cluster.api(0)];
    expect(
        &cluster,
        &one_node,
        6,
        "configuration: unknown: node-2 is not among the nodes",
    );

    let original = fs::read(&cluster.node(1).config).expect("the configuration");
    configure(&cluster, 1, |config| {
        drop(section(config, "metrics").insert("listen".into(), "0.0.0.0:1".into()))
    });
    assert_eq!(failed(&cluster), "configuration");
    fs::write(&cluster.node(1).config, original).expect("the configuration is corrected");

    key.set_mode_of(2, "denied");
    cluster.signal(2, Signal::HUP);
    wait_for_output(&cluster, &["doctor"], "auto-unseal: node-3 opens no seal slot").await;
    assert_eq!(failed(&cluster), "auto-unseal warnings");
    cluster.succeed(&["doctor"]);
}
