//! Scaleway's API call by call, as a bare HTTP client sees it.

use crate::{
    TestCluster,
    setec::{Answer, Setec, send},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

/// Who holds an API key, and calls one node after the other.
#[derive(Clone)]
pub struct Scaleway {
    http: Setec,
    secret_key: String,
    pub project_id: String,
    pub region: String,
}

impl Scaleway {
    /// Who holds a key that may do everything.
    pub async fn full(cluster: &TestCluster) -> Self {
        let access = cluster.scaleway().await;
        Self {
            // Without a certificate: only the key counts.
            http: Setec::new(cluster, None),
            secret_key: access.secret_key,
            project_id: access.project_id,
            region: access.region,
        }
    }

    /// Who holds one that only reads.
    pub async fn read_only(cluster: &TestCluster) -> Self {
        let reader = cluster.scaleway().await.read_only_secret_key;
        Self::full(cluster).await.with(&reader)
    }

    /// Who holds another key.
    pub fn with(&self, secret_key: &str) -> Self {
        Self {
            secret_key: secret_key.to_owned(),
            ..self.clone()
        }
    }

    /// The same holder, in another region.
    pub fn in_region(&self, region: &str) -> Self {
        Self {
            region: region.to_owned(),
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

    /// A request with the key, below the region.
    pub fn request(&self, method: &str, path: &str) -> RequestBuilder {
        let path = format!("/secret-manager/v1beta1/regions/{}/{path}", self.region);
        self.bare(method, &path).header("X-Auth-Token", &self.secret_key)
    }

    /// A request without any headers.
    pub fn bare(&self, method: &str, path: &str) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        self.http.bare(method, path)
    }

    pub async fn get(&self, path: &str) -> Answer {
        send(self.request("GET", path)).await
    }

    pub async fn delete(&self, path: &str) -> Answer {
        send(self.request("DELETE", path)).await
    }

    pub async fn post(&self, path: &str, body: Value) -> Answer {
        send(self.request("POST", path).body(body.to_string())).await
    }

    pub async fn patch(&self, path: &str, body: Value) -> Answer {
        send(self.request("PATCH", path).body(body.to_string())).await
    }

    /// Makes a secret of this name, and whatever else is said of it, and answers what is shown of it.
    pub async fn create(&self, name: &str, mut said: Value) -> Value {
        said["name"] = name.into();
        said["project_id"] = self.project_id.as_str().into();
        self.post("secrets", said).await.expect(200).json()
    }

    /// Makes a version of a secret with this id, and answers what is shown of it.
    pub async fn add(&self, secret: &str, data: &[u8]) -> Value {
        let body = json!({ "data": STANDARD.encode(data) });
        let answer = self.post(&format!("secrets/{secret}/versions"), body).await;
        answer.expect(200).json()
    }

    /// The data of a version.
    pub async fn data(&self, secret: &str, revision: &str) -> Vec<u8> {
        let answer = self
            .get(&format!("secrets/{secret}/versions/{revision}/access"))
            .await;
        let answer = answer.expect(200).json();
        STANDARD
            .decode(answer["data"].as_str().expect("a text"))
            .expect("base64")
    }
}

/// The id in an answer.
#[track_caller]
pub fn id(shown: &Value) -> &str {
    shown["id"].as_str().unwrap_or_else(|| panic!("no id: {shown}"))
}
