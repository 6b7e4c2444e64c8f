//! Cluster formation: how a data directory gets its cluster and Raft ID, exactly once.
//!
//! A directory is an incarnation: it durably gets one Raft ID and never another. openraft starts only after
//! that. There are three ways:
//!
//! - `bootstrap`: if every configured node is empty, the first one proposes a cluster. Each node syncs its
//!   acceptance, and the proposer initializes Raft only when all have accepted.
//! - `joining`: otherwise the node asks to join, gets an ID through the log, and starts as a learner.
//! - `staged_cluster`: an operator creates a single-node cluster from an existing state.
//!
//! Every step can be repeated after a crash. The proposal stays the same as long as the proposer's disk
//! lasts, and a proposer that lost its disk cannot propose again while another node remembers the first
//! proposal.

mod bootstrap;
pub(crate) mod directory;
mod joining;
pub mod messages;
mod own_identity;
mod staged_cluster;

pub(crate) use bootstrap::{collect_acceptances, handle_proposal, member_records};
pub(crate) use directory::corrupt_directory_error;
pub use directory::{clear_corruption_marker, set_aside_if_reverted};
pub(crate) use joining::find_cluster;
pub(crate) use own_identity::{ClusterConfig, OwnIdentity};
pub use staged_cluster::{RestoredCluster, StagedCluster, finish_staged_cluster};

use crate::transport::{
    Target, Transport,
    greeting::Lane,
    messages::{RequestMessage, ResponseMessage},
};
use bytes::Bytes;
use messages::{FormationRequest, FormationResponse};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// The timeout of a request that the other node answers from its own disk.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between attempts while there is nothing to do.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Sends a request to a configured node, whatever its current incarnation is.
async fn send_to_configured(
    transport: &Arc<Transport>,
    (name, address): &(String, String),
    request: FormationRequest,
    deadline: Duration,
) -> Result<FormationResponse, String> {
    let target = Target {
        name: name.clone(),
        address: address.clone(),
        raft_id: None,
    };
    send_to_target(transport, &target, request, deadline).await
}

/// Sends a formation request to one node.
pub(crate) async fn send_to_target(
    transport: &Arc<Transport>,
    target: &Target,
    request: FormationRequest,
    deadline: Duration,
) -> Result<FormationResponse, String> {
    let link = transport.link(target, Lane::Control);
    match link
        .request(
            RequestMessage::Formation(request),
            Bytes::new(),
            Instant::now() + deadline,
        )
        .await
    {
        Ok((ResponseMessage::Formation(response), _)) => Ok(response),
        Ok((ResponseMessage::Refused(rejection), _)) => Err(rejection.to_string()),
        Ok(_) => Err("unexpected response to a formation request".into()),
        Err(error) => Err(error.to_string()),
    }
}

/// Every configured node but this one.
fn other_nodes(config: &ClusterConfig) -> impl Iterator<Item = &(String, String)> {
    let node_name = &config.node_name;
    config.nodes.iter().filter(move |(name, _)| name != node_name)
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    RestoredCluster as Founded, StagedCluster as Founding, clear_corruption_marker as acquit,
    finish_staged_cluster as finish_founding,
};
