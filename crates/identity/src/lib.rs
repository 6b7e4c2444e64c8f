//! Who calls. A connection has one identity, from one source; rights of two are never united.
//!
//! 1. A token in the request, in APIs whose callers are known by one: there nothing else counts (`development`).
//! 2. A client certificate, where one was shown (`handshake`, `certificate`); that of a machine which joined, as the cluster
//!    judges it (`joined`). One that only a role speaks for, by which somebody logs in, names nobody (`vouching`).
//! 3. The tailnet, where the connection came in through it (`tailscale`).
//! 4. In a development cluster, everybody else on loopback (`development`).
//!
//! Nothing else that a request says about its caller is believed: forwarding headers are ignored.
//! A caller without an identity is refused, logged and counted, and writes nothing into the log.
//!
//! May depend on `conclave-seal`, `conclave-config`, `conclave-proto`, `conclave-outbound`, `conclave-pki` and the
//! crates below them.

mod basis;
mod caller;
mod certificate;
mod client_verifier;
mod crud;
mod decision;
mod development;
#[cfg(test)]
mod fuzz;
mod handshake;
mod joined;
pub mod jwt;
pub mod policy_point;
mod proxied;
mod revocations;
mod source;
mod tailscale;
mod vouching;

pub use basis::{Basis, By, Judge, Judgement, Unjudged};
pub use caller::{Caller, Dialect};
pub use certificate::ClientCertificate;
pub use client_verifier::ClientVerifier;
pub use crud::{CrudFault, CrudSettings, Provider};
pub use decision::{Decision, Effect};
pub use development::Development;
pub use handshake::Handshake;
pub use joined::{KnowsDevices, Recognised, ShownDevice};
pub use policy_point::{PolicyPoint, Undecided, Verdict};
pub use revocations::{Revocations, RevokeError, Revoked};
pub use source::source_of;
pub use tailscale::Tailscale;
pub use vouching::{CHAIN_MAX, KnowsRoles, Vouchers, check_use, is_authority};

use conclave_raft::transport::certificates::Certificates;
use conclave_types::grants::{ConfiguredGrants, Grants, Principal};
use rustls_pki_types::CertificateDer;
use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant as Deadline, timeout},
};

/// Who calls, with what rights.
#[derive(Clone)]
pub struct Identity {
    /// Who.
    pub principal: Principal,
    /// The tailnet node that it calls from, where that is known.
    pub device: Option<String>,
    /// What the caller may do.
    pub grants: Arc<Grants>,
}

/// Why nobody could be recognised. Logged; the caller hears only that it is so.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Unidentified {
    /// Neither a certificate nor a tailnet address.
    #[error("no client certificate was shown")]
    NoCertificate,
    /// The API wants a token, and there is none.
    #[error("no token was presented")]
    TokenMissing,
    /// Nobody has this token, or it has no force here.
    #[error("the token that was presented is not known")]
    TokenUnknown,
    /// The certificate expired while its connection was open.
    #[error("the client certificate expired")]
    CertificateExpired,
    /// The certificate was revoked while its connection was open.
    #[error("the client certificate was revoked")]
    CertificateRevoked,
    /// The certificate is one that only a role speaks for.
    #[error(
        "the client certificate is of no CA of the clients' (`tls.client_authority`): it is good for logging in by it \
         (`auth/cert`), and for nothing else"
    )]
    CertificateOfRole,
    /// A machine's certificate that is not in force.
    #[error(
        "the certificate of a machine that joined is not in force: the machine was deleted or waits for its approval, or \
         this cluster did not sign it"
    )]
    DeviceUnknown,
    /// Nobody can tell now whether somebody is recognised. It is no refusal.
    #[error(transparent)]
    Unjudged(#[from] Unjudged),
    /// The connection didn't come in through the tailnet.
    #[error("no client certificate was shown, and the connection did not come in through the tailnet")]
    NotOnTailnet,
    /// The daemon cannot be asked.
    #[error("the Tailscale daemon at {socket} cannot be asked: {reason}")]
    DaemonGone { socket: String, reason: String },
    /// The daemon passes callers on by loopback, and this one is none of them.
    #[error(
        "no client certificate was shown, and the connection is from this machine, not from the Tailscale daemon, \
         which runs without a network device (userspace networking) and passes on callers of the tailnet by loopback"
    )]
    UserspaceNetworking,
    /// The daemon doesn't know the caller.
    #[error("the Tailscale daemon does not know the caller")]
    UnknownToDaemon,
    /// The daemon's answer cannot be used.
    #[error("the Tailscale daemon's answer cannot be used: {0}")]
    UnusableAnswer(String),
    /// More callers than are let in wait for the daemon.
    #[error("too many callers wait for the Tailscale daemon")]
    TooManyWaiting,
}

impl Unidentified {
    /// One word for metrics, the same whatever the details are.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::NoCertificate => "no_certificate",
            Self::TokenMissing => "token_missing",
            Self::TokenUnknown => "token_unknown",
            Self::CertificateRevoked => "certificate_revoked",
            Self::CertificateExpired => "certificate_expired",
            Self::CertificateOfRole => "certificate_of_role",
            Self::TooManyWaiting => "too_many_waiting",
            Self::DeviceUnknown => "device_unknown",
            Self::Unjudged(_) => "unjudged",
            Self::NotOnTailnet => "not_on_tailnet",
            Self::DaemonGone { .. } => "daemon_gone",
            Self::UserspaceNetworking => "userspace_networking",
            Self::UnknownToDaemon => "unknown_to_daemon",
            Self::UnusableAnswer(_) => "unusable_answer",
        }
    }
}

/// The sources, asked in their order.
pub struct Identifier {
    configured: Arc<ConfiguredGrants>,
    certificates: Arc<Certificates>,
    tailscale: Option<Tailscale>,
    waiting_for_tailscale: Semaphore,
    development: Development,
    providers: jwt::Providers,
    devices: Option<Arc<dyn KnowsDevices>>,
}

/// What is known of a connection from its start.
pub struct ConnectionIdentity {
    /// The socket's own address.
    pub local: SocketAddr,
    /// The caller's address.
    pub remote: SocketAddr,
    /// The certificate, where one was shown that names somebody.
    pub certificate: Option<ClientCertificate>,
    /// All that were shown, the client's own first, if somebody may log in by that: he has its key.
    pub for_logins: Arc<[CertificateDer<'static>]>,
    /// It names nobody, whatever else is known of the connection.
    is_of_role: bool,
    tailnet: Mutex<Option<(Instant, Result<Identity, Unidentified>)>>,
}

/// How long the tailnet's answer about one connection is believed.
const TAILNET_ANSWER_LIFETIME: Duration = Duration::from_secs(10);
/// How long a failure is: long enough that a daemon which hangs is not asked again by each caller.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);
/// How long the recognition of a caller may take in all.
const TAILNET_TIMEOUT: Duration = Duration::from_secs(4);
/// Callers that may wait for the daemon at once. The others are refused.
const WAITING_FOR_TAILSCALE: usize = 256;

impl Identifier {
    /// The sources of one node.
    pub fn new(
        configured: Arc<ConfiguredGrants>,
        certificates: Arc<Certificates>,
        tailscale: Option<Tailscale>,
        development: Development,
    ) -> Self {
        Self {
            configured,
            certificates,
            tailscale,
            waiting_for_tailscale: Semaphore::new(WAITING_FOR_TAILSCALE),
            development,
            providers: jwt::Providers::default(),
            devices: None,
        }
    }

    /// The same, where machines join.
    pub fn knowing(self, devices: Arc<dyn KnowsDevices>) -> Self {
        Self {
            devices: Some(devices),
            ..self
        }
    }

    /// Whether this is a node of a cluster for development, where everybody on this machine has all rights.
    pub fn is_for_development(&self) -> bool {
        self.development.is_for_development()
    }

    /// Those who say who somebody is, where an API asks them.
    pub fn providers(&self) -> &jwt::Providers {
        &self.providers
    }

    /// Recognises the caller. Grants of the configuration are those in force now, not those of the
    /// connection's start.
    pub async fn recognise(
        &self,
        connection: &ConnectionIdentity,
        deadline: Deadline,
    ) -> Result<Recognised, Unidentified> {
        let certificate = connection.certificate.as_ref();
        let Some(device) = certificate.and_then(|certificate| certificate.device.clone()) else {
            return Ok(self.identify(connection).await?.into());
        };
        certificate.map_or(Ok(()), |certificate| self.check(certificate))?;
        let devices = self.devices.as_ref().ok_or(Unidentified::DeviceUnknown)?;
        let recognised = devices
            .recognise(device, connection.remote.ip(), deadline)
            .await?;
        recognised.ok_or(Unidentified::DeviceUnknown)
    }

    fn check(&self, certificate: &ClientCertificate) -> Result<(), Unidentified> {
        if certificate.not_after < SystemTime::now() {
            return Err(Unidentified::CertificateExpired);
        }
        if self.certificates.is_revoked(&certificate.fingerprint) {
            return Err(Unidentified::CertificateRevoked);
        }
        Ok(())
    }

    /// Recognises a caller that is no machine of the cluster's.
    async fn identify(&self, connection: &ConnectionIdentity) -> Result<Identity, Unidentified> {
        if connection.is_of_role {
            return Err(Unidentified::CertificateOfRole);
        }
        if let Some(certificate) = &connection.certificate {
            self.check(certificate)?;
            if certificate.device.is_some() {
                return Err(Unidentified::DeviceUnknown);
            }
            return Ok(Identity {
                principal: certificate.principal.clone(),
                device: None,
                grants: self.configured.of(&certificate.principal),
            });
        }
        if let Some(tailscale) = &self.tailscale {
            return match connection.known_on_tailnet() {
                Some(known) => known,
                None => self.ask_tailscale(tailscale, connection).await,
            };
        }
        self.development
            .identity(connection.remote)
            .ok_or(Unidentified::NoCertificate)
    }

    /// Recognises the caller by the token that it presents. Who it is by its connection does not count.
    pub fn identify_by_token(
        &self,
        connection: &ConnectionIdentity,
        token: Option<&[u8]>,
    ) -> Result<Identity, Unidentified> {
        let token = token.filter(|token| !token.is_empty());
        let token = token.ok_or(Unidentified::TokenMissing)?;
        self.development
            .identity_by_token(connection.remote, token)
            .ok_or(Unidentified::TokenUnknown)
    }

    async fn ask_tailscale(
        &self,
        tailscale: &Tailscale,
        connection: &ConnectionIdentity,
    ) -> Result<Identity, Unidentified> {
        let waiting = self.waiting_for_tailscale.try_acquire();
        let _waiting = waiting.map_err(|_| Unidentified::TooManyWaiting)?;
        timeout(TAILNET_TIMEOUT, connection.on_tailnet(tailscale))
            .await
            .unwrap_or_else(|_| Err(tailscale.gone("it does not answer")))
    }
}

impl ConnectionIdentity {
    /// A connection between these addresses, whose handshake showed this certificate.
    pub fn new(local: SocketAddr, remote: SocketAddr, certificate: Option<ClientCertificate>) -> Self {
        Self {
            local: canonical(local),
            remote: canonical(remote),
            certificate,
            for_logins: Arc::default(),
            is_of_role: false,
            tailnet: Mutex::new(None),
        }
    }

    /// One between these addresses, after this handshake, in which this chain was shown.
    pub fn after(
        handshake: &Handshake,
        (local, remote): (SocketAddr, SocketAddr),
        chain: &[CertificateDer<'static>],
    ) -> Self {
        let for_logins = if handshake.is_for_logins() { chain } else { &[] };
        Self {
            for_logins: for_logins.into(),
            is_of_role: handshake.is_of_role(),
            ..Self::new(local, remote, handshake.client().cloned())
        }
    }

    async fn on_tailnet(&self, tailscale: &Tailscale) -> Result<Identity, Unidentified> {
        let mut known = self.tailnet.lock().await;
        if let Some(answer) = fresh(&known, TAILNET_ANSWER_LIFETIME) {
            return answer;
        }
        *known = None;
        let asked = Instant::now();
        let answer = tailscale.identify(self.local, self.remote).await;
        *known = Some((as_of(asked, &answer), answer.clone()));
        answer
    }

    /// What is known already, without waiting.
    fn known_on_tailnet(&self) -> Option<Result<Identity, Unidentified>> {
        let known = self.tailnet.try_lock().ok()?;
        fresh(&known, TAILNET_ANSWER_LIFETIME)
    }
}

/// From when on an answer ages: one that helps from the question on, a failure from its end on, for
/// callers that waited meanwhile shall not ask in vain as well.
fn as_of<T>(asked: Instant, answer: &Result<T, Unidentified>) -> Instant {
    if answer.is_ok() { asked } else { Instant::now() }
}

/// An answer that is not too old to be believed.
fn fresh<T: Clone>(
    known: &Option<(Instant, Result<T, Unidentified>)>,
    lifetime: Duration,
) -> Option<Result<T, Unidentified>> {
    let (since, answer) = known.as_ref()?;
    let lifetime = if answer.is_ok() {
        lifetime
    } else {
        FAILURE_LIFETIME
    };
    (since.elapsed() < lifetime).then(|| answer.clone())
}

/// Writes IPv4-mapped IPv6 addresses plainly, as the daemon knows them.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use conclave_raft::transport::certificates::Fingerprint;
    use conclave_types::grants::{Action, GrantsTable};

    /// A certificate that is valid for so long.
    pub(crate) fn shown(principal: &str, lifetime: Duration) -> ClientCertificate {
        ClientCertificate {
            principal: principal.parse().unwrap(),
            not_after: SystemTime::now() + lifetime,
            fingerprint: Fingerprint::of(principal.as_bytes()),
            device: None,
        }
    }

    fn connection(certificate: Option<&str>) -> ConnectionIdentity {
        let certificate = certificate.map(|principal| shown(principal, Duration::from_secs(3600)));
        ConnectionIdentity::new(
            "[::ffff:127.0.0.1]:8200".parse().unwrap(),
            "127.0.0.1:9".parse().unwrap(),
            certificate,
        )
    }

    #[tokio::test]
    async fn a_certificate_outranks_everything_and_brings_only_its_own_grants() {
        let table = |text| GrantsTable::from_toml(text).map_err(|fault| fault.to_string());
        let configured = Arc::new(ConfiguredGrants::new(table(
            r#""cn:auditor" = [{ action = ["audit"] }]"#,
        )));
        let identifier = Identifier::new(configured.clone(), Arc::default(), None, Development::enabled());
        let auditor = identifier
            .identify(&connection(Some("cn:auditor")))
            .await
            .unwrap();
        assert!(
            auditor.grants.allows_cluster(Action::Audit) && !auditor.grants.allows_cluster(Action::Operate)
        );
        let nobody = identifier.identify(&connection(Some("cn:nobody"))).await.unwrap();
        assert!(nobody.grants.is_empty());
        let dev = identifier.identify(&connection(None)).await.unwrap();
        assert_eq!(dev.principal, Principal::dev());

        configured.reload(table(r#""cn:auditor" = []"#));
        assert!(
            identifier
                .identify(&connection(Some("cn:auditor")))
                .await
                .unwrap()
                .grants
                .is_empty()
        );
    }

    #[tokio::test]
    async fn a_certificate_that_expired_names_nobody() {
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let identifier = Identifier::new(configured, Arc::default(), None, Development::enabled());
        let mut connection = connection(None);
        connection.certificate = Some(shown("cn:a", Duration::ZERO));
        assert!(matches!(
            identifier.identify(&connection).await,
            Err(Unidentified::CertificateExpired)
        ));
    }

    #[tokio::test]
    async fn a_certificate_that_was_revoked_names_nobody() {
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let certificates = Arc::new(Certificates::default());
        let identifier = Identifier::new(configured, certificates.clone(), None, Development::enabled());
        let connection = connection(Some("cn:a"));
        assert!(identifier.identify(&connection).await.is_ok());
        certificates.revoke([Fingerprint::of(b"cn:a").start()]);
        assert!(matches!(
            identifier.identify(&connection).await,
            Err(Unidentified::CertificateRevoked)
        ));
    }

    #[tokio::test]
    async fn without_a_source_nobody_is_known() {
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let identifier = Identifier::new(configured, Arc::default(), None, Development::disabled());
        assert!(matches!(
            identifier.identify(&connection(None)).await,
            Err(Unidentified::NoCertificate)
        ));
    }

    #[test]
    fn a_token_is_all_that_counts_where_one_is_wanted() {
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let identifier = Identifier::new(configured, Arc::default(), None, Development::enabled());
        let by = |token: Option<&[u8]>| {
            let identified = identifier.identify_by_token(&connection(Some("cn:a")), token);
            identified.map(|identity| identity.principal.to_string())
        };
        assert_eq!(by(Some(b"root")).unwrap(), "token:root");
        for none in [None, Some(&b""[..])] {
            assert!(matches!(by(none), Err(Unidentified::TokenMissing)));
        }
        assert!(matches!(by(Some(b"Root")), Err(Unidentified::TokenUnknown)));
    }

    #[test]
    fn mapped_addresses_are_written_plainly() {
        assert_eq!(connection(None).local.to_string(), "127.0.0.1:8200");
    }
}
