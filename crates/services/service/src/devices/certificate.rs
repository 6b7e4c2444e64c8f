//! Issues and renews device certificates.
//!
//! A certificate is returned only after it is committed and audited. For an hour, a retry with the same
//! public key gets the same certificate from any node.

use super::{Device, Devices};
use crate::{
    leases::{LeaseContent, LeaseIdentifiers, LeaseSelector, NewLease},
    operations::{Caller, OperationError},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use conclave_catalog::registry::{Draft, DraftStep};
use conclave_cluster::model::{Action, LeaseId};
use conclave_pki::CsrPublicKey;
use conclave_types::name::NamespacePath;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A device certificate and its main fields.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeviceCertificate {
    /// The device ID.
    pub device: String,
    /// The device name.
    pub name: String,
    /// The certificate in PEM format.
    pub certificate_pem: String,
    /// When it expires.
    pub expires_ms: u64,
}

/// The content of the lease that stores an issued certificate for retries.
#[derive(Serialize, Deserialize)]
pub(super) struct CertificateLease {
    certificate_pem: String,
    expires_ms: u64,
}

/// How long a retry gets the same certificate.
const RETRY_WINDOW_MS: u64 = 60 * 60 * 1_000;
/// The number of attempts while the device or the CA changes concurrently.
const MAX_ATTEMPTS: usize = 8;

impl LeaseContent for CertificateLease {
    const KIND: &'static str = "certificate of device";
}

impl CertificateLease {
    /// The lease's possible bearers. There are two, because an expired lease blocks its bearer until it is removed. They need
    /// not be secret: only a caller who proved possession of the private key gets here.
    fn bearers(id: &str, public_key: &CsrPublicKey) -> [Zeroizing<String>; 2] {
        let public_key = BASE64_STANDARD.encode(public_key.der());
        ["", " (2)"].map(|suffix| Zeroizing::new(format!("certificate of {id} for {public_key}{suffix}")))
    }
}

impl Devices {
    /// Issues a new certificate to a device that authenticated with its current one.
    ///
    /// # Errors
    /// `NotFound`: the device no longer exists.
    pub async fn renew(
        &self,
        caller: &Caller,
        public_key: &CsrPublicKey,
        deadline: Instant,
    ) -> Result<DeviceCertificate, OperationError> {
        let id = caller.principal.name();
        self.get_or_issue_certificate(caller, id, public_key, deadline)
            .await
    }

    /// Returns the certificate issued for this device and public key in the last hour, or issues a new one.
    pub(super) async fn get_or_issue_certificate(
        &self,
        caller: &Caller,
        id: &str,
        public_key: &CsrPublicKey,
        deadline: Instant,
    ) -> Result<DeviceCertificate, OperationError> {
        let (caller, subject) = (&Self::on_behalf_of(caller), format!("device {id}"));
        for _ in 0..MAX_ATTEMPTS {
            let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
            if let Some(certificate) = self.recent_certificate(id, public_key, now_ms, deadline).await? {
                return Ok(certificate);
            }
            let change = |draft: &mut Draft<'_>| {
                let device = draft.get::<Device>(&NamespacePath::root(), id)?;
                let device = device.ok_or(OperationError::NotFound)?;
                if !device.is_authorized() {
                    return Err(OperationError::Denied);
                }
                self.issue(draft, id, &device, public_key, now_ms)
            };
            let issuance = self.operations.change_records(caller, &subject, change, deadline);
            match issuance.await {
                // The same device sent a concurrent request to another node.
                Err(OperationError::Changing) => {}
                result => return result,
            }
        }
        Err(OperationError::Overloaded)
    }

    /// Signs a certificate in the command that creates or updates the device, and stores it for retries.
    pub(super) fn issue(
        &self,
        draft: &mut Draft<'_>,
        id: &str,
        device: &Device,
        public_key: &CsrPublicKey,
        now_ms: u64,
    ) -> Result<DeviceCertificate, OperationError> {
        let bearers = CertificateLease::bearers(id, public_key);
        let bearer = self.unused_bearer(&bearers, &[])?.clone();
        let certificate = self.ca.sign(draft, public_key, id, now_ms)?;
        let event = match device.expires_ms {
            None => "got its first certificate",
            Some(_) => "got its next certificate",
        };
        let subject = device.audit_text(id, event);
        let device = Device {
            expires_ms: Some(certificate.expires_ms),
            ..device.clone()
        };
        draft.put(&NamespacePath::root(), id, &device)?;
        let new_lease = NewLease {
            // The stored certificate is removed with the device.
            parent: Some(device.lease),
            lifetime_ms: Some(RETRY_WINDOW_MS),
            last_ms: Some(RETRY_WINDOW_MS),
            uses: None,
            content: CertificateLease {
                certificate_pem: certificate.certificate_pem.clone(),
                expires_ms: certificate.expires_ms,
            },
        };
        let names = LeaseIdentifiers {
            bearer,
            ..LeaseIdentifiers::random("")
        };
        let (_, grant_step) = self.plan_grant(&names, &new_lease, subject)?;
        draft.add_step(grant_step);
        Ok(DeviceCertificate {
            device: id.to_owned(),
            name: device.name,
            certificate_pem: certificate.certificate_pem,
            expires_ms: certificate.expires_ms,
        })
    }

    /// The certificate issued for this public key in the last hour, in this node's applied state.
    pub(super) async fn recent_certificate(
        &self,
        id: &str,
        public_key: &CsrPublicKey,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Option<DeviceCertificate>, OperationError> {
        let (root, mut lease) = (NamespacePath::root(), None);
        for bearer in CertificateLease::bearers(id, public_key) {
            let selector = LeaseSelector::Bearer(bearer.as_bytes());
            lease = self
                .leases
                .find::<CertificateLease>(&root, selector, now_ms, deadline)
                .await?;
            if lease.is_some() {
                break;
            }
        }
        let Some(lease) = lease else {
            return Ok(None);
        };
        if !self
            .is_certificate_valid(lease.content.expires_ms, now_ms, deadline)
            .await?
        {
            return Ok(None);
        }
        let lookup = self
            .operations
            .registry()
            .lookup::<Device>(&root, id, deadline)
            .await?;
        Ok(lookup.record.map(|device| DeviceCertificate {
            device: id.to_owned(),
            name: device.name.clone(),
            certificate_pem: lease.content.certificate_pem.clone(),
            expires_ms: lease.content.expires_ms,
        }))
    }

    /// Builds a step that grants a lease.
    pub(super) fn plan_grant<T: LeaseContent>(
        &self,
        names: &LeaseIdentifiers,
        new: &NewLease<T>,
        subject: String,
    ) -> Result<(LeaseId, DraftStep), OperationError> {
        let keyring = self.sealer.keyring()?;
        let (lease, operation) = self.leases.granting(&keyring, &NamespacePath::root(), names, new);
        let grant_step = DraftStep {
            action: Action::Grant,
            what: subject,
            operation,
            preconditions: Vec::new(),
        };
        Ok((lease, grant_step))
    }
}
