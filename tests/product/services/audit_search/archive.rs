//! A search reaches into the archive, and says what is in neither the archive nor the live log.

use super::reads;
use conclave_proto::{
    audit_gap::GapKind, audit_histogram::AuditHistogram, audit_search::AuditCoverage,
    messages::AuditCheckpointRequest,
};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    setec::{Setec, send},
};
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;

/// Enough reads to fill the smallest audit log.
const READS: usize = 250;

/// Waits until the node has archived all entries so far. A checkpoint starts its archiver.
async fn archive_all(cluster: &TestCluster) {
    let checkpoint = cluster
        .client()
        .audit_checkpoint(&AuditCheckpointRequest::default())
        .await;
    let size = checkpoint.expect("a checkpoint").size;
    eventually(
        "the node archives the checkpoint",
        TIMEOUT,
        async || match cluster
            .status(0)
            .await
            .map(|status| status.audit_archived_records)
        {
            Some(archived) if archived >= size => Ok(()),
            archived => Err(format!("{archived:?} of {size}")),
        },
    )
    .await;
}

/// The coverage of a histogram.
async fn histogram_coverage(cluster: &TestCluster, selection: Value) -> AuditCoverage {
    let request = Setec::administrator(cluster)
        .bare_request(Method::POST, "/conclave/v1/audit/histogram")
        .body(json!({ "selection": selection }).to_string());
    let body = send(request).await.expect(200).json();
    let histogram: AuditHistogram = serde_json::from_value(body).expect("a histogram");
    histogram.coverage
}

#[tokio::test]
async fn pruned_entries_come_from_the_archive_or_are_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let archive = directory.path().join("archive");
    fs::create_dir(&archive).expect("a directory");
    let archive = archive.to_str().expect("a path in UTF-8");
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("audit.archive", archive)
        .start()
        .await;
    let client = cluster.client();
    for name in ["first", "second"] {
        client.put(name, b"value").await.expect("a put");
        for _ in 0..READS {
            client.get(name, None).await.expect("a get");
        }
        archive_all(&cluster).await;
    }
    let before = reads(&cluster, json!({})).await;
    assert_eq!(before.entries.len(), 2 * READS);
    assert!(!before.coverage.is_archive_used);

    // Each entry prunes a few older ones. The searches add entries too, so pruning continues between their pages.
    cluster.succeed(&["audit", "limit", "--bytes", "65536", "--yes"]);
    for _ in 0..20 {
        client.put("filler", b"value").await.expect("a put");
    }
    archive_all(&cluster).await;
    let after = reads(&cluster, json!({})).await;
    assert_eq!(after.entries, before.entries);
    assert!(
        after.coverage.is_archive_used && after.coverage.pruned.is_empty(),
        "{:?}",
        after.coverage
    );
    assert_eq!(after.coverage.since_ms, before.coverage.since_ms);
    assert_eq!(
        reads(&cluster, json!({"secret": "first"})).await.entries.len(),
        READS
    );

    // A histogram starts with the live log unless it has a start, and reports that.
    for (selection, has_notice) in [(json!({}), true), (json!({"since_ms": 0}), false)] {
        let coverage = histogram_coverage(&cluster, selection).await;
        let is_reported = coverage
            .notices
            .iter()
            .any(|notice| notice.contains("starts with the live log"));
        assert_eq!(is_reported, has_notice, "{coverage:?}");
        assert_eq!(
            coverage.since_ms > before.coverage.since_ms,
            has_notice,
            "{coverage:?}"
        );
    }

    // An altered bundle is not used.
    for file in fs::read_dir(archive).expect("the archive") {
        let path = file.expect("a file").path();
        // A temporary file can disappear.
        if path.extension().is_none_or(|extension| extension != "bundle") {
            continue;
        }
        let text = fs::read_to_string(&path).expect("a bundle");
        fs::write(
            &path,
            text.replace(r#"\"name\":\"first\""#, r#"\"name\":\"altered\""#),
        )
        .expect("it is written");
    }
    let altered = reads(&cluster, json!({"secret": "altered"})).await;
    assert!(
        altered.entries.is_empty() && !altered.coverage.pruned.is_empty(),
        "{altered:?}"
    );
    altered.assert_notice("was skipped");

    cluster.succeed(&["audit", "limit", "--bytes", "10000000", "--yes"]);
    fs::rename(archive, directory.path().join("unmounted")).expect("it is moved");
    let missing = reads(&cluster, json!({})).await;
    assert!(missing.entries.len() < 2 * READS);
    missing.assert_notice("cannot read the archive");
    let [gap] = missing.coverage.pruned[..] else {
        panic!("{:?}", missing.coverage)
    };
    assert_eq!((gap.since_ms, gap.until_ms), (None, missing.coverage.since_ms));
    assert!(missing.has_gap(GapKind::Pruned), "{:?}", missing.coverage);
    let recent = reads(&cluster, json!({"since_ms": gap.until_ms + 1})).await;
    assert!(recent.coverage.pruned.is_empty());
}
