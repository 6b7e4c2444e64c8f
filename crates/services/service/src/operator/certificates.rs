//! Lists revoked and recently presented certificates, and revokes certificates.

use super::{Operator, OperatorError};
use crate::operations::{AuditMode, Caller, OperationError};
use conclave_identity::{RevokeError, RevokedCertificate};
use conclave_process::telemetry::in_current_span;
use conclave_raft::transport::certificates::{CertificatePresenter, Fingerprint, SeenCertificate};
use rustls_pki_types::CertificateDer;
use std::collections::BTreeMap;

/// The log target. Operators' log filters depend on it.
const LOG_TARGET: &str = "conclave::api::conclave::certificates";

/// The certificates that this node knows.
pub struct KnownCertificates {
    pub revoked: Vec<RevokedCertificate>,
    pub shown: BTreeMap<Fingerprint, SeenCertificate>,
}

/// A request to revoke a certificate.
pub struct RevocationRequest<'a> {
    pub fingerprint: Fingerprint,
    /// Its subject, if known.
    pub name: Option<String>,
    /// The certificate and its issuers, if the caller sent them.
    pub chain: Vec<CertificateDer<'static>>,
    /// The caller's own certificate.
    pub own: Option<&'a Fingerprint>,
    /// Revoke it even if a node or the caller is using it.
    pub although_in_use: bool,
}

impl Operator {
    /// Lists the revoked certificates and those presented to this node.
    pub async fn certificates(&self, caller: &Caller) -> Result<KnownCertificates, OperationError> {
        self.audit_operation(caller, "certificates list", AuditMode::WhenPossible)
            .await?;
        let revocations = self.revocations.clone();
        let task_result = tokio::task::spawn_blocking(in_current_span(move || revocations.all())).await;
        let revocations =
            task_result.map_err(|_| OperationError::Damaged("the query was interrupted".to_owned()))?;
        Ok(KnownCertificates {
            revoked: revocations?,
            shown: self.revocations.certificates().all_shown(),
        })
    }

    /// Revokes a certificate. Returns its subject, and whether it was already revoked.
    pub async fn revoke(
        &self,
        caller: &Caller,
        request: RevocationRequest<'_>,
    ) -> Result<(Option<String>, bool), OperatorError> {
        let RevocationRequest {
            fingerprint,
            name,
            chain,
            own,
            although_in_use,
        } = request;
        let certificates = self.revocations.certificates();
        let seen_certificate = certificates.find_shown(&fingerprint);
        let is_own = own == Some(&fingerprint);
        let in_use = in_use_reason(is_own, seen_certificate.as_ref());
        let obstacle = in_use.filter(|_| !although_in_use && !certificates.is_revoked(&fingerprint));
        let name = name.or_else(|| seen_certificate.map(|certificate| certificate.name));
        let name_suffix = name
            .as_ref()
            .map_or_else(String::new, |name| format!(" of {name}"));
        let description = format!("certificate revoke {fingerprint}{name_suffix}");
        if let Some(reason) = obstacle {
            // Even the fact that it is in use requires `operate`.
            self.audit_operation(caller, &format!("{description}, held back"), AuditMode::Required)
                .await?;
            return Err(OperatorError::Conflict(format!(
                "{reason}. Nothing was done; repeat it with --yes to revoke it anyway"
            )));
        }
        self.audit_operation(caller, &description, AuditMode::Required)
            .await?;
        let revocation = self.revocations.revoke(fingerprint, &chain, self.deadline());
        let newly = revocation.await.map_err(|error| match error {
            RevokeError::Propose(error) => OperationError::from(error).into(),
            RevokeError::Refused(rejection) => OperationError::from(rejection).into(),
            RevokeError::TooMany | RevokeError::TooManyStrange => OperatorError::Conflict(error.to_string()),
        })?;
        // The list follows the state after a short delay, which the caller's next request must not overtake. A
        // certificate that is in use needs that delay, to carry this response or the commit.
        if in_use.is_none() {
            certificates.revoke([fingerprint.start()]);
        }
        tracing::warn!(target: LOG_TARGET, %fingerprint, "revoked a certificate");
        Ok((name, !newly))
    }
}

/// The reason to hold back a revocation, if the certificate is in use.
fn in_use_reason(is_own: bool, certificate: Option<&SeenCertificate>) -> Option<&'static str> {
    if is_own {
        return Some("this is the certificate that you call with: revoking it locks you out");
    }
    let is_nodes = certificate.is_some_and(|certificate| {
        certificate.open > 0 && !matches!(certificate.by, CertificatePresenter::Client(_))
    });
    is_nodes.then_some(
        "a node uses this certificate now: give it a new one first, or it will lose its connections to the \
         other nodes",
    )
}
