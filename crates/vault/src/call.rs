//! What most handlers begin with: a request that may be answered.

use super::{address::Address, errors::Refusal, holder::Holder, judge::Bearer};
use axum::extract::FromRequestParts;
use conclave_api::Edge;
use conclave_catalog::registry::Draft;
use conclave_server::Arrival;
use conclave_service::operations::{Caller, OperationError};
use conclave_types::name::NamespacePath;
use hyper::http::request::Parts;
use std::sync::Arc;
use tokio::time::Instant;

/// Who asks, where, and with what.
pub struct Call {
    pub edge: Arc<Edge>,
    pub caller: Caller,
    pub address: Address,
    pub bearer: Bearer,
    /// The connection, and when the request arrived.
    pub(crate) arrival: Arc<Arrival>,
    query: Option<String>,
}

impl FromRequestParts<Arc<Edge>> for Call {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, edge: &Arc<Edge>) -> Result<Self, Refusal> {
        let Ok(Holder(caller)) = Holder::from_request_parts(parts, edge).await;
        let Ok(address) = Address::from_request_parts(parts, edge).await;
        let Ok(bearer) = <Bearer as FromRequestParts<_>>::from_request_parts(parts, edge).await;
        Ok(Self {
            caller,
            address,
            bearer,
            arrival: Arrival::of(&parts.extensions).clone(),
            query: parts.uri.query().map(str::to_owned),
            edge: edge.clone(),
        })
    }
}

impl Call {
    /// Where all of the namespace is stored.
    pub fn home(&self) -> &NamespacePath {
        self.address.home()
    }

    pub fn query(&self) -> Option<&str> {
        self.query.as_deref()
    }

    /// Until when what is begun now has to be done.
    pub fn deadline(&self) -> Instant {
        self.edge.deadline()
    }

    /// Records that somebody looks at something, and brings this node up to date.
    pub async fn look(&self, what: &str) -> Result<(), OperationError> {
        let operations = &self.edge.operations;
        operations
            .look_at_records(&self.caller, what, self.deadline())
            .await
    }

    /// Changes what is kept, all of it or nothing.
    pub async fn change<T: Send>(
        &self,
        what: &str,
        change: impl Fn(&mut Draft<'_>) -> Result<T, OperationError> + Send + Sync,
    ) -> Result<T, OperationError> {
        let operations = &self.edge.operations;
        operations
            .change_records(&self.caller, what, change, self.deadline())
            .await
    }
}
