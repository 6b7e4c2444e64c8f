//! CIDR restrictions: lists of single addresses and networks such as `10.0.0.0/8`.

use super::super::{errors::VaultError, fields::Fields};
use ipnet::IpNet;
use std::net::IpAddr;

/// The most networks in one list.
const COUNT_MAX: usize = 256;

/// Parses a field that lists networks.
pub fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<IpNet>>, VaultError> {
    let Some(texts) = fields.strings(name)? else {
        return Ok(None);
    };
    if texts.len() > COUNT_MAX {
        let reason = format!("it has more than {COUNT_MAX} networks");
        return Err(VaultError::field(name, reason));
    }
    let networks = texts.iter().map(|text| parse_network(text));
    let type_error = || {
        VaultError::field(
            name,
            "it must be a list of addresses, or networks like 10.0.0.0/8",
        )
    };
    networks.collect::<Option<_>>().map(Some).ok_or_else(type_error)
}

fn parse_network(text: &str) -> Option<IpNet> {
    let address = || text.parse::<IpAddr>().ok().map(IpNet::from);
    text.parse().ok().or_else(address)
}

/// Formats networks for a response. A single address has no prefix length.
pub fn render(networks: &[IpNet]) -> Vec<String> {
    let texts = networks.iter().map(|network| {
        if network.prefix_len() == network.max_prefix_len() {
            network.addr().to_string()
        } else {
            network.to_string()
        }
    });
    texts.collect()
}

/// Whether an address is in one of the networks. An empty list allows every address.
pub fn allows(networks: &[IpNet], address: IpAddr) -> bool {
    let address = address.to_canonical();
    networks.is_empty() || networks.iter().any(|network| network.contains(&address))
}

/// Whether each of `networks` is inside one of `supernets`. An empty `supernets` allows everything.
pub fn are_within(networks: &[IpNet], supernets: &[IpNet]) -> bool {
    let is_within = |network: &IpNet| supernets.iter().any(|supernet| supernet.contains(network));
    supernets.is_empty() || networks.iter().all(is_within)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn networks(text: &str) -> Vec<IpNet> {
        let fields = Fields::read(format!("{{\"a\":{text:?}}}").as_bytes());
        let read = fields.and_then(|fields| parse(&fields, "a"));
        read.unwrap_or_else(|error| panic!("{text}: {error:?}")).unwrap()
    }

    #[test]
    fn networks_round_trip() {
        for text in ["10.0.0.0/8", "127.0.0.1", "::1", "fd00::/8", "10.1.2.3/8"] {
            assert_eq!(render(&networks(text)), [text]);
        }
        assert_eq!(render(&networks("127.0.0.1/32")), ["127.0.0.1"]);
        for text in ["10.0.0.0/33", "localhost", "/tmp/socket", "1.2.3"] {
            let fields = Fields::read(format!("{{\"a\":[{text:?}]}}").as_bytes());
            let read = parse(&fields.unwrap_or_else(|error| panic!("{error:?}")), "a");
            assert!(matches!(read, Err(VaultError::Field { name: "a", .. })), "{text}");
        }
    }

    #[test]
    fn subnets_are_within_their_networks() {
        for (parts, whole, expected) in [
            ("10.1.0.0/16,10.2.3.4", "10.0.0.0/8", true),
            ("10.1.0.0/16,11.2.3.4", "10.0.0.0/8", false),
            ("10.0.0.0/8", "10.1.0.0/16", false),
            ("::1", "127.0.0.1", false),
            ("1.2.3.4", "", true),
            ("", "1.2.3.4", true),
        ] {
            assert_eq!(
                are_within(&networks(parts), &networks(whole)),
                expected,
                "{parts}"
            );
        }
    }
}
