//! What the status, the metrics and the audit log say about issued certificates.

use super::{issue_at, revoke, start};
use crate::engines::pki::{call, text};
use conclave_testkit::{TIMEOUT, eventually, requests::metric};
use serde_json::{Value, json};
use std::fs;

#[tokio::test]
async fn the_status_names_expiring_issuers_and_certificates_without_a_successor() {
    let (cluster, root) = crate::engines::pki::start().await;
    let body =
        json!({"common_name": "root", "key_type": "ec", "ttl": "8760h", "not_before_duration": "800h"});
    call(&root, "root/generate/internal", body).await;
    call(
        &root,
        "roles/any",
        json!({"allow_any_name": true, "key_type": "ec"}),
    )
    .await;
    let status = async || cluster.client().certificate_status().await.expect("a status");
    assert_eq!(status().await.warnings(), Vec::<String>::new());

    // These certificates have been valid for a month.
    let role = json!({"allow_any_name": true, "key_type": "ec", "not_before_duration": "720h"});
    call(&root, "roles/old", role).await;
    let issue = async |role: &str, name: &str, ttl: &str| {
        issue_at(
            &root,
            &format!("pki/issue/{role}"),
            json!({"common_name": name, "ttl": ttl}),
        )
        .await
    };
    let overdue = async || {
        let certificates = status().await.without_successor.into_iter();
        certificates
            .map(|certificate| certificate.name)
            .collect::<Vec<_>>()
    };
    let unused = issue("old", "a.test", "1h").await;
    issue("old", "b.test", "2h").await;
    issue("old", "not-yet.test", "100h").await;
    issue("any", "short-lived.test", "1h").await;
    assert_eq!(overdue().await, ["a.test", "b.test"]);
    revoke(&root, "pki", &unused).await;
    let successor = issue("any", "B.test", "500h").await;
    assert!(overdue().await.is_empty());
    revoke(&root, "pki", &successor).await;
    assert_eq!(overdue().await, ["b.test"]);

    let body = json!({
        "common_name": "old root", "issuer_name": "old", "key_type": "ec", "ttl": "200h", "not_before_duration": "720h",
    });
    call(&root, "root/generate/internal", body).await;
    let last_status = status().await;
    let issuers: Vec<&str> = last_status
        .expiring_issuers
        .iter()
        .map(|issuer| &*issuer.issuer)
        .collect();
    assert_eq!(
        (issuers, last_status.certificates, last_status.revocations),
        (vec!["old"], 7, 2)
    );
    for name in [
        "conclave_issuers_expiring",
        "conclave_certificates_without_successor",
    ] {
        eventually(name, TIMEOUT, async || {
            let count = metric(&cluster, 0, name).await;
            (count == 1.0).then_some(()).ok_or(count.to_string())
        })
        .await;
    }
    call(
        &root,
        "issuer/old",
        json!({"usage": "read-only,crl-signing,ocsp-signing"}),
    )
    .await;
    assert!(status().await.expiring_issuers.is_empty());

    // The default issuer replaces one with its common name, unless a role still names that.
    let body = json!({
        "common_name": "root", "issuer_name": "replaced", "key_type": "ec", "ttl": "200h", "not_before_duration": "720h",
    });
    call(&root, "root/generate/internal", body).await;
    assert!(status().await.expiring_issuers.is_empty());
    call(&root, "roles/pinned", json!({"issuer_ref": "replaced"})).await;
    assert_eq!(status().await.expiring_issuers.len(), 1);
}

#[tokio::test]
async fn an_expiring_root_is_reported_once() {
    let (cluster, root) = crate::engines::pki::start().await;
    let body = json!({"common_name": "root", "key_type": "ec", "ttl": "10h", "not_before_duration": "720h"});
    call(&root, "root/generate/internal", body).await;
    let counts = async || {
        let status = cluster.client().certificate_status().await.expect("a status");
        (
            status.expiring_issuers.len(),
            status.without_successor.len(),
            status.without_successor_count,
        )
    };
    assert_eq!(counts().await, (1, 0, 0));
    // The certificates that it issued still depend on it.
    call(&root, "issuer/default", json!({"usage": "read-only,crl-signing"})).await;
    assert_eq!(counts().await, (0, 1, 1));
}

#[tokio::test]
async fn both_formats_of_the_audit_stream_name_certificates_without_tokens() {
    let (cluster, root, _) = start().await;
    let token = format!("hvs.{}", "a".repeat(24));
    let body = json!({"common_name": "a.test", "alt_names": token});
    let leaf = issue_at(&root, "pki/issue/any", body).await;
    revoke(&root, "pki", &leaf).await;
    let follow = ["--json", "audit", "follow", "--after", "0", "--until", "now"];
    // Audit devices write the same lines as `--format vault`.
    for command in [&follow[..], &[&follow[1..], &["--format", "vault"]].concat()] {
        let lines = cluster.succeed(command);
        for event in ["issued for", "revoked:"] {
            let sentence = format!("certificate {} {event} a.test, [redacted]", leaf.serial);
            assert_eq!(lines.matches(&sentence).count(), 1, "{sentence}: {lines}");
        }
        assert!(!lines.contains(&token), "{lines}");
    }
}

#[tokio::test]
async fn a_verified_export_has_every_name_of_a_certificate_that_is_not_stored() {
    let (cluster, root, _) = start().await;
    let role = json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h", "no_store": true});
    call(&root, "roles/unstored", role).await;
    let names: Vec<String> = (0..800).map(|number| format!("{number:050}.test")).collect();
    let body = json!({"common_name": names[0], "alt_names": names.join(",")});
    let unstored = issue_at(&root, "pki/issue/unstored", body).await;
    let stored = issue_at(&root, "pki/issue/any", json!({"common_name": "a.test"})).await;
    for _ in 0..2 {
        revoke(&root, "pki", &stored).await;
    }
    let revocations = cluster.succeed(&["--json", "audit", "list", "--mount", "pki", "--action", "revoke"]);
    let detail = format!("certificate {} revoked: a.test", stored.serial);
    assert_eq!(revocations.matches(&detail).count(), 1, "{revocations}");

    let bundle = cluster.path().join("bundle").display().to_string();
    cluster.succeed(&["audit", "export", "-o", &bundle]);
    cluster.succeed(&[
        "audit",
        "verify",
        &bundle,
        "--key",
        &cluster.succeed(&["audit", "key"]),
    ]);
    let mut logged_names = Vec::new();
    for line in fs::read_to_string(&bundle).expect("the bundle").lines() {
        let line: Value = serde_json::from_str(line).expect("JSON");
        let details: Value =
            serde_json::from_str(line["opening"]["plain"].as_str().unwrap_or("{}")).expect("JSON");
        if details["certificate"]["serial"] == unstored.serial {
            let part = details["certificate"]["names"].as_array().expect("names");
            logged_names.extend(part.iter().map(|name| text(name).to_owned()));
        }
    }
    logged_names.sort();
    assert_eq!(logged_names, names);
}
