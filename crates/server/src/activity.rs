//! The requests of a connection: worked on, then answered, then gone. It ends when it idles, and when a peer does not
//! take its answers.

use super::arrival::Arrival;
use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use std::{
    collections::VecDeque,
    mem,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
};
use tokio::{sync::Notify, time::Instant};
use tracing::Span;

/// What one connection is busy with.
pub(super) struct Activity {
    state: Mutex<ActivityState>,
    first_request: Notify,
}

struct ActivityState {
    /// Requests whose answers were not sent yet.
    in_flight: usize,
    /// When the last of them ended.
    last_end: Instant,
    /// Since when answers, or parts of them, wait to be sent, the oldest first.
    unsent: VecDeque<(u64, Instant)>,
    /// How many of them there were.
    answered: u64,
    has_had_request: bool,
    /// A request was answered while the client may still have been sending its body.
    has_unread_body: bool,
}

/// A request until its answer was sent, or its caller wants none any more.
pub(super) struct Busy {
    activity: Arc<Activity>,
    /// Once it is answered: what it holds is given back with its last byte.
    arrival: Option<Arc<Arrival>>,
}

/// An answer on its way to the peer. A part of it waits until its bytes were sent and the next is asked for: a peer
/// that leaves no room for more is not waited for either.
pub(super) struct Sending {
    body: Body,
    waiting: Option<Arc<Waiting>>,
    has_begun: bool,
    /// The request's span if the body is a stream. Sending a complete body runs no code that logs.
    span: Span,
    busy: Arc<Busy>,
}

/// An answer, or a part of one, that waits to be sent, until dropped.
struct Waiting {
    busy: Arc<Busy>,
    number: u64,
}

/// Its bytes, which live until they were handed to TLS, or their stream ended.
struct Unsent {
    bytes: Bytes,
    _waiting: Arc<Waiting>,
}

impl Activity {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(ActivityState {
                in_flight: 0,
                last_end: Instant::now(),
                unsent: VecDeque::new(),
                answered: 0,
                has_had_request: false,
                has_unread_body: false,
            }),
            first_request: Notify::new(),
        })
    }

    pub(super) fn begin(self: &Arc<Self>) -> Busy {
        let mut state = self.state();
        state.in_flight += 1;
        if !mem::replace(&mut state.has_had_request, true) {
            self.first_request.notify_one();
        }
        Busy {
            activity: self.clone(),
            arrival: None,
        }
    }

    /// Since when there is no request; `None`: there is one.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let state = self.state();
        (state.in_flight == 0).then_some(state.last_end)
    }

    /// Since when the oldest answer waits to be sent.
    pub(super) fn unsent_since(&self) -> Option<Instant> {
        self.state().unsent.front().map(|(_, since)| *since)
    }

    /// Whether any request was answered.
    pub(super) fn has_answered(&self) -> bool {
        self.state().answered > 0
    }

    /// Waits until the first request has begun. Only one caller may wait, once.
    pub(super) async fn first_request(&self) {
        self.first_request.notified().await;
    }

    pub(super) fn has_unread_body(&self) -> bool {
        self.state().has_unread_body
    }

    fn state(&self) -> MutexGuard<'_, ActivityState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Busy {
    pub(super) fn note_unread_body(&self) {
        self.activity.state().has_unread_body = true;
    }
}

impl Sending {
    /// The request is answered with this, and ends with it. What is made while it is sent gives back its request's slot
    /// as it begins: what bounds such answers is the number of streams.
    pub(super) fn new(mut busy: Busy, arrival: Arc<Arrival>, body: Body) -> Self {
        let span = if hyper::body::Body::size_hint(&body).exact().is_none() {
            arrival.give_back();
            arrival.span.clone()
        } else {
            Span::none()
        };
        busy.arrival = Some(arrival);
        let busy = Arc::new(busy);
        Self {
            body,
            waiting: Some(Waiting::new(&busy)),
            has_begun: false,
            span,
            busy,
        }
    }
}

impl Waiting {
    fn new(busy: &Arc<Busy>) -> Arc<Self> {
        let mut state = busy.activity.state();
        state.answered += 1;
        let number = state.answered;
        state.unsent.push_back((number, Instant::now()));
        Arc::new(Self {
            busy: busy.clone(),
            number,
        })
    }

    /// Waits as long as these bytes.
    fn with(self: Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Unsent {
            bytes,
            _waiting: self,
        })
    }
}

impl hyper::body::Body for Sending {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let answer = self.get_mut();
        let _entered = answer.span.enter();
        // The first part has waited since there is an answer. Each other begins to once it is made.
        let has_begun = mem::replace(&mut answer.has_begun, true);
        let waiting = answer.waiting.take().filter(|_| !has_begun);
        let Some(part) = ready!(Pin::new(&mut answer.body).poll_frame(context)?) else {
            return Poll::Ready(None);
        };
        let waiting = waiting.unwrap_or_else(|| Waiting::new(&answer.busy));
        answer.waiting = Some(waiting.clone());
        Poll::Ready(Some(Ok(part.map_data(|bytes| waiting.with(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut state = self.activity.state();
        state.in_flight -= 1;
        state.last_end = Instant::now();
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut state = self.busy.activity.state();
        state.unsent.retain(|(unsent, _)| *unsent != self.number);
    }
}
