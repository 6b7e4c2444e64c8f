//! The names of nodes, devices and clients in certificates.

use conclave_types::name::is_format_character;
use std::fmt;

/// A node's name in its certificate: `conclave://CLUSTER/NODE`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeName {
    cluster: String,
    node: String,
}

/// An invalid node or cluster name.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} must have 1 to 63 characters of a-z, 0-9 and -")]
pub struct NodeNameError(String);

/// A device's name in its certificate: `conclave-device://CLUSTER/ID`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeviceName {
    cluster: String,
    device: String,
}

/// A client's name in its certificate. Its type is a part of the principal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientName {
    Uri(String),
    Email(String),
    Dns(String),
    CommonName(String),
}

impl NodeName {
    /// The scheme of a node's URI name. A certificate with such a name is never a client's.
    pub const SCHEME: &'static str = "conclave://";

    /// Validates the names of a cluster and one of its nodes.
    pub fn new(cluster: &str, node: &str) -> Result<Self, NodeNameError> {
        for part in [cluster, node] {
            if !is_valid_node_name(part) {
                return Err(NodeNameError(part.to_owned()));
            }
        }
        Ok(Self {
            cluster: cluster.to_owned(),
            node: node.to_owned(),
        })
    }

    /// The node's name without the cluster.
    pub fn node(&self) -> &str {
        &self.node
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/{}", Self::SCHEME, self.cluster, self.node)
    }
}

impl DeviceName {
    /// The scheme of a device's URI name. A certificate with such a name must have no other.
    pub const SCHEME: &'static str = "conclave-device://";
    /// The maximum length of a device ID.
    const ID_MAX: usize = 64;

    /// `None` if the cluster name or the device ID is invalid.
    pub fn new(cluster: &str, device: &str) -> Option<Self> {
        let is_id = (1..=Self::ID_MAX).contains(&device.len())
            && device.bytes().all(|byte| byte.is_ascii_alphanumeric());
        (is_valid_node_name(cluster) && is_id).then(|| Self {
            cluster: cluster.to_owned(),
            device: device.to_owned(),
        })
    }

    /// Parses the URI form.
    pub fn parse(uri: &str) -> Option<Self> {
        let (cluster, device) = uri.strip_prefix(Self::SCHEME)?.split_once('/')?;
        Self::new(cluster, device)
    }

    /// The cluster in which the device is enrolled.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The device ID.
    pub fn device(&self) -> &str {
        &self.device
    }
}

impl fmt::Display for DeviceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/{}", Self::SCHEME, self.cluster, self.device)
    }
}

/// Whether this is a valid node or cluster name. It becomes part of a URI, a DNS label and a directory name.
pub fn is_valid_node_name(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

impl ClientName {
    /// Parses `uri:…`, `email:…`, `dns:…` or `cn:…`, the form in which grants name principals.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        // An invisible character would let the name pass for another.
        if name.is_empty() || name.contains(|c: char| c.is_control() || is_format_character(c)) {
            return None;
        }
        let name = name.to_owned();
        match kind {
            "uri" => Some(Self::Uri(name)),
            "email" => Some(Self::Email(name)),
            "dns" => Some(Self::Dns(name)),
            "cn" => Some(Self::CommonName(name)),
            _ => None,
        }
    }
}

impl fmt::Display for ClientName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uri(name) => write!(f, "uri:{name}"),
            Self::Email(name) => write!(f, "email:{name}"),
            Self::Dns(name) => write!(f, "dns:{name}"),
            Self::CommonName(name) => write!(f, "cn:{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_types::grants::Principal;
    use proptest::prelude::*;

    proptest! {
        /// Grants must be able to name a client by the text that its certificate was issued for.
        #[test]
        fn a_principal_that_is_a_client_name_is_written_the_same(
            kind in "uri|email|dns|cn|CN|tailscale",
            name in "[a-zA-Z:/@. ]{0,12}|(?s:.{0,12})",
        ) {
            let text = format!("{kind}:{name}");
            if let (Ok(principal), Some(client)) = (text.parse::<Principal>(), ClientName::parse(&text)) {
                prop_assert_eq!(client.to_string(), principal.to_string());
                prop_assert_eq!(client.to_string(), text);
            }
        }
    }

    #[test]
    fn a_device_name_has_one_spelling() {
        let name = DeviceName::new("blue", "n3Xk9").unwrap();
        assert_eq!(name.to_string(), "conclave-device://blue/n3Xk9");
        assert_eq!(DeviceName::parse(&name.to_string()), Some(name));
        let longest = "a".repeat(DeviceName::ID_MAX);
        assert!(DeviceName::new("blue", &longest).is_some());
        for other in [
            "conclave://blue/n3Xk9",
            "CONCLAVE-DEVICE://blue/n3Xk9",
            "conclave-device://blue",
            "conclave-device://blue/",
            "conclave-device:///n3Xk9",
            "conclave-device://blue/n3/Xk9",
            "conclave-device://blue/n3-Xk9",
            "conclave-device://blue/n3Xk9\n",
            &format!("conclave-device://blue/a{longest}"),
        ] {
            assert_eq!(DeviceName::parse(other), None, "{other:?}");
        }
    }
}
