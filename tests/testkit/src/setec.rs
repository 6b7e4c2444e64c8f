//! A raw HTTP client for the setec API, which exposes each response's status, headers and body.

use crate::{Identity, TestCluster};
use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::{
    RequestBuilder,
    header::{CONTENT_TYPE, HeaderMap},
};
use serde_json::Value;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// A setec client. It calls the nodes round-robin, so that tests cover both the leader and followers.
#[derive(Clone)]
pub struct Setec {
    http: reqwest::Client,
    nodes: Vec<String>,
    calls: Arc<AtomicUsize>,
}

/// A complete HTTP response.
#[derive(Debug)]
pub struct TestResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Setec {
    /// A client with this certificate, or with none.
    pub fn new(cluster: &TestCluster, identity: Option<&Identity>) -> Self {
        Self::with(cluster.http(identity), cluster)
    }

    /// A client with the administrator's certificate.
    pub fn administrator(cluster: &TestCluster) -> Self {
        Self::new(cluster, Some(&cluster.administrator()))
    }

    /// A client with the certificate of a principal such as `uri:app`.
    pub fn principal(cluster: &TestCluster, principal: &str) -> Self {
        Self::new(cluster, Some(&cluster.identity(principal)))
    }

    /// Wraps an existing HTTP client.
    pub fn with(http: reqwest::Client, cluster: &TestCluster) -> Self {
        Self {
            http,
            nodes: (0..cluster.len()).map(|node| cluster.api(node)).collect(),
            calls: Arc::default(),
        }
    }

    /// A copy that calls only this node.
    pub fn at(&self, node: usize) -> Self {
        Self {
            nodes: vec![self.nodes[node].clone()],
            ..self.clone()
        }
    }

    /// Calls a method as the official client does.
    pub async fn call(&self, method: &str, body: impl Into<reqwest::Body>) -> TestResponse {
        send(self.request(method).body(body)).await
    }

    /// Calls a method with a JSON body.
    pub async fn json(&self, method: &str, body: Value) -> TestResponse {
        self.call(method, body.to_string()).await
    }

    /// Puts a value and returns its version.
    pub async fn put(&self, name: &str, value: &[u8]) -> u64 {
        let response = self
            .json(
                "put",
                serde_json::json!({"Name": name, "Value": STANDARD.encode(value)}),
            )
            .await;
        response.expect(200).json().as_u64().expect("a version")
    }

    /// Builds a request with setec's required headers and no body.
    pub fn request(&self, method: &str) -> RequestBuilder {
        self.bare_request(reqwest::Method::POST, &format!("/api/{method}"))
            .header(CONTENT_TYPE, "application/json")
            .header("Sec-X-Tailscale-No-Browsers", "setec")
    }

    /// Builds a request without any headers.
    pub fn bare_request(&self, method: reqwest::Method, path: &str) -> RequestBuilder {
        let call = self.calls.fetch_add(1, Ordering::Relaxed);
        let node = &self.nodes[call % self.nodes.len()];
        self.http.request(method, format!("{node}{path}"))
    }
}

impl TestResponse {
    /// Asserts the status and returns the response.
    ///
    /// # Panics
    /// If the status differs. The message includes the body.
    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}", self.text());
        self
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    /// A header's value, or an empty string if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().expect("our headers are ASCII"))
    }

    /// The value and version in a `get` response.
    #[track_caller]
    pub fn value(&self) -> (Vec<u8>, u64) {
        let json = self.json();
        let value = json["Value"].as_str().expect("a value in base64");
        (
            STANDARD.decode(value).expect("standard base64"),
            json["Version"].as_u64().expect("a version"),
        )
    }
}

/// Sends a request and reads the whole response.
pub async fn send(request: RequestBuilder) -> TestResponse {
    let response = request.send().await.expect("the node responds");
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let body = response.bytes().await.expect("a complete response").to_vec();
    TestResponse {
        status,
        headers,
        body,
    }
}
