//! Periodic jobs skip the mounts that have no work.

use super::{partial_access::write, start};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests::metric, vault::Vault};
use futures::{StreamExt, stream};
use serde_json::json;
use std::ops::Range;

/// More than a job that runs every second rechecks in one round.
const MOUNT_COUNT: usize = 120;

async fn add_mounts(root: &Vault, kind: &str, numbers: Range<usize>) {
    let add = async |number| write(root, &format!("sys/mounts/{kind}{number}"), json!({"type": kind})).await;
    stream::iter(numbers).for_each_concurrent(8, add).await;
}

/// Waits until a job has completed another round, and returns the number of scrapes that this took.
async fn wait_for_round(cluster: &TestCluster, task: &str) -> f64 {
    let name = format!(r#"conclave_task_last_success_timestamp_seconds{{task="{task}"}}"#);
    let (before, mut scrapes) = (metric(cluster, 0, &name).await, 1.0);
    eventually("the job completes a round", TIMEOUT, async || {
        scrapes += 1.0;
        let is_complete = metric(cluster, 0, &name).await > before;
        is_complete.then_some(scrapes).ok_or_else(|| task.to_owned())
    })
    .await
}

async fn rows_read(cluster: &TestCluster) -> f64 {
    metric(cluster, 0, "conclave_state_rows_read_total").await
}

async fn rows_per_scrape(cluster: &TestCluster) -> f64 {
    let mut rows = f64::MAX;
    for _ in 0..5 {
        let before = rows_read(cluster).await;
        rows = rows.min(rows_read(cluster).await - before);
    }
    rows
}

/// Asserts that a round of `task` after `request` comes to read hardly more rows with many mounts than with one.
/// A visit takes several rows.
async fn assert_flat_rounds(kind: &str, task: &str, round_count: u32, request: impl AsyncFn(&Vault)) {
    let (cluster, root) = start().await;
    let rows_of_round = async || {
        request(&root).await;
        let (scrape_rows, before) = (rows_per_scrape(&cluster).await, rows_read(&cluster).await);
        let scrapes = wait_for_round(&cluster, task).await;
        rows_read(&cluster).await - before - (scrapes + 1.0) * scrape_rows
    };
    let mean_rows = async || {
        let mut rows = 0.0;
        for _ in 0..round_count {
            rows += rows_of_round().await;
        }
        rows / f64::from(round_count)
    };
    add_mounts(&root, kind, 0..1).await;
    wait_for_round(&cluster, task).await;
    let baseline = mean_rows().await;
    add_mounts(&root, kind, 1..MOUNT_COUNT).await;
    wait_for_round(&cluster, task).await;
    // A minute after the mounts were created, maintenance writes a few entries, and the jobs recheck them.
    eventually("the job skips the idle mounts", 3 * TIMEOUT, async || {
        let rows = mean_rows().await;
        let is_flat = rows < baseline + 2.0 * MOUNT_COUNT as f64;
        is_flat
            .then_some(())
            .ok_or(format!("{baseline} rows, then {rows}"))
    })
    .await;
}

#[tokio::test]
async fn database_mounts_are_skipped_despite_audited_reads() {
    let read = async |root: &Vault| drop(root.get("sys/policies/acl/default").await.expect(200));
    // Connections and mounts are checked less often than roles.
    assert_flat_rounds("database", "database-rotation", 6, read).await;
}

#[tokio::test]
async fn pki_mounts_are_skipped_in_an_idle_cluster() {
    assert_flat_rounds("pki", "pki-crls", 1, async |_: &Vault| {}).await;
}
