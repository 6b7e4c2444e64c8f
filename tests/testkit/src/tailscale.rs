//! Tailscale's API call by call, as a bare HTTP client sees it, and machines that join as any program could have them do.

#![allow(dead_code, reason = "each test program uses a part of it")]

use crate::{
    Identity, TestCluster,
    setec::{Answer, Setec, send},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, KeyPair};
use reqwest::{Method, RequestBuilder, header::CONTENT_TYPE};
use serde_json::{Value, json};
use std::{
    fs,
    sync::{Arc, Mutex, PoisonError},
};

/// Who holds a key, and calls one node after the other.
#[derive(Clone)]
pub struct Tailnet {
    /// Without a certificate: only the key counts.
    pub http: Setec,
    key: String,
    minted: Minted,
}

/// Every secret that was given out to callers, each once.
#[derive(Clone, Default)]
pub struct Minted(Arc<Mutex<Vec<String>>>);

/// A machine that is to join. Its key pair stays with it.
pub struct Machine {
    pub name: String,
    key_pair: KeyPair,
}

impl Tailnet {
    /// Who holds a key that may do everything in this API.
    pub async fn full(cluster: &TestCluster) -> Self {
        Self::with_scopes(cluster, &["--scope", "all"]).await
    }

    /// Who holds a key that an operator made with these options of `conclave keys create-api`.
    pub async fn with_scopes(cluster: &TestCluster, options: &[&str]) -> Self {
        let minted = Minted::default();
        Self {
            http: Setec::new(cluster, None),
            key: api_key(cluster, &minted, options).await,
            minted,
        }
    }

    /// Who holds another key, which was made the same way.
    pub async fn beside(&self, cluster: &TestCluster, options: &[&str]) -> Self {
        self.with(&api_key(cluster, &self.minted, options).await)
    }

    /// Who holds another key.
    pub fn with(&self, key: &str) -> Self {
        Self {
            key: key.to_owned(),
            ..self.clone()
        }
    }

    /// The same holder, who calls this node only.
    pub fn at(&self, node: usize) -> Self {
        Self {
            http: self.http.at(node),
            ..self.clone()
        }
    }

    /// What it presents.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The id of that, which stands in it.
    pub fn key_id(&self) -> &str {
        self.key.split('-').nth(2).expect("tskey-api-ID-…")
    }

    /// What was given out to it and to those beside it.
    pub fn minted(&self) -> &Minted {
        &self.minted
    }

    /// A request with the key as the user's name, as the document has it.
    pub fn request(&self, method: &str, path: &str) -> RequestBuilder {
        self.bare(method, path).basic_auth(&self.key, Some(""))
    }

    /// A request without any headers.
    pub fn bare(&self, method: &str, path: &str) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        self.http.bare(method, &format!("/api/v2/{path}"))
    }

    pub async fn get(&self, path: &str) -> Answer {
        send(self.request("GET", path)).await
    }

    pub async fn delete(&self, path: &str) -> Answer {
        send(self.request("DELETE", path)).await
    }

    pub async fn post(&self, path: &str, body: Value) -> Answer {
        self.send_body("POST", path, body.to_string()).await
    }

    pub async fn put(&self, path: &str, body: Value) -> Answer {
        self.send_body("PUT", path, body.to_string()).await
    }

    pub async fn send_body(&self, method: &str, path: &str, body: impl Into<Vec<u8>>) -> Answer {
        let request = self
            .request(method, path)
            .header(CONTENT_TYPE, "application/json");
        let answer = send(request.body(body.into())).await;
        self.minted.note(&answer);
        answer
    }

    /// Makes a key that enrols machines, and answers what is shown of it.
    pub async fn auth_key(&self, create: Value) -> Value {
        let body = json!({ "capabilities": { "devices": { "create": create } } });
        self.post("tailnet/-/keys", body).await.expect(200).json()
    }

    /// A token of an OAuth client, with all that the client has.
    pub async fn token(&self, client: &Value) -> Self {
        let body = format!("client_id={}&client_secret={}", id(client), secret(client));
        let request = self.bare("POST", "oauth/token");
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let answer = send(request.body(body)).await.expect(200);
        self.minted.note(&answer);
        self.with(answer.json()["access_token"].as_str().expect("a token"))
    }

    /// Has a machine ask to be let in, with whatever key.
    pub async fn join(&self, key: &str, machine: &Machine) -> Answer {
        self.ask_to_join(json!({
            "key": key, "csr": machine.request(), "name": machine.name, "kind": "linux",
        }))
        .await
    }

    pub async fn ask_to_join(&self, body: Value) -> Answer {
        let request = self.http.bare(Method::POST, "/conclave/v1/join");
        send(request.body(body.to_string())).await
    }

    /// The same where the node may die of it, or be down.
    pub async fn try_to_join(&self, body: Value) -> Option<Answer> {
        let request = self
            .http
            .bare(Method::POST, "/conclave/v1/join")
            .body(body.to_string());
        let response = request.send().await.ok()?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let body = response.bytes().await.ok()?.to_vec();
        Some(Answer {
            status,
            headers,
            body,
        })
    }

    /// The machines that joined, as the API shows them.
    pub async fn devices(&self) -> Vec<Value> {
        let listed = self.get("tailnet/-/devices").await.expect(200).json();
        listed["devices"].as_array().expect("a list").clone()
    }
}

impl Minted {
    /// All of them.
    pub fn all(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn note(&self, answer: &Answer) {
        let Ok(said) = serde_json::from_slice::<Value>(&answer.body) else {
            return;
        };
        for field in ["key", "access_token"] {
            if let Some(secret) = said[field].as_str() {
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

impl Machine {
    /// One with a new key pair.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            key_pair: KeyPair::generate().expect("a key pair"),
        }
    }

    /// The same with another key pair.
    pub fn with_another_key(&self) -> Self {
        Self::new(&self.name)
    }

    /// What it sends: a certificate request.
    pub fn request(&self) -> String {
        let request = CertificateParams::default().serialize_request(&self.key_pair);
        request.expect("a request").pem().expect("by PEM")
    }

    /// What it is known by once it was let in: as clients have it, in files.
    pub fn identity(&self, cluster: &TestCluster, joined: &Answer) -> Identity {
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

/// The id in an answer.
#[track_caller]
pub fn id(shown: &Value) -> &str {
    shown["id"].as_str().unwrap_or_else(|| panic!("no id: {shown}"))
}

/// The whole key in an answer, which is shown only once.
#[track_caller]
pub fn secret(shown: &Value) -> &str {
    shown["key"].as_str().unwrap_or_else(|| panic!("no key: {shown}"))
}

/// That a request is refused in the one form that clients read, with these words and no secret.
#[track_caller]
pub fn refused(answer: &Answer, status: u16, words: &str) {
    let text = answer.text();
    assert_eq!(answer.status, status, "{text}");
    assert_eq!(answer.header("content-type"), "application/json", "{text}");
    let message = answer.json()["message"].as_str().unwrap_or_default().to_owned();
    assert!(!message.is_empty() && message.contains(words), "{words}: {text}");
    assert!(!text.contains("tskey-"), "{text}");
    if [429, 503].contains(&status) {
        assert!(answer.header("retry-after").parse::<u64>().is_ok(), "{text}");
    }
}

/// A credential as a header has it.
pub fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

async fn api_key(cluster: &TestCluster, minted: &Minted, options: &[&str]) -> String {
    let arguments = [&["--json", "keys", "create-api"], options].concat();
    let made: Value = serde_json::from_str(&cluster.succeed(&arguments)).expect("JSON");
    minted.add(secret(&made));
    secret(&made).to_owned()
}
