//! The LDAP messages that a login needs (RFC 4511), with paged results (RFC 2696).

use super::{
    Filter,
    ber::{
        BOOLEAN, ENUMERATED, Element, INTEGER, MalformedError, OCTETS, Reader, SEQUENCE, SET, element,
        number, octets,
    },
};
use std::fmt;

const BIND_REQUEST: u8 = 0x60;
const BIND_RESPONSE: u8 = 0x61;
const UNBIND_REQUEST: u8 = 0x42;
const SEARCH_REQUEST: u8 = 0x63;
const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_DONE: u8 = 0x65;
const SEARCH_REFERENCE: u8 = 0x73;
const EXTENDED_REQUEST: u8 = 0x77;
const EXTENDED_RESPONSE: u8 = 0x78;
/// A bind's simple password, or an extended request's name.
const FIRST_CHOICE: u8 = 0x80;
const CONTROLS: u8 = 0xa0;

const VERSION: u32 = 3;
const START_TLS_OID: &str = "1.3.6.1.4.1.1466.20037";
const PAGED_RESULTS_OID: &str = "1.2.840.113556.1.4.319";

/// The maximum number of attributes and values in an entry, and of values in a search result.
pub(crate) const VALUES_MAX: usize = 8_192;
const DIAGNOSTIC_CHARACTERS_MAX: usize = 200;

#[derive(Clone, Copy)]
pub(crate) enum Scope {
    Base = 0,
    Subtree = 2,
}

pub(crate) struct Search<'a> {
    pub(crate) base: &'a str,
    pub(crate) scope: Scope,
    /// The protocol's number for when aliases are dereferenced.
    pub(crate) dereference: u32,
    pub(crate) filter: &'a Filter,
    pub(crate) attributes: &'a [&'a str],
    /// 0 means the server's limit.
    pub(crate) size_limit: u32,
    /// 0 means no paging.
    pub(crate) page_size: u32,
}

/// An operation and its controls, without a message ID.
pub(super) struct Request(Element, Element);

impl Request {
    fn plain(tag: u8, parts: &[&[u8]]) -> Self {
        Self(element(tag, parts), Element::default())
    }

    pub(super) fn bind(name: &str, password: &str) -> Self {
        let password = element(FIRST_CHOICE, &[password.as_bytes()]);
        Self::plain(
            BIND_REQUEST,
            &[&number(INTEGER, VERSION), &octets(name), &password],
        )
    }

    pub(super) fn unbind() -> Self {
        Self::plain(UNBIND_REQUEST, &[])
    }

    pub(super) fn start_tls() -> Self {
        Self::plain(
            EXTENDED_REQUEST,
            &[&element(FIRST_CHOICE, &[START_TLS_OID.as_bytes()])],
        )
    }

    /// `cookie` is from the previous page, or empty.
    pub(super) fn search(search: &Search<'_>, cookie: &[u8]) -> Self {
        let attributes: Vec<u8> = search
            .attributes
            .iter()
            .flat_map(|name| octets(name).to_vec())
            .collect();
        let mut request = Self::plain(
            SEARCH_REQUEST,
            &[
                &octets(search.base),
                &number(ENUMERATED, search.scope as u32),
                &number(ENUMERATED, search.dereference),
                &number(INTEGER, search.size_limit),
                &number(INTEGER, 0),
                &element(BOOLEAN, &[&[0]]),
                search.filter.as_bytes(),
                &element(SEQUENCE, &[&attributes]),
            ],
        );
        if search.page_size > 0 {
            let page = element(SEQUENCE, &[&number(INTEGER, search.page_size), &octets(cookie)]);
            let control = element(SEQUENCE, &[&octets(PAGED_RESULTS_OID), &octets(&page)]);
            request.1 = element(CONTROLS, &[&control]);
        }
        request
    }

    pub(super) fn encode(&self, message_id: u32) -> Element {
        element(SEQUENCE, &[&number(INTEGER, message_id), &self.0, &self.1])
    }
}

/// The result of an operation.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: u32,
    /// The server's own text, shortened and without control characters. It is not for unauthenticated callers.
    pub(crate) diagnostic: String,
}

impl Outcome {
    pub(crate) const SUCCESS: u32 = 0;
    pub(crate) const SIZE_LIMIT_EXCEEDED: u32 = 4;
    pub(crate) const REFERRAL: u32 = 10;
    pub(crate) const NO_SUCH_OBJECT: u32 = 32;

    /// Whether a bind failed because of the account or its password, and not because of the server or the connection.
    pub(crate) fn rejects_credentials(&self) -> bool {
        // Servers report locked and disabled accounts as a constraint violation (19) or as unwilling to perform (53).
        matches!(self.code, 19 | 32 | 34 | 48 | 49 | 50 | 53)
    }

    pub(crate) fn requires_tls(&self) -> bool {
        matches!(self.code, 8 | 13)
    }

    fn read(content: &[u8]) -> Result<Self, MalformedError> {
        let mut reader = Reader(content);
        let code = reader.number(ENUMERATED)?;
        reader.content(OCTETS)?;
        let diagnostic = String::from_utf8_lossy(reader.content(OCTETS)?);
        let characters = diagnostic.chars().filter(|character| !character.is_control());
        Ok(Self {
            code,
            diagnostic: characters.take(DIAGNOSTIC_CHARACTERS_MAX).collect(),
        })
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.code {
            1 => "operations error",
            2 => "protocol error",
            3 => "time limit exceeded",
            4 => "size limit exceeded",
            8 => "stronger authentication required",
            10 => "referral to another server, which is not followed",
            11 => "administrative limit exceeded",
            13 => "TLS required",
            32 => "no such object",
            34 => "invalid DN syntax",
            48 => "inappropriate authentication",
            49 => "invalid credentials",
            50 => "insufficient access rights",
            51 => "busy",
            52 => "unavailable",
            53 => "unwilling to perform",
            _ => "error",
        };
        write!(formatter, "{name} (LDAP result {})", self.code)
    }
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) dn: String,
    pub(crate) attributes: Vec<(String, Vec<Vec<u8>>)>,
}

impl Entry {
    pub(crate) fn values<'a>(&'a self, attribute: &'a str) -> impl Iterator<Item = &'a [u8]> {
        let attributes = self
            .attributes
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case(attribute));
        attributes.flat_map(|(_, values)| values.iter().map(Vec::as_slice))
    }

    /// The attribute's values that are text.
    pub(crate) fn texts<'a>(&'a self, attribute: &'a str) -> impl Iterator<Item = &'a str> {
        self.values(attribute)
            .filter_map(|value| str::from_utf8(value).ok())
    }

    /// How much of [`VALUES_MAX`] the entry uses.
    pub(super) fn weight(&self) -> usize {
        let weights = self.attributes.iter().map(|(_, values)| values.len().max(1));
        weights.sum::<usize>().max(1)
    }

    /// Returns `None` if the entry has too many values.
    fn read(content: &[u8]) -> Result<Option<Self>, MalformedError> {
        let mut reader = Reader(content);
        let dn = reader.text()?.to_owned();
        let (mut list, mut attributes, mut count) = (reader.nested(SEQUENCE)?, Vec::new(), 0);
        while !list.is_empty() && count <= VALUES_MAX {
            let mut attribute = list.nested(SEQUENCE)?;
            let (name, mut set, mut values) = (attribute.text()?, attribute.nested(SET)?, Vec::new());
            count += 1;
            while !set.is_empty() && count <= VALUES_MAX {
                values.push(set.content(OCTETS)?.to_vec());
                count += 1;
            }
            attributes.push((name.to_owned(), values));
        }
        Ok((count <= VALUES_MAX).then_some(Self { dn, attributes }))
    }
}

pub(super) enum Response {
    Bind(Outcome),
    Extended(Outcome),
    Entry(Entry),
    OversizedEntry,
    /// A part of the tree is on another server.
    Reference,
    /// The end of a search or of a page. The cookie is empty after the last page.
    Done(Outcome, Vec<u8>),
}

impl Response {
    /// Parses the content of a message. Returns its ID too.
    pub(super) fn read(message: &[u8]) -> Result<(u32, Self), MalformedError> {
        let mut reader = Reader(message);
        let message_id = reader.number(INTEGER)?;
        let response = match reader.any()? {
            (BIND_RESPONSE, content) => Self::Bind(Outcome::read(content)?),
            (EXTENDED_RESPONSE, content) => Self::Extended(Outcome::read(content)?),
            (SEARCH_ENTRY, content) => Entry::read(content)?.map_or(Self::OversizedEntry, Self::Entry),
            (SEARCH_REFERENCE, _) => Self::Reference,
            (SEARCH_DONE, content) => {
                let controls = reader.optional(CONTROLS)?.unwrap_or_default();
                Self::Done(Outcome::read(content)?, page_cookie(Reader(controls))?.to_vec())
            }
            _ => return Err(MalformedError),
        };
        Ok((message_id, response))
    }
}

fn page_cookie(mut controls: Reader<'_>) -> Result<&[u8], MalformedError> {
    while !controls.is_empty() {
        let mut control = controls.nested(SEQUENCE)?;
        if control.text()? == PAGED_RESULTS_OID {
            control.optional(BOOLEAN)?;
            let mut page = control.nested(OCTETS)?.nested(SEQUENCE)?;
            page.content(INTEGER)?;
            return page.content(OCTETS);
        }
    }
    Ok(&[])
}

#[cfg(test)]
mod fuzz {
    use super::*;
    use conclave_fuzz::{explore, in_bounded_memory};

    #[test]
    fn ldap_responses() {
        explore!(
            "ldap_responses",
            [
                &b"\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00"[..],
                b"\x02\x01\x02\x64\x15\x04\x04cn=a\x30\x0d\x30\x0b\x04\x02cn\x31\x05\x04\x01a\x04\x00",
                b"\x02\x01\x02\x65\x07\x0a\x01\x00\x04\x00\x04\x00\
                  \xa0\x24\x30\x22\x04\x161.2.840.113556.1.4.319\x04\x08\x30\x06\x02\x01\x00\x04\x01c",
            ],
            |input: &[u8]| {
                if let Ok((_, Response::Entry(entry))) =
                    in_bounded_memory(input.len(), || Response::read(input))
                {
                    assert!(entry.weight() <= VALUES_MAX.min(input.len()));
                }
            }
        );
    }
}
