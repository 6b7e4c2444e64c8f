//! Rejects the client certificates that a PKI mount has revoked, directly or through a CA above them.

use conclave_api::AppState;
use conclave_certificates::ChainCheck;
use conclave_identity::{AuthzPreconditions, CallerAuthError, CertificateCheck, ConnectionIdentity};
use conclave_server::Tls;
use conclave_service::operations::OperationError;
use futures::{FutureExt, future::BoxFuture};
use std::sync::{Arc, Weak};
use tokio::time::Instant;

pub(super) struct ClientRevocations {
    /// It owns this check.
    pub(super) app: Weak<AppState>,
    pub(super) tls: Arc<Tls>,
}

impl CertificateCheck for ClientRevocations {
    fn check<'a>(
        &'a self,
        connection: &'a ConnectionIdentity,
        basis: AuthzPreconditions,
        _: Instant,
    ) -> BoxFuture<'a, Result<AuthzPreconditions, CallerAuthError>> {
        async move {
            match self.is_revoked(connection).await {
                Ok(false) => Ok(basis),
                Ok(true) => Err(CallerAuthError::CertificateRevoked),
                Err(error) => Err(CallerAuthError::Unjudged(error.into())),
            }
        }
        .boxed()
    }
}

impl ClientRevocations {
    async fn is_revoked(&self, connection: &ConnectionIdentity) -> Result<bool, OperationError> {
        let (app, chain) = (
            self.app.upgrade().ok_or(OperationError::Changing)?,
            &connection.for_logins[..],
        );
        if ChainCheck::is_unrelated(&app, chain) {
            return Ok(false);
        }
        let chains = match ChainCheck::new(&app).await {
            Ok(chains) => chains,
            Err(error @ OperationError::Overloaded) => return Err(error),
            // A sealed or corrupt node knows no revocations, and operators need their certificates to repair it.
            Err(_) => return Ok(false),
        };
        let mut unrevoked = Vec::new();
        for certificate in chain {
            match chains.certificate(certificate)? {
                None => unrevoked.push(certificate.clone()),
                Some(_) if unrevoked.is_empty() => return Ok(true),
                Some(_) => {}
            }
        }
        // Another path to a client CA may avoid the revoked intermediates.
        Ok(unrevoked.len() < chain.len() && !self.tls.accepts_client(&unrevoked))
    }
}
