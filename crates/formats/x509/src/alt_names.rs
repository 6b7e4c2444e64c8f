//! Subject alternative names.

use crate::{
    Oid, Result,
    der::{self, Malformed, Parsed, Reader},
    invalid, quote,
};
use std::{fmt, net::IpAddr};

// The tags of GeneralName.
pub(crate) const OTHER_NAME: u8 = der::constructed(0);
pub(crate) const EMAIL_ADDRESS: u8 = der::primitive(1);
pub(crate) const DNS_NAME: u8 = der::primitive(2);
pub(crate) const DIRECTORY_NAME: u8 = der::constructed(4);
pub(crate) const URI: u8 = der::primitive(6);
pub(crate) const IP_ADDRESS: u8 = der::primitive(7);
/// X.400 addresses, directory names, EDI party names and registered IDs.
const UNREAD_KINDS: [u8; 4] = [
    der::constructed(3),
    DIRECTORY_NAME,
    der::constructed(5),
    der::primitive(8),
];

/// Except in other-names, text is ASCII without control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AltNames {
    pub dns_names: Vec<String>,
    pub email_addresses: Vec<String>,
    pub ip_addresses: Vec<IpAddr>,
    pub uris: Vec<String>,
    pub other_names: Vec<OtherName>,
}

/// An other-name whose value is a UTF8String, such as a Windows user principal name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherName {
    pub oid: Oid,
    pub value: String,
}

impl AltNames {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// All names, in the order of the fields.
    pub fn to_strings(&self) -> Vec<String> {
        let mut names = [&self.dns_names[..], &self.email_addresses[..]].concat();
        names.extend(self.ip_addresses.iter().map(IpAddr::to_string));
        names.extend_from_slice(&self.uris);
        names.extend(self.other_names.iter().map(OtherName::to_string));
        names
    }

    /// Also returns whether there are names that this type cannot represent.
    pub(crate) fn from_der(der: &[u8]) -> Parsed<(Self, bool)> {
        let (mut names, mut has_unread) = (Self::default(), false);
        let mut reader = Reader::of_sequence(der)?;
        while !reader.is_empty() {
            let name = reader.any()?;
            match name.tag {
                DNS_NAME => names.dns_names.push(ascii(name.content)?),
                EMAIL_ADDRESS => names.email_addresses.push(ascii(name.content)?),
                URI => names.uris.push(ascii(name.content)?),
                IP_ADDRESS => names.ip_addresses.push(ip_address(name.content)?),
                OTHER_NAME => match OtherName::from_content(name.content)? {
                    Some(other_name) => names.other_names.push(other_name),
                    None => has_unread = true,
                },
                tag if UNREAD_KINDS.contains(&tag) => has_unread = true,
                // OpenSSL reads a DNS name in constructed form, so skipping one would hide it from every check.
                _ => return Err(Malformed("an alternative name has an unknown type")),
            }
        }
        Ok((names, has_unread))
    }

    /// In Vault's order. No bytes if there are no names.
    pub(crate) fn to_der(&self) -> Result<Vec<u8>> {
        let mut names: Vec<_> = self.other_names.iter().map(OtherName::to_der).collect();
        names.extend(encode_texts(DNS_NAME, &self.dns_names)?);
        names.extend(encode_texts(EMAIL_ADDRESS, &self.email_addresses)?);
        let encode_address = |address: &IpAddr| der::encode(IP_ADDRESS, &[&octets(address.to_canonical())]);
        names.extend(self.ip_addresses.iter().map(encode_address));
        names.extend(encode_texts(URI, &self.uris)?);
        Ok(der::optional_list(der::SEQUENCE, names))
    }
}

impl OtherName {
    /// Parses Vault's notation, `OID;UTF8:value`.
    pub fn parse(text: &str) -> Result<Self> {
        let error = |reason: &str| {
            invalid(format!(
                "{reason} in other SAN {}; write OID;UTF8:value",
                quote(text)
            ))
        };
        let (oid, rest) = text
            .split_once(';')
            .ok_or_else(|| error("expected a semicolon"))?;
        let (value_type, value) = rest.split_once(':').ok_or_else(|| error("expected a colon"))?;
        if !["utf8", "utf-8"]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(value_type))
        {
            return Err(error("only the type UTF8 is supported"));
        }
        Ok(Self {
            oid: Oid::parse(oid)?,
            value: value.into(),
        })
    }

    pub(crate) fn from_content(content: &[u8]) -> Parsed<Option<Self>> {
        let mut reader = Reader::new(content);
        let (oid, mut wrapper) = (Oid::read(&mut reader)?, reader.enter(der::constructed(0))?);
        let value = wrapper.any()?;
        wrapper.finish().and(reader.finish())?;
        match value.tag {
            der::UTF8_STRING => Ok(value.text()?.map(|value| Self { oid, value })),
            _ => Ok(None),
        }
    }

    fn to_der(&self) -> Vec<u8> {
        let value = der::encode(der::UTF8_STRING, &[self.value.as_bytes()]);
        der::encode(
            OTHER_NAME,
            &[&self.oid.to_der(), &der::encode(der::constructed(0), &[&value])],
        )
    }
}

impl fmt::Display for OtherName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{};UTF8:{}", self.oid, self.value)
    }
}

/// The text of an IA5String. Control characters are rejected, because C programs end a name at a zero byte.
pub(crate) fn ascii(bytes: &[u8]) -> Parsed<String> {
    match bytes.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        true => Ok(bytes.iter().copied().map(char::from).collect()),
        false => Err(Malformed(
            "a name or URL has a control character, or is not ASCII",
        )),
    }
}

/// An IA5String with this tag.
pub(crate) fn encode_text(tag: u8, text: &str) -> Result<Vec<u8>> {
    match ascii(text.as_bytes()) {
        Ok(_) => Ok(der::encode(tag, &[text.as_bytes()])),
        Err(_) => Err(invalid(format!(
            "{} cannot be written into a certificate, which allows only printable ASCII there",
            quote(text)
        ))),
    }
}

pub(crate) fn encode_texts(tag: u8, texts: &[String]) -> Result<Vec<Vec<u8>>> {
    texts.iter().map(|text| encode_text(tag, text)).collect()
}

pub(crate) fn ip_address(bytes: &[u8]) -> Parsed<IpAddr> {
    let version_4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    version_4
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .map_err(|_| Malformed("an IP address has the wrong length"))
}

pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}
