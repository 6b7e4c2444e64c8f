//! The server side of the transport: accepts connections from other nodes and handles their requests.
//!
//! Each connection belongs to one authenticated peer and one lane. A peer can act only under its own Raft ID;
//! a vote, append or transfer under another is rejected. Connections, requests per connection and buffered
//! append bytes are all limited.
//!
//! Unauthenticated connections have a separate limit, so they cannot crowd out peers; the oldest is evicted
//! first. Log lines about them are throttled.

use super::{
    Transport,
    commit_gate::wait_for_apply,
    connection::{ConnectError, Connection, Writer, accept},
    endpoint::Endpoint,
    greeting::Lane,
    log_throttle::LogThrottleByKind,
    messages::{
        Append, AppendFrame, AppendFrameResponse, LinkRequest, LinkResponse, RequestMessage,
        RequestRejection, ResponseMessage, Transfer,
    },
    network::{Incoming, Listener},
    receiving_snapshot,
};
use crate::{
    identity::RaftId,
    members::Peer,
    types::{LogId, LogTypes},
};
use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest};
use std::{collections::VecDeque, future::Future, io, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{Instant, timeout},
};

/// The maximum number of authenticated connections. Each peer needs four.
const CONNECTIONS_MAX: usize = 256;
/// The maximum number of connections that have not completed the greeting.
const PENDING_HANDSHAKES_MAX: usize = 256;
/// The maximum number of concurrent requests on one multiplexed connection.
const REQUESTS_MAX: usize = 1024;
/// The maximum bytes of appends per connection that have been read but are not durable yet.
const APPEND_BYTES: usize = 32 * 1024 * 1024;
/// How long a request that was read may wait for capacity.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(30);

/// Accepts connections until the transport stops.
pub(crate) async fn serve(transport: Arc<Transport>, mut listener: Box<dyn Listener>) {
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut handshakes = PendingHandshakes::default();
    loop {
        match listener.accept().await {
            Ok(incoming) => {
                let (task_transport, connections) = (Arc::clone(&transport), Arc::clone(&connections));
                let eviction = handshakes.admit();
                transport.spawn(async move {
                    let from = incoming.from.clone();
                    let (lane, connection) = match greet(&task_transport, incoming, eviction).await {
                        Ok(lane_and_connection) => lane_and_connection,
                        Err(error) => return log_rejection(&from, &error),
                    };
                    let peer = connection.peer.name.clone();
                    if let Err(error) = serve_connection(&task_transport, lane, connection, connections).await
                    {
                        tracing::info!(%from, peer, reason = %error, "a node's connection ended");
                    }
                });
            }
            Err(error) => {
                if let Some(times) = LOG_THROTTLE.count("not accepted", Instant::now()) {
                    tracing::warn!(%error, times, "a connection could not be accepted");
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

static LOG_THROTTLE: LogThrottleByKind = LogThrottleByKind::new();

/// Logs why a connection was rejected. Unauthenticated ones get at most one line per minute and kind.
fn log_rejection(from: &str, error: &ConnectError) {
    let kind = match error {
        ConnectError::Refused { .. } | ConnectError::RefusedBy { .. } => {
            tracing::warn!(%from, reason = %error, "a node's connection was refused");
            return;
        }
        ConnectError::Certificate(_) | ConnectError::OtherNode { .. } => "certificate",
        ConnectError::Io(error) if error.kind() == io::ErrorKind::PermissionDenied => "certificate",
        ConnectError::TooMany | ConnectError::Displaced => "too many",
        ConnectError::Io(_) | ConnectError::TimedOut => "interrupted",
    };
    match LOG_THROTTLE.count(kind, Instant::now()) {
        Some(times) if kind == "certificate" => {
            tracing::warn!(%from, reason = %error, times, "a certificate was refused: it is not a valid node certificate of this cluster");
        }
        Some(times) => {
            tracing::info!(%from, reason = %error, times, "a connection ended before it authenticated as a node");
        }
        None => tracing::debug!(%from, reason = %error, "a connection was rejected"),
    }
}

/// The connections that have not completed the greeting, oldest first.
#[derive(Default)]
struct PendingHandshakes {
    senders: VecDeque<oneshot::Sender<()>>,
}

impl PendingHandshakes {
    /// Registers a connection. The returned receiver completes if it is evicted, and must be dropped after
    /// the greeting.
    fn admit(&mut self) -> oneshot::Receiver<()> {
        if self.senders.len() >= PENDING_HANDSHAKES_MAX {
            self.senders.retain(|sender| !sender.is_closed());
        }
        if self.senders.len() >= PENDING_HANDSHAKES_MAX {
            self.senders.pop_front();
        }
        let (sender, eviction) = oneshot::channel();
        self.senders.push_back(sender);
        eviction
    }
}

async fn greet(
    transport: &Arc<Transport>,
    incoming: Incoming,
    eviction: oneshot::Receiver<()>,
) -> Result<(Lane, Connection), ConnectError> {
    tokio::select! {
        biased;
        accepted = accept(transport, incoming) => accepted,
        _ = eviction => Err(ConnectError::Displaced),
    }
}

async fn serve_connection(
    transport: &Arc<Transport>,
    lane: Lane,
    connection: Connection,
    connections: Arc<Semaphore>,
) -> Result<(), ConnectError> {
    let _permit = connections
        .try_acquire_owned()
        .map_err(|_| ConnectError::TooMany)?;
    tracing::debug!(peer = %connection.peer.name, ?lane, "a node connected");
    let outcome = match lane {
        Lane::Control | Lane::Service => serve_requests(transport, connection).await,
        Lane::Append => serve_appends(transport, connection).await,
        Lane::Snapshot => receiving_snapshot::receive(transport, connection).await,
    };
    match outcome {
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error.into()),
        _ => Ok(()),
    }
}

async fn serve_requests(transport: &Arc<Transport>, connection: Connection) -> io::Result<()> {
    let Connection {
        peer,
        mut reader,
        writer,
        validity,
    } = connection;
    let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
    let (response_sender, responses) = mpsc::channel(REQUESTS_MAX);
    let read = async {
        loop {
            let (request, body) = reader.read_while_valid::<LinkRequest>(&validity).await?;
            let permit = wait_for_capacity(Arc::clone(&requests).acquire_owned()).await?;
            let (task_transport, peer, response_sender) =
                (Arc::clone(transport), peer.clone(), response_sender.clone());
            transport.spawn_unboxed(async move {
                let (reply, body) = handle_request(&task_transport, peer, request.question, body).await;
                let response = LinkResponse {
                    id: request.id,
                    reply,
                };
                // The connection may be gone.
                let _ = response_sender.send((response, body, permit)).await;
            });
        }
    };
    tokio::select! {
        biased;
        outcome = write_responses(writer, responses) => outcome,
        outcome = read => outcome,
    }
}

async fn write_responses(
    mut writer: Writer,
    mut responses: mpsc::Receiver<(LinkResponse, Bytes, OwnedSemaphorePermit)>,
) -> io::Result<()> {
    while let Some(first) = responses.recv().await {
        let mut next = Some(first);
        while let Some((response, body, _permit)) = next {
            writer.write(&response, &[body]).await?;
            next = responses.try_recv().ok();
        }
        writer.flush().await?;
    }
    Ok(())
}

async fn handle_request(
    transport: &Arc<Transport>,
    peer: Peer,
    question: RequestMessage,
    body: Bytes,
) -> (ResponseMessage, Bytes) {
    let host = &transport.host;
    match question {
        RequestMessage::Service => {
            if let Some(raft_id) = peer.raft_id {
                transport.recent_callers.record_call(raft_id);
            }
            return match host.service() {
                Ok(service) => (ResponseMessage::Service, service.handle(peer, body).await),
                Err(_) => (ResponseMessage::Refused(RequestRejection::Stopping), Bytes::new()),
            };
        }
        RequestMessage::Formation(request) => {
            let response = Arc::clone(host).form(peer, request).await;
            return (ResponseMessage::Formation(response), Bytes::new());
        }
        _ => {}
    }
    let reply = match (peer.raft_id, host.raft()) {
        (None, _) => Err(RequestRejection::NotMember),
        (_, None) => Err(RequestRejection::Unformed),
        (Some(peer), Some(raft)) => handle_raft_request(transport, peer, &raft, question).await,
    };
    (reply.unwrap_or_else(ResponseMessage::Refused), Bytes::new())
}

async fn handle_raft_request(
    transport: &Transport,
    peer: RaftId,
    raft: &Endpoint,
    question: RequestMessage,
) -> Result<ResponseMessage, RequestRejection> {
    let check_sender = |node: u64| {
        if node == peer.0 {
            Ok(())
        } else {
            Err(RequestRejection::Malformed)
        }
    };
    // A removed node may not stand for election. It may still send appends: a leader that removes itself must
    // replicate that entry, and only a quorum can make it leader.
    let check_candidate = |node: u64| {
        check_sender(node)?;
        if transport.host.was_removed(peer) {
            return Err(RequestRejection::Removed);
        }
        Ok(())
    };
    let stopping_rejection = |_| RequestRejection::Stopping;
    Ok(match question {
        RequestMessage::Vote(ballot) => {
            check_candidate(ballot.vote.node)?;
            // A candidate has stored its vote before it asks for another's.
            transport.acknowledgements.record_vote(peer, ballot.vote.term);
            ResponseMessage::Vote(raft.vote(ballot).await.map_err(stopping_rejection)?.into())
        }
        RequestMessage::PreVote(ballot) => {
            check_candidate(ballot.vote.node)?;
            ResponseMessage::Vote(
                raft.pre_vote(ballot.into())
                    .await
                    .map_err(stopping_rejection)?
                    .into(),
            )
        }
        RequestMessage::Heartbeat(append) => {
            check_sender(append.vote.node)?;
            if !append.entries.is_empty() {
                return Err(RequestRejection::Malformed);
            }
            let request = append
                .into_request(Bytes::new())
                .map_err(|_| RequestRejection::Malformed)?;
            let outcome = raft.heartbeat(request).await.map_err(stopping_rejection)?;
            ResponseMessage::Heartbeat {
                outcome,
                out_of_space: transport.host.out_of_space(),
            }
        }
        RequestMessage::TransferLeader(transfer) => {
            check_sender(transfer.from.node)?;
            let is_to_this_node = transport
                .host
                .incarnation()
                .is_some_and(|(_, raft_id)| raft_id.0 == transfer.to);
            if is_to_this_node && !transport.host.may_lead() {
                return Err(RequestRejection::MayNotLead);
            }
            let Transfer { from, to, last_log } = transfer;
            let request = TransferLeaderRequest::new(from.into(), to, last_log.map(LogId::from));
            let response = raft.transfer(request).await.map_err(stopping_rejection)?;
            ResponseMessage::TransferLeader(response.map_err(Into::into))
        }
        RequestMessage::Service | RequestMessage::Formation(_) => return Err(RequestRejection::Malformed),
    })
}

/// The responses that an append connection's writer sends, in order.
enum AppendResponse {
    /// The outcomes of a session's requests.
    Session {
        session: u64,
        outcomes: BoxStream<'static, Result<StreamAppendResult<LogTypes>, String>>,
        window: Arc<Semaphore>,
        sizes: mpsc::UnboundedReceiver<OwnedSemaphorePermit>,
    },
    /// A rejection that ends the session.
    Refused {
        session: u64,
        rejection: RequestRejection,
    },
}

async fn serve_appends(transport: &Arc<Transport>, connection: Connection) -> io::Result<()> {
    let Connection {
        peer,
        mut reader,
        writer,
        validity,
    } = connection;
    let Some(peer) = peer.raft_id else {
        return Err(io::Error::other("a node without a Raft ID cannot send entries"));
    };
    let window = Arc::new(Semaphore::new(APPEND_BYTES));
    let (outgoing, responses) = mpsc::channel(4);
    let read = async {
        let mut current_session = None::<AppendSession>;
        loop {
            let (AppendFrame { session, append }, body) =
                reader.read_while_valid::<AppendFrame>(&validity).await?;
            if append.vote.node != peer.0 {
                return Err(io::Error::other(
                    "an append names a different leader than its sender",
                ));
            }
            if current_session
                .as_ref()
                .is_none_or(|current| current.session != session)
            {
                let Some(raft) = transport.host.raft() else {
                    let rejection = RequestRejection::Unformed;
                    send(&outgoing, AppendResponse::Refused { session, rejection }).await?;
                    continue;
                };
                let (new_session, outcomes) = AppendSession::start(session, &raft, &window);
                current_session = Some(new_session);
                send(&outgoing, outcomes).await?;
            }
            let Some(open) = &mut current_session else {
                continue;
            };
            if let Some(rejection) = open.append(transport, append, body, &window).await? {
                send(&outgoing, AppendResponse::Refused { session, rejection }).await?;
            }
        }
    };
    tokio::select! {
        biased;
        outcome = write_outcomes(writer, responses) => outcome,
        outcome = read => outcome,
    }
}

async fn send(outgoing: &mpsc::Sender<AppendResponse>, message: AppendResponse) -> io::Result<()> {
    wait_for_capacity(outgoing.send(message)).await
}

/// Waits for a permit or a queue slot, up to [`CAPACITY_TIMEOUT`].
async fn wait_for_capacity<T, E>(operation: impl Future<Output = Result<T, E>>) -> io::Result<T> {
    match timeout(CAPACITY_TIMEOUT, operation).await {
        Ok(Ok(output)) => Ok(output),
        Ok(Err(_)) => Err(io::ErrorKind::BrokenPipe.into()),
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!(
                "no capacity for a request within {} s",
                CAPACITY_TIMEOUT.as_secs()
            ),
        )),
    }
}

/// Forwards one session's appends to Raft.
struct AppendSession {
    session: u64,
    /// `None` once the session has ended. Its further appends are ignored.
    input: Option<Input>,
}

struct Input {
    requests: mpsc::Sender<AppendEntriesRequest<LogTypes>>,
    sizes: mpsc::UnboundedSender<OwnedSemaphorePermit>,
}

impl AppendSession {
    fn start(session: u64, raft: &Endpoint, window: &Arc<Semaphore>) -> (Self, AppendResponse) {
        let (requests, mut request_receiver) = mpsc::channel(1);
        // Effectively bounded, because each element holds a permit of the window.
        let (size_sender, sizes) = mpsc::unbounded_channel();
        let request_stream = futures::stream::poll_fn(move |context| request_receiver.poll_recv(context));
        let outcomes = raft.append(request_stream.boxed());
        let input = Some(Input {
            requests,
            sizes: size_sender,
        });
        let outgoing = AppendResponse::Session {
            session,
            outcomes,
            window: Arc::clone(window),
            sizes,
        };
        (Self { session, input }, outgoing)
    }

    /// Forwards one append to Raft. A rejection ends the session.
    async fn append(
        &mut self,
        transport: &Transport,
        append: Append,
        body: Bytes,
        window: &Arc<Semaphore>,
    ) -> io::Result<Option<RequestRejection>> {
        let Some(input) = &self.input else { return Ok(None) };
        let bytes = body.len().clamp(1, APPEND_BYTES) as u32;
        let is_draining = append.draining;
        let request = append.into_request(body)?;
        if !request.entries.is_empty() && !transport.host.admits(&request, is_draining) {
            self.input = None;
            return Ok(Some(RequestRejection::NoSpace));
        }
        if let Some(committed) = request.leader_commit.filter(|_| !request.entries.is_empty()) {
            wait_for_apply(|| transport.host.unapplied_bytes(committed.index)).await;
        }
        let permit = wait_for_capacity(Arc::clone(window).acquire_many_owned(bytes)).await?;
        let is_forwarded = input.sizes.send(permit).is_ok()
            && match wait_for_capacity(input.requests.send(request)).await {
                Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
                send_result => send_result.is_ok(),
            };
        if !is_forwarded {
            self.input = None;
        }
        Ok(None)
    }
}

async fn write_outcomes(mut writer: Writer, mut outgoing: mpsc::Receiver<AppendResponse>) -> io::Result<()> {
    while let Some(message) = outgoing.recv().await {
        match message {
            AppendResponse::Session {
                session,
                mut outcomes,
                window: _window,
                mut sizes,
            } => {
                while let Some(outcome) = outcomes.next().await {
                    // Release this append's share of the window.
                    drop(sizes.try_recv());
                    let outcome = outcome.map(Into::into).map_err(|_| RequestRejection::Stopping);
                    write_outcome(&mut writer, AppendFrameResponse { session, outcome }).await?;
                }
            }
            AppendResponse::Refused { session, rejection } => {
                let outcome = Err(rejection);
                write_outcome(&mut writer, AppendFrameResponse { session, outcome }).await?;
            }
        }
    }
    Ok(())
}

async fn write_outcome(writer: &mut Writer, response: AppendFrameResponse) -> io::Result<()> {
    writer.write(&response, &[]).await?;
    writer.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot::error::TryRecvError;

    /// A peer that greets promptly gets in, however many connections stay silent.
    #[test]
    fn the_oldest_pending_handshake_is_evicted() {
        let mut strangers = PendingHandshakes::default();
        let mut here: VecDeque<_> = (0..PENDING_HANDSHAKES_MAX).map(|_| strangers.admit()).collect();
        let greeted = here.pop_front();
        drop(greeted);
        here.push_back(strangers.admit());
        assert!(
            here.iter_mut()
                .all(|one| one.try_recv() == Err(TryRecvError::Empty))
        );
        let newest = strangers.admit();
        let displaced = here
            .iter_mut()
            .map(|one| one.try_recv() == Err(TryRecvError::Closed));
        let expected = (0..PENDING_HANDSHAKES_MAX).map(|number| number == 0);
        assert!(displaced.eq(expected));
        drop(newest);
    }
}
