//! Authorizes a request against its token's policies, by path, operation and parameters.
//!
//! A request may be allowed from this node's possibly stale state. Its commands then carry preconditions, and
//! if one fails, the request is authorized again ([`Authorizer`]). A request is denied only after a read barrier.

use super::{
    address::RequestTarget,
    body::{Body, BodyFormat, FieldTypes},
    errors::VaultError,
    fields::FieldSource,
    native_tokens, other_spellings, paths, policies, query,
    routes::{AllowedCallers, RouteOptions},
    token_cache::CachedToken,
    wrapping,
};
use conclave_api::AppState;
use conclave_audit::Subject;
use conclave_cluster::{
    command::Precondition,
    model::{Action, LeaseId},
};
use conclave_identity::{Authorizer, AuthzDecision, AuthzError, PreconditionGranularity};
use conclave_service::{
    leases::{self, BrowserSession, Lease, Token},
    mounts::Namespace,
    operations::{Caller, OperationError},
};
use conclave_types::{
    name::{FullName, NamespacePath, SecretName},
    object::Object,
};
use conclave_vault_policy::{Acl, Operation, Parameters, Request, TypedBody};
use futures::{FutureExt, future::BoxFuture};
use hyper::http::request::Parts;
use std::{
    io,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// The operation of a request, with its route's audit action and options.
#[derive(Clone, Copy)]
pub(super) struct RouteOperation {
    /// A write is an `Update` here, even if it creates something.
    pub(super) operation: Operation,
    pub(super) action: Action,
    pub(super) options: RouteOptions,
}

/// A presented token and the namespace that issued it. Its policy names refer to that namespace.
#[derive(Clone)]
pub(super) struct PresentedToken {
    pub(super) token: Lease<Token>,
    pub(super) namespace: Namespace,
    /// The session through which the token was presented. The request needs it to stay valid too.
    pub(super) session: Option<Lease<BrowserSession>>,
    pub(super) cache_entry: Arc<CachedToken>,
}

/// A request's token and its permissions.
#[derive(Clone)]
pub struct Bearer {
    /// `None` for the root token of a development cluster, which has no lease.
    pub token: Option<Lease<Token>>,
    /// The namespace that issued the token.
    pub namespace: Namespace,
    /// Whether the request was allowed with `sudo`.
    pub(super) has_sudo: bool,
    /// `None` if policies do not restrict the caller.
    acl: Option<Arc<Acl>>,
    request: Option<Arc<PolicyRequest>>,
    /// `None` without a token.
    authorizer: Option<Arc<PolicyAuthorizer>>,
}

impl Bearer {
    pub(super) fn for_dev_root_token() -> Self {
        Self {
            token: None,
            namespace: Namespace::root(),
            has_sudo: true,
            acl: None,
            request: None,
            authorizer: None,
        }
    }

    /// The bearer for an API key, which is restricted by grants and has no policies. Routes that need more
    /// reject such keys.
    pub(super) fn for_api_key(namespace: Namespace) -> Self {
        Self {
            namespace,
            has_sudo: false,
            ..Self::for_dev_root_token()
        }
    }

    /// Authorizes the request again after a read barrier, and audits a denial.
    pub(super) async fn reauthorize(&self, app: &AppState, caller: &Caller) -> Result<(), OperationError> {
        let Some(request) = &self.request else {
            return Ok(());
        };
        let (granularity, deadline) = (PreconditionGranularity::Namespaces, app.deadline());
        if caller.basis.reauthorize(granularity, deadline).await? {
            return Ok(());
        }
        let action = request.route_operation.action;
        let denial = app.operations.deny(caller, action, request.subject(), deadline);
        Err(denial.boxed().await)
    }

    /// Whether the token has `sudo` on the request's path.
    pub fn has_sudo(&self) -> bool {
        self.has_sudo
    }

    /// The token's own policies.
    pub fn policies(&self) -> Vec<String> {
        match &self.token {
            Some(token) => token.content.policies.clone(),
            None => vec![policies::ROOT.to_owned()],
        }
    }

    /// Whether the token has any capability within this mount of the request's namespace.
    pub fn has_capability_below(&self, mount: &str) -> bool {
        let request = self.request.as_ref();
        request.is_none_or(|request| self.has_capability_in(request.namespace(), mount))
    }

    /// Like [`Self::has_capability_below`], for any namespace. An empty `mount` stands for all its mounts.
    pub fn has_capability_in(&self, namespace: &NamespacePath, mount: &str) -> bool {
        let acl = self.acl.as_ref();
        acl.is_none_or(|acl| acl.has_capability_below(namespace, mount))
    }

    /// The compiled policies. `None` if policies do not restrict the caller.
    pub fn acl(&self) -> Option<&Acl> {
        self.acl.as_deref()
    }

    /// Like [`Self::acl`]. Requests share it until a policy changes or expires.
    pub(crate) fn shared_acl(&self) -> Option<&Arc<Acl>> {
        self.acl.as_ref()
    }

    /// Whether the request would be allowed to create what its path names. A handler that finds nothing there asks before it
    /// creates it, because the existence check may have run before a deletion.
    pub fn may_create(&self) -> bool {
        let (Some(acl), Some(request)) = (&self.acl, &self.request) else {
            return true;
        };
        acl.decide(&request.request(Operation::Create)).is_some()
    }

    /// Whether the token has `audit`. The request then also needs it whenever it is authorized again.
    pub fn require_audit(&self) -> bool {
        if let Some(authorizer) = &self.authorizer {
            authorizer.requires_audit.store(true, Ordering::Release);
            if authorizer.lacks_audit.load(Ordering::Acquire) {
                return false;
            }
        }
        self.namespace.is_root() && self.acl().is_none_or(allows_audit)
    }

    /// Whether the token has `operate`.
    pub(crate) fn may_operate(&self) -> bool {
        let allows = |acl: &Acl| acl.allows_by_exact_rule(native_tokens::OPERATE_PATH, Operation::Update);
        self.namespace.is_root() && self.acl().is_none_or(allows)
    }

    /// Whether the token has `audit` or `operate`, with which the native API lists every mount.
    pub fn may_audit_or_operate(&self) -> bool {
        self.may_operate() || (self.namespace.is_root() && self.acl().is_none_or(allows_audit))
    }

    pub fn has_use_limit(&self) -> bool {
        self.token.as_ref().is_some_and(|token| token.uses_left.is_some())
    }

    /// Whether a `deny` applies to the KV path that lists this directory, or that describes this secret, of the request's mount.
    pub fn has_metadata_deny(&self, name: &str) -> bool {
        let (Some(acl), Some(request)) = (&self.acl, &self.request) else {
            return false;
        };
        let path = request.target.mounted.as_ref();
        let path = path.map(|located_mount| native_tokens::metadata_path(located_mount, name));
        path.is_some_and(|path| acl.has_deny(request.namespace(), &path))
    }

    /// Removes the keys that the token's policies hide from a list response.
    pub fn retain_visible(&self, keys: &mut Vec<String>) {
        let (Some(acl), Some(request)) = (&self.acl, &self.request) else {
            return;
        };
        // Without its parameters, a rule that requires `limit` would not allow the list, and so have no filter.
        let list = request.request(request.route_operation.operation);
        if let Some(filter) = acl.decide(&list).and_then(|decision| decision.keys) {
            keys.retain(|key| acl.passes_keys_filter(filter, &list, key));
        }
    }

    /// Whether the rule that allowed this list may hide some of its keys.
    pub(super) fn has_keys_filter(&self) -> bool {
        let (Some(acl), Some(request)) = (&self.acl, &self.request) else {
            return false;
        };
        let list = request.request(request.route_operation.operation);
        acl.decide(&list).is_some_and(|decision| decision.keys.is_some())
    }
}

fn allows_audit(acl: &Acl) -> bool {
    acl.allows_by_exact_rule(native_tokens::AUDIT_PATH, Operation::Read)
}

/// Authorizes a request, and spends one use of a limited-use token. `presented_token` is `None` if the caller needs no
/// policy.
pub(super) async fn authorize(
    app: &Arc<AppState>,
    caller: &mut Caller,
    parts: &mut Parts,
    target: Arc<RequestTarget>,
    presented_token: Option<PresentedToken>,
    route_operation: RouteOperation,
) -> Result<Bearer, VaultError> {
    let question = PolicyRequest::read(app, parts, target, presented_token.as_ref(), route_operation).await?;
    let (bearer, limit) = authorize_request(app, caller, question, presented_token).await?;
    if let Some(limit) = limit {
        parts.uri = query::with_limit(&parts.uri, limit)?;
    }
    Ok(bearer)
}

/// Like [`authorize`], for a request that is already parsed. Its preconditions are added to those that the caller has. Also
/// returns the page size that a policy imposes on a list.
pub(super) async fn authorize_request(
    app: &Arc<AppState>,
    caller: &mut Caller,
    question: PolicyRequest,
    presented_token: Option<PresentedToken>,
) -> Result<(Bearer, Option<u64>), VaultError> {
    let (route_operation, question, deadline) =
        (question.route_operation, Arc::new(question), app.deadline());
    let authorizer = Arc::new(PolicyAuthorizer::new(app, question.clone(), presented_token));
    let path_preconditions = question.target.preconditions.clone();
    let mut decision = authorizer
        .decide(path_preconditions, PreconditionGranularity::Namespaces, deadline)
        .await?;
    if decision.permission.is_none() || route_operation.options.is_unaudited {
        // Boxed, like the denial and the spent use below, to keep the future of other requests small.
        decision = authorizer
            .decide_after_barrier(PreconditionGranularity::Namespaces, deadline)
            .boxed()
            .await?;
    }
    // The command that writes a secret or key shows whether it is new, so those frequent requests need no check.
    if let (Some(existence_check), Operation::Update) =
        (route_operation.options.existence_check, route_operation.operation)
        && (!decision.is_allowed() || (question.secret.is_none() && route_operation.action != Action::Use))
    {
        match (
            existence_check(app, &question.target, deadline).await,
            &mut caller.asked,
        ) {
            (Ok(false), Some(request)) => Operation::Create
                .as_str()
                .clone_into(&mut Arc::make_mut(request).operation),
            (Err(error), _) if decision.is_allowed() && Instant::now() >= deadline => {
                return Err(error.into());
            }
            // The result is only for the audit log, and the handler has a better message for an invalid name.
            _ => {}
        }
    }
    let Some(permission) = decision.permission else {
        let denial = app
            .operations
            .deny(caller, route_operation.action, question.subject(), deadline);
        let is_session = authorizer
            .presented_token
            .as_ref()
            .is_some_and(|presented_token| presented_token.session.is_some());
        return Err(match denial.boxed().await {
            OperationError::Denied if decision.is_token_invalid && is_session => VaultError::SessionEnded,
            OperationError::Denied if decision.is_token_invalid => VaultError::InvalidToken,
            error => error.into(),
        });
    };
    let _ = authorizer.permission.set(permission);
    caller.basis = std::mem::take(&mut caller.basis).and(authorizer.clone(), decision.preconditions);
    let (Some(mut token), Some(presented_token)) = (decision.token, &authorizer.presented_token) else {
        let bearer = Bearer {
            request: Some(question),
            ..Bearer::for_dev_root_token()
        };
        return Ok((bearer, permission.limit));
    };
    if token.uses_left.is_some() && !route_operation.options.is_preflight {
        caller.basis = std::mem::take(&mut caller.basis).spending(token.id);
        if route_operation.options.is_unaudited {
            let subject = question.subject();
            token.uses_left = app
                .operations
                .spend_use(caller, subject, deadline)
                .boxed()
                .await?;
        }
    }
    let bearer = Bearer {
        token: Some(token),
        namespace: presented_token.namespace.clone(),
        has_sudo: permission.has_sudo,
        acl: decision.acl,
        request: Some(question),
        authorizer: Some(authorizer.clone()),
    };
    Ok((bearer, permission.limit))
}

/// Everything about a request that policies can depend on.
pub(super) struct PolicyRequest {
    route_operation: RouteOperation,
    target: Arc<RequestTarget>,
    /// The normalized path that policies match.
    path: Arc<str>,
    parameters: RequestParameters,
    /// The requested wrapping TTL.
    wrap_ttl: Option<Duration>,
    /// The secret that the path names, for the audit entry of a denial.
    secret: Option<FullName>,
}

/// The parameters that the handler will read. A write ignores its query, and a read ignores its body.
pub(super) enum RequestParameters {
    /// There are none, or no policy looks at them.
    None,
    /// The request stands for writes with any parameters, so a rule that restricts parameters denies it.
    Unknown,
    Query(String),
    Body {
        object: Arc<Object>,
        field_types: FieldTypes,
    },
}

impl PolicyRequest {
    /// A request whose response is not wrapped.
    pub(super) fn new(
        target: Arc<RequestTarget>,
        route_operation: RouteOperation,
        parameters: RequestParameters,
    ) -> Self {
        Self {
            route_operation,
            secret: target_secret(&target),
            path: paths::normalize_for_policies(&target.path, route_operation.operation),
            target,
            parameters,
            wrap_ttl: None,
        }
    }

    async fn read(
        app: &AppState,
        parts: &mut Parts,
        target: Arc<RequestTarget>,
        presented_token: Option<&PresentedToken>,
        route_operation: RouteOperation,
    ) -> Result<Self, VaultError> {
        let wrap_ttl = wrapping::requested_ttl(&parts.headers)?;
        let is_write = matches!(route_operation.operation, Operation::Update | Operation::Patch);
        let is_restricted =
            presented_token.is_some_and(|presented_token| !presented_token.token.content.is_root());
        let parameters = if !is_write {
            let query = parts.uri.query().map(query::without_listing);
            query.map_or(RequestParameters::None, RequestParameters::Query)
        } else if is_restricted && !route_operation.options.has_file_body {
            let object = Body::read_early(app, &mut parts.extensions).await?.to_object()?;
            let format = parts.extensions.get::<BodyFormat>();
            let field_types = format
                .and_then(|format| format.field_types.clone())
                .unwrap_or_default();
            object.map_or(RequestParameters::None, |object| RequestParameters::Body {
                object,
                field_types,
            })
        } else {
            RequestParameters::None
        };
        Ok(Self {
            wrap_ttl,
            ..Self::new(target, route_operation, parameters)
        })
    }

    fn namespace(&self) -> &NamespacePath {
        &self.target.namespace.path
    }

    fn request(&self, operation: Operation) -> Request<'_> {
        let parameters = match &self.parameters {
            RequestParameters::None | RequestParameters::Unknown => Parameters::None,
            RequestParameters::Query(query) => Parameters::Query(query),
            RequestParameters::Body { object, field_types } => Parameters::Typed(TypedBody {
                object,
                declared: field_types,
            }),
        };
        Request {
            namespace: self.namespace(),
            path: &self.path,
            operation,
            parameters,
            wrap_for: self.wrap_ttl,
        }
    }

    /// The path without its trailing slash, if the handler may ignore that slash: `DELETE sys/mounts/kv/` removes
    /// `sys/mounts/kv`. In the name of a secret the slash is significant.
    fn path_without_slash(&self) -> Option<&str> {
        self.target.mounted.as_ref()?;
        let names_secret = self.target.backend.trailing_slash_is_significant;
        let is_single = matches!(
            self.route_operation.operation,
            Operation::Read | Operation::Delete
        );
        self.path.strip_suffix('/').filter(|_| is_single && !names_secret)
    }

    fn subject(&self) -> Subject<'_> {
        match &self.secret {
            Some(secret) => Subject::Secret(secret),
            None => Subject::Other("a path of Vault's API that is no secret's"),
        }
    }
}

/// The secret that a resolved path names, if any.
fn target_secret(target: &RequestTarget) -> Option<FullName> {
    let located_mount = target.mounted.as_ref()?;
    let name = (target.backend.secret_name)(target.rest()?)?;
    Some(located_mount.store().secret(SecretName::new(name).ok()?))
}

/// Whether the secret that a request's path names exists.
pub(super) fn secret_exists<'a>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    Box::pin(async move {
        match target_secret(target) {
            Some(secret) => app.operations.exists(&secret, deadline).await,
            // The handler rejects an invalid name with a better message.
            None => Ok(true),
        }
    })
}

/// Authorizes one request, and authorizes it again when a precondition fails.
pub(super) struct PolicyAuthorizer {
    app: Arc<AppState>,
    question: Arc<PolicyRequest>,
    /// `None` if the request is allowed as long as its path resolves to the same mount.
    presented_token: Option<PresentedToken>,
    /// The request has spent a use of its token. It continues even if that was the last one.
    is_use_spent: AtomicBool,
    /// See [`Bearer::require_audit`].
    requires_audit: AtomicBool,
    /// The last reauthorization found no `audit`. Spending a use can cause one before the handler runs.
    lacks_audit: AtomicBool,
    /// The parent of a limited-use token, while that parent is valid.
    live_parent: Mutex<Option<LeaseId>>,
    /// The first decision. A later one must be equal, because the handler has acted on it.
    permission: OnceLock<AccessDetails>,
}

/// The details of an allowed request.
#[derive(Clone, Copy, PartialEq, Eq)]
struct AccessDetails {
    has_sudo: bool,
    /// The page size that a policy imposes on a list, in place of the requested one.
    limit: Option<u64>,
}

pub(super) struct Decision {
    permission: Option<AccessDetails>,
    /// The token as of this decision.
    pub(super) token: Option<Lease<Token>>,
    /// The token turned out to be revoked or expired.
    is_token_invalid: bool,
    /// `None` if policies do not restrict the caller.
    pub(super) acl: Option<Arc<Acl>>,
    /// When the first part of the ACL expires.
    pub(super) expires_ms: Option<u64>,
    pub(super) preconditions: Vec<Precondition>,
}

impl Decision {
    pub(super) fn is_allowed(&self) -> bool {
        self.permission.is_some()
    }
}

impl PolicyAuthorizer {
    pub(super) fn new(
        app: &Arc<AppState>,
        question: Arc<PolicyRequest>,
        presented_token: Option<PresentedToken>,
    ) -> Self {
        Self {
            app: app.clone(),
            question,
            presented_token,
            is_use_spent: AtomicBool::new(false),
            requires_audit: AtomicBool::new(false),
            lacks_audit: AtomicBool::new(false),
            live_parent: Mutex::default(),
            permission: OnceLock::new(),
        }
    }

    /// Decides from this node's applied state. `path_preconditions` come from path resolution.
    pub(super) async fn decide(
        &self,
        path_preconditions: Vec<Precondition>,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<Decision, OperationError> {
        let mut preconditions = self.lease_preconditions()?;
        preconditions.extend(path_preconditions);
        let mut decision = Decision {
            permission: Some(AccessDetails {
                has_sudo: true,
                limit: None,
            }),
            token: self
                .presented_token
                .as_ref()
                .map(|presented_token| presented_token.token.clone()),
            is_token_invalid: false,
            acl: None,
            expires_ms: None,
            preconditions,
        };
        let is_restricted = |presented_token: &&PresentedToken| !presented_token.token.content.is_root();
        if let Some(presented_token) = self.presented_token.as_ref().filter(is_restricted) {
            let (token, cache) = (
                &presented_token.token.content,
                Some(&presented_token.cache_entry.acl),
            );
            let acl_future = policies::acl_with_cache(
                &self.app,
                &presented_token.namespace,
                token,
                cache,
                granularity,
                deadline,
            );
            let token_acl = acl_future.await?;
            decision.permission = self.evaluate(&token_acl.acl, deadline).await?;
            decision.acl = Some(token_acl.acl);
            decision.expires_ms = token_acl.expires_ms;
            decision.preconditions.extend(token_acl.preconditions);
        }
        Ok(decision)
    }

    /// Decides after a read barrier.
    pub(super) async fn decide_after_barrier(
        &self,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<Decision, OperationError> {
        let (app, target) = (&self.app, &self.question.target);
        let mut current_token = match &self.presented_token {
            Some(PresentedToken {
                token,
                namespace,
                session,
                ..
            }) => {
                let id = leases::LeaseSelector::Id(token.id);
                let current_token = app
                    .leases
                    .find_now::<Token>(&namespace.home, id, deadline)
                    .await?;
                match (current_token, session) {
                    (Some(token), Some(session)) => {
                        let session = app.cluster.view().lease(session.id, token.seen_ms)?;
                        session.is_some_and(|session| session.is_living).then_some(token)
                    }
                    (current_token, _) => current_token,
                }
            }
            None => {
                app.cluster.read_barrier(deadline).await?;
                None
            }
        };
        let mut path_preconditions = target.resolve_again(app, granularity, deadline).await?;
        // A token's lease can outlive its namespace. The path covers only the namespaces that it passes through.
        if let Some(PresentedToken { namespace, .. }) = &self.presented_token
            && namespace.home != target.namespace.home
            && target.above.iter().all(|above| above.home != namespace.home)
        {
            let resolution = app
                .mounts
                .find_local(namespace.path.as_str(), "", granularity, deadline)
                .await?;
            match resolution.filter(|resolution| resolution.namespace.home == namespace.home) {
                Some(resolution) => path_preconditions.extend(resolution.by),
                None => current_token = None,
            }
        }
        let mut decision = self.decide(path_preconditions, granularity, deadline).await?;
        match current_token {
            Some(token) => decision.token = Some(token),
            None if self.presented_token.is_none() || self.is_use_spent.load(Ordering::Acquire) => {}
            None => {
                decision.permission = None;
                decision.is_token_invalid = true;
            }
        }
        Ok(decision)
    }

    /// Preconditions on the leases that must stay valid: the token until its use is spent, the parent of
    /// a limited-use token, and the session.
    fn lease_preconditions(&self) -> io::Result<Vec<Precondition>> {
        let Some(PresentedToken { token, session, .. }) = &self.presented_token else {
            return Ok(Vec::new());
        };
        let is_own_left = !self.is_use_spent.load(Ordering::Acquire);
        let mut live_parent = self.live_parent.lock().unwrap_or_else(PoisonError::into_inner);
        if is_own_left {
            // A valid token whose parent has ended was orphaned.
            let parent = token.parent.filter(|_| token.uses_left.is_some());
            *live_parent = match parent {
                Some(parent) => {
                    let view = self.app.cluster.view();
                    let parent_lease = view.lease(parent, view.time_ms())?;
                    parent_lease
                        .filter(|parent_lease| parent_lease.is_living)
                        .map(|_| parent)
                }
                None => None,
            };
        }
        let token_id = Some(token.id).filter(|_| is_own_left);
        let to_precondition = |lease| Precondition::Living { lease };
        let session = session.as_ref().map(|session| session.id);
        Ok(token_id
            .into_iter()
            .chain(*live_parent)
            .chain(session)
            .map(to_precondition)
            .collect())
    }

    async fn evaluate(&self, acl: &Acl, deadline: Instant) -> Result<Option<AccessDetails>, OperationError> {
        let RouteOperation {
            operation, options, ..
        } = self.question.route_operation;
        let default_access = AccessDetails {
            has_sudo: false,
            limit: None,
        };
        // A write that any token may send needs no rule, but one that constrains its parameters still applies.
        let is_constrained = || {
            operation == Operation::Update
                && options.callers == AllowedCallers::Holders
                && acl.restricts_parameters(self.question.namespace(), &self.question.path)
        };
        if options.allows_any_token && !is_constrained() {
            return Ok(Some(default_access));
        }
        if operation == Operation::Help {
            return Ok(self.has_any_capability(acl).then_some(default_access));
        }
        let PolicyRequest { target, path, .. } = &*self.question;
        if options.requires_root || other_spellings::is_denied(acl, target, path, operation) {
            return Ok(None);
        }
        if matches!(self.question.parameters, RequestParameters::Unknown)
            && acl.restricts_parameters(self.question.namespace(), &self.question.path)
        {
            return Ok(None);
        }
        let permission_for = |operation| {
            let request = self.question.request(operation);
            let mut decision = acl.decide(&request)?;
            if let Some(path) = self.question.path_without_slash() {
                decision.with_sudo &= acl.decide(&Request { path, ..request })?.with_sudo;
            }
            (decision.with_sudo || !options.requires_sudo_for(self.question.route_operation.operation))
                .then_some(AccessDetails {
                    has_sudo: decision.with_sudo,
                    limit: decision.limit,
                })
        };
        let permission = permission_for(operation);
        if let (Some(existence_check), Operation::Update) = (options.existence_check, operation) {
            let create_permission = permission_for(Operation::Create);
            // Usually `create` and `update` are both allowed or both denied, which saves the existence check.
            if create_permission != permission
                && !existence_check(&self.app, &self.question.target, deadline).await?
            {
                return Ok(create_permission);
            }
        }
        Ok(permission)
    }

    /// Whether the token has any capability at or below the path, which is enough for help.
    fn has_any_capability(&self, acl: &Acl) -> bool {
        let (namespace, path) = (
            self.question.namespace(),
            self.question.path.trim_end_matches('/'),
        );
        let capabilities = acl.capabilities(namespace, path);
        capabilities != ["deny"] || acl.has_capability_below(namespace, &format!("{path}/"))
    }
}

impl Authorizer for PolicyAuthorizer {
    fn judge(
        &self,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            let decision = self.decide_after_barrier(granularity, deadline).await?;
            let lacks_audit = decision.acl.as_deref().is_some_and(|acl| !allows_audit(acl));
            self.lacks_audit.store(lacks_audit, Ordering::Release);
            Ok(AuthzDecision {
                is_allowed: decision.permission.is_some()
                    && !(lacks_audit && self.requires_audit.load(Ordering::Acquire))
                    && decision.permission.as_ref() == self.permission.get(),
                by: decision.preconditions,
            })
        })
    }

    fn note_use_spent(&self) {
        self.is_use_spent.store(true, Ordering::Release);
    }
}
