//! Parses and describes X.509 certificates, and writes PEM.

use base64::{Engine, prelude::BASE64_STANDARD};
use conclave_cli_io::CliError;
use conclave_files::pem;
use jiff::Timestamp;
use serde::Serialize;
use std::net::IpAddr;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    prelude::FromDer,
};

/// What the commands show of a certificate. Times are in RFC 3339.
#[derive(Serialize)]
pub(crate) struct Certificate {
    pub(crate) serial_number: String,
    pub(crate) subject: String,
    pub(crate) issuer: String,
    /// Its alternative names, without those of unusual types.
    pub(crate) names: Vec<String>,
    pub(crate) is_ca: bool,
    pub(crate) not_before: String,
    pub(crate) not_after: String,
    #[serde(skip)]
    pub(crate) not_after_s: i64,
    #[serde(skip)]
    pub(crate) is_root: bool,
    /// With a final newline.
    #[serde(skip)]
    pub(crate) pem: String,
}

impl Certificate {
    /// Parses the first certificate of a response's field.
    pub(crate) fn from_pem(text: &str) -> Result<Self, CliError> {
        let chain = pem::parse_certificates(text).ok();
        let certificate = chain.and_then(|chain| Self::from_der(chain.first()?));
        certificate
            .ok_or_else(|| CliError::Other("the response has no certificate that can be parsed".to_owned()))
    }

    pub(crate) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let names = certificate.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|extension| &extension.value.general_names);
        let serial_bytes = certificate.serial.to_bytes_be();
        let serial_pairs: Vec<String> = serial_bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let validity = certificate.validity();
        Some(Self {
            serial_number: serial_pairs.join(":"),
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            names: names.filter_map(name_text).collect(),
            is_ca: certificate.is_ca(),
            not_before: format_time_s(validity.not_before.timestamp()),
            not_after: format_time_s(validity.not_after.timestamp()),
            not_after_s: validity.not_after.timestamp(),
            is_root: is_root(&certificate),
            pem: encode_pem("CERTIFICATE", der),
        })
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.not_after_s < Timestamp::now().as_second()
    }

    /// Its names on one line, or its subject if it has none.
    pub(crate) fn label(&self) -> String {
        match self.names.is_empty() {
            true => self.subject.clone(),
            false => self.names.join(", "),
        }
    }
}

/// One PEM block, with a final newline.
pub fn encode_pem(label: &str, der: &[u8]) -> String {
    let lines = der.chunks(48).map(|chunk| BASE64_STANDARD.encode(chunk) + "\n");
    format!(
        "-----BEGIN {label}-----\n{}-----END {label}-----\n",
        lines.collect::<String>()
    )
}

/// X.509's time for "never" is a day beyond what a `Timestamp` holds.
pub(crate) fn format_time_s(time_s: i64) -> String {
    Timestamp::from_second(time_s).map_or_else(|_| "9999-12-31T23:59:59Z".to_owned(), |time| time.to_string())
}

/// A CA can sign another of the same name, as when a root certifies its successor. Their key IDs tell them apart.
fn is_root(certificate: &X509Certificate<'_>) -> bool {
    let (mut own_id, mut signer_id) = (None, None);
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => own_id = Some(id.0),
            ParsedExtension::AuthorityKeyIdentifier(signer) => {
                signer_id = signer.key_identifier.as_ref().map(|id| id.0);
            }
            _ => {}
        }
    }
    certificate.subject().to_string() == certificate.issuer().to_string()
        && own_id
            .zip(signer_id)
            .is_none_or(|(own_id, signer_id)| own_id == signer_id)
}

fn name_text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => {
            Some((*text).to_owned())
        }
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
