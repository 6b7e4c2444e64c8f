//! What lies around every route: requests that the entrance stops are refused in the dialect's form, each is counted by
//! its route, and no answer waits to be sent that there is no room for.

use super::{Answer, Edge};
use axum::{
    Router,
    extract::Request,
    handler::Handler,
    response::{IntoResponse, Response},
    routing::any,
};
use conclave_cluster::model::Action;
use conclave_server::{Arrival, Asked, NoRoom};
use conclave_service::operations::Dialect;
use hyper::{StatusCode, body::Body};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

/// How a dialect refuses what never came to a route.
pub type Refuse = fn(StatusCode, &str) -> Answer;

/// The answer was made, and cannot be kept until it is sent.
const NO_ROOM: &str = "too many large answers wait to be sent (limits.large_answer_bytes)";
/// Trying again would not help.
const NEVER_ROOM: &str =
    "the answer alone is larger than all that may wait to be sent (limits.large_answer_bytes)";
/// When to try again where others have to be sent first.
const NO_ROOM_RETRY: Duration = Duration::from_secs(1);

/// The routes of a dialect whose callers are who their connections say. Each is counted by its path.
pub struct Routes {
    api: Dialect,
    prefix: &'static str,
    refuse: Refuse,
    router: Router<Arc<Edge>>,
}

/// Lets requests in.
#[derive(Clone, Copy)]
pub struct Entering {
    pub asked: Asked,
    pub refuse: Refuse,
    /// For a route that tells how the node stands, and nothing else, to whoever asks: by whatever name they ask it.
    pub by_any_name: bool,
}

/// A handler that requests have to enter first.
#[derive(Clone)]
pub struct Entered<H> {
    pub entering: Entering,
    pub handler: H,
}

/// A request that has come in, or was refused.
pub struct Answering<F> {
    arrival: Arc<Arrival>,
    refuse: Refuse,
    answer: Result<F, Option<Answer>>,
}

impl Routes {
    /// Below this prefix, which ends with a slash.
    pub fn new(api: Dialect, prefix: &'static str, refuse: Refuse) -> Self {
        Self {
            api,
            prefix,
            refuse,
            router: Router::new(),
        }
    }

    /// One that does this, in the audit's terms. It is asked whatever the HTTP method is.
    pub fn route<H, T>(self, path: &'static str, action: Action, handler: H) -> Self
    where
        H: Handler<T, Arc<Edge>, Future: Unpin>,
        T: 'static,
    {
        self.add(path, Some(action), handler)
    }

    /// One that tells how the node stands, and nothing else, to whoever asks.
    pub fn open_route<H, T>(self, path: &'static str, handler: H) -> Self
    where
        H: Handler<T, Arc<Edge>, Future: Unpin>,
        T: 'static,
    {
        self.add(path, None, handler)
    }

    fn add<H, T>(mut self, path: &'static str, action: Option<Action>, handler: H) -> Self
    where
        H: Handler<T, Arc<Edge>, Future: Unpin>,
        T: 'static,
    {
        let label = path.split("/{").next().unwrap_or(path);
        let asked = Asked {
            api: self.api.as_str(),
            counted: Some(label.trim_end_matches('/')),
            action,
        };
        let entering = Entering {
            asked,
            refuse: self.refuse,
            by_any_name: action.is_none(),
        };
        let path = format!("{}{path}", self.prefix);
        self.router = self.router.route(&path, any(Entered { entering, handler }));
        self
    }
}

impl From<Routes> for Router<Arc<Edge>> {
    fn from(routes: Routes) -> Self {
        routes.router
    }
}

impl Entering {
    /// Has a request answered by this, if it may come in.
    pub(super) fn enter<F>(self, request: Request, answer: impl FnOnce(Request) -> F) -> Answering<F> {
        let arrival = Arrival::of(request.extensions()).clone();
        arrival.asks(self.asked);
        let answer = match arrival.enter(self.by_any_name) {
            Ok(()) => Ok(answer(request)),
            Err(refused) => Err(Some((self.refuse)(refused.status(), refused.message()))),
        };
        Answering {
            arrival,
            refuse: self.refuse,
            answer,
        }
    }
}

impl<H, T, S> Handler<T, S> for Entered<H>
where
    H: Handler<T, S, Future: Unpin>,
{
    type Future = Answering<H::Future>;

    fn call(self, request: Request, state: S) -> Self::Future {
        let handler = self.handler;
        self.entering
            .enter(request, |request| handler.call(request, state))
    }
}

impl<F: Future<Output = Response> + Unpin> Future for Answering<F> {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        let response = match &mut self.answer {
            Ok(answering) => ready!(Pin::new(answering).poll(context)),
            Err(refusal) => refusal.take().expect("polled once").into_response(),
        };
        let bytes = response.body().size_hint().exact().unwrap_or(0);
        let refused = match self.arrival.make_room(bytes as usize) {
            Ok(()) => return Poll::Ready(response),
            Err(NoRoom::Now) => {
                (self.refuse)(StatusCode::SERVICE_UNAVAILABLE, NO_ROOM).retry_after(NO_ROOM_RETRY)
            }
            Err(NoRoom::Ever) => (self.refuse)(StatusCode::INTERNAL_SERVER_ERROR, NEVER_ROOM),
        };
        Poll::Ready(refused.into_response())
    }
}
