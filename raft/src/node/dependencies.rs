//! The injected dependencies of a node: disk, network and free-space probe. The clock, tasks, threads and
//! randomness come from the [runtime](crate::runtime).
//!
//! Nothing in this crate bypasses them, so a test or simulation that replaces them gets a complete node.

use super::options::{RaftOptions, StartError};
use crate::{
    storage::{
        engine::LogDisk,
        segments::SegmentDisk,
        space::{SpaceProbe, probe_for},
    },
    transport::{
        network::{Listener, Network},
        tls::{CertifiedName, NodeTls},
        tls_network,
    },
};
use std::{net::TcpListener, sync::Arc};

/// A node's disk, network and free-space probe.
pub struct NodeDependencies {
    /// The log's storage.
    pub disk: Arc<dyn LogDisk>,
    /// Opens connections to other nodes.
    pub network: Arc<dyn Network>,
    /// Accepts connections from other nodes. Dropped when the node stops.
    pub listener: Box<dyn Listener>,
    /// Measures the space that is free for the log and the state.
    pub space: Arc<dyn SpaceProbe>,
}

impl NodeDependencies {
    /// The production parts: segment files in the data directory, mutual TLS over TCP, and the file system's
    /// free space. Must be called within the tokio runtime.
    ///
    /// # Errors
    /// The certificates or the listener are unusable.
    pub fn system(options: &RaftOptions, listener: TcpListener) -> Result<Self, StartError> {
        let local_name = CertifiedName {
            cluster: options.cluster_name.clone(),
            node: options.node_name.clone(),
        };
        let tls = NodeTls::load(options.tls.clone(), local_name)?;
        let (network, listener) = tls_network::over_tcp(tls, listener)?;
        Ok(Self {
            disk: Arc::new(SegmentDisk::within(&options.data_dir)),
            network: Arc::new(network),
            listener: Box::new(listener),
            space: probe_for(&options.data_dir, options.free_space_file.clone()),
        })
    }
}
