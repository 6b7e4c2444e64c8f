//! Operator actions: membership changes, leadership transfer and verification. Any node accepts them, and
//! forwards the changes to the leader.

use super::{
    Inner, MemberStatus, NodeVerification, OperateError, ScannedDigest, Verification,
    peer_message::{MemberOperation, PeerRequest, PeerResponse},
};
use crate::model::AuditKey;
use bytes::Bytes;
use conclave_raft::{
    codec,
    identity::RaftId,
    node::{CallError, Member, MembershipChange, MembershipError, RaftStatus},
};
use futures::future::join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The pause between retries, and between checks on a learner that is catching up.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long a verification waits for the latest membership before it uses this node's own view.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(1);

impl Inner {
    /// Runs the operation on the leader, forwarding it if needed. `record` is the audit entry that this node
    /// wrote for it.
    pub(super) async fn operate(
        self: &Arc<Self>,
        operation: MemberOperation,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        let mut leadership = self.leadership.subscribe();
        let mut is_retry = false;
        loop {
            let current_leadership = leadership.borrow_and_update().clone();
            if current_leadership.is_stopped {
                return Err(OperateError::Refused("this node is stopping".into()));
            }
            let result = match current_leadership.leader {
                _ if Instant::now() >= deadline => return Err(OperateError::NoLeader),
                _ if current_leadership.is_leader() => {
                    let local_id = self.raft.status().borrow().raft_id.unwrap_or_default();
                    self.operate_as_leader(local_id, operation.clone(), record, deadline)
                        .await
                }
                Some(leader) => {
                    self.forward_operation(leader, operation.clone(), record, deadline)
                        .await
                }
                None => Err(OperateError::NoLeader),
            };
            match (result, &operation) {
                (Err(OperateError::NoLeader), _) => {}
                // An earlier attempt succeeded, but its response was lost.
                (Err(OperateError::Refused(_)), &MemberOperation::Remove { raft_id })
                    if is_retry && !self.members().contains_key(&raft_id) =>
                {
                    return Ok(raft_id);
                }
                (result, _) => return result,
            }
            is_retry = true;
            tokio::select! {
                biased;
                _ = leadership.changed() => leadership.mark_changed(),
                () = sleep_until(deadline.min(Instant::now() + RETRY_PAUSE)) => {}
            }
        }
    }

    async fn forward_operation(
        &self,
        leader: RaftId,
        operation: MemberOperation,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let request = Bytes::from(codec::encode(&PeerRequest::Operate {
            operation,
            record,
            timeout_ms,
        }));
        match self.raft.call(leader, request, deadline).await {
            Ok(response) => match codec::decode(&response) {
                Ok(PeerResponse::Operated(result)) => result,
                _ => Err(OperateError::NoLeader),
            },
            Err(CallError::TimedOut { .. }) => Err(OperateError::Unfinished(
                "the leader did not finish in time; `conclave cluster list` shows what was done".into(),
            )),
            Err(CallError::Unreachable { .. } | CallError::Busy { .. }) => Err(OperateError::NoLeader),
        }
    }

    /// Runs the operation for the node that audited it. Returns `NoLeader` unless this node is the leader.
    pub(super) async fn operate_as_leader(
        self: &Arc<Self>,
        requester: RaftId,
        operation: MemberOperation,
        record: AuditKey,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        if !self.leadership.borrow().is_leader() {
            return Err(OperateError::NoLeader);
        }
        self.require_audit_entry(requester, record, &operation, deadline)
            .await?;
        match operation {
            MemberOperation::Add { name } => self.add(&name, false, deadline).await,
            MemberOperation::AddStandby { name } => self.add(&name, true, deadline).await,
            MemberOperation::Promote { raft_id } => {
                let change = MembershipChange::Promote { raft_id };
                self.change_once_caught_up(change, deadline)
                    .await
                    .map(|()| raft_id)
            }
            MemberOperation::Remove { raft_id } => self.remove(raft_id, deadline).await,
            MemberOperation::Replace { predecessor } => self.replace(predecessor, deadline).await,
            MemberOperation::Transfer { to } => self
                .raft
                .transfer_leadership(to, deadline)
                .await
                .map_err(OperateError::from),
        }
    }

    async fn add(&self, name: &str, is_standby: bool, deadline: Instant) -> Result<RaftId, OperateError> {
        if let Some((raft_id, _)) = self
            .members()
            .iter()
            .find(|(_, member)| member.record.name == name)
        {
            return Err(OperateError::Refused(format!(
                "{name} is a member already, with Raft ID {raft_id}; if it has an empty data directory, \
                 run `conclave cluster replace {raft_id}`"
            )));
        }
        self.joins.approve(name, is_standby, deadline);
        self.wait_for_join(name, None, deadline).await
    }

    async fn remove(&self, raft_id: RaftId, deadline: Instant) -> Result<RaftId, OperateError> {
        if self.raft.status().borrow().raft_id == Some(raft_id) {
            // A leader that removed itself would leave the cluster leaderless, so its successor removes it.
            self.raft.transfer_leadership(None, deadline).await?;
            return Err(OperateError::NoLeader);
        }
        self.raft
            .change_membership(MembershipChange::Remove { raft_id }, deadline)
            .await?;
        Ok(raft_id)
    }

    async fn replace(&self, predecessor: RaftId, deadline: Instant) -> Result<RaftId, OperateError> {
        let Some(Member { record, voter, .. }) = self.members().remove(&predecessor) else {
            return Err(MembershipError::UnknownMember(predecessor).into());
        };
        let name = &record.name;
        self.joins.approve(name, record.is_standby(), deadline);
        let successor = self.wait_for_join(name, Some(predecessor), deadline).await?;
        // A join removes the learners of the same name.
        if !voter {
            return Ok(successor);
        }
        let result = self
            .change_once_caught_up(
                MembershipChange::Replace {
                    predecessor,
                    successor,
                },
                deadline,
            )
            .await;
        match result {
            // The automatic replacement got there first.
            Err(OperateError::Refused(_)) if self.has_replaced(predecessor, successor) => Ok(successor),
            result => result.map(|()| successor),
        }
    }

    fn has_replaced(&self, predecessor: RaftId, successor: RaftId) -> bool {
        let members = self.members();
        !members.contains_key(&predecessor) && members.get(&successor).is_some_and(|member| member.voter)
    }

    /// Waits until a member with this name and an ID above `predecessor` has joined.
    async fn wait_for_join(
        &self,
        name: &str,
        predecessor: Option<RaftId>,
        deadline: Instant,
    ) -> Result<RaftId, OperateError> {
        let mut status = self.raft.status();
        let newcomer = |members: &BTreeMap<RaftId, Member>| {
            members
                .iter()
                .rfind(|&(&raft_id, member)| member.record.name == name && Some(raft_id) > predecessor)
                .map(|(&raft_id, _)| raft_id)
        };
        match timeout_at(
            deadline,
            status.wait_for(|status| newcomer(&status.members).is_some()),
        )
        .await
        {
            Ok(Ok(status)) => newcomer(&status.members).ok_or(OperateError::NoLeader),
            Ok(Err(_)) => Err(OperateError::NoLeader),
            Err(_) => Err(OperateError::Unfinished(format!(
                "{name} did not ask to join: is it running, with an empty data directory?"
            ))),
        }
    }

    async fn change_once_caught_up(
        &self,
        change: MembershipChange,
        deadline: Instant,
    ) -> Result<(), OperateError> {
        loop {
            match self.raft.change_membership(change.clone(), deadline).await {
                Ok(()) => return Ok(()),
                Err(MembershipError::NotCaughtUp { behind_entries })
                    if Instant::now() + RETRY_PAUSE >= deadline =>
                {
                    return Err(OperateError::Unfinished(format!(
                        "the learner is still {behind_entries} entries behind; retry once it has caught up"
                    )));
                }
                Err(MembershipError::NotCaughtUp { .. }) => tokio::time::sleep(RETRY_PAUSE).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Has every member rescan its state, and compares those that scanned at the same index.
    pub(super) async fn verify(self: &Arc<Self>, deadline: Instant) -> Result<Verification, OperateError> {
        // Include members that were just added.
        let status_deadline = deadline.min(Instant::now() + MEMBERSHIP_TIMEOUT);
        let members = self.raft_status_now(status_deadline).await.members;
        if members.is_empty() {
            return Err(OperateError::NoLeader);
        }
        let mut nodes = join_all(members.iter().map(|(&raft_id, member)| async move {
            let result = self.verify_member(raft_id, deadline).await;
            NodeVerification {
                raft_id,
                name: member.record.name.clone(),
                result,
            }
        }))
        .await;
        flag_minority(&mut nodes);
        Ok(Verification { nodes })
    }

    /// The Raft status after a read barrier, or the current one if the deadline passes.
    pub(super) async fn raft_status_now(&self, deadline: Instant) -> RaftStatus {
        let mut status = self.raft.status();
        if let Ok(fresh) = self.barriers.read(deadline).await {
            // The status is published shortly after the entry is applied.
            let publication = status.wait_for(|status| status.applied_index >= Some(fresh.index));
            let _ = timeout_at(deadline, publication).await.is_ok();
        }
        let current_status = status.borrow();
        current_status.clone()
    }

    /// Each member's replication status, fetched from the leader.
    pub(super) async fn member_status(&self, deadline: Instant) -> Result<Vec<MemberStatus>, OperateError> {
        let mut leadership = self.leadership.subscribe();
        loop {
            let current_leadership = leadership.borrow_and_update().clone();
            if let Some(statuses) = self.local_member_status() {
                return Ok(statuses);
            }
            if let Some(leader) = current_leadership.leader {
                let request = Bytes::from(codec::encode(&PeerRequest::Standing));
                let response = self.raft.call(leader, request, deadline).await;
                if let Some(Ok(PeerResponse::Standing(statuses))) =
                    response.ok().map(|response| codec::decode(&response))
                {
                    return Ok(statuses);
                }
            }
            if current_leadership.is_stopped || Instant::now() >= deadline {
                return Err(OperateError::NoLeader);
            }
            tokio::select! {
                biased;
                _ = leadership.changed() => leadership.mark_changed(),
                () = sleep_until(deadline.min(Instant::now() + RETRY_PAUSE)) => {}
            }
        }
    }

    /// Each member's replication status, or `None` if this node is not the leader.
    pub(super) fn local_member_status(&self) -> Option<Vec<MemberStatus>> {
        if !self.leadership.borrow().is_leader() {
            return None;
        }
        let disks = self.raft.disks();
        let member_status = |(raft_id, member): (RaftId, Member)| MemberStatus {
            raft_id,
            matched_index: member.matched_index,
            last_acknowledged_ms: member.last_acknowledged_ms,
            below_reserve: disks.get(&raft_id).and_then(|disk| disk.below_reserve),
        };
        Some(self.members().into_iter().map(member_status).collect())
    }

    async fn verify_member(&self, member: RaftId, deadline: Instant) -> Result<ScannedDigest, String> {
        if self.raft.status().borrow().raft_id == Some(member) {
            return match timeout_at(deadline, self.scrub.clone().verify()).await {
                Ok(result) => result,
                Err(_) => Err("the scan did not finish in time".into()),
            };
        }
        let timeout = deadline.saturating_duration_since(Instant::now());
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let request = Bytes::from(codec::encode(&PeerRequest::Verify { timeout_ms }));
        let response = self
            .raft
            .call(member, request, deadline)
            .await
            .map_err(|error| error.to_string())?;
        match codec::decode(&response) {
            Ok(PeerResponse::Verified(result)) => result,
            _ => Err("the node is not ready to verify its state; retry later".into()),
        }
    }

    fn members(&self) -> BTreeMap<RaftId, Member> {
        self.raft.status().borrow().members.clone()
    }
}

/// Among nodes that scanned at the same index, marks as failed those whose digest fewer than half share.
fn flag_minority(nodes: &mut [NodeVerification]) {
    let scans: Vec<ScannedDigest> = nodes.iter().filter_map(|node| node.result.clone().ok()).collect();
    for node in nodes {
        let Ok(node_scan) = node.result else { continue };
        let comparable_scans: Vec<_> = scans
            .iter()
            .filter(|scan| scan.index == node_scan.index)
            .collect();
        let alike = comparable_scans
            .iter()
            .filter(|scan| scan.running == node_scan.running)
            .count();
        if alike * 2 < comparable_scans.len() {
            node.result = Err(format!(
                "its state at index {} differs from that of most nodes",
                node_scan.index
            ));
        }
    }
}

impl From<MembershipError> for OperateError {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::NotLeader { .. } => Self::NoLeader,
            MembershipError::Unfinished(reason) => Self::Unfinished(reason),
            MembershipError::UnknownMember(_)
            | MembershipError::WouldLoseQuorum(_)
            | MembershipError::NoSpace
            | MembershipError::Standby(_)
            | MembershipError::NotCaughtUp { .. } => Self::Refused(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minority_at_the_same_index_is_flagged() {
        let node = |raft_id: u64, index, digest: u8| NodeVerification {
            raft_id: RaftId(raft_id),
            name: format!("n{raft_id}"),
            result: Ok(ScannedDigest {
                index,
                scanned: [digest; 32],
                running: [digest; 32],
            }),
        };
        let mut nodes = vec![node(1, 9, 1), node(2, 9, 1), node(3, 9, 2), node(4, 8, 7)];
        flag_minority(&mut nodes);
        let flags: Vec<bool> = nodes.iter().map(|node| node.result.is_err()).collect();
        assert_eq!(flags, [false, false, true, false]);
    }
}
