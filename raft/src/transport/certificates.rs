//! Tracks the certificates that clients and peers present to a node, and which of them the cluster has
//! revoked.
//!
//! A revoked certificate is rejected although its CA signed it. The layer above reads revocations from the
//! state and reports them here. Every handshake checks them, and every open connection watches for its own. A
//! revocation is permanent.

pub use conclave_files::fingerprint::{Fingerprint, FingerprintPrefix, ParseFingerprintError};

use conclave_files::chain_expiry::ChainExpiry;
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};
use tokio::sync::watch;

/// The SHA-256 hash of a public key (a DER-encoded `SubjectPublicKeyInfo`).
pub type KeyHash = [u8; 32];

/// The revoked certificates, the recently presented ones, and the nodes' public keys.
#[derive(Default)]
pub struct Certificates {
    revocations: watch::Sender<BTreeSet<FingerprintPrefix>>,
    seen_certificates: Mutex<BTreeMap<Fingerprint, SeenCertificate>>,
    /// Hashes of the nodes' public keys. No certificate for one of these may be issued to anyone else.
    node_keys: watch::Sender<BTreeSet<KeyHash>>,
    pub(super) own_expiry: watch::Sender<Option<ChainExpiry>>,
}

/// A certificate that was presented to this node, or that it presents itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SeenCertificate {
    /// The subject: a node's URI, or a client's principal.
    pub name: String,
    /// Who presented it last.
    pub by: CertificatePresenter,
    /// When it or a CA above it expires.
    pub expires: SystemTime,
    /// When it was last presented.
    pub last_shown: SystemTime,
    /// The number of open connections that use it.
    pub open: usize,
}

/// Who presented a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CertificatePresenter {
    /// A client, from this address.
    Client(String),
    /// Another node, from this address.
    Node(String),
    /// This node, to its peers.
    Itself,
}

/// A guard that counts as one use of a certificate until it is dropped.
pub struct CertificateUseGuard {
    certificates: Arc<Certificates>,
    fingerprint: Fingerprint,
}

/// The number of presented certificates that are remembered. The least recently presented one that is not in
/// use is evicted first.
const SEEN_MAX: usize = 4096;
/// The number of node keys that are remembered. Only new certificates add any; the set is cleared when it is
/// full.
const NODE_KEYS_MAX: usize = 256;

impl Certificates {
    /// Rejects these certificates from now on.
    pub fn revoke(&self, prefixes: impl IntoIterator<Item = FingerprintPrefix>) {
        self.revocations.send_if_modified(|revocations| {
            let before = revocations.len();
            revocations.extend(prefixes);
            revocations.len() > before
        });
    }

    /// Whether a certificate is revoked.
    pub fn is_revoked(&self, fingerprint: &Fingerprint) -> bool {
        self.revocations.borrow().contains(&fingerprint.start())
    }

    /// When the certificate that this node presents to its peers, or a CA above it, expires.
    pub fn own_expiry(&self) -> Option<ChainExpiry> {
        self.own_expiry.borrow().clone()
    }

    /// How many are revoked.
    pub fn revoked_count(&self) -> usize {
        self.revocations.borrow().len()
    }

    /// Records that a certificate was presented and is in use.
    pub fn in_use(
        self: &Arc<Self>,
        fingerprint: Fingerprint,
        name: String,
        presenter: CertificatePresenter,
        expires: SystemTime,
    ) -> CertificateUseGuard {
        let mut certificates = self.lock_seen();
        let open = certificates.get(&fingerprint).map_or(0, |before| before.open);
        let now = SeenCertificate {
            name,
            by: presenter,
            expires,
            last_shown: SystemTime::now(),
            open: open + 1,
        };
        certificates.insert(fingerprint, now);
        if certificates.len() > SEEN_MAX {
            let idle_certificates = certificates
                .iter()
                .filter(|(_, certificate)| certificate.open == 0);
            let oldest = idle_certificates.min_by_key(|(_, certificate)| certificate.last_shown);
            if let Some(oldest) = oldest.map(|(fingerprint, _)| *fingerprint) {
                certificates.remove(&oldest);
            }
        }
        CertificateUseGuard {
            certificates: self.clone(),
            fingerprint,
        }
    }

    /// The certificates that were presented since the node started.
    pub fn all_shown(&self) -> BTreeMap<Fingerprint, SeenCertificate> {
        self.lock_seen().clone()
    }

    /// Looks up a presented certificate.
    pub fn find_shown(&self, fingerprint: &Fingerprint) -> Option<SeenCertificate> {
        self.lock_seen().get(fingerprint).cloned()
    }

    /// Records the public key (a DER-encoded `SubjectPublicKeyInfo`) of this or another node.
    pub fn note_node_key(&self, public_key: &[u8]) {
        let hash = key_hash(public_key);
        self.node_keys.send_if_modified(|node_keys| {
            let is_new = !node_keys.contains(&hash);
            if is_new && node_keys.len() >= NODE_KEYS_MAX {
                node_keys.clear();
            }
            node_keys.insert(hash);
            is_new
        });
    }

    /// Whether the public key is this node's, or that of a peer it has connected with since it started.
    pub fn is_node_key(&self, public_key: &[u8]) -> bool {
        self.node_keys.borrow().contains(&key_hash(public_key))
    }

    /// Subscribes to the node keys, so that the caller can persist them.
    pub fn node_keys(&self) -> watch::Receiver<BTreeSet<KeyHash>> {
        self.node_keys.subscribe()
    }

    fn lock_seen(&self) -> MutexGuard<'_, BTreeMap<Fingerprint, SeenCertificate>> {
        self.seen_certificates
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Hashes a public key (a DER-encoded `SubjectPublicKeyInfo`).
pub fn key_hash(public_key: &[u8]) -> KeyHash {
    Sha256::digest(public_key).into()
}

impl CertificateUseGuard {
    /// Returns once the certificate is revoked.
    pub fn revoked(&self) -> impl Future<Output = ()> + Send + 'static {
        let (mut receiver, start) = (
            self.certificates.revocations.subscribe(),
            self.fingerprint.start(),
        );
        async move {
            if receiver
                .wait_for(|revocations| revocations.contains(&start))
                .await
                .is_err()
            {
                // The sender is gone, so no revocation can follow.
                std::future::pending::<()>().await;
            }
        }
    }
}

impl Drop for CertificateUseGuard {
    fn drop(&mut self) {
        if let Some(certificate) = self.certificates.lock_seen().get_mut(&self.fingerprint) {
            certificate.open -= 1;
        }
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    CertificatePresenter as ShownBy, CertificateUseGuard as InUse, FingerprintPrefix as FingerprintStart,
    ParseFingerprintError as NoFingerprint, SeenCertificate as ShownCertificate,
};

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn use_of(certificates: &Arc<Certificates>, fingerprint: Fingerprint) -> CertificateUseGuard {
        let by = CertificatePresenter::Client("127.0.0.1:1".into());
        certificates.in_use(fingerprint, "cn:a".into(), by, SystemTime::now())
    }

    #[tokio::test]
    async fn only_users_of_a_revoked_certificate_are_notified() {
        let certificates = Arc::new(Certificates::default());
        let (stolen, other) = (Fingerprint::of(b"stolen"), Fingerprint::of(b"other"));
        let uses = [use_of(&certificates, stolen), use_of(&certificates, other)];
        let (mut revocation, mut untold) = (Box::pin(uses[0].revoked()), Box::pin(uses[1].revoked()));
        assert!((&mut revocation).now_or_never().is_none());
        certificates.revoke([stolen.start()]);
        certificates.revoke([]);
        revocation.await;
        assert!((&mut untold).now_or_never().is_none());
        // So does a use that begins after the revocation.
        use_of(&certificates, stolen).revoked().await;
        assert!(certificates.is_revoked(&stolen) && !certificates.is_revoked(&other));
    }

    #[test]
    fn presented_certificates_are_remembered_and_the_oldest_evicted() {
        let certificates = Arc::new(Certificates::default());
        let fingerprint = |number: usize| Fingerprint::of(&number.to_be_bytes());
        let use_guard = use_of(&certificates, fingerprint(0));
        for number in 1..=SEEN_MAX + 10 {
            drop(use_of(&certificates, fingerprint(number)));
        }
        assert_eq!(certificates.all_shown().len(), SEEN_MAX);
        let open = |number| {
            certificates
                .find_shown(&fingerprint(number))
                .map(|certificate| certificate.open)
        };
        assert_eq!((open(0), open(1), open(SEEN_MAX)), (Some(1), None, Some(0)));
        drop(use_guard);
        assert_eq!(open(0), Some(0));
    }

    #[test]
    fn a_new_node_key_is_announced_once() {
        let certificates = Certificates::default();
        let mut receiver = certificates.node_keys();
        for (key, is_new) in [(b"a", true), (b"a", false), (b"b", true)] {
            certificates.note_node_key(key);
            assert_eq!(receiver.has_changed().unwrap(), is_new);
            receiver.mark_unchanged();
        }
        assert!(certificates.is_node_key(b"a") && !certificates.is_node_key(b"c"));
        for number in 0..2 * NODE_KEYS_MAX {
            certificates.note_node_key(&number.to_be_bytes());
            assert!(certificates.is_node_key(&number.to_be_bytes()));
            assert!(receiver.borrow().len() <= NODE_KEYS_MAX);
        }
    }
}
