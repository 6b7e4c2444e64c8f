//! The `[proxy]` section: the reverse proxies and load balancers in front of a node.

use super::{
    listen_address,
    outbound::{check_host_bits, parse_network},
};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// `[proxy]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ProxySection {
    /// The IP addresses or CIDR blocks of proxies that terminate TLS. They are trusted to report the client's
    /// address. Only tokens and keys identify a caller behind them, on every listener.
    pub addresses: Vec<ProxyNetwork>,
    /// The address of a second API listener, without TLS, that accepts connections only from `addresses`. With
    /// port 0 the node picks a free port.
    #[serde(deserialize_with = "listen_address::deserialize_some")]
    pub listen: Option<SocketAddr>,
    /// `addresses` has only CIDR blocks that proxies share with clients, and the proxies connect only to `listen`.
    /// The clients may use their certificates at `api.listen`, where a forwarding header gets 400. Default false.
    pub plain_only: bool,
    /// How the proxies in `addresses` report the client's address: `x-forwarded-for` (default),
    /// `proxy-protocol` (v1 or v2), or `none`, with which every caller has the proxy's address.
    pub client_address: ClientAddressSource,
    /// How many addresses to skip at the end of `X-Forwarded-For`: the number of further proxies in front of
    /// those in `addresses`. Default 0.
    pub x_forwarded_for_hop_skips: usize,
    /// Reject a proxy's request without `X-Forwarded-For`, except a health check. If false, such a caller has
    /// the proxy's address. Default true.
    pub x_forwarded_for_reject_not_present: bool,
    /// Reject a request with `X-Forwarded-For` that does not come from `addresses`, if those use the header. If
    /// false, the header is ignored. Default true.
    pub x_forwarded_for_reject_not_authorized: bool,
    /// The IP addresses or CIDR blocks of load balancers that pass TLS through to `api.listen`. Their
    /// connections must begin with a PROXY protocol header (v1 or v2). Client certificates work through them.
    pub passthrough_addresses: Vec<ProxyNetwork>,
}

/// `proxy.client_address`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientAddressSource {
    XForwardedFor,
    ProxyProtocol,
    None,
}

/// A proxy's IP address, or a CIDR block of proxies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct ProxyNetwork(IpNet);

/// The shortest prefix of a [`ProxyNetwork`]. It admits `10.0.0.0/8` and `fd00::/8`.
const PREFIX_BITS_MIN: u8 = 8;

impl ProxySection {
    /// Whether `address` is that of a proxy that terminates TLS.
    pub fn terminates_tls(&self, address: IpAddr) -> bool {
        contains(&self.addresses, address)
    }

    /// Whether `address` is that of a load balancer that passes TLS through.
    pub fn passes_tls_through(&self, address: IpAddr) -> bool {
        contains(&self.passthrough_addresses, address)
    }

    /// Whether any proxy reports addresses in `X-Forwarded-For`.
    pub fn uses_forwarded_for(&self) -> bool {
        !self.addresses.is_empty() && self.client_address == ClientAddressSource::XForwardedFor
    }

    /// The keys that contradict others or would have no effect, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        const NEEDS_ADDRESSES: &str = "requires proxy.addresses";
        const NEEDS_HEADER: &str = "requires proxy.addresses, and proxy.client_address = \"x-forwarded-for\"";
        let (has_no_proxy, has_no_header) = (self.addresses.is_empty(), !self.uses_forwarded_for());
        let is_also_passthrough = |network: &ProxyNetwork| {
            let mut others = self.passthrough_addresses.iter();
            others.any(|other| network.0.contains(&other.0) || other.0.contains(&network.0))
        };
        let is_one_host = |network: &ProxyNetwork| network.0.prefix_len() == network.0.max_prefix_len();
        let checks = [
            (
                has_no_proxy && self.listen.is_some(),
                "proxy.listen",
                NEEDS_ADDRESSES,
            ),
            (
                has_no_proxy && self.client_address != ClientAddressSource::XForwardedFor,
                "proxy.client_address",
                NEEDS_ADDRESSES,
            ),
            (
                self.plain_only && self.listen.is_none(),
                "proxy.plain_only",
                "requires proxy.listen",
            ),
            (
                self.plain_only && self.addresses.iter().any(is_one_host),
                "proxy.plain_only",
                "is only for networks that proxies share with clients, but proxy.addresses has a single address, \
                 which is a proxy's own",
            ),
            (
                has_no_header && self.x_forwarded_for_hop_skips != 0,
                "proxy.x_forwarded_for_hop_skips",
                NEEDS_HEADER,
            ),
            (
                has_no_header && !self.x_forwarded_for_reject_not_present,
                "proxy.x_forwarded_for_reject_not_present",
                NEEDS_HEADER,
            ),
            (
                has_no_header && !self.x_forwarded_for_reject_not_authorized,
                "proxy.x_forwarded_for_reject_not_authorized",
                NEEDS_HEADER,
            ),
            (
                self.addresses.iter().any(is_also_passthrough),
                "proxy.passthrough_addresses",
                "overlaps proxy.addresses, so a certificate could be a client's or a proxy's; give them different \
                 source addresses",
            ),
        ];
        let failed_checks = checks.into_iter().filter(|(has_failed, ..)| *has_failed);
        failed_checks.map(|(_, key, message)| (key, message)).collect()
    }
}

impl Default for ProxySection {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            listen: None,
            plain_only: false,
            client_address: ClientAddressSource::XForwardedFor,
            x_forwarded_for_hop_skips: 0,
            x_forwarded_for_reject_not_present: true,
            x_forwarded_for_reject_not_authorized: true,
            passthrough_addresses: Vec::new(),
        }
    }
}

fn contains(networks: &[ProxyNetwork], address: IpAddr) -> bool {
    let address = address.to_canonical();
    networks.iter().any(|network| network.0.contains(&address))
}

impl TryFrom<String> for ProxyNetwork {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let network = parse_network(&text)?;
        if network.prefix_len() < PREFIX_BITS_MIN || network.addr().is_unspecified() {
            return Err(format!(
                "{text:?} would let any host choose its own address; list only the proxies"
            ));
        }
        check_host_bits(&text, network).map(|()| Self(network))
    }
}

impl From<ProxyNetwork> for String {
    fn from(network: ProxyNetwork) -> Self {
        network.0.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(text: &str) -> ProxySection {
        toml::from_str(text).unwrap()
    }

    #[test]
    fn networks_contain_ipv4_mapped_peers() {
        let proxy = section(r#"addresses = ["10.0.0.5", "10.0.1.0/24", "fd00::/8"]"#);
        for (address, expected) in [
            ("10.0.0.5", true),
            ("::ffff:10.0.1.9", true),
            ("fd12::1", true),
            ("10.0.0.6", false),
            ("::10.0.0.5", false),
        ] {
            assert_eq!(
                proxy.terminates_tls(address.parse().unwrap()),
                expected,
                "{address}"
            );
        }
    }

    #[test]
    fn invalid_networks_get_specific_errors() {
        for (text, cause) in [
            ("proxy.example.org", "not an IP address"),
            ("10.0.0.5:80", "not an IP address"),
            ("10.0.0.5,10.0.0.6", "not an IP address"),
            ("10.0.0.0/33", "not an IP address"),
            ("0.0.0.0/0", "any host"),
            ("128.0.0.0/1", "any host"),
            ("0.0.0.0", "any host"),
            ("::/0", "any host"),
            ("::ffff:0:0/96", "write it as IPv4"),
            ("10.0.0.5/8", "write 10.0.0.5 or 10.0.0.0/8"),
        ] {
            let error = ProxyNetwork::try_from(text.to_owned()).expect_err(text);
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn plain_only_never_covers_a_proxys_own_address() {
        let plain_only = "listen = '0.0.0.0:8280'\nplain_only = true\n";
        for (keys, expected) in [
            ("addresses = ['10.244.0.0/16']", None),
            ("addresses = ['10.244.0.0/16', '::1']", Some("proxy.plain_only")),
            ("addresses = ['10.0.0.5/32']", Some("proxy.plain_only")),
            (
                "addresses = ['10.244.0.0/16']\npassthrough_addresses = ['10.244.0.5']",
                Some("proxy.passthrough_addresses"),
            ),
        ] {
            let problems = section(&format!("{plain_only}{keys}")).problems();
            assert_eq!(problems.first().map(|(key, _)| *key), expected, "{keys}");
        }
    }

    #[test]
    fn a_key_without_effect_is_a_problem() {
        assert!(ProxySection::default().problems().is_empty());
        let proxies = "addresses = ['10.0.0.5']\n";
        let network = "addresses = ['10.0.0.0/16']\n";
        for (base, key, value) in [
            ("", "listen", "'0.0.0.0:8280'"),
            ("", "client_address", "'none'"),
            ("", "x_forwarded_for_reject_not_present", "false"),
            ("", "x_forwarded_for_reject_not_authorized", "false"),
            (network, "plain_only", "true"),
            (proxies, "passthrough_addresses", "['10.0.0.0/24']"),
            (
                "addresses = ['10.0.0.5']\nclient_address = 'proxy-protocol'\n",
                "x_forwarded_for_hop_skips",
                "1",
            ),
        ] {
            let problems = section(&format!("{base}{key} = {value}")).problems();
            let keys: Vec<&str> = problems.into_iter().map(|(key, _)| key).collect();
            assert_eq!(keys, [format!("proxy.{key}")]);
        }
    }
}
