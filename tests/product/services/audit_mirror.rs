//! Mirroring of the audit log's Merkle tree. Any node serves its tiles. A mirror directory is readable by
//! third-party tools, grows with the log, and rejects a conflicting history.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_proto::messages::AuditListRequest;
use conclave_testkit::{
    TestCluster,
    go::GoModule,
    setec::{Setec, send},
};
use reqwest::Method;
use serde_json::Value;
use std::{fs, path::PathBuf};

struct Auditor {
    cluster: TestCluster,
    key: String,
    mirror: PathBuf,
    bundle: PathBuf,
}

#[tokio::test]
async fn third_party_code_verifies_a_mirror_and_detects_tampering() {
    let Some(module) = GoModule::find("tlog-go", "a mirror of the audit, read by Go's own packages") else {
        return;
    };
    let auditor = Auditor::with_history().await;
    let bundle = fs::read_to_string(&auditor.bundle).expect("a bundle");
    let mut lines = bundle
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let put = lines.find(|record| record["action"] == "put").expect("a put");
    let (leaf, preimage) = (put["leaf"].to_string(), put["preimage"].as_str().expect("base64"));
    let folder = auditor.mirror.to_str().expect("a path in UTF-8");
    let arguments = ["run", ".", folder, &auditor.key, &leaf, preimage];
    let read = async || module.go(&auditor.cluster.command(), &arguments).await;

    // The log ends within the first tile, and then within the second.
    for puts in [0, 300] {
        auditor.put(puts).await;
        let size = auditor.update();
        let output = read().await;
        let expected = format!("{size} records, and {leaf} is one of them\n");
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
    }
    let tile = auditor.mirror.join("tile/0/000");
    let mut hashes = fs::read(&tile).expect("a full tile");
    hashes[8_000] ^= 1;
    fs::write(&tile, hashes).expect("it is written");
    let output = read().await;
    assert!(!output.status.success(), "{output:?}");
    let reason = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(reason.contains("inconsistent tile"), "{reason}");
}

#[tokio::test]
async fn a_mirror_detects_a_conflicting_history() {
    let auditor = Auditor::with_history().await;
    auditor.update();
    let (mirror, bundle) = (auditor.mirror.to_str(), auditor.bundle.to_str());
    let (mirror, bundle) = (mirror.expect("UTF-8"), bundle.expect("UTF-8"));
    let verify = [
        "audit",
        "verify",
        bundle,
        "--key",
        &auditor.key,
        "--mirror",
        mirror,
    ];
    let verified = auditor.cluster.run(&verify);
    assert!(verified.status.success(), "{verified:?}");

    let checkpoint = auditor.mirror.join("checkpoint");
    let ours = fs::read_to_string(&checkpoint).expect("a checkpoint");
    let root = ours.lines().nth(2).expect("a root");
    let other = ours.replace(root, &STANDARD.encode([7; 32]));
    fs::write(&checkpoint, &other).expect("it is written");
    let refused = auditor
        .cluster
        .run(&["audit", "mirror", mirror, "--key", &auditor.key]);
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(5), "{stderr}");
    assert!(
        stderr.contains(&other) && stderr.matches("gone_until_ms").count() == 2,
        "{stderr}"
    );
    assert_eq!(fs::read_to_string(&checkpoint).expect("a checkpoint"), other);
    // Verification against that mirror fails too.
    assert_eq!(auditor.cluster.run(&verify).status.code(), Some(5));
}

#[tokio::test]
async fn any_node_serves_tiles_and_their_reads_are_aggregated() {
    const READ_AGAIN: u32 = 100;
    let mut cluster = TestCluster::builder()
        .production()
        .grant("uri:app", &["get", "info"], &["*"])
        .start()
        .await;
    let administrator = Setec::administrator(&cluster);
    let path = |below: &str| format!("/conclave/v1/audit/{below}");
    let get = |caller: &Setec, below: &str| send(caller.bare_request(Method::GET, &path(below)));
    let mut tiles = Vec::new();
    for signer in 0..cluster.len() {
        let note = get(&administrator.at(signer), "checkpoint").await.expect(200);
        assert_eq!(note.header("content-type"), "text/plain; charset=utf-8");
        let text = note.text();
        let size: usize = text.lines().nth(1).expect("a size").parse().expect("a number");
        assert!(size < 256 && text.ends_with("=\n"), "{text}");
        // Includes nodes that had not applied the entry when the checkpoint was signed.
        for node in 0..cluster.len() {
            let below = format!("tile/0/000.p/{size}");
            let tile = get(&administrator.at(node), &below).await.expect(200);
            assert_eq!(tile.header("content-type"), "application/octet-stream");
            assert_eq!(tile.body.len(), 32 * size);
            tiles.push(tile.body);
        }
    }
    assert!(tiles.is_sorted_by(|one, next| next.starts_with(one)));
    for none in [
        "tile/0/000",
        "tile/1/000.p/1",
        "tile/0/0.p/1",
        "tile/entries/000.p/1",
        "tile/",
    ] {
        get(&administrator, none).await.expect(404);
    }
    let app = Setec::principal(&cluster, "uri:app");
    for denied in ["checkpoint", "tile/0/000.p/1"] {
        get(&app, denied).await.expect(403);
    }

    for _ in 0..READ_AGAIN {
        get(&administrator.at(0), "tile/0/000.p/1").await.expect(200);
    }
    // A node flushes its aggregated audit entries before it stops.
    cluster.stop(0).await;
    let request = AuditListRequest {
        action: Some("audit-read".to_owned()),
        outcome: Some("done".to_owned()),
        limit: Some(1_000),
        ..AuditListRequest::default()
    };
    let list = cluster.client().audit_list(&request).await.expect("a list");
    let is_about_tiles = |detail: &Option<String>| detail.as_deref() == Some("audit tiles");
    let shared = list
        .records
        .iter()
        .filter(|record| is_about_tiles(&record.detail));
    let attempts: Vec<u32> = shared.map(|record| record.attempts).collect();
    assert!(attempts.iter().sum::<u32>() >= READ_AGAIN, "{attempts:?}");
    assert!(attempts.len() < 10, "{attempts:?}");
}

impl Auditor {
    /// Starts a cluster, runs some operations, and exports a bundle.
    async fn with_history() -> Self {
        let cluster = TestCluster::builder().nodes(3).start().await;
        let mut auditor = Self {
            mirror: cluster.path().join("mirror"),
            bundle: cluster.path().join("bundle"),
            key: String::new(),
            cluster,
        };
        auditor.put(20).await;
        let keys = auditor.cluster.succeed(&["audit", "key"]);
        auditor.key = keys.lines().next().expect("the log's key").to_owned();
        let bundle = auditor.bundle.to_str().expect("a path in UTF-8");
        auditor.cluster.succeed(&["audit", "export", "-o", bundle]);
        auditor
    }

    async fn put(&self, puts: usize) {
        let client = self.cluster.client();
        for number in 0..puts {
            let name = format!("secret/{}", number % 7);
            let value = number.to_string();
            client.put(&name, value.as_bytes()).await.expect("a put");
        }
    }

    /// Updates the mirror and returns the number of entries in the log.
    fn update(&self) -> u64 {
        let mirror = self.mirror.to_str().expect("a path in UTF-8");
        let stdout = self
            .cluster
            .succeed(&["--json", "audit", "mirror", mirror, "--key", &self.key]);
        let summary: Value = serde_json::from_str(&stdout).expect("JSON");
        summary["size"].as_u64().expect("a size")
    }
}
