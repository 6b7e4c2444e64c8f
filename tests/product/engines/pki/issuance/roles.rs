//! Writing, patching, listing and deleting roles.

use super::{certificate, request, write_open_role, write_role};
use crate::engines::pki::{assert_rejected, call, mount, patch, read, start_with_root, token_with};
use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::json;

#[tokio::test]
async fn a_write_resets_a_role_and_a_patch_merges() {
    let (_cluster, root, _) = start_with_root().await;
    let defaults = call(&root, "roles/r", json!({})).await;
    assert_eq!(defaults.as_object().expect("an object").len(), 48);
    for (name, value) in [
        ("key_type", json!("rsa")),
        ("key_bits", json!(2048)),
        ("not_before_duration", json!(30)),
        ("issuer_ref", json!("default")),
        ("allowed_domains", json!([])),
    ] {
        assert_eq!(defaults[name], value, "{name}");
    }

    let settings = json!({"ou": "a, b", "ttl": "1h", "allow_ip_sans": false, "key_usage": [""]});
    let written = write_role(&root, settings).await;
    assert_eq!(
        (&written["ou"], &written["key_usage"]),
        (&json!(["a", "b"]), &json!([""]))
    );
    let mut expected = written.clone();
    expected["max_ttl"] = 7_200.into();
    expected["ou"] = json!([]);
    assert_eq!(
        patch(&root, "roles/r", json!({"max_ttl": "2h", "ou": null})).await,
        expected
    );
    root.patch("pki/roles/r", json!({"max_ttl": "1m"}))
        .await
        .expect(400);
    assert_eq!(read(&root, "roles/r").await, expected);

    assert_eq!(call(&root, "roles/R", written.clone()).await, written);
    assert_eq!(call(&root, "roles/r", json!({})).await, defaults);
    let listing = send(root.request("LIST", "pki/roles")).await.expect(200).json();
    assert_eq!(listing["data"]["keys"], json!(["R", "r"]));
    root.delete("pki/roles/r").await.expect(204);
    root.get("pki/roles/r").await.expect(404);
    root.patch("pki/roles/r", json!({})).await.expect(400);
    assert_rejected(&root, "issue/r", request(json!({})), "unknown role: r").await;
}

#[tokio::test]
async fn a_setting_that_cannot_be_enforced_is_rejected() {
    let (_cluster, root, _) = start_with_root().await;
    for (settings, message) in [
        (json!({"key_usage": "DigitalSignatures"}), "key_usage"),
        (json!({"ext_key_usage": "ExtKeyUsageServerAuth"}), "ext_key_usage"),
        (json!({"ext_key_usage_oids": "x"}), "ext_key_usage_oids"),
        (
            json!({"policy_identifiers": r#"[{"oid": "1.2.3", "url": "a"}]"#}),
            "policy_identifiers",
        ),
        (
            json!({"allowed_other_sans": ["*", "1.2.3;UTF8:a"]}),
            "allowed_other_sans",
        ),
        (json!({"cn_validations": "email,disabled"}), "cn_validations"),
        (json!({"serial_number_source": "csr"}), "serial_number_source"),
        (json!({"policy_identifiers": "1.2.3,1.2.3"}), "twice"),
        (json!({"not_after": "tomorrow"}), "not_after"),
        (json!({"signature_bits": 160}), "signature_bits"),
        (json!({"key_bits": 1024}), "unsafe"),
        (
            json!({"key_type": "ec", "key_bits": 2048}),
            "unsupported bit length",
        ),
        (json!({"ttl": 2, "max_ttl": 1}), "max_ttl"),
        (json!({"allow_token_displayname": true}), "not supported"),
    ] {
        assert_rejected(&root, "roles/r", settings, message).await;
    }
    root.get("pki/roles/r").await.expect(404);
}

#[tokio::test]
async fn the_body_overrides_neither_the_role_nor_the_issuer() {
    let (_cluster, root, _) = start_with_root().await;
    let other = json!({"common_name": "Other", "issuer_name": "other", "key_type": "ec", "ttl": "8760h"});
    call(&root, "root/generate/internal", other).await;
    call(
        &root,
        "roles/open",
        json!({"key_type": "ec", "allow_any_name": true}),
    )
    .await;
    write_role(&root, json!({})).await;
    let client = token_with(&root, r#"path "pki/issue/r" { capabilities = ["update"] }"#).await;
    let other_role = request(json!({"role": "open", "name": "open"}));
    assert_rejected(&client, "issue/r", other_role, "not allowed by this role").await;

    write_open_role(&root, json!({"issuer_ref": "other"})).await;
    let body = request(json!({"issuer_ref": "root"}));
    let response = client.post("pki/issue/r", body.clone()).await.expect(200).json();
    assert_eq!(super::describe(&response["data"])["issuer"], "CN=Other");
    assert!(
        response["warnings"]
            .to_string()
            .contains("issuer_ref has no effect")
    );
    client.post("pki/issuer/root/issue/r", body).await.expect(403);
    let by_path = certificate(
        &root,
        "issuer/root/issue/r",
        request(json!({"issuer_ref": "other"})),
    )
    .await;
    assert_eq!(by_path["issuer"], "CN=Test root");

    for path in [
        "issue/r",
        "sign/r",
        "sign-verbatim",
        "issuer/root/sign/r",
        "roles/r",
    ] {
        send(root.without_token("POST", &format!("pki/{path}")).body("{}"))
            .await
            .expect(403);
    }
}

#[tokio::test]
async fn every_node_applies_a_change_to_the_next_request() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    mount(&root, "pki").await;
    let issuer = json!({"common_name": "Root", "key_type": "ec", "ttl": "8760h"});
    call(&root, "root/generate/internal", issuer).await;
    for round in 0..12 {
        let (writer, requester) = (root.at(round % 3), root.at((round + 1) % 3));
        write_open_role(&writer, json!({})).await;
        call(&requester, "issue/r", request(json!({}))).await;
        let hours = 20 - round;
        let tune = json!({"default_lease_ttl": format!("{hours}h")});
        writer.post("sys/mounts/pki/tune", tune).await.expect(204);
        let view = certificate(&requester, "issue/r", request(json!({}))).await;
        assert_eq!(super::lifetimes::ttl_s(&view), hours as i64 * 3_600);
        write_role(&writer, json!({})).await;
        assert_rejected(&requester, "issue/r", request(json!({})), "not allowed").await;
    }
}
