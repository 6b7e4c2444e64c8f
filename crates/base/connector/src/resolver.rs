//! Resolves names, with the system's resolver or with a DNS server that a mount names.

use crate::{
    AddressDenial, AddressPolicy,
    dns::{self, DnsError, DnsRecord},
};
use simple_dns::TYPE;
use std::net::{IpAddr, SocketAddr};
use tokio::{fs, net::lookup_host};

/// The number of servers in `resolv.conf` that the C library uses.
const SYSTEM_SERVERS_MAX: usize = 3;
const DNS_PORT: u16 = 53;

/// Where names are looked up.
#[derive(Clone)]
pub struct Resolver(Source);

#[derive(Clone)]
enum Source {
    System { uses_search_domains: bool },
    Server(SocketAddr),
}

impl Resolver {
    /// The system's resolver, with its search domains.
    pub fn system() -> Self {
        Self(Source::System {
            uses_search_domains: true,
        })
    }

    /// The system's resolver, for proofs of control over a name. With search domains, the owner of
    /// `example.com.svc.cluster.local` could answer for `example.com`.
    pub fn system_without_search() -> Self {
        Self(Source::System {
            uses_search_domains: false,
        })
    }

    /// A recursive DNS server that a caller chose, so its address is checked.
    pub fn server(address: SocketAddr, policy: &AddressPolicy) -> Result<Self, AddressDenial> {
        policy.check(address.ip())?;
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        Ok(Self(Source::Server(address)))
    }

    /// The TXT records of a name, after any CNAME records.
    pub async fn texts(&self, name: &str) -> Result<Vec<String>, DnsError> {
        let servers = match self.0 {
            Source::Server(server) => vec![server],
            Source::System { .. } => name_servers(&read_system_file("/etc/resolv.conf").await),
        };
        let mut result = Err(DnsError::NoServer);
        for server in servers {
            result = dns::lookup(server, name, TYPE::TXT).await;
            if matches!(result, Ok(_) | Err(DnsError::NoRecord)) {
                break;
            }
        }
        Ok(result?.into_iter().filter_map(DnsRecord::into_text).collect())
    }

    pub(crate) async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, DnsError> {
        match self.0 {
            Source::System {
                uses_search_domains: true,
            } => system_addresses(name).await,
            Source::System { .. } => {
                // The C library does not find a name with a final dot in this file.
                let name = name.trim_end_matches('.');
                let addresses = host_entries(&read_system_file("/etc/hosts").await, name);
                if addresses.is_empty() {
                    return system_addresses(&format!("{name}.")).await;
                }
                Ok(addresses)
            }
            Source::Server(server) => {
                let lookups = tokio::join!(
                    dns::lookup(server, name, TYPE::A),
                    dns::lookup(server, name, TYPE::AAAA)
                );
                if let (Err(error), Err(_)) = &lookups {
                    return Err(*error);
                }
                let records = [lookups.0, lookups.1].into_iter().flatten().flatten();
                Ok(records.filter_map(DnsRecord::into_address).collect())
            }
        }
    }
}

async fn system_addresses(name: &str) -> Result<Vec<IpAddr>, DnsError> {
    let addresses = lookup_host((name, 0)).await.map_err(|_| DnsError::Unresolved)?;
    Ok(addresses.map(|address| address.ip()).collect())
}

async fn read_system_file(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).await.unwrap_or_default()).into_owned()
}

/// The words of each line, without comments.
fn entries(text: &str) -> impl Iterator<Item = impl Iterator<Item = &str>> {
    text.lines().map(|line| {
        line.split(['#', ';'])
            .next()
            .unwrap_or_default()
            .split_whitespace()
    })
}

fn name_servers(resolv_conf: &str) -> Vec<SocketAddr> {
    let servers = entries(resolv_conf).filter_map(|mut words| {
        words.next().filter(|keyword| *keyword == "nameserver")?;
        Some(SocketAddr::new(words.next()?.parse().ok()?, DNS_PORT))
    });
    servers.take(SYSTEM_SERVERS_MAX).collect()
}

fn host_entries(hosts: &str, name: &str) -> Vec<IpAddr> {
    let addresses = entries(hosts).filter_map(|mut words| {
        let address: IpAddr = words.next()?.parse().ok()?;
        words
            .any(|alias| alias.eq_ignore_ascii_case(name))
            .then_some(address)
    });
    addresses.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_config::OutboundSection;

    #[test]
    fn system_files_are_parsed() {
        let servers =
            name_servers("search a\n# nameserver 192.0.2.9\nnameserver 192.0.2.1 # first\nnameserver ::1\n");
        assert_eq!(format!("{servers:?}"), "[192.0.2.1:53, [::1]:53]");
        let addresses = host_entries("192.0.2.1 a App.test\n192.0.2.2 b # app.test\n", "app.test");
        assert_eq!(format!("{addresses:?}"), "[192.0.2.1]");
    }

    #[tokio::test]
    async fn the_system_resolves_localhost() {
        for resolver in [Resolver::system(), Resolver::system_without_search()] {
            let addresses = resolver.addresses("localhost").await.unwrap();
            assert!(!addresses.is_empty() && addresses.iter().all(IpAddr::is_loopback));
        }
    }

    #[test]
    fn a_chosen_server_is_checked() {
        let policy = AddressPolicy::new(&OutboundSection::default(), "", false);
        let resolver = Resolver::server("127.0.0.1:53".parse().unwrap(), &policy);
        assert_eq!(resolver.err(), Some(AddressDenial::Guarded));
    }
}
