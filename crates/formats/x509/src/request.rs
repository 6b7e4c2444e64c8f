//! Certificate signing requests (PKCS #10).

use crate::{
    DER_LIMIT_BYTES, Extension, Extensions, KeyKind, Name, Result, SignatureAlgorithm, SubjectKey,
    check_size,
    der::{self, Element, Malformed, Parsed, Reader},
    extensions::{ParsedExtensions, can_be_verbatim},
    invalid, oid,
    pem::{REQUEST_LABEL, only_block},
    signature::{Sha1Policy, Signed, Unsigned},
};
use conclave_key_algorithms::KeyMaterial;

const RSA_MAXIMUM_BITS: u32 = 16384;

/// A request with a supported key and a valid signature by that key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateRequest {
    pub subject: Name,
    pub public_key: SubjectKey,
    pub extensions: Extensions,
    /// All requested extensions, including those in the field above.
    pub raw_extensions: Vec<Extension>,
    /// Whether it requests names that [`AltNames`](crate::AltNames) cannot represent, such as a directory name.
    pub has_unread_alt_names: bool,
}

impl CertificateRequest {
    /// Parses a text with exactly one request. Other kinds of blocks are ignored.
    pub fn from_pem(text: &str) -> Result<Self> {
        Self::from_der(&only_block(text, REQUEST_LABEL)?)
    }

    /// Like [`Self::from_pem`], but returns `None` unless checking the signature takes well under a millisecond.
    pub fn from_pem_if_fast(text: &str) -> Result<Option<Self>> {
        let der = only_block(text, REQUEST_LABEL)?;
        let (request, signed) = Self::split(&der)?;
        match (request.public_key.kind(), request.public_key.bits()) {
            (Some(KeyKind::Ec), 256) | (Some(KeyKind::Ed25519), _) => request.verified(&signed).map(Some),
            _ => Ok(None),
        }
    }

    /// Checking the signature takes milliseconds with P-521 and the largest RSA keys.
    pub fn from_der(der: &[u8]) -> Result<Self> {
        let (request, signed) = Self::split(der)?;
        request.verified(&signed)
    }

    fn split(der: &[u8]) -> Result<(Self, Signed<'_>)> {
        const SUBJECT: &str = "the certificate request";
        check_size(SUBJECT, der.len(), DER_LIMIT_BYTES)?;
        let signed = Signed::split(der).map_err(|error| error.of(SUBJECT))?;
        let request = Self::parse(signed.content).map_err(|error| error.of(SUBJECT))?;
        check_key(&request.public_key)?;
        Ok((request, signed))
    }

    fn verified(self, signed: &Signed<'_>) -> Result<Self> {
        if !signed.has_known_algorithm() {
            return Err(invalid(
                "the request's signature algorithm is not supported; sign it with SHA-256, SHA-384 or SHA-512",
            ));
        }
        match signed.verify(&self.public_key, Sha1Policy::Accept) {
            true => Ok(self),
            false => Err(invalid("request signature invalid")),
        }
    }

    /// The extensions that `sign-verbatim` copies: all but basic constraints and the authority key ID.
    pub fn verbatim_extensions(&self) -> Vec<Extension> {
        self.raw_extensions
            .iter()
            .filter(|extension| can_be_verbatim(extension))
            .cloned()
            .collect()
    }

    pub(crate) fn parse(der: &[u8]) -> Parsed<Self> {
        let mut reader = Reader::of_sequence(der)?;
        // Only version 0 exists, but some clients write another number.
        reader.number()?;
        let (subject, public_key) = (Name::read(&mut reader)?, SubjectKey::read(&mut reader)?);
        let mut attributes = Reader::new(reader.optional(der::constructed(0))?.unwrap_or_default());
        reader.finish()?;
        let mut lists = Vec::<Element<'_>>::new();
        while !attributes.is_empty() {
            let mut attribute = attributes.enter(der::SEQUENCE)?;
            if attribute.content(der::OBJECT_IDENTIFIER)? == oid::EXTENSION_REQUEST {
                lists.extend(attribute.enter(der::SET)?.all(Reader::any)?);
            }
        }
        let raw_extensions = match lists[..] {
            [] => Vec::new(),
            [list] => Extension::parse_list(list.raw)?,
            _ => return Err(Malformed("it has two lists of extensions")),
        };
        let parsed = ParsedExtensions::of(&raw_extensions)?;
        Ok(Self {
            subject,
            public_key,
            extensions: parsed.extensions,
            raw_extensions,
            has_unread_alt_names: parsed.has_unread_alt_names,
        })
    }
}

fn check_key(key: &SubjectKey) -> Result<()> {
    match (key.kind(), key.bits()) {
        (None, _) => Err(invalid(
            "the request's key is not supported; use RSA, Ed25519, or an uncompressed point on P-224, P-256, P-384 or P-521",
        )),
        (Some(KeyKind::Rsa), bits @ ..2048) => Err(invalid(format!(
            "RSA keys < 2048 bits are unsafe and not supported: got {bits}"
        ))),
        (Some(KeyKind::Rsa), bits) if bits > RSA_MAXIMUM_BITS => Err(invalid(format!(
            "RSA keys > {RSA_MAXIMUM_BITS} bits are not supported: got {bits}"
        ))),
        _ => Ok(()),
    }
}

/// Signs a request for `key`, and returns its DER.
pub fn create_request(
    subject: &Name,
    extensions: &Extensions,
    key: &KeyMaterial,
    algorithm: SignatureAlgorithm,
) -> Result<Vec<u8>> {
    let public_key = SubjectKey::of(key)?;
    let list = extensions.to_der(subject.is_empty(), &[], &[])?;
    let attribute = match list.is_empty() {
        true => Vec::new(),
        false => der::sequence(&[
            &oid::encode(oid::EXTENSION_REQUEST),
            &der::encode(der::SET, &[&list]),
        ]),
    };
    let content = der::sequence(&[
        &der::number(0),
        subject.as_der(),
        public_key.as_der(),
        &der::encode(der::constructed(0), &[&attribute]),
    ]);
    let request = Unsigned::new(content, &public_key, algorithm)?.sign(key)?;
    check_size("the new request", request.len(), DER_LIMIT_BYTES).map(|()| request)
}
