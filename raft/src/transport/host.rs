//! The [`Host`] trait, through which the transport calls the local node.

use super::{
    acknowledged::{AcknowledgedState, DurableState},
    endpoint::Endpoint,
    heartbeat_pacing::HeartbeatPacer,
};
use crate::{
    formation::messages::{FormationRequest, FormationResponse},
    identity::{ClusterId, RaftId},
    members::{Peer, PeerService},
    storage::snapshot_store::SnapshotData,
    types::{LogTypes, SnapshotMeta},
};
use futures::future::BoxFuture;
use openraft::raft::AppendEntriesRequest;
use std::{io, sync::Arc};
use tokio::time::Instant;

/// The local node, as the transport sees it.
pub(crate) trait Host: Send + Sync + 'static {
    /// Its configured name.
    fn name(&self) -> &str;

    /// `host:port` under which others reach it.
    fn address(&self) -> &str;

    /// A node's configured address. It overrides the address in the membership, so that an operator can move
    /// a node or route to it differently.
    fn configured_address(&self, node_name: &str) -> Option<&str>;

    /// The cluster and the Raft id of its data directory, once it has them.
    fn incarnation(&self) -> Option<(ClusterId, RaftId)>;

    /// The log end and term that are on its disk now.
    fn durable(&self) -> io::Result<DurableState>;

    /// The name of a member, according to the local membership.
    fn member_name(&self, raft_id: RaftId) -> Option<String>;

    /// Whether a Raft ID appears to have been removed: it is not a member, and is lower than a member's ID.
    /// IDs only increase.
    fn was_removed(&self, raft_id: RaftId) -> bool;

    /// The openraft handle, if Raft is running.
    fn raft(&self) -> Option<Endpoint>;

    /// The handler of requests other than Raft's own.
    fn service(&self) -> io::Result<Arc<dyn PeerService>>;

    /// Handles a bootstrap or join request.
    fn form(self: Arc<Self>, from: Peer, request: FormationRequest) -> BoxFuture<'static, FormationResponse>;

    /// Handles a peer's claim that this disk lost acknowledged writes, which the disk does not contradict.
    /// Returns an error with the reason if the claim is not trusted.
    fn reverted(self: Arc<Self>, peer: &Peer, acknowledged_state: AcknowledgedState) -> Result<(), String>;

    /// Records a peer's report of its disk space.
    fn peer_out_of_space(&self, peer: RaftId, out_of_space: bool);

    /// The pacing of this node's heartbeats.
    fn heartbeat_pacer(&self) -> &HeartbeatPacer;

    /// When to send the next heartbeat to a peer, if not immediately.
    fn delay_heartbeat_until(&self, peer: RaftId) -> Option<Instant>;

    /// Whether this node's disk is below its reserve.
    fn out_of_space(&self) -> bool;

    /// Whether this node proposes only entries that free space, so that the ordinary entries that it still
    /// replicates are a fixed backlog.
    fn drains(&self) -> bool;

    /// The size of this node's entries up to `index` that it has not applied.
    fn unapplied_bytes(&self, index: u64) -> u64;

    /// Whether there is space for an append. `is_draining` is the leader's flag.
    fn admits(&self, append: &AppendEntriesRequest<LogTypes>, is_draining: bool) -> bool;

    /// Whether this node may stand for election.
    fn may_lead(&self) -> bool;

    /// Whether this many more bytes of a snapshot fit above the disk reserve.
    fn has_room_for(&self, snapshot_bytes: u64) -> bool;

    /// Verifies a received snapshot before Raft sees it. `InvalidData` means that it is invalid; any other
    /// error means that it could not be verified.
    fn verify_snapshot(&self, meta: SnapshotMeta, data: SnapshotData) -> BoxFuture<'static, io::Result<()>>;

    /// Verifies this node's own snapshot after a peer rejected it, and marks it if it is valid. Errors as for
    /// [`Self::verify_snapshot`].
    fn verify_own_snapshot(
        &self,
        meta: SnapshotMeta,
        data: SnapshotData,
    ) -> BoxFuture<'static, io::Result<()>>;

    /// Records that a member rejected this node's snapshot as invalid.
    fn snapshot_disproved(&self);

    /// Reports a failed sync, which is fatal because it must not be retried. In production it does not
    /// return.
    fn disk_failed(&self, reason: &str);

    /// Creates an empty directory to receive a snapshot into. Does blocking I/O.
    fn incoming(&self) -> io::Result<SnapshotData>;
}
