//! A raw HTTP client for the Tailscale API, and devices that enrol without using the CLI.

#![allow(dead_code, reason = "each test program uses a part of it")]

use crate::{
    Identity, TestCluster,
    setec::{Setec, TestResponse, send},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, KeyPair};
use reqwest::{Method, RequestBuilder, header::CONTENT_TYPE};
use serde_json::{Value, json};
use std::{
    fs,
    sync::{Arc, Mutex, PoisonError},
};

/// A Tailscale API client with an API key. It calls the nodes round-robin.
#[derive(Clone)]
pub struct Tailnet {
    /// Has no client certificate, so that only the key authenticates.
    pub http: Setec,
    key: String,
    minted: IssuedSecrets,
}

/// The distinct keys and tokens that the API has issued to a group of clients.
#[derive(Clone, Default)]
pub struct IssuedSecrets(Arc<Mutex<Vec<String>>>);

/// A device that can enrol, with its private key.
pub struct TestDevice {
    pub name: String,
    key_pair: KeyPair,
}

impl Tailnet {
    /// A client whose key has the scope `all`.
    pub async fn full(cluster: &TestCluster) -> Self {
        Self::with_scopes(cluster, &["--scope", "all"]).await
    }

    /// A client whose key is created with these options of `conclave keys create-api`.
    pub async fn with_scopes(cluster: &TestCluster, options: &[&str]) -> Self {
        let minted = IssuedSecrets::default();
        Self {
            http: Setec::new(cluster, None),
            key: api_key(cluster, &minted, options).await,
            minted,
        }
    }

    /// Like [`Self::with_scopes`], but shares this client's [`IssuedSecrets`] list.
    pub async fn with_new_key(&self, cluster: &TestCluster, options: &[&str]) -> Self {
        self.with(&api_key(cluster, &self.minted, options).await)
    }

    /// A copy that uses another key.
    pub fn with(&self, key: &str) -> Self {
        Self {
            key: key.to_owned(),
            ..self.clone()
        }
    }

    /// A copy that calls only this node.
    pub fn at(&self, node: usize) -> Self {
        Self {
            http: self.http.at(node),
            ..self.clone()
        }
    }

    /// The client's API key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The ID that is embedded in the API key.
    pub fn key_id(&self) -> &str {
        self.key.split('-').nth(2).expect("tskey-api-ID-…")
    }

    /// The keys and tokens issued to this client and its copies.
    pub fn issued_secrets(&self) -> &IssuedSecrets {
        &self.minted
    }

    /// Builds a request with the key as the basic auth user name, as Tailscale documents it.
    pub fn request(&self, method: &str, path: &str) -> RequestBuilder {
        self.bare_request(method, path).basic_auth(&self.key, Some(""))
    }

    /// Builds a request without any headers.
    pub fn bare_request(&self, method: &str, path: &str) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        self.http.bare_request(method, &format!("/api/v2/{path}"))
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        send(self.request("GET", path)).await
    }

    pub async fn delete(&self, path: &str) -> TestResponse {
        send(self.request("DELETE", path)).await
    }

    pub async fn post(&self, path: &str, body: Value) -> TestResponse {
        self.send_body("POST", path, body.to_string()).await
    }

    pub async fn put(&self, path: &str, body: Value) -> TestResponse {
        self.send_body("PUT", path, body.to_string()).await
    }

    pub async fn send_body(&self, method: &str, path: &str, body: impl Into<Vec<u8>>) -> TestResponse {
        let request = self
            .request(method, path)
            .header(CONTENT_TYPE, "application/json");
        let response = send(request.body(body.into())).await;
        self.minted.collect_from(&response);
        response
    }

    /// Creates an auth key and returns the response body.
    pub async fn auth_key(&self, create: Value) -> Value {
        let body = json!({ "capabilities": { "devices": { "create": create } } });
        self.post("tailnet/-/keys", body).await.expect(200).json()
    }

    /// A client with an access token that has all of this OAuth client's scopes.
    pub async fn token(&self, client: &Value) -> Self {
        let body = format!("client_id={}&client_secret={}", id(client), secret(client));
        let request = self.bare_request("POST", "oauth/token");
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let response = send(request.body(body)).await.expect(200);
        self.minted.collect_from(&response);
        self.with(response.json()["access_token"].as_str().expect("a token"))
    }

    /// Requests enrolment of a device with this auth key.
    pub async fn join(&self, key: &str, machine: &TestDevice) -> TestResponse {
        self.send_join(json!({
            "key": key, "csr": machine.request(), "name": machine.name, "kind": "linux",
        }))
        .await
    }

    pub async fn send_join(&self, body: Value) -> TestResponse {
        let request = self.http.bare_request(Method::POST, "/conclave/v1/join");
        send(request.body(body.to_string())).await
    }

    /// Sends a join request. Returns `None` if the node is down or dies.
    pub async fn try_to_join(&self, body: Value) -> Option<TestResponse> {
        let request = self
            .http
            .bare_request(Method::POST, "/conclave/v1/join")
            .body(body.to_string());
        let response = request.send().await.ok()?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let body = response.bytes().await.ok()?.to_vec();
        Some(TestResponse {
            status,
            headers,
            body,
        })
    }

    /// Lists the enrolled devices.
    pub async fn devices(&self) -> Vec<Value> {
        let listed = self.get("tailnet/-/devices").await.expect(200).json();
        listed["devices"].as_array().expect("a list").clone()
    }
}

impl IssuedSecrets {
    /// All keys and tokens collected so far.
    pub fn all(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn collect_from(&self, response: &TestResponse) {
        let Ok(body) = serde_json::from_slice::<Value>(&response.body) else {
            return;
        };
        for field in ["key", "access_token"] {
            if let Some(secret) = body[field].as_str() {
                self.add(secret);
            }
        }
    }

    pub fn add(&self, secret: &str) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !all.iter().any(|known| known == secret) {
            all.push(secret.to_owned());
        }
    }
}

impl TestDevice {
    /// A device with a new key pair.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            key_pair: KeyPair::generate().expect("a key pair"),
        }
    }

    /// A device with the same name and a new key pair.
    pub fn with_new_key_pair(&self) -> Self {
        Self::new(&self.name)
    }

    /// The device's certificate signing request, as PEM.
    pub fn request(&self) -> String {
        let request = CertificateParams::default().serialize_request(&self.key_pair);
        request.expect("a request").pem().expect("by PEM")
    }

    /// Writes the certificate from a join response and the device's key to files.
    pub fn identity(&self, cluster: &TestCluster, joined: &TestResponse) -> Identity {
        let joined = joined.json();
        let file = |ending: &str| {
            let id = joined["device"].as_str().expect("an id");
            cluster.path().join(format!("device-{id}.{ending}"))
        };
        let identity = Identity {
            certificate: file("pem"),
            key: file("key"),
        };
        let certificate = joined["certificate"].as_str().expect("a certificate");
        fs::write(&identity.certificate, certificate).expect("a file");
        fs::write(&identity.key, self.key_pair.serialize_pem()).expect("a file");
        identity
    }
}

/// The `id` field of a response.
#[track_caller]
pub fn id(resource: &Value) -> &str {
    resource["id"]
        .as_str()
        .unwrap_or_else(|| panic!("no id: {resource}"))
}

/// The full key in a creation response, which is the only place where it appears.
#[track_caller]
pub fn secret(key: &Value) -> &str {
    key["key"].as_str().unwrap_or_else(|| panic!("no key: {key}"))
}

/// Asserts an error in Tailscale's format that contains `words` and no key.
#[track_caller]
pub fn assert_error(response: &TestResponse, status: u16, words: &str) {
    let text = response.text();
    assert_eq!(response.status, status, "{text}");
    assert_eq!(response.header("content-type"), "application/json", "{text}");
    let message = response.json()["message"].as_str().unwrap_or_default().to_owned();
    assert!(!message.is_empty() && message.contains(words), "{words}: {text}");
    assert!(!text.contains("tskey-"), "{text}");
    if [429, 503].contains(&status) {
        assert!(response.header("retry-after").parse::<u64>().is_ok(), "{text}");
    }
}

/// The value of a basic `Authorization` header.
pub fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

async fn api_key(cluster: &TestCluster, minted: &IssuedSecrets, options: &[&str]) -> String {
    let arguments = [&["--json", "keys", "create-api"], options].concat();
    let key: Value = serde_json::from_str(&cluster.succeed(&arguments)).expect("JSON");
    minted.add(secret(&key));
    secret(&key).to_owned()
}
