//! The address at which clients probably reach this node. It is the default issuer of identity tokens.

use conclave_config::Config;
use std::net::{IpAddr, SocketAddr};

/// Returns `https://HOST:PORT`. `bound` is the API listener's address, and `certificate_names` are those of its certificate.
pub(super) fn api_address(config: &Config, bound: SocketAddr, certificate_names: &[String]) -> String {
    let is_public_name =
        |name: &&String| !name.starts_with('*') && *name != "localhost" && name.parse::<IpAddr>().is_err();
    let name = config
        .api
        .allowed_hosts
        .iter()
        .chain(certificate_names)
        .find(is_public_name);
    let advertised_host = config
        .advertised_address()
        .and_then(|address| Some(address.rsplit_once(':')?.0));
    let host = name
        .map(String::as_str)
        .or(advertised_host.filter(|_| bound.ip().is_unspecified()));
    match host.filter(|_| !bound.ip().is_loopback()) {
        Some(host) => format!("https://{}:{}", host.to_ascii_lowercase(), bound.port()),
        None => format!("https://{bound}"),
    }
}
