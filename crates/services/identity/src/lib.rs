//! Authentication of callers. A connection has one identity from one source, and the permissions of two
//! identities are never combined (rule 12). The sources are, in order of precedence:
//!
//! 1. A token in the request, for APIs that authenticate by token. There the connection's identity is
//!    ignored.
//! 2. A client certificate (`handshake`, `certificate`) or a device certificate (`device`). A certificate
//!    that only a role of the cert auth method trusts names no principal (`cert_roles`).
//! 3. The tailnet, if the connection arrived through it (`tailscale`).
//! 4. In a development cluster, any other caller on loopback (`development`).
//!
//! A proxy rules out the last two, and also the second if it terminates TLS ([`IdentitySources`]). No header names a
//! caller. An unauthenticated caller is rejected, logged and counted, and adds nothing to the Raft log.
//!
//! May depend on `conclave-seal`, `conclave-config`, `conclave-proto`, `conclave-connector`, `conclave-pki`
//! and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod authz_preconditions;
mod caller;
mod cert_roles;
mod certificate;
mod certificate_check;
mod client_verifier;
mod crud;
mod decision;
mod development;
mod device;
#[cfg(test)]
mod fuzz;
mod handshake;
pub mod jwt;
pub mod policy_point;
mod revocations;
mod socket_owner;
mod source;
mod tailscale;

pub use authz_preconditions::{
    Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, PreconditionGranularity,
};
pub use caller::{ApiKind, Caller};
pub use cert_roles::{CHAIN_MAX, CertRoleLookup, RoleTrustStore, check_validity_and_usage, is_ca};
pub use certificate::ClientCertificate;
pub use certificate_check::{CertificateCheck, UNCHECKED};
pub use client_verifier::ClientVerifier;
pub use crud::{CrudConfigError, CrudSettings, Provider};
pub use decision::{Decision, Effect};
pub use development::DevelopmentMode;
pub use device::{AuthenticatedCaller, DeviceRegistry, PresentedDeviceCertificate};
pub use handshake::Handshake;
pub use policy_point::{DecisionPointError, PolicyDecisionPoint, Verdict};
pub use revocations::{Revocations, RevokeError, RevokedCertificate};
pub use source::source_of;
pub use tailscale::Tailscale;

use conclave_raft::transport::certificates::Certificates;
use conclave_types::grants::{ConfiguredGrants, Grants, Principal};
use rustls_pki_types::CertificateDer;
use std::{
    net::SocketAddr,
    sync::{Arc, PoisonError, RwLock},
    time::{Duration, Instant, SystemTime},
};
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant as Deadline, timeout},
};

/// An authenticated principal and its grants.
#[derive(Clone)]
pub struct Identity {
    /// The caller's name.
    pub principal: Principal,
    /// The caller's tailnet node, if known.
    pub device: Option<String>,
    /// What the caller may do.
    pub grants: Arc<Grants>,
}

/// Why authentication failed. The reason is logged but not sent to the caller.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallerAuthError {
    /// The caller has neither a certificate nor a tailnet address.
    #[error("no client certificate was presented")]
    NoCertificate,
    /// The API requires a token and none was presented.
    #[error("no token was presented")]
    TokenMissing,
    /// The caller is behind a proxy that terminates TLS, and presented no token.
    #[error(
        "no token was presented, and nothing else identifies a caller behind a proxy that terminates TLS"
    )]
    BehindProxy,
    /// The token is unknown or not valid here.
    #[error("the presented token is unknown")]
    TokenUnknown,
    /// The certificate expired while its connection was open.
    #[error("the client certificate expired")]
    CertificateExpired,
    /// The certificate was revoked while its connection was open.
    #[error("the client certificate was revoked")]
    CertificateRevoked,
    /// The certificate is linked to a disabled entity.
    #[error("the client certificate belongs to a disabled person")]
    CertificateLockedOut,
    /// Only a role of the cert auth method trusts the certificate.
    #[error(
        "the client certificate was not issued by a client CA (`tls.client_authority`), so it is valid \
         only for logging in with `auth/cert`"
    )]
    CertificateOfRole,
    /// The device is deleted or not approved, or this cluster did not sign its certificate.
    #[error(
        "the device certificate is not valid: the device was deleted or is not approved, or this cluster \
         did not sign it"
    )]
    DeviceUnknown,
    /// The node cannot authenticate the caller now. This is an outage, not a denial.
    #[error(transparent)]
    Unjudged(#[from] AuthzError),
    /// The connection did not arrive through the tailnet.
    #[error("no client certificate was presented, and the connection did not arrive through the tailnet")]
    NotOnTailnet,
    /// The Tailscale daemon is unreachable.
    #[error("cannot query the Tailscale daemon at {socket}: {reason}")]
    DaemonGone { socket: String, reason: String },
    /// The daemon forwards tailnet connections over loopback, and this connection is not one of them.
    #[error(
        "no client certificate was presented, and this loopback connection was not forwarded by the \
         Tailscale daemon (userspace networking)"
    )]
    UserspaceNetworking,
    /// The daemon does not know the caller.
    #[error("the Tailscale daemon does not know the caller")]
    UnknownToDaemon,
    /// The daemon's response is invalid.
    #[error("the Tailscale daemon's response is invalid: {0}")]
    UnusableAnswer(String),
    /// Too many callers are waiting for the daemon.
    #[error("too many callers are waiting for the Tailscale daemon")]
    TooManyWaiting,
}

impl CallerAuthError {
    /// The reason as a metric label, without details.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::NoCertificate => "no_certificate",
            Self::TokenMissing => "token_missing",
            Self::BehindProxy => "behind_proxy",
            Self::TokenUnknown => "token_unknown",
            Self::CertificateRevoked => "certificate_revoked",
            Self::CertificateLockedOut => "certificate_locked_out",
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

/// Authenticates connections by trying the identity sources in order.
pub struct Authenticator {
    grants: Arc<ConfiguredGrants>,
    certificates: Arc<Certificates>,
    tailscale: Option<Tailscale>,
    waiting_for_tailscale: Semaphore,
    development: DevelopmentMode,
    providers: jwt::ProviderCache,
    devices: Option<Arc<dyn DeviceRegistry>>,
    certificate_checks: RwLock<Arc<[Arc<dyn CertificateCheck>]>>,
}

/// A connection's addresses and client certificate, and its cached tailnet identity.
pub struct ConnectionIdentity {
    /// The socket's own address.
    pub local: SocketAddr,
    /// The caller's address, which a configured proxy may have reported.
    pub remote: SocketAddr,
    /// The client certificate, if it names a principal.
    pub certificate: Option<ClientCertificate>,
    /// The presented chain, leaf first, for the cert auth method. Empty unless the client proved that it has
    /// the key.
    pub for_logins: Arc<[CertificateDer<'static>]>,
    /// Whether only a role trusts the certificate. Such a connection has no identity.
    is_of_role: bool,
    /// Whether the request must be authenticated by a credential that it carries.
    is_anonymous: bool,
    sources: IdentitySources,
    tailnet: Mutex<Option<(Instant, Result<Identity, CallerAuthError>)>>,
}

/// The properties of a connection that may identify its caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IdentitySources {
    /// The certificate or the address: the client connected directly.
    All,
    /// Only the certificate: the address is a proxy's, or a proxy reported it.
    Certificate,
    /// Neither: a proxy terminates TLS.
    None,
}

/// How long a connection's tailnet identity is cached.
const TAILNET_IDENTITY_TTL: Duration = Duration::from_secs(10);
/// How long a failure is cached, so that callers do not each wait for a hung daemon.
const FAILURE_TTL: Duration = Duration::from_secs(1);
/// The total timeout of authenticating a tailnet caller.
const TAILNET_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum number of callers that wait for the daemon. Further ones are rejected.
const TAILSCALE_WAITERS_MAX: usize = 256;

impl Authenticator {
    /// Creates a node's authenticator.
    pub fn new(
        grants: Arc<ConfiguredGrants>,
        certificates: Arc<Certificates>,
        tailscale: Option<Tailscale>,
        development: DevelopmentMode,
    ) -> Self {
        Self {
            grants,
            certificates,
            tailscale,
            waiting_for_tailscale: Semaphore::new(TAILSCALE_WAITERS_MAX),
            development,
            providers: jwt::ProviderCache::default(),
            devices: None,
            certificate_checks: RwLock::default(),
        }
    }

    /// Adds the device registry, which enables device certificates.
    pub fn with_device_registry(self, devices: Arc<dyn DeviceRegistry>) -> Self {
        Self {
            devices: Some(devices),
            ..self
        }
    }

    /// Adds a check that client certificates must pass.
    pub fn add_certificate_check(&self, check: Arc<dyn CertificateCheck>) {
        let mut checks = self
            .certificate_checks
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        *checks = checks.iter().cloned().chain([check]).collect();
    }

    /// Whether this is a development cluster, in which every local process has all permissions.
    pub fn is_for_development(&self) -> bool {
        self.development.is_for_development()
    }

    /// Whether callers can authenticate by their tailnet address.
    pub fn uses_tailnet(&self) -> bool {
        self.tailscale.is_some()
    }

    /// The cache of identity providers, for APIs that verify JWTs.
    pub fn providers(&self) -> &jwt::ProviderCache {
        &self.providers
    }

    /// A value that changes whenever this node loads different grants or another revoked certificate.
    pub fn access_version(&self) -> (String, usize) {
        (self.grants.status().digest, self.certificates.revoked_count())
    }

    /// Authenticates a connection's caller. It gets the current configured grants, not those from when the
    /// connection opened.
    pub async fn authenticate(
        &self,
        connection: &ConnectionIdentity,
        deadline: Deadline,
    ) -> Result<AuthenticatedCaller, CallerAuthError> {
        let certificate = connection.certificate.as_ref();
        let Some(device) = certificate.and_then(|certificate| certificate.device.clone()) else {
            let mut caller = AuthenticatedCaller::from(self.identify(connection).await?);
            if certificate.is_some() {
                caller.basis = self.run_certificate_checks(connection, deadline).await?;
            }
            return Ok(caller);
        };
        certificate.map_or(Ok(()), |certificate| self.check_certificate(certificate))?;
        let devices = self.devices.as_ref().ok_or(CallerAuthError::DeviceUnknown)?;
        let caller = devices
            .recognise(device, connection.remote.ip(), deadline)
            .await?;
        caller.ok_or(CallerAuthError::DeviceUnknown)
    }

    /// Whether the connection has a client certificate that fails a [`CertificateCheck`].
    pub async fn is_locked_out(&self, connection: &ConnectionIdentity, deadline: Deadline) -> bool {
        connection
            .certificate
            .as_ref()
            .is_some_and(|certificate| !certificate.is_device())
            && self.run_certificate_checks(connection, deadline).await.is_err()
    }

    async fn run_certificate_checks(
        &self,
        connection: &ConnectionIdentity,
        deadline: Deadline,
    ) -> Result<AuthzPreconditions, CallerAuthError> {
        let checks = self
            .certificate_checks
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let mut basis = AuthzPreconditions::default();
        for check in checks.iter() {
            basis = check.check(connection, basis, deadline).await?;
        }
        Ok(basis)
    }

    fn check_certificate(&self, certificate: &ClientCertificate) -> Result<(), CallerAuthError> {
        if certificate.not_after < SystemTime::now() {
            return Err(CallerAuthError::CertificateExpired);
        }
        if self.certificates.is_revoked(&certificate.fingerprint) {
            return Err(CallerAuthError::CertificateRevoked);
        }
        Ok(())
    }

    /// Authenticates a caller that is not a device.
    async fn identify(&self, connection: &ConnectionIdentity) -> Result<Identity, CallerAuthError> {
        if connection.is_anonymous {
            return Err(CallerAuthError::TokenMissing);
        }
        if connection.is_behind_terminating_proxy() {
            return Err(CallerAuthError::BehindProxy);
        }
        if connection.is_of_role {
            return Err(CallerAuthError::CertificateOfRole);
        }
        if let Some(certificate) = &connection.certificate {
            self.check_certificate(certificate)?;
            if certificate.device.is_some() {
                return Err(CallerAuthError::DeviceUnknown);
            }
            return Ok(Identity {
                principal: certificate.principal.clone(),
                device: None,
                grants: self.grants.of(&certificate.principal),
            });
        }
        if connection.sources != IdentitySources::All {
            return Err(CallerAuthError::NoCertificate);
        }
        if let Some(tailscale) = &self.tailscale {
            return match connection.cached_tailnet_identity() {
                Some(identity) => identity,
                None => self.identify_by_tailscale(tailscale, connection).await,
            };
        }
        self.development
            .identity(connection.remote)
            .ok_or(CallerAuthError::NoCertificate)
    }

    /// Authenticates a caller by a development cluster's root token, which is not valid through a proxy. The connection's
    /// identity is ignored.
    pub fn identify_by_token(
        &self,
        connection: &ConnectionIdentity,
        token: Option<&[u8]>,
    ) -> Result<Identity, CallerAuthError> {
        let token = token.filter(|token| !token.is_empty());
        let token = token.ok_or(CallerAuthError::TokenMissing)?;
        self.development
            .identity_by_token(connection.remote, token)
            .filter(|_| connection.sources == IdentitySources::All)
            .ok_or(CallerAuthError::TokenUnknown)
    }

    async fn identify_by_tailscale(
        &self,
        tailscale: &Tailscale,
        connection: &ConnectionIdentity,
    ) -> Result<Identity, CallerAuthError> {
        let permit = self.waiting_for_tailscale.try_acquire();
        let _permit = permit.map_err(|_| CallerAuthError::TooManyWaiting)?;
        timeout(TAILNET_TIMEOUT, connection.tailnet_identity(tailscale))
            .await
            .unwrap_or_else(|_| Err(tailscale.daemon_unavailable("it does not respond")))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_device_registry`")]
    pub fn knowing(self, devices: Arc<dyn DeviceRegistry>) -> Self {
        self.with_device_registry(devices)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `authenticate`")]
    pub async fn recognise(
        &self,
        connection: &ConnectionIdentity,
        deadline: Deadline,
    ) -> Result<AuthenticatedCaller, CallerAuthError> {
        self.authenticate(connection, deadline).await
    }
}

impl ConnectionIdentity {
    /// A connection with these addresses and this client certificate.
    pub fn new(local: SocketAddr, remote: SocketAddr, certificate: Option<ClientCertificate>) -> Self {
        Self {
            local: canonical(local),
            remote: canonical(remote),
            certificate,
            for_logins: Arc::default(),
            is_of_role: false,
            is_anonymous: false,
            sources: IdentitySources::All,
            tailnet: Mutex::new(None),
        }
    }

    /// The same addresses without any identity: no certificate, no tailnet user, and not `dev`. A browser attaches those
    /// to every request of a page, regardless of the logged-in user.
    #[must_use]
    pub fn to_anonymous(&self) -> Self {
        Self {
            is_anonymous: true,
            sources: self.sources,
            ..Self::new(self.local, self.remote, None)
        }
    }

    /// The same connection, of which only `sources` may identify the caller.
    #[must_use]
    pub fn limited_to(self, sources: IdentitySources) -> Self {
        let connection = match sources {
            IdentitySources::None => Self::new(self.local, self.remote, None),
            IdentitySources::All | IdentitySources::Certificate => self,
        };
        Self {
            sources,
            ..connection
        }
    }

    /// Whether a proxy terminates the client's TLS, so that the client's certificate is unknown.
    pub fn is_behind_terminating_proxy(&self) -> bool {
        self.sources == IdentitySources::None
    }

    /// A connection after `handshake`, in which the client presented `chain`.
    pub fn after(
        handshake: &Handshake,
        (local, remote): (SocketAddr, SocketAddr),
        chain: &[CertificateDer<'static>],
    ) -> Self {
        let login_chain = if handshake.is_usable_for_login() {
            chain
        } else {
            &[]
        };
        Self {
            for_logins: login_chain.into(),
            is_of_role: handshake.is_trusted_only_by_role(),
            ..Self::new(local, remote, handshake.client().cloned())
        }
    }

    async fn tailnet_identity(&self, tailscale: &Tailscale) -> Result<Identity, CallerAuthError> {
        let mut cache = self.tailnet.lock().await;
        if let Some(identity) = cached_if_fresh(&cache, TAILNET_IDENTITY_TTL) {
            return identity;
        }
        *cache = None;
        let requested_at = Instant::now();
        let identity = tailscale.identify(self.local, self.remote).await;
        *cache = Some((cache_time(requested_at, &identity), identity.clone()));
        identity
    }

    /// The cached tailnet identity, without waiting.
    fn cached_tailnet_identity(&self) -> Option<Result<Identity, CallerAuthError>> {
        let cache = self.tailnet.try_lock().ok()?;
        cached_if_fresh(&cache, TAILNET_IDENTITY_TTL)
    }
}

/// The time from which a cached result ages. A success ages from the start of the request. A failure ages
/// from its end, so that callers who waited for it do not repeat it.
fn cache_time<T>(requested_at: Instant, response: &Result<T, CallerAuthError>) -> Instant {
    if response.is_ok() {
        requested_at
    } else {
        Instant::now()
    }
}

/// The cached result, unless it has expired.
fn cached_if_fresh<T: Clone>(
    cache: &Option<(Instant, Result<T, CallerAuthError>)>,
    lifetime: Duration,
) -> Option<Result<T, CallerAuthError>> {
    let (since, response) = cache.as_ref()?;
    let lifetime = if response.is_ok() { lifetime } else { FAILURE_TTL };
    (since.elapsed() < lifetime).then(|| response.clone())
}

/// Converts an IPv4-mapped IPv6 address to IPv4, as the daemon expects.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use conclave_raft::transport::certificates::Fingerprint;
    use conclave_types::grants::{Action, GrantsTable};

    /// A certificate that is valid for `lifetime`.
    pub(crate) fn certificate_valid_for(principal: &str, lifetime: Duration) -> ClientCertificate {
        ClientCertificate {
            principal: principal.parse().unwrap(),
            not_after: SystemTime::now() + lifetime,
            fingerprint: Fingerprint::of(principal.as_bytes()),
            device: None,
        }
    }

    fn connection(certificate: Option<&str>) -> ConnectionIdentity {
        let certificate =
            certificate.map(|principal| certificate_valid_for(principal, Duration::from_secs(3600)));
        ConnectionIdentity::new(
            "[::ffff:127.0.0.1]:8200".parse().unwrap(),
            "127.0.0.1:9".parse().unwrap(),
            certificate,
        )
    }

    #[tokio::test]
    async fn a_certificate_takes_precedence_and_has_only_its_own_grants() {
        let table = |text| GrantsTable::from_toml(text).map_err(|fault| fault.to_string());
        let configured = Arc::new(ConfiguredGrants::new(table(
            r#""cn:auditor" = [{ action = ["audit"] }]"#,
        )));
        let identifier = Authenticator::new(
            configured.clone(),
            Arc::default(),
            None,
            DevelopmentMode::enabled(),
        );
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
    async fn an_expired_certificate_does_not_authenticate() {
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let identifier = Authenticator::new(configured, Arc::default(), None, DevelopmentMode::enabled());
        let mut connection = connection(None);
        connection.certificate = Some(certificate_valid_for("cn:a", Duration::ZERO));
        assert!(matches!(
            identifier.identify(&connection).await,
            Err(CallerAuthError::CertificateExpired)
        ));
    }

    #[tokio::test]
    async fn a_revoked_certificate_does_not_authenticate() {
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let certificates = Arc::new(Certificates::default());
        let identifier =
            Authenticator::new(configured, certificates.clone(), None, DevelopmentMode::enabled());
        let connection = connection(Some("cn:a"));
        assert!(identifier.identify(&connection).await.is_ok());
        certificates.revoke([Fingerprint::of(b"cn:a").start()]);
        assert!(matches!(
            identifier.identify(&connection).await,
            Err(CallerAuthError::CertificateRevoked)
        ));
    }

    #[tokio::test]
    async fn authentication_fails_without_an_identity_source() {
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let identifier = Authenticator::new(configured, Arc::default(), None, DevelopmentMode::disabled());
        assert!(matches!(
            identifier.identify(&connection(None)).await,
            Err(CallerAuthError::NoCertificate)
        ));
    }

    #[test]
    fn token_authentication_ignores_the_connection() {
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let identifier = Authenticator::new(configured, Arc::default(), None, DevelopmentMode::enabled());
        let by = |token: Option<&[u8]>| {
            let identified = identifier.identify_by_token(&connection(Some("cn:a")), token);
            identified.map(|identity| identity.principal.to_string())
        };
        assert_eq!(by(Some(b"root")).unwrap(), "token:root");
        for none in [None, Some(&b""[..])] {
            assert!(matches!(by(none), Err(CallerAuthError::TokenMissing)));
        }
        assert!(matches!(by(Some(b"Root")), Err(CallerAuthError::TokenUnknown)));
    }

    #[test]
    fn ipv4_mapped_addresses_are_canonicalized() {
        assert_eq!(connection(None).local.to_string(), "127.0.0.1:8200");
    }
}
