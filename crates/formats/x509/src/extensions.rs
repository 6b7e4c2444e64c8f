//! The extensions of certificates and requests.

use crate::{
    AltNames, KeyUsage, NameConstraints, Oid, Result,
    alt_names::{URI, ascii, encode_text, encode_texts},
    corporate_constraints::{CorporateSubtrees, explicit_policy_distance},
    der::{self, Malformed, Parsed, Reader},
    invalid, oid,
};
use serde::{Deserialize, Serialize};

/// The most extensions in one list.
const COUNT_LIMIT: usize = 128;

/// The extensions that Vault has fields for. Whatever is empty is not written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extensions {
    pub key_usage: KeyUsage,
    pub extended_key_usage: Vec<Oid>,
    pub basic_constraints: Option<BasicConstraints>,
    /// In a certificate's template, `None` is the [hash of its key](crate::SubjectKey::key_id).
    pub subject_key_id: Option<Vec<u8>>,
    pub alt_names: AltNames,
    pub policies: Vec<Policy>,
    pub name_constraints: NameConstraints,
    pub urls: IssuerUrls,
    /// Each of these is written instead of the field with its OID. Parsing leaves this empty. Basic constraints and the
    /// authority key ID are rejected, so that a request can neither make a CA nor name another issuer.
    pub verbatim: Vec<Extension>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BasicConstraints {
    pub is_ca: bool,
    /// How many CAs can follow this one in a chain.
    pub max_path_length: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    pub oid: Oid,
    /// The URL of a certification practice statement.
    pub cps: Option<String>,
    pub notice: Option<String>,
}

/// Where verifiers find a certificate's issuer and its revocations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IssuerUrls {
    pub issuing_certificates: Vec<String>,
    pub crl_distribution_points: Vec<String>,
    pub delta_crl_distribution_points: Vec<String>,
    pub ocsp_servers: Vec<String>,
}

/// Any extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extension {
    pub oid: Oid,
    pub is_critical: bool,
    /// The DER inside the extension's OCTET STRING.
    pub value: Vec<u8>,
}

/// The result of parsing a list of extensions.
#[derive(Default)]
pub(crate) struct ParsedExtensions {
    pub(crate) extensions: Extensions,
    pub(crate) authority_key_id: Option<Vec<u8>>,
    pub(crate) has_unread_alt_names: bool,
    /// A critical extension that is not understood completely.
    pub(crate) unhandled_critical: Option<Oid>,
}

impl Extension {
    pub(crate) fn new(oid: &'static [u8], is_critical: bool, value: Vec<u8>) -> Self {
        Self {
            oid: Oid::known(oid),
            is_critical,
            value,
        }
    }

    /// Parses a SEQUENCE of extensions. Verifiers disagree about which of two duplicates applies, so those are rejected.
    pub(crate) fn parse_list(der: &[u8]) -> Parsed<Vec<Self>> {
        let (mut reader, mut list) = (Reader::of_sequence(der)?, Vec::<Self>::new());
        while !reader.is_empty() {
            let mut fields = reader.enter(der::SEQUENCE)?;
            let (oid, is_critical) = (Oid::read(&mut fields)?, fields.flag()?);
            let value = fields.content(der::OCTET_STRING)?.to_vec();
            fields.finish()?;
            if list.len() == COUNT_LIMIT {
                return Err(Malformed("it has more than 128 extensions"));
            }
            if list.iter().any(|other| other.oid == oid) {
                return Err(Malformed("it has two extensions with the same OID"));
            }
            list.push(Self {
                oid,
                is_critical,
                value,
            });
        }
        Ok(list)
    }

    /// The inverse of [`Self::parse_list`]. No bytes if the list is empty.
    pub(crate) fn encode_list(list: &[Self]) -> Result<Vec<u8>> {
        if list.len() > COUNT_LIMIT {
            return Err(invalid(format!("there can be at most {COUNT_LIMIT} extensions")));
        }
        let mut encodings = Vec::with_capacity(list.len());
        for (
            index,
            Self {
                oid,
                is_critical,
                value,
            },
        ) in list.iter().enumerate()
        {
            if list[..index].iter().any(|other| other.oid == *oid) {
                return Err(invalid(format!("there are two extensions with the OID {oid}")));
            }
            let flag: &[u8] = if *is_critical { der::TRUE } else { &[] };
            encodings.push(der::sequence(&[
                &oid.to_der(),
                flag,
                &der::encode(der::OCTET_STRING, &[value]),
            ]));
        }
        Ok(der::optional_list(der::SEQUENCE, encodings))
    }
}

impl Extensions {
    /// Encodes in Vault's order. `default_key_id` applies if there is no subject key ID; empty IDs are not written.
    pub(crate) fn to_der(
        &self,
        is_subject_empty: bool,
        default_key_id: &[u8],
        authority_key_id: &[u8],
    ) -> Result<Vec<u8>> {
        if let Some(extension) = self.verbatim.iter().find(|extension| !can_be_verbatim(extension)) {
            return Err(invalid(format!(
                "the extension {} cannot be copied",
                extension.oid
            )));
        }
        let usages = self.extended_key_usage.iter().map(Oid::to_der);
        let constraints = self.basic_constraints.map(BasicConstraints::to_der).transpose()?;
        let key_id = self.subject_key_id.as_deref().unwrap_or(default_key_id);
        let policies = self
            .policies
            .iter()
            .map(Policy::to_der)
            .collect::<Result<Vec<_>>>()?;
        let urls = &self.urls;
        let mut list = vec![
            Extension::new(oid::KEY_USAGE, true, self.key_usage.to_der()),
            Extension::new(
                oid::EXTENDED_KEY_USAGE,
                false,
                der::optional_list(der::SEQUENCE, usages),
            ),
            Extension::new(oid::BASIC_CONSTRAINTS, true, constraints.unwrap_or_default()),
            Extension::new(
                oid::SUBJECT_KEY_ID,
                false,
                der::optional(der::OCTET_STRING, key_id),
            ),
            Extension::new(
                oid::AUTHORITY_KEY_ID,
                false,
                encode_authority_key_id(authority_key_id),
            ),
            Extension::new(oid::AUTHORITY_INFO_ACCESS, false, urls.encode_access()?),
            // RFC 5280, section 4.2.1.6.
            Extension::new(oid::SUBJECT_ALT_NAME, is_subject_empty, self.alt_names.to_der()?),
            Extension::new(oid::POLICIES, false, der::optional_list(der::SEQUENCE, policies)),
            Extension::new(oid::NAME_CONSTRAINTS, true, self.name_constraints.to_der()?),
            Extension::new(
                oid::CRL_DISTRIBUTION_POINTS,
                false,
                encode_distribution_points(&urls.crl_distribution_points)?,
            ),
            Extension::new(
                oid::FRESHEST_CRL,
                false,
                encode_distribution_points(&urls.delta_crl_distribution_points)?,
            ),
        ];
        let is_replaced = |oid: &Oid| self.verbatim.iter().any(|other| other.oid == *oid);
        list.retain(|extension| !extension.value.is_empty() && !is_replaced(&extension.oid));
        list.extend_from_slice(&self.verbatim);
        Extension::encode_list(&list)
    }
}

pub(crate) fn can_be_verbatim(extension: &Extension) -> bool {
    !matches!(
        extension.oid.as_bytes(),
        oid::BASIC_CONSTRAINTS | oid::AUTHORITY_KEY_ID
    )
}

impl ParsedExtensions {
    pub(crate) fn of(list: &[Extension]) -> Parsed<Self> {
        let mut parsed = Self::default();
        for extension in list {
            if !parsed.add(extension)? && extension.is_critical {
                parsed
                    .unhandled_critical
                    .get_or_insert_with(|| extension.oid.clone());
            }
        }
        Ok(parsed)
    }

    /// Returns whether the extension is understood.
    fn add(&mut self, extension: &Extension) -> Parsed<bool> {
        let (fields, value) = (&mut self.extensions, &extension.value[..]);
        match extension.oid.as_bytes() {
            oid::KEY_USAGE => fields.key_usage = KeyUsage::from_der(value)?,
            oid::EXTENDED_KEY_USAGE => {
                fields.extended_key_usage = Reader::of_sequence(value)?.all(Oid::read)?
            }
            oid::BASIC_CONSTRAINTS => fields.basic_constraints = Some(BasicConstraints::from_der(value)?),
            oid::SUBJECT_KEY_ID => {
                fields.subject_key_id = Some(der::only(value, der::OCTET_STRING)?.to_vec())
            }
            oid::AUTHORITY_KEY_ID => self.authority_key_id = parse_authority_key_id(value)?,
            oid::AUTHORITY_INFO_ACCESS => fields.urls.add_access(value)?,
            oid::POLICIES => fields.policies = Reader::of_sequence(value)?.all(Policy::read)?,
            oid::CRL_DISTRIBUTION_POINTS => {
                fields.urls.crl_distribution_points = parse_distribution_points(value)?
            }
            oid::FRESHEST_CRL => {
                fields.urls.delta_crl_distribution_points = parse_distribution_points(value)?
            }
            oid::SUBJECT_ALT_NAME => {
                (fields.alt_names, self.has_unread_alt_names) = AltNames::from_der(value)?;
                return Ok(!fields.alt_names.is_empty());
            }
            oid::NAME_CONSTRAINTS => {
                fields.name_constraints = NameConstraints::from_der(value)?;
                return Ok(CorporateSubtrees::from_der(value).is_ok());
            }
            oid::POLICY_CONSTRAINTS => return Ok(explicit_policy_distance(value).is_ok()),
            // These two only affect for which policies a verifier accepts a chain.
            oid::POLICY_MAPPINGS | oid::INHIBIT_ANY_POLICY => {}
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl BasicConstraints {
    fn from_der(der: &[u8]) -> Parsed<Self> {
        let mut reader = Reader::of_sequence(der)?;
        let is_ca = reader.flag()?;
        let length = (!reader.is_empty()).then(|| reader.number()).transpose()?;
        reader.finish()?;
        Ok(Self {
            is_ca,
            max_path_length: length
                .filter(|_| is_ca)
                .map(|length| u32::try_from(length).unwrap_or(u32::MAX)),
        })
    }

    fn to_der(self) -> Result<Vec<u8>> {
        match (self.is_ca, self.max_path_length) {
            (true, Some(length)) => Ok(der::sequence(&[der::TRUE, &der::number(length.into())])),
            (true, None) => Ok(der::sequence(&[der::TRUE])),
            (false, None) => Ok(der::sequence(&[])),
            (false, Some(_)) => Err(invalid("only a CA can have a maximum path length")),
        }
    }
}

impl Policy {
    /// Keeps the last qualifier of each kind, and of a notice only its explicit text.
    fn read(reader: &mut Reader<'_>) -> Parsed<Self> {
        let mut fields = reader.enter(der::SEQUENCE)?;
        let mut policy = Self {
            oid: Oid::read(&mut fields)?,
            cps: None,
            notice: None,
        };
        let mut qualifiers = Reader::new(fields.optional(der::SEQUENCE)?.unwrap_or_default());
        while !qualifiers.is_empty() {
            let mut qualifier = qualifiers.enter(der::SEQUENCE)?;
            // Real CAs put all kinds of bytes into these strings, and no verifier reads them.
            match qualifier.content(der::OBJECT_IDENTIFIER)? {
                oid::CPS => policy.cps = qualifier.any()?.text().unwrap_or_default(),
                oid::USER_NOTICE => {
                    let parts = qualifier.enter(der::SEQUENCE)?.all(Reader::any)?;
                    policy.notice = parts.last().and_then(|part| part.text().unwrap_or_default());
                }
                _ => {}
            }
        }
        Ok(policy)
    }

    fn to_der(&self) -> Result<Vec<u8>> {
        let mut qualifiers = Vec::new();
        if let Some(url) = self.cps.as_ref().filter(|url| !url.is_empty()) {
            qualifiers.push(der::sequence(&[
                &oid::encode(oid::CPS),
                &encode_text(der::IA5_STRING, url)?,
            ]));
        }
        if let Some(text) = self.notice.as_ref().filter(|text| !text.is_empty()) {
            let notice = der::sequence(&[&der::encode(der::UTF8_STRING, &[text.as_bytes()])]);
            qualifiers.push(der::sequence(&[&oid::encode(oid::USER_NOTICE), &notice]));
        }
        Ok(der::sequence(&[
            &self.oid.to_der(),
            &der::optional_list(der::SEQUENCE, qualifiers),
        ]))
    }
}

impl IssuerUrls {
    fn add_access(&mut self, der: &[u8]) -> Parsed<()> {
        let mut reader = Reader::of_sequence(der)?;
        while !reader.is_empty() {
            let mut access = reader.enter(der::SEQUENCE)?;
            let (method, location) = (access.content(der::OBJECT_IDENTIFIER)?, access.any()?);
            match (method, location.tag) {
                (oid::OCSP, URI) => self.ocsp_servers.push(url(location.content)),
                (oid::CA_ISSUERS, URI) => self.issuing_certificates.push(url(location.content)),
                _ => {}
            }
        }
        Ok(())
    }

    fn encode_access(&self) -> Result<Vec<u8>> {
        let mut list = Vec::new();
        for (method, urls) in [
            (oid::OCSP, &self.ocsp_servers),
            (oid::CA_ISSUERS, &self.issuing_certificates),
        ] {
            let locations = encode_texts(URI, urls)?;
            list.extend(
                locations
                    .iter()
                    .map(|location| der::sequence(&[&oid::encode(method), location])),
            );
        }
        Ok(der::optional_list(der::SEQUENCE, list))
    }
}

/// Active Directory writes URLs that are not ASCII, which must not keep its certificates from being imported.
fn url(bytes: &[u8]) -> String {
    ascii(bytes).unwrap_or_else(|_| bytes.escape_ascii().to_string())
}

/// No bytes if the ID is empty.
pub(crate) fn encode_authority_key_id(key_id: &[u8]) -> Vec<u8> {
    der::optional(der::SEQUENCE, &der::optional(der::primitive(0), key_id))
}

pub(crate) fn parse_authority_key_id(der: &[u8]) -> Parsed<Option<Vec<u8>>> {
    Ok(Reader::of_sequence(der)?
        .optional(der::primitive(0))?
        .map(<[u8]>::to_vec))
}

/// One distribution point for each URL. No bytes if there are none.
pub(crate) fn encode_distribution_points(urls: &[String]) -> Result<Vec<u8>> {
    let points = encode_texts(URI, urls)?.into_iter().map(|name| {
        let full_name = der::encode(der::constructed(0), &[&name]);
        der::sequence(&[&der::encode(der::constructed(0), &[&full_name])])
    });
    Ok(der::optional_list(der::SEQUENCE, points))
}

fn parse_distribution_points(der: &[u8]) -> Parsed<Vec<String>> {
    let (mut reader, mut urls) = (Reader::of_sequence(der)?, Vec::new());
    while !reader.is_empty() {
        let point = reader.enter(der::SEQUENCE)?.optional(der::constructed(0))?;
        let full_name = Reader::new(point.unwrap_or_default()).optional(der::constructed(0))?;
        let names = Reader::new(full_name.unwrap_or_default()).all(Reader::any)?;
        urls.extend(
            names
                .iter()
                .filter(|name| name.tag == URI)
                .map(|name| url(name.content)),
        );
    }
    Ok(urls)
}
