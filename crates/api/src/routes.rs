//! Routes that know methods apart, for dialects whose paths name things. What a request asks without there being such a path
//! or method is refused in the dialect's form, and each refusal is told once it is known what the request was about.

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

/// How a dialect refuses. As a response it is [told later](tell_later).
pub trait Refuse: IntoResponse + Clone + Send + Sync + 'static {
    const API: Dialect;

    /// Refuses what never came to a route.
    fn at_entrance(status: StatusCode, message: &str) -> Answer;

    /// There is no such path.
    fn no_such_path() -> Self;

    /// The path has only these methods, as `Allow` has them. That header is added to the answer.
    fn no_such_method(allowed: &str) -> Self;

    /// The answer to this request.
    fn answer(&self, about: &About) -> Answer;
}

/// What a request was about.
pub struct About {
    /// In the audit's terms.
    pub action: Option<Action>,
    pub uri: Uri,
}

/// Routes below one path, each with what it does in the audit's terms.
pub struct Routes<R> {
    below: &'static str,
    paths: Vec<At>,
    refusal: PhantomData<fn() -> R>,
}

/// What can be done at one path.
struct At {
    path: &'static str,
    /// What callers with another method are told.
    allowed: String,
    methods: MethodRouter<Arc<Edge>>,
}

/// Names the setters by their methods.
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
            None => self.paths.push(At {
                path,
                allowed: method.to_owned(),
                methods: add(MethodRouter::new()),
            }),
        }
        self
    }

    /// They answer everything below the path at which they are nested.
    pub fn answering_all(self) -> Router<Arc<Edge>> {
        Router::from(self).fallback(nothing::<R>())
    }
}

impl<R: Refuse> From<Routes<R>> for Router<Arc<Edge>> {
    fn from(routes: Routes<R>) -> Self {
        let add = |router: Self, at: At| {
            let path = format!("{}{}", routes.below, at.path);
            router.route(&path, only::<R>(&at.allowed, at.methods))
        };
        routes.paths.into_iter().fold(Self::new(), add)
    }
}

/// Takes a refusal to where it is known what its request was about.
pub fn tell_later(refusal: impl Refuse) -> Response {
    let mut response = Response::default();
    response.extensions_mut().insert(refusal);
    response
}

/// A route for a path that there is not. What is nested does not answer its own path with a slash behind it.
pub fn nothing<R: Refuse>() -> MethodRouter<Arc<Edge>> {
    any(entered::<R, _>(None, async || R::no_such_path()))
}

/// A route that tells everybody the same.
pub fn open<R, H, T>(handler: H) -> MethodRouter<Arc<Edge>>
where
    R: Refuse,
    H: Handler<T, Arc<Edge>, Future: Unpin>,
    T: 'static,
{
    only::<R>("GET", get(entered::<R, _>(None, handler)))
}

/// Says which methods there are to whoever comes with another. HEAD is none: it would be recorded that something was shown.
fn only<R: Refuse>(allowed: &str, methods: MethodRouter<Arc<Edge>>) -> MethodRouter<Arc<Edge>> {
    let header = HeaderValue::from_str(allowed).expect("names of methods are a header's value");
    let refusal = R::no_such_method(allowed);
    let refuse = entered::<R, _>(None, move || async move { ([(ALLOW, header)], refusal) });
    methods.head(refuse.clone()).fallback(refuse)
}

fn entered<R: Refuse, H>(action: Option<Action>, handler: H) -> Entered<Explained<R, H>> {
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
    let handler = Explained {
        handler,
        action,
        refusal: PhantomData,
    };
    Entered { entering, handler }
}

/// A handler whose refusals say what they are about.
struct Explained<R, H> {
    handler: H,
    action: Option<Action>,
    refusal: PhantomData<fn() -> R>,
}

impl<R, H: Clone> Clone for Explained<R, H> {
    fn clone(&self) -> Self {
        let handler = self.handler.clone();
        Self { handler, ..*self }
    }
}

impl<R, H, T> Handler<T, Arc<Edge>> for Explained<R, H>
where
    R: Refuse,
    H: Handler<T, Arc<Edge>, Future: Unpin>,
{
    type Future = Explaining<R, H::Future>;

    fn call(self, request: Request, edge: Arc<Edge>) -> Self::Future {
        let about = About {
            action: self.action,
            uri: request.uri().clone(),
        };
        Explaining {
            about,
            answering: self.handler.call(request, edge),
            refusal: PhantomData,
        }
    }
}

struct Explaining<R, F> {
    about: About,
    answering: F,
    refusal: PhantomData<fn() -> R>,
}

impl<R: Refuse, F: Future<Output = Response> + Unpin> Future for Explaining<R, F> {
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
