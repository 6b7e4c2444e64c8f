//! Sends a task's requests through its node's router, and turns error responses into task errors.

use crate::{
    TaskError,
    node::{Facts, Node, StepCredential, StepRequest, StepResponse},
};
use conclave_proto::messages::{ErrorBody, ErrorCode};
use conclave_types::{plaintext, shell};
use conclave_vault_client::{Phrase, Reason, VaultRequest, objects::Keys};
use http::{Method, StatusCode};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::sync::Arc;
use zeroize::Zeroizing;

/// A task's client. Paths are below `/v1/` and not encoded. It is cheap to clone.
#[derive(Clone)]
pub struct Api {
    node: Arc<dyn Node>,
    namespace: String,
    credential: StepCredential,
    wrap_ttl_s: Option<u64>,
    change_title: Option<String>,
    if_state: Option<String>,
}

/// A successful response of Vault's API.
pub struct Reply {
    path: String,
    response: StepResponse,
}

impl Api {
    /// A client with the caller's credential, in the task's namespace.
    pub fn new(node: Arc<dyn Node>) -> Self {
        Self {
            namespace: node.facts().namespace.clone(),
            node,
            credential: StepCredential::Caller,
            wrap_ttl_s: None,
            change_title: None,
            if_state: None,
        }
    }

    pub fn node(&self) -> &dyn Node {
        &*self.node
    }

    pub fn facts(&self) -> &Facts {
        self.node.facts()
    }

    /// The namespace of this client's requests to Vault's API. Empty for the root namespace.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The `--namespace` option after a space, for a suggested command that must act in this client's namespace.
    pub(crate) fn namespace_option(&self) -> String {
        shell::namespace_option(&self.namespace)
    }

    /// The same client in another namespace, given as a path from the root namespace.
    pub fn in_namespace(&self, namespace: &str) -> Self {
        Self {
            namespace: namespace.trim_matches('/').to_owned(),
            ..self.clone()
        }
    }

    /// The same client with another credential.
    pub fn presenting(&self, credential: StepCredential) -> Self {
        Self {
            credential,
            ..self.clone()
        }
    }

    /// The same client, whose responses are wrapped.
    pub fn wrapping(&self, ttl_s: u64) -> Self {
        Self {
            wrap_ttl_s: Some(ttl_s),
            ..self.clone()
        }
    }

    /// The same client, whose change has this title in history.
    pub fn titled(self, title: String) -> Self {
        Self {
            change_title: Some(title),
            ..self
        }
    }

    /// The same client, whose writes require that an object is as an event in history left it.
    pub fn if_state(&self, state: &str) -> Self {
        Self {
            if_state: Some(state.to_owned()),
            ..self.clone()
        }
    }

    /// The `data` of a `GET`. `None` for a 404.
    pub async fn read(&self, path: &str) -> Result<Option<Value>, TaskError> {
        self.query(path, &[]).await
    }

    /// Like [`Self::read`], with a type.
    pub async fn read_as<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, TaskError> {
        self.read(path).await?.map(|data| typed(path, data)).transpose()
    }

    /// The keys of a `LIST`. Empty for a 404.
    pub async fn list(&self, path: &str) -> Result<Vec<String>, TaskError> {
        keys_of(path, self.find(VaultRequest::list(path)).await?)
    }

    /// Like [`Self::list`], for a route that takes a `prefix`. The result may have other keys too.
    pub(crate) async fn list_with_prefix(&self, path: &str, prefix: &str) -> Result<Vec<String>, TaskError> {
        match self.find(VaultRequest::list(path).query("prefix", prefix)).await {
            // The caller's policy may allow the list only without this parameter.
            Err(error) if error.is_denied() => self.list(path).await,
            result => keys_of(path, result?),
        }
    }

    /// Like [`Self::read`], with query parameters such as `list`, `after` and `limit`.
    pub async fn query(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Option<Value>, TaskError> {
        let mut request = VaultRequest::read(path);
        for (name, value) in parameters {
            request = request.query(name, value);
        }
        self.find(request).await
    }

    async fn find(&self, request: VaultRequest) -> Result<Option<Value>, TaskError> {
        match self.vault(request).await {
            Ok(reply) => reply.data(),
            Err(error) if error.code == ErrorCode::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn write(&self, path: &str, body: &(impl Serialize + Sync)) -> Result<Reply, TaskError> {
        self.vault(VaultRequest::write(path, body)).await
    }

    pub async fn delete(&self, path: &str) -> Result<(), TaskError> {
        self.delete_with_reply(path).await.map(drop)
    }

    pub(crate) async fn delete_with_reply(&self, path: &str) -> Result<Reply, TaskError> {
        self.vault(VaultRequest::delete(path)).await
    }

    /// A `GET` below `/conclave/v1/`.
    pub async fn native_get<T: DeserializeOwned>(&self, route: &str) -> Result<T, TaskError> {
        self.native(Method::GET, route, Zeroizing::default())
            .await?
            .parse()
    }

    /// A `POST` below `/conclave/v1/`. These routes take the namespace in their body.
    pub async fn native_post<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T, TaskError> {
        self.native(Method::POST, route, plaintext::json(body))
            .await?
            .parse()
    }

    /// Like [`Self::native_post`], for a body that is not one JSON value, such as a report's lines.
    pub async fn native(
        &self,
        method: Method,
        route: &str,
        body: Zeroizing<Vec<u8>>,
    ) -> Result<Reply, TaskError> {
        let response = self
            .send(method, format!("/conclave/v1/{route}"), "", body)
            .await?;
        if !response.status.is_success() {
            return Err(match serde_json::from_slice::<ErrorBody>(&response.body) {
                Ok(ErrorBody { error })
                    if error.code == ErrorCode::Denied && Phrase::InvalidCredential.is_in(&error.message) =>
                {
                    TaskError::new(error.code, error.message).with_reason(Reason::InvalidToken)
                }
                Ok(ErrorBody { error }) => TaskError::new(error.code, error.message),
                Err(_) => TaskError::new(
                    code_of(response.status),
                    format!("{route}: status {}", response.status.as_u16()),
                ),
            });
        }
        Ok(Reply {
            path: route.to_owned(),
            response,
        })
    }

    pub(crate) async fn vault(&self, request: VaultRequest) -> Result<Reply, TaskError> {
        let uri = request
            .target()
            .map_err(|error| TaskError::invalid(error.to_string()))?;
        let VaultRequest {
            method, path, body, ..
        } = request;
        let is_read = method == Method::GET;
        let response = self.send(method, uri.to_string(), &self.namespace, body).await?;
        if response.status.is_success() {
            return Ok(Reply { path, response });
        }
        let message = response.view().message();
        let message = message.unwrap_or_else(|| format!("status {}", response.status.as_u16()));
        let code = match code_of(response.status) {
            ErrorCode::Unavailable if !is_read => ErrorCode::OutcomeUnknown,
            code => code,
        };
        Err(TaskError::new(code, format!("{path}: {message}")).with_reason(response.view().reason()))
    }

    async fn send(
        &self,
        method: Method,
        uri: String,
        namespace: &str,
        body: Zeroizing<Vec<u8>>,
    ) -> Result<StepResponse, TaskError> {
        let request = StepRequest {
            method,
            uri,
            namespace: namespace.to_owned(),
            credential: self.credential.clone(),
            wrap_ttl_s: self.wrap_ttl_s,
            change_title: self.change_title.clone(),
            if_state: self.if_state.clone(),
            body,
        };
        self.node.send(request).await
    }
}

impl Reply {
    /// Parses the whole body. Use this with `SecretText` for a response that has a credential.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, TaskError> {
        self.response
            .view()
            .parse()
            .map_err(|_| unexpected_format(&self.path))
    }

    /// The `data` of Vault's envelope. `None` for a 204.
    pub fn data(&self) -> Result<Option<Value>, TaskError> {
        if self.body().is_empty() {
            return Ok(None);
        }
        self.response
            .view()
            .data()
            .map_err(|_| unexpected_format(&self.path))
    }

    pub fn body(&self) -> &[u8] {
        &self.response.body
    }
}

fn keys_of(path: &str, data: Option<Value>) -> Result<Vec<String>, TaskError> {
    data.map_or(Ok(Vec::new()), |data| typed(path, data).map(|Keys { keys }| keys))
}

/// Gives a type to the `data` that was read at `path`.
pub(crate) fn typed<T: DeserializeOwned>(path: &str, data: Value) -> Result<T, TaskError> {
    // serde's message is dropped, because it can quote a value.
    serde_json::from_value(data).map_err(|_| unexpected_format(path))
}

fn unexpected_format(path: &str) -> TaskError {
    TaskError::new(
        ErrorCode::Internal,
        format!("{path}: the response has an unexpected format"),
    )
}

/// The strings of a JSON array. Empty for anything else, such as the `null` that stands for an empty list.
pub fn strings(list: &Value) -> Vec<String> {
    let items = list.as_array().into_iter().flatten();
    items
        .filter_map(|item| item.as_str().map(str::to_owned))
        .collect()
}

fn code_of(status: StatusCode) -> ErrorCode {
    match status.as_u16() {
        401 | 403 => ErrorCode::Denied,
        404 => ErrorCode::NotFound,
        409 | 412 => ErrorCode::Conflict,
        413 => ErrorCode::TooLarge,
        429 => ErrorCode::RateLimited,
        502..=504 => ErrorCode::Unavailable,
        500.. => ErrorCode::Internal,
        _ => ErrorCode::InvalidRequest,
    }
}
