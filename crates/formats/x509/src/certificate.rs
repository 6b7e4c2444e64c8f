//! Parsed certificates.

use crate::{
    DER_LIMIT_BYTES, Extension, Extensions, KeyUsage, Name, Oid, Result, SerialNumber, SignatureAlgorithm,
    SubjectKey, check_size,
    der::{self, Malformed, Parsed, Reader},
    extensions::ParsedExtensions,
    pem::{CERTIFICATE_LABEL, only_block, to_pem},
    signature::{Sha1Policy, Signed},
    time,
};
use std::{collections::HashSet, ops::Deref};

/// A well-formed certificate. Its signature and dates have not been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub(crate) der: Vec<u8>,
    pub(crate) fields: CertificateFields,
}

/// What a certificate's signature covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFields {
    pub serial_number: SerialNumber,
    pub issuer: Name,
    pub subject: Name,
    pub public_key: SubjectKey,
    pub not_before: i64,
    /// The last second in which the certificate is valid.
    pub not_after: i64,
    pub extensions: Extensions,
    pub authority_key_id: Option<Vec<u8>>,
    /// All extensions, including those in the fields above.
    pub raw_extensions: Vec<Extension>,
    /// `None` for an algorithm that Conclave does not sign with.
    pub signature_algorithm: Option<SignatureAlgorithm>,
    pub(crate) unhandled_critical_extension: Option<Oid>,
}

impl Certificate {
    /// Parses a text with exactly one certificate. Other kinds of blocks are ignored.
    pub fn from_pem(text: &str) -> Result<Self> {
        Self::from_der(&only_block(text, CERTIFICATE_LABEL)?)
    }

    pub fn from_der(der: &[u8]) -> Result<Self> {
        check_size("the certificate", der.len(), DER_LIMIT_BYTES)?;
        let fields = Signed::split(der)
            .and_then(|signed| CertificateFields::parse(signed.content, signed.algorithm))
            .map_err(|error| error.of("the certificate"))?;
        Ok(Self {
            der: der.into(),
            fields,
        })
    }

    pub fn as_der(&self) -> &[u8] {
        &self.der
    }

    pub fn to_pem(&self) -> String {
        to_pem(CERTIFICATE_LABEL, &self.der)
    }

    /// Whether `issuer` has the right name, may sign certificates, and signed this one with a better hash than SHA-1.
    pub fn is_signed_by(&self, issuer: &Self) -> bool {
        self.issuer == issuer.subject
            && issuer.can_sign_certificates()
            && self.is_signed_with(&issuer.public_key)
    }

    pub fn is_signed_with(&self, key: &SubjectKey) -> bool {
        self.verify(key, Sha1Policy::Reject)
    }

    pub fn is_self_signed(&self) -> bool {
        self.is_self_issued() && self.verify(&self.public_key, Sha1Policy::Accept)
    }

    fn verify(&self, key: &SubjectKey, sha1: Sha1Policy) -> bool {
        Signed::split(&self.der).is_ok_and(|signed| signed.verify(key, sha1))
    }
}

impl Deref for Certificate {
    type Target = CertificateFields;

    fn deref(&self) -> &CertificateFields {
        &self.fields
    }
}

impl CertificateFields {
    pub fn is_ca(&self) -> bool {
        self.extensions
            .basic_constraints
            .is_some_and(|constraints| constraints.is_ca)
    }

    pub fn max_path_length(&self) -> Option<u32> {
        self.extensions.basic_constraints?.max_path_length
    }

    /// Whether the issuer's name is the subject's. Another key may still have signed it.
    pub fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }

    pub fn can_sign_certificates(&self) -> bool {
        self.is_ca() && self.allows(KeyUsage::CERT_SIGN)
    }

    pub fn can_sign_crls(&self) -> bool {
        self.is_ca() && self.allows(KeyUsage::CRL_SIGN)
    }

    /// The common names and then the alternative names, without duplicates.
    pub fn names(&self) -> Vec<String> {
        let attributes = self.subject.attributes().into_iter().rev();
        let common_names = attributes
            .filter(|(oid, _)| *oid == Oid::COMMON_NAME)
            .map(|(_, name)| name);
        let mut unique = HashSet::new();
        let names = common_names.chain(self.extensions.alt_names.to_strings());
        names
            .filter(|name| !name.is_empty() && unique.insert(name.clone()))
            .collect()
    }

    pub(crate) fn extension(&self, oid: &[u8]) -> Option<&Extension> {
        self.raw_extensions
            .iter()
            .find(|extension| extension.oid.as_bytes() == oid)
    }

    fn allows(&self, usage: KeyUsage) -> bool {
        self.extensions.key_usage.is_empty() || self.extensions.key_usage.contains(usage)
    }

    /// Parses a TBSCertificate, which must name the same `algorithm` as its envelope.
    pub(crate) fn parse(der: &[u8], algorithm: &[u8]) -> Parsed<Self> {
        let mut reader = Reader::of_sequence(der)?;
        let version = reader.optional(der::constructed(0))?;
        let version = version.map_or(Ok(0), |version| Reader::new(version).number())?;
        let serial_number = SerialNumber::read(&mut reader)?;
        if reader.element(der::SEQUENCE)?.raw != algorithm {
            return Err(Malformed("it names two different signature algorithms"));
        }
        let issuer = Name::read(&mut reader)?;
        let mut validity = reader.enter(der::SEQUENCE)?;
        let (not_before, not_after) = (time::read(&mut validity)?, time::read(&mut validity)?);
        let (subject, public_key) = (Name::read(&mut reader)?, SubjectKey::read(&mut reader)?);
        // The obsolete unique IDs of the issuer and the subject.
        reader.optional(der::primitive(1))?;
        reader.optional(der::primitive(2))?;
        let raw_extensions = match (version, reader.optional(der::constructed(3))?) {
            (0..=2, None) => Vec::new(),
            (2, Some(list)) => Extension::parse_list(list)?,
            _ => return Err(Malformed("it has the wrong version")),
        };
        validity.finish().and(reader.finish())?;
        let parsed = ParsedExtensions::of(&raw_extensions)?;
        Ok(Self {
            serial_number,
            issuer,
            subject,
            public_key,
            not_before,
            not_after,
            extensions: parsed.extensions,
            authority_key_id: parsed.authority_key_id,
            raw_extensions,
            signature_algorithm: SignatureAlgorithm::from_der(algorithm),
            unhandled_critical_extension: parsed.unhandled_critical,
        })
    }
}
