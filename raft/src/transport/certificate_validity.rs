//! Closes a connection when the certificates that authenticated it stop being valid.
//!
//! A connection is *withdrawn* when either certificate expires, the peer's is revoked, or this node reloads
//! its certificates. After a reload, every peer thus authenticates again under the current CA. A withdrawn
//! connection closes between two frames, and callers retry their unanswered requests.

use super::certificates::CertificateUseGuard;
use crate::runtime::Runtime;
use openraft::AsyncRuntime;
use std::{
    io,
    time::{Duration, SystemTime},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

/// The interval for checking the wall clock, which can jump.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Tracks whether a connection's certificates are still valid.
pub struct CertificateValidity {
    withdrawn: CancellationToken,
    _watch_tasks: Vec<AbortOnDropHandle<()>>,
    _certificate: Option<CertificateUseGuard>,
}

impl CertificateValidity {
    /// Never withdrawn, for a connection that was opened without certificates.
    pub fn always() -> Self {
        Self {
            withdrawn: CancellationToken::new(),
            _watch_tasks: Vec::new(),
            _certificate: None,
        }
    }

    /// Valid until `reload_token` is canceled or the certificates expire.
    pub fn begin(reload_token: &CancellationToken, expires: SystemTime) -> Self {
        let withdrawn = reload_token.child_token();
        let expiry_token = withdrawn.clone();
        if expires <= SystemTime::now() {
            expiry_token.cancel();
        }
        let watch_task = Runtime::spawn(async move {
            while let Ok(time_left) = expires.duration_since(SystemTime::now())
                && !time_left.is_zero()
            {
                tokio::time::sleep(time_left.min(CLOCK_CHECK_INTERVAL)).await;
            }
            expiry_token.cancel();
        });
        Self {
            withdrawn,
            _watch_tasks: vec![AbortOnDropHandle::new(watch_task)],
            _certificate: None,
        }
    }

    /// Also withdraws the connection when the peer's certificate is revoked. The certificate counts as in use
    /// until then.
    pub fn unless_revoked(mut self, certificate: CertificateUseGuard) -> Self {
        let (revocation, withdrawn) = (certificate.revoked(), self.withdrawn.clone());
        let watch_task = Runtime::spawn(async move {
            revocation.await;
            withdrawn.cancel();
        });
        self._watch_tasks.push(AbortOnDropHandle::new(watch_task));
        self._certificate = Some(certificate);
        self
    }

    /// Whether the connection must no longer be used.
    pub fn is_withdrawn(&self) -> bool {
        self.withdrawn.is_cancelled()
    }

    /// Waits until the connection is withdrawn, and returns the error to report.
    pub async fn withdrawn(&self) -> io::Error {
        self.withdrawn.cancelled().await;
        io::Error::new(
            io::ErrorKind::ConnectionAborted,
            "the connection's certificates were reloaded or revoked, or have expired",
        )
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::CertificateValidity as InForce;

#[cfg(test)]
mod tests {
    use super::{
        super::certificates::{CertificatePresenter, Certificates, Fingerprint},
        *,
    };
    use std::sync::Arc;

    #[tokio::test]
    async fn revocation_withdraws_the_certificates_connections() {
        let certificates = Arc::new(Certificates::default());
        let until = SystemTime::now() + Duration::from_secs(3600);
        let connection = |der: &[u8]| {
            let by = CertificatePresenter::Node("127.0.0.1:1".into());
            let use_guard = certificates.in_use(Fingerprint::of(der), "conclave://a/b".into(), by, until);
            CertificateValidity::begin(&CancellationToken::new(), until).unless_revoked(use_guard)
        };
        let (stolen, other) = (connection(b"stolen"), connection(b"other"));
        certificates.revoke([Fingerprint::of(b"stolen").start()]);
        stolen.withdrawn().await;
        assert!(!other.is_withdrawn());
        connection(b"stolen").withdrawn().await;
    }

    #[tokio::test]
    async fn reload_or_expiry_withdraws_a_connection() {
        let replaced = CancellationToken::new();
        let hour = Duration::from_secs(3600);
        let lasting = CertificateValidity::begin(&replaced, SystemTime::now() + hour);
        let ending = CertificateValidity::begin(&replaced, SystemTime::now() + Duration::from_millis(20));
        let over = CertificateValidity::begin(&replaced, SystemTime::now() - hour);
        assert!(over.is_withdrawn());
        assert_eq!(ending.withdrawn().await.kind(), io::ErrorKind::ConnectionAborted);
        assert!(!lasting.is_withdrawn());
        replaced.cancel();
        lasting.withdrawn().await;
        assert!(CertificateValidity::begin(&replaced, SystemTime::now() + hour).is_withdrawn());
    }
}
