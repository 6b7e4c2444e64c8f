//! New certificates.

use crate::{
    Certificate, CertificateFields, DER_LIMIT_BYTES, Extensions, IssuerUrls, Name, Result, SerialNumber,
    SignatureAlgorithm, SubjectKey, check_size, der, extensions::can_be_verbatim, format_time, invalid, oid,
    path_check, signature::Unsigned, time,
};
use conclave_key_algorithms::KeyMaterial;
use std::ops::Deref;

/// More than an RSA 8192 signature and its algorithm add to a certificate.
const ENVELOPE_BYTES: usize = 1200;
/// The number that means X.509 version 3.
const VERSION: u64 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateTemplate {
    pub serial_number: SerialNumber,
    pub subject: Name,
    pub public_key: SubjectKey,
    pub not_before: i64,
    pub not_after: i64,
    pub extensions: Extensions,
}

impl CertificateTemplate {
    /// Encodes the certificate for `issuer` to sign. The issuer's constraints are [a separate
    /// check](UnsignedCertificate::check_constraints).
    pub fn prepare(
        &self,
        issuer: &Certificate,
        algorithm: SignatureAlgorithm,
    ) -> Result<UnsignedCertificate> {
        if !issuer.can_sign_certificates() {
            return Err(invalid(
                "the issuer's certificate is not a CA's, or lacks the key usage CertSign",
            ));
        }
        let key_id = issuer.extensions.subject_key_id.as_deref().unwrap_or_default();
        self.encode(&issuer.subject, &issuer.public_key, Some(key_id), algorithm)
    }

    pub fn prepare_self_signed(&self, algorithm: SignatureAlgorithm) -> Result<UnsignedCertificate> {
        self.encode(&self.subject, &self.public_key, None, algorithm)
    }

    /// `issuer_key_id` is `None` if it is the certificate's own.
    fn encode(
        &self,
        issuer: &Name,
        issuer_key: &SubjectKey,
        issuer_key_id: Option<&[u8]>,
        algorithm: SignatureAlgorithm,
    ) -> Result<UnsignedCertificate> {
        if self.not_after < self.not_before {
            return Err(invalid(format!(
                "the certificate would expire at {}, before it becomes valid at {}",
                format_time(self.not_after),
                format_time(self.not_before)
            )));
        }
        let key_id = self
            .extensions
            .subject_key_id
            .clone()
            .unwrap_or_else(|| self.public_key.key_id());
        let extensions =
            self.extensions
                .to_der(self.subject.is_empty(), &key_id, issuer_key_id.unwrap_or(&key_id))?;
        let algorithm_der = algorithm.to_der();
        let content = der::sequence(&[
            &der::encode(der::constructed(0), &[&der::number(VERSION)]),
            &self.serial_number.to_der(),
            &algorithm_der,
            issuer.as_der(),
            &der::sequence(&[&time::encode(self.not_before)?, &time::encode(self.not_after)?]),
            self.subject.as_der(),
            self.public_key.as_der(),
            &der::optional(der::constructed(3), &extensions),
        ]);
        check_size(
            "the new certificate",
            content.len() + ENVELOPE_BYTES,
            DER_LIMIT_BYTES,
        )?;
        Ok(UnsignedCertificate {
            fields: CertificateFields::parse(&content, &algorithm_der)
                .map_err(|error| error.of("the new certificate"))?,
            unsigned: Unsigned::new(content, issuer_key, algorithm)?,
        })
    }
}

/// A certificate that lacks only its signature. Its fields are parsed from the bytes that will be signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsignedCertificate {
    fields: CertificateFields,
    unsigned: Unsigned,
}

impl UnsignedCertificate {
    /// Checks name constraints, path lengths and critical extensions. `chain` is the issuer, followed by its ancestors in
    /// any order. Their signatures are not checked again.
    pub fn check_constraints(&self, chain: &[&Certificate]) -> Result<()> {
        path_check::check(&self.fields, chain)
    }

    /// `key` must be the issuer's.
    pub fn sign(self, key: &KeyMaterial) -> Result<Certificate> {
        Ok(Certificate {
            der: self.unsigned.sign(key)?,
            fields: self.fields,
        })
    }
}

impl Deref for UnsignedCertificate {
    type Target = CertificateFields;

    fn deref(&self) -> &CertificateFields {
        &self.fields
    }
}

impl Certificate {
    /// A copy of a self-issued CA's certificate for another issuer to sign, with that issuer's URLs.
    pub fn to_cross_signing_template(&self, urls: IssuerUrls) -> Result<CertificateTemplate> {
        if !self.is_ca() {
            return Err(invalid("given certificate is not a CA certificate"));
        }
        if !self.is_self_issued() {
            return Err(invalid("given certificate is not self-issued"));
        }
        let mut verbatim = self.raw_extensions.clone();
        verbatim.retain(|extension| {
            let is_url = matches!(
                extension.oid.as_bytes(),
                oid::AUTHORITY_INFO_ACCESS | oid::CRL_DISTRIBUTION_POINTS | oid::FRESHEST_CRL
            );
            can_be_verbatim(extension) && !is_url
        });
        Ok(CertificateTemplate {
            serial_number: self.serial_number,
            subject: self.subject.clone(),
            public_key: self.public_key.clone(),
            not_before: self.not_before,
            not_after: self.not_after,
            extensions: Extensions {
                basic_constraints: self.extensions.basic_constraints,
                urls,
                verbatim,
                ..Extensions::default()
            },
        })
    }
}
