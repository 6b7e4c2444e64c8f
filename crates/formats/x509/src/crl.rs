//! Certificate revocation lists.

use crate::{
    Certificate, Extension, Name, Result, SerialNumber, SignatureAlgorithm, check_size,
    der::{self, Malformed, NOT_DER, Parsed, Reader},
    extensions::{encode_authority_key_id, encode_distribution_points, parse_authority_key_id},
    invalid, oid,
    pem::{decode_base64, only_block},
    signature::{Sha1Policy, Signed, Unsigned},
    time,
};
use conclave_key_algorithms::KeyMaterial;

/// About six million entries.
const LIMIT_BYTES: usize = 256 << 20;
/// The number that means version 2.
const VERSION: u64 = 1;
/// 2.5.29.28
const ISSUING_DISTRIBUTION_POINT: &[u8] = &[0x55, 0x1d, 28];
/// 1.2.840.113556.1.8000.2554.44095.56840.46472.18927.43386.15730213.165211: a UUID in Microsoft's arc for those. Go cannot parse
/// the long numbers below 2.25.
const PUBLISHER: &[u8] = &[
    0x2a, 0x86, 0x48, 0x86, 0xf7, 0x14, 0x01, 0xbe, 0x40, 0x93, 0x7a, 0x82, 0xd8, 0x3f, 0x83, 0xbc, 0x08,
    0x82, 0xeb, 0x08, 0x81, 0x93, 0x6f, 0x82, 0xd2, 0x7a, 0x87, 0xc0, 0x8c, 0x25, 0x8a, 0x8a, 0x5b,
];
/// [`PUBLISHER`] with the further arc 1.
const REVOKED_ROOTS: &[u8] = &[
    0x2a, 0x86, 0x48, 0x86, 0xf7, 0x14, 0x01, 0xbe, 0x40, 0x93, 0x7a, 0x82, 0xd8, 0x3f, 0x83, 0xbc, 0x08,
    0x82, 0xeb, 0x08, 0x81, 0x93, 0x6f, 0x82, 0xd2, 0x7a, 0x87, 0xc0, 0x8c, 0x25, 0x8a, 0x8a, 0x5b, 0x01,
];
/// [`PUBLISHER`] with the further arc 2.
const UNCONFIRMED_IMPORT: &[u8] = &[
    0x2a, 0x86, 0x48, 0x86, 0xf7, 0x14, 0x01, 0xbe, 0x40, 0x93, 0x7a, 0x82, 0xd8, 0x3f, 0x83, 0xbc, 0x08,
    0x82, 0xeb, 0x08, 0x81, 0x93, 0x6f, 0x82, 0xd2, 0x7a, 0x87, 0xc0, 0x8c, 0x25, 0x8a, 0x8a, 0x5b, 0x02,
];

/// The entries of a new CRL, already encoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CrlEntries {
    der: Vec<u8>,
    count: usize,
}

impl CrlEntries {
    pub fn push(&mut self, serial_number: &SerialNumber, revoked_at: i64) -> Result<()> {
        self.push_with_extensions(serial_number, revoked_at, &[])
    }

    pub fn push_with_extensions(
        &mut self,
        serial_number: &SerialNumber,
        revoked_at: i64,
        extensions: &[Extension],
    ) -> Result<()> {
        let entry = der::sequence(&[
            &serial_number.to_der(),
            &time::encode(revoked_at)?,
            &Extension::encode_list(extensions)?,
        ]);
        check_size("the CRL", self.der.len() + entry.len(), LIMIT_BYTES)?;
        self.der.extend_from_slice(&entry);
        self.count += 1;
        Ok(())
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CrlTemplate {
    pub number: u64,
    /// The bits above the 64th, of both `number` and `delta_base`.
    pub number_prefix: u128,
    pub this_update: i64,
    pub next_update: i64,
    /// For a delta CRL, the number of the complete CRL that it updates.
    pub delta_base: Option<u64>,
    /// Where the deltas of a complete CRL are published.
    pub delta_urls: Vec<String>,
    /// Further extensions.
    pub extensions: Vec<Extension>,
}

impl CrlTemplate {
    /// The private extension for [`Crl::publisher`]. Verifiers ignore it.
    pub fn publisher_extension(publisher: &[u8]) -> Extension {
        Extension::new(PUBLISHER, false, der::encode(der::OCTET_STRING, &[publisher]))
    }

    /// The private extension for [`Crl::revoked_roots`]. Verifiers ignore it.
    pub fn revoked_roots_extension(serial_numbers: &[SerialNumber]) -> Extension {
        let integers: Vec<u8> = serial_numbers
            .iter()
            .copied()
            .flat_map(SerialNumber::to_der)
            .collect();
        Extension::new(REVOKED_ROOTS, false, der::sequence(&[&integers]))
    }

    /// The private extension for [`Crl::has_unconfirmed_import`]. Verifiers ignore it.
    pub fn unconfirmed_import_extension() -> Extension {
        Extension::new(UNCONFIRMED_IMPORT, false, der::sequence(&[]))
    }

    pub fn prepare(
        &self,
        issuer: &Certificate,
        algorithm: SignatureAlgorithm,
        entries: &CrlEntries,
    ) -> Result<UnsignedCrl> {
        if !issuer.can_sign_crls() {
            return Err(invalid(
                "the issuer's certificate is not a CA's, or lacks the key usage CRLSign",
            ));
        }
        if self.next_update < self.this_update {
            return Err(invalid("the CRL would expire before it is issued"));
        }
        let key_id = issuer
            .extensions
            .subject_key_id
            .clone()
            .unwrap_or_else(|| issuer.public_key.key_id());
        let encode_number = |number: u64| {
            der::unsigned(&[&self.number_prefix.to_be_bytes()[..], &number.to_be_bytes()[..]].concat())
        };
        let mut extensions = vec![
            Extension::new(oid::AUTHORITY_KEY_ID, false, encode_authority_key_id(&key_id)),
            Extension::new(oid::CRL_NUMBER, false, encode_number(self.number)),
            // RFC 5280, section 5.2.6, forbids the URLs of deltas in a delta.
            match self.delta_base {
                Some(base) => Extension::new(oid::DELTA_CRL_INDICATOR, true, encode_number(base)),
                None => Extension::new(
                    oid::FRESHEST_CRL,
                    false,
                    encode_distribution_points(&self.delta_urls)?,
                ),
            },
        ];
        extensions.retain(|extension| !extension.value.is_empty());
        if self
            .extensions
            .iter()
            .any(|extension| extension.oid.as_bytes() == oid::DELTA_CRL_INDICATOR)
        {
            return Err(invalid(
                "the delta CRL indicator cannot be given as an extension; set the base CRL's number",
            ));
        }
        extensions.extend_from_slice(&self.extensions);
        let content = der::sequence(&[
            &der::number(VERSION),
            &algorithm.to_der(),
            issuer.subject.as_der(),
            &time::encode(self.this_update)?,
            &time::encode(self.next_update)?,
            &der::optional(der::SEQUENCE, &entries.der),
            &der::encode(der::constructed(0), &[&Extension::encode_list(&extensions)?]),
        ]);
        Unsigned::new(content, &issuer.public_key, algorithm).map(UnsignedCrl)
    }
}

/// A CRL that lacks only its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsignedCrl(Unsigned);

impl UnsignedCrl {
    /// Returns the DER. `key` must be the issuer's.
    pub fn sign(self, key: &KeyMaterial) -> Result<Vec<u8>> {
        self.0.sign(key)
    }
}

/// A well-formed CRL. Trust it only after [`Self::is_signed_by`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crl {
    pub issuer: Name,
    /// The low 64 bits of its number.
    pub number: Option<u64>,
    /// The bits above those.
    pub number_prefix: u128,
    /// For a delta CRL, the low 64 bits of the number of the complete CRL that it updates.
    pub delta_base: Option<u64>,
    pub this_update: i64,
    pub next_update: Option<i64>,
    pub authority_key_id: Option<Vec<u8>>,
    /// Tells apart the mounts that have the same CA.
    pub publisher: Option<Vec<u8>>,
    /// The issuer's own self-signed certificates that are revoked. An entry for the signer would invalidate the CRL.
    pub revoked_roots: Vec<SerialNumber>,
    /// Whether its mount had imported the CA without the earlier revocations, so that it may lack those.
    pub has_unconfirmed_import: bool,
    /// Whether it covers only some kinds of certificates or reasons.
    pub is_partial: bool,
    /// Whether it can list the certificates of other CAs.
    pub is_indirect: bool,
    pub entries: Vec<CrlEntry>,
    der: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrlEntry {
    pub serial_number: SerialNumber,
    pub revoked_at: i64,
    /// The code of RFC 5280, section 5.3.1.
    pub reason: Option<u8>,
}

impl Crl {
    /// Parses one PEM block, or DER in base64.
    pub fn from_text(text: &str) -> Result<Self> {
        match decode_base64(text) {
            Some(der) => Self::from_der(&der),
            None => Self::from_der(&only_block(text, "X509 CRL")?),
        }
    }

    pub fn from_der(der: &[u8]) -> Result<Self> {
        check_size("the CRL", der.len(), LIMIT_BYTES)?;
        Self::parse(der).map_err(|error| error.of("the CRL"))
    }

    /// Whether `issuer` has the right name, may sign CRLs, and signed this one with a better hash than SHA-1.
    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        self.issuer == issuer.subject
            && issuer.can_sign_crls()
            && Signed::split(&self.der)
                .is_ok_and(|signed| signed.verify(&issuer.public_key, Sha1Policy::Reject))
    }

    fn parse(der: &[u8]) -> Parsed<Self> {
        let signed = Signed::split(der)?;
        let mut reader = Reader::of_sequence(signed.content)?;
        if reader.next_tag() == Some(der::INTEGER) && reader.number()? != VERSION {
            return Err(Malformed("it has the wrong version"));
        }
        if reader.element(der::SEQUENCE)?.raw != signed.algorithm {
            return Err(Malformed("it names two different signature algorithms"));
        }
        let (issuer, this_update) = (Name::read(&mut reader)?, time::read(&mut reader)?);
        let next_update = time::is_next(&reader)
            .then(|| time::read(&mut reader))
            .transpose()?;
        let entries = Reader::new(reader.optional(der::SEQUENCE)?.unwrap_or_default()).all(CrlEntry::read)?;
        let extensions = reader
            .optional(der::constructed(0))?
            .map_or(Ok(Vec::new()), Extension::parse_list)?;
        reader.finish()?;
        let number = find(&extensions, oid::CRL_NUMBER).map(parse_number).transpose()?;
        let delta_base = find(&extensions, oid::DELTA_CRL_INDICATOR)
            .map(parse_number)
            .transpose()?;
        // The tags of the fields of RFC 5280, section 5.2.5. DER omits those that are false.
        let scope = match find(&extensions, ISSUING_DISTRIBUTION_POINT) {
            Some(value) => Reader::of_sequence(value)?.all(|fields| Ok(fields.any()?.raw[0]))?,
            None => Vec::new(),
        };
        Ok(Self {
            is_partial: [1, 2, 3, 5]
                .into_iter()
                .any(|number| scope.contains(&der::primitive(number))),
            publisher: find(&extensions, PUBLISHER)
                .map(|value| der::only(value, der::OCTET_STRING).map(<[u8]>::to_vec))
                .transpose()?,
            revoked_roots: match find(&extensions, REVOKED_ROOTS) {
                Some(value) => Reader::of_sequence(value)?.all(SerialNumber::read)?,
                None => Vec::new(),
            },
            has_unconfirmed_import: find(&extensions, UNCONFIRMED_IMPORT).is_some(),
            is_indirect: scope.contains(&der::primitive(4)),
            issuer,
            number: number.map(|(_, low_bits)| low_bits),
            number_prefix: number.map_or(0, |(prefix, _)| prefix),
            delta_base: delta_base.map(|(_, low_bits)| low_bits),
            this_update,
            next_update,
            authority_key_id: find(&extensions, oid::AUTHORITY_KEY_ID)
                .map_or(Ok(None), parse_authority_key_id)?,
            entries,
            der: der.into(),
        })
    }
}

impl CrlEntry {
    fn read(reader: &mut Reader<'_>) -> Parsed<Self> {
        let mut fields = reader.enter(der::SEQUENCE)?;
        let (serial_number, revoked_at) = (SerialNumber::read(&mut fields)?, time::read(&mut fields)?);
        let extensions = match fields.is_empty() {
            true => Vec::new(),
            false => Extension::parse_list(fields.any()?.raw)?,
        };
        fields.finish()?;
        let reason = match find(&extensions, oid::CRL_REASON) {
            Some(&[der::ENUMERATED, 1, code]) => Some(code),
            Some(_) => return Err(NOT_DER),
            None => None,
        };
        Ok(Self {
            serial_number,
            revoked_at,
            reason,
        })
    }
}

/// Splits a CRL's number into its prefix and its low 64 bits. RFC 5280, section 5.2.3, allows 20 bytes.
fn parse_number(value: &[u8]) -> Parsed<(u128, u64)> {
    let digits = Reader::new(value).unsigned()?;
    if digits.len() > 20 {
        return Err(Malformed("its number has more than 20 bytes"));
    }
    Ok(digits.iter().fold((0_u128, 0_u64), |(prefix, low_bits), digit| {
        (
            (prefix << 8) | u128::from(low_bits >> 56),
            (low_bits << 8) | u64::from(*digit),
        )
    }))
}

fn find<'a>(extensions: &'a [Extension], oid: &[u8]) -> Option<&'a [u8]> {
    let extension = extensions
        .iter()
        .find(|extension| extension.oid.as_bytes() == oid)?;
    Some(&extension.value)
}
