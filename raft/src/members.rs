//! The identity of a peer node, and the trait that handles peers' requests other than Raft's own.

use crate::{
    formation::messages::{JoinGrant, JoinRejection},
    identity::RaftId,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::sync::Arc;

/// Another node, as identified by its certificate and its greeting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// The configured name, proven by the node certificate.
    pub name: String,
    /// The Raft id of its data directory; `None` while the directory is empty.
    pub raft_id: Option<RaftId>,
    /// The `host:port` that it advertises for its cluster listener.
    pub address: String,
}

/// Handles peers' requests other than Raft's own: proposals, read indexes, clocks, digests and joins.
/// Requests and responses are opaque to this crate.
pub trait PeerService: Send + Sync + 'static {
    /// Handles one request. Rejecting one must be cheap; the transport limits how many run concurrently.
    fn handle(self: Arc<Self>, from: Peer, request: Bytes) -> BoxFuture<'static, Bytes>;

    /// Handles a join request from a configured node with an empty data directory: allocates an unused Raft
    /// ID through the log, and adds the node as a learner. Only the leader does so, and the node must
    /// authenticate to it directly.
    fn join(self: Arc<Self>, from: Peer) -> BoxFuture<'static, Result<JoinGrant, JoinRejection>> {
        let reason = format!("this node does not accept the join request of node {}", from.name);
        Box::pin(std::future::ready(Err(reason.into())))
    }
}
