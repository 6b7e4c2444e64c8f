//! Keys move between Vault and Conclave in both directions, and each server accepts what the other one computed.

use crate::apis::vault_reference::server::{ROOT_TOKEN, RealServer, send_as};
use conclave_testkit::{TestCluster, setec::TestResponse, vault::Vault};
use serde_json::{Value, json};

const TEXT: &str = "dGhlIHF1aWNrIGJyb3duIGZveA==";
const CONTEXT: &str = "dGVuYW50LTc=";
/// 32 bytes, for `prehashed`.
const DIGEST: &str = "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=";
const HASHES: [&str; 9] = [
    "sha1", "sha2-224", "sha2-256", "sha2-384", "sha2-512", "sha3-224", "sha3-256", "sha3-384", "sha3-512",
];

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn backups_move_in_both_directions() {
    let (_cluster, vault, conclave) = start().await;
    for (source, destination) in [(&vault, &conclave), (&conclave, &vault)] {
        for key in keys(source) {
            let version_count = if key.is_slow_to_generate() { 1 } else { 2 };
            let mut results = source.create(&key, version_count).await;
            copy_by_backup(source, destination, &key.name).await;
            assert_same_exports(source, destination, &key.name).await;
            destination.check(&key, &results).await;
            results = destination.compute(&key, 0).await;
            source.check(&key, &results).await;
        }
    }
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn archived_and_trimmed_versions_move_in_both_directions() {
    let (_cluster, vault, conclave) = start().await;
    for (source, destination) in [(&vault, &conclave), (&conclave, &vault)] {
        for key in keys(source).into_iter().filter(|key| !key.is_slow_to_generate()) {
            let (path, mut results) = (format!("keys/{}", key.name), source.create(&key, 3).await);
            let limits = json!({"min_decryption_version": 3, "min_encryption_version": 3});
            source.post(&format!("{path}/config"), limits).await;
            source
                .post(&format!("{path}/trim"), json!({"min_available_version": 2}))
                .await;
            copy_by_backup(source, destination, &key.name).await;
            let settings = destination.get(&path).await;
            for (name, version) in [("min_available_version", 2), ("min_decryption_version", 3)] {
                assert_eq!(settings[name], version, "{}: {name}", key.name);
            }

            // Version 2 is only in the backup's archive.
            let limits = json!({"min_decryption_version": 2, "min_encryption_version": 2});
            destination.post(&format!("{path}/config"), limits).await;
            results.retain(|result| !result.output.starts_with("vault:v1:"));
            destination.check(&key, &results).await;

            // The way back, with a version from each server.
            destination.post(&format!("{path}/rotate"), Value::Null).await;
            results.extend(destination.compute(&key, 4).await);
            copy_by_backup(destination, source, &key.name).await;
            source.check(&key, &results).await;
        }
    }
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn wrapped_keys_move_in_both_directions() {
    let (_cluster, vault, conclave) = start().await;
    for (source, destination) in [(&vault, &conclave), (&conclave, &vault)] {
        let public_key = destination.get("wrapping_key").await["public_key"].take();
        let import = json!({"type": "rsa-4096", "public_key": public_key});
        source.post("keys/wrapping/import", import).await;
        // An import cannot create a convergent key.
        for key in keys(source).into_iter().filter(|key| !key.is_convergent) {
            let version_count = if key.is_slow_to_generate() { 1 } else { 2 };
            let mut results = source.create(&key, version_count).await;
            let wrapped = source.get(&format!("byok-export/wrapping/{}", key.name)).await;
            let import = json!({
                "type": key.kind, "derived": key.is_derived, "ciphertext": wrapped["keys"]["1"],
            });
            destination
                .post(&format!("keys/{}/import", key.name), import)
                .await;
            if version_count > 1 {
                let import = json!({"ciphertext": wrapped["keys"]["2"]});
                destination
                    .post(&format!("keys/{}/import_version", key.name), import)
                    .await;
            }
            // The separate HMAC key of a version does not move.
            let moves = |result: &Computed| result.route != "hmac" || key.kind == "hmac";
            results.retain(moves);
            destination.check(&key, &results).await;
            results = destination.compute(&key, 0).await;
            results.retain(moves);
            source.check(&key, &results).await;
        }
    }
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn public_keys_and_certificates_move_in_both_directions() {
    let (_cluster, vault, conclave) = start().await;
    for (source, destination) in [(&vault, &conclave), (&conclave, &vault)] {
        let name = format!("from-{}", source.name());
        let key_pair = rcgen::KeyPair::generate().expect("a key pair");
        let parameters = rcgen::CertificateParams::new(["example.com".to_owned()]).expect("a name");
        let certificate = parameters.self_signed(&key_pair).expect("a certificate").pem();
        let import = json!({
            "type": "ecdsa-p256", "public_key": key_pair.public_key_pem(),
            "exportable": true, "allow_plaintext_backup": true,
        });
        source.post(&format!("keys/{name}/import"), import).await;
        let chain = json!({"certificate_chain": certificate});
        source.post(&format!("keys/{name}/set-certificate"), chain).await;
        copy_by_backup(source, destination, &name).await;
        for kind in ["public-key", "certificate-chain"] {
            let path = format!("export/{kind}/{name}");
            assert_eq!(source.get(&path).await, destination.get(&path).await, "{path}");
        }
    }
}

async fn start() -> (TestCluster, Server, Server) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let servers = [
        Server::Vault(Box::new(RealServer::start().await)),
        Server::Conclave(Vault::root(&cluster)),
    ];
    for server in &servers {
        let mount = json!({"type": "transit"});
        server
            .send("POST", "sys/mounts/transit", &mount)
            .await
            .expect(204);
    }
    let [vault, conclave] = servers;
    (cluster, vault, conclave)
}

async fn copy_by_backup(source: &Server, destination: &Server, name: &str) {
    let backup = source.get(&format!("backup/{name}")).await["backup"].take();
    destination
        .post("restore", json!({"backup": backup, "force": true}))
        .await;
}

async fn assert_same_exports(source: &Server, destination: &Server, name: &str) {
    for kind in ["encryption-key", "signing-key", "hmac-key", "public-key"] {
        let path = format!("transit/export/{kind}/{name}");
        let expected = source.send("GET", &path, &Value::Null).await;
        let actual = destination.send("GET", &path, &Value::Null).await;
        assert_eq!(expected.json()["data"], actual.json()["data"], "{path}");
    }
}

struct Key {
    name: String,
    kind: &'static str,
    is_derived: bool,
    is_convergent: bool,
}

/// A key of each type and mode, named after the server that creates it.
fn keys(creator: &Server) -> Vec<Key> {
    const AEADS: [&str; 3] = ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305"];
    const OTHERS: [&str; 8] = [
        "ed25519",
        "ecdsa-p256",
        "ecdsa-p384",
        "ecdsa-p521",
        "rsa-2048",
        "rsa-3072",
        "rsa-4096",
        "hmac",
    ];
    let key = |kind, mode: &str| Key {
        name: format!("{}-{kind}-{mode}", creator.name()),
        kind,
        is_derived: mode != "plain",
        is_convergent: mode == "convergent",
    };
    let mut keys = vec![key("ed25519", "derived")];
    keys.extend(OTHERS.map(|kind| key(kind, "plain")));
    for mode in ["plain", "derived", "convergent"] {
        keys.extend(AEADS.map(|kind| key(kind, mode)));
    }
    keys
}

impl Key {
    fn is_slow_to_generate(&self) -> bool {
        matches!(self.kind, "rsa-3072" | "rsa-4096")
    }

    /// The route and the body of each call that the key supports, and whether its output is always the same.
    fn calls(&self) -> Vec<(&'static str, Value, bool)> {
        let mut calls =
            Vec::from(HASHES.map(|hash| ("hmac", json!({"input": TEXT, "algorithm": hash}), true)));
        let hashed = || {
            HASHES
                .map(|hash| json!({"input": TEXT, "hash_algorithm": hash}))
                .into_iter()
        };
        let prehashed = json!({"input": DIGEST, "prehashed": true});
        let jws = json!({"input": TEXT, "marshaling_algorithm": "jws"});
        match self.kind {
            "hmac" => {}
            "ed25519" => calls.extend([("sign", json!({"input": TEXT}), true), ("sign", jws, true)]),
            kind if kind.starts_with("ecdsa") => {
                calls.extend(hashed().chain([prehashed, jws]).map(|body| ("sign", body, false)));
            }
            kind if kind.starts_with("rsa") => {
                calls.push(("encrypt", json!({"plaintext": TEXT}), false));
                let salted = ["hash", "17"].map(|length| json!({"input": TEXT, "salt_length": length}));
                let pss = hashed().chain([prehashed.clone(), jws]).chain(salted);
                calls.extend(pss.map(|body| ("sign", body, false)));
                let unhashed = json!({"input": TEXT, "prehashed": true, "hash_algorithm": "none"});
                for mut body in hashed().chain([prehashed, unhashed]) {
                    body["signature_algorithm"] = json!("pkcs1v15");
                    calls.push(("sign", body, true));
                }
            }
            _ => {
                let bodies = [
                    json!({"plaintext": TEXT}),
                    json!({"plaintext": ""}),
                    json!({"plaintext": TEXT, "associated_data": DIGEST}),
                ];
                calls.extend(bodies.map(|body| ("encrypt", body, self.is_convergent)));
            }
        }
        if self.is_derived {
            calls
                .iter_mut()
                .for_each(|call| call.1["context"] = json!(CONTEXT));
        }
        calls
    }
}

/// A call, and the ciphertext, signature or HMAC that it returned.
struct Computed {
    route: &'static str,
    body: Value,
    is_deterministic: bool,
    output: String,
}

fn output_field(route: &str) -> &'static str {
    match route {
        "encrypt" => "ciphertext",
        "sign" => "signature",
        _ => "hmac",
    }
}

enum Server {
    Vault(Box<RealServer>),
    Conclave(Vault),
}

impl Server {
    fn name(&self) -> &'static str {
        match self {
            Self::Vault(_) => "vault",
            Self::Conclave(_) => "conclave",
        }
    }

    /// Creates an exportable key, and makes all its calls with each version.
    async fn create(&self, key: &Key, version_count: u32) -> Vec<Computed> {
        let settings = json!({
            "type": key.kind, "derived": key.is_derived, "convergent_encryption": key.is_convergent,
            "key_size": if key.kind == "hmac" { 48 } else { 0 },
            "exportable": true, "allow_plaintext_backup": true,
        });
        self.post(&format!("keys/{}", key.name), settings).await;
        let mut results = self.compute(key, 1).await;
        for version in 2..=version_count {
            self.post(&format!("keys/{}/rotate", key.name), Value::Null).await;
            results.extend(self.compute(key, version).await);
        }
        results
    }

    async fn compute(&self, key: &Key, version: u32) -> Vec<Computed> {
        let mut results = Vec::new();
        for (route, mut body, is_deterministic) in key.calls() {
            body["key_version"] = json!(version);
            let data = self.post(&format!("{route}/{}", key.name), body.clone()).await;
            let output = data[output_field(route)].as_str().expect("an output").to_owned();
            results.push(Computed {
                route,
                body,
                is_deterministic,
                output,
            });
        }
        results
    }

    /// Decrypts or verifies what the other server computed, and repeats the deterministic calls.
    async fn check(&self, key: &Key, results: &[Computed]) {
        assert!(!results.is_empty(), "{}", key.name);
        for result in results {
            let (route, mut body) = (result.route, result.body.clone());
            let description = format!("{} at {}: {route} {body}", key.name, self.name());
            if result.is_deterministic {
                let data = self.post(&format!("{route}/{}", key.name), body.clone()).await;
                assert_eq!(data[output_field(route)], result.output, "{description}");
            }
            body[output_field(route)] = json!(result.output);
            if route == "encrypt" {
                let plaintext = body["plaintext"].take();
                let data = self.post(&format!("decrypt/{}", key.name), body).await;
                assert_eq!(data["plaintext"], plaintext, "{description}");
            } else {
                let data = self.post(&format!("verify/{}", key.name), body).await;
                assert_eq!(data["valid"], true, "{description}");
            }
        }
    }

    async fn get(&self, path: &str) -> Value {
        self.data("GET", path, Value::Null).await
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        self.data("POST", path, body).await
    }

    /// The `data` of a request to the transit mount, which must succeed.
    async fn data(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.send(method, &format!("transit/{path}"), &body).await;
        match response.status {
            200 => response.json()["data"].take(),
            204 => Value::Null,
            status => panic!("{} {path} {body}: {status} {}", self.name(), response.text()),
        }
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> TestResponse {
        match self {
            Self::Vault(real) => send_as(real.without_token(method, path), ROOT_TOKEN, body).await,
            Self::Conclave(root) => send_as(root.without_token(method, path), root.token(), body).await,
        }
    }
}
