//! A real Vault server in development mode, on loopback.

use conclave_testkit::{
    TIMEOUT, eventually,
    loopback::unique_address,
    programs::assert_succeeded,
    setec::{TestResponse, send},
    vault::Vault,
};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use std::process::{Command, Stdio};

/// The server's root token.
pub(crate) const ROOT_TOKEN: &str = "root";

/// A running server. Dropping it kills the process.
pub(crate) struct RealServer {
    /// Its URL, without a trailing slash.
    pub address: String,
    http: reqwest::Client,
    _process: tokio::process::Child,
}

impl RealServer {
    /// Starts the binary that `scripts/install-vault-server` provides.
    pub(crate) async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Like [`Self::start`], with more options for `vault server`.
    pub(crate) async fn start_with(options: &[&str]) -> Self {
        let installed =
            Command::new(conclave_testkit::repository().join("scripts/install-vault-server")).output();
        let program = assert_succeeded("installing Vault", &installed.expect("the script runs"));
        let address = unique_address();
        let process = tokio::process::Command::new(program.trim_end())
            .args(["server", "-dev", "-dev-no-store-token"])
            .arg(format!("-dev-root-token-id={ROOT_TOKEN}"))
            .arg(format!("-dev-listen-address={address}"))
            .args(options)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("Vault starts");
        let _ = rustls::crypto::ring::default_provider().install_default();
        let http = reqwest::Client::builder().no_proxy().build();
        let server = Self {
            address: format!("http://{address}"),
            http: http.expect("an HTTP client"),
            _process: process,
        };
        eventually("Vault serves its KV mount", TIMEOUT, async || {
            let request = server.without_token("GET", "secret/config");
            let response = request.header("X-Vault-Token", ROOT_TOKEN).send().await;
            let response = response.and_then(reqwest::Response::error_for_status);
            response.map(drop).map_err(|error| error.to_string())
        })
        .await;
        server
    }

    /// A request to a path below `/v1/`.
    pub(crate) fn without_token(&self, method: &str, path: &str) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        self.http.request(method, format!("{}/v1/{path}", self.address))
    }

    /// Sends a request with the root token, which must succeed. A `null` body is not sent.
    pub(crate) async fn call(&self, method: &str, path: &str, body: Value) -> Value {
        let mut request = self
            .without_token(method, path)
            .header("X-Vault-Token", ROOT_TOKEN);
        if !body.is_null() {
            request = request.body(body.to_string());
        }
        let response = send(request).await;
        assert!(
            response.status < 300,
            "{path}: {} {}",
            response.status,
            response.text()
        );
        serde_json::from_slice(&response.body).unwrap_or_default()
    }
}

/// A request with a token to either server. A `null` body is not sent.
pub(crate) async fn send_as(request: RequestBuilder, token: &str, body: &Value) -> TestResponse {
    // The request may generate a 4096-bit RSA key.
    let request = request.header("X-Vault-Token", token).timeout(TIMEOUT * 3);
    send(match body {
        Value::Null => request,
        body => request.body(body.to_string()),
    })
    .await
}

/// Creates a token with this policy at both servers. Returns Vault's and Conclave's.
pub(crate) async fn tokens_with_policy(real: &RealServer, root: &Vault, policy: &str) -> (String, Vault) {
    real.call("PUT", "sys/policies/acl/compared", json!({"policy": policy}))
        .await;
    root.write_policy("compared", policy).await;
    let parameters = json!({"policies": ["compared"]});
    let created = real.call("POST", "auth/token/create", parameters.clone()).await;
    let token = created["auth"]["client_token"].as_str().expect("a token");
    (token.to_owned(), root.create_token(parameters).await.0)
}
