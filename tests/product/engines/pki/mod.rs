//! The PKI secrets engine. Unless they say otherwise, the helpers take paths within a mount at `pki/`.

pub(crate) mod acme;
mod commands;
mod issuance;
mod issuers;
pub(crate) mod leaf;
mod revocation;

use conclave_testkit::{TestCluster, vault::Vault};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};
use std::fs;
use x509_parser::{certificate::X509Certificate, pem::parse_x509_pem};

/// Starts one node with an empty mount. Returns it with a client that has the root token.
async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    mount(&root, "pki").await;
    (cluster, root)
}

/// Like [`start`], with a P-256 issuer named `root` that is valid for five years. Also returns its certificate.
async fn start_with_root() -> (TestCluster, Vault, String) {
    let (cluster, root) = start().await;
    let body = json!({"common_name": "Test root", "issuer_name": "root", "key_type": "ec", "ttl": "43800h"});
    let generated = call(&root, "root/generate/internal", body).await;
    (cluster, root, text(&generated["certificate"]).to_owned())
}

/// Enables the engine at `path`, with a maximum TTL of ten years.
async fn mount(vault: &Vault, path: &str) {
    let body = json!({"type": "pki", "config": {"max_lease_ttl": "87600h"}});
    vault.post(&format!("sys/mounts/{path}"), body).await.expect(204);
}

/// The `data` of a write, which must succeed.
pub(crate) async fn call(vault: &Vault, path: &str, body: Value) -> Value {
    call_at(vault, &format!("pki/{path}"), body).await
}

/// Like [`call`], for a path that starts with its mount. Returns `null` for a 204.
async fn call_at(vault: &Vault, path: &str, body: Value) -> Value {
    let response = vault.post(path, body.clone()).await;
    if response.status == 204 {
        return Value::Null;
    }
    assert_eq!(response.status, 200, "{path} {body}: {}", response.text());
    response.json()["data"].take()
}

/// The `data` of a patch, which must return 200.
async fn patch(vault: &Vault, path: &str, body: Value) -> Value {
    let response = vault.patch(&format!("pki/{path}"), body).await;
    response.expect(200).json()["data"].take()
}

/// The `data` of a read, which must return 200.
pub(crate) async fn read(vault: &Vault, path: &str) -> Value {
    vault.get(&format!("pki/{path}")).await.expect(200).json()["data"].take()
}

/// Asserts that a write returns 400 with `message` in its error.
async fn assert_rejected(vault: &Vault, path: &str, body: Value, message: &str) {
    let response = vault.post(&format!("pki/{path}"), body.clone()).await;
    let context = format!("{path} {body}: {} {}", response.status, response.text());
    assert_eq!(response.status, 400, "{context}");
    assert!(text(&response.json()["errors"][0]).contains(message), "{context}");
}

/// A client whose token has only this policy, which replaces that of an earlier call.
async fn token_with(root: &Vault, policy: &str) -> Vault {
    root.write_policy("pki-test", policy).await;
    root.create_token(json!({"policies": ["pki-test"]})).await.0
}

/// A certificate request in PEM, and its P-256 key. An empty common name is left out.
fn new_csr(common_name: &str, dns_names: &[&str]) -> (String, KeyPair) {
    let key = KeyPair::generate().expect("a key");
    let names: Vec<String> = dns_names.iter().map(|name| (*name).to_owned()).collect();
    let mut parameters = CertificateParams::new(names).expect("valid names");
    parameters.distinguished_name = DistinguishedName::new();
    if !common_name.is_empty() {
        parameters
            .distinguished_name
            .push(DnType::CommonName, common_name);
    }
    let request = parameters.serialize_request(&key).expect("a request");
    (request.pem().expect("PEM"), key)
}

/// The contents of the first block of a PEM text.
#[track_caller]
pub(crate) fn der(pem: &str) -> Vec<u8> {
    parse_x509_pem(pem.as_bytes()).expect("PEM").1.contents
}

#[track_caller]
pub(crate) fn parse(der: &[u8]) -> X509Certificate<'_> {
    x509_parser::parse_x509_certificate(der).expect("a certificate").1
}

#[track_caller]
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// The address of the first node's `pki.listen`.
pub(crate) fn listener_address(cluster: &TestCluster) -> String {
    let file = cluster.node(0).data_dir.join("runtime.json");
    let runtime = fs::read(file).expect("the runtime file");
    let runtime: Value = serde_json::from_slice(&runtime).expect("JSON");
    text(&runtime["pki"]).to_owned()
}
