//! The identity of this node's data directory, with durable updates and change notifications.

use super::directory::previous_cluster_id;
use crate::{
    identity::{ClusterId, RaftId},
    storage::{
        engine::LogEngine,
        fatal::OnFatal,
        identity_store::{Identity, IdentityStore},
    },
    transport::sending_snapshot::run_blocking,
};
use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::sync::watch;

/// A data directory's identity.
pub(crate) struct OwnIdentity {
    /// The cluster settings from the configuration.
    pub config: ClusterConfig,
    /// The cluster whose data was set aside here. The directory may join no other.
    pub set_aside_from: Option<ClusterId>,
    /// Serializes changes of the identity.
    pub change_lock: tokio::sync::Mutex<()>,
    current: watch::Sender<Identity>,
    /// Keeps the log open. `None` after the node has stopped.
    store: Mutex<Option<IdentityStore>>,
}

/// The cluster settings from a node's configuration.
pub(crate) struct ClusterConfig {
    /// The cluster's name.
    pub cluster_name: String,
    /// This node's name.
    pub node_name: String,
    /// All nodes, including this one, as (name, `host:port`). The first one bootstraps the cluster.
    pub nodes: Vec<(String, String)>,
    /// Whether a newly bootstrapped cluster is a development cluster.
    pub dev: bool,
}

impl OwnIdentity {
    /// Loads the identity, and rejects the disk of another cluster or node. Does blocking I/O.
    pub(crate) fn open(
        config: ClusterConfig,
        data_dir: &Path,
        engine: Arc<dyn LogEngine>,
        on_fatal: OnFatal,
    ) -> io::Result<Self> {
        let store = IdentityStore::new(engine, on_fatal);
        let identity = store.load_for(&config.cluster_name, &config.node_name)?;
        Ok(Self {
            config,
            set_aside_from: previous_cluster_id(data_dir)?,
            change_lock: tokio::sync::Mutex::default(),
            current: watch::Sender::new(identity),
            store: Mutex::new(Some(store)),
        })
    }

    /// Returns the current identity.
    pub(crate) fn current(&self) -> Identity {
        self.current.borrow().clone()
    }

    /// The cluster ID and Raft ID, if the node may take part in Raft.
    pub(crate) fn incarnation(&self) -> Option<(ClusterId, RaftId)> {
        match &*self.current.borrow() {
            Identity::Empty | Identity::Reverted { .. } | Identity::Disproved { .. } => None,
            Identity::Accepted(formation) | Identity::Member(formation) => {
                Some((formation.cluster_id, formation.raft_id))
            }
        }
    }

    /// Subscribes to changes of the identity.
    pub(crate) fn watch(&self) -> watch::Receiver<Identity> {
        self.current.subscribe()
    }

    /// Durably replaces the identity.
    ///
    /// # Errors
    /// An I/O error, or the node has stopped.
    pub(crate) async fn advance(&self, next: Identity) -> io::Result<()> {
        let store = self.locked_store().clone();
        let store =
            store.ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "the node has stopped"))?;
        let identity = next.clone();
        run_blocking(move || store.save(&identity)).await?;
        self.current.send_replace(next);
        Ok(())
    }

    /// Releases the log.
    pub(crate) fn close(&self) {
        self.locked_store().take();
    }

    fn locked_store(&self) -> MutexGuard<'_, Option<IdentityStore>> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
