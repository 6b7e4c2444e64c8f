//! Collects the state of all members: each one's own report, and its lag as the leader sees it.

use super::PublishedReport;
use conclave_api::AppState;
use conclave_monitor::cluster_problems;
use conclave_proto::monitor::{NodeState, Problem};
use futures::future::{join_all, join3};
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for other nodes. It is short, because their state is needed most when they are down.
const TIMEOUT: Duration = Duration::from_secs(1);

/// All members by name, and the active problems.
pub(super) async fn collect(app: &AppState) -> (Vec<NodeState>, Vec<Problem>) {
    let (cluster, deadline) = (&app.cluster, Instant::now() + TIMEOUT);
    let members = cluster.current_status().raft.members;
    let reports: Vec<_> = members
        .keys()
        .map(|id| cluster.report_of(*id, deadline))
        .collect();
    let (reports, replication, standby_lags_ms) = join3(
        join_all(reports),
        cluster.member_status(deadline),
        cluster.standby_lags(deadline),
    )
    .await;
    let replication = replication.unwrap_or_default();
    let newest_index = replication.iter().filter_map(|member| member.matched_index).max();
    let status = cluster.current_status();
    let leader = status.raft.leader.filter(|_| !status.quorum_lost);
    let (mut nodes, mut problems) = (Vec::new(), Vec::new());
    for ((id, member), report) in members.iter().zip(reports) {
        let record = &member.record;
        let mut node = NodeState::default();
        (node.id, node.name) = (id.0, record.name.clone());
        node.address = cluster
            .configured_address(&record.name)
            .unwrap_or(record.host_and_port())
            .to_owned();
        let role = if Some(*id) == leader {
            "leader"
        } else if member.voter {
            "follower"
        } else if record.is_standby() {
            "standby"
        } else {
            "learner"
        };
        (node.role, node.is_reachable) = (role.to_owned(), report.is_some());
        node.lag_ms = standby_lags_ms.get(id).copied();
        if let Some(progress) = replication.iter().find(|progress| progress.raft_id == *id) {
            node.lag_entries = newest_index
                .zip(progress.matched_index)
                .map(|(newest, member_index)| newest - member_index);
            node.last_acknowledged_ms = progress.last_acknowledged_ms;
        }
        if let Some(report) = report.and_then(|json| serde_json::from_slice::<PublishedReport>(&json).ok()) {
            node.report = Some(report.node);
            problems.extend(report.problems);
        }
        nodes.push(node);
    }
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let problems = cluster_problems(&nodes, leader.is_some(), problems);
    (nodes, problems)
}
