//! Missing, truncated, flipped and stale audit files are replaced with copies that have the recorded hash.

mod fixture;
mod loss;

use crate::{
    audit_files::FILE_KINDS,
    corruption::{Corruption, log_of},
};
use conclave_testkit::{TIMEOUT, eventually};
use fixture::{Damage, Fixture, name_of, text};
use serde_json::json;
use std::fs;

#[tokio::test]
async fn one_node_repairs_each_kind_of_file_from_a_backup_or_its_other_files() {
    let mut fixture = Fixture::stopped(1).await;
    for kind in FILE_KINDS {
        for damage in Damage::ALL {
            let file = fixture.file(0, kind);
            let intact = fixture.damage(0, &file, damage);
            if kind == "heads" {
                fixture.cluster.restart(0).await;
                fixture.cluster.stop(0).await;
            } else {
                let logged = fixture.failed_start(0).await;
                let names_remedy = logged.contains("`conclave cluster repair`");
                assert!(
                    logged.contains(name_of(&file)) && names_remedy,
                    "{damage:?}: {logged}"
                );
                let unrepaired = fixture.repair(0, &[]).expect_err("there is no copy");
                assert!(unrepaired.contains(name_of(&file)), "{damage:?}: {unrepaired}");
                let repaired = fixture.repair(0, &["--from", text(&fixture.backup)]);
                assert!(repaired.expect("a repair").contains(name_of(&file)));
            }
            assert!(fs::read(&file).unwrap() == intact, "{kind}, {damage:?}");
        }
    }
    fixture.cluster.restart(0).await;
    fixture.assert_intact().await;
}

#[tokio::test]
async fn only_a_copy_with_the_recorded_hash_is_used() {
    let fixture = Fixture::stopped(1).await;
    let file = fixture.file(0, "segment");
    let intact = fixture.damage(0, &file, Damage::Missing);
    let copies = fixture.cluster.path().join("copies");
    let copy = copies.join("state").join(name_of(&file));
    fs::create_dir_all(copies.join("state")).unwrap();
    fs::write(&copy, &intact).unwrap();
    Corruption::FlipEarly.apply(&copy);
    let not_a_backup = text(&copy);
    let sources = ["--from", not_a_backup, "--from", text(&copies)];
    fixture.repair(0, &sources).expect_err("the copy differs");
    assert!(!file.exists());

    fs::write(&copy, &intact).unwrap();
    fixture.repair(0, &sources).expect("a repair");
    assert!(fs::read(&file).unwrap() == intact);
}

#[tokio::test]
async fn a_member_fetches_each_kind_of_file_before_it_starts() {
    let mut fixture = Fixture::stopped(3).await;
    fixture.start_all().await;
    let keys = fixture.cluster.succeed(&["audit", "key"]);
    for kind in FILE_KINDS {
        for damage in Damage::ALL {
            fixture.cluster.stop(2).await;
            let file = fixture.file(2, kind);
            let intact = fixture.damage(2, &file, damage);
            fixture.cluster.restart(2).await;
            assert!(fs::read(&file).unwrap() == intact, "{kind}, {damage:?}");
        }
    }
    // A node that was wiped would have a new key.
    assert_eq!(fixture.cluster.succeed(&["audit", "key"]), keys);
    fixture.assert_intact().await;
}

#[tokio::test]
async fn members_that_cannot_start_repair_each_other() {
    let mut fixture = Fixture::stopped(3).await;
    // Each file is left on one node.
    for node in 0..3 {
        let files = [
            fixture.file(node, "segment"),
            fixture.file(node, "pruned"),
            fixture.files(node, "segment").remove(0),
        ];
        for (_, file) in files.iter().enumerate().filter(|(position, _)| *position != node) {
            fixture.damage(node, file, Damage::Missing);
        }
    }
    fixture.start_all().await;
    fixture.assert_intact().await;
}

#[tokio::test]
async fn a_running_member_sends_clients_elsewhere_and_repairs_a_segment() {
    let mut fixture = Fixture::stopped(3).await;
    fixture.start_all().await;
    let http = fixture.cluster.http(Some(&fixture.cluster.administrator()));
    let url = format!("{}/conclave/v1/audit/list", fixture.cluster.api(0));
    let segments = fixture.files(0, "segment");
    // Segments after the heads file have been opened at startup, and an open file survives its deletion. The oldest may be
    // pruned, and so is not read.
    let damages = [Damage::Missing, Damage::Truncated, Damage::Flipped, Damage::Stale];
    let damaged = segments[1..].iter().zip(damages);
    let damaged: Vec<_> = damaged
        .map(|(file, damage)| (file, fixture.damage(0, file, damage)))
        .collect();

    let body = json!({"limit": 1000}).to_string();
    let request = http
        .post(&url)
        .header("content-type", "application/json")
        .body(body);
    assert_eq!(request.send().await.unwrap().status(), 503);
    fixture.cluster.succeed(&["audit", "list", "--limit", "0"]);

    let first_node = fixture.cluster.api(0);
    let list = ["audit", "list", "--limit", "0", "--addresses", &first_node];
    eventually("the node serves the search", TIMEOUT, async || {
        let listed = fixture.cluster.run(&list);
        listed.status.success().then_some(()).ok_or(format!("{listed:?}"))
    })
    .await;
    // A scan finds what no search reads.
    fixture.cluster.run(&["cluster", "verify"]);
    eventually("the files are repaired", TIMEOUT, async || {
        let is_corrupt = |(file, intact): &&(_, Vec<u8>)| fs::read(file).ok().as_ref() != Some(intact);
        let corrupt = damaged.iter().find(is_corrupt);
        corrupt.map_or(Ok(()), |(file, _)| Err(format!("{file:?}")))
    })
    .await;
    assert!(fixture.cluster.is_running(0));
    fixture.assert_intact().await;
}

#[tokio::test]
async fn a_node_without_a_copy_halts_as_soon_as_a_search_finds_the_corruption() {
    let mut fixture = Fixture::stopped(1).await;
    fixture.cluster.restart(0).await;
    let file = fixture.file(0, "segment");
    fixture.damage(0, &file, Damage::Flipped);
    assert!(
        !fixture
            .cluster
            .run(&["audit", "list", "--limit", "0", "--timeout", "2s"])
            .status
            .success()
    );
    assert!(!fixture.cluster.wait_for_exit(0).await.success());
    let logged = log_of(&fixture.cluster, 0);
    let last_line = logged.lines().last().unwrap_or_default();
    assert!(
        last_line.contains(name_of(&file)) && last_line.contains("`conclave cluster repair`"),
        "{logged}"
    );
}
