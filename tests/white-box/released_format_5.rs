//! What release 0.5.0 stored in addition to 0.4.0 opens in this build: the records and fields of state machine version 15, and
//! a fallback file. `tests/released/make-format-5` created the fixtures.

use crate::{
    released::{path, run, text},
    released_fixture::{Fixture, assert_includes, builder, read_data, string},
};
use conclave_testkit::{TestCluster, programs::json_lines};
use serde_json::Value;
use std::fs;

const FORMAT_5: Fixture = Fixture("format-5");

#[tokio::test]
async fn data_directories_open_and_their_history_is_undone() {
    let cluster = FORMAT_5.start(builder()).await;
    FORMAT_5.assert_contexts_work(&cluster);
    FORMAT_5
        .assert_stream_resumes(&cluster, &["siem-position", "siem-position.source"])
        .await;
    // This rotates the keys, so the rest uses data that this build has re-encrypted. The backup's data is as released.
    FORMAT_5.assert_history_continues(&cluster).await;
    assert_everything_works(&cluster).await;
}

#[tokio::test]
async fn the_backup_is_restored_with_its_deleted_namespace() {
    let cluster = FORMAT_5.restore(builder(), &["--keep-credentials"]).await;
    FORMAT_5.assert_export_verifies(&cluster).await;
    assert_everything_works(&cluster).await;

    // Only a restore restarts the seven days, so the data directories no longer have it.
    run(&cluster, &["namespace", "restore", "deleted"]).await;
    let root = FORMAT_5.root(&cluster);
    let namespace = read_data(&root, "sys/namespaces/deleted").await;
    assert_eq!(namespace["custom_metadata"]["owner"], "platform");
    let secret = read_data(&root, "deleted/kv/db").await;
    assert_eq!(secret["password"], "in a deleted namespace");
}

#[tokio::test]
async fn the_fallback_file_is_read() {
    let cluster = FORMAT_5.unstarted_nodes(builder().nodes(1)).await;
    let [file, key] = ["secrets.age", "fallback.key"].map(|name| {
        let copy = cluster.path().join(name);
        fs::copy(FORMAT_5.file(name), &copy).expect("the file is copied");
        path(&copy)
    });
    let issued = FORMAT_5.read_json("issued.json");
    let mut command = cluster.command_as(None);
    command
        .env_remove("CONCLAVE_CA")
        .env("CONCLAVE_TOKEN", FORMAT_5.read("root-token").trim())
        .args(["run", "--ca-sha256", string(&issued["ca_sha256"]), "--timeout=1s"])
        .args(["--fallback", &file, "--fallback-key-file", &key])
        .args(["--fallback-max-age=365d", "--fallback-timeout=1s"])
        .args(["--env=PASSWORD=app/password", "--", "printenv", "PASSWORD"]);
    let output = command.output().expect("the CLI runs");
    // No option accepts a file after a year. Its age is checked last, after its key, format, cluster, caller and selection.
    let is_too_old = String::from_utf8_lossy(&output.stderr).contains("it is too old");
    assert!(text(&output) == "second\n" || is_too_old, "{output:?}");
}

async fn assert_everything_works(cluster: &TestCluster) {
    FORMAT_5.assert_responses_are_unchanged(cluster).await;
    // The dates in history and the audit log also show that the correction of the time still applies.
    for line in FORMAT_5.read("commands.jsonl").lines() {
        let expected: Value = serde_json::from_str(line).expect("JSON");
        let command = string(&expected["command"]);
        let arguments: Vec<&str> = ["--json"].into_iter().chain(command.split(' ')).collect();
        let output = json_lines(&run(cluster, &arguments).await);
        assert_includes(&Value::Array(output), &expected["output"], command);
    }

    let history = ["--json", "history", "--kind=policy", "--name=edited"];
    let history = json_lines(&run(cluster, &history).await);
    run(
        cluster,
        &["undo", string(&history[0]["changes"][0]["id"]), "--yes"],
    )
    .await;
    let policy = read_data(&FORMAT_5.root(cluster), "sys/policies/acl/edited").await;
    assert!(string(&policy["policy"]).contains("first"), "{policy}");
}
