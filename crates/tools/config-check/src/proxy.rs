//! Checks the settings for proxies in front of the node.

use super::Checker;
use conclave_config::Config;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The source addresses of a local process that chooses none.
const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

impl Checker<'_> {
    pub(super) fn check_proxy(&mut self, config: &Config) {
        let proxy = &config.proxy;
        for (key, message) in proxy.problems() {
            self.error(key, message);
        }
        if config.dev && proxy.listen.is_some_and(|address| !address.ip().is_loopback()) {
            self.error("proxy.listen", "must be on loopback with dev = true");
        }
        let is_on_localhost = LOCALHOST.into_iter().any(|address| proxy.terminates_tls(address));
        if is_on_localhost && config.tailscale.enabled {
            self.warning(
                "proxy.addresses",
                "contains localhost, from which tailscaled connects with userspace networking, so tailnet users could \
                 pass for the proxy; let the proxy connect from 127.0.0.2",
            );
        } else if is_on_localhost && !proxy.plain_only {
            self.warning(
                "proxy.addresses",
                "contains localhost, so every local client counts as a proxy and cannot use its certificate; \
                 let the proxy connect from 127.0.0.2",
            );
        }
        if LOCALHOST
            .into_iter()
            .any(|address| proxy.passes_tls_through(address))
        {
            self.warning(
                "proxy.passthrough_addresses",
                "contains localhost, so local clients cannot connect without a PROXY header; let the load balancer \
                 connect from 127.0.0.2",
            );
        }
    }
}
