//! What the audit entries about a certificate say: a sentence with its first names, and details with all of them.

use crate::{Certificate, Result, Revocation, batch::AuditNote, rfc3339};
use conclave_audit::{CertificateDetails, KeyUseDetails};
use conclave_cluster::model::Action;
use conclave_service::{keys::DescribedUse, operations::OperationError};
use conclave_types::time::timestamp;

const OPERATION: &str = "issue certificate";
/// The size of the names in one entry's details. Even if JSON escapes every byte, the entry is within its limit.
const ENTRY_NAMES_BYTES: usize = 32 * 1024;
/// The size of all names of a certificate.
const NAMES_BYTES_MAX: usize = 1024 * 1024;
/// The size of the names in a sentence.
const SENTENCE_NAMES_BYTES: usize = 1024;
/// The length of an SSH certificate's key ID in a sentence. `sshd` logs it at each login.
const KEY_ID_CHARS_MAX: usize = 256;

/// The entries of a signature. Names that do not fit into the first continue in further ones.
pub(crate) fn issuance(certificate: &Certificate, is_stored: bool) -> Result<Vec<DescribedUse>> {
    let names = names_or_subject(certificate);
    let sizes = || names.iter().map(|name| size_in_list(name));
    if sizes().any(|size| size > ENTRY_NAMES_BYTES) || sizes().sum::<usize>() > NAMES_BYTES_MAX {
        return Err(OperationError::Invalid(
            "a certificate's names can have at most 32 KiB each, and 1 MiB in total".to_owned(),
        ));
    }
    let (mut entries, mut rest) = (Vec::new(), names);
    while entries.is_empty() || !rest.is_empty() {
        let (part, is_continuation) = (first_names(rest, ENTRY_NAMES_BYTES), !entries.is_empty());
        let detail = match is_continuation {
            true => format!(
                "certificate {} is also for {}",
                certificate.serial,
                name_list(rest)
            ),
            false => issuance_sentence(certificate),
        };
        entries.push(DescribedUse {
            key_use: key_use(OPERATION, u32::from(!is_continuation)),
            detail,
            certificate: Some(Box::new(CertificateDetails {
                is_continuation,
                is_stored,
                ..details(certificate, part)
            })),
        });
        rest = &rest[part.len()..];
    }
    Ok(entries)
}

pub(crate) fn key_use(operation: &str, items: u32) -> KeyUseDetails {
    KeyUseDetails {
        items,
        operation: operation.to_owned(),
        ..KeyUseDetails::default()
    }
}

fn issuance_sentence(certificate: &Certificate) -> String {
    let names = name_list(names_or_subject(certificate));
    let mut sentence = format!("certificate {} issued for {names}", certificate.serial);
    if !certificate.kind.is_x509() && !certificate.subject.is_empty() {
        sentence += "; key ID ";
        sentence.extend(certificate.subject.chars().take(KEY_ID_CHARS_MAX));
    }
    if let Some(role) = &certificate.role {
        sentence += &format!("; role {role}");
    }
    match expiry(certificate.not_after_ms) {
        Some(expires_ms) => sentence + &format!("; expires {}", rfc3339(expires_ms)),
        None => sentence + "; never expires",
    }
}

/// The entry of a revocation. `certificate` is the stored one, if there is one.
pub(crate) fn revocation(revocation: &Revocation, certificate: Option<&Certificate>) -> AuditNote {
    let sentence = format!("certificate {} revoked", revocation.serial);
    let (detail, details) = match certificate {
        Some(certificate) => {
            let names = names_or_subject(certificate);
            let details = CertificateDetails {
                is_stored: true,
                ..details(certificate, first_names(names, SENTENCE_NAMES_BYTES))
            };
            (format!("{sentence}: {}", name_list(names)), details)
        }
        None => {
            let details = CertificateDetails {
                issuer: revocation.issuer.clone(),
                list: revocation.list.clone(),
                serial: revocation.serial.clone(),
                ..CertificateDetails::default()
            };
            (sentence, details)
        }
    };
    AuditNote {
        action: Action::Revoke,
        detail,
        certificate: Some(Box::new(details)),
    }
}

fn details(certificate: &Certificate, names: &[String]) -> CertificateDetails {
    CertificateDetails {
        expires_ms: expiry(certificate.not_after_ms),
        issuer: certificate.issuer.clone(),
        kind: certificate.kind.name().to_owned(),
        list: certificate.list.clone(),
        names: names.to_vec(),
        role: certificate.role.clone(),
        serial: certificate.serial.clone(),
        ..CertificateDetails::default()
    }
}

/// `None` beyond the year 9999, which stands for never. Canonical JSON could not hold such a number.
pub(crate) fn expiry(not_after_ms: u64) -> Option<u64> {
    timestamp(not_after_ms).map(|_| not_after_ms)
}

/// An SSH certificate without principals is valid for all, so its key ID must not look like its only name.
fn names_or_subject(certificate: &Certificate) -> &[String] {
    match certificate.kind.is_x509() && certificate.names.is_empty() && !certificate.subject.is_empty() {
        true => std::slice::from_ref(&certificate.subject),
        false => &certificate.names,
    }
}

/// A name's size with its quotes and its separator.
fn size_in_list(name: &str) -> usize {
    name.len() + 3
}

fn first_names(names: &[String], budget_bytes: usize) -> &[String] {
    let mut total_bytes = 0;
    let fitting_names = names.iter().take_while(|name| {
        total_bytes += size_in_list(name);
        total_bytes <= budget_bytes
    });
    &names[..fitting_names.count()]
}

fn name_list(names: &[String]) -> String {
    let listed_names = first_names(names, SENTENCE_NAMES_BYTES);
    match (listed_names.len(), names.len() - listed_names.len()) {
        (0, 0) => "no particular name".to_owned(),
        (0, count) => format!("names that are too long to show ({count})"),
        (_, 0) => listed_names.join(", "),
        (_, count) => format!("{} and {count} more", listed_names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_names_the_certificate_in_plain_words() {
        let certificate = Certificate::for_tests(&["a.test", "b.test"]);
        let entries = issuance(&certificate, true).unwrap();
        let sentences: Vec<&str> = entries.iter().map(|entry| entry.detail.as_str()).collect();
        let expected = "certificate 1a:2b issued for a.test, b.test; role web; expires 1970-04-01T00:00:00Z";
        assert_eq!(sentences, [expected]);
        let note = revocation(&Revocation::of(&certificate), Some(&certificate));
        assert_eq!(note.detail, "certificate 1a:2b revoked: a.test, b.test");
    }

    #[test]
    fn every_name_is_in_exactly_one_entry() {
        let mut certificate = Certificate::for_tests(&[]);
        certificate.names = (0..10_000).map(|number| format!("host-{number}.test")).collect();
        let entries = issuance(&certificate, false).unwrap();
        assert!(entries.len() > 1 && entries.iter().all(|entry| entry.detail.len() < 2048));
        assert_eq!(entries.iter().map(|entry| entry.key_use.items).sum::<u32>(), 1);
        let names = entries
            .into_iter()
            .flat_map(|entry| entry.certificate.unwrap().names);
        assert_eq!(names.collect::<Vec<_>>(), certificate.names);

        certificate.names = vec!["a".repeat(ENTRY_NAMES_BYTES)];
        assert!(issuance(&certificate, false).is_err());
    }
}
