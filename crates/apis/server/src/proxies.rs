//! Decides, from `[proxy]` and a connection's peer, whose address the connection has and what may identify its callers.
//!
//! Only configuration says whether a proxy terminates TLS: a node cannot tell a proxy's certificate from a client's.

use super::forwarded_for::ForwardedFor;
use conclave_config::{ClientAddressSource, ProxySection};
use conclave_identity::IdentitySources;
use std::net::{IpAddr, SocketAddr};

/// The configured proxies.
#[derive(Default)]
pub(super) struct Proxies(pub(super) ProxySection);

/// The other end of an accepted socket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// Whether it connected to the listener without TLS.
    pub(super) is_plain: bool,
    /// Whether it connected to a listener that serves only public data.
    is_public: bool,
    role: PeerRole,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PeerRole {
    Client,
    /// A client at an address that a proxy may have too.
    ClientAmongProxies,
    TerminatingProxy,
    PassthroughProxy,
}

/// Where a connection's requests come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Provenance {
    /// The client's address if the connection has only one client, and otherwise the proxy's.
    pub(super) remote: SocketAddr,
    pub(super) identity_sources: IdentitySources,
    pub(super) forwarded_for: ForwardedFor,
}

impl Proxies {
    /// Classifies a new connection. `None`: the listener is closed to this address.
    pub(super) fn peer(&self, address: SocketAddr, is_plain: bool) -> Option<Peer> {
        let role = if is_plain {
            let is_proxy = self.0.terminates_tls(address.ip());
            is_proxy.then_some(PeerRole::TerminatingProxy)?
        } else if self.0.passes_tls_through(address.ip()) {
            PeerRole::PassthroughProxy
        } else {
            self.role_in_handshake(address.ip())
        };
        Some(Peer {
            address,
            is_plain,
            is_public: false,
            role,
        })
    }

    /// Classifies a new connection to a listener without TLS that is open to all addresses.
    pub(super) fn public_peer(&self, address: SocketAddr) -> Peer {
        let role = if self.0.passes_tls_through(address.ip()) {
            PeerRole::PassthroughProxy
        } else if self.0.terminates_tls(address.ip()) {
            PeerRole::TerminatingProxy
        } else {
            PeerRole::Client
        };
        Peer {
            address,
            is_plain: true,
            is_public: true,
            role,
        }
    }

    /// Whether the connection must begin with a PROXY header. From anyone else, none is read.
    pub(super) fn sends_header(&self, peer: Peer) -> bool {
        match peer.role {
            PeerRole::PassthroughProxy => true,
            PeerRole::TerminatingProxy => self.0.client_address == ClientAddressSource::ProxyProtocol,
            PeerRole::Client | PeerRole::ClientAmongProxies => false,
        }
    }

    /// The provenance of a connection whose PROXY header, if it has one, names `client`.
    pub(super) fn provenance(&self, peer: Peer, client: Option<SocketAddr>) -> Provenance {
        let remote = client.map_or(peer.address, |client| reported_address(client, peer.address));
        let (role, is_relayed) = match (peer.role, client) {
            // The load balancer's client may itself be a proxy that terminates TLS.
            (PeerRole::PassthroughProxy, Some(_)) => (self.role_in_handshake(remote.ip()), true),
            (role, _) => (role, false),
        };
        let settings = &self.0;
        let (identity_sources, forwarded_for) = match role {
            PeerRole::TerminatingProxy if peer.is_public && settings.uses_forwarded_for() => {
                let forwarded_for = ForwardedFor::Trusted {
                    hop_skips: settings.x_forwarded_for_hop_skips,
                    is_required: false,
                };
                (IdentitySources::None, forwarded_for)
            }
            // Verifiers fetch CRLs through their own proxies and caches, which add forwarding headers.
            _ if peer.is_public => (IdentitySources::None, ForwardedFor::Ignored),
            PeerRole::Client => {
                let rejects = settings.uses_forwarded_for() && settings.x_forwarded_for_reject_not_authorized;
                (
                    if is_relayed {
                        IdentitySources::Certificate
                    } else {
                        IdentitySources::All
                    },
                    if rejects {
                        ForwardedFor::Rejected
                    } else {
                        ForwardedFor::Ignored
                    },
                )
            }
            // Such a header shows that a proxy connected to the wrong listener, perhaps with its own certificate.
            PeerRole::ClientAmongProxies => (
                IdentitySources::Certificate,
                ForwardedFor::RejectedWithAllForwarding,
            ),
            PeerRole::TerminatingProxy if settings.uses_forwarded_for() => {
                let forwarded_for = ForwardedFor::Trusted {
                    hop_skips: settings.x_forwarded_for_hop_skips,
                    is_required: settings.x_forwarded_for_reject_not_present,
                };
                (IdentitySources::None, forwarded_for)
            }
            // A load balancer that names no client speaks for itself, as in a health check.
            PeerRole::TerminatingProxy | PeerRole::PassthroughProxy => {
                (IdentitySources::None, ForwardedFor::Ignored)
            }
        };
        Provenance {
            remote,
            identity_sources,
            forwarded_for,
        }
    }

    /// Whether the client that a PROXY header names carries the connections of many others.
    pub(super) fn is_further_proxy(&self, client: IpAddr) -> bool {
        self.role_in_handshake(client) == PeerRole::TerminatingProxy
    }

    /// The role of whoever performs the TLS handshake from this address.
    fn role_in_handshake(&self, address: IpAddr) -> PeerRole {
        match (self.0.terminates_tls(address), self.0.plain_only) {
            (false, _) => PeerRole::Client,
            (true, true) => PeerRole::ClientAmongProxies,
            (true, false) => PeerRole::TerminatingProxy,
        }
    }
}

impl Peer {
    /// Whether it carries the connections of many clients.
    pub(super) fn is_proxy(self) -> bool {
        matches!(self.role, PeerRole::TerminatingProxy | PeerRole::PassthroughProxy)
    }
}

/// The address of a `client` that `proxy` reports. To the proxy, loopback is its own host, so such a client must not
/// pass a CIDR restriction to this one.
pub(super) fn reported_address(client: SocketAddr, proxy: SocketAddr) -> SocketAddr {
    let (address, proxy) = (client.ip().to_canonical(), proxy.ip().to_canonical());
    let is_on_other_host = address.is_loopback() && !proxy.is_loopback();
    SocketAddr::new(if is_on_other_host { proxy } else { address }, client.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMINATING: &str = "10.0.0.5:1";
    const PASSTHROUGH: &str = "10.0.0.6:1";
    const CLIENT: &str = "192.0.2.7:1";
    const TRUSTED: ForwardedFor = ForwardedFor::Trusted {
        hop_skips: 0,
        is_required: true,
    };

    fn proxies(change: impl FnOnce(&mut ProxySection)) -> Proxies {
        let mut settings = ProxySection {
            addresses: vec!["10.0.0.5".to_owned().try_into().unwrap()],
            passthrough_addresses: vec!["10.0.0.6".to_owned().try_into().unwrap()],
            ..ProxySection::default()
        };
        change(&mut settings);
        Proxies(settings)
    }

    /// The provenance of a connection to the listener with TLS.
    fn provenance(
        proxies: &Proxies,
        peer: &str,
        client: Option<&str>,
    ) -> (String, IdentitySources, ForwardedFor) {
        let peer = proxies.peer(peer.parse().unwrap(), false).unwrap();
        let provenance = proxies.provenance(peer, client.map(|client| client.parse().unwrap()));
        (
            provenance.remote.to_string(),
            provenance.identity_sources,
            provenance.forwarded_for,
        )
    }

    #[test]
    fn without_proxies_every_peer_is_a_client() {
        assert_eq!(
            provenance(&Proxies::default(), TERMINATING, None),
            (
                TERMINATING.to_owned(),
                IdentitySources::All,
                ForwardedFor::Ignored
            )
        );
    }

    #[test]
    fn only_a_terminating_proxy_may_omit_tls() {
        let proxies = proxies(|_| ());
        for (address, expected) in [
            ("[::ffff:10.0.0.5]:1", true),
            (PASSTHROUGH, false),
            (CLIENT, false),
        ] {
            assert_eq!(
                proxies.peer(address.parse().unwrap(), true).is_some(),
                expected,
                "{address}"
            );
        }
    }

    #[test]
    fn a_public_listener_identifies_no_caller_and_trusts_only_the_header_of_a_proxy() {
        let proxies = proxies(|_| ());
        let optional = ForwardedFor::Trusted {
            hop_skips: 0,
            is_required: false,
        };
        for (address, expected) in [(CLIENT, ForwardedFor::Ignored), (TERMINATING, optional)] {
            let provenance = proxies.provenance(proxies.public_peer(address.parse().unwrap()), None);
            assert_eq!(provenance.identity_sources, IdentitySources::None);
            assert_eq!(provenance.forwarded_for, expected);
        }
    }

    #[test]
    fn a_certificate_counts_only_if_it_is_the_clients() {
        let proxies = proxies(|_| ());
        let (rejected, ignored) = (ForwardedFor::Rejected, ForwardedFor::Ignored);
        for (peer, client, remote, identity_sources, forwarded_for) in [
            (CLIENT, None, CLIENT, IdentitySources::All, rejected),
            (TERMINATING, None, TERMINATING, IdentitySources::None, TRUSTED),
            (
                PASSTHROUGH,
                Some(CLIENT),
                CLIENT,
                IdentitySources::Certificate,
                rejected,
            ),
            (PASSTHROUGH, None, PASSTHROUGH, IdentitySources::None, ignored),
            (
                PASSTHROUGH,
                Some(TERMINATING),
                TERMINATING,
                IdentitySources::None,
                TRUSTED,
            ),
            (
                PASSTHROUGH,
                Some("[::1]:1"),
                PASSTHROUGH,
                IdentitySources::Certificate,
                rejected,
            ),
        ] {
            assert_eq!(
                provenance(&proxies, peer, client),
                (remote.to_owned(), identity_sources, forwarded_for)
            );
        }
    }

    #[test]
    fn a_proxy_that_sends_a_proxy_header_is_not_trusted_with_the_http_header() {
        let proxies = proxies(|settings| settings.client_address = ClientAddressSource::ProxyProtocol);
        assert_eq!(
            provenance(&proxies, TERMINATING, Some(CLIENT)),
            (CLIENT.to_owned(), IdentitySources::None, ForwardedFor::Ignored)
        );
    }

    #[test]
    fn a_client_among_proxies_is_never_identified_by_its_address() {
        let proxies = proxies(|settings| {
            settings.plain_only = true;
            settings.x_forwarded_for_reject_not_authorized = false;
        });
        assert_eq!(
            provenance(&proxies, TERMINATING, None),
            (
                TERMINATING.to_owned(),
                IdentitySources::Certificate,
                ForwardedFor::RejectedWithAllForwarding
            )
        );
    }
}
