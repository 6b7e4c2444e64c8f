//! Dispatches each request to the router. It assigns the request ID, holds the slot until the response is
//! sent, and records metrics. No log line names a secret or a user.

use super::{
    activity::{InFlightGuard, TrackedBody},
    forwarded_for::ForwardedFor,
    request_context::{RequestContext, RouteLabels},
    request_guard::{GuardResults, RequestGuard, RequestGuardError},
    tls::Tls,
};
use axum::{Router, body::Body, response::Response, routing::future::RouteFuture};
use conclave_identity::{ConnectionIdentity, IdentitySources};
use conclave_proto::history::ChangeOptions;
use conclave_service::metric_definitions as metrics;
use futures::{FutureExt, future::CatchUnwind};
use hyper::{
    Method, Request, StatusCode, Uri,
    body::{Body as _, Incoming},
    header::{self, HeaderName, HeaderValue},
};
use std::{
    convert::Infallible,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};
use tokio::runtime::Handle;
use tower::Service;
use tracing::Instrument;

/// Users' log filters refer to this target.
const LOG_TARGET: &str = "conclave::server::routes";
/// The response header with the request ID.
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// The response header that keeps nginx from delaying an event stream, and from writing a response to its disk.
const NGINX_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// A response extension that marks an outage. Metrics count the response as unavailable whatever its status.
#[derive(Clone, Copy)]
pub struct Outage;

/// Marks a response that metrics count under this status instead of its own.
#[derive(Clone, Copy)]
pub struct CountedAs(pub StatusCode);

/// The request dispatcher that all connections share.
pub(super) struct Requests {
    router: Router,
    /// `None`: the router serves only public data, for any host name and any page.
    guard: Option<RequestGuard>,
    serves_console: bool,
    tls: Arc<Tls>,
}

impl Requests {
    pub(super) fn new(
        router: Router,
        guard: Option<RequestGuard>,
        serves_console: bool,
        tls: Arc<Tls>,
    ) -> Arc<Self> {
        Arc::new(Self {
            router,
            guard,
            serves_console,
            tls,
        })
    }

    pub(super) async fn dispatch(
        &self,
        mut connection: Arc<ConnectionIdentity>,
        forwarded_for: ForwardedFor,
        busy: InFlightGuard,
        request: Request<Incoming>,
    ) -> Response<TrackedBody> {
        let started_at = Instant::now();
        let (mut parts, body) = request.into_parts();
        let mut guard_results = self.guard.as_ref().map_or(GuardResults::PASSED, |guard| {
            let certificate = &self.tls.current().names;
            guard.inspect(&parts.uri, &parts.headers, connection.local.ip(), certificate)
        });
        match forwarded_for.client(&parts.headers, connection.remote) {
            Ok(None) => {}
            // The proxy's next request on this connection may be another client's.
            Ok(Some(client)) => {
                let client_connection = ConnectionIdentity::new(connection.local, client, None);
                connection = Arc::new(client_connection.limited_to(IdentitySources::None));
            }
            Err(error) => guard_results.host = Err(error),
        }
        if ChangeOptions::parse(&parts.headers).is_none() {
            guard_results.host = guard_results
                .host
                .and(Err(RequestGuardError::ChangeHeaderInvalid));
        }
        let console_guard = self.guard.as_ref().filter(|_| self.serves_console);
        if console_guard.is_some_and(|guard| guard.is_from_console(&parts.uri, &parts.headers)) {
            (guard_results.page, guard_results.is_from_console) = (Ok(()), true);
            // A browser or its proxy adds these credentials without the page's help, so they must not count.
            connection = Arc::new(connection.to_anonymous());
            parts.headers.remove(header::AUTHORIZATION);
        }
        let request_context = RequestContext::new(connection, guard_results, &parts.headers, Body::new(body));
        parts.extensions.insert(request_context.clone());
        // `OPTIONS *` addresses the server as a whole.
        if parts.uri.path() == "*" {
            parts.uri = Uri::from_static("/");
        }
        let is_head = parts.method == Method::HEAD;
        let route_future = self
            .router
            .clone()
            .call(Request::from_parts(parts, Body::empty()));
        let response = ResponseFuture::new(route_future, request_context.clone(), started_at).await;
        let mut response = response.unwrap_or_else(|| {
            let mut response = Response::new(Body::from("internal error\n"));
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
            response.headers_mut().insert(header::CONTENT_TYPE, content_type);
            response
        });
        if !request_context.discard_body().await {
            busy.mark_unread_body();
        }
        set_common_headers(&mut response, &request_context.request_id, is_head);
        if request_context.connection.is_behind_terminating_proxy() {
            response
                .headers_mut()
                .insert(NGINX_BUFFERING, HeaderValue::from_static("no"));
        }
        response.map(|body| TrackedBody::new(busy, request_context, body))
    }
}

/// The future of a request's response. It yields `None` if the handler panicked.
///
/// An accepted request runs to completion even if the client disconnects, so that nothing is left half done
/// or half audited: if the future is dropped early, it continues as its own task and is still counted. A
/// request that is still reading its body has started nothing, and is cancelled with its connection.
struct ResponseFuture {
    /// `None` after completion.
    route_future: Option<CatchUnwind<AssertUnwindSafe<RouteFuture<Infallible>>>>,
    has_begun: bool,
    request_context: Arc<RequestContext>,
    started_at: Instant,
}

impl ResponseFuture {
    fn new(
        route_future: RouteFuture<Infallible>,
        request_context: Arc<RequestContext>,
        started_at: Instant,
    ) -> Self {
        Self {
            route_future: Some(AssertUnwindSafe(route_future).catch_unwind()),
            has_begun: false,
            request_context,
            started_at,
        }
    }
}

impl Future for ResponseFuture {
    type Output = Option<Response>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Response>> {
        let this = self.get_mut();
        let _span_guard = this.request_context.span.enter();
        this.has_begun = true;
        let route_future = this
            .route_future
            .as_mut()
            .expect("the future is not polled after completion");
        let outcome = ready!(route_future.poll_unpin(context));
        this.route_future = None;
        let response = outcome.ok().map(|Ok(response)| response);
        record_response(response.as_ref(), &this.request_context, this.started_at);
        Poll::Ready(response)
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        let is_accepted = self.has_begun && !self.request_context.is_reading();
        let route_future = self.route_future.take().filter(|_| is_accepted);
        // If there is no runtime, the process is exiting.
        if let (Some(route_future), Ok(runtime)) = (route_future, Handle::try_current()) {
            let (request_context, started_at) = (self.request_context.clone(), self.started_at);
            let completion = async move {
                let response = route_future.await.ok().map(|Ok(response)| response);
                record_response(response.as_ref(), &request_context, started_at);
            };
            runtime.spawn(completion.instrument(self.request_context.span.clone()));
        }
    }
}

/// Records a response in the metrics and the log. `None` if the handler panicked.
fn record_response(response: Option<&Response>, request_context: &RequestContext, started_at: Instant) {
    let (elapsed, request_id) = (started_at.elapsed(), &request_context.request_id);
    let Some(response) = response else {
        tracing::error!(target: LOG_TARGET, %request_id, "a request handler panicked");
        let outcome = metrics::outcome(StatusCode::INTERNAL_SERVER_ERROR);
        let unknown = RouteLabels::UNKNOWN;
        return metrics::count_request(unknown.api, unknown.label(), outcome, elapsed);
    };
    let labels = request_context.route_labels();
    let (api, action) = (labels.api, labels.label());
    let outcome = if response.extensions().get::<Outage>().is_some() {
        metrics::UNAVAILABLE
    } else if let Some(CountedAs(status)) = response.extensions().get::<CountedAs>() {
        metrics::outcome(*status)
    } else {
        metrics::outcome(response.status())
    };
    metrics::count_request(api, action, outcome, elapsed);
    tracing::debug!(
        target: LOG_TARGET,
        api,
        action,
        status = response.status().as_u16(),
        elapsed_us = elapsed.as_micros() as u64,
        %request_id,
        "answered"
    );
}

/// Sets the headers that every response has.
fn set_common_headers(response: &mut Response, request_id: &str, is_head: bool) {
    if is_head {
        // A HEAD response has a `Content-Length` but no body. hyper does not strip the body for HTTP/2.
        let body = std::mem::take(response.body_mut());
        let bytes = body.size_hint().exact().filter(|bytes| *bytes > 0);
        if let Some(bytes) = bytes {
            response
                .headers_mut()
                .insert(header::CONTENT_LENGTH, bytes.into());
        }
    } else {
        // axum sets the header even where it is forbidden. hyper sets it again if there is a body.
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    let headers = response.headers_mut();
    // Only the console's static files may be cached.
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    if let Ok(request_id) = HeaderValue::from_str(request_id) {
        headers.insert(REQUEST_ID, request_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{activity::Activity, request_context::tests::context_with_body};
    use axum::routing::any;
    use futures::{poll, stream};
    use http_body_util::BodyExt;
    use tokio::{sync::mpsc, task::yield_now};
    use tracing::{
        Span,
        subscriber::{DefaultGuard, set_default},
    };

    fn enable_spans() -> DefaultGuard {
        let guard = set_default(tracing_subscriber::registry());
        // A concurrent test without a subscriber may be the first to create a request span, which caches "disabled".
        drop(context_with_body(Body::empty()));
        tracing::callsite::rebuild_interest_cache();
        guard
    }

    #[tokio::test]
    async fn a_request_stays_in_its_span_after_the_client_disconnects() {
        let _subscriber = enable_spans();
        let (sender, mut spans) = mpsc::unbounded_channel();
        let handler = move || async move {
            sender.send(Span::current().id()).unwrap();
            yield_now().await;
            sender.send(Span::current().id()).unwrap();
        };
        let mut router: Router = Router::new().route("/", any(handler));
        let arrival = context_with_body(Body::empty());
        let routed = router.call(Request::new(Body::empty()));
        let mut answering = ResponseFuture::new(routed, arrival.clone(), Instant::now());
        assert!(poll!(&mut answering).is_pending());
        assert_eq!(Span::current().id(), None);
        drop(answering);
        let id = arrival.span.id().expect("the span is enabled");
        for _ in 0..2 {
            assert_eq!(spans.recv().await, Some(Some(id.clone())));
        }
    }

    #[tokio::test]
    async fn a_streamed_body_is_produced_in_the_span_of_its_request() {
        let _subscriber = enable_spans();
        let arrival = context_with_body(Body::empty());
        let id = arrival.span.id().expect("the span is enabled");
        let part = async move {
            assert_eq!(Span::current().id(), Some(id));
            Ok::<_, Infallible>("part")
        };
        let body = Body::from_stream(stream::once(part));
        let sending = TrackedBody::new(Activity::new().begin(), arrival, body);
        assert_eq!(sending.collect().await.unwrap().to_bytes(), "part");
    }
}
