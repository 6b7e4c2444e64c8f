//! Keeps `audit` required until a change of a device is committed (rule 12). A change of records itself checks only `operate`.

use conclave_identity::{Authorizer, AuthzDecision, AuthzError, PreconditionGranularity};
use conclave_service::operations::Caller;
use conclave_types::grants::Action as Right;
use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use std::sync::Arc;
use tokio::time::Instant;

/// Allows a request while its caller has `audit`. It runs after the caller's own authorizer, which updates the grants.
struct AuditRequirement(Caller);

/// The same caller, who also needs `audit` whenever the request is authorized again.
pub(crate) fn requiring_audit(caller: &Caller) -> Caller {
    let mut restricted_caller = caller.clone();
    if !caller.basis.is_empty() {
        let requirement = Arc::new(AuditRequirement(caller.clone()));
        restricted_caller.basis = caller.basis.clone().and(requirement, Vec::new());
    }
    restricted_caller
}

impl Authorizer for AuditRequirement {
    fn judge(
        &self,
        _: PreconditionGranularity,
        _: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        let is_allowed = self.0.current_grants().allows_cluster(Right::Audit);
        ready(Ok(AuthzDecision {
            is_allowed,
            by: Vec::new(),
        }))
        .boxed()
    }
}
