//! The health check for load balancers. It also accepts OPTIONS, which HAProxy uses.

use axum::extract::State;
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::node::ClusterStatus;
use conclave_proto::{
    messages::{Health, HealthState},
    session::NodeDescription,
};
use conclave_raft::node::Role;
use conclave_seal::SealedReason;
use hyper::{Method, StatusCode, Uri};
use std::sync::Arc;

/// The HTTP methods of a health check.
const METHODS: [Method; 3] = [Method::GET, Method::HEAD, Method::OPTIONS];

/// Reports the node's state, each with its own HTTP status. With `voter=true` a learner is unhealthy, so that
/// a rolling restart waits until the node votes.
pub(super) async fn show(State(app): State<Arc<AppState>>, uri: Uri) -> ApiResponse {
    let state = state(&app);
    let is_learner = app.cluster.status().borrow().raft.role == Role::Learner;
    if is_learner && status_of(state).is_success() && wants_voter(&uri) {
        let state = HealthState::Learner;
        return ApiResponse::json(StatusCode::TOO_EARLY, &Health { state });
    }
    ApiResponse::json(status_of(state), &Health { state })
}

/// Names the node, so that a user can see where unseal keys go. It needs no credential, and always returns 200.
pub(super) async fn describe_node(State(app): State<Arc<AppState>>) -> ApiResponse {
    let is_dev = app.identifier.is_for_development();
    let node = NodeDescription::new(
        app.node_name.clone(),
        app.cluster_name.clone(),
        state(&app),
        is_dev,
    );
    ApiResponse::json(StatusCode::OK, &node)
}

fn wants_voter(uri: &Uri) -> bool {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    pairs.any(|pair| pair == "voter=true")
}

/// The health check at `/`, which load balancers probe by default. Many accept only 200, so every healthy
/// node returns that. `None` if the method is not one of a health check.
pub fn root_health_response(app: &AppState, method: &Method) -> Option<ApiResponse> {
    let state = state(app);
    let response = || ApiResponse::json(normalize_success_status(status_of(state)), &Health { state });
    METHODS.contains(method).then(response)
}

fn status_of(state: HealthState) -> StatusCode {
    StatusCode::from_u16(state.http_status()).expect("every health state has a valid HTTP status")
}

fn normalize_success_status(status: StatusCode) -> StatusCode {
    if status.is_success() {
        StatusCode::OK
    } else {
        status
    }
}

pub(super) fn state(app: &AppState) -> HealthState {
    let without_keys = app.sealer.status().borrow().sealed.clone();
    state_of(&app.cluster.status().borrow(), without_keys.as_ref())
}

/// `without_keys` is the reason why the node is sealed, if it is.
fn state_of(status: &ClusterStatus, without_keys: Option<&SealedReason>) -> HealthState {
    let raft = &status.raft;
    if raft.halted.is_some() {
        return HealthState::Halted;
    }
    if status.removed {
        return HealthState::Removed;
    }
    let is_awaited = match without_keys {
        Some(reason) if !reason.is_awaited() => return HealthState::Sealed,
        reason => reason.is_some(),
    };
    if is_awaited || raft.leader.is_none() || status.quorum_lost {
        return HealthState::NoQuorum;
    }
    if raft.out_of_space {
        return HealthState::NoSpace;
    }
    if status.clock_refuses_lead {
        return HealthState::Clock;
    }
    match raft.role {
        Role::Leader => HealthState::Leader,
        Role::Follower => HealthState::Follower,
        Role::Learner => HealthState::Learner,
        Role::Unformed | Role::Candidate => HealthState::NoQuorum,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::{identity::RaftId, node::RaftStatus};

    fn status(role: Role, leader: Option<u64>) -> ClusterStatus {
        let raft = RaftStatus {
            role,
            leader: leader.map(RaftId),
            ..RaftStatus::default()
        };
        ClusterStatus {
            raft,
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn load_balancer_states_have_distinct_statuses() {
        let no_key = SealedReason::NoKeyConfigured;
        let state = |status: ClusterStatus, is_sealed: bool| {
            state_of(&status, is_sealed.then_some(&no_key)).http_status()
        };
        let mut halted = status(Role::Leader, Some(1));
        halted.raft.halted = Some("damage".into());
        let mut full = status(Role::Follower, Some(1));
        full.raft.out_of_space = true;
        let removed = ClusterStatus {
            removed: true,
            quorum_lost: true,
            ..status(Role::Learner, None)
        };
        let statuses = [
            state(status(Role::Leader, Some(1)), false),
            state(status(Role::Follower, Some(1)), false),
            state(status(Role::Follower, Some(1)), true),
            state(status(Role::Candidate, None), false),
            state(full, false),
            state(halted, false),
            state(removed, true),
        ];
        assert_eq!(statuses, [200, 202, 503, 504, 507, 500, 410]);
        let mut sorted = statuses.to_vec();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(sorted.len(), statuses.len());
    }

    #[test]
    fn only_ready_nodes_return_200_at_the_root() {
        for (state, status) in [
            (HealthState::Leader, 200),
            (HealthState::Follower, 200),
            (HealthState::Learner, 200),
            (HealthState::Sealed, 503),
            (HealthState::Removed, 410),
        ] {
            assert_eq!(normalize_success_status(status_of(state)), status);
        }
    }

    #[test]
    fn every_state_is_documented() {
        let document = include_str!("../../../../docs/api/conclave.md");
        for state in [
            HealthState::Leader,
            HealthState::Follower,
            HealthState::Learner,
            HealthState::Clock,
            HealthState::Removed,
            HealthState::Halted,
            HealthState::Sealed,
            HealthState::NoQuorum,
            HealthState::NoSpace,
        ] {
            let word = serde_json::to_value(state).unwrap();
            let row = format!("| {} | `{}` | ", state.http_status(), word.as_str().unwrap());
            assert!(document.contains(&row), "{row}");
        }
    }

    #[test]
    fn a_leader_without_a_quorum_is_unhealthy() {
        let status = ClusterStatus {
            quorum_lost: true,
            ..status(Role::Follower, Some(1))
        };
        assert_eq!(state_of(&status, None), HealthState::NoQuorum);
    }

    #[test]
    fn a_node_that_waits_for_its_peers_is_not_reported_as_sealed() {
        let peers_missing = SealedReason::NoKeyring("no leader was found".into());
        for (reason, expected) in [
            (SealedReason::Starting, HealthState::NoQuorum),
            (peers_missing, HealthState::NoQuorum),
            (SealedReason::SealKey("no such file".into()), HealthState::Sealed),
            (SealedReason::KeyringGone, HealthState::Sealed),
        ] {
            // Also if a leader is known: a learner cannot serve while it receives a large snapshot.
            for status in [status(Role::Unformed, None), status(Role::Learner, Some(1))] {
                assert_eq!(state_of(&status, Some(&reason)), expected, "{reason}");
            }
        }
    }

    #[test]
    fn a_wrong_clock_is_reported() {
        let status = ClusterStatus {
            clock_refuses_lead: true,
            ..status(Role::Follower, Some(1))
        };
        assert_eq!(state_of(&status, None), HealthState::Clock);
    }
}
