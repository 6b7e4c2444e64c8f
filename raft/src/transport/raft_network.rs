//! Implements openraft's network traits on top of the transport. Every method is implemented, because
//! openraft's defaults would grant pre-votes and reject leadership transfers.

use super::{
    Target, Transport,
    appending::Appender,
    greeting::Lane,
    messages::{
        Append, AppendOutcome, RequestMessage, ResponseMessage, Transfer, TransferRejection, unreachable,
    },
    multiplexed::{LinkError, jittered},
    sending_snapshot,
};
use crate::{
    identity::{NodeRecord, RaftId},
    runtime::ScaledClock,
    storage::snapshot_store::SnapshotData,
    types::{LogId, LogTypes, Vote},
};
use bytes::Bytes;
use futures::{
    Stream, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use openraft::{
    RaftNetworkFactory,
    base::BoxFuture,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError},
    network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, StreamAppendResult,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use std::{future::Future, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// The minimum time to wait for a heartbeat's response. openraft's timeout is sized for the voters, and learners
/// may be farther away.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Creates openraft's clients.
pub(crate) struct NetworkFactory {
    pub transport: Arc<Transport>,
    /// One past the last entry of this node's log.
    pub log_end: watch::Receiver<u64>,
}

/// openraft's client to one node.
pub(crate) struct Network {
    transport: Arc<Transport>,
    target: Target,
    path: AppendRoute,
}

/// Which connection carries a client's appends.
enum AppendRoute {
    /// The append connection.
    Replication(Box<Appender>),
    /// The control connection, so that heartbeats never queue behind entries.
    Heartbeat,
}

impl NetworkFactory {
    fn network(&self, raft_id: u64, node: &NodeRecord, path: impl FnOnce(Target) -> AppendRoute) -> Network {
        let target = Target {
            name: node.name.clone(),
            address: node.host_and_port().to_owned(),
            raft_id: Some(RaftId(raft_id)),
        };
        Network {
            transport: Arc::clone(&self.transport),
            target: target.clone(),
            path: path(target),
        }
    }
}

impl RaftNetworkFactory<LogTypes> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &NodeRecord) -> Network {
        self.network(target, node, |target| {
            let appender = Appender::new(Arc::clone(&self.transport), target, self.log_end.clone());
            AppendRoute::Replication(Box::new(appender))
        })
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &NodeRecord) -> Network {
        self.network(target, node, |_| AppendRoute::Heartbeat)
    }

    /// The path does not matter, because each snapshot opens its own connection.
    async fn new_snapshot_client(&mut self, target: u64, node: &NodeRecord) -> Network {
        self.network(target, node, |_| AppendRoute::Heartbeat)
    }
}

impl Network {
    async fn send_request(
        &self,
        question: RequestMessage,
        option: &RPCOption,
    ) -> Result<ResponseMessage, RPCError<LogTypes>> {
        let deadline = Instant::now() + ScaledClock::here().stretch(option.hard_ttl());
        send_request(&self.transport, &self.target, question, deadline).await
    }

    fn peer(&self) -> RaftId {
        self.target.raft_id.unwrap_or_default()
    }
}

async fn send_request(
    transport: &Arc<Transport>,
    target: &Target,
    question: RequestMessage,
    deadline: Instant,
) -> Result<ResponseMessage, RPCError<LogTypes>> {
    let link = transport.link(target, Lane::Control);
    match link.request(question, Bytes::new(), deadline).await {
        Ok((ResponseMessage::Refused(rejection), _)) => Err(unreachable(rejection)),
        Ok((reply, _)) => Ok(reply),
        Err(error @ LinkError::Unreachable(_)) => Err(unreachable(error)),
        Err(error) => Err(RPCError::Network(NetworkError::from_string(error))),
    }
}

async fn heartbeat(
    transport: &Arc<Transport>,
    target: &Target,
    request: AppendEntriesRequest<LogTypes>,
    option: &RPCOption,
) -> Result<StreamAppendResult<LogTypes>, RPCError<LogTypes>> {
    if let Some(due) = target
        .raft_id
        .and_then(|peer| transport.host.delay_heartbeat_until(peer))
    {
        sleep_until(due).await;
    }
    let deadline = Instant::now()
        + ScaledClock::here()
            .stretch(option.hard_ttl())
            .max(HEARTBEAT_TIMEOUT);
    let (append, body) = Append::of(request);
    if !body.is_empty() {
        return Err(unreachable("a heartbeat must not carry entries"));
    }
    let (term, committed) = (append.vote.term, append.committed);
    let sent_at = Instant::now();
    let ResponseMessage::Heartbeat {
        outcome,
        out_of_space,
    } = send_request(transport, target, RequestMessage::Heartbeat(append), deadline).await?
    else {
        return Err(unreachable("unexpected response to a heartbeat"));
    };
    if let Some(peer) = target.raft_id {
        transport
            .host
            .heartbeat_pacer()
            .record_response(peer, sent_at, Instant::now());
        transport.host.peer_out_of_space(peer, out_of_space);
        if let AppendOutcome::Matched(position) = outcome {
            transport
                .acknowledgements
                .record_append(peer, term, position, committed);
        }
    }
    Ok(outcome.into())
}

impl NetStreamAppend<LogTypes> for Network {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<LogTypes>, RPCError<LogTypes>>>, RPCError<LogTypes>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<LogTypes>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let Self {
                transport,
                target,
                path,
            } = self;
            let (transport, target) = (&*transport, &*target);
            // openraft finishes a stream even after its own shutdown, and keeps the log open until then.
            let stop_token = &transport.stop_token;
            let outcomes = match path {
                AppendRoute::Replication(appender) => {
                    let opening = stop_token.run_until_cancelled(appender.stream(input)).await;
                    opening.ok_or_else(|| unreachable("this node is stopping"))??
                }
                AppendRoute::Heartbeat => {
                    let outcomes = stream::once(async move {
                        let request = input.next().await?;
                        Some(heartbeat(transport, target, request, &option).await)
                    });
                    outcomes.filter_map(std::future::ready).boxed()
                }
            };
            // The wire format has no conflict hints, so openraft finds the last common entry by bisection.
            let outcomes = outcomes.map_ok(|outcome| outcome.map_err(AppendError::from));
            Ok(outcomes.take_until(stop_token.cancelled()).boxed())
        })
    }
}

impl NetVote<LogTypes> for Network {
    async fn vote(
        &mut self,
        rpc: VoteRequest<LogTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<LogTypes>, RPCError<LogTypes>> {
        let term = rpc.vote.leader_id.term;
        match self
            .send_request(RequestMessage::Vote(rpc.into()), &option)
            .await?
        {
            ResponseMessage::Vote(reply) => {
                if reply.granted {
                    self.transport.acknowledgements.record_vote(self.peer(), term);
                }
                Ok(reply.into())
            }
            _ => Err(unreachable("unexpected response to a vote request")),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<LogTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<LogTypes>, RPCError<LogTypes>> {
        match self
            .send_request(RequestMessage::PreVote(rpc.into()), &option)
            .await?
        {
            ResponseMessage::Vote(reply) => Ok(reply.into()),
            _ => Err(unreachable("unexpected response to a pre-vote request")),
        }
    }
}

impl NetTransferLeader<LogTypes> for Network {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<LogTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<LogTypes>, RPCError<LogTypes>> {
        let transfer = Transfer {
            from: (*req.from_leader()).into(),
            to: *req.to_node_id(),
            last_log: req.last_log_id().copied().map(Into::into),
        };
        match self
            .send_request(RequestMessage::TransferLeader(transfer), &option)
            .await?
        {
            ResponseMessage::TransferLeader(reply) => Ok(reply.map_err(Into::into)),
            _ => Err(unreachable("unexpected response to a leadership transfer")),
        }
    }
}

impl NetSnapshot<LogTypes> for Network {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<LogTypes, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<LogTypes>, StreamingError<LogTypes>> {
        let transfer =
            sending_snapshot::send(&self.transport, &self.target, vote, snapshot, option.soft_ttl());
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = transfer => sent.map(SnapshotResponse::new).map_err(StreamingError::from),
        }
    }
}

impl NetBackoff<LogTypes> for Network {
    fn backoff(&self) -> Option<Backoff> {
        let lengths = conclave_backoff::Backoff::new(BACKOFF_MIN, BACKOFF_MAX).pauses();
        // openraft measures the pause with its own clock, which may run slower.
        let pace = ScaledClock::here();
        Some(Backoff::new(
            lengths.map(move |length| pace.shrink(jittered(length))),
        ))
    }
}

impl From<TransferRejection> for openraft::raft::TransferLeaderError<LogTypes> {
    fn from(rejection: TransferRejection) -> Self {
        match rejection {
            TransferRejection::VoteChanged { expected, actual } => Self::VoteChanged {
                expected: expected.into(),
                actual: actual.into(),
            },
            TransferRejection::LogNotFlushed { expected, actual } => Self::LogNotFlushed {
                expected: expected.map(LogId::from),
                actual: actual.map(LogId::from),
            },
        }
    }
}

impl From<openraft::raft::TransferLeaderError<LogTypes>> for TransferRejection {
    fn from(error: openraft::raft::TransferLeaderError<LogTypes>) -> Self {
        use openraft::raft::TransferLeaderError::{LogNotFlushed, VoteChanged};
        match error {
            VoteChanged { expected, actual } => Self::VoteChanged {
                expected: expected.into(),
                actual: actual.into(),
            },
            LogNotFlushed { expected, actual } => Self::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        }
    }
}
