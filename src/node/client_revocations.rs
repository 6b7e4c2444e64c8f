//! Rejects the client certificates that a PKI mount has revoked, directly or through a CA above them.

use conclave_api::AppState;
use conclave_certificates::ChainCheck;
use conclave_identity::{
    Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, CallerAuthError, CertificateCheck,
    ConnectionIdentity, PreconditionGranularity, UNCHECKED,
};
use conclave_server::Tls;
use conclave_service::operations::OperationError;
use futures::{FutureExt, future::BoxFuture};
use rustls_pki_types::CertificateDer;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

/// For how long a certificate counts as being from a CA that no mount has.
const UNRELATED_TTL: Duration = Duration::from_secs(1);
/// How long its request then waits for the CAs of the mounts.
const LOAD_TIMEOUT: Duration = Duration::from_millis(250);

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
        deadline: Instant,
    ) -> BoxFuture<'a, Result<AuthzPreconditions, CallerAuthError>> {
        async move {
            let app = self.app.upgrade().ok_or(AuthzError::Changed)?;
            let is_related = match ChainCheck::was_related(&app, &connection.for_logins[..]) {
                Some((false, age)) if age < UNRELATED_TTL => return Ok(basis),
                relation => relation.is_some_and(|(is_related, _)| is_related),
            };
            let client = PresentedChain {
                app,
                tls: self.tls.clone(),
                chain: connection.for_logins.clone(),
            };
            let deadline = if is_related {
                deadline
            } else {
                Instant::now() + LOAD_TIMEOUT
            };
            let result = timeout_at(deadline, client.is_revoked()).await;
            match result.unwrap_or(Err(OperationError::Overloaded)) {
                Ok(false) => Ok(basis),
                Ok(true) => Err(CallerAuthError::CertificateRevoked),
                // Only the routes with which operators repair a node ignore this precondition.
                Err(error) if !is_related || matches!(error, OperationError::Sealed { .. }) => {
                    Ok(basis.and(Arc::new(client), vec![UNCHECKED]))
                }
                Err(error) => Err(CallerAuthError::Unjudged(error.into())),
            }
        }
        .boxed()
    }
}

/// The certificates of one request.
struct PresentedChain {
    app: Arc<AppState>,
    tls: Arc<Tls>,
    chain: Arc<[CertificateDer<'static>]>,
}

impl Authorizer for PresentedChain {
    fn judge(
        &self,
        _: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        async move {
            self.app
                .cluster
                .read_barrier(deadline)
                .await
                .map_err(OperationError::from)?;
            Ok(AuthzDecision {
                is_allowed: !self.is_revoked().await?,
                by: Vec::new(),
            })
        }
        .boxed()
    }
}

impl PresentedChain {
    async fn is_revoked(&self) -> Result<bool, OperationError> {
        let (chains, chain) = (ChainCheck::new(&self.app).await?, &self.chain[..]);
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
