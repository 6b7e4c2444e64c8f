//! Certificate signing requests from devices. Only the public key is used, and only some key types are
//! accepted.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    TestCluster,
    tailscale::{Tailnet, secret},
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, PublicKeyData, SanType};
use serde_json::json;
use std::fs;
use x509_parser::{extensions::GeneralName, pem::parse_x509_pem};

/// Created with `openssl req -new -newkey rsa:2048`, because rcgen cannot generate RSA keys here.
const RSA: &str = include_str!("rsa.pem");
const BEGIN: &str = "-----BEGIN CERTIFICATE REQUEST-----";
const END: &str = "-----END CERTIFICATE REQUEST-----";

#[tokio::test]
async fn only_the_public_key_of_a_certificate_request_is_used() {
    super::run(3, check_certificate_requests).await;
}

async fn check_certificate_requests(cluster: &TestCluster, tailnet: &Tailnet) {
    let key = tailnet.auth_key(json!({ "reusable": true })).await;
    let ask = async |name: &str, request: &str| {
        let body = json!({ "key": secret(&key), "csr": request, "name": name, "kind": "linux" });
        tailnet.send_join(body).await
    };

    let key_pair = KeyPair::generate().expect("a key pair");
    let mut params = CertificateParams::new(["node-1".to_owned()]).expect("names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "admin");
    let admin = SanType::URI("conclave://cluster/node-1".try_into().expect("ASCII"));
    params.subject_alt_names.push(admin);
    let csr = params.serialize_request(&key_pair).expect("a request");
    let joined = ask("greedy", &csr.pem().expect("by PEM"))
        .await
        .expect(200)
        .json();
    let (_, pem) =
        parse_x509_pem(joined["certificate"].as_str().expect("a certificate").as_bytes()).expect("by PEM");
    let certificate = pem.parse_x509().expect("a certificate");
    let names = certificate
        .subject_alternative_name()
        .expect("names")
        .expect("names");
    match &names.value.general_names[..] {
        [GeneralName::URI(name)] => {
            assert!(name.starts_with("conclave-device://"), "{name}");
            assert!(
                name.ends_with(joined["device"].as_str().expect("an id")),
                "{name}"
            );
        }
        others => panic!("{others:?}"),
    }
    assert!(!certificate.is_ca());
    assert_eq!(
        certificate.subject().iter_common_name().count(),
        0,
        "{}",
        certificate.subject()
    );
    assert_eq!(certificate.public_key().raw, key_pair.subject_public_key_info());

    // Corrupt one byte of the signature.
    let mut forged = csr.der().to_vec();
    *forged.last_mut().expect("a signature") ^= 1;
    let lines: Vec<String> = STANDARD
        .encode(forged)
        .as_bytes()
        .chunks(64)
        .map(line_text)
        .collect();
    let forged = format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"));
    let own = cluster.node(0).config.with_file_name("node.key");
    let nodes = fs::read_to_string(own).expect("a node's key");
    let nodes = KeyPair::from_pem(&nodes).expect("a key pair");
    let nodes = CertificateParams::default().serialize_request(&nodes);
    let nodes = nodes.expect("a request").pem().expect("by PEM");
    for wrong in [forged.as_str(), RSA, &nodes] {
        let response = ask("never", wrong).await;
        assert_eq!(response.status, 400, "{}", response.text());
    }
    assert!(
        !tailnet
            .devices()
            .await
            .iter()
            .any(|device| device["hostname"] == "never")
    );

    for algorithm in [&rcgen::PKCS_ED25519, &rcgen::PKCS_ECDSA_P384_SHA384] {
        let key_pair = KeyPair::generate_for(algorithm).expect("a key pair");
        let request = CertificateParams::default()
            .serialize_request(&key_pair)
            .expect("a request");
        let name = format!("{algorithm:?}").to_lowercase().replace('_', "-");
        ask(&name, &request.pem().expect("by PEM")).await.expect(200);
    }
}

fn line_text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).into_owned()
}
