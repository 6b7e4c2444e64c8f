//! Vault tokens on the native and setec APIs, in the client and in the CLI.
//!
//! Every request also presents the administrator's certificate, so each denial shows that the two are not combined.

mod cli;
mod cluster_routes;
mod credentials;
mod kv_rules;
mod listings;
mod secrets;
mod streams;

use conclave_client::Client;
use conclave_testkit::{
    TestCluster,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

const AUDITOR: &str = r#"path "sys/conclave/audit" { capabilities = ["read"] }"#;
const OPERATOR: &str = r#"path "sys/conclave/operate" { capabilities = ["update"] }"#;
/// Everything that wildcards can grant.
const WILDCARDS: &str = r#"
    path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }
    path "sys/conclave/*" { capabilities = ["read", "update", "sudo"] }
    path "sys/conclave/audit*" { capabilities = ["read", "update", "sudo"] }
    path "sys/+/operate" { capabilities = ["read", "update", "sudo"] }
"#;

/// A caller with a token.
struct Bearer {
    http: Setec,
    client: Client,
    vault: Vault,
}

impl Bearer {
    fn new(cluster: &TestCluster, token: &str) -> Self {
        Self {
            http: Setec::administrator(cluster),
            client: cluster.client().with_token(token).expect("a token"),
            vault: Vault::with_token(cluster, token),
        }
    }

    /// Creates a token with these parameters.
    async fn create(cluster: &TestCluster, parameters: Value) -> Self {
        let (vault, _) = Vault::root(cluster).create_token(parameters).await;
        Self::new(cluster, vault.token())
    }

    /// Writes a policy and creates a token that has it.
    async fn with_policy(cluster: &TestCluster, name: &str, policy: &str) -> Self {
        Vault::root(cluster).write_policy(name, policy).await;
        Self::create(cluster, json!({"policies": [name]})).await
    }

    fn request(&self, method: Method, route: &str) -> RequestBuilder {
        let request = self.http.bare_request(method, &format!("/conclave/v1/{route}"));
        request.header("X-Vault-Token", self.vault.token())
    }

    /// Calls a native route: with GET if `body` is null, and otherwise with POST.
    async fn call(&self, route: &str, body: &Value) -> TestResponse {
        send(match body {
            Value::Null => self.request(Method::GET, route),
            body => self.request(Method::POST, route).body(body.to_string()),
        })
        .await
    }

    async fn setec(&self, method: &str, body: &Value) -> TestResponse {
        let request = self.http.request(method).body(body.to_string());
        send(request.header("X-Vault-Token", self.vault.token())).await
    }

    async fn revoke(&self, cluster: &TestCluster) {
        let (root, token) = (Vault::root(cluster), json!({"token": self.vault.token()}));
        root.post("auth/token/revoke", token).await.expect(204);
    }
}

async fn one_node() -> TestCluster {
    TestCluster::builder().nodes(1).start().await
}
