//! That the warning comes before the outage, and that its advice clears it.

use super::issue_at;
use crate::engines::pki::{
    assert_rejected, call, call_at, der, parse, patch, read, start, start_with_root, text,
};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests::metric};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::json;
use std::{
    fs,
    time::{Duration, SystemTime},
};

/// A CA that has been valid for 1,000 days.
fn ca(name: &str, remaining_days: i32) -> CertificateParams {
    let day = Duration::from_secs(86_400);
    let start = SystemTime::now() - day * 1_000;
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.not_before = start.into();
    parameters.not_after = (start + day * (1_000 + remaining_days).unsigned_abs()).into();
    parameters
}

/// Expects exactly these problems, each by its kind and a part of its message.
async fn assert_problems(cluster: &TestCluster, expected: &[(&str, &str)]) {
    let problems = cluster
        .client()
        .certificate_health()
        .await
        .expect("a status")
        .problems;
    assert_eq!(problems.len(), expected.len(), "{problems:?}, not {expected:?}");
    for (problem, (kind, part)) in problems.iter().zip(expected) {
        assert!(
            problem.kind == *kind && problem.message.contains(part),
            "{problem:?}, not {part}"
        );
    }
}

#[tokio::test]
async fn chains_roles_and_urls_are_reported_until_they_are_corrected() {
    let (cluster, root) = start().await;
    cluster.succeed(&["pki", "setup", "--domain", "example.com", "--mount", "healthy"]);
    assert_problems(&cluster, &[]).await;

    let [root_key, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let root_pem = |days| ca("Root", days).self_signed(&root_key).expect("a root").pem();
    let intermediate = ca("Issuing", 400).signed_by(&key, &Issuer::new(ca("Root", 0), &root_key));
    let bundle = [
        key.serialize_pem(),
        intermediate.expect("a CA").pem(),
        root_pem(-1),
    ]
    .concat();
    call(&root, "config/ca", json!({"pem_bundle": bundle})).await;
    assert_problems(&cluster, &[("issuer", "has expired"), ("import", "pki/")]).await;
    call(&root, "crl/confirm", json!({})).await;
    call(
        &root,
        "roles/web",
        json!({"allow_any_name": true, "key_type": "ec", "max_ttl": "2160h"}),
    )
    .await;
    let request = json!({"common_name": "a.test", "ttl": "2160h"});
    assert_rejected(&root, "issue/web", request.clone(), "in its chain expired").await;

    call(&root, "issuers/import/cert", json!({"pem_bundle": root_pem(110)})).await;
    call(&root, "issue/web", request).await;
    assert_problems(&cluster, &[("issuer", "role web outlive it after")]).await;
    // The mount's ten years are not the lifetime of a leaf.
    for max_ttl in ["720h", "0"] {
        patch(&root, "roles/web", json!({"max_ttl": max_ttl})).await;
        assert_problems(&cluster, &[]).await;
    }

    for (role, reason) in [
        (json!({"issuer_ref": "gone"}), "no issuer"),
        (json!({"not_after": "2020-01-01T00:00:00Z"}), "not_after"),
    ] {
        call(&root, "roles/broken", role).await;
        assert_problems(&cluster, &[("role", reason)]).await;
    }
    root.delete("pki/roles/broken").await.expect(204);

    call(
        &root,
        "config/cluster",
        json!({"aia_path": "http://ca.test/v1/pki", "path": "https://ca.test/v1/pki"}),
    )
    .await;
    for (url, is_dead) in [
        ("https://ca.test/v1/gone/crl", true),
        ("https://ca.test/v1/healthy/crl", true),
        // The node has no `pki.listen`.
        ("http://ca.test/v1/pki/crl", true),
        ("http://127.0.0.1/v1/gone/crl", true),
        ("http://mirror.test/v1/gone/crl", false),
        ("https://ca.test/v1/pki/crl", false),
    ] {
        call(&root, "config/urls", json!({"crl_distribution_points": url})).await;
        assert_problems(&cluster, is_dead.then_some(("url", url)).as_slice()).await;
    }
    cluster.succeed(&["mount", "move", "healthy", "moved", "--yes"]);
    assert_problems(&cluster, &[]).await;
    root.delete("healthy-root/root").await.expect(200);
    assert_problems(&cluster, &[("url", "/v1/healthy-root/")]).await;
}

#[tokio::test]
async fn a_certificate_is_reported_until_its_own_requester_renews_it() {
    let (cluster, root, _) = start_with_root().await;
    call(
        &root,
        "roles/web",
        json!({"allow_any_name": true, "key_type": "ec"}),
    )
    .await;
    root.write_policy("web", r#"path "pki/issue*" { capabilities = ["update"] }"#)
        .await;
    call_at(&root, "sys/auth/userpass", json!({"type": "userpass"})).await;
    call_at(
        &root,
        "auth/userpass/users/east",
        json!({"password": "secret", "token_policies": "web"}),
    )
    .await;
    let login = async || {
        let response = root
            .post("auth/userpass/login/east", json!({"password": "secret"}))
            .await;
        root.with(text(&response.expect(200).json()["auth"]["client_token"]))
    };
    let request = |name: &str, ttl: &str| json!({"common_name": name, "ttl": ttl});
    let status = async || cluster.client().certificate_status().await.expect("a status");
    let east = issue_at(&login().await, "pki/issue/web", request("a.test", "2s")).await;
    let retired = issue_at(&root, "pki/issue/web", request("b.test", "2s")).await;
    issue_at(&root, "pki/issue/web", request("a.test", "2h")).await;
    assert_eq!(status().await.without_successor_count, 0);

    patch(&root, "roles/web", json!({"expiry_warning": "24h"})).await;
    eventually("both are reported after their expiry", TIMEOUT, async || {
        let status = status().await;
        let are_expired = status
            .without_successor
            .iter()
            .map(|item| item.not_after_ms < status.time_ms);
        are_expired
            .eq([true, true])
            .then_some(())
            .ok_or(format!("{status:?}"))
    })
    .await;
    let page = read(&root, "inventory?without_successor=true&state=all&name=a.test").await;
    assert_eq!(page["certificates"][0]["serial_number"], east.serial);

    issue_at(&login().await, "pki/issue/web", request("a.test", "1h")).await;
    assert_eq!(status().await.without_successor_count, 1);
    call(
        &root,
        "revoke",
        json!({"serial_number": retired.serial, "issuer_ref": "root"}),
    )
    .await;
    assert_eq!(status().await.without_successor_count, 0);

    // A token without a login is not recognized again, so any successor counts, unless its CA is revoked.
    call(
        &root,
        "root/generate/internal",
        json!({"common_name": "Other", "issuer_name": "other", "key_type": "ec"}),
    )
    .await;
    issue_at(&root, "pki/issue/web", request("c.test", "2s")).await;
    issue_at(
        &login().await,
        "pki/issuer/other/issue/web",
        request("c.test", "1h"),
    )
    .await;
    assert_eq!(status().await.without_successor_count, 0);
    call(&root, "issuer/other/revoke", json!({})).await;
    assert_eq!(status().await.without_successor_count, 1);
}

#[tokio::test]
async fn the_certificates_of_a_node_expire_with_its_ca() {
    let (mut cluster, _) = start().await;
    let directory = cluster.path().to_owned();
    let read_file = |name: &str| fs::read_to_string(directory.join(name)).expect("the file");
    let subject = parse(&der(&read_file("ca.pem"))).subject().to_string();
    let parameters = ca(subject.trim_start_matches("CN="), 5);
    let key = KeyPair::from_pem(&read_file("node-ca.key")).expect("a key");
    cluster.kill(0).await;
    for name in ["ca.pem", "node-ca.pem"] {
        fs::write(
            directory.join(name),
            parameters.self_signed(&key).expect("a CA").pem(),
        )
        .expect("written");
    }
    cluster.restart(0).await;

    assert_problems(&cluster, &[("tls", "with its CA"), ("tls", "peer certificate")]).await;
    let date = parameters.not_after.date().to_string();
    let report = cluster.succeed(&["--json", "doctor"]);
    assert_eq!(
        report.matches(&format!("certificate expires at {date}")).count(),
        2,
        "{report}"
    );
    assert!(!report.contains("the certificates are valid"), "{report}");
    assert!(cluster.succeed(&["tls", "list"]).contains(&date));
    let expiry_s = parameters.not_after.unix_timestamp() as f64;
    for (name, expected) in [
        ("conclave_api_certificate_expiry_timestamp_seconds", expiry_s),
        ("conclave_raft_certificate_expiry_timestamp_seconds", expiry_s),
        ("conclave_certificate_problems", 2.0),
    ] {
        eventually(name, TIMEOUT, async || {
            let value = metric(&cluster, 0, name).await;
            (value == expected).then_some(()).ok_or(value.to_string())
        })
        .await;
    }
    let output = cluster.run(&[
        "tls",
        "node",
        "new",
        "--host",
        "a.test",
        "--dir",
        &directory.display().to_string(),
    ]);
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(&format!("valid only until {date}")),
        "{output:?}"
    );
}
