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
        messages::{FormationAnswer, FormationRequest, Standing},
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
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);
/// The pause between retries.
const PAUSE: Duration = Duration::from_millis(100);

/// Halts a node whose state was disproved. The work runs in its own task; the returned future only waits for
/// it.
pub(super) fn halt_for_good(
    core: &Arc<Core>,
    transport: &Arc<Transport>,
    reason: String,
    evidence: Evidence,
) -> impl Future<Output = ()> + Send + use<> {
    let halting = core.withdraw().then(|| {
        let (core, transport) = (Arc::clone(core), Arc::clone(transport));
        Runtime::spawn(async move {
            let missed = match evidence {
                Evidence::Majority => None,
                Evidence::OwnLook => missed(&core, &transport).await,
            };
            transport.cut();
            core.halt(match missed {
                None => {
                    mark(&core, reason.clone(), evidence).await;
                    reason
                }
                Some(missed) => format!("{reason}; {missed}"),
            });
        })
    });
    async move {
        if let Some(halting) = halting
            && halting.await.is_err()
        {
            tracing::error!("the task that halts the node for corrupt or diverged data failed");
        }
    }
}

async fn mark(core: &Core, reason: String, by: Evidence) {
    let _one_step_at_a_time = core.identity.forming.lock().await;
    if let Identity::Accepted(was) | Identity::Member(was) = core.identity.present() {
        let marked = Identity::Disproved { was, reason, by };
        if let Err(error) = core.identity.step(marked).await {
            tracing::error!(%error, "failed to mark the data as corrupt or diverged");
        }
    }
}

/// If the cluster cannot do without this node, returns the reason and advice for the operator.
async fn missed(core: &Arc<Core>, transport: &Arc<Transport>) -> Option<&'static str> {
    let status = core.status.borrow().clone();
    let own = status.raft_id?;
    let voters: BTreeSet<RaftId> = status.voter_sets.iter().flatten().copied().collect();
    if voters.iter().all(|voter| *voter == own) {
        return Some(
            "this is the only voter, so its directory is not marked: after a restart, the node serves \
             until it encounters the corruption again. Find the cause (memory, disk or a bug). `conclave \
             server --rescan` checks whether the data is intact; if it is not, replace the whole data \
             directory with a copy",
        );
    }
    let asked = voters.iter().filter(|voter| **voter != own);
    let answers = join_all(asked.map(|voter| takes_part(core, transport, &status, *voter))).await;
    let others: BTreeSet<RaftId> = answers.into_iter().flatten().collect();
    (!suffice(&status.voter_sets, &others)).then_some(
        "too few other voters respond to form a quorum without this one, so its directory is not marked: \
         after a restart, the node serves until it encounters the corruption again. Find the cause \
         (memory, disk or a bug), and bring the other voters back. `conclave server --rescan` checks \
         whether the data is intact; if it is not, empty this data directory once the other nodes have a \
         quorum",
    )
}

/// Whether `others` are a majority of each voter set.
fn suffice(voter_sets: &[BTreeSet<RaftId>], others: &BTreeSet<RaftId>) -> bool {
    let mut sets = voter_sets.iter();
    sets.all(|voters| voters.intersection(others).count() > voters.len() / 2)
}

/// Returns the voter if it responds as a participating member of this cluster.
async fn takes_part(
    core: &Core,
    transport: &Arc<Transport>,
    status: &RaftStatus,
    voter: RaftId,
) -> Option<RaftId> {
    let record = status.members.get(&voter)?.record.clone();
    let target = Target {
        name: record.name,
        address: record.address,
        raft_id: Some(voter),
    };
    let formed = Standing::Formed(core.identity.present().formation()?.cluster_id);
    let deadline = Instant::now() + ANSWER_DEADLINE;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        match formation::ask_node(transport, &target, FormationRequest::Inquire, left).await {
            Ok(FormationAnswer::Standing(standing)) => return (standing == formed).then_some(voter),
            Err(_) if Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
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
    fn others_suffice_only_as_a_majority_of_all_voters() {
        let three = [ids(&[1, 2, 3])];
        assert!(suffice(&three, &ids(&[2, 3])));
        assert!(!suffice(&three, &ids(&[2])), "the third is silent or marked");
        assert!(!suffice(&[ids(&[1, 2])], &ids(&[2])));
        let joint = [ids(&[1, 2, 3]), ids(&[1, 4])];
        assert!(!suffice(&joint, &ids(&[2, 3, 4])), "the new voters need it");
    }

    #[tokio::test]
    async fn the_only_voter_is_not_marked_for_locally_detected_corruption() {
        let node = LoneNode::start().await;
        leads(&node).await;
        let reason = "a row is not what was written".to_owned();
        halt_for_good(&node.core, &node.transport, reason, Evidence::OwnLook).await;
        let halted = node.core.status.borrow().halted.clone().expect("it halts");
        assert!(halted.contains("not what was written"), "{halted}");
        assert!(halted.contains("the only voter"), "{halted}");
        assert!(matches!(node.stored_identity(), Identity::Member(_)));
    }

    #[tokio::test]
    async fn corruption_found_by_apply_is_handled_like_any_other() {
        for (kind, told) in [(io::ErrorKind::InvalidData, true), (io::ErrorKind::Other, false)] {
            let node = LoneNode::start().await;
            leads(&node).await;
            *node.state.fails.lock().unwrap() = Some(kind);
            let raft = node.core.running().expect("it runs");
            let proposal = crate::types::Proposal("a".into());
            let proposed = raft.client_write(proposal).await;
            assert!(proposed.is_err(), "it is applied");
            let mut status = node.core.status.subscribe();
            let halted = status.wait_for(|status| status.halted.is_some()).await;
            let halted = halted.expect("it halts").halted.clone().unwrap_or_default();
            assert_eq!(halted.contains("the only voter"), told, "{halted}");
        }
    }

    async fn leads(node: &LoneNode) {
        let mut status = node.core.status.subscribe();
        let leads = status.wait_for(|status| status.role == Role::Leader);
        leads.await.expect("it leads");
    }
}
