//! Certificate signing requests for a key version, and the certificate chain that belongs to it.

use crate::{
    HashAlgorithm, KeyMaterial, KeyType, PublicKey, RsaSignatureScheme, SignatureOptions,
    asn1::sequence,
    error::{KeyError, Result},
    text::{decode_pem, encode_pem},
};
use der::{
    Decode, Encode,
    asn1::{AnyRef, BitStringRef, ObjectIdentifier},
};
use pkcs8::AlgorithmIdentifierRef;
use x509_parser::prelude::{FromDer, X509Certificate, X509CertificationRequest};

const CSR_LABEL: &str = "CERTIFICATE REQUEST";
/// The most DER in a template or in a chain. A chain of ten RSA 4096 certificates has about 15 KiB.
const LIMIT_BYTES: usize = 64 << 10;
/// INTEGER 0, the only version of PKCS #10.
const CSR_VERSION: [u8; 3] = [0x02, 1, 0];
const EMPTY_SUBJECT: [u8; 2] = [0x30, 0];
const EMPTY_ATTRIBUTES: [u8; 2] = [0xa0, 0];

/// The subject and the attributes, such as requested extensions, to copy into a new request.
pub struct CsrTemplate {
    subject: Vec<u8>,
    attributes: Vec<u8>,
}

impl CsrTemplate {
    /// Parses a request in PEM, whose key and signature are ignored. The empty string is an empty template.
    pub fn parse(text: &str) -> Result<Self> {
        if text.trim().is_empty() {
            return Ok(Self {
                subject: EMPTY_SUBJECT.into(),
                attributes: EMPTY_ATTRIBUTES.into(),
            });
        }
        // Java's keytool and Windows write the older label.
        let der = decode_pem(
            &text.replace("NEW CERTIFICATE REQUEST-----", "CERTIFICATE REQUEST-----"),
            CSR_LABEL,
        )?;
        check_size("the certificate request", der.len())?;
        let malformed = || KeyError::invalid("the certificate request is malformed");
        let (_, request) = X509CertificationRequest::from_der(&der).map_err(|_| malformed())?;
        let fields =
            Vec::<AnyRef<'_>>::from_der(request.certification_request_info.raw).map_err(|_| malformed())?;
        let (subject, attributes) = match fields[..] {
            [_, subject, _] => (subject, EMPTY_ATTRIBUTES.into()),
            [_, subject, _, attributes] => (subject, attributes.to_der()?),
            _ => return Err(malformed()),
        };
        Ok(Self {
            subject: subject.to_der()?,
            attributes,
        })
    }
}

impl KeyMaterial {
    /// Signs a PKCS #10 request for this version's public key, and returns it as PEM.
    pub fn create_csr(&self, template: &CsrTemplate) -> Result<String> {
        let public_key = self.public_key_for("signing")?;
        if self.derivation.is_derived() {
            return Err(KeyError::invalid(
                "operation not supported on keys with derivation enabled",
            ));
        }
        let (hash, oid, parameters) = match self.key_type {
            KeyType::Ed25519 => (HashAlgorithm::default(), "1.3.101.112", None),
            KeyType::EcdsaP256 => (HashAlgorithm::Sha256, "1.2.840.10045.4.3.2", None),
            KeyType::EcdsaP384 => (HashAlgorithm::Sha384, "1.2.840.10045.4.3.3", None),
            KeyType::EcdsaP521 => (HashAlgorithm::Sha512, "1.2.840.10045.4.3.4", None),
            _ => (HashAlgorithm::Sha256, "1.2.840.113549.1.1.11", Some(AnyRef::NULL)),
        };
        let algorithm = AlgorithmIdentifierRef {
            oid: ObjectIdentifier::new_unwrap(oid),
            parameters,
        };
        let options = SignatureOptions {
            hash: Some(hash),
            rsa_scheme: RsaSignatureScheme::Pkcs1v15,
            ..SignatureOptions::default()
        };
        let info = sequence(&[
            &CSR_VERSION,
            &template.subject,
            &public_key.to_der(),
            &template.attributes,
        ])?;
        let signature = BitStringRef::from_bytes(&self.sign(&info, &[], &options)?)?.to_der()?;
        Ok(encode_pem(
            CSR_LABEL,
            &sequence(&[&info, &algorithm.to_der()?, &signature])?,
        ))
    }
}

/// At least one well-formed certificate, with the leaf first. As in Vault, signatures and dates are not checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateChain(Vec<Vec<u8>>);

impl CertificateChain {
    pub fn parse(pem: &str) -> Result<Self> {
        let certificates = conclave_files::pem::parse_certificates(pem)
            .map_err(|error| KeyError::invalid(format!("invalid certificate chain: {}", error.reason)))?;
        Self::from_der(certificates.iter().map(|der| der.to_vec()).collect())
    }

    pub fn from_der(certificates: Vec<Vec<u8>>) -> Result<Self> {
        check_size("the certificate chain", certificates.iter().map(Vec::len).sum())?;
        if certificates.is_empty() {
            return Err(KeyError::invalid("the certificate chain is empty"));
        }
        for (index, der) in certificates.iter().enumerate() {
            let certificate = parse_certificate(der)?;
            let constraints = certificate
                .basic_constraints()
                .map_err(|_| malformed_certificate())?;
            match (index, constraints.map(|extension| extension.value.ca)) {
                (0, Some(true)) => {
                    return Err(KeyError::invalid(
                        "certificate in the first position is not a leaf certificate",
                    ));
                }
                (1.., Some(false)) => {
                    return Err(KeyError::invalid(
                        "provided certificate chain contains more than one leaf certificate",
                    ));
                }
                _ => {}
            }
        }
        Ok(Self(certificates))
    }

    /// Checks that the leaf certifies this key.
    pub fn check_key(&self, public_key: &PublicKey) -> Result<()> {
        let leaf = parse_certificate(&self.0[0])?;
        match PublicKey::from_der(public_key.key_type(), leaf.public_key().raw) {
            Ok(certified_key) if certified_key == *public_key => Ok(()),
            _ => Err(KeyError::invalid(
                "the leaf certificate's public key does not match the key version",
            )),
        }
    }

    pub fn as_der(&self) -> &[Vec<u8>] {
        &self.0
    }

    /// The text that Vault shows and exports. It has no final newline.
    pub fn to_pem(&self) -> String {
        let mut pem: String = self.0.iter().map(|der| encode_pem("CERTIFICATE", der)).collect();
        pem.pop();
        pem
    }
}

fn parse_certificate(der: &[u8]) -> Result<X509Certificate<'_>> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(malformed_certificate()),
    }
}

fn malformed_certificate() -> KeyError {
    KeyError::invalid("a certificate of the chain is malformed")
}

fn check_size(subject: &str, bytes: usize) -> Result<()> {
    match bytes <= LIMIT_BYTES {
        true => Ok(()),
        false => Err(KeyError::invalid(format!(
            "{subject} is larger than {} KiB",
            LIMIT_BYTES >> 10
        ))),
    }
}
