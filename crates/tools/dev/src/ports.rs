//! Allocates the ports of a development cluster.
//!
//! Nodes must know each other's ports before any of them listens, so binding to port 0 is not enough: another
//! process could take a port between choosing and listening. With base 0, this module picks blocks of ports
//! outside the kernel's ephemeral range, and holds each block's first port as a lock, so that two clusters
//! never share a block. All blocks have the same size; otherwise a small cluster could take the ports of a
//! larger one's stopped node.

use super::DevError;
use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::Range,
};

/// How ports are chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PortChoice {
    /// Node number n (from 0) listens on base + 10n and the two ports after that.
    From(u16),
    /// Any free ports.
    Free,
}

/// The ports of a cluster's nodes. With [`PortChoice::Free`] they are reserved until this is dropped.
#[derive(Debug)]
pub struct Ports {
    nodes: Vec<NodePorts>,
    _reservations: Vec<TcpListener>,
}

/// One node's listeners.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodePorts {
    pub api: u16,
    pub cluster: u16,
    pub metrics: u16,
}

impl Ports {
    /// Chooses ports and checks that they are free now.
    pub fn choose(choice: PortChoice, nodes: usize) -> Result<Self, DevError> {
        match choice {
            PortChoice::From(base) => Self::from_base(base, nodes),
            PortChoice::Free => Self::reserve_free(nodes),
        }
    }

    /// Whether all these ports are free now.
    pub fn are_free(ports: &[NodePorts]) -> bool {
        ports
            .iter()
            .flat_map(NodePorts::all)
            .all(|port| bind(port).is_ok())
    }

    /// The nodes' ports, in order.
    pub fn nodes(&self) -> &[NodePorts] {
        &self.nodes
    }

    fn from_base(base: u16, nodes: usize) -> Result<Self, DevError> {
        let node_ports: Vec<NodePorts> = (0..nodes)
            .map(|node| {
                let first = usize::from(base) + PORT_STRIDE * node;
                u16::try_from(first + 2).ok().map(|last| NodePorts {
                    api: last - 2,
                    cluster: last - 1,
                    metrics: last,
                })
            })
            .collect::<Option<_>>()
            .ok_or_else(|| DevError(format!("port {base}: too high for {nodes} nodes")))?;
        if base == 0 {
            return Err(DevError("the base port must not be 0".into()));
        }
        for port in node_ports.iter().flat_map(NodePorts::all) {
            check_free(port)?;
        }
        Ok(Self {
            nodes: node_ports,
            _reservations: Vec::new(),
        })
    }

    fn reserve_free(nodes: usize) -> Result<Self, DevError> {
        let range = non_ephemeral_range();
        let blocks: Vec<u16> = range
            .clone()
            .step_by(PORT_STRIDE)
            .take(range.len() / PORT_STRIDE)
            .collect();
        let block_count = nodes.div_ceil(NODES_PER_BLOCK).max(1);
        let candidates: Vec<&[u16]> = blocks.windows(block_count).collect();
        if candidates.is_empty() {
            return Err(DevError(format!(
                "the port range is too small for {} ports",
                block_count * PORT_STRIDE
            )));
        }
        // Start at a random block, so that clusters that start concurrently rarely collide.
        let mut random = [0; 8];
        rustix::rand::getrandom(&mut random, rustix::rand::GetRandomFlags::empty())
            .map_err(|error| DevError(format!("cannot get random bytes: {error}")))?;
        let start = usize::try_from(u64::from_ne_bytes(random) % candidates.len() as u64).unwrap_or(0);
        for firsts in candidates[start..].iter().chain(&candidates[..start]) {
            let listeners: Result<Vec<_>, _> = firsts.iter().copied().map(bind).collect();
            let Ok(listeners) = listeners else { continue };
            let nodes: Vec<NodePorts> = firsts
                .iter()
                .flat_map(|first| (first + 1..).step_by(3).take(NODES_PER_BLOCK))
                .take(nodes)
                .map(|api| NodePorts {
                    api,
                    cluster: api + 1,
                    metrics: api + 2,
                })
                .collect();
            if Self::are_free(&nodes) {
                return Ok(Self {
                    nodes,
                    _reservations: listeners,
                });
            }
        }
        Err(DevError("no block of free ports was found".into()))
    }
}

impl NodePorts {
    /// The API, cluster and metrics ports.
    pub fn all(&self) -> [u16; 3] {
        [self.api, self.cluster, self.metrics]
    }
}

/// Fails if the port is in use.
pub(super) fn check_free(port: u16) -> Result<(), DevError> {
    bind(port)
        .map(drop)
        .map_err(|error| DevError(format!("port {port} of 127.0.0.1 cannot be used: {error}")))
}

/// The distance between the nodes of [`PortChoice::From`], and the size of a block of [`PortChoice::Free`].
const PORT_STRIDE: usize = 10;
/// A block consists of the lock port and three ports for each of its nodes.
const NODES_PER_BLOCK: usize = (PORT_STRIDE - 1) / 3;

fn bind(port: u16) -> std::io::Result<TcpListener> {
    TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
}

/// The ports from 10240 up to the kernel's ephemeral range. If that leaves fewer than a thousand, all ports
/// from 10240.
fn non_ephemeral_range() -> Range<u16> {
    const FIRST: u16 = 10_240;
    let kernel = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let lowest: u16 = kernel
        .split_whitespace()
        .next()
        .and_then(|text| text.parse().ok())
        .unwrap_or(32_768);
    if lowest > FIRST + 1_000 {
        FIRST..lowest
    } else {
        FIRST..65_535
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn clusters_never_share_free_ports() {
        // No node listens, so only the held ports keep these clusters of 1 to 5 nodes apart.
        let clusters: Vec<Ports> = (0..200)
            .map(|number| Ports::choose(PortChoice::Free, 1 + number % 5).expect("free ports"))
            .collect();
        let mut seen = BTreeSet::new();
        for port in clusters
            .iter()
            .flat_map(|ports| ports.nodes())
            .flat_map(NodePorts::all)
        {
            assert!(seen.insert(port), "{port} was given out twice");
        }
        assert_eq!(seen.len(), 200 * 9);
    }

    #[test]
    fn a_base_gives_the_documented_ports() {
        // The block is reserved while `reservation` exists, so its ports can serve as a base.
        let reservation = Ports::choose(PortChoice::Free, 12).expect("free ports");
        let base = reservation.nodes()[0].api;
        let ports = Ports::choose(PortChoice::From(base), 3).expect("the block is free");
        assert_eq!(
            ports.nodes()[2],
            NodePorts {
                api: base + 20,
                cluster: base + 21,
                metrics: base + 22
            }
        );
    }

    #[test]
    fn a_port_in_use_is_reported() {
        let reservation = Ports::choose(PortChoice::Free, 12).expect("free ports");
        let base = reservation.nodes()[0].api;
        let _listener = bind(base + 11).expect("the block is free");
        let error = Ports::choose(PortChoice::From(base), 3).expect_err("one is taken");
        assert!(error.0.contains(&(base + 11).to_string()), "{error}");
        assert!(Ports::choose(PortChoice::From(65_530), 3).is_err());
    }
}
