//! Digest exchange: fetches the other voters' saved state digests and halts this node if it differs from a
//! quorum.

use super::{
    comparison::{Digest, compare_digests},
    fault::{Fault, retry_on_corruption},
};
use crate::{
    metric_definitions,
    node::peer_message::{PeerRequest, PeerResponse},
    state::Store,
};
use bytes::Bytes;
use conclave_raft::{codec, identity::RaftId, node::RaftNode};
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
        let mut agreed_up_to = 0;
        loop {
            tokio::time::sleep(EXCHANGE_INTERVAL).await;
            let mut exchanged = self.exchange(&mut agreed_up_to).await;
            if let Err(Fault::Diverged(reason)) = &exchanged {
                tracing::error!(
                    reason,
                    "the state digest differs from a quorum's; comparing again before halting"
                );
                exchanged = self.exchange(&mut agreed_up_to).await;
            }
            if let Err(fault) = exchanged {
                return fault.halt(&self.raft).await;
            }
        }
    }

    async fn exchange(&self, agreed_up_to: &mut u64) -> Result<(), Fault> {
        let kept = retry_on_corruption(|| self.store.view().kept_digests())
            .map_err(|error| Fault::from_read_error("the saved state digests", &error))?;
        let mine: BTreeMap<u64, Digest> = kept
            .into_iter()
            .filter(|&(index, _)| index > *agreed_up_to)
            .collect();
        let status = self.raft.status().borrow().clone();
        let (Some(me), false) = (status.raft_id, mine.is_empty()) else {
            return Ok(());
        };
        let voters: Vec<RaftId> = status
            .members
            .iter()
            .filter(|(_, member)| member.voter)
            .map(|(&raft_id, _)| raft_id)
            .collect();
        let asked = voters
            .iter()
            .filter(|&&voter| voter != me)
            .map(|&voter| self.fetch_digests(voter, *agreed_up_to));
        let others: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let verdict = compare_digests(&mine, &others, voters.len(), voters.contains(&me));
        metrics::counter!(metric_definitions::DIGESTS_COMPARED).increment(verdict.agreed.len() as u64);
        if let Some(index) = verdict.undecided_at {
            metrics::counter!(metric_definitions::DIGESTS_DIFFERING).increment(1);
            tracing::error!(
                index,
                "the nodes' states differ and no quorum agrees; run `conclave cluster verify`"
            );
        }
        if let Some(index) = verdict.alone_at {
            metrics::counter!(metric_definitions::DIGESTS_DIFFERING).increment(1);
            return Err(Fault::Diverged(format!(
                "the state at index {index} differs from that of a majority of the nodes"
            )));
        }
        *agreed_up_to = verdict.agreed.last().copied().unwrap_or(*agreed_up_to);
        Ok(())
    }

    async fn fetch_digests(&self, voter: RaftId, above_index: u64) -> Option<BTreeMap<u64, Digest>> {
        let request = Bytes::from(codec::encode(&PeerRequest::Digests { above_index }));
        let answer = self
            .raft
            .call(voter, request, Instant::now() + RESPONSE_TIMEOUT)
            .await
            .ok()?;
        match codec::decode(&answer).ok()? {
            PeerResponse::Digests(kept) => Some(kept.into_iter().collect()),
            _ => None,
        }
    }
}
