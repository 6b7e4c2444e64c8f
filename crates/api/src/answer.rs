//! Responses. Their bytes are wiped once they were sent, for they may hold a value.

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use conclave_process::telemetry::in_current_span;
use conclave_server::Outage;
use conclave_service::stream::OpenStream;
use futures::stream::{self, BoxStream, StreamExt};
use hyper::{
    HeaderMap, StatusCode, header,
    header::{HeaderName, HeaderValue},
};
use serde::Serialize;
use std::{convert::Infallible, io, time::Duration};
use tokio::task::spawn_blocking;
use zeroize::Zeroizing;

const LOG_TARGET: &str = "conclave::api::answer";

/// Headers that an answer has room for from the start.
const HEADERS: usize = 6;

/// A response before it is one: status, headers, body, and how it is counted.
pub struct Answer {
    status: StatusCode,
    headers: HeaderMap,
    content: Content,
    is_outage: bool,
}

enum Content {
    Whole(Zeroizing<Vec<u8>>),
    Parts(BoxStream<'static, Bytes>),
}

impl Answer {
    /// JSON.
    pub fn json(status: StatusCode, body: &impl Serialize) -> Self {
        let mut bytes = Zeroizing::new(Vec::with_capacity(256));
        serde_json::to_writer(&mut *bytes, body).expect("our messages always have a JSON form");
        Self::json_bytes(status, bytes)
    }

    /// JSON that was written already, in a buffer that never moved.
    pub fn json_bytes(status: StatusCode, body: Zeroizing<Vec<u8>>) -> Self {
        Self::with_type(status, "application/json", Content::Whole(body))
    }

    /// Bytes that are no text.
    pub fn bytes(body: Vec<u8>) -> Self {
        let content = Content::Whole(Zeroizing::new(body));
        Self::with_type(StatusCode::OK, "application/octet-stream", content)
    }

    /// Short plain text.
    pub fn text(status: StatusCode, message: &str) -> Self {
        let body = Zeroizing::new(format!("{message}\n").into_bytes());
        Self::with_type(status, "text/plain; charset=utf-8", Content::Whole(body))
    }

    /// Server-sent events, for as long as there are any and the peer takes them. They give back their
    /// request's slot as they begin: what bounds them is the number of streams.
    pub fn events(parts: BoxStream<'static, Bytes>) -> Self {
        Self::with_type(StatusCode::OK, "text/event-stream", Content::Parts(parts))
    }

    /// A file that is made while it is sent, each part by reading the disk; what bounds it, as events, is the number of
    /// streams, one of which `open` is. What cannot be read breaks it off: it has no end then, which its readers see.
    pub fn file<I>(parts: I, open: OpenStream) -> Self
    where
        I: Iterator<Item = io::Result<Bytes>> + Send + 'static,
    {
        let parts = stream::unfold((parts, open), |(mut parts, open)| async move {
            let read = spawn_blocking(in_current_span(move || (parts.next(), parts))).await;
            match read.ok()? {
                (Some(Ok(part)), parts) => Some((part, (parts, open))),
                (Some(Err(error)), _) => {
                    tracing::error!(target: LOG_TARGET, %error, "a backup breaks off: the state cannot be read");
                    None
                }
                (None, _) => None,
            }
        });
        let content = Content::Parts(parts.boxed());
        Self::with_type(StatusCode::OK, "application/octet-stream", content)
    }

    /// No body.
    pub fn empty(status: StatusCode) -> Self {
        Self {
            status,
            headers: HeaderMap::with_capacity(HEADERS),
            content: Content::Whole(Zeroizing::default()),
            is_outage: false,
        }
    }

    /// With one more header.
    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Tells the caller when to try again.
    pub fn retry_after(mut self, after: Duration) -> Self {
        let seconds = after.as_millis().div_ceil(1000).max(1);
        let value = HeaderValue::from_str(&seconds.to_string()).expect("digits are a header value");
        self.headers.insert(header::RETRY_AFTER, value);
        self
    }

    /// Says that the cluster cannot serve now, and when to try again. It is counted as unavailable,
    /// whatever its status.
    pub fn outage(self, retry: Duration) -> Self {
        Self {
            is_outage: true,
            ..self.retry_after(retry)
        }
    }

    /// Its status.
    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// Its body.
    pub fn body(&self) -> &[u8] {
        match &self.content {
            Content::Whole(bytes) => bytes,
            Content::Parts(_) => &[],
        }
    }

    /// Its headers.
    pub fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    /// Whether it says that the cluster cannot serve now.
    pub fn is_outage(&self) -> bool {
        self.is_outage
    }

    fn with_type(status: StatusCode, content_type: &'static str, content: Content) -> Self {
        let mut answer = Self {
            status,
            headers: HeaderMap::with_capacity(HEADERS),
            content,
            is_outage: false,
        };
        answer
            .headers
            .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        answer
    }
}

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        let body = match self.content {
            Content::Whole(bytes) if bytes.is_empty() => Body::empty(),
            Content::Whole(bytes) => Body::from(Bytes::from_owner(WipedAfterUse(bytes))),
            Content::Parts(parts) => Body::from_stream(parts.map(Ok::<_, Infallible>)),
        };
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        if self.is_outage {
            response.extensions_mut().insert(Outage);
        }
        response
    }
}

/// A body, which lives until its last byte was handed to TLS, or its connection or stream ended.
struct WipedAfterUse(Zeroizing<Vec<u8>>);

impl AsRef<[u8]> for WipedAfterUse {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
