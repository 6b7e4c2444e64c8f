//! A raw HTTP client for the Scaleway API.

use crate::{
    TestCluster,
    setec::{Setec, TestResponse, send},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

/// A Scaleway client with an API key. It calls the nodes round-robin.
#[derive(Clone)]
pub struct Scaleway {
    http: Setec,
    secret_key: String,
    pub project_id: String,
    pub region: String,
}

impl Scaleway {
    /// A client with a full-access key.
    pub async fn full(cluster: &TestCluster) -> Self {
        let access = cluster.scaleway().await;
        Self {
            // No client certificate, so that only the key authenticates.
            http: Setec::new(cluster, None),
            secret_key: access.secret_key,
            project_id: access.project_id,
            region: access.region,
        }
    }

    /// A client with a read-only key.
    pub async fn read_only(cluster: &TestCluster) -> Self {
        let reader = cluster.scaleway().await.read_only_secret_key;
        Self::full(cluster).await.with(&reader)
    }

    /// A copy that uses another key.
    pub fn with(&self, secret_key: &str) -> Self {
        Self {
            secret_key: secret_key.to_owned(),
            ..self.clone()
        }
    }

    /// A copy that uses another region.
    pub fn in_region(&self, region: &str) -> Self {
        Self {
            region: region.to_owned(),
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

    /// Builds a request below the region's path, with the key.
    pub fn request(&self, method: &str, path: &str) -> RequestBuilder {
        let path = format!("/secret-manager/v1beta1/regions/{}/{path}", self.region);
        self.bare_request(method, &path)
            .header("X-Auth-Token", &self.secret_key)
    }

    /// Builds a request without any headers.
    pub fn bare_request(&self, method: &str, path: &str) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        self.http.bare_request(method, path)
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        send(self.request("GET", path)).await
    }

    pub async fn delete(&self, path: &str) -> TestResponse {
        send(self.request("DELETE", path)).await
    }

    pub async fn post(&self, path: &str, body: Value) -> TestResponse {
        send(self.request("POST", path).body(body.to_string())).await
    }

    pub async fn patch(&self, path: &str, body: Value) -> TestResponse {
        send(self.request("PATCH", path).body(body.to_string())).await
    }

    /// Creates a secret with this name and these further fields, and returns the response body.
    pub async fn create(&self, name: &str, mut body: Value) -> Value {
        body["name"] = name.into();
        body["project_id"] = self.project_id.as_str().into();
        self.post("secrets", body).await.expect(200).json()
    }

    /// Adds a version to the secret with this ID, and returns the response body.
    pub async fn add(&self, secret: &str, data: &[u8]) -> Value {
        let body = json!({ "data": STANDARD.encode(data) });
        let response = self.post(&format!("secrets/{secret}/versions"), body).await;
        response.expect(200).json()
    }

    /// Reads the data of a version.
    pub async fn data(&self, secret: &str, revision: &str) -> Vec<u8> {
        let response = self
            .get(&format!("secrets/{secret}/versions/{revision}/access"))
            .await;
        let response = response.expect(200).json();
        STANDARD
            .decode(response["data"].as_str().expect("a text"))
            .expect("base64")
    }
}

/// The `id` field of a response.
#[track_caller]
pub fn id(resource: &Value) -> &str {
    resource["id"]
        .as_str()
        .unwrap_or_else(|| panic!("no id: {resource}"))
}
