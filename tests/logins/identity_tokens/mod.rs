//! Identity tokens: `identity/oidc` and `conclave identity`.

mod commands;
mod issuing;
mod keys;
mod reference;
mod survival;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_testkit::{setec::send, vault::Vault};
use serde_json::{Value, json};

const TOKEN_POLICY: &str = r#"path "identity/oidc/token/*" { capabilities = ["read"] }"#;

/// The identity mount of a namespace, with an administrator's token.
struct Oidc {
    root: Vault,
    /// Empty, or the namespace's path and a slash.
    prefix: &'static str,
}

/// Someone who has logged in, and may get tokens.
struct User {
    client: Vault,
    entity_id: String,
    /// Of the auth mount.
    accessor: String,
}

impl Oidc {
    fn new(root: &Vault, prefix: &'static str) -> Self {
        let root = root.clone();
        Self { root, prefix }
    }

    fn path(&self, path: &str) -> String {
        format!("{}identity/oidc/{path}", self.prefix)
    }

    async fn write(&self, path: &str, body: Value) {
        let response = self.root.post(&self.path(path), body).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    }

    async fn read(&self, path: &str) -> Value {
        self.root.get(&self.path(path)).await.expect(200).json()["data"].take()
    }

    /// Asserts that a write is rejected for this reason.
    async fn reject(&self, path: &str, body: Value, reason: &str) {
        let message = self.root.post(&self.path(path), body).await.expect(400).text();
        assert!(message.contains(reason), "{path}: {message}");
    }

    /// Creates a key that is quick to generate and a role with the same name, whose audience is `service`.
    async fn add_key_and_role(&self, name: &str) {
        let key = json!({"algorithm": "ES256", "allowed_client_ids": "*"});
        self.write(&format!("key/{name}"), key).await;
        let role = json!({"key": name, "client_id": "service", "ttl": "10m"});
        self.write(&format!("role/{name}"), role).await;
    }

    /// Logs in by AppRole, which needs no slow password hash.
    async fn log_in(&self) -> User {
        let (root, path) = (&self.root, |path: &str| format!("{}{path}", self.prefix));
        root.post(&path("sys/policies/acl/tokens"), json!({"policy": TOKEN_POLICY}))
            .await
            .expect(204);
        root.post(&path("sys/auth/approle"), json!({"type": "approle"}))
            .await
            .expect(204);
        let role = json!({
            "role_id": "web", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8", "token_policies": "tokens",
        });
        root.post(&path("auth/approle/role/web"), role).await.expect(204);
        self.log_in_again().await
    }

    async fn log_in_again(&self) -> User {
        let (root, path) = (&self.root, |path: &str| format!("{}{path}", self.prefix));
        let login = root
            .post(&path("auth/approle/login"), json!({"role_id": "web"}))
            .await
            .expect(200)
            .json();
        let mounts = root.get(&path("sys/auth")).await.expect(200).json();
        User {
            client: root.with(&text(&login["auth"]["client_token"])),
            entity_id: text(&login["auth"]["entity_id"]),
            accessor: text(&mounts["data"]["approle/"]["accessor"]),
        }
    }

    async fn token(&self, user: &User, role: &str) -> String {
        let response = user.client.get(&self.path(&format!("token/{role}"))).await;
        text(&response.expect(200).json()["data"]["token"])
    }

    /// Why a token is not active. Empty if it is.
    async fn fault(&self, token: &str) -> String {
        let verdict = self
            .root
            .post(&self.path("introspect"), json!({ "token": token }))
            .await
            .expect(200)
            .json();
        assert_eq!(verdict["active"], verdict["error"].is_null(), "{verdict}");
        verdict["error"].as_str().unwrap_or_default().to_owned()
    }

    async fn public_document(&self, name: &str) -> Value {
        let request = self
            .root
            .without_token("GET", &self.path(&format!(".well-known/{name}")));
        send(request).await.expect(200).json()
    }

    /// The key IDs of the JWKS.
    async fn published(&self) -> Vec<String> {
        let jwks = self.public_document("keys").await;
        jwks["keys"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|key| text(&key["kid"]))
            .collect()
    }
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

fn part(token: &str, position: usize) -> Value {
    let bytes = URL_SAFE_NO_PAD.decode(token.split('.').nth(position).expect("three parts"));
    serde_json::from_slice(&bytes.expect("base64")).expect("JSON")
}

fn key_id(token: &str) -> String {
    text(&part(token, 0)["kid"])
}

fn claims(token: &str) -> Value {
    part(token, 1)
}
