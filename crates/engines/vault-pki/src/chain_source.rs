//! Gives a mount's issuers to the check of chains.

use crate::{TYPE, authority::Authority};
use conclave_api::AppState;
use conclave_certificates::{CaCertificate, MountIssuers};
use conclave_service::{
    mounts::{Engine, LocatedMount},
    operations::OperationError,
};
use futures::{FutureExt, future::BoxFuture};

/// A mount's issuers in this node's applied state. `None` if it is not a PKI mount.
pub fn mount_issuers<'a>(
    app: &'a AppState,
    mount: &'a LocatedMount,
) -> BoxFuture<'a, Result<Option<MountIssuers>, OperationError>> {
    async move {
        if mount.mount.engine != Engine::Registered(&TYPE) {
            return Ok(None);
        }
        let authority = Authority::local(app, mount).await?;
        let issuers = authority.issuers().map(|issuer| CaCertificate {
            id: issuer.id.clone(),
            certificate: issuer.certificate.clone(),
            list: issuer.list_name(),
            has_key: issuer.key().is_some(),
            created_ms: issuer.created_ms,
            revoked_ms: issuer.revoked_ms,
        });
        Ok(Some(MountIssuers {
            issuers: issuers.collect(),
            unchanged: authority.unchanged,
        }))
    }
    .boxed()
}
