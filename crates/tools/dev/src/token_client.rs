//! Sends JSON requests with a Vault token to a running development cluster.

use super::{DevClusterInfo, DevError, REQUEST_TIMEOUT};
use conclave_client::Settings;
use conclave_outbound as outbound;
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::Value;

/// A client of one node. It presents no certificate.
#[derive(Clone)]
pub(super) struct TokenClient {
    http: reqwest::Client,
    pub(super) address: String,
    /// Empty for a login.
    token: String,
}

impl TokenClient {
    /// A client with the root token.
    pub(super) fn root(cluster: &DevClusterInfo, address: &str) -> Result<Self, DevError> {
        let settings = Settings {
            addresses: vec![address.to_owned()],
            authority: cluster.ca.clone(),
            identity: None,
            timeout: REQUEST_TIMEOUT,
        };
        let tls = settings.tls().map_err(|error| DevError(error.to_string()))?;
        let http = outbound::node_client_builder(tls)
            .timeout(REQUEST_TIMEOUT)
            .build();
        Ok(Self {
            http: http.map_err(|error| DevError(error.to_string()))?,
            address: address.to_owned(),
            token: cluster.root_token.clone(),
        })
    }

    pub(super) fn with_token(&self, token: &str) -> Self {
        Self {
            token: token.to_owned(),
            ..self.clone()
        }
    }

    /// `path` has no leading slash.
    pub(super) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}/{path}", self.address));
        match self.token.as_str() {
            "" => request,
            token => request.header("x-vault-token", token),
        }
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, DevError> {
        expect_success(path, self.request(Method::GET, path)).await
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> Result<Value, DevError> {
        expect_success(path, self.request(Method::POST, path).json(&body)).await
    }
}

/// The status and the body, which is null unless it is JSON.
pub(super) async fn send(request: RequestBuilder) -> Result<(StatusCode, Value), DevError> {
    let response = request
        .send()
        .await
        .map_err(|error| DevError(outbound::describe(error)))?;
    Ok((response.status(), response.json().await.unwrap_or_default()))
}

pub(super) async fn expect_success(path: &str, request: RequestBuilder) -> Result<Value, DevError> {
    match send(request).await? {
        (status, body) if status.is_success() => Ok(body),
        (status, body) => Err(DevError(format!("{path}: {status}: {body}"))),
    }
}

/// The string at a JSON pointer.
pub(super) fn text_at<'v>(response: &'v Value, pointer: &str) -> Result<&'v str, DevError> {
    let text = response.pointer(pointer).and_then(Value::as_str);
    text.ok_or_else(|| DevError(format!("a response lacks {pointer}")))
}
