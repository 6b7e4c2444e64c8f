//! The effect of each field on roots, certificate requests and signed intermediates.

use super::{describe, describe_extensions, merged, new_root, sign_with, validity};
use crate::engines::pki::{assert_rejected, call, der, new_csr, parse, read, start, text};
use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{BasicConstraints, CertificateParams, GeneralSubtree, IsCa, KeyPair, NameConstraints};
use serde_json::{Value, json};
use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer};

const ROOT_PATHS: [&str; 3] = ["root/generate", "issuers/generate/root", "root/rotate"];
const REQUEST_PATHS: [&str; 2] = ["intermediate/generate", "issuers/generate/intermediate"];
const SIGNING_PATHS: [&str; 2] = ["root/sign-intermediate", "issuer/rsa/sign-intermediate"];
const SUBJECT: &str = "C=NL, ST=Utrecht, L=Zeist, street=Main 1, postalCode=3701, O=Example, OU=Web, \
                       CN=ca.example.com, serialNumber=7";
const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const SHA384_WITH_RSA: &str = "1.2.840.113549.1.1.12";

fn subject_fields() -> Value {
    json!({
        "common_name": "ca.example.com", "serial_number": "7", "ou": "Web", "organization": ["Example"],
        "country": "NL", "province": "Utrecht", "locality": "Zeist", "street_address": "Main 1", "postal_code": "3701",
        "alt_names": "bücher.example.com, pki@example.com", "ip_sans": "10.0.0.1", "uri_sans": "spiffe://example.com",
        "other_sans": "1.2.3;UTF8:x", "exclude_cn_from_sans": true, "key_usage": "DigitalSignature",
        "signature_bits": 384,
    })
}

/// Checks the effect of [`subject_fields`], except for the key usage.
#[track_caller]
fn assert_subject(view: &Value) {
    let values = |subject: &str| -> Vec<String> {
        let values = subject
            .split(", ")
            .map(|part| part.split_once('=').expect("an attribute").1);
        values.map(str::to_owned).collect()
    };
    assert_eq!(values(text(&view["subject"])), values(SUBJECT));
    let names = [
        "dns:xn--bcher-kva.example.com",
        "email:pki@example.com",
        "ip:[10, 0, 0, 1]",
        "other:1.2.3",
        "uri:spiffe://example.com",
    ];
    assert_eq!(view["names"], json!(names));
    assert_eq!(view["algorithm"], SHA384_WITH_RSA);
}

#[tokio::test]
async fn every_field_reaches_the_certificate() {
    let (_cluster, root) = start().await;
    new_root(&root, "other", json!({})).await;
    new_root(&root, "rsa", json!({"key_type": "rsa", "key_name": "rsa"})).await;
    let constraints = json!({
        "ttl": "10h", "not_before_duration": "1h", "max_path_length": 2,
        "permitted_dns_domains": "example.com", "excluded_dns_domains": "bad.example.com",
        "permitted_ip_ranges": "10.1.2.3/8", "excluded_ip_ranges": "10.9.0.0/16",
        "permitted_email_addresses": "example.com", "excluded_email_addresses": "eve@example.com",
        "permitted_uri_domains": "example.com", "excluded_uri_domains": ".test.example.com",
    });
    let roots = ROOT_PATHS.map(|path| (format!("{path}/existing"), json!({"key_ref": "rsa"})));
    let request = json!({"csr": new_csr("Ignored", &["ignored.test"]).0, "issuer_ref": "rsa"});
    let intermediates = SIGNING_PATHS.map(|path| (path.to_owned(), request.clone()));
    for (path, signer) in roots.into_iter().chain(intermediates) {
        let body = merged(&merged(&signer, subject_fields()), constraints.clone());
        let certificate = call(&root, &path, body).await["certificate"].take();
        let view = describe(&certificate);
        assert_subject(&view);
        assert_eq!(view["key_usage"], "Digital Signature, Key Cert Sign, CRL Sign");
        assert_eq!(view["ca"], json!([true, 2]));
        let permitted = [
            "dns:example.com",
            "email:example.com",
            "ip:[10, 0, 0, 0, 255, 0, 0, 0]",
            "uri:example.com",
        ];
        assert_eq!(view["permitted"], json!(permitted));
        let excluded = [
            "dns:bad.example.com",
            "email:eve@example.com",
            "ip:[10, 9, 0, 0, 255, 255, 0, 0]",
            "uri:.test.example.com",
        ];
        assert_eq!(view["excluded"], json!(excluded));
        let (not_before, not_after) = validity(&certificate);
        assert_eq!(not_after - not_before, 11 * 3_600);

        let expiry = jiff::Timestamp::from_second(not_after)
            .expect("a time")
            .to_string();
        let body = json!({"common_name": "ca.test", "not_after": expiry, "use_pss": true, "format": "der"});
        let data = call(&root, &path, merged(&signer, body)).await;
        let der = STANDARD.decode(text(&data["certificate"])).expect("base64");
        let certificate = parse(&der);
        assert_eq!(certificate.signature_algorithm.algorithm.to_id_string(), RSA_PSS);
        assert_eq!(certificate.validity().not_after.timestamp(), not_after);
        assert_eq!(data["expiration"], not_after);
        assert!(certificate.subject_alternative_name().expect("valid").is_some());
    }
}

#[tokio::test]
async fn every_field_reaches_the_certificate_request() {
    let (_cluster, root) = start().await;
    new_root(&root, "other", json!({})).await;
    let key = call(&root, "keys/generate/internal", json!({"key_name": "rsa"})).await;
    let paths = REQUEST_PATHS.map(|path| format!("{path}/existing"));
    for path in paths
        .iter()
        .map(String::as_str)
        .chain(["intermediate/cross-sign"])
    {
        let body = json!({"key_ref": "rsa", "add_basic_constraints": true, "format": "der"});
        let data = call(&root, path, merged(&body, subject_fields())).await;
        assert_eq!(data["key_id"], key["key_id"]);
        let der = STANDARD.decode(text(&data["csr"])).expect("base64");
        let (_, request) = X509CertificationRequest::from_der(&der).expect("a request");
        request.verify_signature().expect("a valid signature");
        let signed = json!({
            "subject": request.certification_request_info.subject.to_string(),
            "algorithm": request.signature_algorithm.algorithm.to_id_string(),
        });
        let view = merged(
            &describe_extensions(request.requested_extensions().expect("extensions")),
            signed,
        );
        assert_subject(&view);
        assert_eq!(view["key_usage"], "Digital Signature");
        assert_eq!(view["ca"], json!([true, null]));
    }
}

#[tokio::test]
async fn a_new_key_has_its_type_name_and_format() {
    let (_cluster, root) = start().await;
    let paths = ROOT_PATHS
        .into_iter()
        .chain(REQUEST_PATHS)
        .chain(["keys/generate"]);
    for (index, path) in paths.enumerate() {
        let (exported_name, internal_name) = (format!("exported{index}"), format!("internal{index}"));
        let body = json!({"key_type": "ec", "key_bits": 384, "key_name": exported_name, "issuer_name": exported_name});
        let data = call(&root, &format!("{path}/exported"), body).await;
        assert!(text(&data["private_key"]).starts_with("-----BEGIN EC PRIVATE KEY"));
        assert_eq!(
            der(text(&data["private_key"])).len(),
            167,
            "the size of a P-384 key in SEC 1"
        );
        assert_eq!(
            read(&root, &format!("key/{exported_name}")).await["key_id"],
            data["key_id"]
        );
        if ROOT_PATHS.contains(&path) {
            assert_eq!(
                read(&root, &format!("issuer/{exported_name}")).await["key_id"],
                data["key_id"]
            );
        }

        // The path decides whether the key is returned.
        let body = json!({"key_type": "ed25519", "key_name": internal_name, "exported": "exported", "format": "pem_bundle"});
        let data = call(&root, &format!("{path}/internal"), body.clone()).await;
        assert!(!data.to_string().contains("PRIVATE"), "{data}");
        assert_eq!(
            read(&root, &format!("key/{internal_name}")).await["key_type"],
            "ed25519"
        );
        assert_rejected(
            &root,
            &format!("{path}/internal"),
            body,
            "key name already in use",
        )
        .await;
        let body = json!({"key_type": "ec", "key_bits": 2048});
        assert_rejected(&root, &format!("{path}/internal"), body, "2048").await;
        assert_rejected(&root, &format!("{path}/kms"), json!({}), "Enterprise").await;

        if path != "keys/generate" {
            let body = json!({"key_type": "ec", "private_key_format": "pkcs8", "format": "pem_bundle"});
            let data = call(&root, &format!("{path}/exported"), body).await;
            let (key, bundle) = (
                text(&data["private_key"]),
                data.get("csr").unwrap_or(&data["certificate"]),
            );
            KeyPair::from_pem(key).expect("PKCS #8");
            assert!(text(bundle).starts_with(&format!("{key}\n-----BEGIN CERTIFICATE")));
        }
    }
}

#[tokio::test]
async fn a_request_cannot_replace_its_signers_constraints() {
    let (_cluster, root) = start().await;
    new_root(&root, "rsa", json!({"max_path_length": 2})).await;
    let mut parameters = CertificateParams::new(["ca.example.com".to_owned()]).expect("a name");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(9));
    parameters.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("com".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let constraints = parameters.name_constraints.take();
    let key = KeyPair::generate().expect("a key");
    // rcgen writes name constraints only into certificates, so the request gets a certificate's extension.
    let mut donor = parameters.clone();
    donor.name_constraints = constraints;
    let donor = donor.self_signed(&key).expect("a certificate");
    let donor = parse(donor.der());
    let mut extensions = donor.iter_extensions();
    let extension = extensions.find(|extension| extension.oid.to_id_string() == "2.5.29.30");
    let content = extension.expect("name constraints").value.to_vec();
    parameters.custom_extensions = vec![rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 30], content)];
    parameters.is_ca = IsCa::NoCa;
    let csr = parameters
        .serialize_request(&key)
        .expect("a request")
        .pem()
        .expect("PEM");

    for path in SIGNING_PATHS {
        let body = json!({"csr": csr, "use_csr_values": true, "common_name": "Ignored"});
        let view = describe(&call(&root, path, body.clone()).await["certificate"]);
        assert_eq!(view["subject"], "CN=rcgen self signed cert");
        assert_eq!(
            (&view["names"], &view["permitted"]),
            (&json!(["dns:ca.example.com"]), &json!(["dns:com"]))
        );
        assert_eq!(view["ca"], json!([true, 1]));

        let body = merged(
            &body,
            json!({"permitted_dns_domains": "example.com", "skid": "01:02"}),
        );
        let view = describe(&call(&root, path, body).await["certificate"]);
        assert_eq!(
            (&view["permitted"], &view["key_id"]),
            (&json!(["dns:example.com"]), &json!([1, 2]))
        );

        let body = json!({"csr": csr, "ttl": "2000h", "enforce_leaf_not_after_behavior": true});
        assert_rejected(&root, path, body, "beyond the expiration of the CA").await;
        assert_rejected(
            &root,
            path,
            json!({"csr": csr, "max_path_length": -1}),
            "pathLenConstraint",
        )
        .await;
    }
    let view = describe(&sign_with(&root, "rsa", json!({})).await);
    assert_eq!(
        (&view["subject"], &view["names"]),
        (&json!("CN=Signed CA"), &Value::Null)
    );
}

#[tokio::test]
async fn bad_input_creates_nothing() {
    let (_cluster, root) = start().await;
    for (fields, message) in [
        (json!({"issuer_name": "Default"}), "reserved"),
        (json!({"issuer_name": "a b"}), "invalid characters"),
        (json!({"key_type": "dsa"}), "key type"),
        (json!({"format": "p12"}), "format"),
        (json!({"private_key_format": "pkcs12"}), "private_key_format"),
        (json!({"key_usage": "Everything"}), "key_usage"),
        (json!({"alt_names": "not a name"}), "alt_names"),
        (json!({"ip_sans": "10.0.0"}), "ip_sans"),
        (json!({"uri_sans": "%zz"}), "uri_sans"),
        (json!({"other_sans": "x"}), "other_sans"),
        (json!({"permitted_ip_ranges": "10.0.0.1"}), "CIDR"),
        (json!({"max_path_length": -2}), "max_path_length"),
        (json!({"not_after": "2020-01-01T00:00:00Z"}), "expired"),
        (json!({"not_after": "soon"}), "not_after"),
        (
            json!({"not_after": "2100-01-01T00:00:00Z", "ttl": "1h"}),
            "not both",
        ),
        (json!({"managed_key_name": "hsm"}), "Enterprise"),
    ] {
        let body = merged(&json!({"key_type": "ec"}), fields);
        assert_rejected(&root, "root/generate/exported", body, message).await;
    }
    assert_rejected(&root, "root/generate/external", json!({}), "must end in").await;
    assert_rejected(&root, "root/generate/existing", json!({}), "no default key").await;
    assert_rejected(
        &root,
        "root/sign-intermediate",
        json!({"csr": new_csr("a", &[]).0}),
        "no default issuer",
    )
    .await;
    for list in ["keys", "issuers"] {
        root.get(&format!("pki/{list}?list=true")).await.expect(404);
    }

    let response = root
        .post(
            "pki/root/generate/internal",
            json!({"key_type": "ec", "ttl": "100000h"}),
        )
        .await;
    assert!(response.expect(200).text().contains("max_lease_ttl"));
    let body = json!({"key_type": "ec", "not_after": "9999-12-31T23:59:59Z"});
    assert_eq!(
        call(&root, "root/generate/internal", body).await["expiration"],
        253_402_300_799_i64
    );
}
