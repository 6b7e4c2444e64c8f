//! `--fallback` with `--watch`.

use super::{
    APPROLE, FILE, ONLINE, add_approle, assert_fails, cluster_with, file_path, printed, printed_offline,
    rotate, run, run_script,
};
use crate::commands::run::supervisor::{IDLE, Supervisor, WATCH};
use conclave_client::{PutOptions, store::Location};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    requests::audit,
    scaleway::{Scaleway, id},
};
use serde_json::json;
use std::{fs, process::Command};

/// The requests of a watch must succeed on a busy host.
const OFFLINE_FIRST: &str = "--fallback-timeout 1s";

pub(super) fn watch_command(cluster: &TestCluster, options: &str) -> Command {
    let script = format!(r#"echo "started $A."; {IDLE}"#);
    run_script(cluster, &format!("{APPROLE} {WATCH} {options}"), &script)
}

async fn watch(cluster: &TestCluster, options: &str) -> Supervisor {
    let supervisor = Supervisor::start(cluster, watch_command(cluster, options));
    supervisor.wait_for("started one.").await;
    supervisor
}

async fn read_count(cluster: &TestCluster) -> usize {
    let entries = audit(cluster).await.into_iter();
    entries
        .filter(|entry| entry.action == "get" && entry.secret.as_deref() == Some("app/A"))
        .count()
}

async fn wait_for_new_file(cluster: &TestCluster, old: &[u8]) {
    eventually("the file is replaced", TIMEOUT, async || {
        let file = fs::read(file_path(cluster)).map_err(|error| error.to_string())?;
        (file != old)
            .then_some(())
            .ok_or_else(|| "it is unchanged".to_owned())
    })
    .await;
}

#[tokio::test]
async fn a_watch_that_starts_offline_logs_in_later_and_restarts_only_for_a_change() {
    let mut cluster = cluster_with(&[("app/A", "one")]).await;
    add_approle(&cluster).await;
    assert_eq!(printed(&mut run(&cluster, APPROLE, ONLINE)), "one");
    let (reads, file) = (
        read_count(&cluster).await,
        fs::read(file_path(&cluster)).expect("the file"),
    );
    cluster.kill(0).await;
    let supervisor = watch(&cluster, &format!("{FILE} {OFFLINE_FIRST}")).await;
    assert!(supervisor.output().contains("from the fallback file"));

    cluster.restart(0).await;
    wait_for_new_file(&cluster, &file).await;
    assert!(read_count(&cluster).await > reads);
    rotate(&cluster, "app/A", "two").await;
    supervisor.wait_for("started two.").await;
    assert_eq!(supervisor.starts(), 2, "{}", supervisor.output());

    cluster.kill(0).await;
    let mut command = run(&cluster, APPROLE, OFFLINE_FIRST);
    assert_eq!(printed_offline(&mut command, "no node can be reached"), "two");
}

#[tokio::test]
async fn a_watch_confirms_the_file_and_a_denial_deletes_it() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    let supervisor = watch(&cluster, &format!("{} {ONLINE}", FILE.replace("1h", "5s"))).await;
    // Only the time of the confirmation can differ.
    wait_for_new_file(&cluster, &fs::read(file_path(&cluster)).expect("the file")).await;
    root.delete("sys/policies/acl/app").await.expect(204);
    supervisor
        .wait_for("the fallback file secrets.age was deleted")
        .await;
    assert!(!file_path(&cluster).exists());
    assert_eq!(supervisor.starts(), 1, "{}", supervisor.output());
}

#[tokio::test]
async fn a_watch_learns_of_a_new_limit_without_a_read() {
    let cluster = cluster_with(&[]).await;
    add_approle(&cluster).await;
    let scaleway = Scaleway::full(&cluster).await;
    let secret = scaleway.create("A", json!({"path": "/app"})).await;
    scaleway.add(id(&secret), b"one").await;
    let supervisor = watch(&cluster, &format!("{FILE} {ONLINE}")).await;
    let reads = read_count(&cluster).await;
    let version = format!("secrets/{}/versions/1", id(&secret));
    let body = json!({"ephemeral_properties": {"expires_once_accessed": true, "action": "disable"}});
    scaleway.patch(&version, body).await.expect(200);
    supervisor.wait_for(r#""app/A" has a read limit"#).await;
    assert!(!file_path(&cluster).exists());
    assert_eq!(read_count(&cluster).await, reads);
}

#[tokio::test]
async fn a_rejected_login_after_an_offline_start_deletes_the_file() {
    let mut cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    assert_eq!(printed(&mut run(&cluster, APPROLE, ONLINE)), "one");
    root.delete("auth/approle/role/web").await.expect(204);
    cluster.kill(0).await;
    let supervisor = watch(&cluster, &format!("{FILE} {OFFLINE_FIRST}")).await;
    cluster.restart(0).await;
    supervisor
        .wait_for("the fallback file secrets.age was deleted")
        .await;
    assert!(!file_path(&cluster).exists());
}

#[tokio::test]
async fn a_token_that_is_revoked_early_deletes_the_file_until_a_login_succeeds() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    let supervisor = watch(&cluster, &format!("{FILE} {ONLINE}")).await;
    let response = root.post("sys/leases/revoke-prefix/auth/approle/login", json!({}));
    response.await.expect(204);
    supervisor
        .wait_for("; the fallback file secrets.age was deleted")
        .await;
    supervisor.wait_for("secrets.age was written again").await;
    assert!(file_path(&cluster).exists());
}

#[tokio::test]
async fn after_a_rejected_login_the_old_token_does_not_write_the_file() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    // The first renewal is cut short, which causes a login while the token is still valid.
    let ttl = json!({"token_ttl": "10s", "token_max_ttl": "10s"});
    root.post("auth/approle/role/web", ttl).await.expect(204);
    let supervisor = watch(&cluster, &format!("{FILE} {ONLINE}")).await;
    fs::write(cluster.path().join("secret-id"), "revoked").expect("a file");
    supervisor.wait_for("secrets.age was deleted").await;
    supervisor.wait_for("current values: denied").await;
    let output = supervisor.output();
    assert!(
        !output.contains("written again") && !file_path(&cluster).exists(),
        "{output}"
    );
    let deletion = output.lines().find(|line| line.contains("was deleted"));
    assert!(
        deletion.is_some_and(|line| line.contains("the login at")),
        "{output}"
    );
}

#[tokio::test]
async fn a_file_that_another_start_deleted_returns_only_after_a_login() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    let supervisor = watch(&cluster, &format!("{FILE} {ONLINE}")).await;
    fs::remove_file(file_path(&cluster)).expect("the file exists");
    supervisor.wait_for("secrets.age was written again").await;

    // The watch's token outlives the role.
    root.delete("auth/approle/role/web").await.expect(204);
    assert_fails(&mut run(&cluster, APPROLE, ONLINE), 4, "secrets.age was deleted");
    rotate(&cluster, "app/A", "two").await;
    supervisor.wait_for("started two.").await;
    assert!(!file_path(&cluster).exists(), "{}", supervisor.output());
}

#[tokio::test]
async fn a_watch_and_its_file_follow_a_path_to_another_mount() {
    let mut cluster = cluster_with(&[]).await;
    for mount in ["blue", "green"] {
        cluster.succeed(&["api", "write", &format!("sys/mounts/{mount}"), "type=kv-v2"]);
        let store = cluster.client().store(&Location::new(None, Some(mount)));
        let written = store
            .put("app/A", mount.as_bytes(), PutOptions::activating())
            .await;
        assert_eq!(written.expect("a put").version, 1);
    }
    let selection = "--mount blue --prefix app/";
    let options = format!("{selection} {WATCH} {FILE} {ONLINE}");
    let script = format!(r#"echo "started $A."; {IDLE}"#);
    let supervisor = Supervisor::start(&cluster, run_script(&cluster, &options, &script));
    supervisor.wait_for("started blue.").await;
    cluster.succeed(&["api", "write", "sys/remount", "from=blue", "to=old"]);
    cluster.succeed(&["api", "write", "sys/remount", "from=green", "to=blue"]);
    supervisor.wait_for("started green.").await;

    cluster.kill(0).await;
    let mut command = run(&cluster, selection, OFFLINE_FIRST);
    assert_eq!(printed_offline(&mut command, "no node can be reached"), "green");
}

#[tokio::test]
async fn neither_a_deletion_below_a_prefix_nor_a_rejected_value_costs_the_file() {
    let mut cluster = cluster_with(&[("app/A", "one"), ("app/B", "two")]).await;
    add_approle(&cluster).await;
    let supervisor = watch(&cluster, &format!("{FILE} {ONLINE}")).await;
    cluster.client().delete("app/B").await.expect("a deletion");
    supervisor.wait_for("B changed; restarting").await;
    rotate(&cluster, "app/A", "a NUL byte: \0").await;
    supervisor.wait_for("keeps the previous ones").await;
    let output = supervisor.output();
    assert!(!output.contains("was deleted"), "{output}");

    // An outage that interrupts the check of the stored version would delete the file.
    drop(supervisor);
    cluster.kill(0).await;
    let mut command = run(&cluster, APPROLE, OFFLINE_FIRST);
    assert_eq!(printed_offline(&mut command, "no node can be reached"), "one");
}

#[tokio::test]
async fn a_watch_with_a_rejected_value_notices_that_the_stored_version_is_destroyed() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    add_approle(&cluster).await;
    let supervisor = watch(&cluster, &format!("{FILE} {ONLINE}")).await;
    rotate(&cluster, "app/A", "a NUL byte: \0").await;
    supervisor.wait_for("keeps the previous ones").await;
    let store = cluster.client().store(&Location::default());
    store.destroy_version("app/A", 1).await.expect("a deletion");
    supervisor.wait_for("secrets.age was deleted").await;
    assert!(!file_path(&cluster).exists());
}

#[tokio::test]
async fn a_watch_reports_that_the_last_secret_below_a_prefix_was_deleted() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    add_approle(&cluster).await;
    let supervisor = watch(&cluster, &format!("{FILE} {ONLINE}")).await;
    cluster.client().delete("app/A").await.expect("a deletion");
    supervisor
        .wait_for("the last secret under secret/app/ was deleted")
        .await;
}
