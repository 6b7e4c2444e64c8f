//! Halts a node whose state is corrupt or has diverged ("disproved"). The node withdraws from Raft
//! immediately, and its directory is marked so that it cannot serve or vote after a restart.
//!
//! Invariant: markers alone never cost the cluster its quorum. If a majority has a different state, that
//! majority exists without this node. If only this node saw the problem, it sets the marker only if the other
//! participating voters are a quorum. Nodes that check concurrently have each withdrawn first, so they do not
//! count each other.

use super::{RaftStatus, core::Core};
use crate::{
    formation::{
        self,
        messages::{FormationRequest, FormationResponse, FormationState},
    },
    identity::RaftId,
    runtime::Runtime,
    storage::identity_store::{Evidence, Identity},
    transport::{Target, Transport},
};
use futures::future::join_all;
use openraft::AsyncRuntime;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// How long to wait for another voter's response, including retries of the connection.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between retries.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Halts a node whose state was disproved. The work runs in its own task; the returned future only waits for
/// it.
pub(super) fn halt_and_mark(
    core: &Arc<Core>,
    transport: &Arc<Transport>,
    reason: String,
    evidence: Evidence,
) -> impl Future<Output = ()> + Send + use<> {
    let halt_task = core.withdraw().then(|| {
        let (core, transport) = (Arc::clone(core), Arc::clone(transport));
        Runtime::spawn(async move {
            let exemption = match evidence {
                Evidence::Majority => None,
                Evidence::OwnLook => indispensable_reason(&core, &transport).await,
            };
            transport.close_connections();
            core.halt(match exemption {
                None => {
                    mark_directory(&core, reason.clone(), evidence).await;
                    reason
                }
                Some(exemption) => format!("{reason}; {exemption}"),
            });
        })
    });
    async move {
        if let Some(halt_task) = halt_task
            && halt_task.await.is_err()
        {
            tracing::error!("the task that halts the node for corrupt or diverged data failed");
        }
    }
}

async fn mark_directory(core: &Core, reason: String, evidence: Evidence) {
    let _one_step_at_a_time = core.identity.change_lock.lock().await;
    if let Identity::Accepted(formation) | Identity::Member(formation) = core.identity.current() {
        let new_identity = Identity::Disproved {
            was: formation,
            reason,
            by: evidence,
        };
        if let Err(error) = core.identity.advance(new_identity).await {
            tracing::error!(%error, "failed to mark the data as corrupt or diverged");
        }
    }
}

/// If the cluster cannot do without this node, returns the reason and advice for the operator.
async fn indispensable_reason(core: &Arc<Core>, transport: &Arc<Transport>) -> Option<&'static str> {
    let status = core.status.borrow().clone();
    let local_id = status.raft_id?;
    let voters: BTreeSet<RaftId> = status.voter_sets.iter().flatten().copied().collect();
    if voters.iter().all(|voter| *voter == local_id) {
        return Some(
            "this is the only voter, so its directory is not marked: after a restart, the node serves \
             until it encounters the corruption again. Find the cause (memory, disk or a bug). `conclave \
             server --rescan` checks whether the data is intact; if it is not, replace the whole data \
             directory with a copy",
        );
    }
    let other_voters = voters.iter().filter(|voter| **voter != local_id);
    let responses = join_all(other_voters.map(|voter| probe_voter(core, transport, &status, *voter))).await;
    let others: BTreeSet<RaftId> = responses.into_iter().flatten().collect();
    (!form_quorum(&status.voter_sets, &others)).then_some(
        "too few other voters respond to form a quorum without this one, so its directory is not marked: \
         after a restart, the node serves until it encounters the corruption again. Find the cause \
         (memory, disk or a bug), and bring the other voters back. `conclave server --rescan` checks \
         whether the data is intact; if it is not, empty this data directory once the other nodes have a \
         quorum",
    )
}

/// Whether `others` are a majority of each voter set.
fn form_quorum(voter_sets: &[BTreeSet<RaftId>], others: &BTreeSet<RaftId>) -> bool {
    let mut sets = voter_sets.iter();
    sets.all(|voters| voters.intersection(others).count() > voters.len() / 2)
}

/// Returns the voter if it responds as a participating member of this cluster.
async fn probe_voter(
    core: &Core,
    transport: &Arc<Transport>,
    status: &RaftStatus,
    voter: RaftId,
) -> Option<RaftId> {
    let record = status.members.get(&voter)?.record.clone();
    let target = Target {
        address: record.host_and_port().to_owned(),
        name: record.name,
        raft_id: Some(voter),
    };
    let expected_state = FormationState::Formed(core.identity.current().formation()?.cluster_id);
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    loop {
        let time_left = deadline.saturating_duration_since(Instant::now());
        match formation::send_to_target(transport, &target, FormationRequest::Inquire, time_left).await {
            Ok(FormationResponse::Standing(state)) => return (state == expected_state).then_some(voter),
            Err(_) if Instant::now() + RETRY_INTERVAL < deadline => sleep(RETRY_INTERVAL).await,
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{Role, lone::LoneNode};
    use std::io;

    fn ids(ids: &[u64]) -> BTreeSet<RaftId> {
        ids.iter().copied().map(RaftId).collect()
    }

    #[test]
    fn the_others_must_be_a_quorum_of_every_voter_set() {
        let three = [ids(&[1, 2, 3])];
        assert!(form_quorum(&three, &ids(&[2, 3])));
        assert!(!form_quorum(&three, &ids(&[2])), "the third is silent or marked");
        assert!(!form_quorum(&[ids(&[1, 2])], &ids(&[2])));
        let joint = [ids(&[1, 2, 3]), ids(&[1, 4])];
        assert!(!form_quorum(&joint, &ids(&[2, 3, 4])), "the new voters need it");
    }

    #[tokio::test]
    async fn the_only_voter_is_not_marked_for_locally_detected_corruption() {
        let node = LoneNode::start().await;
        wait_until_leader(&node).await;
        let reason = "a row is not what was written".to_owned();
        halt_and_mark(&node.core, &node.transport, reason, Evidence::OwnLook).await;
        let halted = node.core.status.borrow().halted.clone().expect("it halts");
        assert!(halted.contains("not what was written"), "{halted}");
        assert!(halted.contains("the only voter"), "{halted}");
        assert!(matches!(node.stored_identity(), Identity::Member(_)));
    }

    #[tokio::test]
    async fn corruption_found_by_apply_is_handled_like_any_other() {
        for (kind, mentions_only_voter) in [(io::ErrorKind::InvalidData, true), (io::ErrorKind::Other, false)]
        {
            let node = LoneNode::start().await;
            wait_until_leader(&node).await;
            *node.state.apply_error.lock().unwrap() = Some(kind);
            let raft = node.core.running().expect("it runs");
            let proposal = crate::types::Proposal("a".into());
            let proposed = raft.client_write(proposal).await;
            assert!(proposed.is_err(), "it is applied");
            let mut status = node.core.status.subscribe();
            let halted = status.wait_for(|status| status.halted.is_some()).await;
            let halted = halted.expect("it halts").halted.clone().unwrap_or_default();
            assert_eq!(halted.contains("the only voter"), mentions_only_voter, "{halted}");
        }
    }

    async fn wait_until_leader(node: &LoneNode) {
        let mut status = node.core.status.subscribe();
        let leads = status.wait_for(|status| status.role == Role::Leader);
        leads.await.expect("it leads");
    }
}
