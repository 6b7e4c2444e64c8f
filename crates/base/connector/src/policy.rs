//! Decides whether a mount may connect to an IP address. It does no I/O.

use conclave_config::{OutboundNetwork, OutboundSection};
use ipnet::IpNet;
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::LazyLock,
};

/// The networks that reach the node itself or its cloud's credentials.
static GUARDED_NETWORKS: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    let networks = [
        "127.0.0.0/8",
        "::1/128",
        // Link-local, with the metadata service of most clouds.
        "169.254.0.0/16",
        "fe80::/10",
        // The other metadata services: Alibaba, Azure, Oracle (two), AWS, Google, Scaleway and Akamai.
        "100.100.100.200/32",
        "168.63.129.16/32",
        "192.0.0.192/32",
        "fd00:c1::a9fe:a9fe/128",
        "fd00:ec2::/32",
        "fd20:ce::254/128",
        "fd00:42::42/128",
        "fd00:a9fe:a9fe::1/128",
    ];
    networks
        .map(|network| network.parse().expect("a CIDR block"))
        .into()
});

/// The addresses to which one mount may connect.
#[derive(Clone)]
pub struct AddressPolicy {
    allowed: Vec<IpNet>,
    denied: Vec<IpNet>,
    allows_loopback: bool,
    uses_proxy: bool,
    /// The mount's own lists. An empty `permitted` list does not restrict.
    permitted: Vec<IpNet>,
    excluded: Vec<IpNet>,
}

/// Why an address is not allowed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AddressDenial {
    #[error("the address is unspecified, multicast or broadcast")]
    NoHost,
    #[error(
        "the address is a loopback, link-local or metadata address, which only [outbound] in the node's configuration \
         can allow"
    )]
    Guarded,
    #[error("[outbound] in the node's configuration does not allow the address")]
    ByNode,
    #[error("the mount's configuration does not allow the address")]
    ByMount,
}

impl AddressPolicy {
    /// What the node allows in a namespace. A development cluster also allows loopback, unless the namespace has a list.
    pub fn new(section: &OutboundSection, namespace: &str, is_for_development: bool) -> Self {
        let networks = |list: &[OutboundNetwork]| list.iter().map(|network| network.0).collect();
        let namespace_list = section.networks_of_namespace(namespace);
        Self {
            allowed: networks(namespace_list.unwrap_or(&section.allowed_networks)),
            denied: networks(&section.denied_networks),
            allows_loopback: is_for_development && namespace_list.is_none(),
            uses_proxy: section.use_proxy,
            permitted: Vec::new(),
            excluded: Vec::new(),
        }
    }

    /// Adds a mount's lists, which can only allow less.
    pub fn narrowed(self, permitted: Vec<IpNet>, excluded: Vec<IpNet>) -> Self {
        Self {
            permitted,
            excluded,
            ..self
        }
    }

    /// Checks an address, and the IPv4 address that a gateway would translate it to.
    pub fn check(&self, address: IpAddr) -> Result<(), AddressDenial> {
        let address = address.to_canonical();
        if let IpAddr::V6(address) = address
            && let Some(embedded) = embedded_ipv4(address)
        {
            self.check_one(embedded.into())?;
        }
        self.check_one(address)
    }

    pub(crate) fn uses_proxy(&self) -> bool {
        self.uses_proxy
    }

    fn check_one(&self, address: IpAddr) -> Result<(), AddressDenial> {
        let is_in = |networks: &[IpNet]| networks.iter().any(|network| network.contains(&address));
        if !is_host(address) {
            return Err(AddressDenial::NoHost);
        }
        if is_in(&self.denied) {
            return Err(AddressDenial::ByNode);
        }
        match GUARDED_NETWORKS.iter().find(|guarded| guarded.contains(&address)) {
            Some(_) if self.allows_loopback && address.is_loopback() => {}
            // An entry such as 0.0.0.0/0 does not show that the operator meant this address.
            Some(guarded) => {
                let is_explicit = |network: &IpNet| network.contains(&address) && guarded.contains(network);
                if !self.allowed.iter().any(is_explicit) {
                    return Err(AddressDenial::Guarded);
                }
            }
            None if is_in(&self.allowed) => {}
            None => return Err(AddressDenial::ByNode),
        }
        if is_in(&self.excluded) || !(self.permitted.is_empty() || is_in(&self.permitted)) {
            return Err(AddressDenial::ByMount);
        }
        Ok(())
    }
}

/// Whether an address, or the IPv4 address that a gateway would translate it to, is link-local or a cloud's metadata service.
pub fn is_link_local_or_metadata(address: IpAddr) -> bool {
    let is_guarded = |address: IpAddr| {
        !address.is_loopback() && GUARDED_NETWORKS.iter().any(|network| network.contains(&address))
    };
    match address.to_canonical() {
        IpAddr::V6(address) if embedded_ipv4(address).is_some_and(|embedded| is_guarded(embedded.into())) => {
            true
        }
        address => is_guarded(address),
    }
}

fn is_host(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.octets()[0] != 0 && !address.is_multicast() && !address.is_broadcast(),
        IpAddr::V6(address) => !address.is_unspecified() && !address.is_multicast(),
    }
}

/// The IPv4 address in an IPv4-compatible, IPv4-translated, NAT64, 6to4 or Teredo address.
fn embedded_ipv4(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let join = |high: u16, low: u16| Some(Ipv4Addr::from((u32::from(high) << 16) | u32::from(low)));
    match address.segments() {
        _ if address.is_loopback() => None,
        [0, 0, 0, 0, 0 | 0xffff, 0, high, low] | [0x64, 0xff9b, .., high, low] | [0x2002, high, low, ..] => {
            join(high, low)
        }
        [0x2001, 0, .., high, low] => join(!high, !low),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{AddressDenial::*, *};

    fn policy(section: &str, namespace: &str, is_for_development: bool) -> AddressPolicy {
        AddressPolicy::new(&toml::from_str(section).unwrap(), namespace, is_for_development)
    }

    #[track_caller]
    fn assert_checks(policy: &AddressPolicy, addresses: &str, expected: Result<(), AddressDenial>) {
        for address in addresses.split_whitespace() {
            assert_eq!(policy.check(address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn special_addresses_are_denied_in_every_spelling() {
        let policy = policy("", "", false);
        let ordinary = "10.0.0.1 192.0.2.1 2001:db8::1 fd12::1 ::ffff:10.0.0.1 64:ff9b::192.0.2.1";
        assert_checks(&policy, ordinary, Ok(()));
        let guarded = "127.0.0.1 127.9.9.9 ::1 169.254.169.254 fe80::1 100.100.100.200 168.63.129.16 fd00:ec2::254 \
                       ::ffff:127.0.0.1 ::ffff:169.254.169.254 ::127.0.0.1 ::ffff:0:127.0.0.1 64:ff9b::169.254.169.254 \
                       64:ff9b:1::127.0.0.1 2002:7f00:1:: 2001:0:1:2:3:4:80ff:fffe";
        assert_checks(&policy, guarded, Err(Guarded));
        let no_hosts = "0.0.0.0 0.1.2.3 :: ::ffff:0.0.0.0 224.0.0.1 ff02::1 255.255.255.255";
        assert_checks(&policy, no_hosts, Err(NoHost));
    }

    #[test]
    fn only_an_explicit_entry_allows_a_guarded_address() {
        let policy = policy(
            r#"allowed_networks = ["127.0.0.1", "169.0.0.0/8", "0.0.0.0"]"#,
            "",
            false,
        );
        assert_checks(&policy, "127.0.0.1 169.1.1.1", Ok(()));
        assert_checks(&policy, "127.0.0.2 169.254.169.254", Err(Guarded));
        assert_checks(&policy, "0.0.0.0", Err(NoHost));
        assert_checks(&policy, "10.0.0.1", Err(ByNode));
    }

    #[test]
    fn development_allows_only_loopback_in_addition() {
        let policy = policy(r#"denied_networks = ["127.0.0.2", "10.0.0.0/8"]"#, "", true);
        assert_checks(&policy, "127.0.0.1 ::1", Ok(()));
        assert_checks(&policy, "169.254.169.254", Err(Guarded));
        assert_checks(&policy, "127.0.0.2 10.0.0.1 64:ff9b::10.0.0.1", Err(ByNode));
    }

    #[test]
    fn a_namespace_has_only_its_own_list() {
        let section = "[namespaces]\nteam = [\"10.1.0.0/16\"]";
        let policy = policy(section, "team/child", true);
        assert_checks(&policy, "10.1.0.1", Ok(()));
        assert_checks(&policy, "10.2.0.1", Err(ByNode));
        assert_checks(&policy, "127.0.0.1", Err(Guarded));
    }

    #[test]
    fn a_mount_only_narrows() {
        let networks = |list: &[&str]| list.iter().map(|network| network.parse().unwrap()).collect();
        let (permitted, excluded) = (
            networks(&["10.0.0.0/8", "127.0.0.1/32"]),
            networks(&["10.9.0.0/16"]),
        );
        let policy = policy("", "", false).narrowed(permitted, excluded);
        assert_checks(&policy, "10.0.0.1", Ok(()));
        assert_checks(&policy, "10.9.0.1 ::ffff:10.9.0.1 192.0.2.1", Err(ByMount));
        assert_checks(&policy, "127.0.0.1", Err(Guarded));
    }
}
