//! A request's body, as handlers get it: read whole, within the limits, into memory that is wiped.

use super::Edge;
use axum::{
    extract::{FromRequest, Request},
    response::IntoResponse,
};
use conclave_server::{Arrival, BodyError};
use std::{marker::PhantomData, ops::Deref, sync::Arc};
use zeroize::Zeroizing;

/// The last argument of a handler, so that whatever stands before it, the caller above all, is known before anything
/// is read. `Refusal` is how the dialect refuses.
///
/// It is the one way to a body: axum's own extractors, which leave copies and quote what they could not read, find none.
pub struct Body<Refusal> {
    bytes: Zeroizing<Vec<u8>>,
    refusal: PhantomData<fn() -> Refusal>,
}

impl<Refusal: From<BodyError> + IntoResponse> FromRequest<Arc<Edge>> for Body<Refusal> {
    type Rejection = Refusal;

    async fn from_request(request: Request, edge: &Arc<Edge>) -> Result<Self, Refusal> {
        let (bytes, refusal) = (read(edge, Arrival::of(request.extensions())).await?, PhantomData);
        Ok(Self { bytes, refusal })
    }
}

/// Reads a request's body.
pub async fn read(edge: &Edge, arrival: &Arrival) -> Result<Zeroizing<Vec<u8>>, BodyError> {
    let limits = &edge.limits;
    arrival.read_body(limits.body_bytes, limits.body_timeout_ms).await
}

impl<Refusal> Deref for Body<Refusal> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
