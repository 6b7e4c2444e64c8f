//! The `[outbound]` section: where a mount may connect to addresses that callers choose.

use conclave_types::name::NamespacePath;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

/// `[outbound]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct OutboundSection {
    /// The IP addresses or CIDR blocks to which mounts may connect. A loopback, link-local or metadata address is
    /// allowed only by an entry that has no ordinary address, such as `127.0.0.1`. With `dev = true`, loopback is
    /// allowed too. Default `["0.0.0.0/0", "::/0"]`.
    pub allowed_networks: Vec<OutboundNetwork>,
    /// The IP addresses or CIDR blocks to which no mount may connect, whatever the other keys allow.
    pub denied_networks: Vec<OutboundNetwork>,
    /// Lists that replace `allowed_networks` in a namespace and below it: `"team/a" = ["10.1.0.0/16"]`.
    pub namespaces: BTreeMap<String, Vec<OutboundNetwork>>,
    /// Tunnel TCP connections through the proxy in `HTTPS_PROXY`, except to the hosts in `NO_PROXY`. The node still
    /// resolves and checks each address. Default false.
    pub use_proxy: bool,
    /// The AWS mounts that may use this node's own AWS credentials when they have no access key, each with its
    /// namespace: `["aws", "team/a/aws"]`. Anyone who can enable a mount at such a path gets them. Default none.
    pub cloud_identity_mounts: Vec<String>,
}

/// An IP address, or a CIDR block.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct OutboundNetwork(pub IpNet);

impl OutboundSection {
    /// The list of this namespace or of its nearest ancestor that has one.
    pub fn networks_of_namespace(&self, mut namespace: &str) -> Option<&[OutboundNetwork]> {
        loop {
            if let Some(networks) = self.namespaces.get(namespace) {
                return Some(networks);
            }
            (namespace, _) = namespace.rsplit_once('/')?;
        }
    }

    /// Whether the mount at this path in this namespace may use the node's cloud identity.
    pub fn allows_cloud_identity(&self, namespace: &str, mount_path: &str) -> bool {
        let path = format!("{}/{mount_path}", namespace.trim_end_matches('/'));
        let mut allowed_paths = self.cloud_identity_mounts.iter();
        allowed_paths.any(|allowed_path| allowed_path.trim_end_matches('/') == path.trim_matches('/'))
    }

    /// The keys whose values are invalid, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let is_namespace = |path: &str| !matches!(path, "" | "root") && NamespacePath::new(path).is_ok();
        let invalid_paths = self.namespaces.keys().filter(|path| !is_namespace(path));
        let problem = |path: &String| {
            let message = format!(
                "{path:?} is not the path of a namespace, such as \"team/a\"; the root namespace has \
                 outbound.allowed_networks"
            );
            ("outbound.namespaces", message)
        };
        let is_mount =
            |path: &str| !path.contains('*') && !path.trim_end_matches('/').split('/').any(str::is_empty);
        let invalid_mounts = self.cloud_identity_mounts.iter().filter(|path| !is_mount(path));
        let mount_problem = |path: &String| {
            let message = format!("{path:?} is not the path of one mount, such as \"aws\" or \"team/a/aws\"");
            ("outbound.cloud_identity_mounts", message)
        };
        invalid_paths
            .map(problem)
            .chain(invalid_mounts.map(mount_problem))
            .collect()
    }
}

impl Default for OutboundSection {
    fn default() -> Self {
        let everything = [IpNet::V4(Ipv4Net::default()), IpNet::V6(Ipv6Net::default())];
        Self {
            allowed_networks: everything.map(OutboundNetwork).into(),
            denied_networks: Vec::new(),
            namespaces: BTreeMap::new(),
            use_proxy: false,
            cloud_identity_mounts: Vec::new(),
        }
    }
}

impl TryFrom<String> for OutboundNetwork {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let network = parse_network(&text)?;
        check_host_bits(&text, network).map(|()| Self(network))
    }
}

impl From<OutboundNetwork> for String {
    fn from(network: OutboundNetwork) -> Self {
        network.0.to_string()
    }
}

/// Parses an IP address or a CIDR block.
pub(super) fn parse_network(text: &str) -> Result<IpNet, String> {
    let network = text.parse::<IpNet>().ok();
    let Some(network) = network.or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from)) else {
        return Err(format!(
            "{text:?} is not an IP address or a CIDR block, such as 10.0.0.5 or 10.0.1.0/24"
        ));
    };
    if network.addr().to_canonical() != network.addr() {
        return Err(format!("{text:?} is an IPv4-mapped address; write it as IPv4"));
    }
    Ok(network)
}

/// Rejects `10.0.0.5/24`, which could mean the host or its network.
pub(super) fn check_host_bits(text: &str, network: IpNet) -> Result<(), String> {
    if network == network.trunc() {
        return Ok(());
    }
    Err(format!(
        "{text:?} has bits after its prefix; write {} or {}",
        network.addr(),
        network.trunc()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_has_the_list_of_its_nearest_ancestor() {
        let text = "[namespaces]\nteam = [\"10.0.0.0/8\"]\n\"team/a\" = []";
        let section: OutboundSection = toml::from_str(text).unwrap();
        for (namespace, length) in [
            ("", None),
            ("teams", None),
            ("team", Some(1)),
            ("team/b/c", Some(1)),
            ("team/a/c", Some(0)),
        ] {
            let networks = section.networks_of_namespace(namespace);
            assert_eq!(networks.map(<[_]>::len), length, "{namespace}");
        }
        assert!(section.problems().is_empty());
    }

    #[test]
    fn only_a_named_mount_has_the_cloud_identity() {
        let section: OutboundSection =
            toml::from_str("cloud_identity_mounts = ['aws', 'team/cloud/', '', 'a/*']").unwrap();
        assert!(section.allows_cloud_identity("", "aws/") && section.allows_cloud_identity("team", "cloud/"));
        for (namespace, path) in [
            ("team", "aws/"),
            ("", "cloud/"),
            ("", "aws/b/"),
            ("aws", "aws/"),
            ("a", "b/"),
        ] {
            assert!(
                !section.allows_cloud_identity(namespace, path),
                "{namespace} {path}"
            );
        }
        assert_eq!(section.problems().len(), 2);
    }

    #[test]
    fn a_key_that_would_match_no_namespace_is_a_problem() {
        for path in ["", "root", "team/", "/team", "a//b"] {
            let section: OutboundSection = toml::from_str(&format!("[namespaces]\n{path:?} = []")).unwrap();
            assert_eq!(section.problems().len(), 1, "{path}");
        }
    }
}
