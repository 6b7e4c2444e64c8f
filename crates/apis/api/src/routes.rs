//! A route builder for REST-style APIs, which dispatches by HTTP method. Unknown paths and methods get errors
//! in the API's format. A handler's error is rendered by a wrapper that knows the request's URI and action,
//! so that it can name the resource.

use super::{
    ApiResponse, AppState, BoxedHandler,
    middleware::{GuardedHandler, MiddlewareSettings},
};
use axum::{
    Router,
    extract::Request,
    handler::Handler,
    response::{IntoResponse, Response},
    routing::{MethodRouter, any, get},
};
use conclave_cluster::model::Action;
use conclave_server::RouteLabels;
use conclave_service::operations::ApiKind;
use hyper::{
    StatusCode, Uri,
    header::{ALLOW, HeaderValue},
};
use std::{
    marker::PhantomData,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

/// An API's error type. Its `IntoResponse` must call [`defer_error`].
pub trait RouteError: IntoResponse + Clone + Send + Sync + 'static {
    const API: ApiKind;

    /// The response for a request that was rejected outside its handler.
    fn at_entrance(status: StatusCode, message: &str) -> ApiResponse;

    /// The error for an unknown path.
    fn no_such_path() -> Self;

    /// The error for an unsupported method. `allowed_methods` is the value of the `Allow` header, which the router
    /// adds.
    fn no_such_method(allowed_methods: &str) -> Self;

    /// Renders this error for the given request.
    fn answer(&self, request_info: &RequestInfo) -> ApiResponse;
}

/// The facts about a request that an error response may name.
pub struct RequestInfo {
    /// The route's audit action.
    pub action: Option<Action>,
    pub uri: Uri,
}

/// Routes under one path prefix, each with its audit action.
pub struct Routes<R> {
    prefix: &'static str,
    paths: Vec<PathHandlers>,
    error_type: PhantomData<fn() -> R>,
}

/// The handlers of one path.
struct PathHandlers {
    path: &'static str,
    /// The value of the `Allow` header.
    allowed_methods: String,
    methods: MethodRouter<Arc<AppState>>,
}

type Methods = MethodRouter<Arc<AppState>>;

/// A route's handler with its middleware.
type RouteHandler<R> = GuardedHandler<ErrorRenderer<R, BoxedHandler>>;

/// Defines one builder method per HTTP method.
macro_rules! methods {
    ($($name:ident $method:ident)*) => {$(
        pub fn $name<H, T>(self, path: &'static str, action: Action, handler: H) -> Self
        where
            H: Handler<T, Arc<AppState>, Future: Unpin>,
            T: 'static,
        {
            let handler = with_middleware::<R, _>(Some(action), BoxedHandler::new(handler));
            self.add(stringify!($method), path, handler, MethodRouter::$name)
        }
    )*};
}

impl<R: RouteError> Routes<R> {
    pub const fn with_prefix(prefix: &'static str) -> Self {
        Self {
            prefix,
            paths: Vec::new(),
            error_type: PhantomData,
        }
    }

    methods! { get GET post POST put PUT patch PATCH delete DELETE }

    fn add(
        mut self,
        method: &str,
        path: &'static str,
        handler: RouteHandler<R>,
        add: fn(Methods, RouteHandler<R>) -> Methods,
    ) -> Self {
        match self.paths.iter_mut().find(|handlers| handlers.path == path) {
            Some(handlers) => {
                handlers.allowed_methods = format!("{}, {method}", handlers.allowed_methods);
                handlers.methods = add(mem::take(&mut handlers.methods), handler);
            }
            None => self.paths.push(PathHandlers {
                path,
                allowed_methods: method.to_owned(),
                methods: add(MethodRouter::new(), handler),
            }),
        }
        self
    }

    /// Builds the router, with a fallback that returns the API's 404 for every other path.
    pub fn into_router_with_fallback(self) -> Router<Arc<AppState>> {
        Router::from(self).fallback(not_found_route::<R>())
    }
}

impl<R: RouteError> From<Routes<R>> for Router<Arc<AppState>> {
    fn from(routes: Routes<R>) -> Self {
        let add = |router: Self, handlers: PathHandlers| {
            let path = format!("{}{}", routes.prefix, handlers.path);
            router.route(
                &path,
                allow_only_methods::<R>(&handlers.allowed_methods, handlers.methods),
            )
        };
        routes.paths.into_iter().fold(Self::new(), add)
    }
}

/// Stores an error in an empty response. The route's wrapper renders it, with the request's details.
pub fn defer_error(error: impl RouteError) -> Response {
    let mut response = Response::default();
    response.extensions_mut().insert(error);
    response
}

/// A route that returns the API's 404. Add it for the prefix with a trailing slash, which a nested router
/// does not match.
pub fn not_found_route<R: RouteError>() -> MethodRouter<Arc<AppState>> {
    any(with_middleware::<R, _>(None, async || R::no_such_path()))
}

/// An unauthenticated GET route.
pub fn unauthenticated_get<R, H, T>(handler: H) -> MethodRouter<Arc<AppState>>
where
    R: RouteError,
    H: Handler<T, Arc<AppState>, Future: Unpin>,
    T: 'static,
{
    allow_only_methods::<R>("GET", get(with_middleware::<R, _>(None, handler)))
}

/// Responds to other methods with 405 and `Allow`. HEAD is rejected too, because it would be audited as a
/// read that returned nothing.
fn allow_only_methods<R: RouteError>(
    allowed_methods: &str,
    methods: MethodRouter<Arc<AppState>>,
) -> MethodRouter<Arc<AppState>> {
    let header = HeaderValue::from_str(allowed_methods).expect("HTTP method names are a valid header value");
    let error = R::no_such_method(allowed_methods);
    let refuse = with_middleware::<R, _>(None, move || async move { ([(ALLOW, header)], error) });
    methods.head(refuse.clone()).fallback(refuse)
}

fn with_middleware<R: RouteError, H>(
    action: Option<Action>,
    handler: H,
) -> GuardedHandler<ErrorRenderer<R, H>> {
    let labels = RouteLabels {
        api: R::API.as_str(),
        counted: None,
        action,
    };
    let settings = MiddlewareSettings {
        asked: labels,
        refuse: R::at_entrance,
        by_any_name: false,
    };
    let handler = ErrorRenderer {
        handler,
        action,
        error_type: PhantomData,
    };
    GuardedHandler {
        entering: settings,
        handler,
    }
}

/// A handler wrapper that renders errors with the request's URI and action.
struct ErrorRenderer<R, H> {
    handler: H,
    action: Option<Action>,
    error_type: PhantomData<fn() -> R>,
}

impl<R, H: Clone> Clone for ErrorRenderer<R, H> {
    fn clone(&self) -> Self {
        let handler = self.handler.clone();
        Self { handler, ..*self }
    }
}

impl<R, H, T> Handler<T, Arc<AppState>> for ErrorRenderer<R, H>
where
    R: RouteError,
    H: Handler<T, Arc<AppState>, Future: Unpin>,
{
    type Future = RenderErrorFuture<R, H::Future>;

    fn call(self, request: Request, app: Arc<AppState>) -> Self::Future {
        let request_info = RequestInfo {
            action: self.action,
            uri: request.uri().clone(),
        };
        RenderErrorFuture {
            request_info,
            inner: self.handler.call(request, app),
            error_type: PhantomData,
        }
    }
}

struct RenderErrorFuture<R, F> {
    request_info: RequestInfo,
    inner: F,
    error_type: PhantomData<fn() -> R>,
}

impl<R: RouteError, F: Future<Output = Response> + Unpin> Future for RenderErrorFuture<R, F> {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        let mut response = ready!(Pin::new(&mut self.inner).poll(context));
        let Some(error) = response.extensions_mut().remove::<R>() else {
            return Poll::Ready(response);
        };
        let mut error_response = error.answer(&self.request_info).into_response();
        error_response
            .headers_mut()
            .extend(mem::take(response.headers_mut()));
        Poll::Ready(error_response)
    }
}
