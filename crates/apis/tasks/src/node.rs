//! The interface between a task and the node that runs it.

use crate::TaskError;
use conclave_proto::{cluster_settings::CLUSTER_SETTINGS, tasks::undo::ParsedRule};
use conclave_vault_client::{Reason, Response};
use futures::future::BoxFuture;
use http::{Method, StatusCode};
use zeroize::Zeroizing;

/// The node that runs one task for one caller.
pub trait Node: Send + Sync {
    fn facts(&self) -> &Facts;

    /// The rules of a policy. `None` if it is invalid, or has rules that expire.
    fn parse_policy(&self, text: &str) -> Option<Vec<ParsedRule>>;

    /// Whether the mount at this path in the task's namespace may use the node's AWS identity.
    fn allows_cloud_identity(&self, mount_path: &str) -> bool;

    /// Sends a request through the node's router. It is authorized, limited and audited like any other of the caller.
    fn send(&self, request: StepRequest) -> BoxFuture<'_, Result<StepResponse, TaskError>>;

    /// Fetches and checks an issuer's discovery document and keys. `ca` is empty for the system's CAs.
    ///
    /// The node does not authorize this, so call it only for a caller who may write the auth method's configuration.
    fn discover<'a>(&'a self, issuer: &'a str, ca: &'a str) -> BoxFuture<'a, Result<Discovery, TaskError>>;

    /// A digest of a secret under the cluster's keys, from which the secret cannot be guessed.
    fn fingerprint(&self, secret: &str) -> Result<String, TaskError>;
}

/// What is known about the request and the node without asking.
pub struct Facts {
    /// The namespace of the task, without slashes around it. Empty for the root namespace.
    pub namespace: String,
    /// Whether the caller presented a token or session. Only an undo runs without one.
    pub has_token: bool,
    /// The namespace that issued the caller's token, in the same form.
    pub token_namespace: String,
    /// The entity of the caller's token.
    pub entity_id: Option<String>,
    /// The accessor of the auth method through which the caller logged in.
    pub auth_accessor: Option<String>,
    /// The cluster's public address, or otherwise `https://` and the host to which the request was addressed. A task that
    /// uses it needs a route with `task_with_address`, because no other looks the public address up.
    pub origin: String,
    pub cluster_name: String,
    pub state_machine_version: u32,
    /// Whether a tailnet's policy file, or a policy decision point, can give access.
    pub uses_tailnet: bool,
    pub uses_decision_point: bool,
    pub serves_console: bool,
    /// The Kubernetes API server, if the node runs in a pod with a service account token.
    pub kubernetes_url: Option<String>,
}

impl Facts {
    /// Whether every node keeps the settings that 0.4 does not know.
    pub(crate) fn has_version_15(&self) -> bool {
        self.state_machine_version >= CLUSTER_SETTINGS
    }

    pub fn require_version_15(&self, feature: &str) -> Result<(), TaskError> {
        match self.has_version_15() {
            true => Ok(()),
            false => Err(TaskError::invalid(format!(
                "{feature} needs state machine version 15; finish the upgrade first"
            ))),
        }
    }
}

/// One request of a task.
pub struct StepRequest {
    pub method: Method,
    /// The encoded path and query, from `/v1/` or `/conclave/v1/` on.
    pub uri: String,
    /// The value of `X-Vault-Namespace`. Empty for none.
    pub namespace: String,
    pub credential: StepCredential,
    /// The value of `X-Vault-Wrap-TTL`, in seconds.
    pub wrap_ttl_s: Option<u64>,
    /// Replaces the title of the task's change in history.
    pub change_title: Option<String>,
    /// The value of `X-Conclave-If-State`.
    pub if_state: Option<String>,
    /// JSON, or empty.
    pub body: Zeroizing<Vec<u8>>,
}

/// The credential that a request presents.
#[derive(Clone)]
pub enum StepCredential {
    /// The token or session of the task's caller.
    Caller,
    /// None, for a login.
    Anonymous,
    /// A token that the caller supplied or obtained.
    Token(Zeroizing<String>),
}

/// A response with any status.
pub struct StepResponse {
    pub status: StatusCode,
    /// The value of the reason header.
    pub reason: Option<Reason>,
    pub body: Zeroizing<Vec<u8>>,
}

impl StepResponse {
    pub(crate) fn view(&self) -> Response<'_> {
        Response::new(self.status, self.reason, &self.body)
    }
}

/// What a task uses of a discovery document.
pub struct Discovery {
    /// Whether it has an authorization endpoint and a token endpoint.
    pub has_browser_login: bool,
    /// Whether a person's `sub` can differ between clients.
    pub has_pairwise_subjects: bool,
    /// `scopes_supported`, which is optional.
    pub scopes: Vec<String>,
    /// `id_token_signing_alg_values_supported`, as far as the node supports them.
    pub algorithms: Vec<String>,
}
