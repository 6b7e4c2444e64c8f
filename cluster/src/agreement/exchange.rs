//! Digest exchange: fetches the other voters' saved state digests and halts this node if it differs from a
//! quorum.

use super::{
    comparison::{Digest, compare_digests},
    fault::Fault,
};
use crate::{
    metric_definitions,
    node::peer_message::{PeerRequest, PeerResponse},
    state::Store,
};
use bytes::Bytes;
use conclave_raft::{codec, collections::CollectMap, identity::RaftId, node::RaftNode};
use conclave_state_machine::state::retry_on_corruption;
use futures::future::join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The state saves enough digests that none is missed at this interval, even at peak throughput.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The background task that compares digests with the other voters.
pub(crate) struct DigestExchange {
    pub(crate) raft: RaftNode,
    pub(crate) store: Arc<Store>,
}

impl DigestExchange {
    /// Runs until the node stops or halts.
    pub(crate) async fn run(self) {
        // The digests matched up to this index.
        let mut agreed_index = 0;
        loop {
            tokio::time::sleep(EXCHANGE_INTERVAL).await;
            let mut result = self.exchange(&mut agreed_index).await;
            if let Err(Fault::Diverged(reason)) = &result {
                tracing::error!(
                    reason,
                    "the state digest differs from a quorum's; comparing again before halting"
                );
                result = self.exchange(&mut agreed_index).await;
            }
            if let Err(fault) = result {
                return fault.halt(&self.raft).await;
            }
        }
    }

    async fn exchange(&self, agreed_index: &mut u64) -> Result<(), Fault> {
        let saved_digests = retry_on_corruption(|| self.store.view().kept_digests())
            .map_err(|error| Fault::from_read_error("the saved state digests", &error))?;
        let local_digests: BTreeMap<u64, Digest> = saved_digests
            .into_iter()
            .filter(|&(index, _)| index > *agreed_index)
            .collect_map();
        let status = self.raft.status().borrow().clone();
        let (Some(local_id), false) = (status.raft_id, local_digests.is_empty()) else {
            return Ok(());
        };
        let voters: Vec<RaftId> = status
            .members
            .iter()
            .filter(|(_, member)| member.voter)
            .map(|(&raft_id, _)| raft_id)
            .collect();
        let requests = voters
            .iter()
            .filter(|&&voter| voter != local_id)
            .map(|&voter| self.fetch_digests(voter, *agreed_index));
        let others: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        let comparison = compare_digests(&local_digests, &others, voters.len(), voters.contains(&local_id));
        metrics::counter!(metric_definitions::DIGESTS_COMPARED)
            .increment(comparison.agreed_indexes.len() as u64);
        if let Some(index) = comparison.undecided_at {
            metrics::counter!(metric_definitions::DIGESTS_DIFFERING).increment(1);
            tracing::error!(
                index,
                "the nodes' states differ and no quorum agrees; run `conclave cluster verify`"
            );
        }
        if let Some(index) = comparison.alone_at {
            metrics::counter!(metric_definitions::DIGESTS_DIFFERING).increment(1);
            return Err(Fault::Diverged(format!(
                "the state at index {index} differs from that of a majority of the nodes"
            )));
        }
        *agreed_index = comparison.agreed_indexes.last().copied().unwrap_or(*agreed_index);
        Ok(())
    }

    async fn fetch_digests(&self, voter: RaftId, above_index: u64) -> Option<BTreeMap<u64, Digest>> {
        let request = Bytes::from(codec::encode(&PeerRequest::Digests { above_index }));
        let response = self
            .raft
            .call(voter, request, Instant::now() + RESPONSE_TIMEOUT)
            .await
            .ok()?;
        match codec::decode(&response).ok()? {
            PeerResponse::Digests(digests) => Some(digests.into_iter().collect_map()),
            _ => None,
        }
    }
}
