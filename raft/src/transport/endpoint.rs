//! The openraft calls that handle messages from peers.

use super::{
    commit_gate::CommitGate,
    messages::{AppendOutcome, Ballot},
};
use crate::{
    storage::snapshot_store::SnapshotData,
    types::{LogTypes, Raft, SnapshotMeta, Vote},
};
use futures::{StreamExt, stream::BoxStream};
use openraft::{
    async_runtime::WatchReceiver,
    raft::{
        AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    storage::Snapshot,
};
use std::sync::Arc;

/// A handle to the running openraft instance. An error means that it has stopped.
pub(crate) struct Endpoint {
    pub raft: Raft,
    pub commit_gate: Arc<CommitGate>,
}

impl Endpoint {
    pub(crate) async fn vote(&self, ballot: Ballot) -> Result<VoteResponse<LogTypes>, String> {
        let request = ballot.into_request(self.raft.metrics().borrow_watched().vote);
        self.raft.vote(request).await.map_err(|error| error.to_string())
    }

    pub(crate) async fn pre_vote(
        &self,
        request: VoteRequest<LogTypes>,
    ) -> Result<VoteResponse<LogTypes>, String> {
        self.raft
            .pre_vote(request)
            .await
            .map_err(|error| error.to_string())
    }

    pub(crate) async fn transfer(
        &self,
        request: TransferLeaderRequest<LogTypes>,
    ) -> Result<TransferLeaderResponse<LogTypes>, String> {
        let response = self.raft.handle_transfer_leader(request).await;
        response.map_err(|error| error.to_string())
    }

    pub(crate) async fn heartbeat(
        &self,
        request: AppendEntriesRequest<LogTypes>,
    ) -> Result<AppendOutcome, String> {
        let request = self
            .commit_gate
            .filter(&self.raft.metrics().borrow_watched(), request);
        let response = self.raft.append_entries(request).await;
        let outcome = response.map_err(|error| error.to_string())?;
        Ok(outcome.map_err(StreamAppendError::from).into())
    }

    pub(crate) fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<LogTypes>>,
    ) -> BoxStream<'static, Result<StreamAppendResult<LogTypes>, String>> {
        let (commit_gate, metrics) = (Arc::clone(&self.commit_gate), self.raft.metrics());
        let requests = requests.map(move |request| commit_gate.filter(&metrics.borrow_watched(), request));
        self.raft
            .stream_append(requests.boxed())
            .map(|response| match response {
                Ok(outcome) => Ok(outcome.map_err(StreamAppendError::from)),
                Err(error) => Err(error.to_string()),
            })
            .boxed()
    }

    /// Installs a received snapshot, and returns this node's vote afterwards.
    pub(crate) async fn install(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        data: SnapshotData,
    ) -> Result<Vote, String> {
        let snapshot = Snapshot { meta, snapshot: data };
        let response = self.raft.install_full_snapshot(vote, snapshot).await;
        response
            .map(|response| response.vote)
            .map_err(|error| error.to_string())
    }
}
