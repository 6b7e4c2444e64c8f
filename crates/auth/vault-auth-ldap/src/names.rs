//! The spellings of names. A directory ignores case, extra spaces and many Unicode differences when it compares them.

use conclave_vault::errors::VaultError;
use stringprep::x520prep;

pub(crate) const USERNAME_BYTES_MAX: usize = 256;

/// A user name as a caller typed it, without surrounding spaces.
pub(crate) fn typed_username(text: &str) -> Result<&str, VaultError> {
    let name = text.trim();
    if name.is_empty() || name.len() > USERNAME_BYTES_MAX || name.contains(char::is_control) {
        let reason = format!("it must have 1 to {USERNAME_BYTES_MAX} bytes and no control characters");
        return Err(VaultError::field("username", reason));
    }
    Ok(name)
}

/// The form that all spellings of a name share (RFC 4518). Two users can share it too, so it must not select a mapping.
pub(crate) fn fold(name: &str) -> String {
    // Case folding does not normalize, and normalizing does not fold case.
    let steps = [false, true, false].into_iter();
    let name = steps.fold(name.to_owned(), |name, folds_case| {
        x520prep(&name, folds_case).map(String::from).unwrap_or(name)
    });
    name.to_lowercase()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// The directory's spelling of a typed name: one of the entry's values, or the part of one before `@`.
pub(crate) fn stored_spelling<'a>(typed_name: &str, values: &[&'a str]) -> Option<&'a str> {
    let local_parts = values.iter().filter_map(|value| Some(value.rsplit_once('@')?.0));
    let folded_name = fold(typed_name);
    // Normalizing is slow, and only a few values can be names.
    let candidates = values.iter().copied().chain(local_parts);
    candidates
        .filter(|value| value.len() <= USERNAME_BYTES_MAX)
        .find(|value| fold(value) == folded_name)
}

/// The value of a DN's first attribute whose type satisfies `is_wanted`. `None` if there is none, or the text is not a DN.
pub(crate) fn dn_value(dn: &str, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
    let (mut rest, mut wanted_value) = (dn, None);
    while !rest.is_empty() {
        let (attribute, text) = rest.split_once('=')?;
        let attribute = Some(attribute.trim()).filter(|attribute| is_attribute_name(attribute))?;
        let value;
        (value, rest) = split_value(text.trim_start_matches(' '))?;
        wanted_value = wanted_value.or(is_wanted(attribute).then_some(value));
    }
    wanted_value
}

/// The value of a DN's first attribute, if that has this type.
pub(crate) fn leading_dn_value(dn: &str, attribute: &str) -> Option<String> {
    let (leading_attribute, text) = dn.split_once('=')?;
    let (value, _) = split_value(text.trim_start_matches(' '))?;
    (leading_attribute.trim().eq_ignore_ascii_case(attribute) && !value.is_empty()).then_some(value)
}

/// Unescapes the value at the start of a text (RFC 4514). Also returns what follows its separator.
fn split_value(text: &str) -> Option<(String, &str)> {
    let (bytes, mut value) = (text.as_bytes(), Vec::new());
    let (mut index, mut significant_bytes) = (0, 0);
    while let Some(&byte) = bytes.get(index) {
        index += 1;
        match byte {
            b',' | b'+' | b';' => break,
            b'\\' if bytes.get(index)?.is_ascii_hexdigit() => {
                value.push(u8::from_str_radix(text.get(index..index + 2)?, 16).ok()?);
                index += 2;
            }
            b'\\' => {
                value.push(bytes[index]);
                index += 1;
            }
            _ => value.push(byte),
        }
        if byte != b' ' {
            significant_bytes = value.len();
        }
    }
    value.truncate(significant_bytes);
    Some((String::from_utf8(value).ok()?, text.get(index..)?))
}

pub(crate) fn is_attribute_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._;".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_fold_to_one_name() {
        for name in [
            "Ann Lee",
            " ANN   lee ",
            "ａnn\u{a0}lee",
            "an\u{ad}n le\u{200b}e",
            "𝐀nn lee",
        ] {
            assert_eq!(fold(name), "ann lee", "{name}");
        }
        assert_eq!(fold("STRASSE e\u{301}"), fold("straße É"));
        assert_ne!(fold("ann lee"), fold("annlee"));
    }

    #[test]
    fn the_directory_decides_the_spelling() {
        let values = ["Ann Lee", "A.Lee@example.com"];
        assert_eq!(stored_spelling("ann  LEE", &values), Some("Ann Lee"));
        assert_eq!(stored_spelling("a.lee", &values), Some("A.Lee"));
        assert_eq!(stored_spelling("änn lee", &values), None);
    }

    #[test]
    fn a_dn_is_parsed_and_not_split() {
        for (dn, expected) in [
            ("CN=Admins,DC=example", Some("Admins")),
            (r"cn=Sales\, EU,dc=example", Some("Sales, EU")),
            (r"ou=x\,cn=admins,dc=example", None),
            (r"ou=x + cn = caf\C3\A9\  ,dc=example", Some("café ")),
            ("admins", None),
            ("cn=admins,more", None),
            (r"cn=a\", None),
            (r"cn=a\4é", None),
        ] {
            let value = dn_value(dn, |attribute| attribute.eq_ignore_ascii_case("cn"));
            assert_eq!(value.as_deref(), expected, "{dn}");
        }
    }
}
