//! A route builder for REST-style APIs, which dispatches by HTTP method. Unknown paths and methods get errors
//! in the API's format. A handler's error is rendered by a wrapper that knows the request's URI and action,
//! so that it can name the resource.

use super::{
    Answer, Edge,
    entering::{Entered, Entering},
};
use axum::{
    Router,
    extract::Request,
    handler::Handler,
    response::{IntoResponse, Response},
    routing::{MethodRouter, any, get},
};
use conclave_cluster::model::Action;
use conclave_server::Asked;
use conclave_service::operations::Dialect;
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

/// An API's error type. Its `IntoResponse` must call [`tell_later`].
pub trait Refuse: IntoResponse + Clone + Send + Sync + 'static {
    const API: Dialect;

    /// The response for a request that was rejected outside its handler.
    fn at_entrance(status: StatusCode, message: &str) -> Answer;

    /// The error for an unknown path.
    fn no_such_path() -> Self;

    /// The error for an unsupported method. `allowed` is the value of the `Allow` header, which the router
    /// adds.
    fn no_such_method(allowed: &str) -> Self;

    /// Renders this error for the given request.
    fn answer(&self, about: &About) -> Answer;
}

/// The facts about a request that an error response may name.
pub struct About {
    /// The route's audit action.
    pub action: Option<Action>,
    pub uri: Uri,
}

/// Routes under one path prefix, each with its audit action.
pub struct Routes<R> {
    below: &'static str,
    paths: Vec<PathHandlers>,
    refusal: PhantomData<fn() -> R>,
}

/// The handlers of one path.
struct PathHandlers {
    path: &'static str,
    /// The value of the `Allow` header.
    allowed: String,
    methods: MethodRouter<Arc<Edge>>,
}

/// Defines one builder method per HTTP method.
macro_rules! methods {
    ($($name:ident $method:ident)*) => {$(
        pub fn $name<H, T>(self, path: &'static str, action: Action, handler: H) -> Self
        where
            H: Handler<T, Arc<Edge>, Future: Unpin>,
            T: 'static,
        {
            let handler = entered::<R, _>(Some(action), handler);
            self.add(stringify!($method), path, |methods| methods.$name(handler))
        }
    )*};
}

impl<R: Refuse> Routes<R> {
    pub const fn below(below: &'static str) -> Self {
        Self {
            below,
            paths: Vec::new(),
            refusal: PhantomData,
        }
    }

    methods! { get GET post POST put PUT patch PATCH delete DELETE }

    fn add(
        mut self,
        method: &str,
        path: &'static str,
        add: impl FnOnce(MethodRouter<Arc<Edge>>) -> MethodRouter<Arc<Edge>>,
    ) -> Self {
        match self.paths.iter_mut().find(|at| at.path == path) {
            Some(at) => {
                at.allowed = format!("{}, {method}", at.allowed);
                at.methods = add(mem::take(&mut at.methods));
            }
            None => self.paths.push(PathHandlers {
                path,
                allowed: method.to_owned(),
                methods: add(MethodRouter::new()),
            }),
        }
        self
    }

    /// Builds the router, with a fallback that returns the API's 404 for every other path.
    pub fn answering_all(self) -> Router<Arc<Edge>> {
        Router::from(self).fallback(nothing::<R>())
    }
}

impl<R: Refuse> From<Routes<R>> for Router<Arc<Edge>> {
    fn from(routes: Routes<R>) -> Self {
        let add = |router: Self, at: PathHandlers| {
            let path = format!("{}{}", routes.below, at.path);
            router.route(&path, only::<R>(&at.allowed, at.methods))
        };
        routes.paths.into_iter().fold(Self::new(), add)
    }
}

/// Stores an error in an empty response. The route's wrapper renders it, with the request's details.
pub fn tell_later(refusal: impl Refuse) -> Response {
    let mut response = Response::default();
    response.extensions_mut().insert(refusal);
    response
}

/// A route that returns the API's 404. Add it for the prefix with a trailing slash, which a nested router
/// does not match.
pub fn nothing<R: Refuse>() -> MethodRouter<Arc<Edge>> {
    any(entered::<R, _>(None, async || R::no_such_path()))
}

/// An unauthenticated GET route.
pub fn open<R, H, T>(handler: H) -> MethodRouter<Arc<Edge>>
where
    R: Refuse,
    H: Handler<T, Arc<Edge>, Future: Unpin>,
    T: 'static,
{
    only::<R>("GET", get(entered::<R, _>(None, handler)))
}

/// Responds to other methods with 405 and `Allow`. HEAD is rejected too, because it would be audited as a
/// read that returned nothing.
fn only<R: Refuse>(allowed: &str, methods: MethodRouter<Arc<Edge>>) -> MethodRouter<Arc<Edge>> {
    let header = HeaderValue::from_str(allowed).expect("HTTP method names are a valid header value");
    let refusal = R::no_such_method(allowed);
    let refuse = entered::<R, _>(None, move || async move { ([(ALLOW, header)], refusal) });
    methods.head(refuse.clone()).fallback(refuse)
}

fn entered<R: Refuse, H>(action: Option<Action>, handler: H) -> Entered<ErrorRenderer<R, H>> {
    let asked = Asked {
        api: R::API.as_str(),
        counted: None,
        action,
    };
    let entering = Entering {
        asked,
        refuse: R::at_entrance,
        by_any_name: false,
    };
    let handler = ErrorRenderer {
        handler,
        action,
        refusal: PhantomData,
    };
    Entered { entering, handler }
}

/// A handler wrapper that renders errors with the request's URI and action.
struct ErrorRenderer<R, H> {
    handler: H,
    action: Option<Action>,
    refusal: PhantomData<fn() -> R>,
}

impl<R, H: Clone> Clone for ErrorRenderer<R, H> {
    fn clone(&self) -> Self {
        let handler = self.handler.clone();
        Self { handler, ..*self }
    }
}

impl<R, H, T> Handler<T, Arc<Edge>> for ErrorRenderer<R, H>
where
    R: Refuse,
    H: Handler<T, Arc<Edge>, Future: Unpin>,
{
    type Future = RenderErrorFuture<R, H::Future>;

    fn call(self, request: Request, edge: Arc<Edge>) -> Self::Future {
        let about = About {
            action: self.action,
            uri: request.uri().clone(),
        };
        RenderErrorFuture {
            about,
            answering: self.handler.call(request, edge),
            refusal: PhantomData,
        }
    }
}

struct RenderErrorFuture<R, F> {
    about: About,
    answering: F,
    refusal: PhantomData<fn() -> R>,
}

impl<R: Refuse, F: Future<Output = Response> + Unpin> Future for RenderErrorFuture<R, F> {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        let mut response = ready!(Pin::new(&mut self.answering).poll(context));
        let Some(refusal) = response.extensions_mut().remove::<R>() else {
            return Poll::Ready(response);
        };
        let mut explained = refusal.answer(&self.about).into_response();
        explained.headers_mut().extend(mem::take(response.headers_mut()));
        Poll::Ready(explained)
    }
}
