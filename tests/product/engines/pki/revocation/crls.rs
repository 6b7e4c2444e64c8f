//! CRLs: their routes, their settings, and when they are signed.

use super::{
    count_entries, create_ca, create_root, fetch, fetch_crl, issue, ocsp_status, parse_crl, revoke, serials,
    start, summarize,
};
use crate::engines::pki::{assert_rejected, call, der, mount, read, text};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, setec::send, vault::Vault};
use futures::future::join_all;
use serde_json::json;

/// The value of the extension that makes a CRL a delta.
fn delta_indicator(crl: &[u8]) -> Option<u64> {
    let crl = parse_crl(crl);
    let mut extensions = crl.extensions().iter();
    let indicator = extensions.find(|extension| extension.oid.to_id_string() == "2.5.29.27")?;
    Some(
        indicator.value[2..]
            .iter()
            .fold(0, |number, byte| (number << 8) | u64::from(*byte)),
    )
}

#[tokio::test]
async fn every_route_serves_one_crl_that_is_signed_once_for_many_revocations() {
    let (cluster, root) = crate::engines::pki::start().await;
    fetch(&root, "pki/crl").await.expect(204);
    let ca = create_ca(&root, "pki").await;
    let empty = fetch_crl(&root, "pki/crl", &ca).await;
    assert_eq!((empty.serials.len(), empty.lifetime_s), (0, 72 * 3_600));
    let leaves = join_all((0..20).map(|_| issue(&root, "pki"))).await;
    join_all(leaves.iter().map(|leaf| revoke(&root, "pki", leaf))).await;
    assert_eq!(count_entries(&cluster, "of issuer root signed").await, 1);

    let crls = join_all((0..8).map(|_| fetch(&root, "pki/crl"))).await;
    let crl = &crls[0].body;
    assert!(crls.iter().all(|other| other.body == *crl));
    assert_eq!(crls[0].header("content-type"), "application/pkix-crl");
    let summary = summarize(crl, &ca);
    assert_eq!(summary.serials, serials(&leaves.iter().collect::<Vec<_>>()));
    assert!(summary.number > empty.number);
    let delta = fetch(&root, "pki/crl/delta").await.expect(200).body;
    assert!(summarize(&delta, &ca).serials.is_empty());
    assert_eq!(delta_indicator(&delta), Some(summary.number));

    for (expected, name, suffix) in [(crl, "crl", ""), (&delta, "delta-crl", "/delta")] {
        let get = async |path: String| fetch(&root, &format!("pki/{path}")).await.expect(200);
        assert_eq!(get(format!("issuer/root/crl{suffix}/der")).await.body, *expected);
        let pem = get(format!("crl{suffix}/pem")).await.text();
        assert_eq!(der(&pem), *expected);
        assert_eq!(
            get(format!("cert/{name}")).await.json()["data"]["certificate"],
            pem
        );
        let pem = pem + "\n";
        assert_eq!(get(format!("issuer/default/crl{suffix}/pem")).await.text(), pem);
        assert_eq!(
            get(format!("issuer/root/crl{suffix}")).await.json()["data"]["crl"],
            pem
        );
    }
    let head = send(root.without_token("HEAD", "pki/crl")).await.expect(200);
    assert_eq!(head.header("content-length"), crl.len().to_string());
    send(root.request("HEAD", "pki/crl/rotate")).await.expect(405);
    fetch(&root, "pki/issuer/missing/crl").await.expect(404);
    assert_eq!(count_entries(&cluster, "of issuer root signed").await, 3);

    fetch(&root, "pki/crl/rotate").await.expect(403);
    assert_eq!(read(&root, "crl/rotate").await["success"], true);
    assert_eq!(read(&root, "crl/rotate-delta").await["success"], true);
    assert!(fetch_crl(&root, "pki/crl", &ca).await.number > summary.number);
}

#[tokio::test]
async fn only_issuers_with_the_same_subject_and_key_share_a_crl() {
    let (_cluster, root, ca) = start().await;
    let body = json!({"common_name": "root", "issuer_name": "reissued", "key_ref": "default", "ttl": "800h"});
    call(&root, "root/generate/existing", body).await;
    let other_ca = create_root(&root, "pki", "other").await;
    let mut leaves = Vec::new();
    for issuer in ["root", "reissued", "other"] {
        let leaf = issue(&root, &format!("pki/issuer/{issuer}")).await;
        revoke(&root, "pki", &leaf).await;
        leaves.push(leaf);
    }
    let shared = fetch(&root, "pki/issuer/root/crl/der").await.body;
    assert_eq!(fetch(&root, "pki/issuer/reissued/crl/der").await.body, shared);
    assert_eq!(
        summarize(&shared, &ca).serials,
        serials(&[&leaves[0], &leaves[1]])
    );
    assert_eq!(
        ocsp_status(&root, "pki", &other_ca, &leaves[0].serial).await,
        "unknown"
    );

    // The revocations outlive their issuer.
    root.delete("pki/issuer/other").await;
    let response = root
        .post("pki/revoke", json!({"serial_number": leaves[2].serial}))
        .await;
    assert!(text(&response.expect(200).json()["warnings"][0]).starts_with("no CRL shows"));
    let imported = call(&root, "issuers/import/cert", json!({"pem_bundle": other_ca})).await;
    let path = format!("pki/issuer/{}/crl/der", text(&imported["imported_issuers"][0]));
    assert_eq!(
        fetch_crl(&root, &path, &other_ca).await.serials,
        serials(&[&leaves[2]])
    );
}

#[tokio::test]
async fn the_settings_shape_crls_and_read_back_as_written() {
    let (_cluster, root, ca) = start().await;
    let mut expected = json!({
        "auto_rebuild": false, "auto_rebuild_grace_period": "12h", "cross_cluster_revocation": false,
        "delta_rebuild_interval": "15m", "disable": false, "enable_delta": false, "expiry": "72h", "max_crl_entries": 100_000,
        "ocsp_disable": false, "ocsp_expiry": "12h", "unified_crl": false, "unified_crl_on_existing_paths": false,
    });
    assert_eq!(read(&root, "config/crl").await, expected);
    for (body, message) in [
        (json!({"expiry": "1h", "auto_rebuild": true}), "strictly shorter"),
        (json!({"expiry": "0s"}), "at least one second"),
        (json!({"ocsp_expiry": "-1h"}), "positive"),
        (json!({"unified_crl": true}), "not supported"),
    ] {
        assert_rejected(&root, "config/crl", body, message).await;
    }
    let leaf = issue(&root, "pki").await;
    revoke(&root, "pki", &leaf).await;
    (expected["expiry"], expected["disable"]) = (json!("2d"), json!(true));
    assert_eq!(call(&root, "config/crl", expected.clone()).await, expected);
    let disabled = fetch_crl(&root, "pki/crl", &ca).await;
    assert_eq!((disabled.serials.len(), disabled.lifetime_s), (0, 48 * 3_600));

    // The job renews it a second after its publication, without a fetch.
    let body = json!({"disable": false, "expiry": "3600", "auto_rebuild_grace_period": "3599s"});
    call(&root, "config/crl", body).await;
    let enabled = fetch_crl(&root, "pki/crl", &ca).await;
    assert_eq!(enabled.serials, serials(&[&leaf]));
    eventually("the CRL is renewed", TIMEOUT, async || {
        let list = read(&root, "revocation-status").await["lists"][0].take();
        (list["number"].as_u64() > Some(enabled.number))
            .then_some(())
            .ok_or(list.to_string())
    })
    .await;
}

#[tokio::test]
async fn a_caller_composes_and_combines_crls() {
    let (_cluster, root, ca) = start().await;
    let key_compromise = json!([{"id": "2.5.29.21", "value": STANDARD.encode([10, 1, 1])}]);
    let body = json!({
        "crl_number": 7,
        "delta_crl_base_number": 5,
        "next_update": "1h",
        "format": "der",
        "extensions": [{"id": "1.2.3.4", "critical": false, "value": "BQA="}],
        "revoked_certs": [
            {"serial_number": "39", "revocation_time": "2024-01-02T03:04:05Z", "extensions": key_compromise},
            {"serial_number": "01:02", "revocation_time": "2024-01-02T03:04:05Z"},
        ],
    });
    let composed = call(&root, "issuer/root/sign-revocation-list", body).await;
    let crl = STANDARD.decode(text(&composed["crl"])).expect("base64");
    let summary = summarize(&crl, &ca);
    assert_eq!(
        (summary.number, summary.lifetime_s, delta_indicator(&crl)),
        (7, 3_600, Some(5))
    );
    assert_eq!(summary.serials, ["01:02", "27"]);
    assert_eq!(
        parse_crl(&crl)
            .extensions()
            .last()
            .map(|extension| extension.value),
        Some(&[5, 0][..])
    );

    let leaf = issue(&root, "pki").await;
    revoke(&root, "pki", &leaf).await;
    let published = fetch(&root, "pki/crl/pem").await.text();
    assert_eq!(summarize(&der(&published), &ca).serials, serials(&[&leaf]));
    let body = json!({"crl_number": 8, "crls": [composed["crl"], published, published]});
    let combined = der(text(
        &call(&root, "issuer/root/resign-crls", body.clone()).await["crl"],
    ));
    assert_eq!(
        (
            summarize(&combined, &ca).serials.len(),
            delta_indicator(&combined)
        ),
        (3, None)
    );
    let combined = parse_crl(&combined);
    let mut reasons = combined
        .iter_revoked_certificates()
        .filter_map(|entry| entry.reason_code());
    assert_eq!(reasons.next().map(|(_, reason)| reason.0), Some(1));

    create_root(&root, "pki", "other").await;
    assert_rejected(&root, "issuer/other/resign-crls", body, "not signed by").await;
    assert_rejected(
        &root,
        "issuer/root/sign-revocation-list",
        json!({"crl_number": -1}),
        "crl_number",
    )
    .await;
}

#[tokio::test]
async fn every_node_reports_a_revocation_as_soon_as_it_is_acknowledged() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    mount(&root, "pki").await;
    let ca = create_ca(&root, "pki").await;
    let (mut nodes, mut number) = (vec![0, 1, 2], 0);
    for round in 0..4 {
        if round == 3 {
            let leader = cluster.leader().await;
            cluster.kill(leader).await;
            cluster.wait_for_new_leader(leader).await;
            nodes.retain(|node| *node != leader);
        }
        let clients: Vec<Vault> = nodes.iter().map(|node| root.at(*node)).collect();
        let leaf = issue(&clients[0], "pki").await;
        assert_eq!(ocsp_status(&clients[1], "pki", &ca, &leaf.serial).await, "good");
        revoke(&clients[round % clients.len()], "pki", &leaf).await;
        let crls = join_all(clients.iter().map(|client| fetch_crl(client, "pki/crl", &ca))).await;
        for (client, crl) in clients.iter().zip(&crls) {
            assert!(crl.serials.contains(&leaf.serial) && crl.serials.len() == round + 1);
            assert!(crl.number > number && crl.number == crls[0].number);
            assert_eq!(ocsp_status(client, "pki", &ca, &leaf.serial).await, "revoked");
        }
        number = crls[0].number;
    }
    assert_eq!(count_entries(&cluster, "OCSP responder").await, 3);
}

#[tokio::test]
async fn revocations_follow_their_mount_and_stay_in_their_namespace() {
    let (cluster, root, other_ca) = start().await;
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.post("team/sys/mounts/pki", json!({"type": "pki"}))
        .await
        .expect(204);
    let ca = create_ca(&root, "team/pki").await;
    let (revoked, valid) = (issue(&root, "team/pki").await, issue(&root, "team/pki").await);
    assert_rejected(
        &root,
        "revoke",
        json!({"serial_number": revoked.serial}),
        "not found",
    )
    .await;
    revoke(&root, "team/pki", &revoked).await;
    assert!(fetch_crl(&root, "pki/crl", &other_ca).await.serials.is_empty());
    let assert_served_at = async |mount: &str| {
        assert_eq!(
            fetch_crl(&root, &format!("{mount}/crl"), &ca).await.serials,
            serials(&[&revoked])
        );
        assert_eq!(ocsp_status(&root, mount, &ca, &revoked.serial).await, "revoked");
        assert_eq!(ocsp_status(&root, mount, &ca, &valid.serial).await, "good");
    };
    assert_served_at("team/pki").await;

    root.post("team/sys/remount", json!({"from": "pki", "to": "moved"}))
        .await
        .expect(200);
    assert_served_at("team/moved").await;
    let mounts = root.get("team/sys/mounts").await.expect(200).json();
    root.delete("team/sys/mounts/moved").await.expect(204);
    assert_ne!(fetch(&root, "team/moved/crl").await.status, 200);
    cluster.succeed(&["mount", "restore", text(&mounts["data"]["moved/"]["accessor"])]);
    assert_served_at("team/moved").await;
}
