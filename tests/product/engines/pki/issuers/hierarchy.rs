//! Chains, cross-signing, rotation, and the settings of issuers.

use super::{describe, foreign_root, joined, merged, new_root, sign_with, subjects, validity};
use crate::engines::pki::{
    assert_rejected, call, call_at, der, mount, new_csr, parse, patch, read, start, text, token_with,
};
use conclave_testkit::{requests, setec::send, vault::Vault};
use serde_json::{Value, json};

async fn chain(vault: &Vault, issuer: &str) -> Vec<String> {
    subjects(&read(vault, &format!("issuer/{issuer}")).await["ca_chain"])
}

/// Imports one certificate, and gives its issuer a name.
async fn import_as(vault: &Vault, name: &str, certificate: &Value) {
    let imported = call(vault, "issuers/import/cert", json!({"pem_bundle": certificate})).await;
    let path = format!("issuer/{}", text(&imported["imported_issuers"][0]));
    patch(vault, &path, json!({"issuer_name": name})).await;
}

#[tokio::test]
async fn an_intermediate_gets_its_chain_and_anyone_can_fetch_it() {
    let (cluster, root) = start().await;
    let fetch = async |path: &str| send(root.without_token("GET", &format!("pki/{path}"))).await;
    fetch("ca/pem").await.expect(204);
    let parent = foreign_root(&root, "parent").await;
    let body = json!({"common_name": "Issuing CA", "key_type": "ed25519"});
    let request = call(&root, "intermediate/generate/internal", body).await;
    let signed = call_at(
        &root,
        "parent/root/sign-intermediate",
        json!({"csr": request["csr"]}),
    )
    .await;
    assert_eq!(subjects(&signed["ca_chain"]), ["CN=Issuing CA", "CN=parent CA"]);
    let (certificate, parent_der) = (
        der(text(&signed["certificate"])),
        der(text(&parent["certificate"])),
    );
    let verified = parse(&certificate).verify_signature(Some(parse(&parent_der).public_key()));
    verified.expect("the parent signed it");

    let imported = call(
        &root,
        "intermediate/set-signed",
        json!({"certificate": signed["certificate"]}),
    )
    .await;
    let id = text(&imported["imported_issuers"][0]);
    assert_eq!(imported["mapping"][id], request["key_id"]);
    assert_eq!(chain(&root, "default").await, ["CN=Issuing CA"]);
    import_as(&root, "parent", &parent["certificate"]).await;
    assert_eq!(chain(&root, id).await, ["CN=Issuing CA", "CN=parent CA"]);
    let body = json!({"csr": request["csr"]});
    assert_rejected(
        &root,
        "issuer/parent/sign-intermediate",
        body,
        "corresponding key",
    )
    .await;

    let vault_entries = async || {
        let entries = requests::audit(&cluster).await;
        entries
            .iter()
            .filter(|entry| entry.api.as_deref() == Some("vault"))
            .count()
    };
    let before = vault_entries().await;
    let whole_chain = joined(&[&signed["certificate"], &parent["certificate"]]);
    for path in ["ca", "cert/ca/raw", "issuer/default/der"] {
        assert_eq!(fetch(path).await.expect(200).body, certificate);
    }
    assert_eq!(fetch("ca/pem").await.text(), signed["certificate"]);
    assert_eq!(fetch("ca_chain").await.text(), whole_chain);
    assert_eq!(
        fetch("cert/ca").await.json()["data"]["certificate"],
        signed["certificate"]
    );
    assert_eq!(
        fetch("cert/ca_chain").await.json()["data"]["ca_chain"],
        whole_chain
    );
    assert_eq!(der(&fetch("issuer/parent/pem").await.text()), parent_der);
    assert_eq!(fetch("issuer/default/json").await.json()["data"]["issuer_id"], id);
    let list = fetch("issuers?list=true").await.json();
    assert_eq!(list["data"]["key_info"][id]["is_default"], true);
    fetch("issuer/missing/pem").await.expect(404);
    let no_crl = fetch("issuer/parent/crl").await.expect(400).text();
    assert!(no_crl.contains("unable to find"), "{no_crl}");
    let after = vault_entries().await;
    assert!(before > 0 && after == before, "{before} entries, then {after}");
    fetch("issuer/default").await.expect(403);
    send(root.without_token("DELETE", "pki/issuer/default/pem"))
        .await
        .expect(403);

    root.delete("pki/issuer/parent").await.expect(200);
    assert_eq!(chain(&root, id).await, ["CN=Issuing CA"]);
    root.delete("pki/issuer/default").await.expect(200);
    assert_eq!(read(&root, "config/issuers").await["default"], "");
    let gone = fetch(&format!("issuer/{id}/pem")).await.expect(500);
    assert!(gone.text().contains("unable to find PKI issuer for reference"));
    let metrics = requests::metrics(&cluster, 0).await;
    assert!(
        metrics.contains("conclave_requests_total{") && !metrics.contains("outcome=\"error\""),
        "{metrics}"
    );
}

#[tokio::test]
async fn warnings_describe_a_ca_that_has_the_name_of_its_parent_or_cannot_sign() {
    let (_cluster, root) = start().await;
    new_root(&root, "old", json!({})).await;
    let body = json!({"common_name": "old", "key_type": "ec", "key_usage": "DigitalSignature"});
    let csr = call(&root, "intermediate/generate/internal", body).await["csr"].take();
    let body = json!({"csr": csr, "use_csr_values": true});
    let signed = root.post("pki/root/sign-intermediate", body).await.expect(200);
    assert!(signed.text().contains("without CertSign"), "{}", signed.text());

    import_as(&root, "cross", &signed.json()["data"]["certificate"]).await;
    for (issuer, is_root) in [("cross", false), ("old", true)] {
        let path = format!("pki/issuer/{issuer}/revoke");
        let response = root.post(&path, json!({})).await.expect(200).text();
        assert_eq!(response.contains("is a root"), is_root, "{response}");
    }
}

#[tokio::test]
async fn a_rotated_root_is_cross_signed() {
    let (_cluster, root) = start().await;
    let old = new_root(&root, "old", json!({})).await;
    let body = json!({"common_name": "new", "key_type": "ed25519", "key_name": "new", "ttl": "900h"});
    let new = call(&root, "root/rotate/internal", body).await;
    assert_eq!(new["issuer_name"], "next");
    assert_eq!(read(&root, "config/issuers").await["default"], old["issuer_id"]);
    assert_eq!(
        call(&root, "root/replace", json!({})).await["default"],
        new["issuer_id"]
    );
    let request = call(
        &root,
        "intermediate/cross-sign",
        json!({"common_name": "new", "key_ref": "new"}),
    )
    .await;
    import_as(
        &root,
        "cross",
        &sign_with(&root, "old", json!({"csr": request["csr"]})).await,
    )
    .await;
    assert_eq!(read(&root, "issuer/cross").await["key_id"], new["key_id"]);
    import_as(&root, "child", &sign_with(&root, "next", json!({})).await).await;
    assert_eq!(
        chain(&root, "child").await,
        ["CN=Signed CA", "CN=new", "CN=new", "CN=old"]
    );

    patch(&root, "issuer/child", json!({"manual_chain": "self,cross,old"})).await;
    assert_eq!(chain(&root, "child").await, ["CN=Signed CA", "CN=new", "CN=old"]);
    assert_rejected(
        &root,
        "issuer/child",
        json!({"manual_chain": "old"}),
        "self-reference",
    )
    .await;
    root.delete("pki/issuer/old").await.expect(200);
    assert_eq!(chain(&root, "child").await, ["CN=Signed CA", "CN=new"]);
    assert_eq!(
        patch(&root, "issuer/child", json!({"manual_chain": null})).await["manual_chain"],
        Value::Null
    );
    assert_eq!(chain(&root, "child").await.len(), 3);

    let cross_id = read(&root, "issuer/cross").await["issuer_id"].take();
    assert_eq!(
        call(&root, "root/replace", json!({"default": "cross"})).await["default"],
        cross_id
    );
    call(
        &root,
        "config/issuers",
        json!({"default": "next", "default_follows_latest_issuer": true}),
    )
    .await;
    assert_eq!(read(&root, "config/issuers").await["default"], new["issuer_id"]);
    let latest = new_root(&root, "latest", json!({})).await;
    assert_eq!(
        read(&root, "config/issuers").await["default"],
        latest["issuer_id"]
    );
    let foreign = foreign_root(&root, "foreign").await;
    let bundle = joined(&[&foreign["certificate"], &foreign["private_key"]]);
    let imported = call(&root, "config/ca", json!({"pem_bundle": bundle})).await;
    assert_eq!(
        read(&root, "config/issuers").await["default"],
        imported["imported_issuers"][0]
    );
}

#[tokio::test]
async fn a_foreign_root_is_signed_as_it_is() {
    let (_cluster, root) = start().await;
    new_root(&root, "ec", json!({})).await;
    new_root(&root, "ed", json!({"key_type": "ed25519"})).await;
    let foreign = foreign_root(&root, "foreign").await;
    let body = json!({"certificate": foreign["certificate"], "issuer_ref": "ed"});
    for path in ["root/sign-self-issued", "issuer/ed/sign-self-issued"] {
        let signed = call(&root, path, body.clone()).await["certificate"].take();
        let expected = merged(
            &describe(&foreign["certificate"]),
            json!({"issuer": "CN=ed", "algorithm": "1.3.101.112"}),
        );
        assert_eq!(describe(&signed), expected);
        assert_eq!(validity(&signed), validity(&foreign["certificate"]));
        let strict = merged(&body, json!({"require_matching_certificate_algorithms": true}));
        assert_rejected(&root, path, strict, "different algorithms").await;
        assert_rejected(&root, path, json!({"certificate": signed}), "not self-issued").await;
    }

    let user = token_with(&root, r#"path "pki/*" { capabilities = ["update", "delete"] }"#).await;
    user.post("pki/root/sign-self-issued", body.clone())
        .await
        .expect(403);
    user.delete("pki/root").await.expect(403);
    let signed = call(&user, "issuer/ec/sign-self-issued", body).await;
    assert_eq!(
        describe(&signed["certificate"])["issuer"],
        "CN=ec",
        "the body must not override the path"
    );
}

#[tokio::test]
async fn an_issuers_settings_restrict_it() {
    let (_cluster, root) = start().await;
    let generated = new_root(&root, "a", json!({})).await;
    new_root(&root, "b", json!({"max_path_length": 0})).await;
    let (path, csr) = ("issuer/a/sign-intermediate", new_csr("CA", &[]).0);
    assert_rejected(
        &root,
        "issuer/b/sign-intermediate",
        json!({"csr": csr}),
        "path length of zero",
    )
    .await;
    assert_rejected(&root, "issuer/b", json!({"issuer_name": "a"}), "already in use").await;
    assert_rejected(
        &root,
        "issuer/b",
        json!({"issuer_name": generated["issuer_id"]}),
        "already in use",
    )
    .await;

    let own_expiry = validity(&generated["certificate"]).1;
    let too_long = json!({"csr": csr, "ttl": "2000h", "enforce_leaf_not_after_behavior": true});
    let expiry_with = async |behavior: &str, body: &Value| {
        patch(&root, "issuer/a", json!({"leaf_not_after_behavior": behavior})).await;
        root.post(&format!("pki/{path}"), body.clone()).await.json()["data"]["expiration"].as_i64()
    };
    assert_eq!(expiry_with("err", &too_long).await, None);
    assert_eq!(expiry_with("truncate", &too_long).await, Some(own_expiry));
    assert!(expiry_with("permit", &too_long).await > Some(own_expiry));
    let unenforced = json!({"csr": csr, "ttl": "2000h"});
    assert_eq!(expiry_with("err", &unenforced).await, Some(own_expiry));
    assert_eq!(expiry_with("always_enforce_err", &unenforced).await, None);

    let body = json!({"usage": "crl-signing", "revocation_signature_algorithm": "ecdsawithsha512"});
    let issuer = patch(&root, "issuer/a", body).await;
    assert_eq!(issuer["usage"], "crl-signing,read-only");
    assert_eq!(issuer["leaf_not_after_behavior"], "always_enforce_err");
    assert_rejected(&root, path, json!({"csr": csr}), "issuing-certificates").await;
    let crl = root.get("pki/issuer/a/crl/der").await.expect(200).body;
    let (_, crl) = x509_parser::parse_x509_crl(&crl).expect("a CRL");
    assert_eq!(
        crl.signature_algorithm.algorithm.to_id_string(),
        "1.2.840.10045.4.3.4"
    );
    let body = json!({"revocation_signature_algorithm": "SHA256WithRSA"});
    assert_rejected(&root, "issuer/a", body, "cannot sign with").await;

    // A write resets what it omits.
    call(&root, "roles/web", json!({"issuer_ref": "a"})).await;
    let renamed = root
        .post("pki/issuer/a", json!({"issuer_name": "renamed"}))
        .await
        .json();
    assert_eq!(renamed["data"]["leaf_not_after_behavior"], "err");
    assert!(
        text(&renamed["warnings"][0]).ends_with("issuer_ref: 1."),
        "{renamed}"
    );
    root.get("pki/issuer/a").await.expect(404);
    sign_with(&root, "renamed", json!({})).await;
}

#[tokio::test]
async fn a_revoked_issuer_stays_revoked_after_an_import() {
    let (_cluster, root) = start().await;
    new_root(&root, "parent", json!({})).await;
    let request = call(
        &root,
        "intermediate/generate/internal",
        json!({"common_name": "child", "key_type": "ec"}),
    )
    .await;
    let certificate = sign_with(&root, "parent", json!({"csr": request["csr"]})).await;
    import_as(&root, "child", &certificate).await;
    call(&root, "issuer/child/revoke", json!({})).await;
    assert_rejected(
        &root,
        "issuer/child",
        json!({"usage": "issuing-certificates"}),
        "revoked",
    )
    .await;
    root.delete("pki/issuer/child").await.expect(200);
    import_as(&root, "child", &certificate).await;
    assert_rejected(
        &root,
        "issuer/child/sign-intermediate",
        json!({"csr": request["csr"]}),
        "revoked",
    )
    .await;
}

#[tokio::test]
async fn urls_come_from_the_issuer_or_the_mount() {
    let (_cluster, root) = start().await;
    let id = new_root(&root, "a", json!({})).await["issuer_id"].take();
    let (id, templates) = (
        text(&id),
        json!({
            "issuing_certificates": "{{cluster_aia_path}}/issuer/{{issuer_id}}/der", "ocsp_servers": ["{{cluster_path}}/ocsp"],
            "crl_distribution_points": "http://crl.test/{{issuer_id}}", "delta_crl_distribution_points": "http://delta.test/",
        }),
    );
    let assert_templated = async || {
        let certificate = sign_with(&root, "a", json!({})).await;
        let view = describe(&certificate);
        let access = [
            format!("uri:http://plain.test/issuer/{id}/der"),
            "uri:https://tls.test/ocsp".to_owned(),
        ];
        assert_eq!(
            (&view["access"], &view["crls"]),
            (&json!(access), &json!([format!("uri:http://crl.test/{id}")]))
        );
        assert!(String::from_utf8_lossy(&der(text(&certificate))).contains("http://delta.test/"));
    };
    assert_rejected(
        &root,
        "config/urls",
        templates.clone(),
        "templating is not enabled",
    )
    .await;
    assert_rejected(
        &root,
        "config/urls",
        json!({"ocsp_servers": "ocsp.test"}),
        "invalid URL",
    )
    .await;
    assert_rejected(
        &root,
        "config/cluster",
        json!({"path": "/v1/pki"}),
        "must be a URL",
    )
    .await;
    let response = root
        .post(
            "pki/config/urls",
            merged(&templates, json!({"enable_templating": true})),
        )
        .await;
    assert!(response.expect(200).text().contains("issuance may fail"));
    assert_rejected(
        &root,
        "root/sign-intermediate",
        json!({"csr": new_csr("CA", &[]).0}),
        "config/cluster",
    )
    .await;
    call(&root, "config/cluster", json!({"path": "https://tls.test"})).await;
    call(&root, "config/cluster", json!({"aia_path": "http://plain.test"})).await;
    assert_templated().await;

    patch(&root, "issuer/a", json!({"ocsp_servers": "http://own.test"})).await;
    let view = describe(&sign_with(&root, "a", json!({})).await);
    assert_eq!(
        (&view["access"], &view["crls"]),
        (&json!(["uri:http://own.test"]), &Value::Null)
    );
    call(
        &root,
        "config/urls",
        json!({"issuing_certificates": [], "ocsp_servers": ""}),
    )
    .await;
    patch(
        &root,
        "issuer/a",
        merged(&templates, json!({"enable_aia_url_templating": true})),
    )
    .await;
    assert_templated().await;
}

#[tokio::test]
async fn issuers_move_with_their_mount_in_a_namespace() {
    let (_cluster, root) = start().await;
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    mount(&root, "first").await;
    root.post("team/sys/mounts/first", json!({"type": "pki"}))
        .await
        .expect(204);
    let body = json!({"common_name": "Team CA", "key_type": "ec"});
    call_at(&root, "team/first/root/generate/internal", body).await;
    root.get("first/ca").await.expect(204);
    call_at(
        &root,
        "team/sys/remount",
        json!({"from": "first", "to": "second"}),
    )
    .await;
    let signed = call_at(
        &root,
        "team/second/root/sign-intermediate",
        json!({"csr": new_csr("CA", &[]).0}),
    )
    .await;
    assert_eq!(describe(&signed["certificate"])["issuer"], "CN=Team CA");
}
