//! Parses a device's own certificate for its ID, expiry and renewal time.

use super::HOW_TO_JOIN;
use crate::CliError;
use conclave_client::ClientError;
use conclave_files::{
    certificate::{CertificateInfo, system_time},
    fingerprint::Fingerprint,
};
use conclave_pki::CertificateSubject;
use conclave_types::grants::PrincipalKind;
use conclave_types::time::format_time_ms;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use std::time::{SystemTime, UNIX_EPOCH};

/// A device certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Certificate {
    /// The device ID.
    pub device: String,
    /// When it expires.
    pub ends: SystemTime,
    /// When renewal is due.
    pub due: SystemTime,
}

impl Certificate {
    /// Parses the first certificate in a PEM string.
    ///
    /// # Errors
    /// It is not a device certificate.
    pub(crate) fn read(pem: &str) -> Result<Self, String> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes())
            .map_err(|_| "the file contains no PEM certificate".to_owned())?;
        let subject = CertificateSubject::from_der(&der).map_err(|error| error.to_string())?;
        let principal = subject.named.principal();
        if principal.kind() != PrincipalKind::Device {
            return Err(format!(
                "the certificate of {principal} is not a device certificate"
            ));
        }
        let certificate = CertificateInfo::from_der(&der).ok_or("the certificate cannot be parsed")?;
        let not_before = system_time(certificate.not_before_s);
        Ok(Self {
            device: principal.name().to_owned(),
            ends: subject.not_after,
            due: renewal_time(not_before, subject.not_after, &Fingerprint::of(&der)),
        })
    }

    /// Fails if the certificate has expired, because no node would accept it.
    pub(crate) fn expect_valid(&self) -> Result<(), CliError> {
        if !self.has_expired() {
            return Ok(());
        }
        let expiry = format_time(self.ends);
        let reason = format!("this device's certificate expired on {expiry}; {HOW_TO_JOIN}");
        Err(ClientError::Denied(reason).into())
    }

    /// Whether it has expired, by the local clock.
    pub(crate) fn has_expired(&self) -> bool {
        self.ends <= SystemTime::now()
    }

    /// Whether renewal is due.
    pub(crate) fn is_due(&self) -> bool {
        self.due <= SystemTime::now()
    }
}

/// Renewal is due after two thirds of the lifetime, plus or minus a thirtieth, so that devices that joined
/// together do not renew together. The jitter comes from the fingerprint, so all commands on a device agree.
fn renewal_time(not_before: SystemTime, not_after: SystemTime, fingerprint: &Fingerprint) -> SystemTime {
    let chance = f64::from(fingerprint.start()[0]) / f64::from(u8::MAX);
    let lifetime = not_after.duration_since(not_before).unwrap_or_default();
    not_before + lifetime.mul_f64(2.0 / 3.0 + (chance - 0.5) / 15.0)
}

/// Formats a time for messages.
pub(super) fn format_time(time: SystemTime) -> String {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    format_time_ms(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn renewal_is_due_after_two_thirds_with_jitter() {
        let (day, begins) = (Duration::from_secs(24 * 60 * 60), SystemTime::UNIX_EPOCH);
        let dues =
            (0..100_u8).map(|number| renewal_time(begins, begins + 7 * day, &Fingerprint::of(&[number])));
        let mut hours: Vec<u64> = dues
            .map(|due| due.duration_since(begins).unwrap().as_secs() / 3_600)
            .collect();
        hours.sort_unstable();
        assert!(hours[0] >= 106 && hours[99] <= 118, "{hours:?}");
        hours.dedup();
        assert!(hours.len() > 8, "{hours:?}");
    }

    #[test]
    fn non_device_certificate_is_rejected() {
        use conclave_pki::{CaKind, CertificateAuthority, ClientName, Validity};
        let authority = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(2)).unwrap();
        let name = ClientName::parse("cn:alice").unwrap();
        let issued = authority.issue_client(&name, Validity::days(1)).unwrap();
        let refused = Certificate::read(&issued.certificate_pem).unwrap_err();
        assert!(refused.contains("cn:alice"), "{refused}");
        assert!(Certificate::read("").is_err());
    }
}
