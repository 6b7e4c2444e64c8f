//! Audit entries for what a node does without a caller: unsealing, reloading its grants and, on the leader,
//! membership changes, which can happen automatically.
//!
//! Invariant: each membership change that the leader observed is logged once, as soon as the leader is
//! unsealed.

use conclave_api::AppState;
use conclave_raft::{
    identity::RaftId,
    node::{Member, Role},
};
use conclave_service::operations::Caller;
use std::{collections::BTreeMap, sync::Arc};
use tokio_util::sync::CancellationToken;

type Members = BTreeMap<RaftId, Member>;

/// The maximum number of membership changes that a sealed leader buffers.
const PENDING_CHANGES_MAX: usize = 64;

/// Audits an action of this node, with the digest of the grants in effect.
pub(super) fn record(app: &AppState, detail: &str) {
    let caller = Caller::node_itself(&app.cluster_name, &app.node_name);
    let detail = format!("{detail}, grants {}", app.grants.status().digest);
    app.operations.record_own(&caller, &detail);
}

/// Audits each unsealing, because from then on the node can decrypt everything.
pub(super) async fn record_unsealing(app: Arc<AppState>, stop: CancellationToken) {
    let (mut seal, mut was_sealed) = (app.sealer.status(), true);
    loop {
        let is_sealed = seal.borrow_and_update().sealed.is_some();
        if was_sealed && !is_sealed {
            // Include the Raft ID, because a node with a wiped disk returns as a different member.
            let member = app.cluster.raft_id();
            let member = member.map_or_else(String::new, |raft_id| format!(" as member {raft_id}"));
            record(&app, &format!("unsealed{member}"));
        }
        was_sealed = is_sealed;
        tokio::select! {
            () = stop.cancelled() => return,
            changed = seal.changed() => if changed.is_err() { return },
        }
    }
}

/// Audits membership changes while this node is the leader.
pub(super) async fn record_membership(app: Arc<AppState>) {
    let (mut topology, mut seal) = (app.cluster.topology(), app.sealer.status());
    let (mut known_members, mut pending) = (Members::new(), Vec::new());
    loop {
        {
            let raft = topology.borrow_and_update();
            let changes = changes(&known_members, &raft.members);
            if raft.members_committed && !changes.is_empty() {
                // The first membership that a node learns is not a change.
                if raft.role == Role::Leader && !known_members.is_empty() {
                    pending.extend(changes);
                    pending.truncate(PENDING_CHANGES_MAX);
                }
                known_members.clone_from(&raft.members);
            }
        }
        let has_keys = seal.borrow_and_update().sealed.is_none();
        if has_keys && !pending.is_empty() {
            record(&app, &pending.join(", "));
            pending.clear();
        }
        let change_result = tokio::select! {
            changed = topology.changed() => changed,
            changed = seal.changed() => changed,
        };
        if change_result.is_err() {
            return;
        }
    }
}

fn changes(before: &Members, after: &Members) -> Vec<String> {
    let mut changes = Vec::new();
    for (raft_id, member) in after {
        let old_member = before.get(raft_id);
        if old_member.is_none() {
            changes.push(format!("{} joined as member {raft_id}", member.record.name));
        }
        match (
            old_member.is_some_and(|old_member| old_member.voter),
            member.voter,
        ) {
            (false, true) => changes.push(format!("member {raft_id} votes")),
            (true, false) => changes.push(format!("member {raft_id} votes no more")),
            _ => {}
        }
    }
    let removed_ids = before.keys().filter(|raft_id| !after.contains_key(raft_id));
    changes.extend(removed_ids.map(|raft_id| format!("member {raft_id} is gone")));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::identity::NodeRecord;

    fn members(members: &[(u64, &str, bool)]) -> Members {
        let member = |&(raft_id, name, voter): &(u64, &str, bool)| {
            let record = NodeRecord {
                name: name.to_owned(),
                address: "127.0.0.1:1".to_owned(),
            };
            let member = Member {
                record,
                voter,
                matched_index: None,
                last_acknowledged_ms: None,
            };
            (RaftId(raft_id), member)
        };
        members.iter().map(member).collect()
    }

    #[test]
    fn each_step_of_a_rejoin_is_described() {
        let steps = [
            members(&[(1, "a", true), (2, "b", true)]),
            members(&[(1, "a", true), (2, "b", true), (3, "b", false)]),
            members(&[(1, "a", true), (3, "b", true)]),
        ];
        assert_eq!(changes(&steps[0], &steps[1]), ["b joined as member 3"]);
        assert_eq!(
            changes(&steps[1], &steps[2]),
            ["member 3 votes", "member 2 is gone"]
        );
        assert_eq!(changes(&steps[2], &steps[2]), Vec::<String>::new());
    }
}
