//! Static bootstrap: the first configured node proposes a cluster, and initializes it when all others have
//! accepted.

use super::{
    ClusterConfig, OwnIdentity, RETRY_INTERVAL, STEP_TIMEOUT,
    messages::{FormationRequest, FormationResponse, Proposal},
    other_nodes, send_to_configured,
};
use crate::{
    collections::CollectMap,
    identity::{ClusterId, NodeRecord, RaftId},
    members::Peer,
    runtime::Runtime,
    storage::identity_store::{Formation, Identity},
    transport::{Transport, multiplexed::jittered},
};
use futures::future::join_all;
use std::{collections::BTreeMap, io, sync::Arc};

/// Creates the proposal for a new cluster and accepts it durably on this node. Only the first configured node
/// does so, and only after all others have reported that they are empty.
pub(super) async fn propose(identity: &OwnIdentity) -> io::Result<()> {
    let config = &identity.config;
    let members = (1..).map(RaftId).zip(&config.nodes);
    let proposal = Proposal {
        cluster_id: ClusterId(Runtime::random_16_bytes()),
        cluster_name: config.cluster_name.clone(),
        members: members
            .map(|(raft_id, (name, address))| {
                let record = NodeRecord {
                    name: name.clone(),
                    address: address.clone(),
                };
                (raft_id, record)
            })
            .collect_map(),
        dev: config.dev,
    };
    let formation = formation_of(config, &proposal, true)
        .ok_or_else(|| io::Error::other("this node is not among the configured nodes"))?;
    tracing::info!(cluster_id = %proposal.cluster_id, "proposing a new cluster");
    identity.advance(Identity::Accepted(formation)).await
}

/// Sends this node's proposal until every other node has accepted it.
pub(crate) async fn collect_acceptances(
    identity: &OwnIdentity,
    transport: &Arc<Transport>,
    formation: &Formation,
) {
    let proposal = Proposal {
        cluster_id: formation.cluster_id,
        cluster_name: formation.cluster_name.clone(),
        members: member_records(formation),
        dev: formation.dev,
    };
    let requests = other_nodes(&identity.config).map(|node| {
        let proposal = &proposal;
        async move {
            let mut last_reason = String::new();
            loop {
                let request = FormationRequest::Propose(proposal.clone());
                let reason = match send_to_configured(transport, node, request, STEP_TIMEOUT).await {
                    Ok(FormationResponse::Accepted) => return,
                    Ok(FormationResponse::Refused(reason)) | Err(reason) => reason,
                    Ok(_) => "unexpected response to a bootstrap proposal".into(),
                };
                if reason != last_reason {
                    tracing::warn!(node = %node.0, %reason, "a node has not accepted the cluster yet");
                    last_reason = reason;
                }
                tokio::time::sleep(jittered(RETRY_INTERVAL)).await;
            }
        }
    });
    join_all(requests).await;
}

/// Accepts or rejects another node's proposal. An acceptance is durable when this returns.
pub(crate) async fn handle_proposal(
    identity: &OwnIdentity,
    from: &Peer,
    proposal: Proposal,
) -> Result<(), String> {
    let config = &identity.config;
    let first = config.nodes.first().map(|(name, _)| name);
    if first != Some(&from.name) {
        return Err(format!(
            "node {:?} proposed a cluster, but only the first node in this node's `cluster.nodes` may do so",
            from.name
        ));
    }
    if proposal.cluster_name != config.cluster_name {
        return Err(format!(
            "this node is configured for cluster {:?}, not for {:?}",
            config.cluster_name, proposal.cluster_name
        ));
    }
    let proposed_names: Vec<&String> = proposal.members.values().map(|record| &record.name).collect();
    let configured_names: Vec<&String> = config.nodes.iter().map(|(name, _)| name).collect();
    if proposed_names != configured_names {
        return Err(format!(
            "the proposed members are {proposed_names:?}, and the configured nodes here are \
             {configured_names:?}"
        ));
    }
    let formation = formation_of(config, &proposal, false)
        .ok_or_else(|| "this node is not among the proposed members".to_owned())?;
    let _one_step_at_a_time = identity.change_lock.lock().await;
    match identity.current() {
        Identity::Empty => {
            if let Some(cluster_id) = identity.set_aside_from {
                return Err(format!(
                    "this node's data was set aside; it can only rejoin cluster {cluster_id}"
                ));
            }
            tracing::info!(cluster_id = %proposal.cluster_id, raft_id = %formation.raft_id, "accepting a new cluster");
            identity
                .advance(Identity::Accepted(formation))
                .await
                .map_err(|error| error.to_string())
        }
        Identity::Accepted(stored_formation) | Identity::Member(stored_formation)
            if stored_formation.cluster_id == proposal.cluster_id
                && stored_formation.raft_id == formation.raft_id =>
        {
            Ok(())
        }
        Identity::Accepted(stored_formation) | Identity::Member(stored_formation) => Err(format!(
            "this node's disk already belongs to cluster {}",
            stored_formation.cluster_id
        )),
        Identity::Reverted { .. } => Err("this node's disk was reverted to an older copy".into()),
        Identity::Disproved { .. } => Err("this node's data is marked as corrupt or diverged".into()),
    }
}

/// A formation's members, by Raft id.
pub(crate) fn member_records(formation: &Formation) -> BTreeMap<RaftId, NodeRecord> {
    formation
        .members
        .iter()
        .map(|(name, (raft_id, address))| {
            let record = NodeRecord {
                name: name.clone(),
                address: address.clone(),
            };
            (*raft_id, record)
        })
        .collect_map()
}

fn formation_of(config: &ClusterConfig, proposal: &Proposal, proposer: bool) -> Option<Formation> {
    let node_name = &config.node_name;
    let (raft_id, _) = proposal
        .members
        .iter()
        .find(|(_, record)| &record.name == node_name)?;
    Some(Formation {
        cluster_id: proposal.cluster_id,
        cluster_name: proposal.cluster_name.clone(),
        node_name: node_name.clone(),
        raft_id: *raft_id,
        members: proposal
            .members
            .iter()
            .map(|(raft_id, record)| (record.name.clone(), (*raft_id, record.address.clone())))
            .collect_map(),
        dev: proposal.dev,
        proposer,
        initialised: false,
    })
}
