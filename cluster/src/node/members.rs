//! What operators are shown about members beyond the membership records.

use super::{
    Cluster, Inner,
    peer_message::{PeerRequest, PeerResponse},
};
use crate::apply::NEWEST_STATE_MACHINE_VERSION;
use bytes::Bytes;
use conclave_raft::{codec, collections::CollectMap, identity::RaftId};
use futures::future::join_all;
use std::collections::BTreeMap;
use tokio::time::Instant;

impl Cluster {
    /// A node's address in this node's configuration. Connections use it instead of the one in the membership record.
    pub fn configured_address(&self, node_name: &str) -> Option<&str> {
        let mut nodes = self.inner.options.nodes.iter();
        let (_, address) = nodes.find(|(name, _)| name == node_name)?;
        Some(address)
    }

    /// Each member's name, and the newest state machine version that it supports: `None` if it did not
    /// respond in time.
    pub async fn supported_versions(&self, deadline: Instant) -> Vec<(String, Option<u32>)> {
        let status = self.inner.raft.status().borrow().clone();
        let local_id = status.raft_id;
        let requests = status.members.into_iter().map(|(id, member)| async move {
            let version = if Some(id) == local_id {
                Some(NEWEST_STATE_MACHINE_VERSION)
            } else {
                self.version_supported_by(id, deadline).await
            };
            (member.record.name, version)
        });
        join_all(requests).await
    }

    /// Each standby's lag in milliseconds, as the leader sees it. Empty if no leader responds in time.
    pub async fn standby_lags(&self, deadline: Instant) -> BTreeMap<RaftId, u64> {
        let leadership = self.inner.leadership.borrow().clone();
        let Some(leader) = leadership.leader.filter(|_| !leadership.is_leader()) else {
            return self.inner.standby_lags_ms();
        };
        let request = Bytes::from(codec::encode(&PeerRequest::StandbyLags));
        let response = self.inner.raft.call(leader, request, deadline).await;
        match response.map(|response| codec::decode(&response)) {
            Ok(Ok(PeerResponse::StandbyLags(lags_ms))) => lags_ms,
            _ => BTreeMap::new(),
        }
    }

    /// Sets the API layer's description of this node's health. It must name no secret and no caller.
    pub fn publish_report(&self, report: Bytes) {
        self.inner.report.send_replace(report);
    }

    /// A member's last report, which is empty if it publishes none. `None` if it did not respond in time.
    pub async fn report_of(&self, member: RaftId, deadline: Instant) -> Option<Bytes> {
        if Some(member) == self.raft_id() {
            return Some(self.inner.report.borrow().clone());
        }
        let request = Bytes::from(codec::encode(&PeerRequest::Report));
        let response = self.inner.raft.call(member, request, deadline).await.ok()?;
        match codec::decode(&response) {
            Ok(PeerResponse::Report(report)) => Some(report),
            _ => Some(Bytes::new()),
        }
    }

    async fn version_supported_by(&self, member: RaftId, deadline: Instant) -> Option<u32> {
        let request = Bytes::from(codec::encode(&PeerRequest::Clock));
        let response = self.inner.raft.call(member, request, deadline).await.ok()?;
        match codec::decode(&response).ok()? {
            PeerResponse::Clock { rules_known, .. } => Some(rules_known),
            _ => None,
        }
    }
}

impl Inner {
    pub(super) fn standby_lags_ms(&self) -> BTreeMap<RaftId, u64> {
        let lags = self.raft.standby_lags().into_iter();
        lags.map(|(id, lag)| (id, lag.as_millis() as u64)).collect_map()
    }
}
