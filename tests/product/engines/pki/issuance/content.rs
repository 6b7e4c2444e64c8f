//! What a role puts into a certificate, and which keys it accepts.

use super::{certificate, csr, describe, request, write_open_role};
use crate::engines::pki::{assert_rejected, call, leaf, start_with_root, text};
use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
use serde_json::json;

#[tokio::test]
async fn the_role_sets_subject_and_usages_whatever_the_csr_says() {
    let (_cluster, root, _) = start_with_root().await;
    let content = json!({"cn": "a.test", "o": "Chosen", "extensions": ["ca", "cert sign", "code signing", "private", "registered id"]});
    let body = json!({"csr": csr(content)});
    write_open_role(&root, json!({})).await;
    let response = root.post("pki/sign/r", body.clone()).await.expect(200).json();
    assert_eq!(
        response["warnings"].as_array().map(Vec::len),
        Some(2),
        "{response}"
    );
    let view = describe(&response["data"]);
    assert_eq!(
        (&view["subject"], &view["names"]),
        (&json!("CN=a.test"), &json!(["dns:a.test"]))
    );
    assert_eq!(
        view["key_usage"],
        "Digital Signature, Key Encipherment, Key Agreement"
    );
    assert_eq!(view["extended"], json!(["client", "server"]));
    assert_eq!((&view["is_ca"], &view["extensions"]), (&json!(null), &json!({})));

    let settings = json!({
        "country": "DE", "province": "BE", "locality": "Berlin", "street_address": "Street", "postal_code": "10115",
        "organization": "Example", "ou": "Web,Ops,Web",
        "key_usage": "digitalsignature", "server_flag": false, "client_flag": false, "code_signing_flag": true,
        "email_protection_flag": true, "ext_key_usage": "TimeStamping", "ext_key_usage_oids": "1.2.3.9",
        "basic_constraints_valid_for_non_ca": true,
        "policy_identifiers": r#"[{"oid": "1.2.3", "cps": "https://cps.test", "notice": "a, b"}]"#,
    });
    let role = write_open_role(&root, settings).await;
    assert_eq!(
        role["policy_identifiers"],
        json!([r#"{"oid":"1.2.3","cps":"https://cps.test","notice":"a, b"}"#])
    );
    let view = certificate(&root, "sign/r", body).await;
    let subject = text(&view["subject"]);
    assert!(subject.starts_with("C=DE, ST=BE, L=Berlin, "), "{subject}");
    assert!(
        subject.contains("=Street, ") && subject.contains("=10115, "),
        "{subject}"
    );
    assert!(
        subject.ends_with("O=Example, OU=Ops + OU=Web, CN=a.test"),
        "{subject}"
    );
    assert_eq!(
        (&view["key_usage"], &view["is_ca"]),
        (&json!("Digital Signature"), &json!(false))
    );
    assert_eq!(view["extended"], json!(["1.2.3.9", "code", "email", "time"]));
    let policies = text(&view["extensions"]["2.5.29.32"][1]);
    assert!(
        policies.contains("https://cps.test") && policies.contains("a, b"),
        "{policies}"
    );
}

#[tokio::test]
async fn a_role_sets_the_type_and_the_minimum_size_of_keys() {
    let (_cluster, root, _) = start_with_root().await;
    let with_key = |key: &KeyPair| json!({"csr": leaf::csr(&json!({"cn": "a.test"}), key)});
    write_open_role(&root, json!({"key_type": "rsa"})).await;
    let issued = call(&root, "issue/r", request(json!({"private_key_format": "pkcs8"}))).await;
    let rsa = with_key(&KeyPair::from_pem(text(&issued["private_key"])).expect("a key"));
    let p256 = with_key(&KeyPair::generate().expect("a key"));
    let p384 = with_key(&KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).expect("a key"));
    let ed25519 = with_key(&KeyPair::generate_for(&PKCS_ED25519).expect("a key"));
    for (key_type, key_bits, statuses) in [
        ("rsa", 0, [200, 400, 400, 400]),
        ("rsa", 3072, [400, 400, 400, 400]),
        ("ec", 0, [400, 200, 200, 400]),
        ("ec", 384, [400, 400, 200, 400]),
        ("ed25519", 2048, [400, 400, 400, 200]),
        ("any", 2048, [200, 200, 200, 200]),
    ] {
        write_open_role(&root, json!({"key_type": key_type, "key_bits": key_bits})).await;
        for (body, status) in [&rsa, &p256, &p384, &ed25519].into_iter().zip(statuses) {
            root.post("pki/sign/r", body.clone()).await.expect(status);
        }
    }
    for (fields, key_bytes) in [
        (json!({}), 65),
        (json!({"key_bits": 384}), 97),
        (json!({"key_type": "ed25519"}), 32),
    ] {
        assert_eq!(
            certificate(&root, "issue/r", request(fields)).await["key_bytes"],
            key_bytes
        );
    }
    write_open_role(&root, json!({"key_bits": 384})).await;
    assert_eq!(
        certificate(&root, "issue/r", request(json!({"key_bits": 256}))).await["key_bytes"],
        97
    );

    // The last bytes of a CSR are its signature.
    let mut forged = crate::engines::pki::der(text(&p384["csr"]));
    *forged.last_mut().expect("a signature") ^= 1;
    let forged = STANDARD.encode(forged);
    let forged = format!("-----BEGIN CERTIFICATE REQUEST-----\n{forged}\n-----END CERTIFICATE REQUEST-----");
    assert_rejected(&root, "sign/r", json!({"csr": forged}), "signature invalid").await;
    assert_rejected(&root, "sign/r", request(json!({})), "\"csr\" is empty").await;
}

#[tokio::test]
async fn an_rsa_issuer_signs_with_the_chosen_hash_and_padding() {
    let (_cluster, root, _) = start_with_root().await;
    let issuer = json!({"common_name": "RSA", "issuer_name": "rsa", "ttl": "8760h"});
    call(&root, "root/generate/internal", issuer).await;
    for (settings, last_arc) in [
        (json!({}), 11),
        (json!({"signature_bits": 512}), 13),
        (json!({"use_pss": true}), 10),
    ] {
        let expected = format!("1.2.840.113549.1.1.{last_arc}");
        write_open_role(&root, settings.clone()).await;
        let view = certificate(&root, "issuer/rsa/issue/r", request(json!({}))).await;
        assert_eq!(view["signature"], expected);
        let body = super::merged(
            json!({"csr": csr(json!({"cn": "a.test"})), "issuer_ref": "rsa"}),
            settings,
        );
        assert_eq!(
            certificate(&root, "sign-verbatim", body).await["signature"],
            expected
        );
    }
}

#[tokio::test]
async fn no_role_exceeds_the_name_constraints_of_its_issuer() {
    let (_cluster, root, _) = start_with_root().await;
    let issuer = json!({
        "common_name": "Narrow", "issuer_name": "narrow", "key_type": "ec", "ttl": "8760h",
        "permitted_dns_domains": "example.com",
    });
    call(&root, "root/generate/internal", issuer).await;
    write_open_role(&root, json!({"issuer_ref": "narrow"})).await;
    call(&root, "issue/r", request(json!({}))).await;
    assert_rejected(
        &root,
        "issue/r",
        request(json!({"alt_names": "a.test"})),
        "a.test",
    )
    .await;
}
