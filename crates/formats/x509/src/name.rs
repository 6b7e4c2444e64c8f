//! Distinguished names.

use crate::{
    Oid,
    der::{self, Parsed, Reader},
    oid,
};
use std::fmt::{self, Write};

const SHORT_NAMES: [(&[u8], &str); 11] = [
    (oid::COMMON_NAME, "CN"),
    (oid::SERIAL_NUMBER, "SERIALNUMBER"),
    (oid::COUNTRY, "C"),
    (oid::LOCALITY, "L"),
    (oid::PROVINCE, "ST"),
    (oid::STREET_ADDRESS, "STREET"),
    (oid::ORGANIZATION, "O"),
    (oid::ORGANIZATIONAL_UNIT, "OU"),
    (oid::POSTAL_CODE, "POSTALCODE"),
    (oid::USER_ID, "UID"),
    (oid::DOMAIN_COMPONENT, "DC"),
];

/// A distinguished name in its exact encoding, because verifiers compare an issuer's name byte by byte.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Name(Vec<u8>);

/// The attributes of a name that Vault has fields for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    pub common_name: String,
    pub serial_number: String,
    pub country: Vec<String>,
    pub province: Vec<String>,
    pub locality: Vec<String>,
    pub street_address: Vec<String>,
    pub postal_code: Vec<String>,
    pub organization: Vec<String>,
    pub organizational_unit: Vec<String>,
    pub user_ids: Vec<String>,
}

impl Subject {
    /// Encodes as Vault does: an attribute's values share one relative name, except for user IDs.
    pub fn to_name(&self) -> Name {
        let one = std::slice::from_ref;
        let attributes: [(&[u8], &[String]); 9] = [
            (oid::COUNTRY, &self.country),
            (oid::PROVINCE, &self.province),
            (oid::LOCALITY, &self.locality),
            (oid::STREET_ADDRESS, &self.street_address),
            (oid::POSTAL_CODE, &self.postal_code),
            (oid::ORGANIZATION, &self.organization),
            (oid::ORGANIZATIONAL_UNIT, &self.organizational_unit),
            (oid::COMMON_NAME, one(&self.common_name)),
            (oid::SERIAL_NUMBER, one(&self.serial_number)),
        ];
        let user_ids = self.user_ids.iter().map(|id| (oid::USER_ID, one(id)));
        let relative_names: Vec<_> = attributes
            .into_iter()
            .chain(user_ids)
            .map(|(oid, values)| relative_name(oid, values))
            .collect();
        Name(der::sequence(&[&relative_names.concat()]))
    }
}

fn relative_name(oid: &[u8], values: &[String]) -> Vec<u8> {
    let encode = |value: &String| {
        let is_printable = |byte: u8| byte.is_ascii_alphanumeric() || b" '()+,-./:=?".contains(&byte);
        let tag = match value.bytes().all(is_printable) {
            true => der::PRINTABLE_STRING,
            false => der::UTF8_STRING,
        };
        der::sequence(&[&oid::encode(oid), &der::encode(tag, &[value.as_bytes()])])
    };
    let mut members: Vec<_> = values
        .iter()
        .filter(|value| !value.is_empty())
        .map(encode)
        .collect();
    // DER orders a SET by its members' encodings.
    members.sort_unstable();
    der::optional_list(der::SET, members)
}

impl Name {
    pub fn as_der(&self) -> &[u8] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0 == [der::SEQUENCE, 0]
    }

    /// All attributes, in their order. A value that is not a string is `#` and its DER in hexadecimal.
    pub fn attributes(&self) -> Vec<(Oid, String)> {
        relative_names(&self.0)
            .unwrap_or_default()
            .into_iter()
            .flatten()
            .collect()
    }

    /// The last common name, which is the most specific one, or the empty string.
    pub fn common_name(&self) -> String {
        self.to_subject().common_name
    }

    /// Leaves out other attributes, and all but the last common name and serial number.
    pub fn to_subject(&self) -> Subject {
        let mut subject = Subject::default();
        for (oid, value) in self.attributes() {
            match oid.as_bytes() {
                oid::COMMON_NAME => subject.common_name = value,
                oid::SERIAL_NUMBER => subject.serial_number = value,
                oid::COUNTRY => subject.country.push(value),
                oid::PROVINCE => subject.province.push(value),
                oid::LOCALITY => subject.locality.push(value),
                oid::STREET_ADDRESS => subject.street_address.push(value),
                oid::POSTAL_CODE => subject.postal_code.push(value),
                oid::ORGANIZATION => subject.organization.push(value),
                oid::ORGANIZATIONAL_UNIT => subject.organizational_unit.push(value),
                oid::USER_ID => subject.user_ids.push(value),
                _ => {}
            }
        }
        subject
    }

    /// Whether it starts with `base`, as a name constraint requires.
    pub fn is_within(&self, base: &Self) -> bool {
        self.normalized().starts_with(&base.normalized())
    }

    /// This name, followed by a common name.
    pub fn child(&self, common_name: &str) -> Self {
        let own = der::only(&self.0, der::SEQUENCE).unwrap_or_default();
        Self(der::sequence(&[
            own,
            &relative_name(oid::COMMON_NAME, &[common_name.to_owned()]),
        ]))
    }

    /// This name with another last common name, unless that is empty. Other attributes keep their encoding.
    pub fn with_common_name(&self, common_name: &str) -> Self {
        if common_name.is_empty() || common_name == self.common_name() {
            return self.clone();
        }
        let names = self.normalized();
        let position = names
            .iter()
            .rposition(|name| name.iter().any(|(oid, _)| *oid == Oid::COMMON_NAME));
        let Some(position) = position.filter(|position| names[*position].len() == 1) else {
            return self.child(common_name);
        };
        let replacement = relative_name(oid::COMMON_NAME, &[common_name.to_owned()]);
        let elements = Reader::of_sequence(&self.0).and_then(|reader| reader.all(Reader::any));
        let mut parts: Vec<&[u8]> = elements.iter().flatten().map(|element| element.raw).collect();
        parts[position] = &replacement;
        Self(der::sequence(&parts))
    }

    /// The relative names as OpenSSL compares them: regardless of string types, ASCII case and repeated spaces.
    pub(crate) fn normalized(&self) -> Vec<Vec<(Oid, String)>> {
        let mut names = relative_names(&self.0).unwrap_or_default();
        for attributes in &mut names {
            for (_, value) in attributes.iter_mut() {
                *value = Vec::from_iter(value.split_ascii_whitespace())
                    .join(" ")
                    .to_ascii_lowercase();
            }
            attributes.sort_unstable();
        }
        names
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Parsed<Self> {
        let der = reader.element(der::SEQUENCE)?.raw;
        relative_names(der).map(|_| Self(der.into()))
    }
}

fn relative_names(der: &[u8]) -> Parsed<Vec<Vec<(Oid, String)>>> {
    Reader::of_sequence(der)?.all(|names| names.enter(der::SET)?.all(read_attribute))
}

fn read_attribute(reader: &mut Reader<'_>) -> Parsed<(Oid, String)> {
    let mut attribute = reader.enter(der::SEQUENCE)?;
    let (oid, value) = (Oid::read(&mut attribute)?, attribute.any()?);
    attribute.finish()?;
    Ok((
        oid,
        value
            .text()?
            .unwrap_or_else(|| format!("#{}", hex::encode(value.raw))),
    ))
}

impl Default for Name {
    fn default() -> Self {
        Self(der::sequence(&[]))
    }
}

/// RFC 4514, which starts with the last attribute.
impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for relative_name in relative_names(&self.0).unwrap_or_default().iter().rev() {
            for (oid, value) in relative_name {
                match SHORT_NAMES.iter().find(|(known, _)| *known == oid.as_bytes()) {
                    Some((_, name)) => write!(formatter, "{separator}{name}=")?,
                    None => write!(formatter, "{separator}{oid}=")?,
                }
                write_escaped(formatter, value)?;
                separator = "+";
            }
            if !separator.is_empty() {
                separator = ",";
            }
        }
        Ok(())
    }
}

fn write_escaped(formatter: &mut fmt::Formatter<'_>, value: &str) -> fmt::Result {
    value
        .char_indices()
        .try_for_each(|(index, character)| match character {
            ',' | '+' | '"' | '\\' | '<' | '>' | ';' => write!(formatter, "\\{character}"),
            ' ' | '#' if index == 0 => write!(formatter, "\\{character}"),
            ' ' if index + 1 == value.len() => formatter.write_str("\\ "),
            _ if character.is_control() => character
                .to_string()
                .bytes()
                .try_for_each(|byte| write!(formatter, "\\{byte:02x}")),
            _ => formatter.write_char(character),
        })
}

impl fmt::Debug for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Name({self})")
    }
}
