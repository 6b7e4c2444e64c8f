//! A small ACME client, which sends each request to the next node.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    setec::{TestResponse, send},
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use reqwest::{Method, RequestBuilder};
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{cell::Cell, net::IpAddr};

pub(super) struct AcmeClient {
    http: reqwest::Client,
    /// The URLs that the server returns start with the first.
    nodes: Vec<String>,
    requests: Cell<usize>,
    base: String,
    pub(super) key: KeyPair,
    pub(super) account_url: Option<String>,
}

pub(super) struct TestOrder {
    pub(super) url: String,
    pub(super) document: Value,
}

pub(super) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) fn new_key() -> KeyPair {
    KeyPair::generate().expect("a P-256 key")
}

/// The canonical JWK.
pub(super) fn jwk(key: &KeyPair) -> Value {
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    json!({"crv": "P-256", "kty": "EC", "x": encode(x), "y": encode(y)})
}

fn jws(header: &Value, payload: &Value, sign: impl Fn(&[u8]) -> String) -> Value {
    let payload = if payload.is_null() {
        String::new()
    } else {
        encode(payload.to_string())
    };
    let protected = encode(header.to_string());
    let signature = sign(format!("{protected}.{payload}").as_bytes());
    json!({"protected": protected, "payload": payload, "signature": signature})
}

/// A payload of `null` is that of a POST-as-GET.
pub(super) fn signed(key: &KeyPair, mut header: Value, payload: &Value) -> Value {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.serialize_der(), &random)
        .expect("a key");
    header["alg"] = json!("ES256");
    jws(&header, payload, |message| {
        encode(key.sign(&random, message).expect("a signature"))
    })
}

/// The parameters of a request with these alternative names, and no subject.
pub(super) fn parameters(names: &[&str]) -> CertificateParams {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut parameters = CertificateParams::new(names).expect("valid names");
    parameters.distinguished_name = DistinguishedName::new();
    parameters
}

#[track_caller]
pub(super) fn assert_problem(response: &TestResponse, status: u16, kind: &str) {
    let (problem, expected_type) = (response.json(), format!("urn:ietf:params:acme:error:{kind}"));
    assert_eq!(
        (response.status, &problem["type"]),
        (status, &json!(expected_type)),
        "{problem}"
    );
    assert_eq!(response.header("content-type"), "application/problem+json");
}

impl AcmeClient {
    /// A client without an account. `directory` is a path such as `pki/roles/web/acme`.
    pub(super) fn new(cluster: &TestCluster, directory: &str) -> Self {
        Self {
            http: cluster.http(None),
            nodes: (0..cluster.len()).map(|node| cluster.api(node)).collect(),
            requests: Cell::new(0),
            base: format!("{}/v1/{directory}", cluster.api(0)),
            key: new_key(),
            account_url: None,
        }
    }

    pub(super) async fn with_account(cluster: &TestCluster, directory: &str) -> Self {
        let mut client = Self::new(cluster, directory);
        client.register(json!({})).await.expect(201);
        client
    }

    pub(super) fn url(&self, resource: &str) -> String {
        format!("{}/{resource}", self.base)
    }

    pub(super) fn request(&self, method: Method, url: &str) -> RequestBuilder {
        let path = url.strip_prefix(&self.nodes[0]).expect("a URL of the cluster");
        let node = self.requests.replace(self.requests.get() + 1) % self.nodes.len();
        self.http.request(method, format!("{}{path}", self.nodes[node]))
    }

    pub(super) async fn get(&self, resource: &str) -> TestResponse {
        send(self.request(Method::GET, &self.url(resource))).await
    }

    /// The body of a request, with a new nonce.
    pub(super) async fn sign(&self, url: &str, payload: &Value) -> Value {
        let response = send(self.request(Method::HEAD, &self.url("new-nonce")))
            .await
            .expect(200);
        let mut header = json!({"url": url, "nonce": response.header("replay-nonce")});
        match &self.account_url {
            Some(account_url) => header["kid"] = json!(account_url),
            None => header["jwk"] = jwk(&self.key),
        }
        signed(&self.key, header, payload)
    }

    pub(super) async fn send(&self, url: &str, body: &Value) -> TestResponse {
        let request = self
            .request(Method::POST, url)
            .header("content-type", "application/jose+json");
        send(request.body(body.to_string())).await
    }

    pub(super) async fn post(&self, url: &str, payload: Value) -> TestResponse {
        self.send(url, &self.sign(url, &payload).await).await
    }

    pub(super) async fn fetch(&self, url: &Value) -> Value {
        self.post(url.as_str().expect("a URL"), Value::Null)
            .await
            .expect(200)
            .json()
    }

    pub(super) async fn register(&mut self, payload: Value) -> TestResponse {
        self.account_url = None;
        let response = self.post(&self.url("new-account"), payload).await;
        self.account_url = (response.status < 300).then(|| response.header("location").to_owned());
        response
    }

    pub(super) fn account_id(&self) -> &str {
        let account_url = self.account_url.as_deref().expect("an account");
        account_url.rsplit('/').next().expect("an ID")
    }

    /// Registers with the data that `new-eab` returned.
    pub(super) async fn register_bound(&mut self, binding: &Value) -> TestResponse {
        let mac_key = URL_SAFE_NO_PAD
            .decode(binding["key"].as_str().expect("a key"))
            .expect("base64url");
        let mac_key = hmac::Key::new(hmac::HMAC_SHA256, &mac_key);
        let header = json!({"alg": "HS256", "kid": binding["id"], "url": self.url("new-account")});
        let proof = jws(&header, &jwk(&self.key), |message| {
            encode(hmac::sign(&mac_key, message))
        });
        let response = self.register(json!({ "externalAccountBinding": proof })).await;
        if response.status == 201 {
            assert_eq!(response.json()["externalAccountBinding"], proof);
        }
        response
    }

    pub(super) async fn try_order(&self, names: &[&str]) -> TestResponse {
        let kind = |name: &str| {
            if name.parse::<IpAddr>().is_ok() {
                "ip"
            } else {
                "dns"
            }
        };
        let identifiers: Vec<Value> = names
            .iter()
            .map(|name| json!({"type": kind(name), "value": name}))
            .collect();
        self.post(&self.url("new-order"), json!({ "identifiers": identifiers }))
            .await
    }

    pub(super) async fn order(&self, names: &[&str]) -> TestOrder {
        let response = self.try_order(names).await.expect(201);
        TestOrder {
            url: response.header("location").to_owned(),
            document: response.json(),
        }
    }

    /// The URL and the key authorization of a challenge.
    pub(super) async fn challenge(&self, order: &TestOrder, index: usize, kind: &str) -> (String, String) {
        let authorization = self.fetch(&order.document["authorizations"][index]).await;
        let mut challenges = authorization["challenges"].as_array().expect("challenges").iter();
        let challenge = challenges
            .find(|challenge| challenge["type"] == kind)
            .expect("the challenge is offered");
        let thumbprint = encode(Sha256::digest(jwk(&self.key).to_string()));
        let [url, token] = ["url", "token"].map(|name| challenge[name].as_str().expect("a string"));
        (url.to_owned(), format!("{token}.{thumbprint}"))
    }

    /// Starts a validation, and returns the challenge once it has a result.
    pub(super) async fn validate(&self, url: &str) -> Value {
        self.post(url, json!({})).await.expect(200);
        eventually("the challenge has a result", TIMEOUT, async || {
            let challenge = self.fetch(&json!(url)).await;
            if challenge["status"] == "processing" {
                Err(challenge.to_string())
            } else {
                Ok(challenge)
            }
        })
        .await
    }

    pub(super) async fn finalize(
        &self,
        order: &TestOrder,
        parameters: &CertificateParams,
        key: &KeyPair,
    ) -> TestResponse {
        let csr = parameters.serialize_request(key).expect("a request");
        let url = order.document["finalize"].as_str().expect("a URL");
        self.post(url, json!({"csr": encode(csr.der())})).await
    }

    /// Finalizes a ready order, and returns the DER of each certificate in the chain.
    pub(super) async fn certificates(
        &self,
        order: &TestOrder,
        names: &[&str],
        key: &KeyPair,
    ) -> Vec<Vec<u8>> {
        let document = self
            .finalize(order, &parameters(names), key)
            .await
            .expect(200)
            .json();
        let response = self
            .post(document["certificate"].as_str().expect("a URL"), Value::Null)
            .await
            .expect(200);
        assert_eq!(
            response.header("content-type"),
            "application/pem-certificate-chain"
        );
        let blocks = x509_parser::pem::Pem::iter_from_buffer(&response.body);
        blocks.map(|block| block.expect("PEM").contents).collect()
    }

    pub(super) async fn revoke(&self, der: &[u8]) -> TestResponse {
        self.post(
            &self.url("revoke-cert"),
            json!({"certificate": encode(der), "reason": 1}),
        )
        .await
    }
}
