//! The messages of `cluster/settings` and `cluster/update`, and the syntax of a public address.

use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv6Addr};

/// The state machine version that follows that of release 0.4, for crates that cannot depend on the state machine.
pub const CLUSTER_SETTINGS: u32 = 15;

const HOST_BYTES_MAX: usize = 253;

/// What anyone who reaches a node may know about its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct ClusterDescription {
    pub name: String,
    /// A restore or a recovery changes it.
    pub id: Option<String>,
    /// `https://HOST[:PORT]`, at which clients reach the cluster.
    pub public_address: Option<String>,
}

/// A change of the cluster's settings.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct UpdateCluster {
    /// See [`parse_origin`]. The empty text clears it.
    pub public_address: String,
}

/// Parses `[https://]HOST[:PORT]`, and spells it as a browser spells an origin. The error does not quote the text, because a URL
/// can have a password.
pub fn parse_origin(text: &str) -> Result<String, &'static str> {
    origin(&text.to_ascii_lowercase())
        .ok_or("expected HOST[:PORT] or https://HOST[:PORT], with a DNS name or an IP address")
}

fn origin(text: &str) -> Option<String> {
    let authority = text.strip_prefix("https://").unwrap_or(text);
    let authority = authority.strip_suffix('/').unwrap_or(authority);
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, port),
        _ => (authority, "443"),
    };
    let port: u16 = port.parse().ok().filter(|_| !port.starts_with(['+', '0']))?;
    let ip_address = match host.strip_prefix('[') {
        Some(rest) => Some(IpAddr::from(rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?)),
        None => host.parse().ok().map(IpAddr::V4),
    };
    let host = match ip_address.map(|address| address.to_canonical()) {
        Some(address) if address.is_unspecified() || address.is_multicast() => return None,
        Some(IpAddr::V6(address)) => format!("[{address}]"),
        Some(address) => address.to_string(),
        None => is_dns_name(host).then(|| host.to_owned())?,
    };
    Some(match port {
        443 => format!("https://{host}"),
        _ => format!("https://{host}:{port}"),
    })
}

fn is_dns_name(host: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && !label.starts_with('-') && label.bytes().all(is_allowed)
    };
    // A URL parser takes a name that ends in a number for an IPv4 address.
    let last_label = host.rsplit('.').next().unwrap_or_default();
    let is_number = last_label.starts_with("0x") || last_label.bytes().all(|byte| byte.is_ascii_digit());
    host.len() <= HOST_BYTES_MAX && host.split('.').all(is_label) && !is_number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_has_one_spelling_and_only_a_host_and_a_port() {
        for (text, expected) in [
            ("HTTPS://A.example:443/", "https://a.example"),
            ("a:8200", "https://a:8200"),
            ("10.0.0.1", "https://10.0.0.1"),
            ("[0:0::1]:1", "https://[::1]:1"),
        ] {
            assert_eq!(parse_origin(text).as_deref(), Ok(expected));
            assert_eq!(parse_origin(expected).as_deref(), Ok(expected));
        }
        for text in
            "|http://a|a/b|a?|a#|u@a|a:|a:0|a:+1|a:65536|a b|a,b|-a|a..b|::1|[a]|[::]|0.0.0.0|10.1|0x7f|ü"
                .split('|')
        {
            assert!(parse_origin(text).is_err(), "{text}");
        }
        assert!(parse_origin(&["a"; 128].join(".")).is_err());
    }
}
