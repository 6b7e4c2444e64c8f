//! What reports, searches, exports and audit devices say about a mount that counts repeated reads.

use super::{about_identity, about_secret, create_ada, log_in, report, text};
use conclave_proto::{
    audit_gap::GapKind,
    audit_search::{AuditSearchEntry, AuditSearchPage, AuditSearchRequest, AuditSelection},
    reports::{ConsumerRow, ExposureKind, ExposureRow, ReportRequest, ReportSummary},
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, programs::has_python_module, repository, skip, vault::Vault,
};
use conclave_types::time::timestamp;
use serde_json::{Value, json};
use std::{fs, process::Command};

const WINDOW: &str = "sys/mounts/secret/tune";

async fn read(client: &Vault, times: usize) {
    for _ in 0..times {
        client.fields("db").await;
    }
}

async fn search(cluster: &TestCluster, action: &str, since_ms: Option<u64>) -> AuditSearchPage {
    let mut selection = AuditSelection::default();
    (selection.secret, selection.actions) = (Some("db".to_owned()), vec![action.to_owned()]);
    selection.since_ms = since_ms;
    let request = AuditSearchRequest::new(selection);
    cluster.client().audit_search(&request).await.expect("a search")
}

fn during(mut request: ReportRequest, since_ms: Option<u64>, until_ms: Option<u64>) -> ReportRequest {
    (request.selection.since_ms, request.selection.until_ms) = (since_ms, until_ms);
    request
}

/// The rows of `ada`'s reads.
async fn exposure(cluster: &TestCluster, since_ms: Option<u64>, until_ms: Option<u64>) -> Vec<ExposureRow> {
    let request = during(about_identity("user:ada"), since_ms, until_ms);
    let (mut rows, _) = report::<ExposureRow>(&cluster.client(), &request).await;
    rows.retain(|row| row.kind == ExposureKind::Read);
    rows
}

fn versions_and_counts(rows: &[ExposureRow]) -> Vec<(u32, u64)> {
    rows.iter()
        .map(|row| (row.version.expect("a version"), row.count))
        .collect()
}

fn has_notice(summary: &ReportSummary, words: &str) -> bool {
    let coverage = summary.coverage.as_ref().expect("a coverage");
    coverage.notices.iter().any(|notice| notice.contains(words))
}

#[tokio::test]
async fn a_count_is_reported_at_the_time_of_its_reads() {
    let directory = tempfile::tempdir().expect("a directory");
    let builder = TestCluster::builder().nodes(1);
    let directories = json!([directory.path()]).to_string();
    let mut cluster = builder
        .setting("audit_devices.directories", &directories)
        .start()
        .await;
    let (root, device_file) = (Vault::root(&cluster), directory.path().join("audit.log"));
    let device = json!({"type": "file", "options": {"file_path": device_file}});
    root.post("sys/audit/file", device).await.expect(204);
    root.post(WINDOW, json!({"repeated_read_window": "60s"}))
        .await
        .expect(204);
    create_ada(&root).await;
    root.put("db", json!({"password": "one"})).await;
    let (ada, accessor) = log_in(&root).await;
    read(&ada, 5).await;
    read(&root, 2).await;

    let (rows, summary) = report::<ConsumerRow>(&cluster.client(), &about_secret("db")).await;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.reads)), [1, 1]);
    assert!(has_notice(&summary, "lower bounds"), "{summary:?}");
    let mentions_rollback = |summary: &ReportSummary| summary.notices.concat().contains("after a rollback");
    assert!(!mentions_rollback(&summary), "{summary:?}");

    // All counts are logged after the rotation, and the root token's after its only read of the new version.
    root.put("db", json!({"password": "two"})).await;
    read(&ada, 3).await;
    read(&root, 1).await;
    let (_, summary) = report::<ConsumerRow>(&cluster.client(), &about_secret("db")).await;
    assert!(mentions_rollback(&summary), "{summary:?}");
    let rotation_ms = search(&cluster, "put", None).await.records[1].entry.time_ms;
    root.post("auth/token/revoke-accessor", json!({"accessor": accessor}))
        .await
        .expect(204);
    cluster.stop(0).await;
    cluster.restart(0).await;
    let entries = search(&cluster, "get", None).await.records;
    let find_count = |version: u32, reads: u32| -> &AuditSearchEntry {
        let mut counts = entries.iter().filter(|count| count.last_read_ms.is_some());
        let count =
            counts.find(|count| (count.entry.version, count.entry.attempts) == (Some(version), reads));
        count.unwrap_or_else(|| panic!("{entries:?}"))
    };
    let (old_count, new_count) = (find_count(1, 4), find_count(2, 2));
    assert!(old_count.last_read_ms < Some(rotation_ms) && rotation_ms < old_count.entry.time_ms);
    assert!(new_count.last_read_ms < Some(new_count.entry.time_ms));

    let (rows, _) = report::<ConsumerRow>(&cluster.client(), &about_secret("db")).await;
    assert_eq!(
        Vec::from_iter(rows.iter().map(|row| (row.version, row.reads))),
        [(2, 3), (2, 8)]
    );
    assert_eq!(rows[1].last_read_ms, new_count.last_read_ms);
    let rows = exposure(&cluster, None, None).await;
    assert_eq!(versions_and_counts(&rows), [(1, 5), (2, 3)]);
    assert_eq!(Some(rows[0].last_ms), old_count.last_read_ms);
    assert_eq!(
        versions_and_counts(&exposure(&cluster, Some(rotation_ms), None).await),
        [(2, 3)]
    );
    assert_eq!(
        versions_and_counts(&exposure(&cluster, None, Some(rotation_ms)).await),
        [(1, 5)]
    );
    let person: Value =
        serde_json::from_str(&cluster.succeed(&["--json", "user", "show", "ada"])).expect("JSON");
    assert_eq!(person["last_activity"]["time_ms"], json!(new_count.last_read_ms));

    let last_read = timestamp(old_count.last_read_ms.expect("a time")).expect("a time");
    let line = eventually("the device has the count", TIMEOUT, async || {
        let lines = fs::read_to_string(&device_file).map_err(|error| error.to_string())?;
        let line = lines
            .lines()
            .find(|line| line.contains("reads in this entry: 4 (counts earlier reads, from "));
        serde_json::from_str::<Value>(line.unwrap_or_default()).map_err(|_| lines.clone())
    })
    .await;
    assert_eq!(text(&line["time"]), last_read.to_string());
    check_bundle(&cluster, &format!("to {last_read:.3}"));
}

/// Checks what both verifiers and `audit show` say about the 4 entries that opened windows, and the 3 counts.
fn check_bundle(cluster: &TestCluster, count_detail: &str) {
    let bundle = cluster.path().join("db.bundle").display().to_string();
    cluster.succeed(&["audit", "export", "-o", &bundle, "--secret", "db"]);
    let keys = cluster.succeed(&["audit", "key"]);
    let verdict = cluster.succeed(&["audit", "verify", &bundle, "--key", &keys]);
    assert!(
        verdict.contains("records of repeated reads: 7; reads that they count: 11"),
        "{verdict}"
    );
    assert!(verdict.contains("Repeated reads are counted"), "{verdict}");
    let table = cluster.succeed(&["audit", "show", &bundle]);
    assert!(
        table.contains("opens a window of 60 s") && table.contains(count_detail),
        "{table}"
    );

    if !has_python_module("cryptography") {
        return skip("docs/verify_audit.py: it needs Python 3 with the package cryptography");
    }
    let mut python = Command::new("python3");
    python.arg(repository().join("docs/verify_audit.py"));
    let output = python.args([&bundle, &keys]).output().expect("python3 runs");
    let verdict = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && verdict.contains("7 are of repeated reads and count 11 reads"),
        "{output:?}"
    );
}

#[tokio::test]
async fn a_period_that_starts_within_a_window_names_its_reader_even_after_a_crash() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post(WINDOW, json!({"repeated_read_window": "5m"}))
        .await
        .expect(204);
    create_ada(&root).await;
    root.put("db", json!({"password": "one"})).await;
    let (ada, _) = log_in(&root).await;
    read(&ada, 1).await;
    let opening_ms = search(&cluster, "get", None).await.records[0].entry.time_ms;
    let since_ms = Some(opening_ms + 1);
    read(&ada, 3).await;
    cluster.kill(0).await;
    cluster.restart(0).await;
    root.put("other", json!({"password": "one"})).await;
    check_export_warnings(&cluster, opening_ms + 1);
    // Results must not depend on the present setting, or on the mount's existence.
    root.post(WINDOW, json!({"repeated_read_window": 0}))
        .await
        .expect(204);
    for is_mounted in [true, false] {
        if !is_mounted {
            root.delete("sys/mounts/secret").await.expect(204);
        }
        assert_eq!(
            versions_and_counts(&exposure(&cluster, since_ms, None).await),
            [(1, 0)]
        );
        // With an end, the report does not use the usage table.
        let request = during(about_secret("db"), since_ms, Some(opening_ms + 60_000));
        let (rows, summary) = report::<ConsumerRow>(&cluster.client(), &request).await;
        let rows = rows
            .iter()
            .map(|row| (&*row.consumer, row.version, row.reads, row.last_read_ms));
        assert_eq!(Vec::from_iter(rows), [("user:ada", 1, 0, Some(opening_ms))]);
        assert!(has_notice(&summary, "A row with 0 reads"), "{summary:?}");

        let page = search(&cluster, "get", since_ms).await;
        let gaps = Vec::from_iter(page.coverage.gaps.iter().map(|gap| gap.kind));
        assert_eq!((page.records.len(), gaps), (0, vec![GapKind::Window]));
    }
    assert_eq!(exposure(&cluster, Some(opening_ms + 300_001), None).await, []);
    assert!(
        !search(&cluster, "get", Some(opening_ms))
            .await
            .coverage
            .has_gaps()
    );
    assert!(!search(&cluster, "put", since_ms).await.coverage.has_gaps());
}

/// Checks that each kind of export says that its period starts within a window of the secret `db`, unless it selects no reads.
fn check_export_warnings(cluster: &TestCluster, since_ms: u64) {
    let bundle = cluster.path().join("period.bundle").display().to_string();
    let since = timestamp(since_ms).expect("a time").to_string();
    let export = |filters: &str| -> Value {
        let mut arguments = vec!["--json", "audit", "export", "-o", &bundle, "--since", &since];
        arguments.extend(filters.split_whitespace());
        serde_json::from_str(&cluster.succeed(&arguments)).expect("JSON")
    };
    let has_gap = |summary: &Value| {
        summary["gaps"]
            .to_string()
            .contains("read in a window that opened before")
    };
    for filters in [
        "",
        "--action get",
        "--secret db",
        "--secret db --outcome done",
        "--secret other --secret db",
    ] {
        let summary = export(filters);
        // A longer period has only the notice.
        let has_notice = summary["notices"]
            .to_string()
            .contains("up to 300 s before the period");
        assert!(has_gap(&summary) && has_notice, "{filters}: {summary}");
    }
    for filters in ["--action put", "--secret other", "--secret db --outcome denied"] {
        let summary = export(filters);
        assert!(!has_gap(&summary), "{filters}: {summary}");
    }
}
