//! The transport between nodes: connections, messages and snapshot transfer.
//!
//! A pair of nodes has up to four connections in each direction, one per *lane*. Each uses mutual TLS 1.3 (or
//! another [`network`]) and opens with a greeting, in which both sides state their name and incarnation.
//!
//! | lane | carries |
//! |---|---|
//! | `Control` | votes, heartbeats, leadership transfers and formation, which are small and must not be delayed |
//! | `Service` | requests to the peer service |
//! | `Append` | entries, pipelined and in order |
//! | `Snapshot` | one snapshot at a time, in chunks with checksums |
//!
//! No Raft message is sent before the greeting has succeeded, and a peer can act only under the Raft ID of
//! its greeting.

pub(crate) mod acknowledged;
mod append_pacing;
pub(crate) mod appending;
mod buffer_pool;
pub mod certificate_validity;
pub mod certificates;
pub(crate) mod chunk_sizer;
pub(crate) mod commit_gate;
pub(crate) mod connection;
pub(crate) mod endpoint;
pub(crate) mod frame;
pub(crate) mod greeting;
pub(crate) mod heartbeat_pacing;
pub(crate) mod host;
pub mod log_throttle;
pub(crate) mod messages;
pub(crate) mod multiplexed;
pub mod network;
pub(crate) mod peer_problems;
pub(crate) mod raft_network;
pub(crate) mod receiving_snapshot;
pub mod revocation_lists;
pub(crate) mod sending_snapshot;
pub(crate) mod server;
mod snapshot_chunks;
pub(crate) mod snapshot_transfers;
pub mod standalone;
pub mod tls;
pub mod tls_network;

#[doc(hidden)]
pub use conclave_files::certificate_flaws;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod golden;

use crate::{identity::RaftId, runtime::Runtime};
use acknowledged::Acknowledgements;
use append_pacing::RecentCallers;
use futures::FutureExt;
use greeting::Lane;
use host::Host;
use multiplexed::Link;
use network::Network;
use peer_problems::PeerProblems;
use snapshot_transfers::SnapshotTransfers;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The node that a connection should reach.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub(crate) struct Target {
    /// Its configured name; its certificate must prove it.
    pub name: String,
    /// `host:port` of its cluster listener.
    pub address: String,
    /// The required incarnation; `None` accepts any, during formation.
    pub raft_id: Option<RaftId>,
}

/// This node's connections to its peers, and their tasks.
pub(crate) struct Transport {
    /// Opens authenticated streams to other nodes.
    pub network: Arc<dyn Network>,
    /// The node that the transport serves.
    pub host: Arc<dyn Host>,
    /// What peers acknowledged.
    pub acknowledgements: Acknowledgements,
    /// The progress of outgoing snapshots.
    pub snapshots_sent: SnapshotTransfers,
    /// Deduplicates log lines about problems with peers.
    pub reports: PeerProblems,
    /// The index up to which the log is due to be purged. Append streams to followers behind it are ended.
    pub purge_target: watch::Sender<u64>,
    recent_callers: RecentCallers,
    links: Mutex<BTreeMap<(Target, Lane), Link>>,
    /// The peers and lanes that have been connected before, for the reconnect metric.
    seen_lanes: Mutex<BTreeSet<(String, Lane)>>,
    tasks: TaskTracker,
    /// The runtime that the node started on. A link also carries votes and heartbeats, so it must run there even
    /// if a request on another runtime is the first to use it.
    runtime: Option<tokio::runtime::Handle>,
    stop_token: CancellationToken,
}

impl Transport {
    pub(crate) fn new(network: Arc<dyn Network>, host: Arc<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            network,
            host,
            acknowledgements: Acknowledgements::default(),
            snapshots_sent: SnapshotTransfers::default(),
            reports: PeerProblems::default(),
            purge_target: watch::Sender::default(),
            recent_callers: RecentCallers::default(),
            links: Mutex::default(),
            seen_lanes: Mutex::default(),
            tasks: TaskTracker::new(),
            runtime: tokio::runtime::Handle::try_current().ok(),
            stop_token: CancellationToken::new(),
        })
    }

    /// Returns the multiplexed link to a node, creating it on first use.
    pub(crate) fn link(self: &Arc<Self>, target: &Target, lane: Lane) -> Link {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links
            .entry((target.clone(), lane))
            .or_insert_with(|| Link::start(self, target.clone(), lane))
            .clone()
    }

    /// Records a new connection, and returns whether it is a reconnect. Snapshot connections never are,
    /// because each snapshot has its own.
    fn record_connection(&self, target: &Target, lane: Lane) -> bool {
        let mut seen_lanes = self.seen_lanes.lock().unwrap_or_else(PoisonError::into_inner);
        lane != Lane::Snapshot && !seen_lanes.insert((target.name.clone(), lane))
    }

    /// Closes connections to incarnations that are no longer wanted.
    pub(crate) fn retain(&self, is_needed: impl Fn(&Target) -> bool) {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|(target, _), _| is_needed(target));
    }

    /// Runs a task until it ends or the transport stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_unboxed(task.boxed());
    }

    /// Like [`Self::spawn`], for a task per request: see [`Runtime::spawn_unboxed`].
    pub(crate) fn spawn_unboxed(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop_token = self.stop_token.clone();
        let task = Runtime::inherited(async move {
            stop_token.run_until_cancelled_owned(task).await;
        });
        drop(match &self.runtime {
            Some(runtime) => self.tasks.spawn_on(task, runtime),
            None => self.tasks.spawn(task),
        });
    }

    /// Closes every connection and waits until nothing runs any more.
    pub(crate) async fn stop(&self) {
        self.stop_token.cancel();
        self.links.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Closes every connection without waiting.
    pub(crate) fn close_connections(&self) {
        self.stop_token.cancel();
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{certificate_validity as in_force, log_throttle as strangers};
