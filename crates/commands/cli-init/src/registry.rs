//! `issued.txt`, which has a line for each certificate that a CA directory issued. With it, a certificate can be revoked
//! after its file is lost.

use conclave_cli_io::CliError;
use conclave_files::{durable, fingerprint::Fingerprint, pem, text};
use conclave_pki::{IssuedCertificate, Validity};
use jiff::Timestamp;
use std::path::Path;

const REGISTRY_FILE: &str = "issued.txt";
const REGISTRY_BYTES_MAX: u64 = 256 << 20;

/// Records a certificate for `name` that is stored in `file`, and returns its fingerprint.
pub fn record(
    directory: &Path,
    certificate: &IssuedCertificate,
    name: &str,
    validity: Validity,
    file: &Path,
) -> Result<String, CliError> {
    let fingerprint = fingerprint(&certificate.certificate_pem)?;
    let until = Timestamp::try_from(validity.until)
        .map_or_else(|_| "?".to_owned(), |time| time.strftime("%Y-%m-%d").to_string());
    let line = format!("{fingerprint}  until {until}  {name}  {}\n", file.display());
    let path = directory.join(REGISTRY_FILE);
    durable::append(&path, line.as_bytes())
        .map_err(|error| CliError::Other(format!("{}: {error}", path.display())))?;
    Ok(fingerprint)
}

/// The fingerprints of the certificates that were issued for `name`.
pub(crate) fn fingerprints_of(directory: &Path, name: &str) -> Result<Vec<String>, CliError> {
    let text = text::read(&directory.join(REGISTRY_FILE), REGISTRY_BYTES_MAX)
        .map_err(|error| CliError::Invalid(error.to_string()))?;
    let fingerprint_in = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [fingerprint, "until", _, subject, ..] if subject == name => Some(fingerprint.to_owned()),
        _ => None,
    };
    Ok(text.lines().filter_map(fingerprint_in).collect())
}

/// The SHA-256 fingerprint of the first certificate in a PEM text.
fn fingerprint(certificate_pem: &str) -> Result<String, CliError> {
    let chain =
        pem::parse_certificates(certificate_pem).map_err(|error| CliError::Other(error.to_string()))?;
    let leaf = chain.first().map(|leaf| Fingerprint::of(leaf).to_string());
    leaf.ok_or_else(|| CliError::Other("there is no certificate".to_owned()))
}
