//! CORS for the native API. Pages from allowed origins may read streams and nothing else. A page could not
//! read other responses, but its request would still run with the browser user's client certificate.

use super::errors::NativeError;
use axum::{
    extract::Request,
    middleware::{Next, from_fn},
    response::Response,
    routing::MethodRouter,
};
use conclave_api::AppState;
use conclave_proto::messages::ErrorCode;
use conclave_server::RequestContext;
use hyper::header::{ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue, ORIGIN};
use std::sync::Arc;

/// Rejects cross-origin requests to a route.
pub(super) fn deny_cross_origin(methods: MethodRouter<Arc<AppState>>) -> MethodRouter<Arc<AppState>> {
    methods.layer(from_fn(reject_cross_origin_request))
}

/// Lets allowed origins read a route's responses.
pub(super) fn allow_cross_origin(methods: MethodRouter<Arc<AppState>>) -> MethodRouter<Arc<AppState>> {
    methods.layer(from_fn(add_cors_headers))
}

async fn reject_cross_origin_request(request: Request, next: Next) -> Result<Response, NativeError> {
    if foreign_origin(&request).is_some() {
        let message = "cross-origin requests may only read streams";
        return Err(NativeError::new(ErrorCode::Denied, message));
    }
    Ok(next.run(request).await)
}

/// Adds the CORS headers, with credentials because the browser sends its user's certificate. The server has
/// already checked the origin. The response is never cached, so it needs no `Vary`.
async fn add_cors_headers(request: Request, next: Next) -> Response {
    let origin = foreign_origin(&request).cloned();
    let mut response = next.run(request).await;
    if let Some(origin) = origin {
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    response
}

/// The request's `Origin`, unless that is the console's.
fn foreign_origin(request: &Request) -> Option<&HeaderValue> {
    let origin = request.headers().get(ORIGIN)?;
    (!RequestContext::of(request.extensions()).is_from_console()).then_some(origin)
}
