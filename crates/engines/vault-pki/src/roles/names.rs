//! The syntax of host names and URIs. It follows Go's libraries, with which Vault and many verifiers read them.

use conclave_vault::errors::{VaultError, invalid};
use idna::punycode;
use std::net::Ipv6Addr;

/// RFC 5280's limit.
pub(crate) const COMMON_NAME_CHARACTERS_MAX: usize = 64;
const LABEL_BYTES_MAX: usize = 63;
const NAME_BYTES_MAX: usize = 253;
const PUNYCODE_PREFIX: &str = "xn--";

/// Converts a name's labels to Punycode, without changing their case or normalizing them. The result need not be a
/// [host name](is_hostname).
pub(crate) fn to_ascii(name: &str) -> Result<String, VaultError> {
    try_to_ascii(name).ok_or_else(|| {
        invalid(format!(
            "{} is not a valid DNS name: a label is empty, longer than {LABEL_BYTES_MAX} bytes or invalid Punycode, or \
             the name is longer than {NAME_BYTES_MAX} bytes",
            quoted(name)
        ))
    })
}

pub(super) fn try_to_ascii(name: &str) -> Option<String> {
    let relative_name = name.strip_suffix('.').unwrap_or(name);
    let labels: Option<Vec<String>> = relative_name.split('.').map(label_to_ascii).collect();
    let ascii = labels?.join(".");
    (ascii.len() <= NAME_BYTES_MAX).then(|| ascii + &name[relative_name.len()..])
}

fn label_to_ascii(label: &str) -> Option<String> {
    // Punycode takes quadratic time, and never makes a label shorter.
    if label.chars().count() > LABEL_BYTES_MAX {
        return None;
    }
    let unicode = match label.strip_prefix(PUNYCODE_PREFIX) {
        // A label that decodes to ASCII is a second spelling of another name.
        Some(encoded) => {
            punycode::decode_to_string(encoded).filter(|text| label.is_ascii() && !text.is_ascii())?
        }
        None => label.to_owned(),
    };
    let ascii = if unicode.is_ascii() {
        unicode
    } else {
        format!("{PUNYCODE_PREFIX}{}", punycode::encode_str(&unicode)?)
    };
    (1..=LABEL_BYTES_MAX).contains(&ascii.len()).then_some(ascii)
}

/// Whether an ASCII name is a host name. If it has several labels, the first can be a wildcard.
pub(crate) fn is_hostname(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    match name.split_once('.') {
        Some((first, rest)) => (is_label(first) || is_wildcard_label(first)) && rest.split('.').all(is_label),
        None => is_label(name),
    }
}

fn is_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !label.is_empty() && !label.starts_with('-') && !label.ends_with('-') && label.bytes().all(is_allowed)
}

/// Whether a label is `*`, `a*`, `*a` or `a*b`.
pub(super) fn is_wildcard_label(label: &str) -> bool {
    let is_part = |part: &str| part.is_empty() || is_label(part);
    label
        .split_once('*')
        .is_some_and(|(before, after)| is_part(before) && is_part(after))
}

pub(crate) fn check_uri(uri: &str) -> Result<(), VaultError> {
    if is_uri(uri) {
        return Ok(());
    }
    Err(invalid(format!(
        "URI Subject Alternative Name {} is not a valid URI, with a lowercase scheme and other characters percent-encoded",
        quoted(uri)
    )))
}

/// Whether a text is a URI that Go reads back unchanged. Vault rewrites others after it has checked them, so that a
/// certificate can have a URI that its role does not allow.
pub(crate) fn is_uri(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:/?#[]@!$&'()*+,;=%".contains(&byte);
    let is_escape = |rest: &str| rest.len() >= 2 && rest.bytes().take(2).all(|byte| byte.is_ascii_hexdigit());
    let (body, fragment) = text.split_once('#').unwrap_or((text, "none"));
    if text.is_empty()
        || !text.bytes().all(is_allowed)
        || !text.split('%').skip(1).all(is_escape)
        || fragment.is_empty()
        || fragment.contains('#')
    {
        return false;
    }
    let body = body.split('?').next().unwrap_or_default();
    let rest = match body.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        Some((scheme, _)) if !scheme.contains('/') => return false,
        _ => body,
    };
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next());
    authority.is_none_or(is_authority)
}

fn is_scheme(scheme: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"+-.".contains(&byte);
    scheme.starts_with(|first: char| first.is_ascii_lowercase()) && scheme.bytes().all(is_allowed)
}

fn is_authority(authority: &str) -> bool {
    let (user, address) = authority.split_once('@').unwrap_or(("", authority));
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port),
        _ => (address, ""),
    };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => {
            !host.contains(['[', ']', '@', ':', '%'])
                && (host.is_empty() || !host.split('.').any(str::is_empty))
        }
    };
    is_host && !user.contains(['[', ']']) && port.bytes().all(|byte| byte.is_ascii_digit())
}

/// A requested name as an error shows it: cut to a bounded length, and with control characters escaped.
pub(crate) fn quoted(name: &str) -> String {
    let mut text = String::new();
    for character in name.chars().take(NAME_BYTES_MAX) {
        if character.is_control() {
            text.extend(character.escape_default());
        } else {
            text.push(character);
        }
    }
    if name.chars().nth(NAME_BYTES_MAX).is_some() {
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn international_names_become_punycode() {
        for (name, ascii) in [
            ("A.example.com.", "A.example.com."),
            ("*.bücher.example", "*.xn--bcher-kva.example"),
            ("BÜcher.example", "xn--Bcher-2pa.example"),
            ("xn--bcher-kva.example", "xn--bcher-kva.example"),
            ("not a host", "not a host"),
        ] {
            assert_eq!(try_to_ascii(name).as_deref(), Some(ascii));
        }
        let (long_label, long_name) = ("ü".repeat(60), "abc.".repeat(64));
        for name in [
            "",
            ".",
            ".a",
            "a..b",
            "xn--.a",
            "xn--abc-.a",
            "xn--ü.a",
            &long_label,
            &long_name,
        ] {
            assert_eq!(try_to_ascii(name), None, "{name}");
        }
    }

    #[test]
    fn only_the_first_label_can_be_a_wildcard() {
        for name in ["a", "a.b.", "1.2.3.4", "*.b", "a*.b", "*a.b", "a*b.c"] {
            assert!(is_hostname(name), "{name}");
        }
        for name in [
            "", "*", "*.", "a*", "a.*.b", "*.*.b", "a*b*.c", "a-*.b", "-a.b", "a_b.c", "a..", "ü.a",
        ] {
            assert!(!is_hostname(name), "{name}");
        }
    }

    #[test]
    fn a_uri_must_need_no_rewriting() {
        for uri in [
            "spiffe://a.b/c%20d",
            "urn:a:b",
            "x",
            "a/b:c",
            "file:///a",
            "a://u:p@[::1]:80/?q=1#f",
            "a://[::1]",
        ] {
            assert!(is_uri(uri), "{uri}");
        }
        for uri in [
            "",
            ":a",
            "HTTP://a",
            "a://b c",
            "a://b/ü",
            "a://b:x/",
            "a://b./",
            "a://b..c",
            "a://b/#",
            "a://b/%z",
            "a://[b]",
            "a://b@c@d",
        ] {
            assert!(!is_uri(uri), "{uri}");
        }
    }
}
