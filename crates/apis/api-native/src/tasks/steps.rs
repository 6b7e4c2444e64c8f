//! Sends a task's requests through the node's own router, with the credential and address of the task's caller.
//!
//! A step takes over the task's concurrency slot, so only concurrent steps need more. Only the headers that authenticate are copied,
//! and the label that makes the steps one change in history.

use super::discovery;
use crate::{call::Call, cluster_settings::current_public_address, errors::NativeError};
use axum::{
    Router,
    body::{Body, to_bytes},
    extract::Request,
    response::Response,
};
use bytes::Bytes;
use conclave_api::AppState;
use conclave_proto::{
    history::{CHANGE_HEADER, ChangeLabel, IF_STATE_HEADER},
    messages::ErrorCode,
    session::SESSION_HEADER,
    tasks::{
        NAMESPACE_HEADER,
        undo::{ParsedRule, PolicyParser},
    },
};
use conclave_server::{RequestContext, request_authority};
use conclave_tasks::{
    TaskError,
    node::{Discovery, Facts, Node, StepCredential, StepRequest, StepResponse},
};
use conclave_types::name::NamespacePath;
use conclave_types::reason::{REASON_HEADER, Reason};
use futures::{FutureExt, future::BoxFuture};
use hyper::{
    HeaderMap, StatusCode, Uri,
    header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER},
};
use std::{env, path::Path, sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout_at},
};
use tower::ServiceExt;
use zeroize::Zeroizing;

const TOKEN_HEADER: &str = "x-vault-token";
const WRAP_HEADER: &str = "x-vault-wrap-ttl";
const CREDENTIAL_HEADERS: [&str; 4] = [TOKEN_HEADER, "authorization", "cookie", SESSION_HEADER];

/// No step begins later than this after the task did.
const TASK_TIMEOUT: Duration = Duration::from_secs(120);
/// A step waits out a rate limit only if its `Retry-After` is at most this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(2);
/// How often one step does so.
const RETRIES_MAX: usize = 5;
/// How many tasks may wait for a rate limit. They hold no slot, so nothing else bounds them.
const WAITING_TASKS_MAX: usize = 64;
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// What the tasks of one node share.
pub(super) struct TaskRuntime {
    apis: Router,
    parse_policy: PolicyParser,
    waiting_tasks: Semaphore,
}

/// What a task needs before it starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TaskNeeds {
    /// It can do without Vault's API.
    AnyCredential,
    Token,
    /// The cluster's public address too, whose lookup takes a read barrier.
    TokenAndAddress,
}

/// The node as one task sees it.
pub(super) struct StepSender {
    runtime: Arc<TaskRuntime>,
    app: Arc<AppState>,
    request_context: Arc<RequestContext>,
    credential_headers: HeaderMap,
    change_label: ChangeLabel,
    facts: Facts,
    deadline: Instant,
}

impl TaskRuntime {
    pub(super) fn new(apis: Router, parse_policy: PolicyParser) -> Self {
        Self {
            apis,
            parse_policy,
            waiting_tasks: Semaphore::new(WAITING_TASKS_MAX),
        }
    }
}

impl StepSender {
    pub(super) async fn new(
        runtime: Arc<TaskRuntime>,
        call: &Call,
        uri: &Uri,
        headers: &HeaderMap,
        needs: TaskNeeds,
    ) -> Result<Self, NativeError> {
        let invalid = |message: &str| NativeError::new(ErrorCode::InvalidRequest, message);
        let token = call.credential.token();
        if token.is_none() && needs != TaskNeeds::AnyCredential {
            let message =
                "access denied: a task uses Vault's API, so it needs a Vault token in X-Vault-Token";
            return Err(NativeError::new(ErrorCode::Denied, message));
        }
        let change_label = match headers.get(CHANGE_HEADER) {
            Some(header) => ChangeLabel::parse(header.as_bytes())
                .ok_or_else(|| invalid("X-Conclave-Change is malformed"))?,
            None => ChangeLabel::new(
                &uri.path()
                    .trim_start_matches("/conclave/v1/tasks/")
                    .replace('/', " "),
            ),
        };
        if headers.contains_key(WRAP_HEADER) {
            return Err(invalid(
                "a task's response cannot be wrapped; remove X-Vault-Wrap-TTL",
            ));
        }
        let namespace = headers.get(NAMESPACE_HEADER).map(HeaderValue::as_bytes);
        let namespace = str::from_utf8(namespace.unwrap_or_default());
        let namespace = namespace.map_err(|_| invalid("X-Vault-Namespace is not UTF-8"))?;
        let namespace = match namespace.trim_matches('/') {
            "root" => "",
            path => path,
        };
        let mut credential_headers = HeaderMap::new();
        for name in CREDENTIAL_HEADERS {
            for value in headers.get_all(name) {
                credential_headers.append(name, value.clone());
            }
        }
        let (app, identity) = (&call.app, call.caller.identity.as_deref());
        let leases = token.and_then(|token| token.leases());
        let token_namespace = leases
            .as_ref()
            .map(|leases| leases.namespace.path.as_str().to_owned());
        let public_address = match needs == TaskNeeds::TokenAndAddress {
            true => current_public_address(app).await?,
            false => None,
        };
        let facts = Facts {
            namespace: namespace.to_owned(),
            token_namespace: token_namespace.unwrap_or_default(),
            has_token: token.is_some(),
            entity_id: leases.and_then(|leases| leases.token.content.entity.clone()),
            auth_accessor: identity.and_then(|identity| identity.auth_accessor.clone()),
            origin: public_address.unwrap_or_else(|| {
                format!("https://{}", request_authority(uri, headers).unwrap_or_default())
            }),
            cluster_name: app.cluster_name.clone(),
            state_machine_version: app.cluster.state_machine_version(),
            uses_tailnet: app.identifier.uses_tailnet(),
            uses_decision_point: app.crud.decision_point.is_some(),
            serves_console: app.console.enabled,
            kubernetes_url: own_kubernetes_url(),
        };
        Ok(Self {
            runtime,
            app: app.clone(),
            request_context: call.request_context.clone(),
            credential_headers,
            change_label,
            facts,
            deadline: Instant::now() + TASK_TIMEOUT,
        })
    }

    async fn send_with_retries(&self, step: StepRequest) -> Result<StepResponse, TaskError> {
        let mut retries = 0;
        loop {
            if Instant::now() >= self.deadline {
                return Err(timed_out());
            }
            let (response, retry_after) = self.send_once(&step).await?;
            // A request that was rate limited has not been executed.
            let delay = retry_after.filter(|delay| {
                response.status == StatusCode::TOO_MANY_REQUESTS
                    && *delay <= RETRY_AFTER_MAX
                    && retries < RETRIES_MAX
            });
            let permit = delay.and_then(|_| self.runtime.waiting_tasks.try_acquire().ok());
            let (Some(delay), Some(_permit)) = (delay, permit) else {
                return Ok(response);
            };
            sleep(delay).await;
            retries += 1;
        }
    }

    async fn send_once(&self, step: &StepRequest) -> Result<(StepResponse, Option<Duration>), TaskError> {
        let mut request = self.build_request(step)?;
        let body = Body::from(Bytes::from_owner(WipedBody(step.body.clone())));
        let step_context = self.request_context.begin_step(body);
        request.extensions_mut().insert(step_context.clone());
        let Ok(response) = self.runtime.apis.clone().oneshot(request).await;
        let (status, retry_after) = (response.status(), retry_after(&response));
        let code = response.headers().get(REASON_HEADER);
        let reason = code.map(|code| Reason::from_code(code.as_bytes()));
        let body = timeout_at(self.deadline, to_bytes(response.into_body(), RESPONSE_BYTES_MAX)).await;
        self.request_context.end_step(&step_context);
        let too_large = |_| {
            let message = format!("a response within the task has more than {RESPONSE_BYTES_MAX} bytes");
            TaskError::new(ErrorCode::TooLarge, message)
        };
        let body = body.map_err(|_| timed_out())?.map_err(too_large)?;
        let body = Zeroizing::new(body.to_vec());
        Ok((StepResponse { status, reason, body }, retry_after))
    }

    fn build_request(&self, step: &StepRequest) -> Result<Request, TaskError> {
        let header = |text: &str, subject: &str| {
            HeaderValue::from_bytes(text.as_bytes())
                .map_err(|_| TaskError::invalid(format!("the {subject} has control characters")))
        };
        let mut request = Request::new(Body::empty());
        *request.method_mut() = step.method.clone();
        let uri = step.uri.parse();
        *request.uri_mut() =
            uri.map_err(|_| TaskError::invalid("a name is too long for a request's path"))?;
        let headers = request.headers_mut();
        match &step.credential {
            StepCredential::Caller => headers.clone_from(&self.credential_headers),
            StepCredential::Anonymous => {}
            StepCredential::Token(token) => drop(headers.insert(TOKEN_HEADER, header(token, "token")?)),
        }
        if !step.namespace.is_empty() {
            headers.insert(NAMESPACE_HEADER, header(&step.namespace, "namespace")?);
        }
        let title = step.change_title.as_ref().unwrap_or(&self.change_label.title);
        let label = ChangeLabel {
            key: self.change_label.key.clone(),
            ..ChangeLabel::new(title)
        };
        // What a trial login changes is another caller's change, which must not look like the task's.
        if matches!(step.credential, StepCredential::Caller) {
            headers.insert(CHANGE_HEADER, header(&label.to_header(), "change's title")?);
        }
        if let Some(state) = &step.if_state {
            headers.insert(IF_STATE_HEADER, header(state, "state")?);
        }
        if let Some(ttl_s) = step.wrap_ttl_s {
            headers.insert(WRAP_HEADER, ttl_s.into());
        }
        if !step.body.is_empty() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        Ok(request)
    }
}

impl Node for StepSender {
    fn facts(&self) -> &Facts {
        &self.facts
    }

    fn parse_policy(&self, text: &str) -> Option<Vec<ParsedRule>> {
        (self.runtime.parse_policy)(text)
    }

    fn allows_cloud_identity(&self, mount_path: &str) -> bool {
        self.app
            .outbound
            .allows_cloud_identity(&self.facts.namespace, mount_path)
    }

    fn send(&self, request: StepRequest) -> BoxFuture<'_, Result<StepResponse, TaskError>> {
        self.send_with_retries(request).boxed()
    }

    fn discover<'a>(&'a self, issuer: &'a str, ca: &'a str) -> BoxFuture<'a, Result<Discovery, TaskError>> {
        discovery::discover(&self.app, issuer, ca).boxed()
    }

    fn fingerprint(&self, secret: &str) -> Result<String, TaskError> {
        let keyring = self.app.sealer.keyring();
        let keyring = keyring.map_err(|_| TaskError::new(ErrorCode::Sealed, "this node is sealed"))?;
        // No record has this kind, so the digest is comparable with nothing else.
        let digest = keyring.record(&NamespacePath::root(), "secret of a task", secret);
        Ok(hex::encode(digest.0))
    }
}

/// A request body, which may hold a credential.
struct WipedBody(Zeroizing<Vec<u8>>);

impl AsRef<[u8]> for WipedBody {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

fn timed_out() -> TaskError {
    let message = format!("the task took more than {} s", TASK_TIMEOUT.as_secs());
    TaskError::new(ErrorCode::Unavailable, message)
}

fn retry_after(response: &Response) -> Option<Duration> {
    let seconds = response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

/// The API server of the node's pod. Kubernetes sets the variable even if it mounts no token.
fn own_kubernetes_url() -> Option<String> {
    env::var_os("KUBERNETES_SERVICE_HOST")?;
    let has_token = Path::new("/var/run/secrets/kubernetes.io/serviceaccount/token").exists();
    has_token.then(|| "https://kubernetes.default.svc".to_owned())
}
