//! Who takes part in what shares are gathered for. Whoever has a right share needs no token to enter it, nor to see how far
//! it is. What is begun and ended is so for all others too: that wants a token whose policies allow it, for else strangers
//! could keep operators from it.

use axum::extract::FromRequestParts;
use conclave_api::Edge;
use conclave_service::operations::Caller;
use conclave_vault::{
    call::PublicCall,
    errors::Refusal,
    routes::{Callers, Terms},
};
use conclave_vault_policy::Operation;
use hyper::http::request::Parts;
use std::sync::Arc;

/// The terms of a path at which something is begun and given up. Anybody sees how far it is.
pub(super) const BEGUN: Terms = for_share_holders(&[Operation::Read, Operation::Help]);
/// Those of one that takes shares.
pub(super) const TAKES_SHARES: Terms =
    for_share_holders(&[Operation::Read, Operation::Update, Operation::Help]);

const fn for_share_holders(theirs: &'static [Operation]) -> Terms {
    Terms {
        callers: Callers::ShareHolders(theirs),
        ignores_field_case: true,
        ..Terms::UNRECORDED
    }
}

/// Whoever asks.
pub(super) struct ShareHolder {
    pub(super) edge: Arc<Edge>,
    pub(super) caller: Caller,
}

impl FromRequestParts<Arc<Edge>> for ShareHolder {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, edge: &Arc<Edge>) -> Result<Self, Refusal> {
        let Ok(call) = PublicCall::from_request_parts(parts, edge).await;
        Ok(Self {
            edge: call.edge,
            caller: call.caller,
        })
    }
}
