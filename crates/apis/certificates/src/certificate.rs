//! A certificate's description, and its stored form: that description as JSON, a zero byte, and the encoded certificate.

use crate::{
    Requester, Result, Snapshot,
    index_key::IndexKey,
    layout::{kind, malformed, parse},
};
use conclave_cluster::model::LeaseId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CertificateKind {
    Leaf,
    Ca,
    SshUser,
    SshHost,
}

/// What is logged and stored about a certificate. New fields must have defaults.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Certificate {
    pub kind: CertificateKind,
    /// Its serial number, in the engine's one canonical form.
    pub serial: String,
    /// Its common name or key ID. It can be empty.
    pub subject: String,
    /// Its common name and alternative names, or its principals.
    pub names: Vec<String>,
    pub role: Option<String>,
    /// The ID of its issuer.
    pub issuer: String,
    /// The name of the revocation list that covers it.
    pub list: String,
    pub not_before_ms: u64,
    /// `u64::MAX`: it never expires.
    pub not_after_ms: u64,
}

#[derive(Clone)]
pub struct StoredCertificate {
    pub certificate: Certificate,
    /// The DER, or the SSH wire form.
    pub encoded: Vec<u8>,
    pub requester: Requester,
    pub stored_ms: u64,
    /// The cluster's last restore or recovery before it was stored.
    pub(crate) restored_us: u64,
    pub(crate) index_key: IndexKey,
}

#[derive(Serialize, Deserialize)]
struct Description<C, R> {
    certificate: C,
    requester: R,
    restored_us: u64,
}

impl CertificateKind {
    pub(crate) fn is_x509(self) -> bool {
        matches!(self, Self::Leaf | Self::Ca)
    }

    /// Its name in audit entries and in the inventory.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leaf => "leaf",
            Self::Ca => "ca",
            Self::SshUser => "ssh-user",
            Self::SshHost => "ssh-host",
        }
    }
}

impl Certificate {
    /// Its names, followed by its subject unless that is empty.
    pub(crate) fn names_and_subject(&self) -> impl Iterator<Item = &String> {
        let subject = Some(&self.subject).filter(|subject| !subject.is_empty());
        self.names.iter().chain(subject)
    }

    pub(crate) fn to_record(&self, requester: &Requester, restored_us: u64, encoded: &[u8]) -> Vec<u8> {
        let description = Description {
            certificate: self,
            requester,
            restored_us,
        };
        let mut record = serde_json::to_vec(&description).expect("it has only strings and numbers");
        record.push(0);
        record.extend_from_slice(encoded);
        record
    }
}

impl Snapshot {
    /// A stored certificate. It may be revoked, or have expired recently.
    pub fn certificate(&self, serial: &str) -> Result<Option<StoredCertificate>> {
        let stored = self.certificate_by_id(self.layout.certificate_id(serial))?;
        Ok(stored.filter(|stored| stored.certificate.serial == serial))
    }

    pub(crate) fn certificate_by_id(&self, lease: LeaseId) -> Result<Option<StoredCertificate>> {
        let Some(record) = self.record(kind::CERTIFICATE, lease)? else {
            return Ok(None);
        };
        let content = self.layout.decrypt(&record)?;
        // JSON has no zero byte.
        let json_bytes = content.iter().position(|byte| *byte == 0).ok_or_else(malformed)?;
        let description: Description<Certificate, Requester> = parse(&content[..json_bytes])?;
        Ok(Some(StoredCertificate {
            certificate: description.certificate,
            encoded: content[json_bytes + 1..].to_vec(),
            requester: description.requester,
            stored_ms: record.made_ms,
            restored_us: description.restored_us,
            index_key: IndexKey::from(record.handle),
        }))
    }
}

#[cfg(test)]
impl Certificate {
    /// A leaf certificate that is valid for 90 days from 1970.
    pub(crate) fn for_tests(names: &[&str]) -> Self {
        Self {
            kind: CertificateKind::Leaf,
            serial: "1a:2b".to_owned(),
            subject: String::new(),
            names: names.iter().map(ToString::to_string).collect(),
            role: Some("web".to_owned()),
            issuer: "i".to_owned(),
            list: "l".to_owned(),
            not_before_ms: 0,
            not_after_ms: 90 * crate::DAY_MS,
        }
    }
}
