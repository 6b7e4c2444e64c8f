//! Reads a request's body completely, within the size and time limits, into memory that is zeroized on drop.

use super::AppState;
use axum::{
    extract::{FromRequest, Request},
    response::IntoResponse,
};
use conclave_server::{BodyError, RequestContext};
use std::{marker::PhantomData, ops::Deref, sync::Arc};
use zeroize::Zeroizing;

/// The body extractor. It must be a handler's last argument, so that the caller is authenticated before the
/// body is read. `Refusal` is the API's error type.
///
/// axum's own extractors find an empty body. They would leave copies in memory and quote the input in errors.
pub struct Body<Refusal> {
    bytes: Zeroizing<Vec<u8>>,
    error_type: PhantomData<fn() -> Refusal>,
}

impl<Refusal: From<BodyError> + IntoResponse> FromRequest<Arc<AppState>> for Body<Refusal> {
    type Rejection = Refusal;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, Refusal> {
        let (bytes, error_type) = (
            read(app, RequestContext::of(request.extensions())).await?,
            PhantomData,
        );
        Ok(Self { bytes, error_type })
    }
}

/// Reads a request's body.
pub async fn read(app: &AppState, request_context: &RequestContext) -> Result<Zeroizing<Vec<u8>>, BodyError> {
    let limits = &app.limits;
    request_context
        .read_body(limits.body_bytes, limits.body_timeout_ms)
        .await
}

impl<Refusal> Deref for Body<Refusal> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
