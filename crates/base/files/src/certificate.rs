//! Reads the names and the validity period of an X.509 certificate. Reading verifies nothing.

use crate::{chain_expiry::ChainEntry, pem};
use rustls_pki_types::UnixTime;
use std::{
    net::IpAddr,
    path::Path,
    time::{Duration, SystemTime},
};
use x509_parser::{
    error::X509Error,
    prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate, X509Name},
};

/// Unauthenticated peers supply certificates, and formatting a huge name is slow.
const FORMATTED_NAME_BYTES_MAX: usize = 2_048;

/// What a certificate states. Times are in seconds since 1970.
#[derive(Clone, Debug)]
pub struct CertificateInfo {
    /// Such as `CN=Root, O=Example`.
    pub subject: String,
    pub issuer: String,
    /// Big-endian, without leading zeros.
    pub serial: Vec<u8>,
    /// `None` if the extension is malformed.
    pub alt_names: Option<Vec<AltName>>,
    /// The SubjectPublicKeyInfo in DER.
    pub public_key: Vec<u8>,
    /// `None` if it has no readable basic constraints.
    pub is_ca: Option<bool>,
    /// Whether its extended key usage is absent, or allows server authentication.
    pub is_for_servers: bool,
    pub is_for_clients: bool,
    pub not_before_s: i64,
    pub not_after_s: i64,
    pub chain_entry: ChainEntry,
}

/// A subject alternative name of a common type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AltName {
    /// A DNS name or an IP address.
    Host(String),
    Email(String),
    Uri(String),
}

impl CertificateInfo {
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let not_after_s = certificate.validity().not_after.timestamp();
        let mut chain_entry = ChainEntry {
            subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().as_raw().to_vec(),
            not_after_s,
            ..ChainEntry::default()
        };
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => chain_entry.key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(issuer) => {
                    chain_entry.issuer_key_id = issuer.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        let (is_for_servers, is_for_clients) = match certificate.extended_key_usage() {
            Ok(Some(usage)) if !usage.value.any => (usage.value.server_auth, usage.value.client_auth),
            Ok(_) => (true, true),
            Err(_) => (false, false),
        };
        let alt_names = certificate.subject_alternative_name().ok().map(|extension| {
            let names = extension
                .iter()
                .flat_map(|extension| &extension.value.general_names);
            names.filter_map(AltName::new).collect()
        });
        let constraints = certificate.basic_constraints().ok().flatten();
        Some(Self {
            subject: name_text(certificate.subject()),
            issuer: name_text(certificate.issuer()),
            serial: certificate.serial.to_bytes_be(),
            alt_names,
            public_key: certificate.public_key().raw.to_vec(),
            is_ca: constraints.map(|constraints| constraints.value.ca),
            is_for_servers,
            is_for_clients,
            not_before_s: certificate.validity().not_before.timestamp(),
            not_after_s,
            chain_entry,
        })
    }

    /// Reads the first certificate of a PEM text.
    pub fn from_pem(text: &str) -> Option<Self> {
        Self::from_der(pem::parse_certificates(text).ok()?.first()?)
    }

    /// Reads the first certificate of a PEM file.
    pub fn from_file(path: &Path) -> Option<Self> {
        Self::from_der(pem::certificates(path).ok()?.first()?)
    }

    pub fn is_self_issued(&self) -> bool {
        self.chain_entry.subject == self.chain_entry.issuer
    }

    /// Fails outside its validity period.
    pub fn check_validity(&self, time: UnixTime) -> Result<(), rustls::CertificateError> {
        let [not_before, not_after] = [self.not_before_s, self.not_after_s]
            .map(|time_s| UnixTime::since_unix_epoch(since_epoch(time_s)));
        if time < not_before {
            Err(rustls::CertificateError::NotValidYetContext { time, not_before })
        } else if time > not_after {
            Err(rustls::CertificateError::ExpiredContext { time, not_after })
        } else {
            Ok(())
        }
    }
}

impl AltName {
    fn new(name: &GeneralName<'_>) -> Option<Self> {
        match *name {
            GeneralName::DNSName(name) => Some(Self::Host(name.to_owned())),
            GeneralName::RFC822Name(name) => Some(Self::Email(name.to_owned())),
            GeneralName::URI(name) => Some(Self::Uri(name.to_owned())),
            GeneralName::IPAddress(bytes) => {
                let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = address.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                Some(Self::Host(address.ok()?.to_string()))
            }
            _ => None,
        }
    }

    pub fn into_text(self) -> String {
        let (Self::Host(text) | Self::Email(text) | Self::Uri(text)) = self;
        text
    }
}

/// Whether `issuer` has the right name and signed `certificate`. `None` if a certificate or the algorithm is unreadable.
pub fn is_signed_by(certificate: &[u8], issuer: &[u8]) -> Option<bool> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let (_, issuer) = X509Certificate::from_der(issuer).ok()?;
    if certificate.issuer().as_raw() != issuer.subject().as_raw() {
        return Some(false);
    }
    match certificate.verify_signature(Some(issuer.public_key())) {
        Ok(()) => Some(true),
        Err(X509Error::SignatureVerificationError) => Some(false),
        Err(_) => None,
    }
}

/// Converts a certificate's time. One before 1970 becomes 1970.
pub fn system_time(time_s: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + since_epoch(time_s)
}

/// Like [`system_time`], to milliseconds since 1970.
pub fn seconds_to_ms(time_s: i64) -> u64 {
    since_epoch(time_s).as_secs().saturating_mul(1_000)
}

fn name_text(name: &X509Name<'_>) -> String {
    match name.as_raw().len() {
        0..=FORMATTED_NAME_BYTES_MAX => name.to_string(),
        size_bytes => format!("a name of {size_bytes} bytes"),
    }
}

fn since_epoch(time_s: i64) -> Duration {
    Duration::from_secs(time_s.try_into().unwrap_or(0))
}
