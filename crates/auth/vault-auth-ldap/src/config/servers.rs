//! The servers in `url`.

use conclave_vault::errors::VaultError;
use rustls_pki_types::ServerName;
use std::{fmt, net::Ipv6Addr};

const SERVERS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    pub(crate) is_ldaps: bool,
    /// A name or an IP address, without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Server {
    /// Parses comma-separated URLs in lowercase.
    pub(super) fn parse_all(urls: &str) -> Result<Vec<Self>, VaultError> {
        // The error does not quote the URL, which could contain a password.
        let reason =
            "it must be ldap://HOST[:PORT] or ldaps://HOST[:PORT], or several of them separated by commas";
        let servers: Option<Vec<Self>> = urls.split(',').map(Self::parse).collect();
        let servers = servers.ok_or_else(|| VaultError::field("url", reason))?;
        if servers.len() > SERVERS_MAX {
            return Err(VaultError::field(
                "url",
                format!("it has more than {SERVERS_MAX} servers"),
            ));
        }
        Ok(servers)
    }

    fn parse(url: &str) -> Option<Self> {
        let (is_ldaps, default_port, rest) = match url.trim().split_once("://")? {
            ("ldap", rest) => (false, 389, rest),
            ("ldaps", rest) => (true, 636, rest),
            _ => return None,
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) = match authority.strip_prefix('[') {
            Some(rest) => rest
                .split_once(']')
                .filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok())?,
            None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
        };
        ServerName::try_from(host).ok()?;
        let port = match port {
            "" => default_port,
            _ => port.strip_prefix(':')?.parse().ok().filter(|port| *port > 0)?,
        };
        Some(Self {
            is_ldaps,
            host: host.to_owned(),
            port,
        })
    }
}

impl fmt::Display for Server {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        let scheme = if self.is_ldaps { "ldaps" } else { "ldap" };
        match host.contains(':') {
            true => write!(formatter, "{scheme}://[{host}]:{port}"),
            false => write!(formatter, "{scheme}://{host}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_a_scheme_a_host_and_a_port() {
        let servers = Server::parse_all("ldap://a.test, ldaps://b.test/,ldap://[2001:db8::1]:3268").unwrap();
        let urls: Vec<_> = servers.iter().map(ToString::to_string).collect();
        assert_eq!(
            urls,
            [
                "ldap://a.test:389",
                "ldaps://b.test:636",
                "ldap://[2001:db8::1]:3268"
            ]
        );
        for url in [
            "a.test",
            "ldapi://%2frun%2fslapd",
            "ldap://",
            "ldap://a.test,",
            "ldap://user:password@a.test",
            "ldap://a.test/dc=test",
            "ldap://a.test:0",
            "ldap://a.test:65536",
            "ldap://[a.test]",
            &["ldap://a.test"; 17].join(","),
        ] {
            assert!(Server::parse_all(url).is_err(), "{url}");
        }
    }
}
