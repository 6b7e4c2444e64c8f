//! A certificate authority (CA), and the certificates that it issues.

use super::{
    ClientName, CsrPublicKey, DeviceName, NodeName, certificate_pem, write_certificate, write_private_key,
};
use conclave_files::pem;
use conclave_types::random::random_bytes;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SanType, SerialNumber, string::Ia5String,
};
use std::{
    io,
    net::IpAddr,
    path::Path,
    time::{Duration, SystemTime},
};
use zeroize::Zeroizing;

/// What a CA may sign.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CaKind {
    /// Node certificates and the API's server certificates.
    Nodes,
    /// Client certificates.
    Clients,
    /// Device certificates.
    Devices,
}

/// A certificate's validity period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity {
    pub from: SystemTime,
    pub until: SystemTime,
}

/// A certificate authority with its private key.
pub struct CertificateAuthority {
    kind: CaKind,
    certificate_pem: String,
    private_key_pem: Zeroizing<String>,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its private key, as PEM.
pub struct IssuedCertificate {
    /// The certificate.
    pub certificate_pem: String,
    /// Its private key (PKCS #8).
    pub private_key_pem: Zeroizing<String>,
}

/// Why a CA or a certificate could not be created or loaded.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The name is not allowed in a certificate.
    #[error("{name:?} is not a valid name for a certificate")]
    Name { name: String },
    /// This CA does not sign that kind of certificate.
    #[error("the CA for {0} cannot sign this kind of certificate")]
    WrongAuthority(&'static str),
    /// Generating or parsing a key or certificate failed.
    #[error("cannot create or read a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// Reading or writing a file failed.
    #[error("{0}")]
    File(#[from] io::Error),
}

impl Validity {
    /// Valid for `days` from now, and backdated by an hour to allow for clock skew.
    pub fn days(days: u32) -> Self {
        let now = SystemTime::now();
        let day = Duration::from_secs(24 * 60 * 60);
        Self {
            from: now - Duration::from_secs(60 * 60),
            until: now + day * days,
        }
    }
}

impl CertificateAuthority {
    /// Generates a CA. `cluster` goes into its subject, for information only.
    pub fn generate(kind: CaKind, cluster: &str, validity: Validity) -> Result<Self, PkiError> {
        let key = KeyPair::generate()?;
        let name = match kind {
            // The name is the same in every cluster, because clients choose their certificate by it before
            // they know the cluster.
            CaKind::Devices => "Conclave machines CA".to_owned(),
            kind => format!("Conclave {} CA of {cluster}", kind.noun()),
        };
        let mut params = params(&name, validity);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?;
        let private_key_pem = Zeroizing::new(key.serialize_pem());
        Ok(Self {
            kind,
            certificate_pem: certificate.pem(),
            private_key_pem,
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads a CA from its PEM files.
    pub fn load(kind: CaKind, certificate: &Path, private_key: &Path) -> Result<Self, PkiError> {
        let chain = pem::certificates(certificate).map_err(io::Error::other)?;
        let chain = chain.iter().map(|der| certificate_pem(der)).collect();
        let key = Zeroizing::new(pem::private_key(private_key).map_err(io::Error::other)?);
        Self::from_pem(
            kind,
            chain,
            Zeroizing::new(KeyPair::try_from(&*key)?.serialize_pem()),
        )
    }

    /// Parses a CA's certificate and private key.
    pub fn from_pem(
        kind: CaKind,
        certificate_pem: String,
        private_key_pem: Zeroizing<String>,
    ) -> Result<Self, PkiError> {
        let issuer = Issuer::from_ca_cert_pem(&certificate_pem, KeyPair::from_pem(&private_key_pem)?)?;
        Ok(Self {
            kind,
            certificate_pem,
            private_key_pem,
            issuer,
        })
    }

    /// The CA certificate, which relying parties need.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The CA's private key (PKCS #8).
    pub fn private_key_pem(&self) -> &Zeroizing<String> {
        &self.private_key_pem
    }

    /// Writes certificate and key. Existing files are never overwritten.
    pub fn write(&self, certificate: &Path, private_key: &Path) -> Result<(), PkiError> {
        write_private_key(private_key, &self.private_key_pem)?;
        Ok(write_certificate(certificate, &self.certificate_pem)?)
    }

    /// Issues a node certificate, for both server and client authentication. It has no host name, because
    /// clients trust this CA too, and a stolen node certificate could otherwise impersonate the API.
    pub fn issue_node(&self, name: &NodeName, validity: Validity) -> Result<IssuedCertificate, PkiError> {
        self.require_kind(CaKind::Nodes)?;
        let mut params = params(name.node(), validity);
        params.subject_alt_names = vec![SanType::URI(ia5(&name.to_string())?)];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.issue(params)
    }

    /// Issues the API's server certificate. It is valid only for server authentication and names no node.
    pub fn issue_api_server(
        &self,
        hosts: &[String],
        validity: Validity,
    ) -> Result<IssuedCertificate, PkiError> {
        self.require_kind(CaKind::Nodes)?;
        let mut params = params("Conclave API", validity);
        params.subject_alt_names = host_names(hosts)?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.issue(params)
    }

    /// Issues a client certificate with exactly one name.
    pub fn issue_client(&self, name: &ClientName, validity: Validity) -> Result<IssuedCertificate, PkiError> {
        self.require_kind(CaKind::Clients)?;
        let name_error = || PkiError::Name {
            name: name.to_string(),
        };
        let mut params = params("Conclave client", validity);
        match name {
            ClientName::Uri(uri)
                if [NodeName::SCHEME, DeviceName::SCHEME]
                    .iter()
                    .any(|scheme| uri.starts_with(scheme)) =>
            {
                return Err(name_error());
            }
            ClientName::Uri(uri) => params.subject_alt_names = vec![SanType::URI(ia5(uri)?)],
            ClientName::Email(email) => params.subject_alt_names = vec![SanType::Rfc822Name(ia5(email)?)],
            ClientName::Dns(dns) => params.subject_alt_names = vec![SanType::DnsName(ia5(dns)?)],
            ClientName::CommonName(common_name) => {
                params
                    .distinguished_name
                    .push(DnType::CommonName, common_name.as_str());
            }
        }
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params)
    }

    /// Issues a device certificate for this public key, in PEM. The device ID is its only name.
    pub fn certify_device(
        &self,
        name: &DeviceName,
        key: &CsrPublicKey,
        validity: Validity,
    ) -> Result<String, PkiError> {
        self.require_kind(CaKind::Devices)?;
        let mut params = unnamed_params(validity);
        params.subject_alt_names = vec![SanType::URI(ia5(&name.to_string())?)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, key.public_key())
    }

    fn issue(&self, params: CertificateParams) -> Result<IssuedCertificate, PkiError> {
        let key = KeyPair::generate()?;
        Ok(IssuedCertificate {
            certificate_pem: self.sign(params, &key)?,
            private_key_pem: Zeroizing::new(key.serialize_pem()),
        })
    }

    fn sign(&self, mut params: CertificateParams, key: &impl PublicKeyData) -> Result<String, PkiError> {
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }

    fn require_kind(&self, kind: CaKind) -> Result<(), PkiError> {
        if self.kind == kind {
            Ok(())
        } else {
            Err(PkiError::WrongAuthority(self.kind.noun()))
        }
    }
}

impl IssuedCertificate {
    /// Writes certificate and key. Existing files are never overwritten.
    pub fn write(&self, certificate: &Path, private_key: &Path) -> Result<(), PkiError> {
        write_private_key(private_key, &self.private_key_pem)?;
        Ok(write_certificate(certificate, &self.certificate_pem)?)
    }
}

impl CaKind {
    fn noun(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Clients => "clients",
            Self::Devices => "devices",
        }
    }
}

fn params(common_name: &str, validity: Validity) -> CertificateParams {
    let mut params = unnamed_params(validity);
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn unnamed_params(validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = validity.from.into();
    params.not_after = validity.until.into();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.serial_number = Some(serial_number());
    params
}

/// A random serial number. Revocation lists identify certificates by it, and rcgen's default is derived from
/// the public key, so two certificates for one key would share it.
fn serial_number() -> SerialNumber {
    let mut random = random_bytes::<16>();
    // Make it positive and of constant length.
    random[0] = random[0] & 0x7f | 0x40;
    SerialNumber::from_slice(&random)
}

fn host_names(hosts: &[String]) -> Result<Vec<SanType>, PkiError> {
    hosts
        .iter()
        .map(|host| match host.parse::<IpAddr>() {
            Ok(address) => Ok(SanType::IpAddress(address)),
            Err(_) => Ok(SanType::DnsName(ia5(host)?)),
        })
        .collect()
}

fn ia5(name: &str) -> Result<Ia5String, PkiError> {
    Ia5String::try_from(name).map_err(|_| PkiError::Name {
        name: name.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{
        RootCertStore,
        client::{WebPkiServerVerifier, danger::ServerCertVerifier},
        server::WebPkiClientVerifier,
    };
    use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
    use std::{os::unix::fs::PermissionsExt, sync::Arc};
    use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

    fn der(pem: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
    }

    fn roots(authority: &CertificateAuthority) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(der(authority.certificate_pem())).unwrap();
        Arc::new(roots)
    }

    fn is_client_of(authority: &CertificateAuthority, issued: &IssuedCertificate) -> bool {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        WebPkiClientVerifier::builder_with_provider(roots(authority), provider)
            .build()
            .unwrap()
            .verify_client_cert(&der(&issued.certificate_pem), &[], UnixTime::now())
            .is_ok()
    }

    fn is_server_of(authority: &CertificateAuthority, issued: &IssuedCertificate, host: &str) -> bool {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        WebPkiServerVerifier::builder_with_provider(roots(authority), provider)
            .build()
            .unwrap()
            .verify_server_cert(
                &der(&issued.certificate_pem),
                &[],
                &ServerName::try_from(host.to_owned()).unwrap(),
                &[],
                UnixTime::now(),
            )
            .is_ok()
    }

    #[test]
    fn each_certificate_is_valid_only_for_its_own_use() {
        let nodes = CertificateAuthority::generate(CaKind::Nodes, "test", Validity::days(10)).unwrap();
        let clients = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(10)).unwrap();
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let node = nodes
            .issue_node(&NodeName::new("test", "a").unwrap(), Validity::days(1))
            .unwrap();
        let api = nodes.issue_api_server(&hosts, Validity::days(1)).unwrap();
        let client = clients
            .issue_client(&ClientName::parse("cn:app").unwrap(), Validity::days(1))
            .unwrap();

        assert!(is_client_of(&nodes, &node));
        for host in ["127.0.0.1", "localhost", "a", "test"] {
            assert!(
                !is_server_of(&nodes, &node, host),
                "a node certificate is accepted for the API at {host}"
            );
        }
        assert!(is_server_of(&nodes, &api, "localhost") && !is_client_of(&nodes, &api));
        assert!(!is_server_of(&nodes, &api, "elsewhere"));
        assert!(is_client_of(&clients, &client) && !is_client_of(&nodes, &client));
        assert!(!is_client_of(&clients, &node));
        assert!(
            nodes
                .issue_client(&ClientName::parse("cn:app").unwrap(), Validity::days(1))
                .is_err()
        );
        assert!(clients.issue_api_server(&hosts, Validity::days(1)).is_err());
        let posing = ClientName::parse("uri:conclave://test/a").unwrap();
        assert!(clients.issue_client(&posing, Validity::days(1)).is_err());
    }

    #[test]
    fn a_device_certificate_names_only_its_id_whatever_the_csr_requests() {
        let devices = CertificateAuthority::generate(CaKind::Devices, "test", Validity::days(10)).unwrap();
        let clients = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(10)).unwrap();
        let name = DeviceName::new("test", "n3Xk9").unwrap();
        let mut params = CertificateParams::new(["api.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let request = params.serialize_request(&KeyPair::generate().unwrap()).unwrap();
        let key = CsrPublicKey::of_request(&request.pem().unwrap()).unwrap();
        let certificate_pem = devices.certify_device(&name, &key, Validity::days(7)).unwrap();
        let certificate = der(&certificate_pem);
        let (_, parsed) = X509Certificate::from_der(&certificate).unwrap();
        assert_eq!(parsed.public_key().raw, key.der());
        let next = der(&devices.certify_device(&name, &key, Validity::days(7)).unwrap());
        let (_, next) = X509Certificate::from_der(&next).unwrap();
        assert_ne!(
            next.raw_serial(),
            parsed.raw_serial(),
            "each certificate has its own serial number"
        );
        assert_eq!(parsed.subject().iter().count(), 0);
        let names = parsed.subject_alternative_name().unwrap().unwrap();
        assert!(names.critical, "the certificate has no other name");
        assert_eq!(
            names.value.general_names,
            [GeneralName::URI("conclave-device://test/n3Xk9")]
        );
        assert!(!parsed.is_ca());
        let issued = IssuedCertificate {
            certificate_pem,
            private_key_pem: Zeroizing::default(),
        };
        assert!(is_client_of(&devices, &issued) && !is_server_of(&devices, &issued, "api.example"));
        assert!(clients.certify_device(&name, &key, Validity::days(7)).is_err());
        let client = ClientName::parse("cn:app").unwrap();
        assert!(devices.issue_client(&client, Validity::days(1)).is_err());
    }

    #[test]
    fn an_expired_certificate_is_rejected() {
        let clients = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(10)).unwrap();
        let hour = Duration::from_secs(3600);
        let past = Validity {
            from: SystemTime::now() - 2 * hour,
            until: SystemTime::now() - hour,
        };
        let client = clients
            .issue_client(&ClientName::parse("dns:app.example").unwrap(), past)
            .unwrap();
        assert!(!is_client_of(&clients, &client));
    }

    #[test]
    fn a_ca_is_read_back_and_files_are_never_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let (certificate, key) = (folder.path().join("ca.pem"), folder.path().join("ca.key"));
        let ca = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(10)).unwrap();
        ca.write(&certificate, &key).unwrap();
        assert_eq!(
            std::fs::metadata(&key).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert!(ca.write(&certificate, &key).is_err());

        let read = CertificateAuthority::load(CaKind::Clients, &certificate, &key).unwrap();
        let client = read
            .issue_client(
                &ClientName::parse("email:a@b.example").unwrap(),
                Validity::days(1),
            )
            .unwrap();
        assert!(is_client_of(&ca, &client));
    }

    #[test]
    fn non_ascii_names_are_rejected() {
        assert!(NodeName::new("test", "a/b").is_err());
        assert!(NodeName::new("", "a").is_err());
        assert!(ClientName::parse("cn:").is_none());
        assert!(ClientName::parse("cn:a\nb").is_none());
        assert!(ClientName::parse("tailscale:a").is_none());
    }
}
