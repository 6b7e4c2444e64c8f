//! Neither retention nor `--latest` takes one history's backups for another's.

use super::{
    assert_contains, expect_exit, fill, json_of,
    lab::{Lab, exists},
    next_backup, text, wait_for,
};
use conclave_testkit::{
    TestCluster,
    node_files::{configure, copy, section},
    programs::json_lines,
    requests::{log, metric},
};
use std::{fs, path::Path};

const OTHER_HISTORY: &str = "conclave_backup_other_history_files";

/// Waits until the node reports another history, and returns the newest file of that.
async fn wait_for_other_history(cluster: &TestCluster) -> String {
    let other = wait_for(cluster, 0, "another history is found", |status| {
        status.other_history.clone()
    })
    .await;
    assert!(metric(cluster, 0, OTHER_HISTORY).await > 0.0);
    let status = cluster.succeed(&["status"]);
    assert_contains(&status, "retention is stopped");
    assert_contains(&status, &other.locations[0]);
    let doctor = cluster.run(&["doctor"]);
    assert_contains(&String::from_utf8_lossy(&doctor.stdout), "Stop the copy");
    other.locations[0].clone()
}

/// Gives the first node a schedule that keeps one backup.
fn schedule_on_first_node(cluster: &TestCluster, to: &Path) {
    configure(cluster, 0, |config| {
        let settings = [
            ("to", text(to).into()),
            ("every", "1s".into()),
            ("keep", 1.into()),
        ];
        section(config, "backup")
            .extend(settings.map(|(key, value): (&str, toml::Value)| (key.to_owned(), value)));
    });
}

/// Starts two nodes, of which only the first takes backups. Returns once it has taken one with a history.
async fn start_two_nodes() -> TestCluster {
    let mut cluster = TestCluster::builder().nodes(2).start_only(&[]).launch();
    schedule_on_first_node(&cluster, &cluster.path().join("backups"));
    start_nodes(&mut cluster, &[0, 1]).await;
    wait_for(&cluster, 0, "a backup has an ID", |status| {
        status
            .last_success
            .clone()
            .filter(|last| last.location.contains("-id."))
    })
    .await;
    // The cluster has recorded that one once the next is complete.
    next_backup(&cluster).await;
    cluster
}

/// Starts nodes, and makes the first node the leader, because a follower takes a backup only after a delay.
async fn start_nodes(cluster: &mut TestCluster, nodes: &[usize]) {
    for node in nodes {
        cluster.spawn(*node);
    }
    cluster.wait_until_serving().await;
    if cluster.leader().await != 0 {
        cluster.succeed(&["cluster", "transfer", "node-1"]);
    }
}

/// Stops a node, and replaces its data directory with a copy.
async fn move_to_new_disk(cluster: &mut TestCluster, node: usize) {
    cluster.kill(node).await;
    let (data_dir, old) = (
        &cluster.node(node).data_dir,
        cluster.path().join(format!("old-{node}")),
    );
    fs::rename(data_dir, &old).expect("it is renamed");
    copy(&old, data_dir);
    let permissions = fs::metadata(&old).expect("a directory").permissions();
    fs::set_permissions(data_dir, permissions).expect("the mode is set");
}

#[tokio::test]
async fn a_member_on_a_new_disk_is_neither_another_history_nor_a_restart() {
    let mut cluster = start_two_nodes().await;
    move_to_new_disk(&mut cluster, 0).await;
    let backups = cluster.path().join("backups");
    let earlier_backups = json_of(&cluster, &["backup", "list", text(&backups)]);
    start_nodes(&mut cluster, &[0]).await;
    // The second begins only after the retention of the first.
    next_backup(&cluster).await;
    next_backup(&cluster).await;
    assert!(!log(&cluster, 0).contains("another history"));
    for backup in earlier_backups {
        assert!(!exists(backup["location"].as_str().expect("a location")));
    }
}

#[tokio::test]
async fn a_copy_of_every_member_is_another_history() {
    let mut cluster = start_two_nodes().await;
    for node in 0..2 {
        move_to_new_disk(&mut cluster, node).await;
    }
    start_nodes(&mut cluster, &[0, 1]).await;
    wait_for(&cluster, 0, "another history is found", |status| {
        status.other_history.clone()
    })
    .await;
}

#[tokio::test]
async fn a_clone_deletes_nothing_and_both_histories_alert() {
    let (mut lab, mut original) = Lab::start().await;
    let mut clone = lab.snapshot(&original);
    lab.run(&mut original).await;
    // The clone gets the higher index and the later time.
    lab.run_with(&mut clone, async |cluster| fill(cluster, 40, 1).await)
        .await;
    assert!(exists(&original.newest()));
    let error = lab.latest(&[]).expect_err("it must not choose");
    for part in ["more than one history", &original.newest(), &clone.newest()] {
        assert_contains(&error, part);
    }
    assert!(lab.latest(&["--allow-older"]).is_err());
    assert_eq!(
        lab.run_with(&mut clone, wait_for_other_history).await,
        original.newest()
    );
    assert_eq!(
        lab.run_with(&mut original, wait_for_other_history).await,
        clone.newest()
    );

    // A downloaded backup has no history of its own, and hides nothing.
    let download = format!("{}/manual.backup", lab.address());
    lab.run_with(&mut clone, async |cluster| {
        cluster.succeed(&["backup", "-o", &download])
    })
    .await;
    let entry_of = |file: &str| json_of(&lab.cluster, &["backup", "verify", file])[0]["entry"].as_u64();
    for backup in lab
        .backups()
        .iter()
        .filter(|backup| entry_of(backup) > entry_of(&download))
    {
        fs::remove_file(backup).expect("it is deleted");
    }
    assert_contains(
        &lab.latest(&[]).expect_err("it must not choose"),
        "more than one history",
    );

    lab.remove_all_but(&original);
    assert_eq!(lab.latest(&[]), Ok(original.newest()));
    let old = lab.run_with(&mut original, next_backup).await;
    assert!(!exists(&old.location), "retention resumes");
}

#[tokio::test]
async fn a_snapshot_of_a_stopped_cluster_keeps_and_names_the_newest_backup_of_the_original() {
    let (mut lab, mut original) = Lab::start().await;
    let mut clone = lab.snapshot(&original);
    for _ in 0..2 {
        let own = lab.run_with(&mut clone, next_backup).await;
        assert!(exists(&original.newest()) && !exists(&own.location));
        assert_contains(&lab.warnings_of_latest(), &original.newest());
    }
    lab.run(&mut original).await;
    assert_contains(
        &lab.latest(&[]).expect_err("it must not choose"),
        "more than one history",
    );
}

#[tokio::test]
async fn a_copy_of_a_stopped_cluster_leaves_it_its_newest_backup() {
    let (mut lab, original) = Lab::start().await;
    let mut clone = lab.copy(&original);
    lab.run(&mut clone).await;
    assert!(exists(&original.newest()));
    assert_contains(
        &lab.latest(&[]).expect_err("it must not choose"),
        &original.newest(),
    );
    assert_eq!(
        lab.run_with(&mut clone, wait_for_other_history).await,
        original.newest()
    );
}

#[tokio::test]
async fn latest_does_not_choose_the_history_that_a_rollback_abandoned() {
    let (mut lab, mut abandoned) = Lab::start().await;
    let mut rolled_back = lab.snapshot(&abandoned);
    lab.run_with(&mut abandoned, async |cluster| fill(cluster, 100, 1).await)
        .await;
    lab.run(&mut rolled_back).await;
    let error = lab.latest(&[]).expect_err("it must not choose");
    assert_contains(&error, &rolled_back.newest());

    // Files without an ID show the fork only by their times and indexes.
    for backup in lab.backups() {
        let (start, rest) = backup.split_once("-id.").expect("an ID");
        let (_, end) = rest.split_once('-').expect("a node");
        fs::rename(&backup, format!("{start}-{end}")).expect("it is renamed");
    }
    assert_contains(
        &lab.latest(&[]).expect_err("it must not choose"),
        "more than one history",
    );
}

#[tokio::test]
async fn latest_does_not_choose_between_a_restored_copy_and_its_original() {
    let (mut lab, mut original) = Lab::start().await;
    let original_id =
        json_of(&lab.cluster, &["backup", "verify", &original.newest()])[0]["cluster_id"].clone();
    let only_original = ["--cluster", original_id.as_str().expect("an ID")];
    let (mut rehearsal, keys) = lab.rehearse(&original.newest()).await;
    let error = lab.latest(&[]).expect_err("the keys may be outdated");
    assert_contains(&error, "--allow-older");
    assert_contains(&error, &only_original.join(" "));
    assert!(!error.contains("one of 1 such"), "{error}");
    assert_eq!(lab.latest(&only_original), Ok(original.newest()));
    // The original has no later backup, as after a real restore.
    let copy_id = json_of(&lab.cluster, &["backup", "verify", &rehearsal.newest()])[0]["cluster_id"].clone();
    let only_copy = ["--cluster", copy_id.as_str().expect("an ID")];
    let both_keys = lab.keys.clone() + &keys;
    for keys in [keys, both_keys] {
        lab.keys = keys;
        let error = lab.latest(&["--allow-older"]).expect_err("it must not choose");
        for part in ["--cluster ID", only_original[1], only_copy[1]] {
            assert_contains(&error, part);
        }
        assert_eq!(lab.latest(&only_copy), Ok(rehearsal.newest()));
    }

    lab.run(&mut original).await;
    lab.run(&mut rehearsal).await;
    let error = lab.latest(&[]).expect_err("it must not choose");
    assert_contains(&error, "a restored copy of");
    assert_contains(&error, &format!("with entries that {} lacks", only_copy[1]));
    assert_contains(&error, "--cluster ID");
    assert_eq!(lab.latest(&only_original), Ok(original.newest()));

    // The original's later backups also count if the keys do not verify them.
    lab.run_with(&mut original, async |cluster| {
        cluster.succeed(&["seal", "rotate", "--after-leak"])
    })
    .await;
    lab.run(&mut rehearsal).await;
    assert!(lab.latest(&[]).is_err());
}

#[tokio::test]
async fn outdated_keys_give_an_older_backup_only_with_a_flag() {
    let (mut lab, mut original) = Lab::start().await;
    // Retention keeps it, because the cluster is restarted.
    let old = original.newest();
    let rotate = async |cluster: &TestCluster| {
        cluster.succeed(&["seal", "rotate", "--after-leak"]);
        cluster.succeed(&["audit", "key"])
    };
    let new_keys = lab.run_with(&mut original, rotate).await;
    let error = lab.latest(&[]).expect_err("newer backups exist");
    for part in ["rotate --after-leak", "--allow-older", &original.newest()] {
        assert_contains(&error, part);
    }
    let config = text(&lab.cluster.node(0).config);
    let restore = [
        "restore",
        &lab.address(),
        "--latest",
        "--key",
        lab.keys.trim(),
        "--config",
        config,
    ];
    assert_contains(&expect_exit(&lab.cluster, &restore, 5), "--allow-older");

    let older = &json_lines(&lab.verify_latest(&["--allow-older"]))[0];
    assert_eq!(older["location"], old);
    assert_eq!(older["skipped"][0]["location"], original.newest());
    let restored = &json_of(&lab.cluster, &[&restore[..], &["--allow-older"]].concat())[0];
    assert_eq!(restored["skipped"], older["skipped"]);
    lab.keys += &new_keys;
    assert_eq!(lab.latest(&[]), Ok(original.newest()));
}

#[tokio::test]
async fn files_without_an_id_are_adopted_only_once() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let (to, download) = (cluster.path().join("backups"), cluster.path().join("download"));
    let summary = &json_of(&cluster, &["backup", "-o", text(&download)])[0];
    let [name, id] = ["cluster_name", "cluster_id"].map(|field| summary[field].as_str().expect("a text"));
    let directory = to.join(format!("{name}-{id}"));
    fs::create_dir_all(&directory).expect("a directory");
    let store = |time_ms: u64, entry: u64| {
        let time = jiff::Timestamp::from_millisecond(time_ms as i64).expect("a time");
        let file = directory.join(format!(
            "{}-{entry}-node-1.backup",
            time.strftime("%Y%m%dT%H%M%SZ")
        ));
        fs::copy(&download, &file).expect("a copy");
        file
    };
    let [time_ms, entry] = ["time_ms", "entry"].map(|field| summary[field].as_u64().expect("a number"));
    let adopted = store(time_ms, entry);
    cluster.stop(0).await;
    schedule_on_first_node(&cluster, &to);
    cluster.restart(0).await;
    next_backup(&cluster).await;
    next_backup(&cluster).await;
    let last = next_backup(&cluster).await;
    assert!(!adopted.exists());

    let later = store(last.time_ms, last.entry);
    assert_eq!(Path::new(&wait_for_other_history(&cluster).await), later);
    next_backup(&cluster).await;
    next_backup(&cluster).await;
    assert!(later.exists());
}

#[tokio::test]
async fn a_last_backup_that_is_gone_is_replaced_without_waiting() {
    let directory = tempfile::tempdir().expect("a directory");
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("backup.to", text(directory.path()));
    let mut cluster = builder.setting("backup.every", "1d").start().await;
    let first = wait_for(&cluster, 0, "there is a backup", |status| {
        status.last_success.clone().filter(|_| status.running.is_none())
    })
    .await;
    cluster.stop(0).await;
    fs::remove_file(&first.location).expect("it is deleted");
    cluster.restart(0).await;
    let second = wait_for(&cluster, 0, "there is a new backup", |status| {
        status.last_success.clone().filter(|last| *last != first)
    })
    .await;
    assert!(exists(&second.location));
}

/// A leader's files must not look foreign to its followers or its successor.
#[tokio::test]
async fn one_history_on_three_nodes_has_no_other_history() {
    let directory = tempfile::tempdir().expect("a directory");
    let to = text(directory.path());
    let builder = TestCluster::builder()
        .setting("backup.to", to)
        .setting("backup.every", "1s");
    let mut cluster = builder.setting("backup.keep", "1").start().await;
    let keys = cluster.succeed(&["audit", "key"]);
    let first = next_backup(&cluster).await;
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    cluster.wait_for_new_leader(leader).await;
    cluster.restart(leader).await;
    for _ in 0..3 {
        next_backup(&cluster).await;
    }
    assert!(!exists(&first.location));
    for node in 0..3 {
        assert!(!log(&cluster, node).contains("another history"));
        cluster.kill(node).await;
    }
    cluster.succeed(&["backup", "verify", to, "--latest", "--key", keys.trim()]);
}
