//! The principal that a client certificate names.
//!
//! It is the first name of these types that the certificate has: URI, e-mail, DNS, common name. Two names of that
//! type, or control characters, are ambiguous and rejected. So is a node's certificate. A device's certificate has
//! no name besides the device's.

use super::{DeviceName, NodeName};
use conclave_types::grants::{Principal, PrincipalError, PrincipalKind};
use std::time::{Duration, SystemTime};
use x509_parser::{extensions::GeneralName, prelude::FromDer, prelude::X509Certificate};

/// Why a certificate names no principal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateNameError {
    /// Not a certificate.
    #[error("the certificate cannot be parsed")]
    Malformed,
    /// A node's certificate.
    #[error("a node certificate cannot be used as a client certificate")]
    Node,
    /// A device certificate has a malformed or an additional name.
    #[error("a device certificate must have exactly one valid device name and no other name")]
    Device,
    /// It has no name of any type.
    #[error("the certificate has no URI, e-mail, DNS or common name")]
    NoName,
    /// The certificate has several names of the deciding type.
    #[error("the certificate has more than one {0} name")]
    TwoNames(&'static str),
    /// The name is not a valid principal.
    #[error("the certificate's name is invalid: {0}")]
    Name(#[from] PrincipalError),
}

/// The name and expiry of a client certificate. Its signature is not checked here.
pub struct CertificateSubject {
    /// The client or device that it names.
    pub named: SubjectName,
    /// When it expires.
    pub not_after: SystemTime,
}

impl CertificateSubject {
    /// Parses a DER certificate.
    pub fn from_der(der: &[u8]) -> Result<Self, CertificateNameError> {
        let (rest, certificate) =
            X509Certificate::from_der(der).map_err(|_| CertificateNameError::Malformed)?;
        if !rest.is_empty() {
            return Err(CertificateNameError::Malformed);
        }
        let seconds = certificate.validity().not_after.timestamp().try_into();
        let not_after = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds.unwrap_or(0)));
        Ok(Self {
            named: SubjectName::from_certificate(&certificate)?,
            not_after: not_after.ok_or(CertificateNameError::Malformed)?,
        })
    }
}

/// The client or device that a certificate names.
pub enum SubjectName {
    /// A client with a certificate from a configured CA.
    Client(Principal),
    /// A device that joined the cluster, and its principal.
    Device(DeviceName, Principal),
}

impl SubjectName {
    /// The principal of either kind of subject.
    pub fn principal(&self) -> &Principal {
        match self {
            Self::Client(principal) | Self::Device(_, principal) => principal,
        }
    }

    fn from_certificate(certificate: &X509Certificate<'_>) -> Result<Self, CertificateNameError> {
        let names = certificate.subject_alternative_name();
        let names = names.map_err(|_| CertificateNameError::Malformed)?;
        let names = names.map_or(&[][..], |names| &names.value.general_names);
        let any_has = |scheme| {
            let mut names = names.iter();
            names.any(|name| matches!(name, GeneralName::URI(uri) if has_scheme(uri, scheme)))
        };
        if any_has(NodeName::SCHEME) {
            return Err(CertificateNameError::Node);
        }
        if !any_has(DeviceName::SCHEME) {
            return principal_of(certificate).map(Self::Client);
        }
        match names {
            [GeneralName::URI(uri)] if certificate.subject().iter().next().is_none() => {
                let name = DeviceName::parse(uri).ok_or(CertificateNameError::Device)?;
                let principal = Principal::new(PrincipalKind::Device, name.device())?;
                Ok(Self::Device(name, principal))
            }
            _ => Err(CertificateNameError::Device),
        }
    }
}

fn principal_of(certificate: &X509Certificate<'_>) -> Result<Principal, CertificateNameError> {
    let alternative_names = certificate
        .subject_alternative_name()
        .map_err(|_| CertificateNameError::Malformed)?;
    let (mut uris, mut emails, mut dns_names) = (Vec::new(), Vec::new(), Vec::new());
    for name in alternative_names
        .iter()
        .flat_map(|extension| &extension.value.general_names)
    {
        match name {
            GeneralName::URI(uri) => uris.push((*uri).to_owned()),
            GeneralName::RFC822Name(email) => emails.push((*email).to_owned()),
            GeneralName::DNSName(dns_name) => dns_names.push((*dns_name).to_owned()),
            GeneralName::Invalid(..) => return Err(CertificateNameError::Malformed),
            _ => {}
        }
    }
    let common_names = certificate
        .subject()
        .iter_common_name()
        .map(|name| {
            name.as_str()
                .map(str::to_owned)
                .map_err(|_| CertificateNameError::Malformed)
        })
        .collect::<Result<Vec<_>, _>>()?;
    let candidates = [
        (PrincipalKind::Uri, "URI", uris),
        (PrincipalKind::Email, "e-mail", emails),
        (PrincipalKind::Dns, "DNS", dns_names),
        (PrincipalKind::Cn, "common", common_names),
    ];
    for (kind, noun, mut names) in candidates {
        match (names.pop(), names.is_empty()) {
            (None, _) => {}
            (Some(name), true) => return Ok(Principal::new(kind, name)?),
            (Some(_), false) => return Err(CertificateNameError::TwoNames(noun)),
        }
    }
    Err(CertificateNameError::NoName)
}

/// URI schemes are case-insensitive.
fn has_scheme(uri: &str, scheme: &str) -> bool {
    uri.get(..scheme.len())
        .is_some_and(|start| start.eq_ignore_ascii_case(scheme))
}
