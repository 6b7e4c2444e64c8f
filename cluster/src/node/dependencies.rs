//! A node's injected dependencies, which tests and the simulation replace (rule 14). Tasks, threads and
//! randomness come from the [runtime](conclave_raft::runtime).

use super::{ClusterOptions, StartError, options::raft_options};
use crate::time::{Clocks, SystemClocks};
use conclave_raft::{node::NodeDependencies, storage::fatal::OnFatal};
use std::{net::TcpListener, sync::Arc};

/// A node's injected dependencies.
pub struct ClusterDependencies {
    /// Log, network and free space.
    pub raft: NodeDependencies,
    /// The wall clock and the boot clock.
    pub clocks: Arc<dyn Clocks>,
    /// What happens when the disk fails.
    pub on_fatal: OnFatal,
}

impl ClusterDependencies {
    /// The production dependencies. Binds the cluster listener, so call it within the tokio runtime.
    ///
    /// # Errors
    /// The address or the certificates cannot be used.
    pub fn system(options: &ClusterOptions) -> Result<Self, StartError> {
        let listener = TcpListener::bind(options.listen).map_err(|error| {
            StartError::Configuration(format!(
                "the cluster's listener cannot bind {}: {error}",
                options.listen
            ))
        })?;
        let on_fatal = OnFatal::exit();
        Ok(Self {
            raft: NodeDependencies::system(&raft_options(options, on_fatal.clone()), listener)?,
            clocks: Arc::new(SystemClocks::from_environment()),
            on_fatal,
        })
    }
}
