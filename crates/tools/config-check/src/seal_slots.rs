//! Checks the seal keys outside the node: `seal.transit`, `seal.awskms` and `seal.command`. It contacts none of them.

use conclave_config::Config;
use conclave_seal::{SLOTS_MAX, SlotKind, is_valid_slot_name};
use std::{collections::BTreeSet, net::IpAddr};

/// The errors, each with the key that it is about.
pub(super) fn errors(config: &Config) -> Vec<(String, String)> {
    let slots = conclave_seal_providers::configured_slots(config);
    let mut errors = Vec::new();
    let mut names = BTreeSet::from([SlotKind::File.as_str(), SlotKind::Shares.as_str()]);
    for slot in &slots {
        let key = format!("seal.{}.{}", slot.kind.as_str(), slot.name);
        if !is_valid_slot_name(&slot.name) {
            errors.push((
                key,
                "a slot's name has 1 to 63 characters from a-z, 0-9, - and _".to_owned(),
            ));
        } else if !names.insert(slot.name.as_str()) {
            errors.push((
                key,
                "another slot has this name; \"file\" and \"shares\" are reserved".to_owned(),
            ));
        } else if let Err(reason) = &slot.provider {
            errors.push((key, reason.clone()));
        }
    }
    // Leave room for the key file and the unseal keys.
    if slots.len() > SLOTS_MAX - 2 {
        let message = format!(
            "at most {} keys of the kinds transit, awskms and command are allowed",
            SLOTS_MAX - 2
        );
        errors.push(("seal".to_owned(), message));
    }
    for (name, transit) in &config.seal.transit {
        if is_own_address(config, &transit.address) {
            let message = "is an address of this cluster, which cannot unseal itself";
            errors.push((format!("seal.transit.{name}.address"), message.to_owned()));
        }
    }
    errors
}

/// Whether a URL has a port of the API, and a host that the configuration gives to this cluster.
fn is_own_address(config: &Config, url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else {
        return false;
    };
    let (host, port) = split_port(rest.split('/').next().unwrap_or_default());
    let port = port.unwrap_or(if scheme == "https" { 443 } else { 80 });
    let mut listeners = [config.api.listen].into_iter().chain(config.proxy.listen);
    let Some(listen) = listeners.find(|listen| listen.port() == port) else {
        return false;
    };
    let address = if host == "localhost" { "127.0.0.1" } else { host };
    let is_listening = |ip: IpAddr| ip == listen.ip() || ip.is_loopback() && listen.ip().is_unspecified();
    let nodes = config
        .cluster
        .nodes
        .iter()
        .map(|node| split_port(&node.address).0);
    let mut hosts = nodes.chain(config.api.allowed_hosts.iter().map(String::as_str));
    address.parse().is_ok_and(is_listening) || hosts.any(|node_host| node_host.eq_ignore_ascii_case(host))
}

/// Splits `host:port`, and removes the brackets of an IPv6 address.
fn split_port(address: &str) -> (&str, Option<u16>) {
    let split = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) = split.map_or((address, None), |(host, port)| (host, Some(port)));
    (host.trim_matches(['[', ']']), port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_config::NodeAddress;

    #[test]
    fn a_transit_address_of_the_cluster_itself_is_recognized() {
        let mut config = Config::default();
        config.api.allowed_hosts.push("secrets.example".to_owned());
        config.cluster.nodes.push(NodeAddress {
            name: "node-2".to_owned(),
            address: "node-2.example:8201".to_owned(),
        });
        for (url, expected) in [
            ("https://127.0.0.1:8200", true),
            ("https://localhost:8200/", true),
            ("https://[::1]:8200", true),
            ("https://Secrets.example:8200", true),
            ("https://node-2.example:8200", true),
            ("https://node-2.example:8300", false),
            ("https://node-2.example", false),
            ("https://vault.example:8200", false),
            ("", false),
        ] {
            assert_eq!(is_own_address(&config, url), expected, "{url}");
        }
    }
}
