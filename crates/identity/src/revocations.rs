//! The certificates that the cluster revoked.
//!
//! A revocation is a place in the system's namespace, named by the first half of the certificate's
//! fingerprint. Who has a certificate of that fingerprint is refused on every node from when it has applied
//! that, sealed or not: there is nothing to open. What was ever there counts: deleted, it leaves its numbers
//! behind for good, so nobody takes a revocation back, whichever node's certificate he stole.
//!
//! What is known here is as old as this node's state. So callers with a certificate are served only while that
//! is within the staleness bound of polls, but at least two seconds, also after a start or by a node that was cut off.

use conclave_cluster::{
    command::{Activation, Command, Create, NumberChoice, Operation, Outcome, Put, Refusal, SameValue, Step},
    model::{Place, Sealed, SecretId, SecretSettings, Token, ValueDigest},
    node::{Change, Cluster, ProposeError},
    state::StateView,
    time::Noted,
};
use conclave_files::pem;
use conclave_raft::{
    codec,
    transport::certificates::{Certificates, Fingerprint, FingerprintStart, ShownBy},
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

/// Revocations of one cluster, as one node knows them.
pub struct Revocations {
    cluster: Cluster,
    certificates: Arc<Certificates>,
    /// The files of the authorities that vouch for callers and nodes.
    authorities: Vec<PathBuf>,
    bound: Duration,
    /// A moment at which nothing was revoked that is not known here, by clocks that count suspension.
    known: watch::Sender<Option<Noted>>,
}

/// A revoked certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Revoked {
    /// The first half of its fingerprint.
    pub start: FingerprintStart,
    /// All of it; `None`: somebody deleted the record, and the certificate stays revoked.
    pub fingerprint: Option<Fingerprint>,
    /// State time in milliseconds when it was revoked.
    pub revoked_ms: Option<u64>,
}

/// Why a certificate was not revoked.
#[derive(Debug, thiserror::Error)]
pub enum RevokeError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("the cluster refused it: {0}")]
    Refused(Refusal),
    #[error(
        "{REVOKED_MAX} certificates are revoked, as many as there may be; use revocation lists (tls.client_revocations)"
    )]
    TooMany,
    #[error(
        "{STRANGE_MAX} certificates are revoked; more only if somebody could use them: give the certificate itself, \
         which an authority of this cluster signed, or ask a node that it was shown to"
    )]
    TooManyStrange,
}

/// What is stored, in clear: a hash of a certificate, which tells nothing to who does not have it.
#[derive(Serialize, Deserialize)]
struct Stored {
    fingerprint: [u8; 32],
}

/// Where revocations lie.
const STORE: Token = Token::REVOKED_CERTIFICATES;
/// The most certificates that are revoked one by one.
const REVOKED_MAX: usize = 100_000;
/// With so many revoked, only those are revoked that could be used. So whoever revokes what he invented takes no
/// place from a certificate that was stolen.
const STRANGE_MAX: usize = 10_000;
/// With less, no majority would confirm in time that nothing else is revoked, and nobody with a certificate be served.
const BOUND_MIN: Duration = Duration::from_secs(2);
/// Changes that come together are looked at together.
const TOGETHER: Duration = Duration::from_millis(50);

impl Revocations {
    /// Reads what is revoked, and follows the cluster until the last handle is dropped. Callers wait at most
    /// `bound`, or two seconds if that is less, longer than it takes this node to catch up.
    pub fn follow(
        cluster: Cluster,
        certificates: Arc<Certificates>,
        authorities: Vec<PathBuf>,
        bound: Duration,
    ) -> io::Result<Arc<Self>> {
        let changes = cluster.changes();
        let revocations = Arc::new(Self {
            cluster,
            certificates,
            authorities,
            bound: bound.max(BOUND_MIN),
            known: watch::Sender::new(None),
        });
        revocations.read()?;
        tokio::spawn(follow(Arc::downgrade(&revocations), changes));
        Ok(revocations)
    }

    /// What this node knows of certificates.
    pub fn certificates(&self) -> &Arc<Certificates> {
        &self.certificates
    }

    /// Waits until nothing is unknown here that was revoked longer ago than the bound. False: the
    /// deadline passed first, because no majority answers or this node lacks much.
    pub async fn are_known(&self, deadline: Instant) -> bool {
        // The harness's pollers have certificates: this bound would hide that the polls' own is gone.
        #[cfg(feature = "planted-faults")]
        if conclave_raft::planted::is_planted("unbounded-polls") {
            return true;
        }
        let is_recent = |known: &Option<Noted>| {
            known.is_some_and(|known| self.cluster.longest_since(known) <= self.bound)
        };
        if is_recent(&self.known.borrow()) {
            return true;
        }
        let mut known = self.known.subscribe();
        let caught_up = known.wait_for(is_recent);
        matches!(timeout_at(deadline, caught_up).await, Ok(Ok(_)))
    }

    /// Revokes a certificate, for good. The caller has recorded who wants it. `chain` is the certificate with its
    /// intermediates, where they are known. False: it was revoked before.
    pub async fn revoke(
        &self,
        fingerprint: Fingerprint,
        chain: &[CertificateDer<'_>],
        deadline: Instant,
    ) -> Result<bool, RevokeError> {
        self.cluster.read_barrier(deadline).await?;
        if !self.certificates.is_revoked(&fingerprint) {
            let revoked = self.certificates.revoked_count();
            if revoked >= REVOKED_MAX {
                return Err(RevokeError::TooMany);
            }
            if revoked >= STRANGE_MAX
                && self.certificates.find_shown(&fingerprint).is_none()
                && !self.is_vouched_for(chain)
            {
                return Err(RevokeError::TooManyStrange);
            }
        }
        let answer = self.cluster.propose(command(fingerprint), deadline).await?;
        match answer.outcome {
            Outcome::Done(_) => {}
            // Something lies there: it is revoked.
            Outcome::Refused {
                refusal: Refusal::OtherSecret { .. },
                ..
            } => return Ok(false),
            Outcome::Refused { refusal, .. } => return Err(RevokeError::Refused(refusal)),
        }
        self.cluster.wait_applied(answer.index, deadline).await;
        Ok(true)
    }

    /// Everything that is revoked.
    pub fn all(&self) -> io::Result<Vec<Revoked>> {
        let view = self.cluster.view();
        let mut all = Vec::new();
        for (name, place) in view.places(SYSTEM, STORE)? {
            // A record about a place makes a row as well; only what had a value there is revoked.
            if place.secret.is_none() && place.tombstones.is_empty() {
                continue;
            }
            let record = match place.secret {
                Some(secret) => view.secret(&secret)?.map(|record| (secret, record)),
                None => None,
            };
            let revoked_ms = record.as_ref().map(|(_, record)| record.made_ms);
            let stored = match record.and_then(|(secret, record)| Some((secret, record.active?))) {
                Some((secret, version)) => view.sealed_value(&secret, version)?,
                None => None,
            };
            let fingerprint = stored
                .and_then(|stored| codec::decode::<Stored>(&stored.ciphertext).ok())
                .map(|stored| Fingerprint(stored.fingerprint))
                .filter(|fingerprint| fingerprint.start() == name.0);
            all.push(Revoked {
                start: name.0,
                fingerprint,
                revoked_ms,
            });
        }
        Ok(all)
    }

    /// Whether an authority of this cluster vouches for a certificate now.
    fn is_vouched_for(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((certificate, intermediates)) = chain.split_first() else {
            return false;
        };
        let mut roots = RootCertStore::empty();
        let authorities = self.authorities.iter().map(|path| pem::certificates(path));
        roots.add_parsable_certificates(authorities.filter_map(Result::ok).flatten());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .is_ok_and(|verifier| {
                verifier
                    .verify_client_cert(certificate, intermediates, UnixTime::now())
                    .is_ok()
            })
    }

    /// Takes note of everything that is revoked in this node's state.
    fn read(&self) -> io::Result<()> {
        let before = self.certificates.revoked_count();
        let places = self.cluster.view().places(SYSTEM, STORE)?;
        let revoked = places
            .into_iter()
            .filter(|(_, place)| place.secret.is_some() || !place.tombstones.is_empty());
        self.certificates.revoke(revoked.map(|(name, _)| name.0));
        if self.certificates.revoked_count() > before {
            self.say_if_own();
        }
        Ok(())
    }

    /// This node cannot tell otherwise why nobody speaks to it any more.
    fn say_if_own(&self) {
        for (fingerprint, shown) in self.certificates.all_shown() {
            if shown.by == ShownBy::Itself && self.certificates.is_revoked(&fingerprint) {
                tracing::error!(
                    target: LOG_TARGET,
                    %fingerprint,
                    "this node's own certificate is revoked, and no other node speaks to it; give it a new one \
                     (tls.node_certificate) and send SIGHUP"
                );
            }
        }
    }
}

const SYSTEM: Token = Token::SYSTEM_NAMESPACE;

async fn follow(revocations: Weak<Revocations>, mut changes: broadcast::Receiver<Change>) {
    let mut confirm_at = Instant::now();
    let mut unread = Unread::default();
    loop {
        let changed = tokio::select! {
            changed = changes.recv() => Some(changed),
            () = sleep_until(confirm_at) => None,
        };
        if matches!(changed, Some(Err(broadcast::error::RecvError::Closed))) {
            return;
        }
        let Some(revocations) = revocations.upgrade() else {
            return;
        };
        let mut known = None;
        match &changed {
            Some(_) => sleep(TOGETHER).await,
            None => {
                let (asked, now) = (revocations.cluster.note_time(), Instant::now());
                confirm_at = now + revocations.bound / 2;
                match revocations.cluster.read_barrier(now + revocations.bound).await {
                    Ok(_) => known = Some(asked),
                    Err(ProposeError::Stopping) => return,
                    Err(_) => {}
                }
            }
        }
        // What is reported by now covers everything that was waited for.
        let mut next = changed.map(|changed| changed.map_err(|_| TryRecvError::Lagged(0)));
        loop {
            match next.take().unwrap_or_else(|| changes.try_recv()) {
                Ok(Change::Secret { secret, .. }) => unread.secrets.push(secret),
                Ok(Change::Replaced) | Err(TryRecvError::Lagged(_)) => unread.is_unclear = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        let reading = tokio::task::spawn_blocking(move || {
            let read = unread.read(
                |secrets| concern_revocations(&revocations.cluster.view(), secrets),
                || revocations.read(),
            );
            match read {
                Ok(()) if known.is_some() => {
                    revocations.known.send_replace(known);
                }
                Ok(()) => {}
                Err(error) => {
                    tracing::error!(target: LOG_TARGET, %error, "the revoked certificates cannot be read")
                }
            }
            unread
        });
        unread = reading.await.unwrap_or_else(|_| {
            tracing::error!(target: LOG_TARGET, "reading the revoked certificates panicked");
            Unread {
                is_unclear: true,
                ..Unread::default()
            }
        });
    }
}

/// What changed in the state since the revocations were last read. What cannot be read stays, and until it was,
/// nothing counts as known.
#[derive(Default)]
struct Unread {
    secrets: Vec<SecretId>,
    /// Anything may have changed.
    is_unclear: bool,
}

impl Unread {
    /// Reads the revocations, if one of the changes concerns them.
    fn read(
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
fn concern_revocations(view: &StateView, secrets: &[SecretId]) -> io::Result<bool> {
    for secret in secrets {
        let place = view.secret(secret)?.and_then(|record| record.place);
        if place.is_none_or(|place| place.namespace == SYSTEM && place.store == STORE) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes the place, if it is not there. The caller has recorded who wants it; that it was done, the core records.
fn command(fingerprint: Fingerprint) -> Command {
    let stored = Stored {
        fingerprint: fingerprint.0,
    };
    let put = Put {
        place: Place {
            namespace: SYSTEM,
            store: STORE,
            name: Token(fingerprint.start()),
        },
        secret: SecretId(conclave_types::random::random_bytes()),
        create: Some(Create {
            name: Sealed::nothing(),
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
        value: Sealed {
            ciphertext: codec::encode(&stored).into(),
            ..Sealed::nothing()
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
    fn what_could_not_be_read_is_read_later() {
        let fails = || io::Error::other("the disk");
        let changed = || Unread {
            secrets: vec![SecretId([1; 16])],
            is_unclear: false,
        };
        for whether_it_concerns in [true, false] {
            let mut unread = changed();
            let failed = unread.read(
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
            // Nothing was reported since.
            assert!(unread.read(|_| Ok(false), || Err(fails())).is_err());
            let mut times = 0;
            for _ in 0..2 {
                let read = || {
                    times += 1;
                    Ok(())
                };
                unread.read(|_| Ok(false), read).unwrap();
            }
            assert_eq!(times, 1);
        }
    }
}
