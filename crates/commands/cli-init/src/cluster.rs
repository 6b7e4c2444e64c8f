//! `cluster.toml`: a cluster's name, its nodes, and the membership changes that are not applied yet.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The distance between the local ports of two pods' port forwards.
const FORWARDED_PORT_STEP: usize = 10;

/// What the offline directory records about a cluster, in addition to its nodes' settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterRecord {
    pub name: String,
    /// Random. It tells this cluster's files on a workstation from those of another cluster with the same name.
    pub id: String,
    /// The name of the administrator's context.
    pub context: String,
    /// The URL of the load balancer or proxy that clients use.
    pub address: Option<String>,
    /// Whether the cluster is known to have started. `--amend` can then no longer change its name or its nodes.
    #[serde(default)]
    pub has_started: bool,
    /// The nodes that `conclave init apply` still has to make voters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joining: Vec<String>,
    /// The members that it still has to remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<String>,
    /// The fingerprints of the node certificates that it still has to revoke.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoking: Vec<String>,
    /// `None` if the nodes run on hosts.
    pub helm: Option<HelmRelease>,
    pub nodes: Vec<Node>,
    /// Removed nodes. The other nodes may still have them in `cluster.nodes`, so their names stay bound to their addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_nodes: Vec<Node>,
}

/// A node, and where it runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    pub name: String,
    /// A lowercase DNS name, or an IP address without brackets.
    pub host: String,
    /// The IP address of the API's and the cluster's listeners.
    pub listen: IpAddr,
    pub api_port: u16,
    pub cluster_port: u16,
    pub metrics_port: u16,
}

/// The release of the Helm chart that runs the nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HelmRelease {
    pub namespace: String,
    /// Also the name of the StatefulSet and of the Service.
    pub release: String,
    /// The image's repository, without a tag.
    pub image: String,
    /// The IAM role of the pods' service account.
    pub aws_role: Option<String>,
}

impl ClusterRecord {
    /// The URL at which the administrator reaches each node, in the order of `nodes`. A pod is behind a port forward.
    pub fn node_urls(&self) -> Vec<String> {
        let url = |(position, node): (usize, &Node)| match self.helm {
            Some(_) => format!("https://localhost:{}", Self::forwarded_port(position)),
            None => node.api_url(),
        };
        self.nodes.iter().enumerate().map(url).collect()
    }

    /// The local port of the port forward to a pod.
    pub fn forwarded_port(position: usize) -> usize {
        8200 + FORWARDED_PORT_STEP * position
    }

    /// Whether `conclave init apply` has work to do.
    pub fn has_pending_changes(&self) -> bool {
        !(self.joining.is_empty() && self.leaving.is_empty() && self.revoking.is_empty())
    }
}

impl Node {
    /// `https://HOST:PORT` of its API.
    pub fn api_url(&self) -> String {
        format!("https://{}:{}", bracketed(&self.host), self.api_port)
    }

    /// `HOST:PORT` of its cluster listener.
    pub fn cluster_address(&self) -> String {
        format!("{}:{}", bracketed(&self.host), self.cluster_port)
    }
}

/// A host as it is written before a port.
pub(crate) fn bracketed(host: &str) -> String {
    match host.contains(':') {
        true => format!("[{host}]"),
        false => host.to_owned(),
    }
}
