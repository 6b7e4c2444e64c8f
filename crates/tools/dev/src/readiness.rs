//! Waits until a cluster is ready: every node is unsealed and reports the same cluster and leader.

use super::{DevError, Layout};
use conclave_client::{Client, Settings};
use conclave_proto::messages::HealthState;
use futures::stream::{FuturesUnordered, StreamExt};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// The identity of a cluster that is ready.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Readiness {
    pub cluster_id: String,
    /// Each node's Raft ID, in the layout's order.
    pub node_ids: Vec<u64>,
    pub leader_id: u64,
}

/// Waits until all nodes are ready.
///
/// # Errors
/// They are not ready within `time`. The message gives each node's reason.
pub async fn wait_until_ready(layout: &Layout, time: Duration) -> Result<Readiness, DevError> {
    let client = client(layout)?;
    let deadline = Instant::now() + time;
    loop {
        let is_late = Instant::now() >= deadline;
        // Check health first. A status request is audited, and an entry that a node cannot write yet would
        // delay its shutdown.
        if is_late || all_are_healthy(&client, layout).await {
            match check_readiness(&client, layout).await {
                Ok(readiness) => return Ok(readiness),
                Err(reason) if is_late => {
                    return Err(DevError(format!(
                        "the cluster is not ready after {} s: {reason}",
                        time.as_secs()
                    )));
                }
                Err(_) => {}
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The leader's position in the layout, if a node promptly reports that it is the leader.
pub async fn find_leader(layout: &Layout) -> Option<usize> {
    let client = client(layout).ok()?.with_timeout(FIND_TIMEOUT);
    let requests = (0..layout.nodes().len()).map(|position| {
        let node = client.at(position);
        async move { (position, node.health().await) }
    });
    let mut responses: FuturesUnordered<_> = requests.collect();
    while let Some((position, response)) = responses.next().await {
        if response.is_ok_and(|health| health.state == HealthState::Leader) {
            return Some(position);
        }
    }
    None
}

pub(super) fn client(layout: &Layout) -> Result<Client, DevError> {
    Client::new(&settings(layout)).map_err(|error| DevError(error.to_string()))
}

pub(super) fn settings(layout: &Layout) -> Settings {
    Settings {
        addresses: layout.nodes().iter().map(super::NodeLayout::api).collect(),
        authority: layout.ca_certificate(),
        identity: Some(layout.client()),
        timeout: STATUS_TIMEOUT,
    }
}

const FIND_TIMEOUT: Duration = Duration::from_millis(300);
const STATUS_TIMEOUT: Duration = Duration::from_millis(1_000);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether every node responds, is unsealed and has a quorum.
async fn all_are_healthy(client: &Client, layout: &Layout) -> bool {
    let requests =
        (0..layout.nodes().len()).map(|position| async move { client.at(position).health().await });
    let responses = futures::future::join_all(requests).await;
    responses.into_iter().all(|response| {
        response.is_ok_and(|health| !matches!(health.state, HealthState::Sealed | HealthState::NoQuorum))
    })
}

async fn check_readiness(client: &Client, layout: &Layout) -> Result<Readiness, String> {
    let responses = futures::future::join_all(
        (0..layout.nodes().len()).map(|position| async move { client.at(position).status().await }),
    )
    .await;
    let mut clusters = BTreeSet::new();
    let mut leaders = BTreeSet::new();
    let mut node_ids = Vec::new();
    let mut problems = Vec::new();
    for (node, response) in layout.nodes().iter().zip(responses) {
        match response {
            Err(error) => problems.push(format!("{}: {error}", node.name)),
            Ok(status) => match (status.cluster_id, status.node_id, status.leader_id) {
                _ if status.sealed || status.waits_for.is_some() => {
                    let problem = match status.sealed_reason {
                        Some(reason) => format!("sealed: {reason}"),
                        None => status.waits_for.unwrap_or_default(),
                    };
                    problems.push(format!("{}: {problem}", node.name));
                }
                (Some(cluster), Some(id), Some(leader)) => {
                    clusters.insert(cluster);
                    leaders.insert(leader);
                    node_ids.push(id);
                }
                _ => problems.push(format!(
                    "{}: has not joined a cluster with a leader yet",
                    node.name
                )),
            },
        }
    }
    if !problems.is_empty() {
        return Err(problems.join("; "));
    }
    if clusters.len() != 1 || leaders.len() != 1 {
        return Err("the nodes do not agree on cluster and leader yet".to_owned());
    }
    let (cluster_id, leader_id) = (clusters.pop_first(), leaders.pop_first());
    Ok(Readiness {
        cluster_id: cluster_id.expect("there is exactly one"),
        node_ids,
        leader_id: leader_id.expect("there is exactly one"),
    })
}
