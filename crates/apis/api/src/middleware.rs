//! The middleware around every route. It turns the server's rejections into the API's error format, counts
//! requests by route, and bounds the memory of responses that wait to be sent.

use super::{ApiResponse, AppState, api_response::SharedBuffer};
use axum::{
    Router,
    extract::Request,
    handler::Handler,
    response::{IntoResponse, Response},
    routing::any,
};
use conclave_cluster::model::Action;
use conclave_server::{RequestContext, RequestGuardError, ResponseBudgetError, RouteLabels};
use conclave_service::operations::ApiKind;
use hyper::{StatusCode, body::Body};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

/// Builds an API's error response for a request that was rejected outside its handler.
pub type RejectionRenderer = fn(StatusCode, &str) -> ApiResponse;

/// The error for a response that does not fit into the budget now.
const BUDGET_EXHAUSTED_MESSAGE: &str =
    "too many large responses are waiting to be sent (limits.large_answer_bytes); retry later";
/// The error for a response that exceeds the whole budget, so that a retry cannot help.
const RESPONSE_TOO_LARGE_MESSAGE: &str =
    "the response is larger than limits.large_answer_bytes; request less, or raise the limit";
/// `Retry-After` while other responses use up the budget.
const BUDGET_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The routes of an API that authenticates callers by their connection. Metrics count each route by its path.
pub struct Routes {
    api: ApiKind,
    prefix: &'static str,
    refuse: RejectionRenderer,
    router: Router<Arc<AppState>>,
}

/// The middleware's settings for one route.
#[derive(Clone, Copy)]
pub struct MiddlewareSettings {
    pub asked: RouteLabels,
    pub refuse: RejectionRenderer,
    /// Whether any `Host` is accepted. Only for unauthenticated health checks.
    pub by_any_name: bool,
}

/// A handler wrapped in the middleware.
#[derive(Clone)]
pub struct GuardedHandler<H> {
    pub entering: MiddlewareSettings,
    pub handler: H,
}

/// The middleware's future: either the running handler or a rejection.
pub struct GuardedFuture<F> {
    request_context: Arc<RequestContext>,
    refuse: RejectionRenderer,
    inner: Result<F, Option<ApiResponse>>,
}

impl Routes {
    /// Starts a set of routes under `prefix`, which must end with a slash.
    pub fn new(api: ApiKind, prefix: &'static str, refuse: RejectionRenderer) -> Self {
        Self {
            api,
            prefix,
            refuse,
            router: Router::new(),
        }
    }

    /// Adds a route that is audited as `action`. The handler receives every HTTP method.
    pub fn route<H, T>(self, path: &'static str, action: Action, handler: H) -> Self
    where
        H: Handler<T, Arc<AppState>, Future: Unpin>,
        T: 'static,
    {
        self.add(path, Some(action), handler)
    }

    /// Adds an unauthenticated health route.
    pub fn unauthenticated_route<H, T>(self, path: &'static str, handler: H) -> Self
    where
        H: Handler<T, Arc<AppState>, Future: Unpin>,
        T: 'static,
    {
        self.add(path, None, handler)
    }

    fn add<H, T>(mut self, path: &'static str, action: Option<Action>, handler: H) -> Self
    where
        H: Handler<T, Arc<AppState>, Future: Unpin>,
        T: 'static,
    {
        let label = path.split("/{").next().unwrap_or(path);
        let labels = RouteLabels {
            api: self.api.as_str(),
            counted: Some(label.trim_end_matches('/')),
            action,
        };
        let settings = MiddlewareSettings {
            asked: labels,
            refuse: self.refuse,
            by_any_name: action.is_none(),
        };
        let path = format!("{}{path}", self.prefix);
        self.router = self.router.route(
            &path,
            any(GuardedHandler {
                entering: settings,
                handler,
            }),
        );
        self
    }
}

impl From<Routes> for Router<Arc<AppState>> {
    fn from(routes: Routes) -> Self {
        routes.router
    }
}

impl MiddlewareSettings {
    /// The `api` label of paths that belong to no API.
    pub const NO_API: &'static str = "none";

    /// Only the native and Vault APIs know sessions.
    fn is_open_to_console(&self) -> bool {
        [ApiKind::Conclave.as_str(), ApiKind::Vault.as_str(), Self::NO_API].contains(&self.asked.api)
    }

    /// Runs `handler` unless the server's request checks reject the request.
    pub(super) fn run_guarded<F>(
        self,
        request: Request,
        handler: impl FnOnce(Request) -> F,
    ) -> GuardedFuture<F> {
        let request_context = RequestContext::of(request.extensions()).clone();
        request_context.set_route_labels(self.asked);
        let guard_result = if request_context.is_from_console() && !self.is_open_to_console() {
            Err(RequestGuardError::ClosedToConsole)
        } else {
            request_context.check_guard(self.by_any_name)
        };
        let inner = match guard_result {
            Ok(()) => Ok(handler(request)),
            Err(error) => Err(Some((self.refuse)(error.status(), error.message()))),
        };
        GuardedFuture {
            request_context,
            refuse: self.refuse,
            inner,
        }
    }
}

impl<H, T, S> Handler<T, S> for GuardedHandler<H>
where
    H: Handler<T, S, Future: Unpin>,
{
    type Future = GuardedFuture<H::Future>;

    fn call(self, request: Request, state: S) -> Self::Future {
        let handler = self.handler;
        self.entering
            .run_guarded(request, |request| handler.call(request, state))
    }
}

impl<F: Future<Output = Response> + Unpin> Future for GuardedFuture<F> {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        let response = match &mut self.inner {
            Ok(future) => ready!(Pin::new(future).poll(context)),
            Err(rejection) => rejection
                .take()
                .expect("the future is not polled after completion")
                .into_response(),
        };
        let bytes = response.body().size_hint().exact().unwrap_or(0) as usize;
        let reservation = match response.extensions().get::<SharedBuffer>() {
            Some(buffer) => self.request_context.reserve_shared_bytes(buffer.0, bytes),
            None => self.request_context.reserve_response_bytes(bytes),
        };
        let rejection = match reservation {
            Ok(()) => return Poll::Ready(response),
            Err(ResponseBudgetError::Now) => {
                (self.refuse)(StatusCode::SERVICE_UNAVAILABLE, BUDGET_EXHAUSTED_MESSAGE)
                    .retry_after(BUDGET_RETRY_AFTER)
            }
            Err(ResponseBudgetError::Ever) => {
                (self.refuse)(StatusCode::INTERNAL_SERVER_ERROR, RESPONSE_TOO_LARGE_MESSAGE)
            }
        };
        Poll::Ready(rejection.into_response())
    }
}
