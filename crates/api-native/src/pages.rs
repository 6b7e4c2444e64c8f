//! What pages of other origins may do, if these are let in: read streams, and nothing else. They could not read the
//! answer to anything else, but would have it done with the certificate of whoever looks at them.

use super::errors::Failure;
use axum::{
    extract::Request,
    middleware::{Next, from_fn},
    response::Response,
    routing::MethodRouter,
};
use conclave_api::Edge;
use conclave_proto::messages::ErrorCode;
use hyper::header::{ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue, ORIGIN};
use std::sync::Arc;

/// A route that they may not ask.
pub(super) fn may_not(methods: MethodRouter<Arc<Edge>>) -> MethodRouter<Arc<Edge>> {
    methods.layer(from_fn(refused))
}

/// A route whose answers they may read.
pub(super) fn may_read(methods: MethodRouter<Arc<Edge>>) -> MethodRouter<Arc<Edge>> {
    methods.layer(from_fn(readable))
}

async fn refused(request: Request, next: Next) -> Result<Response, Failure> {
    if request.headers().contains_key(ORIGIN) {
        let message = "pages may read streams, and nothing else";
        return Err(Failure::new(ErrorCode::Denied, message));
    }
    Ok(next.run(request).await)
}

/// A browser asks with its user's certificate. The entrance has let the origin in. Nobody stores the answer, so it need
/// not say that it varies.
async fn readable(request: Request, next: Next) -> Response {
    let origin = request.headers().get(ORIGIN).cloned();
    let mut response = next.run(request).await;
    if let Some(origin) = origin {
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    response
}
