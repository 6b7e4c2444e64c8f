//! Redirect URIs. They are compared as text, because a parser that differs from the browser's would let codes escape.

use std::collections::BTreeSet;

/// A browser runs or shows these in place of sending a request. Native apps have schemes of their own, so others are allowed.
const LOCAL_SCHEMES: [&str; 7] = [
    "javascript",
    "vbscript",
    "data",
    "blob",
    "file",
    "filesystem",
    "about",
];
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];

/// Checks a URI that a client registers. The error completes a sentence about it.
pub(crate) fn check(uri: &str) -> Result<(), &'static str> {
    let scheme = uri.split_once(':').map_or("", |(scheme, _)| scheme);
    let is_in_scheme = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
    if !scheme.starts_with(|first: char| first.is_ascii_alphabetic()) || !scheme.bytes().all(is_in_scheme) {
        return Err("is not an absolute URI");
    }
    if LOCAL_SCHEMES
        .iter()
        .any(|local_scheme| scheme.eq_ignore_ascii_case(local_scheme))
    {
        return Err("has a scheme that does not lead to an application");
    }
    // A browser resolves `https:path` against the current page.
    if ["http", "https"].contains(&scheme.to_ascii_lowercase().as_str())
        && !uri[scheme.len()..].starts_with("://")
    {
        return Err("is not an absolute URI");
    }
    if uri.contains(|character: char| character == '#' || character.is_whitespace() || character.is_control())
    {
        return Err("must not have a fragment, spaces or control characters");
    }
    Ok(())
}

/// Whether a requested URI is registered. Native apps listen on any free port of a loopback address (RFC 8252).
pub(crate) fn is_registered(uri: &str, registered_uris: &BTreeSet<String>) -> bool {
    let matches_loopback = |parts| {
        registered_uris
            .iter()
            .any(|other| loopback_without_port(other) == Some(parts))
    };
    registered_uris.contains(uri) || loopback_without_port(uri).is_some_and(matches_loopback)
}

/// The scheme, host, and path with query of a loopback URI.
fn loopback_without_port(uri: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = uri.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let host = LOOPBACK_HOSTS
        .into_iter()
        .find(|host| authority.starts_with(host))?;
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok();
    let after_host = &authority[host.len()..];
    (after_host.is_empty() || after_host.strip_prefix(':').is_some_and(is_port))
        .then_some((scheme, host, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_absolute_uris_that_lead_to_an_application_can_be_registered() {
        for uri in [
            "https://app.example/callback?a=b",
            "http://[::1]:80",
            "com.example.app:/callback",
        ] {
            assert_eq!(check(uri), Ok(()), "{uri}");
        }
        for uri in [
            "/callback",
            "//app.example:1/",
            "https:callback",
            "JavaScript:alert(1)",
            "java\tscript:alert(1)",
            "data:text/html,a",
            "https://app.example/#a",
            "https://app.example/a b",
        ] {
            assert!(check(uri).is_err(), "{uri}");
        }
    }

    #[test]
    fn only_the_port_of_a_loopback_address_may_differ() {
        let registered_uris = [
            "https://app.example/cb",
            "http://127.0.0.1:8250/cb",
            "http://localhost",
        ];
        let registered_uris = registered_uris.map(str::to_owned).into();
        for uri in [
            "https://app.example/cb",
            "http://127.0.0.1:1/cb",
            "http://127.0.0.1/cb",
            "http://localhost:9",
        ] {
            assert!(is_registered(uri, &registered_uris), "{uri}");
        }
        for uri in [
            "https://app.example:444/cb",
            "https://app.example/cb/",
            "https://app.example/cb?a",
            "https://APP.example/cb",
            "https://127.0.0.1:1/cb",
            "http://localhost:1/cb",
            "http://127.0.0.1:1@other.example/cb",
            "http://127.0.0.1.other.example/cb",
            "http://127.0.0.11/cb",
            "http://127.0.0.1:+1/cb",
            "http://127.0.0.1:1\\other.example/cb",
            "http://localhost:9#a",
        ] {
            assert!(!is_registered(uri, &registered_uris), "{uri}");
        }
    }
}
