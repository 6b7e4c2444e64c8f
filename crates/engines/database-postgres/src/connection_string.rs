//! Parses libpq's two forms of a connection string. No error quotes a value, because it could be a password.

use conclave_database_driver::{InvalidInput, hosts::Host};
use percent_encoding::percent_decode_str;
use std::{collections::BTreeMap, ops::Range};
use zeroize::Zeroizing;

pub(crate) const PASSWORD_PLACEHOLDER: &str = "{{password}}";

/// Keywords and their values, with the placeholders still in them.
pub(crate) struct ConnectionString {
    parameters: BTreeMap<String, Zeroizing<String>>,
    /// The text with `xxxxx` for a literal password, as Vault returns it.
    pub(crate) redacted: String,
    pub(crate) is_url: bool,
}

impl ConnectionString {
    pub(crate) fn parse(text: &str) -> Result<Self, InvalidInput> {
        let mut parser = Parser::default();
        let scheme = ["postgresql://", "postgres://"]
            .into_iter()
            .find(|scheme| text.starts_with(scheme));
        match scheme {
            Some(scheme) => parser.parse_url(text, scheme.len())?,
            None => parser.parse_keywords(text)?,
        }
        let redacted = match parser.password_range {
            Some(range) => format!("{}xxxxx{}", &text[..range.start], &text[range.end..]),
            None => text.to_owned(),
        };
        Ok(Self {
            parameters: parser.parameters,
            redacted,
            is_url: scheme.is_some(),
        })
    }

    pub(crate) fn take(&mut self, keyword: &str) -> Option<Zeroizing<String>> {
        self.parameters.remove(keyword)
    }

    pub(crate) fn remaining(&self) -> impl Iterator<Item = (&str, &str)> {
        self.parameters
            .iter()
            .map(|(keyword, value)| (keyword.as_str(), value.as_str()))
    }
}

#[derive(Default)]
struct Parser {
    parameters: BTreeMap<String, Zeroizing<String>>,
    password_range: Option<Range<usize>>,
}

impl Parser {
    /// `range` is the value's position in the text.
    fn add(
        &mut self,
        keyword: &str,
        value: Zeroizing<String>,
        range: Range<usize>,
    ) -> Result<(), InvalidInput> {
        if keyword.is_empty()
            || !keyword
                .bytes()
                .all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
        {
            return Err(malformed());
        }
        if value.is_empty() {
            return Ok(());
        }
        if keyword == "password" && *value != PASSWORD_PLACEHOLDER {
            self.password_range = Some(range);
        }
        match self.parameters.insert(keyword.to_owned(), value) {
            Some(_) => Err(InvalidInput(format!("connection_url sets {keyword} twice"))),
            None => Ok(()),
        }
    }

    fn add_encoded(&mut self, keyword: &str, text: &str, range: Range<usize>) -> Result<(), InvalidInput> {
        self.add(keyword, percent_decode(&text[range.clone()])?, range)
    }

    fn parse_url(&mut self, text: &str, mut start: usize) -> Result<(), InvalidInput> {
        let path_end = text.find('?').unwrap_or(text.len());
        let authority_end = text[start..path_end]
            .find('/')
            .map_or(path_end, |offset| start + offset);
        if let Some(at_sign) = text[..authority_end].rfind('@') {
            let colon = text[start..at_sign].find(':').map(|offset| start + offset);
            self.add_encoded("user", text, start..colon.unwrap_or(at_sign))?;
            self.add_encoded(
                "password",
                text,
                colon.map_or(at_sign, |colon| colon + 1)..at_sign,
            )?;
            start = at_sign + 1;
        }
        // The sign of a password with an unencoded slash, which would be taken for a host and a database.
        if text[authority_end..path_end].contains('@') {
            return Err(malformed());
        }
        self.parse_hosts(&text[start..authority_end])?;
        self.add_encoded("dbname", text, path_end.min(authority_end + 1)..path_end)?;
        let mut position = path_end + 1;
        for pair in text.get(position..).unwrap_or_default().split('&') {
            if !pair.is_empty() {
                let (keyword, _) = pair.split_once('=').ok_or_else(malformed)?;
                self.add_encoded(keyword, text, position + keyword.len() + 1..position + pair.len())?;
            }
            position += pair.len() + 1;
        }
        Ok(())
    }

    fn parse_hosts(&mut self, authority: &str) -> Result<(), InvalidInput> {
        let (hosts, ports): (Vec<&str>, Vec<&str>) = authority.split(',').map(Host::split).unzip();
        self.add("host", percent_decode(&hosts.join(","))?, 0..0)?;
        if ports.iter().any(|port| !port.is_empty()) {
            self.add("port", ports.join(",").into(), 0..0)?;
        }
        Ok(())
    }

    fn parse_keywords(&mut self, text: &str) -> Result<(), InvalidInput> {
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let (keyword, value_text) = rest.split_once('=').ok_or_else(malformed)?;
            let value_text = value_text.trim_start();
            let (value, after) = keyword_value(value_text).ok_or_else(malformed)?;
            self.add(
                keyword.trim_end(),
                value,
                text.len() - value_text.len()..text.len() - after.len(),
            )?;
            rest = after.trim_start();
        }
        Ok(())
    }
}

/// A value, which may be in single quotes, and the text after it.
fn keyword_value(text: &str) -> Option<(Zeroizing<String>, &str)> {
    let is_quoted = text.starts_with('\'');
    let mut characters = text[usize::from(is_quoted)..].chars();
    let mut value = Zeroizing::new(String::with_capacity(text.len()));
    loop {
        let rest = characters.as_str();
        match characters.next() {
            Some('\\') => value.push(characters.next()?),
            Some('\'') if is_quoted => return Some((value, characters.as_str())),
            Some(character) if is_quoted || !character.is_whitespace() => value.push(character),
            _ => return (!is_quoted).then_some((value, rest)),
        }
    }
}

pub(crate) fn percent_decode(text: &str) -> Result<Zeroizing<String>, InvalidInput> {
    let value = percent_decode_str(text).decode_utf8().map_err(|_| malformed())?;
    let value = Zeroizing::new(value.into_owned());
    if value.contains('\0') {
        Err(malformed())
    } else {
        Ok(value)
    }
}

fn malformed() -> InvalidInput {
    InvalidInput::new(
        "connection_url must be like postgresql://{{username}}:{{password}}@host:5432/database, with special characters \
         percent-encoded, or like host=... user={{username}} password={{password}}",
    )
}
