//! The mutual TLS 1.3 configuration and certificate verification between nodes.
//!
//! A node is identified by the single URI name `conclave://CLUSTER/NODE` in a certificate from the node CA.
//! Both sides reject a certificate that lacks exactly one such name, belongs to another cluster or CA, is
//! outside its validity period, or was revoked by the cluster or in a CRL. Sessions are never resumed, so
//! every connection is verified against the current CA. A node does not load a certificate that its peers
//! would reject.

use super::{
    certificate_validity::CertificateValidity,
    certificates::{CertificatePresenter, CertificateUseGuard, Certificates, Fingerprint},
    revocation_lists::RevocationLists,
};
use crate::metric_definitions;
use conclave_files::{
    FileError,
    certificate::{AltName, CertificateInfo, system_time},
    certificate_flaws::{CertificateFlaw, describe_tls_error, explain_error},
    chain_expiry::{ChainExpiry, read_all},
    pem,
};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error as TlsError, OtherError,
    RootCertStore, ServerConfig, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature},
    server::{
        NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    version::TLS13,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::{
    fmt,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock},
    time::SystemTime,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::CancellationToken;

/// The scheme of the URI that names a node in its certificate.
pub const NODE_URI_SCHEME: &str = "conclave://";

/// The PEM files that a node authenticates with.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The node certificate, followed by intermediates.
    pub certificate: PathBuf,
    /// Its private key.
    pub private_key: PathBuf,
    /// The certificates of the node CA.
    pub authority: PathBuf,
    /// The sources of revoked certificates.
    pub revocations: Revocations,
    /// Whether this node is the whole cluster. It is then never a TLS client, so a server-only certificate is
    /// enough.
    pub is_alone: bool,
}

/// The sources of certificates that are rejected although their CA signed them.
#[derive(Clone, Default)]
pub struct Revocations {
    /// A file with the CA's revocation lists.
    pub lists: Option<PathBuf>,
    /// The cluster's own revocations, as reported from the state, and the certificates in use.
    pub certificates: Arc<Certificates>,
}

impl fmt::Debug for Revocations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lists.fmt(f)
    }
}

/// A node's name as its certificate states it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertifiedName {
    /// The configured name of the cluster.
    pub cluster: String,
    /// The configured name of the node.
    pub node: String,
}

impl fmt::Display for CertifiedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{NODE_URI_SCHEME}{}/{}", self.cluster, self.node)
    }
}

/// Why certificates cannot be used. Messages name the file.
#[derive(Debug, thiserror::Error)]
pub enum CertificateLoadError {
    /// A file cannot be read, or does not hold what it should.
    #[error(transparent)]
    File(#[from] FileError),
    /// The certificate does not match the key, the CA or this node.
    #[error("{certificate}: {reason}")]
    Unusable { certificate: PathBuf, reason: String },
    /// The revocation lists cannot be used.
    #[error("{0}")]
    Lists(String),
}

/// Why a certificate names no node of this cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertifiedNameError {
    /// It cannot be parsed.
    #[error("the certificate cannot be parsed")]
    Malformed,
    /// It is no node certificate.
    #[error("the certificate is not a node certificate: it has no name conclave://CLUSTER/NODE")]
    Missing,
    /// It has more than one node's name.
    #[error("the certificate has more than one name conclave://CLUSTER/NODE")]
    Multiple,
    /// The name is not of the form `conclave://CLUSTER/NODE`.
    #[error("the certificate's name {0:?} is not of the form conclave://CLUSTER/NODE")]
    Form(String),
    /// It belongs to another cluster.
    #[error("the certificate belongs to cluster {0:?}")]
    OtherCluster(String),
}

/// This node's certificates, reloadable while it runs.
pub struct NodeTls {
    files: TlsFiles,
    local_name: CertifiedName,
    current: RwLock<TlsConfigs>,
}

impl NodeTls {
    /// Reads the files, and checks that the certificate names this node.
    ///
    /// # Errors
    /// The error says which file is unusable, and why.
    pub fn load(files: TlsFiles, local_name: CertifiedName) -> Result<Self, CertificateLoadError> {
        let current = TlsConfigs::load(&files, &local_name)?;
        current.log_warnings();
        let current = RwLock::new(current);
        Ok(Self {
            files,
            local_name,
            current,
        })
    }

    /// Reloads the files. Connections that were opened with the old ones are closed.
    ///
    /// # Errors
    /// A file is unusable. The old certificates then stay in use.
    pub fn reload(&self) -> Result<(), CertificateLoadError> {
        let new_configs = TlsConfigs::load(&self.files, &self.local_name)?;
        new_configs.log_warnings();
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *current, new_configs)
            .reload_token
            .cancel();
        Ok(())
    }

    /// A defect of this node's certificate that is tolerated only because it has no peers.
    pub fn flaw(&self) -> Option<CertificateFlaw> {
        self.current().flaw
    }

    /// The configuration for new connections.
    pub(crate) fn current(&self) -> TlsConfigs {
        self.current
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// The name that a verified certificate proves.
    ///
    /// # Errors
    /// See [`CertifiedNameError`].
    pub fn peer_name(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<String, CertifiedNameError> {
        let end_entity = chain
            .and_then(|chain| chain.first())
            .ok_or(CertifiedNameError::Missing)?;
        Ok(certified_name_in(end_entity, &self.local_name.cluster)?.node)
    }
}

/// A placeholder for the server name that rustls requires. It is never sent or compared, because nodes are
/// identified by URI.
pub fn placeholder_server_name() -> ServerName<'static> {
    ServerName::try_from("node.invalid").expect("a constant that is a valid DNS name")
}

/// The node that a certificate names.
///
/// # Errors
/// Refuses a certificate without exactly one node's name, or whose name is malformed.
pub fn certified_name(certificate: &CertificateDer<'_>) -> Result<CertifiedName, CertifiedNameError> {
    let names = read_certificate(certificate)?
        .alt_names
        .ok_or(CertifiedNameError::Malformed)?;
    let mut nodes = names.iter().filter_map(|name| match name {
        AltName::Uri(uri) => uri.strip_prefix(NODE_URI_SCHEME),
        _ => None,
    });
    let name = nodes.next().ok_or(CertifiedNameError::Missing)?;
    if nodes.next().is_some() {
        return Err(CertifiedNameError::Multiple);
    }
    match name.split_once('/') {
        Some((cluster, node))
            if !cluster.is_empty()
                && !node.is_empty()
                && !node.contains('/')
                && !name.contains(char::is_control) =>
        {
            Ok(CertifiedName {
                cluster: cluster.to_owned(),
                node: node.to_owned(),
            })
        }
        _ => Err(CertifiedNameError::Form(name.to_owned())),
    }
}

fn read_certificate(der: &[u8]) -> Result<CertificateInfo, CertifiedNameError> {
    CertificateInfo::from_der(der).ok_or(CertifiedNameError::Malformed)
}

fn certified_name_in(
    certificate: &CertificateDer<'_>,
    cluster: &str,
) -> Result<CertifiedName, CertifiedNameError> {
    let name = certified_name(certificate)?;
    if name.cluster == cluster {
        Ok(name)
    } else {
        Err(CertifiedNameError::OtherCluster(name.cluster))
    }
}

/// The TLS configuration from one load of the files.
#[derive(Clone)]
pub(crate) struct TlsConfigs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// Connections close at the certificate's own expiry, because rustls still accepts an expired trust anchor.
    leaf_expires: SystemTime,
    chain_expires: SystemTime,
    cas: Arc<[CertificateInfo]>,
    /// Canceled when a reload replaces this configuration.
    reload_token: CancellationToken,
    lists: RevocationLists,
    certificates: Arc<Certificates>,
    flaw: Option<CertificateFlaw>,
    /// Lists this node's own certificate as in use.
    _use_guard: Arc<CertificateUseGuard>,
}

impl TlsConfigs {
    /// Accepts connections of nodes.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.server))
    }

    /// Connects to nodes. The caller compares the name that the certificate proves.
    pub(crate) fn connector(&self) -> TlsConnector {
        TlsConnector::from(Arc::clone(&self.client))
    }

    /// When this node's own certificate or a CA above it expires.
    pub(crate) fn expires(&self) -> SystemTime {
        self.chain_expires
    }

    /// Records a peer's certificate as in use, and returns the tracker of the connection's validity.
    ///
    /// # Errors
    /// The peer's certificate names no node.
    pub(crate) fn track_validity(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
        peer: &str,
    ) -> Result<CertificateValidity, CertifiedNameError> {
        let end_entity = chain
            .and_then(|chain| chain.first())
            .ok_or(CertifiedNameError::Missing)?;
        let certificate = read_certificate(end_entity)?;
        let peer_expiry = system_time(certificate.not_after_s);
        let chain_expiry = ChainExpiry::of(chain.unwrap_or_default(), &self.cas);
        self.certificates.note_node_key(&certificate.public_key);
        let use_guard = self.certificates.in_use(
            Fingerprint::of(end_entity),
            certified_name(end_entity)?.to_string(),
            CertificatePresenter::Node(peer.to_owned()),
            chain_expiry.map_or(peer_expiry, |expiry| system_time(expiry.not_after_s)),
        );
        Ok(
            CertificateValidity::begin(&self.reload_token, self.leaf_expires.min(peer_expiry))
                .unless_revoked(use_guard),
        )
    }

    fn log_warnings(&self) {
        for warning in &self.lists.remarks {
            tracing::warn!("{warning}");
        }
        metric_definitions::revocation_lists_expire("nodes", self.lists.expires);
    }

    fn load(files: &TlsFiles, local_name: &CertifiedName) -> Result<Self, CertificateLoadError> {
        let chain = pem::certificates(&files.certificate)?;
        let key = pem::private_key(&files.private_key)?;
        let ca_certificates = pem::certificates(&files.authority)?;
        let lists = files.revocations.lists.as_deref();
        let lists = lists.map_or_else(
            || Ok(RevocationLists::default()),
            |path| RevocationLists::read(path, &ca_certificates).map_err(CertificateLoadError::Lists),
        )?;
        let cas = read_all(&ca_certificates);
        let mut roots = RootCertStore::empty();
        for ca in ca_certificates {
            roots.add(ca).map_err(|error| FileError {
                path: files.authority.clone(),
                line: None,
                reason: error.to_string(),
            })?;
        }
        let load_error = |reason: String| CertificateLoadError::Unusable {
            certificate: files.certificate.clone(),
            reason,
        };
        let name = certified_name(&chain[0]).map_err(|error| load_error(error.to_string()))?;
        if &name != local_name {
            return Err(load_error(format!(
                "it names {name}, but this node is {local_name}"
            )));
        }
        let trust = Trust {
            roots: Arc::new(roots),
            lists,
            certificates: Arc::clone(&files.revocations.certificates),
            cluster: local_name.cluster.clone(),
        };
        Self::build(chain, key, trust, cas, files.is_alone)
            .map_err(|error| load_error(describe_tls_error(&error)))
    }

    fn build(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        trust: Trust,
        cas: Vec<CertificateInfo>,
        is_alone: bool,
    ) -> Result<Self, TlsError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let (lists, certificates) = (trust.lists.clone(), Arc::clone(&trust.certificates));
        let nodes = Arc::new(NodeVerifier::new(trust, &provider)?);
        // Verify this node's own certificate as its peers would, in both roles.
        let is_for_one_use = |error: &TlsError| {
            matches!(
                error,
                TlsError::InvalidCertificate(
                    CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
                )
            )
        };
        let server_check = nodes.verify_server_cert(
            &chain[0],
            &chain[1..],
            &placeholder_server_name(),
            &[],
            UnixTime::now(),
        );
        let client_check = nodes.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
        let flaw = match (server_check.map(drop), client_check.map(drop)) {
            (Ok(()), Err(error)) if is_alone && is_for_one_use(&error) => Some(CertificateFlaw::OneUseAlone),
            (Err(error), _) | (_, Err(error)) if is_for_one_use(&error) => {
                return Err(CertificateFlaw::OneUseAlone.into());
            }
            (Err(error), _) | (_, Err(error)) => return Err(error),
            (Ok(()), Ok(())) => None,
        };
        let tls_error = |error: CertifiedNameError| TlsError::General(error.to_string());
        let certificate = read_certificate(&chain[0]).map_err(tls_error)?;
        let (leaf_expires, chain_expiry) = (
            system_time(certificate.not_after_s),
            ChainExpiry::of(&chain, &cas),
        );
        let chain_expires = chain_expiry
            .as_ref()
            .map_or(leaf_expires, |expiry| system_time(expiry.not_after_s));
        let name = certified_name(&chain[0]).map_err(tls_error)?.to_string();
        certificates.note_node_key(&certificate.public_key);
        let use_guard = certificates.in_use(
            Fingerprint::of(&chain[0]),
            name,
            CertificatePresenter::Itself,
            chain_expires,
        );
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&nodes) as Arc<dyn ClientCertVerifier>)
            .with_single_cert(chain.clone(), key.clone_key())?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(nodes)
            .with_client_auth_cert(chain, key)?;
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        certificates.own_expiry.send_replace(chain_expiry);
        Ok(Self {
            server: Arc::new(server),
            client: Arc::new(client),
            leaf_expires,
            chain_expires,
            cas: cas.into(),
            reload_token: CancellationToken::new(),
            lists,
            certificates,
            flaw,
            _use_guard: Arc::new(use_guard),
        })
    }
}

/// The inputs for verifying other nodes' certificates.
struct Trust {
    roots: Arc<RootCertStore>,
    lists: RevocationLists,
    certificates: Arc<Certificates>,
    cluster: String,
}

/// Verifies servers and clients alike: the chain by web PKI rules, then the node name instead of a host name.
struct NodeVerifier {
    chain: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    trust: Trust,
}

impl NodeVerifier {
    fn new(trust: Trust, provider: &Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let chain =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&trust.roots), Arc::clone(provider))
                .build()
                .map_err(|error| TlsError::General(error.to_string()))?;
        Ok(Self {
            chain,
            algorithms: provider.signature_verification_algorithms,
            trust,
        })
    }

    /// The checks after the chain: revocation and the node name.
    fn verify_presented(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), TlsError> {
        if self.trust.certificates.is_revoked(&Fingerprint::of(end_entity))
            || self.trust.lists.is_revoked(end_entity, intermediates)
        {
            return Err(CertificateError::Revoked.into());
        }
        certified_name_in(end_entity, &self.trust.cluster)
            .map(drop)
            .map_err(|error| {
                TlsError::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
            })
    }
}

impl fmt::Debug for NodeVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeVerifier")
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let explain = |error| explain_error(end_entity, error);
        let certificate = ParsedCertificate::try_from(end_entity).map_err(explain)?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.trust.roots,
            intermediates,
            now,
            self.algorithms.all,
        )
        .map_err(explain)?;
        self.verify_presented(end_entity, intermediates)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(TlsError::General("TLS 1.2 is not supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for NodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let verification = self
            .chain
            .verify_client_cert(end_entity, intermediates, now)
            .map_err(|error| explain_error(end_entity, error))?;
        self.verify_presented(end_entity, intermediates)?;
        Ok(verification)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(TlsError::General("TLS 1.2 is not supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    CertificateLoadError as CertificateFault, CertifiedNameError as NameFault,
    placeholder_server_name as unnamed_server,
};

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, SanType};

    fn certificate(uris: &[&str]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.subject_alt_names = uris
            .iter()
            .map(|uri| SanType::URI((*uri).try_into().unwrap()))
            .collect();
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().clone()
    }

    #[test]
    fn the_expiry_is_read_from_the_certificate() {
        let mut params = CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
        let signed = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(read_certificate(signed.der()).unwrap().not_after_s, 1_609_459_200);
    }

    #[test]
    fn a_certificate_must_name_exactly_one_node() {
        let name = certified_name(&certificate(&["https://other.example", "conclave://blue/n1"])).unwrap();
        assert_eq!((name.cluster.as_str(), name.node.as_str()), ("blue", "n1"));
        assert_eq!(
            certified_name(&certificate(&["https://x.example"])),
            Err(CertifiedNameError::Missing)
        );
        assert_eq!(
            certified_name(&certificate(&["conclave://blue/n1", "conclave://blue/n2"])),
            Err(CertifiedNameError::Multiple)
        );
        for malformed in [
            "conclave://blue",
            "conclave://blue/",
            "conclave:///n1",
            "conclave://blue/n1/x",
        ] {
            assert!(
                matches!(
                    certified_name(&certificate(&[malformed])),
                    Err(CertifiedNameError::Form(_))
                ),
                "{malformed}"
            );
        }
        assert_eq!(
            certified_name_in(&certificate(&["conclave://green/n1"]), "blue"),
            Err(CertifiedNameError::OtherCluster("green".into()))
        );
    }
}
