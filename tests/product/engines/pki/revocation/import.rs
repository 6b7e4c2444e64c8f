//! Revocations after a restore, and those of another CA.

use super::{create_root, fetch, fetch_crl, issue, ocsp_status, revoke, serials, start, summarize};
use crate::engines::pki::{assert_rejected, call, call_at, der, mount, read, text, token_with};
use conclave_testkit::vault::Vault;
use serde_json::{Value, json};
use std::fs;

#[tokio::test]
async fn a_restore_withholds_crls_until_they_are_imported_or_confirmed() {
    let (mut cluster, root, ca) = start().await;
    let other_ca = create_root(&root, "pki", "other").await;
    let (early, late, valid) = (
        issue(&root, "pki").await,
        issue(&root, "pki").await,
        issue(&root, "pki").await,
    );
    let outdated_crl = fetch(&root, "pki/crl/pem").await.text();
    revoke(&root, "pki", &early).await;
    fetch(&root, "pki/crl").await.expect(200);
    let backup = cluster.path().join("backup").to_string_lossy().into_owned();
    cluster.succeed(&["backup", &backup]);
    let lost = issue(&root, "pki").await;
    revoke(&root, "pki", &late).await;
    revoke(&root, "pki", &lost).await;
    let last_crl = fetch(&root, "pki/crl/pem").await.text();

    cluster.kill(0).await;
    fs::remove_dir_all(&cluster.node(0).data_dir).expect("the disk is wiped");
    let config = cluster.node(0).config.to_string_lossy().into_owned();
    let output = cluster.succeed(&["restore", &backup, "--config", &config]);
    assert!(output.contains("WARNING: later revocations are lost"), "{output}");
    cluster.restart(0).await;
    let root = Vault::root(&cluster);
    for path in [
        "pki/crl",
        "pki/crl/delta",
        "pki/cert/crl",
        "pki/issuer/other/crl/pem",
    ] {
        assert!(
            fetch(&root, path).await.expect(503).text().contains("crl/import"),
            "{path}"
        );
    }
    root.get("pki/crl/rotate").await.expect(400);
    let (new, new_revoked) = (issue(&root, "pki").await, issue(&root, "pki").await);
    let response = root
        .post("pki/revoke", json!({"serial_number": new_revoked.serial}))
        .await;
    let warning = response.expect(200).json()["warnings"][0].to_string();
    for part in [
        "is withheld",
        "confirm --issuer ",
        "--only restore --mount pki --namespace root",
    ] {
        assert!(warning.contains(part), "{warning}");
    }
    let statuses = async || {
        let mut statuses = Vec::new();
        for leaf in [&early, &late, &lost, &valid, &new] {
            statuses.push(ocsp_status(&root, "pki", &ca, &leaf.serial).await);
        }
        statuses
    };
    assert_eq!(
        statuses().await,
        ["revoked", "unknown", "unknown", "unknown", "good"]
    );

    let import = call(&root, "crl/import", json!({"crl": outdated_crl})).await;
    assert_eq!(import["may_be_missing"], true);
    fetch(&root, "pki/crl").await.expect(503);
    let import = call(&root, "crl/import", json!({"crl": last_crl})).await;
    assert_eq!(
        (&import["added"], &import["may_be_missing"]),
        (&json!(2), &json!(false))
    );
    assert_eq!(
        statuses().await,
        ["revoked", "revoked", "revoked", "good", "good"]
    );
    let crl = fetch_crl(&root, "pki/crl", &ca).await;
    assert_eq!(crl.serials, serials(&[&early, &late, &lost, &new_revoked]));
    assert!(crl.number > summarize(&der(&last_crl), &ca).number);
    assert_eq!(revoke(&root, "pki", &lost).await["state"], "revoked");

    assert_eq!(read(&root, "revocation-status").await["may_be_missing"], true);
    let status = call(&root, "crl/confirm", json!({"issuer_ref": "root"})).await;
    assert_eq!(status["may_be_missing"], true);
    assert_eq!(
        call(&root, "crl/confirm", json!({})).await["may_be_missing"],
        false
    );
    assert!(
        fetch_crl(&root, "pki/issuer/other/crl/der", &other_ca)
            .await
            .serials
            .is_empty()
    );
}

#[tokio::test]
async fn a_mounts_own_crl_completes_an_imported_ca_only_if_the_mount_was_complete() {
    let (mut cluster, root) = crate::engines::pki::start().await;
    mount(&root, "source").await;
    let body = json!({"common_name": "root", "key_type": "ec", "ttl": "700h"});
    let ca = call_at(&root, "source/root/generate/exported", body).await;
    let bundle = json!({"pem_bundle": format!("{}\n{}", text(&ca["certificate"]), text(&ca["private_key"]))});
    call(&root, "config/ca", bundle.clone()).await;
    // The CRL's number falls behind its date.
    cluster.advance_clock_s(3_600).await;
    let root = Vault::root(&cluster);
    root.get("pki/crl/rotate").await.expect(200);
    let own_crl = fetch(&root, "pki/crl/pem").await.expect(200).text();
    let assert_own = async |root: &Vault| {
        let import = call(root, "crl/import", json!({"crl": own_crl})).await;
        assert_eq!(import["is_foreign"], false);
        assert_eq!(import["may_be_missing"], true);
        assert_eq!(read(root, "revocation-status").await["may_be_missing"], true);
    };
    assert_own(&root).await;

    // The same applies to a CRL that is older than the CA's latest import.
    root.delete("pki/root").await.expect(200);
    cluster.advance_clock_s(3_600).await;
    let root = Vault::root(&cluster);
    call(&root, "config/ca", bundle.clone()).await;
    assert_own(&root).await;

    let source_crl = fetch(&root, "source/crl/pem").await.expect(200).text();
    call(&root, "crl/import", json!({"crl": source_crl})).await;
    assert_eq!(read(&root, "revocation-status").await["may_be_missing"], false);

    // The mount loses the CA, as in a restore, and its last CRL is complete.
    let last_crl = fetch(&root, "pki/crl/pem").await.expect(200).text();
    root.delete("pki/root").await.expect(200);
    cluster.advance_clock_s(3_600).await;
    let root = Vault::root(&cluster);
    call(&root, "config/ca", bundle).await;
    assert_eq!(read(&root, "revocation-status").await["may_be_missing"], true);
    let import = call(&root, "crl/import", json!({"crl": last_crl})).await;
    assert_eq!(import["may_be_missing"], false);
    assert_eq!(read(&root, "revocation-status").await["may_be_missing"], false);
}

#[tokio::test]
async fn a_crl_of_release_0_4_completes_no_imported_ca() {
    let (_cluster, root) = crate::engines::pki::start().await;
    mount(&root, "source").await;
    let body = json!({"common_name": "root", "key_type": "ec", "ttl": "700h"});
    let ca = call_at(&root, "source/root/generate/exported", body).await;
    let sign = async |number: i64| {
        let body = json!({"crl_number": number});
        call_at(&root, "source/issuer/default/sign-revocation-list", body).await["crl"].take()
    };
    // Release 0.4 named no mount, and took the number from the clock. This CRL precedes the CA's import.
    let other_crl = sign(1).await;
    let parsed = conclave_x509::Crl::from_der(&der(text(&other_crl))).expect("it is a CRL");
    let old_crl = sign((parsed.this_update - 1) * 1_000_000).await;
    let bundle = format!("{}\n{}", text(&ca["certificate"]), text(&ca["private_key"]));
    call(&root, "config/ca", json!({"pem_bundle": bundle})).await;

    for (crl, may_be_missing) in [(old_crl, true), (other_crl, false)] {
        let response = root
            .post("pki/crl/import", json!({"crl": crl}))
            .await
            .expect(200)
            .json();
        assert_eq!(response["data"]["may_be_missing"], may_be_missing);
        assert_eq!(
            response["warnings"].to_string().contains("Release 0.4"),
            may_be_missing
        );
        assert_eq!(
            read(&root, "revocation-status").await["may_be_missing"],
            may_be_missing
        );
    }
}

#[tokio::test]
async fn another_mounts_crl_completes_an_imported_ca_only_if_that_mount_was_complete() {
    let (_cluster, root) = crate::engines::pki::start().await;
    mount(&root, "source").await;
    mount(&root, "twin").await;
    let body = json!({"common_name": "root", "key_type": "ec", "ttl": "700h"});
    let ca = call_at(&root, "source/root/generate/exported", body).await;
    let bundle = json!({"pem_bundle": format!("{}\n{}", text(&ca["certificate"]), text(&ca["private_key"]))});
    call(&root, "config/ca", bundle.clone()).await;
    call_at(&root, "twin/config/ca", bundle).await;

    let twin_crl = fetch(&root, "twin/crl/pem").await.expect(200).text();
    let body = json!({"crl_number": 3_u64 << 61, "crls": [twin_crl]});
    let resigned = call_at(&root, "twin/issuer/default/resign-crls", body).await;
    for crl in [json!(twin_crl), resigned["crl"].clone()] {
        let response = root.post("pki/crl/import", json!({"crl": crl})).await;
        assert!(text(&response.expect(200).json()["warnings"][0]).contains("also lacked"));
        assert_eq!(read(&root, "revocation-status").await["may_be_missing"], true);
    }
    // The numbers stay above the imported one nevertheless.
    let own_crl = fetch(&root, "pki/crl/pem").await.expect(200).text();
    let own_crl = conclave_x509::Crl::from_der(&der(&own_crl)).expect("it is a CRL");
    assert_eq!(own_crl.number_prefix, 1);

    call_at(&root, "twin/crl/confirm", json!({})).await;
    let twin_crl = fetch(&root, "twin/crl/pem").await.expect(200).text();
    call(&root, "crl/import", json!({"crl": twin_crl})).await;
    assert_eq!(read(&root, "revocation-status").await["may_be_missing"], false);
}

#[tokio::test]
async fn certificates_and_a_large_crl_move_to_another_mount() {
    let (_cluster, root) = crate::engines::pki::start().await;
    mount(&root, "source").await;
    let body = json!({"common_name": "root", "key_type": "ec", "ttl": "700h"});
    let ca = call_at(&root, "source/root/generate/exported", body).await;
    call_at(
        &root,
        "source/roles/any",
        json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}),
    )
    .await;
    let (valid, revoked) = (issue(&root, "source").await, issue(&root, "source").await);
    let entry =
        |number: u64| json!({"serial_number": (1 << 62) + number, "revocation_time": "2024-01-02T03:04:05Z"});
    let body =
        json!({"crl_number": 1_u64 << 60, "revoked_certs": (0..5_000).map(entry).collect::<Vec<Value>>()});
    let crl = call_at(&root, "source/issuer/default/sign-revocation-list", body).await["crl"].take();
    assert_rejected(
        &root,
        "crl/import",
        json!({"crl": crl}),
        "no issuer in this mount",
    )
    .await;

    // The issuer has no key yet.
    call(
        &root,
        "issuers/import/cert",
        json!({"pem_bundle": ca["certificate"]}),
    )
    .await;
    let body = json!({"certificates": [
        {"certificate": valid.pem},
        {"certificate": revoked.pem, "revocation_time": 1_700_000_000},
        {"certificate": create_root(&root, "source", "foreign").await},
    ]});
    let operator = token_with(&root, r#"path "pki/*" { capabilities = ["update"] }"#).await;
    operator.post("pki/certs/import", body.clone()).await.expect(403);
    let import = call(&root, "certs/import", body).await;
    let counts = json!([
        import["imported"],
        import["revoked"],
        import["rejected"][0]["index"]
    ]);
    assert_eq!(counts, json!([2, 1, 2]));
    let import = call(
        &root,
        "certs/import",
        json!({"certificates": [{"certificate": revoked.pem}]}),
    )
    .await;
    assert_eq!(import["existing"], 1);
    assert_eq!(
        read(&root, &format!("cert/{}", revoked.serial)).await["revocation_time"],
        1_700_000_000
    );

    let delta = fetch(&root, "source/crl/delta/pem").await.text();
    assert_rejected(&operator, "crl/import", json!({"crl": delta}), "delta CRL").await;
    let above_body_limit = json!({"crl": format!("{}{}", text(&crl), " ".repeat(2 << 20))});
    assert_eq!(
        call(&operator, "crl/import", above_body_limit).await["added"],
        5_000
    );

    call(&root, "keys/import", json!({"pem_bundle": ca["private_key"]})).await;
    let issuer = read(&root, "issuers?list=true").await["keys"][0].take();
    let published = fetch(&root, &format!("pki/issuer/{}/crl/pem", text(&issuer)))
        .await
        .expect(200);
    let published = summarize(&der(&published.text()), text(&ca["certificate"]));
    assert!(published.serials.len() == 5_001 && published.number > 1 << 60);
    assert_eq!(
        ocsp_status(&root, "pki", text(&ca["certificate"]), &valid.serial).await,
        "good"
    );
}
