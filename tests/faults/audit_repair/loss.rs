//! If no copy of an audit file is left, an operator records its entries as lost, and the secrets are served again.

use super::fixture::{
    BUSY_SECRET, Damage, Fixture, GETS_PER_ROUND, IDLE_SECRET, PRUNING_LIMIT_BYTES, RECENT_SECRET, SECRETS,
    name_of, text,
};
use crate::corruption::log_of;
use conclave_testkit::{TIMEOUT, eventually, programs::has_python_module, repository, skip};
use serde_json::Value;
use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    process::Command,
};

const RECORD_LOST: [&str; 2] = ["--record-lost", "--yes"];
/// Part of the text of every gap and fault that a loss causes.
const LOST: &str = "recorded as lost";

#[tokio::test]
async fn a_lost_segment_shows_in_searches_exports_streams_and_the_archive() {
    let mut fixture = Fixture::stopped(1).await;
    fixture.cluster.restart(0).await;
    let (previous, old_keys) = (
        path(&fixture, "previous"),
        fixture.cluster.succeed(&["audit", "key"]),
    );
    fs::write(&previous, fixture.cluster.succeed(&["audit", "checkpoint"])).unwrap();
    fixture.cluster.stop(0).await;
    let file = fixture.file(0, "segment");
    fixture.damage(0, &file, Damage::Missing);
    let lost = record_loss(&mut fixture).await.remove(0);
    assert_eq!(name_of(&file), format!("audit-{:020}.segment", lost.end));

    for filter in [&[][..], &["--secret", IDLE_SECRET], &["--action", "delete"]] {
        let listed = fixture.run(&[&["audit", "list"][..], filter].concat()).unwrap();
        assert!(
            listed.contains(&format!("Entries {} to {} were {LOST}", lost.start, lost.end - 1)),
            "{listed}"
        );
    }
    let entry = format!("from leaf {} to leaf {} {LOST}", lost.start, lost.end - 1);
    eventually("the loss is audited", TIMEOUT, async || {
        let listed = fixture
            .cluster
            .succeed(&["audit", "list", "--action", "operate", "--limit", "0", "--json"]);
        listed.contains(&entry).then_some(()).ok_or(listed)
    })
    .await;

    // The tree has kept its hashes, so it extends a checkpoint that covers the lost entries.
    let (bundle, keys) = (
        path(&fixture, "bundle"),
        old_keys + &fixture.cluster.succeed(&["audit", "key"]),
    );
    let exported = fixture
        .run(&[
            "audit",
            "export",
            "-o",
            text(&bundle),
            "--previous",
            text(&previous),
        ])
        .unwrap();
    assert!(exported.contains(LOST), "{exported}");
    assert!(exported.contains(", with gaps."), "{exported}");
    assert_verifies_only_with_loss(&fixture, &bundle, &keys, &["--previous", text(&previous)]);

    // The loss excuses no other missing entry.
    let lines = fs::read_to_string(&bundle).unwrap();
    for leaf in [lost.start - 1, lost.end] {
        let remaining = lines
            .lines()
            .filter(|line| !line.starts_with(&format!("{{\"leaf\":{leaf},")));
        let mut remaining: Vec<String> = remaining.map(str::to_owned).collect();
        assert_eq!(remaining.len() + 1, lines.lines().count());
        *remaining.last_mut().unwrap() = format!("{{\"records\":{}}}", remaining.len() - 2);
        fs::write(&bundle, remaining.join("\n")).unwrap();
        for result in verify(&fixture, &bundle, &keys, &["--allow-lost"]) {
            assert!(result.expect_err("an entry is missing").contains("missing"));
        }
    }

    // A secret's chain has a hole if the secret had entries there, or may have had.
    for secret in SECRETS {
        fixture
            .cluster
            .succeed(&["audit", "export", "-o", text(&bundle), "--secret", secret]);
        assert_verifies_only_with_loss(&fixture, &bundle, &keys, &[]);
    }

    let archive = path(&fixture, "archive");
    fixture.cluster.succeed(&["audit", "archive", text(&archive)]);
    fixture.cluster.succeed(&["audit", "archive", text(&archive)]);
    let verify_archive = [
        "audit",
        "verify",
        text(&archive),
        "--key",
        &keys,
        "--allow-pruned",
    ];
    assert!(fixture.run(&verify_archive).unwrap_err().contains(LOST));
    assert!(
        fixture
            .run(&[&verify_archive[..], &["--allow-lost"]].concat())
            .unwrap()
            .contains(LOST)
    );

    let events = stream_from(&fixture, lost.start - 1, 3).await;
    assert_eq!(events[0]["id"], lost.start.to_string());
    assert_eq!(
        (&events[1]["data"]["first"], &events[1]["data"]["last"]),
        (&(lost.start + 1).into(), &lost.end.into())
    );
    assert_eq!(events[2]["id"], (lost.end + 1).to_string());
}

#[tokio::test]
async fn entries_that_are_applied_again_after_a_crash_keep_their_hashes() {
    let mut fixture = Fixture::stopped(1).await;
    fixture.cluster.restart(0).await;
    // Only this stored checkpoint shows that the third secret has no entry in the lost segment.
    for secret in [BUSY_SECRET, RECENT_SECRET] {
        fixture.read(secret, 1).await;
    }
    fixture.cluster.succeed(&["audit", "checkpoint"]);
    fixture.cluster.stop(0).await;
    fixture.cluster.restart(0).await;
    let (previous, old_keys) = crash_after_reading(&mut fixture, IDLE_SECRET).await;
    fixture.damage(0, &fixture.file(0, "segment"), Damage::Missing);
    record_loss(&mut fixture).await;

    let (bundle, keys) = (
        path(&fixture, "bundle"),
        old_keys + &fixture.cluster.succeed(&["audit", "key"]),
    );
    let extends = ["--previous", text(&previous)];
    fixture
        .cluster
        .succeed(&[&["audit", "export", "-o", text(&bundle)][..], &extends].concat());
    assert_verifies_only_with_loss(&fixture, &bundle, &keys, &extends);
}

#[tokio::test]
async fn nothing_is_lost_while_the_raft_log_can_write_the_file_again() {
    let mut fixture = Fixture::with_whole_log(1).await;
    let assert_rebuilt = |fixture: &Fixture, file: &Path| {
        let intact = fixture.damage(0, file, Damage::Missing);
        let printed = fixture.repair(0, &RECORD_LOST).unwrap();
        assert!(printed.contains("from the Raft log"), "{printed}");
        assert!(fs::read(file).unwrap() == intact);
    };
    assert_rebuilt(&fixture, &fixture.file(0, "pruned"));

    // Now the log begins at a snapshot.
    fixture.purge_logs().await;
    fixture.cluster.restart(0).await;
    let file = fixture.add_segment_about("new").await;
    // A clean stop flushes the row that names the file. Without that row a crashed node does not need the file.
    fixture.stop_all().await;
    fixture.cluster.restart(0).await;
    let (previous, old_keys) = crash_after_reading(&mut fixture, "new").await;
    assert_rebuilt(&fixture, &file);
    fixture.cluster.restart(0).await;
    assert!(extends_checkpoint(&fixture, &previous, &old_keys));
}

#[tokio::test]
async fn a_loss_that_may_change_hashes_needs_a_flag_and_is_audited() {
    let mut fixture = Fixture::with_whole_log(1).await;
    fixture.cluster.restart(0).await;
    let file = fixture.add_segment_about("new").await;
    fixture.stop_all().await;
    fixture.purge_logs().await;
    fixture.cluster.restart(0).await;
    let (previous, old_keys) = crash_after_reading(&mut fixture, "new").await;
    fixture.damage(0, &file, Damage::Missing);

    let error = fixture.repair(0, &RECORD_LOST).unwrap_err();
    assert!(error.contains("--allow-changed-hashes"), "{error}");
    fixture
        .repair(0, &[&RECORD_LOST[..], &["--allow-changed-hashes"]].concat())
        .unwrap();
    fixture.cluster.restart(0).await;
    fixture.assert_serving().await;
    // The read now refers to another entry.
    assert!(!extends_checkpoint(&fixture, &previous, &old_keys));
    eventually("the change is audited", TIMEOUT, async || {
        let listed = fixture
            .cluster
            .succeed(&["audit", "list", "--action", "operate", "--limit", "0", "--json"]);
        listed.contains("may have changed").then_some(()).ok_or(listed)
    })
    .await;
}

#[tokio::test]
async fn a_loss_that_a_replay_prunes_needs_the_flag_too() {
    let mut fixture = Fixture::stopped(1).await;
    fixture.cluster.restart(0).await;
    // The heads file covers it, so every chain head stays known.
    let file = fixture.files(0, "segment").remove(2);
    fixture.set_limit(PRUNING_LIMIT_BYTES / 2);
    crash_after_reading(&mut fixture, BUSY_SECRET).await;
    fixture.damage(0, &file, Damage::Missing);
    let error = fixture.repair(0, &RECORD_LOST).unwrap_err();
    assert!(error.contains("--allow-changed-hashes"), "{error}");
}

#[tokio::test]
async fn each_kind_of_file_can_be_lost_and_the_log_is_then_backed_up_and_pruned() {
    let mut fixture = Fixture::stopped(1).await;
    let segments = fixture.files(0, "segment");
    // The oldest is partly pruned, and the heads file covers the third.
    for (file, damage) in [&segments[0], &segments[2], &fixture.file(0, "segment")]
        .into_iter()
        .zip(Damage::ALL)
    {
        fixture.damage(0, file, damage);
    }
    assert_eq!(record_loss(&mut fixture).await.len(), 3);
    // The heads file follows from the pruned file, so it is lost only together with that.
    for kinds in [&["pruned"][..], &["heads", "pruned"]] {
        fixture.cluster.stop(0).await;
        for kind in kinds {
            fixture.damage(0, &fixture.file(0, kind), Damage::Stale);
        }
        record_loss(&mut fixture).await;
        let (bundle, keys) = (
            path(&fixture, "bundle"),
            fixture.cluster.succeed(&["audit", "key"]),
        );
        fixture
            .cluster
            .succeed(&["audit", "export", "-o", text(&bundle), "--secret", IDLE_SECRET]);
        assert_verifies_only_with_loss(&fixture, &bundle, &keys, &[]);
    }
    // The command verifies the backup.
    fixture
        .cluster
        .succeed(&["backup", "-o", text(&path(&fixture, "after.backup"))]);

    let newest = fixture.files(0, "segment").pop().unwrap();
    fixture.set_limit(PRUNING_LIMIT_BYTES);
    fixture.read(BUSY_SECRET, 2 * GETS_PER_ROUND).await;
    fixture.finish_jobs().await;
    assert!(fixture.files(0, "segment")[0].file_name() > newest.file_name());
    fixture.assert_serving().await;
    assert!(
        fixture
            .run(&["audit", "list", "--secret", RECENT_SECRET])
            .unwrap()
            .contains(LOST)
    );
}

#[tokio::test]
async fn a_loss_needs_the_seal_key_and_a_confirmation() {
    let mut fixture = Fixture::stopped(1).await;
    let intact = fixture.repair(0, &RECORD_LOST).unwrap();
    assert!(intact.contains("All audit files are intact"), "{intact}");
    let file = fixture.file(0, "segment");
    fixture.damage(0, &file, Damage::Missing);
    let unconfirmed = fixture.repair(0, &["--record-lost"]).unwrap_err();
    assert!(unconfirmed.contains("add --yes"), "{unconfirmed}");
    let key = fixture.cluster.layout().seal_key();
    fs::rename(&key, path(&fixture, "moved.key")).unwrap();
    let sealed = fixture.repair(0, &RECORD_LOST).unwrap_err();
    assert!(sealed.contains("needs seal key"), "{sealed}");
    fs::rename(path(&fixture, "moved.key"), &key).unwrap();

    // Neither attempt has changed the state, so it still takes the file back.
    fixture.repair(0, &["--from", text(&fixture.backup)]).unwrap();
    fixture.cluster.restart(0).await;
    fixture.assert_intact().await;
    assert!(!fixture.run(&["audit", "list"]).unwrap().contains(LOST));
}

#[tokio::test]
async fn a_loss_is_refused_if_a_named_backup_cannot_be_read() {
    let fixture = Fixture::stopped(1).await;
    let file = fixture.file(0, "segment");
    fixture.damage(0, &file, Damage::Missing);
    let (compressed, empty) = (path(&fixture, "prod.backup.gz"), path(&fixture, "empty"));
    fs::write(&compressed, [0x1f; 4096]).unwrap();
    fs::create_dir(&empty).unwrap();
    let scheduled = path(&fixture, "scheduled");
    fs::create_dir(&scheduled).unwrap();
    fs::copy(&compressed, scheduled.join("prod.backup")).unwrap();
    let packed = path(&fixture, "packed");
    fs::create_dir(&packed).unwrap();
    fs::copy(&compressed, packed.join("prod.backup.gz")).unwrap();
    let sources = [&compressed, &empty, &scheduled, &packed].map(|source| ["--from", text(source)]);
    let sources = sources.concat();
    let error = fixture
        .repair(0, &[&sources[..], &RECORD_LOST[..]].concat())
        .unwrap_err();
    for expected in [
        "prod.backup.gz may have a copy",
        "empty has no copy",
        "scheduled may have a copy",
        "packed may have a copy",
        "Nothing was recorded as lost",
    ] {
        assert!(error.contains(expected), "{error}");
    }
    let repaired = fixture.repair(0, &["--from", text(&fixture.backup)]).unwrap();
    assert!(repaired.contains(name_of(&file)), "{repaired}");
}

#[tokio::test]
async fn a_loss_is_refused_until_every_member_has_confirmed_that_it_has_no_copy() {
    let mut fixture = Fixture::stopped(3).await;
    let files = [0, 1, 2].map(|node| fixture.file(node, "segment"));
    let intact = fixture.damage(0, &files[0], Damage::Missing);
    fixture.damage(1, &files[1], Damage::Flipped);
    start_waiting(&mut fixture, 1).await;
    let unknown = fixture.repair(0, &RECORD_LOST).unwrap_err();
    assert!(unknown.contains("--gone node-3"), "{unknown}");
    fixture.cluster.stop(1).await;

    // A member that has the file supplies it, whatever the operator claims.
    fixture.cluster.spawn(2);
    let claim = [&RECORD_LOST[..], &["--gone", "node-3"]].concat();
    let repaired = eventually("the member responds", TIMEOUT, async || fixture.repair(0, &claim)).await;
    assert!(
        repaired.contains("from node-3") && fs::read(&files[0]).unwrap() == intact,
        "{repaired}"
    );
    fixture.cluster.stop(2).await;

    fixture.damage(0, &files[0], Damage::Truncated);
    fixture.damage(2, &files[2], Damage::Stale);
    for node in [1, 2] {
        start_waiting(&mut fixture, node).await;
    }
    fixture.repair(0, &RECORD_LOST).unwrap();
    for node in [1, 2] {
        fixture.cluster.stop(node).await;
        fs::remove_dir_all(&fixture.cluster.node(node).data_dir).unwrap();
    }
    fixture.cluster.restart(0).await;
    for (node, name) in [(1, "node-2"), (2, "node-3")] {
        fixture.cluster.spawn(node);
        for change in ["add", "promote"] {
            eventually("the node joins", TIMEOUT, async || {
                fixture.run(&["cluster", change, name])
            })
            .await;
        }
    }
    fixture.cluster.wait_until_serving().await;
    fixture.assert_serving().await;
    fixture.cluster.assert_digests_agree().await;
    let listed = fixture
        .run(&["audit", "list", "--addresses", &fixture.cluster.api(2)])
        .unwrap();
    assert!(listed.contains(LOST), "{listed}");
}

/// Records the loss on the only node and starts it. Returns all lost ranges.
async fn record_loss(fixture: &mut Fixture) -> Vec<Range<u64>> {
    let printed = fixture
        .repair(0, &[&RECORD_LOST[..], &["--json"]].concat())
        .unwrap();
    let first: Value = serde_json::from_str(printed.lines().next().unwrap()).unwrap();
    fixture.cluster.restart(0).await;
    fixture.assert_serving().await;
    let leaves = |range: &Value| range["first_leaf"].as_u64().unwrap()..range["end_leaf"].as_u64().unwrap();
    first["lost"].as_array().unwrap().iter().map(leaves).collect()
}

/// Kills the only node before it has flushed a read. Returns a checkpoint that covers the read, and the audit keys.
async fn crash_after_reading(fixture: &mut Fixture, secret: &str) -> (PathBuf, String) {
    fixture.read(secret, 1).await;
    let (previous, keys) = (
        path(fixture, "previous"),
        fixture.cluster.succeed(&["audit", "key"]),
    );
    fs::write(&previous, fixture.cluster.succeed(&["audit", "checkpoint"])).unwrap();
    fixture.cluster.kill(0).await;
    (previous, keys)
}

/// Whether an export of the log verifies as an extension of a checkpoint that `old_keys` signed.
fn extends_checkpoint(fixture: &Fixture, previous: &Path, old_keys: &str) -> bool {
    let (bundle, keys) = (
        path(fixture, "bundle"),
        fixture.cluster.succeed(&["audit", "key"]) + old_keys,
    );
    let options = ["--allow-lost", "--previous", text(previous)];
    fixture
        .cluster
        .succeed(&[&["audit", "export", "-o", text(&bundle)][..], &options[1..]].concat());
    let command = ["audit", "verify", text(&bundle), "--key", &keys, "--allow-pruned"];
    let verify = |options: &[&str]| fixture.run(&[&command[..], options].concat());
    verify(&options[..1]).expect("the bundle itself is intact");
    verify(&options).is_ok()
}

/// Starts a node that lacks a file, and returns once it responds to other members.
async fn start_waiting(fixture: &mut Fixture, node: usize) {
    let before = log_of(&fixture.cluster, node).len();
    fixture.cluster.spawn(node);
    eventually("the node waits", TIMEOUT, async || {
        let logged = log_of(&fixture.cluster, node).split_off(before);
        logged.contains("waiting for a copy").then_some(()).ok_or(logged)
    })
    .await;
}

fn assert_verifies_only_with_loss(fixture: &Fixture, bundle: &Path, keys: &str, options: &[&str]) {
    for result in verify(fixture, bundle, keys, options) {
        let printed = result.expect_err("entries are lost");
        assert!(printed.contains(LOST), "{printed}");
    }
    for result in verify(fixture, bundle, keys, &[options, &["--allow-lost"]].concat()) {
        let printed = result.expect("the loss is accepted");
        assert!(
            printed.contains(LOST) && !printed.contains("all records") && !printed.contains("all there"),
            "{printed}"
        );
    }
}

/// The results of `conclave audit verify` and `docs/verify_audit.py`.
fn verify(fixture: &Fixture, bundle: &Path, keys: &str, options: &[&str]) -> Vec<Result<String, String>> {
    let command = ["audit", "verify", text(bundle), "--key", keys, "--allow-pruned"];
    let mut results = vec![fixture.run(&[&command[..], options].concat())];
    if !has_python_module("cryptography") {
        skip("docs/verify_audit.py: it needs Python 3 with the package cryptography");
        return results;
    }
    let mut python = Command::new("python3");
    python.arg(repository().join("docs/verify_audit.py"));
    let output = python
        .args([text(bundle), keys, "--allow-pruned"])
        .args(options)
        .output()
        .unwrap();
    assert!(output.stderr.is_empty(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    results.push(if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    });
    results
}

/// The first events of the audit stream after an ID.
async fn stream_from(fixture: &Fixture, after: u64, count: usize) -> Vec<Value> {
    let printed = path(fixture, "events");
    let mut command = fixture.cluster.command();
    command.args([
        "audit",
        "follow",
        "--json",
        "--all",
        "--after",
        &after.to_string(),
    ]);
    let mut command = tokio::process::Command::from(command);
    let _follower = command
        .stdout(fs::File::create(&printed).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    eventually("the events arrive", TIMEOUT, async || {
        let lines = fs::read_to_string(&printed).unwrap();
        let events: Vec<Value> = lines
            .lines()
            .take(count)
            .flat_map(serde_json::from_str::<Value>)
            .collect();
        if events.len() == count {
            Ok(events)
        } else {
            Err(lines)
        }
    })
    .await
}

fn path(fixture: &Fixture, name: &str) -> PathBuf {
    fixture.cluster.path().join(name)
}
