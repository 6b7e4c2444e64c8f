//! The metrics of a node's background tasks, compared with the table in the manual.

use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests};
use std::collections::BTreeMap;

const MANUAL: &str = include_str!("../../../docs/reference/monitoring.md");
/// The tasks that return when their work is done.
const FINITE_TASKS: [&str; 3] = ["development-mark", "grants-file", "restore-audit"];

#[tokio::test]
async fn the_metrics_name_every_task_and_none_fails() {
    let archive = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .setting("audit.archive", archive.path().to_str().expect("a path in UTF-8"))
        .setting("pki.listen", "127.0.0.1:0")
        .start()
        .await;
    let tasks = documented_tasks();
    assert!(tasks.len() > 20, "{tasks:?}");

    let metrics = requests::metrics(&cluster, 0).await;
    let last_successes = by_task(&metrics, "conclave_task_last_success_timestamp_seconds");
    let with_rounds = tasks.iter().filter(|(_, has_rounds)| **has_rounds);
    assert!(
        last_successes.keys().eq(with_rounds.map(|(task, _)| task)),
        "{last_successes:?}"
    );

    let is_running = |task: &str| if FINITE_TASKS.contains(&task) { 0.0 } else { 1.0 };
    let expected: BTreeMap<_, _> = tasks
        .keys()
        .map(|task| (task.clone(), is_running(task)))
        .collect();
    let metrics = eventually("the tasks have done their first work", TIMEOUT, async || {
        let metrics = requests::metrics(&cluster, 0).await;
        let running = by_task(&metrics, "conclave_task_running");
        let last_successes = by_task(&metrics, "conclave_task_last_success_timestamp_seconds");
        let has_succeeded = |task: &str| last_successes[task] > 1e9;
        if running == expected && has_succeeded("revocations") && has_succeeded("checkpoint-signing") {
            Ok(metrics)
        } else {
            Err(format!("{running:?} {last_successes:?}"))
        }
    })
    .await;
    let no_failures: BTreeMap<_, _> = tasks.into_keys().map(|task| (task, 0.0)).collect();
    assert_eq!(by_task(&metrics, "conclave_task_failures_total"), no_failures);

    cluster.stop(0).await;
    let log = std::fs::read_to_string(&cluster.node(0).log).expect("the node has a log");
    assert!(
        log.contains("stopped") && !log.contains("the background task"),
        "{log}"
    );
}

/// The names in the manual's table, and whether each has a last success.
fn documented_tasks() -> BTreeMap<String, bool> {
    let (_, section) = MANUAL
        .split_once("\n## Background tasks\n")
        .expect("the section exists");
    let lines = section.lines().take_while(|line| !line.starts_with("## "));
    let rows = lines.filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    rows.map(|(task, cells)| (task.to_owned(), !cells.ends_with("| |")))
        .collect()
}

fn by_task(metrics: &str, name: &str) -> BTreeMap<String, f64> {
    let prefix = format!("{name}{{task=\"");
    let series = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(&prefix)?.split_once("\"} "));
    series
        .map(|(task, value)| (task.to_owned(), value.parse().expect("a number")))
        .collect()
}
