//! `sys/storage/raft/autopilot`: the health of the members. Every node gets it from the leader.

use super::members::name;
use conclave_api::ApiResponse;
use conclave_cluster::node::MemberStatus;
use conclave_raft::{identity::RaftId, node::Member};
use conclave_service::operator::MemberHealth;
use conclave_vault::{
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    times,
    version::VERSION,
};
use serde_json::{Map, Value, json};
use std::{collections::BTreeSet, time::Duration};

/// A member is unhealthy if the leader has not heard from it for longer than this.
const LAST_CONTACT_THRESHOLD: Duration = Duration::from_secs(10);
/// A member is unhealthy if it is more entries behind than this.
const TRAILING_ENTRIES_MAX: u64 = 1_000;

pub(super) async fn state(call: Call) -> Result<ApiResponse, VaultError> {
    let members = call.app.operator.member_health(&call.caller).await?;
    Ok(envelope::ok(&call.caller, &render_state(&members)))
}

pub(super) async fn configuration(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("by what members are told to be healthy")
        .await?;
    let never = times::format_duration(Duration::ZERO);
    let shown = json!({
        "cleanup_dead_servers": false,
        "last_contact_threshold": times::format_duration(LAST_CONTACT_THRESHOLD),
        "dead_server_last_contact_threshold": never,
        "max_trailing_logs": TRAILING_ENTRIES_MAX,
        "min_quorum": 0,
        "server_stabilization_time": never,
    });
    Ok(envelope::ok(&call.caller, &shown))
}

pub async fn reject_configuration_write() -> VaultError {
    invalid(
        "the autopilot configuration cannot be changed: its health thresholds are fixed, and members \
         are never removed automatically",
    )
}

fn render_state(MemberHealth { raft, standing }: &MemberHealth) -> Value {
    let furthest = standing.values().filter_map(|one| one.matched_index).max();
    let furthest = furthest.unwrap_or(0);
    let health = |id: &RaftId| Health::evaluate(standing.get(id), furthest);
    let healthy = |id: &&RaftId| health(id).is_healthy();
    // During a membership change, both voter sets need a quorum.
    let tolerated = raft.voter_sets.iter().map(|voters: &BTreeSet<RaftId>| {
        let needed = voters.len() / 2 + 1;
        voters.iter().filter(healthy).count().saturating_sub(needed)
    });
    let names = |votes: bool| -> Vec<String> {
        let members = raft.members.iter().filter(|(_, member)| member.voter == votes);
        members.map(|(id, _)| name(&raft.members, *id)).collect()
    };
    let server = |(id, member): (&RaftId, &Member)| {
        let (health, called) = (health(id), name(&raft.members, *id));
        let part = if member.voter { "voter" } else { "non-voter" };
        let leads = raft.leader == Some(*id);
        let about = json!({
            "id": called,
            "name": member.record.name,
            "address": member.record.host_and_port(),
            "node_status": if health.is_heard { "alive" } else { "failed" },
            "last_contact": health.last_contact.map(times::format_duration),
            "last_term": if health.is_heard { raft.term } else { 0 },
            "last_index": health.last_index,
            "healthy": health.is_healthy(),
            "status": if leads { "leader" } else { part },
            "version": VERSION,
            "node_type": part,
        });
        (called, about)
    };
    let servers: Map<String, Value> = raft.members.iter().map(server).collect();
    json!({
        "healthy": raft.members.keys().all(|id| healthy(&id)),
        "failure_tolerance": tolerated.min().unwrap_or(0),
        "leader": raft.leader.map(|leader| name(&raft.members, leader)),
        "voters": names(true),
        "non_voters": names(false),
        "servers": servers,
    })
}

/// The health of one member.
struct Health {
    last_contact: Option<Duration>,
    last_index: u64,
    is_heard: bool,
    keeps_up: bool,
    has_space: bool,
}

impl Health {
    /// Evaluates the leader's view of a member. `furthest` is the leader's last log index.
    fn evaluate(standing: Option<&MemberStatus>, furthest: u64) -> Self {
        let last_contact = standing.and_then(|one| one.last_acknowledged_ms);
        let last_contact = last_contact.map(Duration::from_millis);
        let last_index = standing.and_then(|one| one.matched_index).unwrap_or(0);
        Self {
            last_contact,
            last_index,
            is_heard: last_contact.is_some_and(|ago| ago <= LAST_CONTACT_THRESHOLD),
            keeps_up: furthest.saturating_sub(last_index) <= TRAILING_ENTRIES_MAX,
            has_space: standing.and_then(|one| one.below_reserve) != Some(true),
        }
    }

    fn is_healthy(&self) -> bool {
        self.is_heard && self.keeps_up && self.has_space
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::{identity::NodeRecord, node::RaftStatus};

    #[test]
    fn failure_tolerance_counts_healthy_voters() {
        let member = |id: u64| {
            let name = format!("n{id}");
            let record = NodeRecord {
                name,
                ..NodeRecord::default()
            };
            let member = Member {
                record,
                voter: id < 4,
                matched_index: None,
                last_acknowledged_ms: None,
            };
            (RaftId(id), member)
        };
        let standing = |id: u64, matched: u64, heard_ms: u64| {
            let standing = MemberStatus {
                raft_id: RaftId(id),
                matched_index: Some(matched),
                last_acknowledged_ms: Some(heard_ms),
                below_reserve: None,
            };
            (RaftId(id), standing)
        };
        let raft = RaftStatus {
            leader: Some(RaftId(1)),
            term: 3,
            members: (1..=4).map(member).collect(),
            voter_sets: vec![(1..=3).map(RaftId).collect()],
            ..RaftStatus::default()
        };
        for (third, fourth, healthy, tolerance) in [
            ((5_000, 20), (5_000, 20), true, 1),
            // Lagging, unreachable, or a learner.
            ((3_999, 20), (5_000, 20), false, 0),
            ((5_000, 10_001), (5_000, 20), false, 0),
            ((5_000, 20), (0, 20), false, 1),
        ] {
            let known = [(5_000, 0), (4_000, 1_500), third, fourth];
            let known = (1..)
                .zip(known)
                .map(|(id, (index, heard_ms))| standing(id, index, heard_ms));
            let shown = render_state(&MemberHealth {
                raft: raft.clone(),
                standing: known.collect(),
            });
            assert_eq!(
                (&shown["healthy"], &shown["failure_tolerance"]),
                (&json!(healthy), &json!(tolerance)),
                "{shown}"
            );
            assert_eq!(shown["voters"], json!(["n1", "n2", "n3"]));
            assert_eq!(shown["servers"]["n1"]["status"], "leader");
            assert_eq!(shown["servers"]["n2"]["last_contact"], "1.5s");
            assert_eq!(shown["servers"]["n4"]["status"], "non-voter");
        }
    }
}
