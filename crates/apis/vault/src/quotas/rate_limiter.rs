//! The middleware that enforces rate limit quotas.
//!
//! It counts each request before authentication. A login under a role-based quota is counted later, once it
//! was admitted, because the role is in its body.

use super::{
    counters::{QuotaDecision, RequestCounters},
    table::QuotaTable,
};
use crate::{
    address::{MountAddress, RequestTarget},
    body::Body,
    errors::VaultError,
    fields::Fields,
    routes::{self, LoginCheck},
};
use axum::{
    Router,
    extract::Request,
    response::{IntoResponse, Response},
};
use conclave_api::{AppState, admission, nested::Responder};
use conclave_audit::Subject;
use conclave_cluster::model::Action;
use conclave_server::RequestContext;
use conclave_service::operations::{ApiKind, OperationError};
use conclave_types::name::NamespacePath;
use futures::{FutureExt, future::BoxFuture};
use hyper::{
    Method,
    http::{Extensions, request::Parts},
};
use std::sync::{Arc, OnceLock};
use tower::Service;

/// Wraps the route table in the middleware.
pub(crate) fn with_rate_limits(router: Router, app: Arc<AppState>) -> Responder {
    let limits = Arc::new(RateLimiter {
        app,
        counts: RequestCounters::default(),
        router,
    });
    Arc::new(move |request| Box::pin(enforce_quotas(limits.clone(), request)))
}

struct RateLimiter {
    app: Arc<AppState>,
    counts: RequestCounters,
    router: Router,
}

/// The deferred quota check for a login, stored in the request's extensions.
struct LoginQuotaCheck {
    limits: Arc<RateLimiter>,
    table: Arc<QuotaTable>,
    decision: Arc<OnceLock<QuotaDecision>>,
}

async fn enforce_quotas(limits: Arc<RateLimiter>, mut request: Request) -> Response {
    let (registry, deadline) = (limits.app.operations.registry(), limits.app.deadline());
    let records = registry.records(&NamespacePath::root(), deadline).await;
    let records = records.map_err(OperationError::from);
    let table = records.and_then(|records| Ok(QuotaTable::load(&records)?));
    let table = match table {
        Ok(table)
            if table.is_empty() || table.exempts(RequestTarget::from_extensions(request.extensions())) =>
        {
            return limits.route(request).await;
        }
        Ok(table) => table,
        // Fail closed: without its quotas, a node cannot tell who exceeds them.
        Err(error) => return VaultError::from(error).into_response(),
    };
    let target = RequestTarget::from_extensions(request.extensions()).clone();
    let decision_cell = Arc::new(OnceLock::new());
    let is_write = matches!(*request.method(), Method::POST | Method::PUT);
    if is_write && table.needs_role(&target) {
        let check: Arc<dyn LoginCheck> = Arc::new(LoginQuotaCheck {
            limits: limits.clone(),
            table: table.clone(),
            decision: decision_cell.clone(),
        });
        request.extensions_mut().insert(check);
    } else if let Err(rejection) =
        limits.check_quota(&table, &target, None, request.extensions(), &decision_cell)
    {
        let (parts, _) = request.into_parts();
        let rejection = if table.settings.records_refusals {
            // Boxed to keep the future of other requests small.
            limits.audit_rejection(&parts, rejection).boxed().await
        } else {
            rejection
        };
        return with_limit_headers(rejection.into_response(), &table, &decision_cell);
    }
    with_limit_headers(limits.route(request).await, &table, &decision_cell)
}

impl LoginCheck for LoginQuotaCheck {
    /// Counts a login against the quota of the role that it asks for.
    fn check<'a>(&'a self, parts: &'a mut Parts) -> BoxFuture<'a, Result<(), VaultError>> {
        Box::pin(async move {
            let Self {
                limits,
                table,
                decision,
            } = self;
            let target = RequestTarget::from_extensions(&parts.extensions).clone();
            let body = Body::read_early(&limits.app, &mut parts.extensions).await?;
            let role = requested_role(&limits.app, &target, &body).await?;
            match limits.check_quota(table, &target, role.as_deref(), &parts.extensions, decision) {
                Err(rejection) if table.settings.records_refusals => {
                    Err(limits.audit_rejection(parts, rejection).await)
                }
                outcome => outcome,
            }
        })
    }
}

/// The role that a login asks for. The login itself reports a malformed body.
async fn requested_role(
    app: &AppState,
    target: &RequestTarget,
    body: &Body,
) -> Result<Option<String>, VaultError> {
    let auth = target.backend.auth;
    let login_role = auth.and_then(|auth| auth.login_role);
    let (Some(login_role), Some(address), Ok(fields)) =
        (login_role, MountAddress::from_target(target), Fields::read(body))
    else {
        return Ok(None);
    };
    let role = login_role(app, &address, &fields).await?;
    match auth.and_then(|auth| auth.provider_login_role) {
        Some(provider_login_role) if role.is_none() => provider_login_role(app, &address, &fields).await,
        _ => Ok(role),
    }
}

/// Adds the rate limit headers, if they are enabled.
fn with_limit_headers(
    mut response: Response,
    table: &QuotaTable,
    decision_cell: &OnceLock<QuotaDecision>,
) -> Response {
    if let Some(decision) = decision_cell.get().filter(|_| table.settings.tells_limits) {
        decision.add_headers(response.headers_mut());
    }
    response
}

impl RateLimiter {
    async fn route(&self, request: Request) -> Response {
        let response_future = self.router.clone().call(request);
        response_future.await.unwrap_or_else(|never| match never {})
    }

    fn check_quota(
        &self,
        table: &QuotaTable,
        target: &RequestTarget,
        role: Option<&str>,
        extensions: &Extensions,
        decision_cell: &OnceLock<QuotaDecision>,
    ) -> Result<(), VaultError> {
        let Some(quota) = table.quota(target, role) else {
            return Ok(());
        };
        let from = RequestContext::of(extensions).connection.remote.ip();
        let decision = decision_cell.get_or_init(|| self.counts.count_request(quota, from));
        match decision.retry_after {
            None => Ok(()),
            Some(retry_after) => Err(VaultError::OverQuota {
                path: target.path.to_string(),
                retry_after,
            }),
        }
    }

    /// Audits a rejected request, possibly aggregated with others from the same address. Returns `rejection`,
    /// or the error that prevented the audit entry.
    async fn audit_rejection(&self, parts: &Parts, rejection: VaultError) -> VaultError {
        let mut caller = match admission::admit_anonymous(&self.app, parts, ApiKind::Vault, Action::Info) {
            Ok(caller) => caller,
            Err(not_admitted) => return not_admitted.into(),
        };
        let operation = routes::operation(parts).ok();
        caller.asked = operation.map(|operation| {
            RequestTarget::from_extensions(&parts.extensions).audit_request(operation, &[], None)
        });
        let (operations, subject) = (
            &self.app.operations,
            Subject::Other("a request over a vault quota"),
        );
        let denial = operations.deny(&caller, Action::Info, subject, self.app.deadline());
        match denial.await {
            OperationError::Denied => rejection,
            error => error.into(),
        }
    }
}
