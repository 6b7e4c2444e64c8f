//! The formats of responses, what clients expect of them, and what is stored and audited.

use super::{csr, describe, request, write_open_role};
use crate::engines::pki::{call, call_at, der, mount, parse, read, start, start_with_root, text};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::requests::audit;
use serde_json::{Value, json};

fn labels(pem: &Value) -> Vec<&str> {
    let labels = text(pem)
        .lines()
        .filter_map(|line| line.strip_prefix("-----BEGIN "));
    labels.map(|label| label.trim_end_matches('-')).collect()
}

#[tokio::test]
async fn every_format_has_the_certificate_and_its_key() {
    let (_cluster, root, issuer) = start_with_root().await;
    write_open_role(&root, json!({})).await;
    let data = call(&root, "issue/r", request(json!({}))).await;
    // Vault Agent takes any further PEM member for a part of the result.
    let members: Vec<&String> = data.as_object().expect("an object").keys().collect();
    let expected = "authority_key_id ca_chain certificate expiration issuing_ca private_key private_key_type serial_number";
    assert_eq!(members, expected.split(' ').collect::<Vec<_>>());
    assert_eq!(
        (text(&data["issuing_ca"]), &data["ca_chain"]),
        (issuer.as_str(), &json!([issuer]))
    );
    assert_eq!(
        (labels(&data["private_key"]), &data["private_key_type"]),
        (vec!["EC PRIVATE KEY"], &json!("ec"))
    );
    assert!(text(&data["certificate"]).ends_with("-----"));
    assert_eq!(data["expiration"], describe(&data)["not_after"]);
    let stored = read(&root, &format!("cert/{}", text(&data["serial_number"]))).await;
    assert_eq!(stored["certificate"], data["certificate"]);

    let fields =
        json!({"format": "pem_bundle", "private_key_format": "pkcs8", "remove_roots_from_chain": true});
    let data = call(&root, "issue/r", request(fields)).await;
    assert_eq!(
        labels(&data["certificate"]),
        ["PRIVATE KEY", "CERTIFICATE", "CERTIFICATE"]
    );
    assert!(data.get("ca_chain").is_none());

    let data = call(
        &root,
        "issue/r",
        request(json!({"format": "der", "private_key_format": "pkcs8"})),
    )
    .await;
    let bytes = |name: &str| STANDARD.decode(text(&data[name])).expect("base64");
    let key = rcgen::KeyPair::try_from(bytes("private_key")).expect("PKCS #8");
    assert_eq!(
        *parse(&bytes("certificate")).public_key().subject_public_key.data,
        *key.public_key_raw()
    );
    assert_eq!(bytes("issuing_ca"), der(&issuer));
}

#[tokio::test]
async fn cert_manager_sends_strings_and_gets_a_linear_chain() {
    let (_cluster, root) = start().await;
    mount(&root, "top").await;
    let top = json!({"common_name": "Top", "key_type": "ec", "ttl": "43800h"});
    call_at(&root, "top/root/generate/internal", top).await;
    let request = call(
        &root,
        "intermediate/generate/internal",
        json!({"common_name": "Middle", "key_type": "ec"}),
    )
    .await;
    let body =
        json!({"csr": request["csr"], "common_name": "Middle", "ttl": "8760h", "format": "pem_bundle"});
    let signed = call_at(&root, "top/root/sign-intermediate", body).await;
    call(
        &root,
        "intermediate/set-signed",
        json!({"certificate": signed["certificate"]}),
    )
    .await;
    write_open_role(&root, json!({"require_cn": false})).await;

    let mut body = json!({
        "common_name": "", "alt_names": "a.test,b.test", "ip_sans": "", "uri_sans": "", "ttl": "2160h0m0s",
        "exclude_cn_from_sans": "true", "csr": csr(json!({"dns": ["a.test", "b.test"]})),
    });
    let subjects = |data: &Value| -> Vec<String> {
        let chain = data["ca_chain"].as_array().expect("a chain").iter();
        chain
            .map(|pem| parse(&der(text(pem))).subject().to_string())
            .collect()
    };
    let data = call(&root, "sign/r", body.clone()).await;
    let view = describe(&data);
    assert_eq!(
        (&view["subject"], &view["names"]),
        (&json!(""), &json!(["dns:a.test", "dns:b.test"]))
    );
    assert_eq!(super::lifetimes::ttl_s(&view), 2_160 * 3_600);
    assert_eq!(subjects(&data), ["CN=Middle", "CN=Top"]);
    assert!(data.get("private_key").is_none());
    body["remove_roots_from_chain"] = "true".into();
    assert_eq!(subjects(&call(&root, "sign-verbatim", body).await), ["CN=Middle"]);
}

#[tokio::test]
async fn a_certificate_is_audited_also_if_it_is_not_stored() {
    let (cluster, root, _) = start_with_root().await;
    let role = write_open_role(&root, json!({"no_store": true, "generate_lease": true})).await;
    assert_eq!(role["generate_lease"], false);
    let data = call(&root, "issue/r", request(json!({"alt_names": "b.example.com"}))).await;
    let serial = text(&data["serial_number"]);
    root.get(&format!("pki/cert/{serial}")).await.expect(404);
    let entries = audit(&cluster).await;
    let details = entries.iter().filter_map(|entry| entry.detail.as_deref());
    let details: Vec<&str> = details.filter(|detail| detail.contains(serial)).collect();
    assert!(
        matches!(details[..], [detail] if detail.contains("a.example.com, b.example.com")),
        "{details:?}"
    );
}
