//! Machines that joined, by the certificates that the cluster gave them.
//!
//! A handshake tells of such a certificate only that whoever shows it has its key. Whether the cluster signed it, and what
//! the machine may do, lies in the cluster and is judged with each request: so what was answered of a deletion holds on
//! connections that are open, and a node that is sealed or cut off says so.

use super::{Basis, Identity, Unjudged};
use conclave_cluster::command::Precondition;
use conclave_pki::DeviceName;
use futures::future::BoxFuture;
use rustls_pki_types::CertificateDer;
use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::time::Instant;

/// A certificate that names a machine, as it was shown.
pub struct ShownDevice {
    /// Whom it names.
    pub name: DeviceName,
    /// All of it.
    pub certificate: CertificateDer<'static>,
    vouched: Mutex<Vouched>,
}

/// What is known of a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Vouched {
    /// Nobody has looked yet.
    #[default]
    Unknown,
    /// While this holds it is as good as when it was looked at.
    While(Precondition),
    /// The cluster signed none such, and will not say otherwise later.
    Never,
}

/// Knows the machines that joined.
pub trait KnowsDevices: Send + Sync {
    /// Who a machine is, with its rights and by what it was judged. `None`: the cluster did not sign the certificate, or the
    /// machine was deleted, or waits for its approval. That is said only by all that was committed before this was asked. Each
    /// source, by the address that it calls `from`, has a share of those who wait for that.
    fn recognise(
        &self,
        shown: Arc<ShownDevice>,
        from: IpAddr,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<Recognised>, Unjudged>>;
}

/// A caller who was recognised.
#[derive(Clone)]
pub struct Recognised {
    pub identity: Identity,
    /// By what else than the configuration: nothing where that says all.
    pub basis: Basis,
}

impl ShownDevice {
    pub(super) fn new(name: DeviceName, certificate: &[u8]) -> Self {
        Self {
            name,
            certificate: certificate.to_vec().into(),
            vouched: Mutex::default(),
        }
    }

    /// Whether the cluster was seen to vouch for it, when the authorities were the same.
    pub fn is_vouched(&self, unchanged: Precondition) -> bool {
        *self.vouched() == Vouched::While(unchanged)
    }

    /// Whether it ever was.
    pub fn was_vouched(&self) -> bool {
        matches!(*self.vouched(), Vouched::While(_))
    }

    /// The cluster vouches for it, as long as this holds.
    pub fn note_vouched(&self, unchanged: Precondition) {
        *self.vouched() = Vouched::While(unchanged);
    }

    /// Whether the cluster is known not to have signed it.
    pub fn is_strange(&self) -> bool {
        *self.vouched() == Vouched::Never
    }

    /// The cluster did not sign it.
    pub fn note_strange(&self) {
        *self.vouched() = Vouched::Never;
    }

    fn vouched(&self) -> MutexGuard<'_, Vouched> {
        self.vouched.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl From<Identity> for Recognised {
    fn from(identity: Identity) -> Self {
        Self {
            identity,
            basis: Basis::default(),
        }
    }
}
