//! Renewed intermediates, replaced roots and deleted issuers.

use super::{Fixture, assert_contains};
use crate::engines::pki::{assert_rejected, call, call_at, der, parse, patch, read, text, token_with};
use serde_json::json;

/// Exactly what release 0.4 needed.
const RENEWAL_POLICY: &str = r#"
path "sys/mounts" { capabilities = ["read"] }
path "pki/intermediate/set-signed" { capabilities = ["update"] }
path "pki/intermediate/generate/internal" {
  capabilities = ["update"]
  allowed_parameters = { common_name = [], exclude_cn_from_sans = [], key_type = [], key_bits = [] }
}
path "top/root/sign-intermediate" {
  capabilities = ["update"]
  allowed_parameters = { csr = [], common_name = [], exclude_cn_from_sans = [], max_path_length = [], ttl = [] }
}
path "pki/config/issuers" {
  capabilities = ["update"]
  allowed_parameters = { default = [] }
}"#;

#[tokio::test]
async fn renewals_keep_every_restriction_through_two_root_rotations() {
    let fixture = Fixture::with_ca().await;
    let root = &fixture.root;
    let csr = call(root, "intermediate/generate/internal", json!({"key_type": "ec"})).await["csr"].take();
    let body = json!({"csr": csr, "common_name": "Team CA", "organization": "Team", "permitted_dns_domains": "team.example.com", "ttl": "8760h"});
    let signed = call_at(root, "pki-root/root/sign-intermediate", body).await["certificate"].take();
    let first =
        call(root, "intermediate/set-signed", json!({"certificate": signed})).await["imported_issuers"][0]
            .take();
    call(root, "config/issuers", json!({"default": first})).await;
    let crl_url = |id: &str| json!([format!("http://crl.test/{id}.crl")]);
    let settings = json!({
        "crl_distribution_points": crl_url(text(&first)),
        "leaf_not_after_behavior": "always_enforce_err",
        "usage": "crl-signing,issuing-certificates,read-only",
    });
    patch(root, "issuer/default", settings.clone()).await;
    fixture.issue(None, "team.example.com");

    fixture.run("mount move pki-root top --yes");
    call(root, "roles/pinned", json!({"issuer_ref": first})).await;
    call(
        root,
        "config/acme",
        json!({"enabled": true, "allowed_roles": "default", "allowed_issuers": first}),
    )
    .await;
    let renewer = token_with(root, RENEWAL_POLICY).await;
    // Only the task can copy a request's values without `use_csr_values`.
    let body = json!({"csr": csr, "common_name": "Chosen"});
    let plain = call_at(&renewer, "top/root/sign-intermediate?renews=default", body).await;
    assert_eq!(
        parse(&der(text(&plain["certificate"]))).subject().to_string(),
        "CN=Chosen"
    );
    let printed = fixture.run_as(Some(&renewer), "pki renew-issuer", 0);
    assert_contains(&printed, "Roles that keep using");
    assert_contains(&printed, "ACME rejects the new issuer");
    assert_contains(
        &format!("{:?}", fixture.output(None, "doctor --json")),
        "cannot issue through ACME",
    );
    let renew = "pki renew-issuer --root-mount top --intermediate-name G2";
    for (name, excluded) in [("Root 2", "secret.team.example.com"), ("Root 3", "")] {
        let body =
            json!({"common_name": name, "key_type": "ec", "ttl": "80000h", "excluded_dns_domains": excluded});
        call_at(root, "top/root/rotate/internal", body).await;
        call_at(root, "top/root/replace", json!({})).await;
        if excluded.is_empty() {
            let keys = read(root, "keys?list=true").await;
            fixture.fail(renew, 5, "the name constraints of \"CN=Root 2\"");
            assert_eq!(read(root, "keys?list=true").await, keys);
            fixture.run(&format!("{renew} --allow-changed-restrictions"));
        } else {
            fixture.run(renew);
        }
        let issuer = read(root, "issuer/default").await;
        let certificate = der(text(&issuer["certificate"]));
        assert_eq!(parse(&certificate).issuer().to_string(), format!("CN={name}"));
        assert_eq!(parse(&certificate).subject().to_string(), "O=Team, CN=G2");
        assert_eq!(
            issuer["crl_distribution_points"],
            crl_url(text(&issuer["issuer_id"]))
        );
        for setting in ["leaf_not_after_behavior", "usage"] {
            assert_eq!(issuer[setting], settings[setting]);
        }
        call(root, "issue/default", json!({"common_name": "team.example.com"})).await;
        assert_rejected(
            root,
            "issue/default",
            json!({"common_name": "payroll.example.com"}),
            "not permitted",
        )
        .await;
    }
    assert_rejected(
        root,
        "config/issuers",
        json!({"default": first, "renews": "default"}),
        "must be newer",
    )
    .await;
    assert_rejected(
        root,
        "intermediate/generate/internal",
        json!({"renews": "default", "ou": "a"}),
        "only common_name",
    )
    .await;

    // A role must not change its root unnoticed.
    call_at(root, "top/roles/pinned", json!({"issuer_ref": "next"})).await;
    let unused = root
        .post("top/root/rotate/internal", json!({"key_type": "ec"}))
        .await
        .expect(200)
        .json();
    assert_contains(&unused["warnings"].to_string(), "`next` stays");
    for (mount, id, is_in_use) in [
        ("top", &unused["data"]["issuer_id"], false),
        ("pki", &first, true),
    ] {
        let response = root
            .delete(&format!("{mount}/issuer/{}", text(id)))
            .await
            .expect(200);
        assert_eq!(response.text().contains("has unexpired certificates"), is_in_use);
    }
    call(
        root,
        "issuers/import/cert",
        json!({"pem_bundle": signed, "issuer_id": first}),
    )
    .await;
    read(root, &format!("issuer/{}/crl", text(&first))).await;

    // A role's longer lifetime leaves the limit of the other roles alone.
    call_at(root, "sys/mounts/pki/tune", json!({"max_lease_ttl": 86_400})).await;
    fixture.run("pki setup --domain example.com --role long --max-ttl 300d --update");
    assert_eq!(
        root.get("sys/mounts/pki/tune").await.json()["data"]["max_lease_ttl"],
        86_400
    );
}

#[tokio::test]
async fn a_root_that_its_own_mount_revoked_is_in_no_trust_bundle() {
    let fixture = Fixture::with_ca().await;
    let root = &fixture.root;
    fixture.run("pki chain --root --output old.pem");
    call_at(root, "pki-root/issuer/default/revoke", json!({})).await;
    for arguments in [
        "--root",
        "--root --all-issuers",
        "--root --all-issuers --mount pki-root",
    ] {
        fixture.fail(&format!("pki chain {arguments}"), 5, "the CA is revoked");
    }
    assert_contains(&fixture.run("pki chain"), "has a revoked CA");
    assert!(!fixture.run("pki issuer list").contains("not expired"));
    let keys = read(root, "keys?list=true").await;
    fixture.fail("pki renew-issuer", 5, "replace that root first");
    assert_eq!(read(root, "keys?list=true").await, keys);

    let body = json!({"common_name": "Root 2", "key_type": "ec", "ttl": "80000h"});
    let new_root = call_at(root, "pki-root/root/rotate/internal", body).await;
    call_at(
        root,
        "pki-root/config/issuers",
        json!({"default": new_root["issuer_id"]}),
    )
    .await;
    fixture.run("pki renew-issuer");
    let bundle = fixture.run("pki chain --root --all-issuers");
    assert_eq!(bundle.matches("BEGIN").count(), 1);
    assert_ne!(bundle, fixture.read_file("old.pem"));
    assert_eq!(fixture.run("pki chain --root"), bundle);
}
