//! Keeps requests to identity providers away from link-local and metadata addresses.

use conclave_connector::is_link_local_or_metadata;
use reqwest::{
    Url,
    dns::{Addrs, Name, Resolve, Resolving},
};
use std::net::SocketAddr;
use tokio::net::lookup_host;

/// The reason of a refusal.
#[derive(Debug, thiserror::Error)]
#[error("a login mount may not connect to a link-local or metadata address")]
pub(super) struct MetadataAddress;

/// The system's resolver, without those addresses. The HTTP client connects to exactly what it returns.
pub(super) struct GuardedResolver;

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = allowed_addresses(lookup_host((name.as_str(), 0)).await?)?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// Checks a URL whose host is an IP address, for which the HTTP client calls no resolver.
pub(super) fn check_url(url: &Url) -> Result<(), MetadataAddress> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    match host.parse() {
        Ok(address) if is_link_local_or_metadata(address) => Err(MetadataAddress),
        _ => Ok(()),
    }
}

fn allowed_addresses(
    addresses: impl Iterator<Item = SocketAddr>,
) -> Result<Vec<SocketAddr>, MetadataAddress> {
    let allowed: Vec<_> = addresses
        .filter(|address| !is_link_local_or_metadata(address.ip()))
        .collect();
    if allowed.is_empty() {
        Err(MetadataAddress)
    } else {
        Ok(allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_link_local_and_metadata_hosts_are_refused() {
        let is_allowed = |host: &str| check_url(&Url::parse(&format!("http://{host}/keys")).unwrap()).is_ok();
        for host in ["127.0.0.1", "[::1]", "10.0.0.1", "login.test"] {
            assert!(is_allowed(host), "{host}");
        }
        for host in [
            "169.254.169.254",
            "0xa9fea9fe",
            "[::ffff:169.254.0.1]",
            "[64:ff9b::a9fe:1]",
            "[fd00:ec2::254]",
        ] {
            assert!(!is_allowed(host), "{host}");
        }
    }

    #[test]
    fn a_name_keeps_only_its_other_addresses() {
        let addresses: [SocketAddr; 2] =
            ["169.254.169.254:0", "127.0.0.1:0"].map(|text| text.parse().unwrap());
        assert_eq!(allowed_addresses(addresses.into_iter()).unwrap(), addresses[1..]);
        assert!(allowed_addresses(addresses.into_iter().take(1)).is_err());
    }
}
