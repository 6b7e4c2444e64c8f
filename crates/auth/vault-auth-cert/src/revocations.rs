//! The revocations that a login is checked against: the auth mount's CRLs, and those of all PKI mounts.

use super::{crls::Crls, role::CertificateRejection};
use conclave_api::AppState;
use conclave_certificates::ChainCheck;
use conclave_service::operations::OperationError;
use rustls_pki_types::CertificateDer;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct KnownRevocations {
    crls: Arc<Crls>,
    chains: ChainCheck,
}

impl KnownRevocations {
    /// Call it after a read barrier.
    pub(super) async fn new(app: &AppState, crls: Arc<Crls>) -> Result<Self, OperationError> {
        Ok(Self {
            crls,
            chains: ChainCheck::new(app).await?,
        })
    }

    /// The certificates that are not revoked, and have no revoked CA above them.
    pub(super) fn unrevoked(
        &self,
        certificates: &[CertificateDer<'static>],
    ) -> Result<Vec<CertificateDer<'static>>, CertificateRejection> {
        let mut unrevoked = Vec::new();
        for certificate in certificates {
            let revocation = self.chains.certificate(certificate).map_err(|_| {
                CertificateRejection::Certificate("a revocation in its chain cannot be read".to_owned())
            })?;
            if revocation.is_none() && !self.crls.is_revoked(certificate) {
                unrevoked.push(certificate.clone());
            }
        }
        Ok(unrevoked)
    }
}
