//! Authentication of devices by the certificates that the cluster issued to them.
//!
//! The handshake proves only that the client has the certificate's key. Whether the cluster signed it, and
//! what the device may do, is stored in the cluster and checked on every request. So an acknowledged deletion
//! also affects open connections, and a sealed or partitioned node can return a proper error.

use super::{AuthzError, AuthzPreconditions, Identity, tailscale};
use conclave_cluster::command::Precondition;
use conclave_pki::DeviceName;
use conclave_proto::identity::AuditIdentity;
use futures::future::BoxFuture;
use rustls_pki_types::CertificateDer;
use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::time::Instant;

/// A device certificate that a client presented.
pub struct PresentedDeviceCertificate {
    /// The device that it names.
    pub name: DeviceName,
    /// The certificate in DER.
    pub certificate: CertificateDer<'static>,
    verification: Mutex<Verification>,
}

/// The cached result of verifying a certificate against the device CA.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Verification {
    /// Not verified yet.
    #[default]
    Unknown,
    /// Verified. The result stays valid while this precondition on the CA holds.
    While(Precondition),
    /// The cluster did not sign it. This result is final.
    Never,
}

/// The registry of enrolled devices.
pub trait DeviceRegistry: Send + Sync {
    /// Authenticates a device, and returns its grants and the preconditions of that result.
    ///
    /// Returns `None`, but only after a read barrier, if the cluster did not sign the certificate or the
    /// device is deleted or not approved. The number of requests that wait for that barrier is limited per
    /// source address `from`.
    fn recognise(
        &self,
        certificate: Arc<PresentedDeviceCertificate>,
        from: IpAddr,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<AuthenticatedCaller>, AuthzError>>;
}

/// An authenticated caller.
#[derive(Clone)]
pub struct AuthenticatedCaller {
    pub identity: Identity,
    /// The preconditions of the authentication. Empty if it depends only on the configuration.
    pub basis: AuthzPreconditions,
    /// The name and tags of a device or tailnet node, for the audit log.
    pub audit_identity: Option<Arc<AuditIdentity>>,
}

impl PresentedDeviceCertificate {
    pub(super) fn new(name: DeviceName, certificate: &[u8]) -> Self {
        Self {
            name,
            certificate: certificate.to_vec().into(),
            verification: Mutex::default(),
        }
    }

    /// Whether the certificate was verified against this revision of the device CA.
    pub fn is_vouched(&self, ca_precondition: Precondition) -> bool {
        *self.lock_verification() == Verification::While(ca_precondition)
    }

    /// Whether the certificate was ever verified.
    pub fn was_vouched(&self) -> bool {
        matches!(*self.lock_verification(), Verification::While(_))
    }

    /// Caches a successful verification, which is valid while `ca_precondition` holds.
    pub fn note_vouched(&self, ca_precondition: Precondition) {
        *self.lock_verification() = Verification::While(ca_precondition);
    }

    /// Whether the cluster is known not to have signed the certificate.
    pub fn is_untrusted(&self) -> bool {
        *self.lock_verification() == Verification::Never
    }

    /// Caches that the cluster did not sign the certificate.
    pub fn mark_untrusted(&self) {
        *self.lock_verification() = Verification::Never;
    }

    fn lock_verification(&self) -> MutexGuard<'_, Verification> {
        self.verification.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_untrusted`")]
    pub fn is_strange(&self) -> bool {
        self.is_untrusted()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `mark_untrusted`")]
    pub fn note_strange(&self) {
        self.mark_untrusted()
    }
}

impl From<Identity> for AuthenticatedCaller {
    fn from(identity: Identity) -> Self {
        Self {
            audit_identity: tailscale::audit_identity(&identity),
            identity,
            basis: AuthzPreconditions::default(),
        }
    }
}
