//! Parses a `listen` address (IP address and port), with a specific error for each common mistake.

use serde::{Deserialize, Deserializer, de::Error};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// Deserializes the value of a `listen` key.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Deserializes the value of an optional `listen` key.
pub(super) fn deserialize_some<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<SocketAddr>, D::Error> {
    deserialize(deserializer).map(Some)
}

fn parse(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    let (host, port) = text.rsplit_once(':').unwrap_or((text, ""));
    let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    if is_ipv6(text) || (is_port(port) && is_ipv6(host)) {
        return Err(format!(
            "{text:?}: an IPv6 address stands in brackets before its port, as [::1]:8200"
        ));
    }
    let problem = if matches!(host, "" | "*") && is_port(port) || is_port(text) {
        "has no address"
    } else if text.parse::<Ipv4Addr>().is_ok() {
        "has no port"
    } else if is_host_name(host) && (port.is_empty() || is_port(port)) {
        "is a host name"
    } else {
        "is no address"
    };
    Err(format!(
        "{text:?} {problem}; a node listens on an IP address and a port, as 127.0.0.1:8200, or 0.0.0.0:8200 for every network"
    ))
}

fn is_host_name(text: &str) -> bool {
    let is_of_names = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    text.bytes().all(is_of_names) && text.bytes().any(|byte| byte.is_ascii_alphabetic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_addresses_get_specific_errors() {
        for good in ["127.0.0.1:0", "[::]:8200", "0.0.0.0:8200"] {
            assert_eq!(
                parse(good).map(|address| address.to_string()),
                Ok(good.to_owned())
            );
        }
        for (bad, cause) in [
            ("localhost:8200", "host name"),
            ("node-1.example.org:8200", "host name"),
            ("localhost", "host name"),
            (":8200", "no address;"),
            ("*:8200", "no address;"),
            ("8200", "no address;"),
            ("10.0.0.1", "no port"),
            ("::1", "in brackets"),
            ("::1:8200", "in brackets"),
            ("fe80::1:1:1:1:1:1:8200", "in brackets"),
            ("", "is no address"),
            ("http://localhost:8200", "is no address"),
            ("10.0.0.1:99999", "is no address"),
        ] {
            let error = parse(bad).expect_err(bad);
            assert!(error.contains(cause), "{bad}: {error}");
            assert!(
                error.contains("0.0.0.0:8200") || cause == "in brackets",
                "{error}"
            );
        }
    }
}
