//! Which keys open a backup, and what a removed key still opens.

use super::{
    ScriptKey, expect, file, forget_key_file, forget_script_key, initialize, json_of, run,
    start_with_only_a_script_key, wait_for_output, wait_until_sealed,
};
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use rustix::process::Signal;
use std::fs;

#[tokio::test]
async fn a_backup_names_the_kind_and_key_of_each_slot() {
    let (mut cluster, _key) = start_with_only_a_script_key();
    initialize(&cluster).await;
    let (backup, slots) = (
        file(&cluster, "backup"),
        json_of(&cluster, &["seal", "list"])["slots"].clone(),
    );
    let shares_id = slots[1]["key_id"].as_str().expect("an ID");
    let needed = format!("kms: command key command:kms; shares: 3 of 5 unseal keys {shares_id}");
    expect(&cluster, &["backup", "--output", &backup], 0, &needed);
    expect(&cluster, &["backup", "verify", &backup], 0, &needed);
    let verified = json_of(&cluster, &["backup", "verify", &backup]);
    for (position, field) in [(0, "name"), (0, "kind"), (0, "key_id"), (1, "key_id")] {
        assert_eq!(
            verified["seal_slot_keys"][position][field],
            slots[position][field]
        );
    }

    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    forget_script_key(&cluster, 0, "kms");
    let config = cluster.node(0).config.display().to_string();
    let (_, printed) = run(&cluster, &["restore", &backup, "--config", &config]);
    let reason = "kms: its key command:kms is not in the node's configuration";
    assert!(printed.contains(&needed) && printed.contains(reason), "{printed}");
}

#[tokio::test]
async fn a_restore_that_brings_back_a_removed_slot_is_reported() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let (backup, keys) = (file(&cluster, "backup"), file(&cluster, "keys"));
    ScriptKey::install(&mut cluster, "kms", 10_000).await;
    cluster.succeed(&["seal", "add", "kms"]);
    cluster.succeed(&["seal", "add", "shares", "--output", &keys]);
    cluster.succeed(&["seal", "test", "--unseal-keys", &keys]);
    cluster.succeed(&["backup", "--output", &backup]);
    cluster.succeed(&["seal", "remove", "file", "--yes", "--unseal-keys", &keys]);

    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    forget_key_file(&cluster, 0);
    let config = cluster.node(0).config.display().to_string();
    let restore = ["restore", &backup, "--config", &config];
    expect(
        &cluster,
        &restore,
        0,
        "slots and unseal keys are now those of the backup",
    );
    cluster.restart(0).await;
    for command in [&["seal", "test"][..], &["status"], &["doctor"]] {
        expect(
            &cluster,
            command,
            0,
            "no member has the key of the seal slot file",
        );
    }
    // The holders may have discarded the keys that the backup had.
    wait_for_output(&cluster, &["status"], "no record that the current recovery keys").await;
}

#[tokio::test]
async fn replacing_a_key_says_what_the_disks_hold_and_gives_advice_that_works() {
    const DISKS: &str = "disks still hold a keyring that the old key opens";
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let [second, third, keys] = ["second.key", "third.key", "keys"].map(|name| file(&cluster, name));
    let configured = cluster.layout().seal_key();
    cluster.succeed(&["seal", "generate-key", "--output", &second]);
    fs::copy(&second, &configured).expect("the key is installed");
    expect(&cluster, &["seal", "add", "file"], 5, "run `conclave seal rekey`");
    expect(&cluster, &["seal", "rekey", &second], 0, DISKS);

    ScriptKey::install(&mut cluster, "kms", 10_000).await;
    cluster.succeed(&["seal", "add", "kms"]);
    let (_, printed) = run(&cluster, &["seal", "remove", "kms", "--yes"]);
    assert!(
        printed.contains(DISKS) && printed.contains("seal rotate --after-leak"),
        "{printed}"
    );
    cluster.succeed(&["seal", "rotate", "--after-leak"]);

    cluster.succeed(&["seal", "add", "shares", "--output", &keys]);
    cluster.succeed(&["seal", "generate-key", "--output", &third]);
    fs::copy(&third, &configured).expect("the key is installed");
    let add = ["seal", "add", "file", "--unseal-keys", &keys];
    expect(
        &cluster,
        &add,
        5,
        "`conclave seal delete file` and then `conclave seal create file`",
    );
    let (_, printed) = run(
        &cluster,
        &["seal", "remove", "file", "--yes", "--unseal-keys", &keys],
    );
    assert!(
        printed.contains("seal replace-keys --after-leak") && !printed.contains("rotate --after-leak"),
        "{printed}"
    );
    cluster.succeed(&add);
    cluster.stop(0).await;
    cluster.restart(0).await;
}

#[tokio::test]
async fn a_node_that_unseals_with_a_removed_key_is_sealed_when_it_catches_up() {
    let mut cluster = TestCluster::builder().start().await;
    let keys = file(&cluster, "keys");
    cluster.succeed(&["seal", "add", "shares", "--output", &keys]);
    cluster.wait_until_converged().await;
    cluster.stop(2).await;
    cluster.succeed(&["seal", "remove", "file", "--yes", "--unseal-keys", &keys]);

    // Without the others, the node has only its own disk, on which the slot exists.
    for node in 0..2 {
        cluster.signal(node, Signal::STOP);
    }
    cluster.spawn(2);
    eventually("the node unseals", TIMEOUT, async || {
        let status = cluster.status(2).await.ok_or("no status")?;
        (!status.sealed).then_some(()).ok_or(format!("{status:?}"))
    })
    .await;
    for node in 0..2 {
        cluster.signal(node, Signal::CONT);
    }
    wait_until_sealed(&cluster, 2, "unseal keys").await;
    assert!(cluster.status(0).await.is_some_and(|status| !status.sealed));
}
