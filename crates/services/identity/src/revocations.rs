//! The cluster's list of revoked certificates.
//!
//! A revocation is a row in the system namespace whose name key is the first half of the certificate's
//! fingerprint. Each node rejects the certificate as soon as it has applied the row, even while sealed,
//! because nothing needs decrypting. A deleted row leaves permanent tombstones, which count too. So a
//! revocation cannot be undone, even with a stolen node certificate.
//!
//! A node's list is only as fresh as its state. Callers with a certificate are therefore served only while
//! that state is within the staleness bound of polls (at least 2 s). This also applies after a restart or a
//! partition.

use conclave_cluster::{
    command::{
        Activation, Command, Create, NumberChoice, Operation, Outcome, Put, SameValue, Step, StepRejection,
    },
    model::{Ciphertext, NameHmac, NameKey, SecretId, SecretSettings, ValueDigest},
    node::{Change, Cluster, ProposeError},
    state::StateView,
    time::ClockReading,
};
use conclave_files::pem;
use conclave_jobs::{TaskFuture, record_success, resume_panic, spawn_standalone};
use conclave_raft::{
    codec,
    transport::certificates::{CertificatePresenter, Certificates, Fingerprint, FingerprintPrefix},
};
use rustls::{RootCertStore, server::WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, UnixTime};
use serde::{Deserialize, Serialize};
use std::{
    io, mem,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{
        broadcast::{self, error::TryRecvError},
        watch,
    },
    time::{Instant, sleep, sleep_until, timeout_at},
};

const LOG_TARGET: &str = "conclave::identity::revocations";

/// One node's view of the cluster's revocations.
pub struct Revocations {
    cluster: Cluster,
    certificates: Arc<Certificates>,
    /// The files of the client and node CAs.
    ca_paths: Vec<PathBuf>,
    bound: Duration,
    /// The latest time up to which this node knows every revocation, on clocks that count suspend.
    current_as_of: watch::Sender<Option<ClockReading>>,
}

/// A revoked certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RevokedCertificate {
    /// The first half of its fingerprint.
    pub start: FingerprintPrefix,
    /// The full fingerprint. `None` if the row's value was deleted; the certificate stays revoked.
    pub fingerprint: Option<Fingerprint>,
    /// The state time of the revocation, in milliseconds.
    pub revoked_ms: Option<u64>,
}

/// Why a revocation failed.
#[derive(Debug, thiserror::Error)]
pub enum RevokeError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("the cluster rejected the revocation: {0}")]
    Refused(StepRejection),
    #[error(
        "the limit of {REVOKED_MAX} revoked certificates is reached; use revocation lists \
         (tls.client_revocations)"
    )]
    TooMany,
    #[error(
        "{UNKNOWN_REVOCATIONS_MAX} certificates are revoked, so only known ones can be added: give the certificate \
         itself, signed by one of this cluster's CAs, or send the request to a node that has seen it"
    )]
    TooManyStrange,
}

/// A revocation's value. It is stored unencrypted, because a fingerprint reveals nothing without the
/// certificate.
#[derive(Serialize, Deserialize)]
struct RevocationValue {
    fingerprint: [u8; 32],
}

/// The store that holds revocations.
const STORE: NameHmac = NameHmac::REVOKED_CERTIFICATES;
/// The maximum number of individually revoked certificates.
const REVOKED_MAX: usize = 100_000;
/// Beyond this many revocations, only certificates that were seen or that a cluster CA signed can be revoked.
/// So made-up fingerprints cannot use up the capacity that a stolen certificate needs.
const UNKNOWN_REVOCATIONS_MAX: usize = 10_000;
/// The minimum staleness bound. With less, a quorum could not confirm the list in time, and no caller with a
/// certificate would be served.
const STALENESS_BOUND_MIN: Duration = Duration::from_secs(2);
/// How long to wait for further changes, so that they are processed in one batch.
const BATCH_DELAY: Duration = Duration::from_millis(50);

impl Revocations {
    /// Loads the revocations and keeps them current until the last handle is dropped. `bound` is the maximum
    /// staleness of the list, and is raised to at least 2 s.
    pub fn follow(
        cluster: Cluster,
        certificates: Arc<Certificates>,
        ca_paths: Vec<PathBuf>,
        bound: Duration,
    ) -> io::Result<Arc<Self>> {
        let revocations = Self::load(cluster, certificates, ca_paths, bound)?;
        spawn_standalone("revocations", &revocations, Self::follow_task);
        Ok(revocations)
    }

    /// Like [`Self::follow`], for a caller that runs [`Self::follow_task`] itself. Without that task the list never
    /// counts as current.
    pub fn load(
        cluster: Cluster,
        certificates: Arc<Certificates>,
        ca_paths: Vec<PathBuf>,
        bound: Duration,
    ) -> io::Result<Arc<Self>> {
        let revocations = Arc::new(Self {
            cluster,
            certificates,
            ca_paths,
            bound: bound.max(STALENESS_BOUND_MIN),
            current_as_of: watch::Sender::new(None),
        });
        revocations.reload()?;
        Ok(revocations)
    }

    /// The task that keeps the list current.
    pub fn follow_task(self: &Arc<Self>) -> TaskFuture {
        Box::pin(follow_changes(Arc::downgrade(self), self.cluster.changes()))
    }

    /// This node's registry of revoked and seen certificates.
    pub fn certificates(&self) -> &Arc<Certificates> {
        &self.certificates
    }

    /// Waits until the list is within the staleness bound. Returns false if the deadline passes first,
    /// because there is no quorum or this node is far behind.
    pub async fn are_known(&self, deadline: Instant) -> bool {
        // The test harness polls with certificates, so this bound would mask the planted removal of the
        // polls' own bound.
        #[cfg(feature = "planted-faults")]
        if conclave_raft::planted::is_planted("unbounded-polls") {
            return true;
        }
        let is_recent = |as_of: &Option<ClockReading>| {
            as_of.is_some_and(|as_of| self.cluster.longest_since(as_of) <= self.bound)
        };
        if is_recent(&self.current_as_of.borrow()) {
            return true;
        }
        let mut receiver = self.current_as_of.subscribe();
        let caught_up = receiver.wait_for(is_recent);
        matches!(timeout_at(deadline, caught_up).await, Ok(Ok(_)))
    }

    /// Revokes a certificate permanently. The caller must have audited the request. `chain` is the
    /// certificate and its intermediates, if known. Returns false if it was already revoked.
    pub async fn revoke(
        &self,
        fingerprint: Fingerprint,
        chain: &[CertificateDer<'_>],
        deadline: Instant,
    ) -> Result<bool, RevokeError> {
        self.cluster.read_barrier(deadline).await?;
        if !self.certificates.is_revoked(&fingerprint) {
            let revoked_count = self.certificates.revoked_count();
            if revoked_count >= REVOKED_MAX {
                return Err(RevokeError::TooMany);
            }
            if revoked_count >= UNKNOWN_REVOCATIONS_MAX
                && self.certificates.find_shown(&fingerprint).is_none()
                && !self.is_signed_by_cluster_ca(chain)
            {
                return Err(RevokeError::TooManyStrange);
            }
        }
        let response = self
            .cluster
            .propose(revocation_command(fingerprint), deadline)
            .await?;
        match response.outcome {
            Outcome::Done(_) => {}
            // The row exists, so the certificate is already revoked.
            Outcome::Refused {
                refusal: StepRejection::OtherSecret { .. },
                ..
            } => return Ok(false),
            Outcome::Refused { refusal, .. } => return Err(RevokeError::Refused(refusal)),
        }
        self.cluster.wait_applied(response.index, deadline).await;
        Ok(true)
    }

    /// Lists all revocations.
    pub fn all(&self) -> io::Result<Vec<RevokedCertificate>> {
        let view = self.cluster.view();
        let mut revocations = Vec::new();
        for (name, row) in view.list_name_keys(SYSTEM, STORE)? {
            // An audit entry about a name key also creates a row. Only one that has or had a value is a
            // revocation.
            if row.secret.is_none() && row.tombstones.is_empty() {
                continue;
            }
            let record = match row.secret {
                Some(secret) => view.secret(&secret)?.map(|record| (secret, record)),
                None => None,
            };
            let revoked_ms = record.as_ref().map(|(_, record)| record.made_ms);
            let ciphertext = match record.and_then(|(secret, record)| Some((secret, record.active?))) {
                Some((secret, version)) => view.encrypted_value(&secret, version)?,
                None => None,
            };
            let fingerprint = ciphertext
                .and_then(|ciphertext| codec::decode::<RevocationValue>(&ciphertext.ciphertext).ok())
                .map(|revocation| Fingerprint(revocation.fingerprint))
                .filter(|fingerprint| fingerprint.start() == name.0);
            revocations.push(RevokedCertificate {
                start: name.0,
                fingerprint,
                revoked_ms,
            });
        }
        Ok(revocations)
    }

    /// Whether the chain currently verifies against one of this cluster's CAs.
    fn is_signed_by_cluster_ca(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((certificate, intermediates)) = chain.split_first() else {
            return false;
        };
        let mut roots = RootCertStore::empty();
        let ca_certificates = self.ca_paths.iter().map(|path| pem::certificates(path));
        roots.add_parsable_certificates(ca_certificates.filter_map(Result::ok).flatten());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .is_ok_and(|verifier| {
                verifier
                    .verify_client_cert(certificate, intermediates, UnixTime::now())
                    .is_ok()
            })
    }

    /// Loads all revocations from this node's state.
    fn reload(&self) -> io::Result<()> {
        let before = self.certificates.revoked_count();
        let rows = self.cluster.view().list_name_keys(SYSTEM, STORE)?;
        let revoked_rows = rows
            .into_iter()
            .filter(|(_, row)| row.secret.is_some() || !row.tombstones.is_empty());
        self.certificates.revoke(revoked_rows.map(|(name, _)| name.0));
        if self.certificates.revoked_count() > before {
            self.log_if_own_is_revoked();
        }
        Ok(())
    }

    /// Logs an error if this node's own certificate is revoked, which is otherwise hard to diagnose.
    fn log_if_own_is_revoked(&self) {
        for (fingerprint, certificate) in self.certificates.all_shown() {
            if certificate.by == CertificatePresenter::Itself && self.certificates.is_revoked(&fingerprint) {
                tracing::error!(
                    target: LOG_TARGET,
                    %fingerprint,
                    "this node's own certificate is revoked, so other nodes reject it; install a new one \
                     (tls.node_certificate) and send SIGHUP"
                );
            }
        }
    }
}

const SYSTEM: NameHmac = NameHmac::SYSTEM_NAMESPACE;

async fn follow_changes(revocations: Weak<Revocations>, mut changes: broadcast::Receiver<Change>) {
    let mut confirm_at = Instant::now();
    // `changes` lacks whatever was applied before this task started.
    let mut pending = PendingChanges {
        is_unclear: true,
        ..PendingChanges::default()
    };
    loop {
        let notification = tokio::select! {
            notification = changes.recv() => Some(notification),
            () = sleep_until(confirm_at) => None,
        };
        if matches!(notification, Some(Err(broadcast::error::RecvError::Closed))) {
            return;
        }
        let Some(revocations) = revocations.upgrade() else {
            return;
        };
        let mut current_as_of = None;
        match &notification {
            Some(_) => sleep(BATCH_DELAY).await,
            None => {
                let (barrier_start, now) = (revocations.cluster.read_clocks(), Instant::now());
                // The node confirms its state after half the bound, unless another barrier has. So one round serves both.
                confirm_at = now + revocations.bound * 9 / 20;
                let barrier = revocations.cluster.read_barrier(now + revocations.bound).await;
                current_as_of = barrier.is_ok().then_some(barrier_start);
            }
        }
        // The notifications queued by now cover every change up to the read barrier.
        let mut next = notification.map(|notification| notification.map_err(|_| TryRecvError::Lagged(0)));
        loop {
            match next.take().unwrap_or_else(|| changes.try_recv()) {
                Ok(Change::Secret { secret, .. }) => pending.secrets.push(secret),
                Ok(Change::Replaced) | Err(TryRecvError::Lagged(_)) => pending.is_unclear = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        if !pending.is_empty() {
            let revocations = revocations.clone();
            let reload_task = tokio::task::spawn_blocking(move || {
                let read = pending.reload_if_affected(
                    |secrets| affect_revocations(&revocations.cluster.view(), secrets),
                    || revocations.reload(),
                );
                if let Err(error) = read {
                    tracing::error!(target: LOG_TARGET, %error, "the revoked certificates cannot be read");
                }
                pending
            });
            pending = match reload_task.await {
                Ok(pending) => pending,
                Err(error) => return resume_panic(error),
            };
        }
        if pending.is_empty() && current_as_of.is_some() {
            revocations.current_as_of.send_replace(current_as_of);
            record_success();
        }
    }
}

/// The state changes since the revocations were last loaded. After a failed load they stay pending, and the
/// list does not count as current.
#[derive(Default)]
struct PendingChanges {
    secrets: Vec<SecretId>,
    /// Whether changes were missed, so that anything may have changed.
    is_unclear: bool,
}

impl PendingChanges {
    fn is_empty(&self) -> bool {
        self.secrets.is_empty() && !self.is_unclear
    }

    /// Reloads the revocations if a pending change may affect them.
    fn reload_if_affected(
        &mut self,
        concern: impl FnOnce(&[SecretId]) -> io::Result<bool>,
        read: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let secrets = mem::take(&mut self.secrets);
        if mem::replace(&mut self.is_unclear, true) || concern(&secrets)? {
            read()?;
        }
        self.is_unclear = false;
        Ok(())
    }
}

/// Whether one of these secrets is a revocation, or may have been one before it was deleted.
fn affect_revocations(view: &StateView, secrets: &[SecretId]) -> io::Result<bool> {
    for secret in secrets {
        let name_key = view.secret(secret)?.and_then(|record| record.place);
        if name_key.is_none_or(|name_key| name_key.namespace == SYSTEM && name_key.store == STORE) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The command that creates a revocation's row, unless it exists. The caller audits who requested it, and the
/// state machine audits the write itself.
fn revocation_command(fingerprint: Fingerprint) -> Command {
    let revocation = RevocationValue {
        fingerprint: fingerprint.0,
    };
    let put = Put {
        place: NameKey {
            namespace: SYSTEM,
            store: STORE,
            name: NameHmac(fingerprint.start()),
        },
        secret: SecretId(conclave_types::random::random_bytes()),
        create: Some(Create {
            name: Ciphertext::nothing(),
            metadata: None,
            settings: SecretSettings {
                keep_versions: Some(1),
                protected: true,
                ..SecretSettings::default()
            },
        }),
        number: NumberChoice::Next,
        activation: Activation::Always,
        same_value: SameValue::Store,
        check_and_set: None,
        value: Ciphertext {
            ciphertext: codec::encode(&revocation).into(),
            ..Ciphertext::nothing()
        },
        digest: ValueDigest { key: 0, mac: [0; 32] },
        metadata: None,
        lifetime_ms: None,
        disclosures: None,
        on_end: None,
    };
    Command {
        guards: Vec::new(),
        steps: vec![Step {
            preconditions: Vec::new(),
            operation: Operation::Put(put),
            audit: None,
        }],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_load_is_retried() {
        let fails = || io::Error::other("the disk");
        let changed = || PendingChanges {
            secrets: vec![SecretId([1; 16])],
            is_unclear: false,
        };
        for whether_it_concerns in [true, false] {
            let mut unread = changed();
            let failed = unread.reload_if_affected(
                |_| {
                    if whether_it_concerns {
                        Ok(true)
                    } else {
                        Err(fails())
                    }
                },
                || Err(fails()),
            );
            assert!(failed.is_err());
            assert!(!unread.is_empty(), "the list must not count as current");
            // No further change was reported.
            assert!(unread.reload_if_affected(|_| Ok(false), || Err(fails())).is_err());
            let mut times = 0;
            for _ in 0..2 {
                let read = || {
                    times += 1;
                    Ok(())
                };
                unread.reload_if_affected(|_| Ok(false), read).unwrap();
            }
            assert_eq!(times, 1);
        }
    }
}
