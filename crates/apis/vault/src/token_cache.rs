//! What a node derives from a token once, instead of for each request.
//!
//! The cache never decides whether a token is valid. Each request looks up the lease in the state first, and
//! its commands have a precondition on the lease (rule 16).

use crate::policies::AclCache;
use conclave_api::AppState;
use conclave_proto::identity::AuditIdentity;
use conclave_service::leases::{Lease, Token};
use conclave_types::grants::{Grants, Principal, PrincipalKind};
use std::sync::Arc;

/// The values that all requests with one token share. They are stored with its decrypted lease.
pub(crate) struct CachedToken {
    pub(crate) principal: Principal,
    /// The principal whose request limits apply.
    pub(crate) account: Principal,
    pub(crate) audit_identity: Arc<AuditIdentity>,
    /// All grants, because the token's policies authorize each request.
    pub(crate) grants: Arc<Grants>,
    pub(crate) acl: AclCache,
}

impl CachedToken {
    /// Finds or derives the values of a token.
    pub(crate) fn of(app: &AppState, token: &Lease<Token>) -> Arc<Self> {
        app.leases.derived(token, || Self {
            principal: token_principal(token.holder()),
            account: token_principal(token.account()),
            audit_identity: token.audit_identity(),
            grants: Arc::new(Grants::all()),
            acl: AclCache::default(),
        })
    }
}

fn token_principal(name: String) -> Principal {
    let principal = Principal::new(PrincipalKind::Token, name);
    principal.expect("token names are valid principal names")
}
