//! Parses and describes X.509 certificates, and writes PEM.

use base64::{Engine, prelude::BASE64_STANDARD};
use conclave_cli_io::CliError;
use conclave_files::{
    certificate::{AltName, CertificateInfo},
    pem,
};
use jiff::Timestamp;
use serde::Serialize;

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
    pub(crate) not_before_s: i64,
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
        let certificate = CertificateInfo::from_der(der)?;
        let serial_pairs: Vec<String> = certificate
            .serial
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let names = certificate.alt_names.into_iter().flatten();
        Some(Self {
            serial_number: serial_pairs.join(":"),
            subject: certificate.subject,
            issuer: certificate.issuer,
            names: names.map(AltName::into_text).collect(),
            is_ca: certificate.is_ca == Some(true),
            not_before: format_time_s(certificate.not_before_s),
            not_after: format_time_s(certificate.not_after_s),
            not_before_s: certificate.not_before_s,
            not_after_s: certificate.not_after_s,
            is_root: certificate.chain_entry.is_root(),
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
