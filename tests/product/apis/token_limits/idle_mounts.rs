//! Periodic jobs read nothing of a mount that has no work, and still do the work that becomes due.

use super::{partial_access::write, start};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests::metric, vault::Vault};
use futures::{StreamExt, stream};
use serde_json::json;

/// More than a job that runs every second rechecks in one round.
const MOUNT_COUNT: usize = 120;

async fn add_mounts(root: &Vault, kind: &str) {
    let add = async |number| write(root, &format!("sys/mounts/{kind}{number}"), json!({"type": kind})).await;
    stream::iter(0..MOUNT_COUNT).for_each_concurrent(8, add).await;
}

/// Waits until a job has completed another round.
async fn wait_for_round(cluster: &TestCluster, task: &str) {
    let name = format!(r#"conclave_task_last_success_timestamp_seconds{{task="{task}"}}"#);
    let last_success = async || metric(cluster, 0, &name).await;
    let before = last_success().await;
    eventually("the job completes a round", TIMEOUT, async || {
        (last_success().await > before)
            .then_some(())
            .ok_or_else(|| task.to_owned())
    })
    .await;
}

#[tokio::test]
async fn an_idle_node_reads_fewer_rows_than_it_has_mounts() {
    let (cluster, root) = start().await;
    for kind in ["database", "pki"] {
        add_mounts(&root, kind).await;
    }
    wait_for_round(&cluster, "pki-crls").await;
    eventually("the jobs skip the idle mounts", 2 * TIMEOUT, async || {
        let rows_read = async || metric(&cluster, 0, "conclave_state_rows_read_total").await;
        let before = rows_read().await;
        // The rounds of the other jobs are more frequent.
        wait_for_round(&cluster, "pki-crls").await;
        wait_for_round(&cluster, "database-rotation").await;
        let rows = rows_read().await - before;
        (rows < MOUNT_COUNT as f64)
            .then_some(())
            .ok_or(format!("{rows} rows"))
    })
    .await;
}
