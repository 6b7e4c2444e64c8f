//! Tracks a connection's in-flight requests and unsent responses, so that the connection can be closed when
//! it is idle or when the peer stops reading.

use super::request_context::RequestContext;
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

/// The request activity of one connection.
pub(super) struct Activity {
    state: Mutex<ActivityState>,
    first_request: Notify,
}

struct ActivityState {
    /// The number of requests whose responses have not been sent yet.
    in_flight: usize,
    /// When the last request finished.
    last_end: Instant,
    /// The number and queueing time of each unsent response or chunk, oldest first.
    unsent_chunks: VecDeque<(u64, Instant)>,
    /// The number of responses and chunks queued so far.
    queued_count: u64,
    has_had_request: bool,
    /// A request was answered while the client may still have been sending its body.
    has_unread_body: bool,
}

/// A guard that counts a request as in flight until its response is sent or the client cancels it.
pub(super) struct InFlightGuard {
    activity: Arc<Activity>,
    /// Set once there is a response. It holds the request's slot until the last byte is sent.
    request_context: Option<Arc<RequestContext>>,
}

/// A response body that tracks its unsent chunks. A chunk counts as unsent until its bytes are written and
/// hyper polls for the next one, so a peer that grants no more flow-control window also times out.
pub(super) struct TrackedBody {
    body: Body,
    unsent_guard: Option<Arc<UnsentGuard>>,
    has_begun: bool,
    /// The request's span if the body is a stream. Sending a complete body runs no code that logs.
    span: Span,
    busy: Arc<InFlightGuard>,
}

/// A guard that marks a response or chunk as unsent until it is dropped.
struct UnsentGuard {
    busy: Arc<InFlightGuard>,
    number: u64,
}

/// A chunk's bytes. They are dropped when they have been passed to TLS, or when their stream closes.
struct UnsentBytes {
    bytes: Bytes,
    _unsent_guard: Arc<UnsentGuard>,
}

impl Activity {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(ActivityState {
                in_flight: 0,
                last_end: Instant::now(),
                unsent_chunks: VecDeque::new(),
                queued_count: 0,
                has_had_request: false,
                has_unread_body: false,
            }),
            first_request: Notify::new(),
        })
    }

    pub(super) fn begin(self: &Arc<Self>) -> InFlightGuard {
        let mut state = self.state();
        state.in_flight += 1;
        if !mem::replace(&mut state.has_had_request, true) {
            self.first_request.notify_one();
        }
        InFlightGuard {
            activity: self.clone(),
            request_context: None,
        }
    }

    /// When the connection became idle. `None` while a request is in flight.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let state = self.state();
        (state.in_flight == 0).then_some(state.last_end)
    }

    /// When the oldest unsent response was queued.
    pub(super) fn unsent_since(&self) -> Option<Instant> {
        self.state().unsent_chunks.front().map(|(_, since)| *since)
    }

    /// Whether any request was answered.
    pub(super) fn has_responded(&self) -> bool {
        self.state().queued_count > 0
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

impl InFlightGuard {
    pub(super) fn mark_unread_body(&self) {
        self.activity.state().has_unread_body = true;
    }
}

impl TrackedBody {
    /// Wraps a request's response body; the request ends when it is dropped. A streamed body releases the
    /// request's slot immediately, because the limit on open streams bounds it instead.
    pub(super) fn new(mut busy: InFlightGuard, request_context: Arc<RequestContext>, body: Body) -> Self {
        let span = if hyper::body::Body::size_hint(&body).exact().is_none() {
            request_context.release_slot();
            request_context.span.clone()
        } else {
            Span::none()
        };
        busy.request_context = Some(request_context);
        let busy = Arc::new(busy);
        Self {
            body,
            unsent_guard: Some(UnsentGuard::new(&busy)),
            has_begun: false,
            span,
            busy,
        }
    }
}

impl UnsentGuard {
    fn new(busy: &Arc<InFlightGuard>) -> Arc<Self> {
        let mut state = busy.activity.state();
        state.queued_count += 1;
        let number = state.queued_count;
        state.unsent_chunks.push_back((number, Instant::now()));
        Arc::new(Self {
            busy: busy.clone(),
            number,
        })
    }

    /// Keeps this guard alive as long as the bytes.
    fn attach_to(self: Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(UnsentBytes {
            bytes,
            _unsent_guard: self,
        })
    }
}

impl hyper::body::Body for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let _span_guard = this.span.enter();
        // The first chunk counts as unsent from when the response was created, each later one from when it is
        // produced.
        let has_begun = mem::replace(&mut this.has_begun, true);
        let unsent_guard = this.unsent_guard.take().filter(|_| !has_begun);
        let Some(part) = ready!(Pin::new(&mut this.body).poll_frame(context)?) else {
            return Poll::Ready(None);
        };
        let unsent_guard = unsent_guard.unwrap_or_else(|| UnsentGuard::new(&this.busy));
        this.unsent_guard = Some(unsent_guard.clone());
        Poll::Ready(Some(Ok(part.map_data(|bytes| unsent_guard.attach_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl AsRef<[u8]> for UnsentBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let mut state = self.activity.state();
        state.in_flight -= 1;
        state.last_end = Instant::now();
    }
}

impl Drop for UnsentGuard {
    fn drop(&mut self) {
        let mut state = self.busy.activity.state();
        state.unsent_chunks.retain(|(number, _)| *number != self.number);
    }
}
