//! Tracks the current leader. It is derived from the Raft status and published only when it changes, so that
//! waiting proposals do not wake on every applied entry.

use conclave_raft::{
    identity::RaftId,
    node::{RaftStatus, Role},
};
use tokio::sync::watch;

/// The current leader, as far as this node knows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Leadership {
    /// The current Raft term.
    pub(crate) term: u64,
    /// The leader in that term.
    pub(crate) leader: Option<RaftId>,
    /// Whether this node is the leader.
    is_leader: bool,
    /// The node is stopping or has halted, and starts no new work.
    pub(crate) is_stopped: bool,
}

impl Leadership {
    /// Whether this node is the leader and not stopping.
    pub(crate) fn is_leader(&self) -> bool {
        self.is_leader && !self.is_stopped
    }
}

/// Publishes leadership changes until the node stops. Once set, `is_stopped` stays set.
pub(super) async fn publish_changes(
    mut status: watch::Receiver<RaftStatus>,
    leadership: watch::Sender<Leadership>,
) {
    loop {
        let now = {
            let status = status.borrow_and_update();
            let is_leader = status.role == Role::Leader;
            Leadership {
                term: status.term,
                leader: if is_leader {
                    status.raft_id
                } else {
                    status.leader.filter(|&leader| Some(leader) != status.raft_id)
                },
                is_leader,
                is_stopped: status.halted.is_some(),
            }
        };
        leadership.send_if_modified(|before| {
            let now = Leadership {
                is_stopped: now.is_stopped || before.is_stopped,
                ..now
            };
            let has_changed = *before != now;
            *before = now;
            has_changed
        });
        if status.changed().await.is_err() {
            return leadership.send_modify(|last| last.is_stopped = true);
        }
    }
}
