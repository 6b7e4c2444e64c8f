//! A real Vault server with TLS, and a client that calls it and Conclave alike.

use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    prerequisites::install,
    setec::{TestResponse, send},
};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use std::{fs, net::TcpListener, process::Stdio};
use tokio::process::{Child, Command};

/// A client of Vault's API.
#[derive(Clone)]
pub(super) struct Api {
    pub url: String,
    /// Empty for no token.
    pub token: String,
    /// Empty for the root namespace.
    pub namespace: String,
    pub http: reqwest::Client,
}

/// A running Vault. Dropping it kills the process.
pub(super) struct VaultServer {
    /// The path of the `vault` binary.
    pub program: String,
    pub root: Api,
    unseal_key: Value,
    _process: Child,
}

impl Api {
    /// A client of the cluster, with its root token.
    pub(super) fn of_cluster(cluster: &TestCluster) -> Self {
        Self {
            url: cluster.api(0),
            token: cluster.layout().root_token().expect("a root token").to_string(),
            namespace: String::new(),
            http: cluster.http(None),
        }
    }

    pub(super) fn with_token(&self, token: &str) -> Self {
        Self {
            token: token.to_owned(),
            ..self.clone()
        }
    }

    /// A request to a path below `/v1/`. A `null` body is not sent.
    pub(super) fn request(&self, method: &str, path: &str, body: Value) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let mut request = self.http.request(method, format!("{}/v1/{path}", self.url));
        if !self.token.is_empty() {
            request = request.header("X-Vault-Token", &self.token);
        }
        if !self.namespace.is_empty() {
            request = request.header("X-Vault-Namespace", &self.namespace);
        }
        if body.is_null() {
            request
        } else {
            request.body(body.to_string())
        }
    }

    pub(super) async fn call(&self, method: &str, path: &str, body: Value) -> TestResponse {
        send(self.request(method, path, body)).await
    }

    /// The status of a read.
    pub(super) async fn status(&self, path: &str) -> u16 {
        self.call("GET", path, Value::Null).await.status
    }

    /// The `data` of a read, which must succeed.
    pub(super) async fn read(&self, path: &str) -> Value {
        self.succeed("GET", path, Value::Null).await["data"].take()
    }

    pub(super) async fn write(&self, path: &str, body: Value) -> Value {
        self.succeed("POST", path, body).await
    }

    pub(super) async fn delete(&self, path: &str) {
        self.succeed("DELETE", path, Value::Null).await;
    }

    /// Writes a policy with one capability per path.
    pub(super) async fn write_policy(&self, name: &str, rules: &[(&str, &str)]) {
        let rules = rules
            .iter()
            .map(|(path, name)| format!("path {path:?} {{ capabilities = [{name:?}] }}"));
        let policy = json!({"policy": rules.collect::<Vec<_>>().join("\n")});
        self.write(&format!("sys/policies/acl/{name}"), policy).await;
    }

    async fn succeed(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.call(method, path, body).await;
        let (url, status) = (&self.url, response.status);
        assert!(
            status < 300,
            "{method} {url}/v1/{path}: {status} {}",
            response.text()
        );
        serde_json::from_slice(&response.body).unwrap_or_default()
    }
}

impl VaultServer {
    /// Starts an empty Vault with the certificate of the cluster's node, so that its clients differ only in the address.
    /// Returns `None`, and reports the test as skipped, if Vault cannot be installed.
    pub(super) async fn start(cluster: &TestCluster) -> Option<Self> {
        let program = install("vault-server").await?;
        let address = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let address = address.expect("a free port");
        let [certificate, key, config] =
            ["node-1/api.pem", "node-1/api.key", "vault.hcl"].map(|name| cluster.path().join(name));
        let text = format!(
            r#"storage "inmem" {{}}
            disable_mlock = true
            raw_storage_endpoint = true
            listener "tcp" {{ address = "{address}" tls_cert_file = {certificate:?} tls_key_file = {key:?} }}"#
        );
        fs::write(&config, text).expect("the file is written");
        let mut command = Command::new(&program);
        command
            .args(["server", "-log-level=error", "-config"])
            .arg(config);
        command
            .env_clear()
            .env("HOME", cluster.path())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdout(Stdio::null());
        let process = command.kill_on_drop(true).spawn().expect("Vault starts");

        let api = Api {
            url: format!("https://{address}"),
            token: String::new(),
            namespace: String::new(),
            http: cluster.http(None),
        };
        eventually("Vault listens", TIMEOUT, async || {
            let response = api.request("GET", "sys/init", Value::Null).send().await;
            response.map(drop).map_err(|error| error.to_string())
        })
        .await;
        let keys = api
            .write("sys/init", json!({"secret_shares": 1, "secret_threshold": 1}))
            .await;
        let server = Self {
            program,
            root: api.with_token(keys["root_token"].as_str().expect("a token")),
            unseal_key: keys["keys"][0].clone(),
            _process: process,
        };
        server.unseal().await;
        Some(server)
    }

    pub(super) async fn unseal(&self) {
        self.root
            .write("sys/unseal", json!({"key": self.unseal_key}))
            .await;
    }
}
