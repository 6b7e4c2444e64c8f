//! `generate_lease`: a certificate is revoked with its lease or its token.

use super::{request, write_open_role};
use crate::engines::pki::{assert_rejected, call, call_at, start_with_root, text, token_with};
use conclave_testkit::{TIMEOUT, eventually, setec::send, vault::Vault};
use serde_json::json;

struct Leased {
    lease_id: String,
    serial: String,
}

async fn issue(vault: &Vault, path: &str) -> Leased {
    let response = vault
        .post(path, request(json!({"ttl": "1h"})))
        .await
        .expect(200)
        .json();
    let duration = response["lease_duration"].as_u64().expect("a duration");
    assert!(
        (3_500..=3_600).contains(&duration) && response["renewable"] == false,
        "{response}"
    );
    Leased {
        lease_id: text(&response["lease_id"]).to_owned(),
        serial: text(&response["data"]["serial_number"]).to_owned(),
    }
}

async fn is_revoked(root: &Vault, mount: &str, leased: &Leased) -> bool {
    let response = root.get(&format!("{mount}/cert/{}", leased.serial)).await;
    response.expect(200).json()["data"]["revocation_time"] != 0
}

#[tokio::test]
async fn revoking_a_lease_revokes_its_certificate() {
    let (_cluster, root, _) = start_with_root().await;
    write_open_role(&root, json!({})).await;
    let response = root
        .post("pki/issue/r", request(json!({})))
        .await
        .expect(200)
        .json();
    assert_eq!(response["lease_id"], "");
    let role = write_open_role(&root, json!({"generate_lease": true})).await;
    call(&root, "roles/other", role).await;
    let first = issue(&root, "pki/issue/r").await;
    let second = issue(&root, "pki/issue/r").await;
    let other = issue(&root, "pki/issue/other").await;

    let by_id = json!({"lease_id": first.lease_id});
    let lease = call_at(&root, "sys/leases/lookup", by_id.clone()).await;
    assert_eq!(
        (text(&lease["id"]), &lease["renewable"]),
        (first.lease_id.as_str(), &json!(false))
    );
    let renewal = root.post("sys/leases/renew", by_id.clone()).await.expect(400);
    assert!(renewal.text().contains("not renewable"));
    let list = async |prefix: &str| {
        let response = send(root.request("LIST", &format!("sys/leases/lookup/{prefix}"))).await;
        response.expect(200).json()["data"]["keys"].take()
    };
    assert_eq!(list("pki/issue").await, json!(["other/", "r/"]));

    // A policy can allow the revocation of one path's leases.
    let wrong_path = json!({"lease_id": first.lease_id.replace("/r/", "/other/")});
    call_at(&root, "sys/leases/revoke", wrong_path).await;
    assert!(!is_revoked(&root, "pki", &first).await);
    let revoker = token_with(&root, r#"path "sys/leases/revoke" { capabilities = ["update"] }"#).await;
    call_at(&revoker, "sys/leases/revoke", by_id.clone()).await;
    assert!(is_revoked(&root, "pki", &first).await && !is_revoked(&root, "pki", &second).await);
    root.post("sys/leases/lookup", by_id).await.expect(400);
    assert_eq!(
        list("pki/issue/r").await,
        json!([second.lease_id.rsplit('/').next()])
    );

    call_at(&root, "sys/leases/revoke-prefix/pki/issue/r", json!({})).await;
    assert!(is_revoked(&root, "pki", &second).await && !is_revoked(&root, "pki", &other).await);

    assert!(root.delete("sys/mounts/pki").await.status < 300);
    let by_id = json!({"lease_id": other.lease_id});
    let refusal = root.post("sys/leases/revoke", by_id.clone()).await.expect(400);
    assert!(refusal.text().contains("mount is disabled"));
    let warned = root
        .post("sys/leases/revoke-prefix/pki", json!({}))
        .await
        .expect(200);
    assert!(warned.text().contains("were not revoked: 1"));
    root.post("sys/leases/revoke-force/pki", json!({}))
        .await
        .expect(204);
    root.post("sys/leases/lookup", by_id).await.expect(400);
}

#[tokio::test]
async fn the_end_of_a_token_revokes_its_certificates_also_after_a_move() {
    let (_cluster, root, _) = start_with_root().await;
    write_open_role(&root, json!({"generate_lease": true})).await;
    let parent = token_with(
        &root,
        r#"path "pki/issue/r" { capabilities = ["update"] }
           path "auth/token/create" { capabilities = ["update"] }"#,
    )
    .await;
    let token = async |fields| {
        root.create_token(super::merged(json!({"policies": ["pki-test"]}), fields))
            .await
            .0
    };
    let (lasting, expiring) = (token(json!({})).await, token(json!({})).await);
    let child = parent.create_token(json!({})).await.0;
    let kept = issue(&lasting, "pki/issue/r").await;
    let ended = [
        issue(&child, "pki/issue/r").await,
        issue(&expiring, "pki/issue/r").await,
    ];
    let single_use = token(json!({"num_uses": 1})).await;
    assert_rejected(&single_use, "issue/r", request(json!({})), "one use left").await;

    call_at(&root, "sys/remount", json!({"from": "pki", "to": "moved"})).await;
    call_at(&root, "auth/token/revoke", json!({"token": parent.token()})).await;
    call_at(&expiring, "auth/token/renew-self", json!({"increment": "1s"})).await;
    for leased in &ended {
        eventually(
            "the certificate and its lease are revoked",
            TIMEOUT * 2,
            async || {
                let lookup = root
                    .post("sys/leases/lookup", json!({"lease_id": leased.lease_id}))
                    .await;
                match lookup.status {
                    400 => Ok(()),
                    status => Err(format!("the lookup returns {status}")),
                }
            },
        )
        .await;
        assert!(is_revoked(&root, "moved", leased).await);
    }
    assert!(!is_revoked(&root, "moved", &kept).await);
    call_at(&root, "sys/leases/revoke", json!({"lease_id": kept.lease_id})).await;
    assert!(is_revoked(&root, "moved", &kept).await);
}

#[tokio::test]
async fn a_lease_belongs_to_its_namespace() {
    let (_cluster, root, _) = start_with_root().await;
    call_at(&root, "sys/namespaces/team", json!({})).await;
    call_at(&root, "team/sys/mounts/pki", json!({"type": "pki"})).await;
    let issuer = json!({"common_name": "Team", "key_type": "ec"});
    call_at(&root, "team/pki/root/generate/internal", issuer).await;
    let role = write_open_role(&root, json!({"generate_lease": true})).await;
    call_at(&root, "team/pki/roles/r", role).await;
    let (outer, inner) = (
        issue(&root, "pki/issue/r").await,
        issue(&root, "team/pki/issue/r").await,
    );

    call_at(&root, "sys/leases/revoke-prefix/pki", json!({})).await;
    assert!(is_revoked(&root, "pki", &outer).await && !is_revoked(&root, "team/pki", &inner).await);
    call_at(&root, "sys/leases/revoke", json!({"lease_id": inner.lease_id})).await;
    assert!(is_revoked(&root, "team/pki", &inner).await);
}
