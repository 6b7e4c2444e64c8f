//! The guarantees of repeated reads (rule 20 of docs/dev/rules.md). `entries` tests what is logged, and `changes` that a
//! window grants nothing.

mod changes;
mod entries;

use conclave_proto::messages::AuditEntry;
use conclave_testkit::{
    TestCluster,
    requests::{self, metric},
    setec::TestResponse,
    vault::Vault,
};
use serde_json::{Value, json};

/// Longer than any test, so that no window ends by itself.
const LONG_WINDOW_S: u32 = 300;
const POLICY: &str = r#"path "+/data/*" { capabilities = ["read"] }"#;

/// An audit entry about successful reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Entry {
    /// One read that opens no window.
    Single,
    /// One read that opens a window.
    Opening,
    /// This many reads in a window.
    Count(u32),
}

async fn set_window(root: &Vault, mount: &str, window_s: u32) {
    let body = json!({"repeated_read_window": window_s});
    change(root, &format!("sys/mounts/{mount}/tune"), body).await;
}

/// Enables a KV v2 mount with repeated reads, and writes its secret `app`.
async fn create_mount(root: &Vault, mount: &str) {
    let body = json!({"type": "kv-v2", "config": {"repeated_read_window": LONG_WINDOW_S}});
    change(root, &format!("sys/mounts/{mount}"), body).await;
    change(
        root,
        &format!("{mount}/data/app"),
        json!({"data": {"mount": mount}}),
    )
    .await;
}

async fn change(root: &Vault, path: &str, body: Value) {
    let response = root.post(path, body).await;
    assert!(
        matches!(response.status, 200 | 204),
        "{path}: {}",
        response.text()
    );
}

/// Reads twice, and asserts that the node served the second read in a window.
async fn open_window(cluster: &TestCluster, node: usize, read: impl AsyncFn() -> TestResponse) {
    read().await.expect(200);
    let earlier_reads = reads_in_windows(cluster, node).await;
    read().await.expect(200);
    assert_eq!(reads_in_windows(cluster, node).await, earlier_reads + 1.0);
}

async fn reads_in_windows(cluster: &TestCluster, node: usize) -> f64 {
    metric(cluster, node, "conclave_repeated_reads_total").await
}

/// The entries about successful reads of a secret, oldest first.
async fn entries_of(cluster: &TestCluster, secret: &str) -> Vec<Entry> {
    read_entries(cluster, secret)
        .await
        .iter()
        .map(Entry::of)
        .collect()
}

async fn read_entries(cluster: &TestCluster, secret: &str) -> Vec<AuditEntry> {
    let mut entries = requests::audit(cluster).await;
    entries.retain(|entry| {
        entry.action == "get" && entry.outcome == "done" && entry.secret.as_deref() == Some(secret)
    });
    entries
}

impl Entry {
    fn of(entry: &AuditEntry) -> Self {
        assert_eq!(entry.error, None);
        let detail = entry.detail.as_deref().unwrap_or_default();
        if detail.contains("counts earlier reads") {
            return Self::Count(entry.attempts);
        }
        assert_eq!(entry.attempts, 1, "{entry:?}");
        match detail.contains("opens a window") {
            true => Self::Opening,
            false => Self::Single,
        }
    }
}
