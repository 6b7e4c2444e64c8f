//! The certificates that a request's client presented in the TLS handshake.

use axum::extract::FromRequestParts;
use conclave_api::AppState;
use conclave_identity::{CHAIN_MAX, ConnectionIdentity};
use conclave_raft::transport::certificates::Fingerprint;
use conclave_server::RequestContext;
use conclave_service::operations::OperationError;
use conclave_vault::errors::{VaultError, invalid};
use hyper::http::request::Parts;
use rustls_pki_types::CertificateDer;
use std::{convert::Infallible, sync::Arc};
use tokio::time::Instant;

const NO_CERTIFICATE: &str = "\
    no client certificate found: the client presented none. A client that selects its certificate by the \
    CAs that the server lists, such as Java or a browser, needs `tls.api_asks_for_any_certificate` on \
    the node";
const BEHIND_PROXY: &str = "\
    no client certificate found: a proxy terminates TLS (`proxy.addresses`), so no certificate counts. \
    Connect to a node, or through a load balancer that passes TLS through";

/// Extracts the certificate chain of a request's connection.
pub(super) struct ClientChain(pub(super) Arc<ConnectionIdentity>);

impl<S: Sync> FromRequestParts<S> for ClientChain {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(RequestContext::of(&parts.extensions).connection.clone()))
    }
}

impl ClientChain {
    /// The chain, starting with the client's own certificate. Empty if it presented none that can be used to
    /// log in.
    pub(super) fn chain(&self) -> &Arc<[CertificateDer<'static>]> {
        &self.0.for_logins
    }

    /// The client's own certificate.
    pub(super) fn leaf(&self) -> Result<&CertificateDer<'static>, VaultError> {
        if self.0.is_behind_terminating_proxy() {
            return Err(invalid(BEHIND_PROXY));
        }
        if self.chain().len() > CHAIN_MAX {
            let reason = format!("the client presented more than {CHAIN_MAX} certificates");
            return Err(invalid(reason));
        }
        self.chain().first().ok_or_else(|| invalid(NO_CERTIFICATE))
    }

    /// Whether the cluster has revoked the client's certificate or locked out its owner, possibly after the handshake.
    pub(super) async fn is_revoked(&self, app: &AppState, deadline: Instant) -> Result<bool, OperationError> {
        if !app.revocations.are_known(deadline).await {
            return Err(OperationError::NoMajority);
        }
        if app.identifier.is_locked_out(&self.0, deadline).await {
            return Ok(true);
        }
        let revocations = app.revocations.certificates();
        Ok(self
            .chain()
            .first()
            .is_some_and(|leaf| revocations.is_revoked(&Fingerprint::of(leaf))))
    }
}
