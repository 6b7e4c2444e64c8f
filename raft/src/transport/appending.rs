//! Replicates entries to one follower, with pipelined appends that are limited in number and bytes.
//!
//! One connection carries openraft's replication streams one after another, each as a session. A stream can
//! be dropped at any moment, and the connection is reused only if no frame was half written.
//!
//! A request from openraft can be too large for a slow link's deadline, so it is split into portions, each
//! sent as a separate append.
//!
//! A stream never ends by itself, and openraft purges nothing that a stream may still send. So if a follower
//! lacks entries that are due to be purged, its stream is ended with an error. openraft then purges them and
//! sends a snapshot.

use super::{
    Target, Transport,
    append_pacing::{AppendPacer, FollowerActivity},
    certificate_validity::CertificateValidity,
    chunk_sizer::ChunkSizer,
    connection::{Connection, Writer, dial},
    greeting::Lane,
    messages::{Append, AppendFrame, AppendFrameResponse, AppendOutcome, unreachable},
};
use crate::{
    metric_definitions as metric,
    runtime::Runtime,
    state_machine::LogPosition,
    types::{Entry, LogTypes, Proposal},
};
use futures::{
    FutureExt, Stream, StreamExt,
    stream::{self, BoxStream, Peekable},
};
use openraft::{
    AsyncRuntime, EntryPayload,
    errors::RPCError,
    raft::{AppendEntriesRequest, StreamAppendResult},
};
use std::{collections::VecDeque, io, pin::Pin, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::task::AbortOnDropHandle;

/// The maximum number of unanswered appends on one connection.
const WINDOW_REQUESTS: usize = 64;
/// The maximum bytes of unanswered appends. A larger single append is sent alone.
const WINDOW_BYTES: usize = 16 * 1024 * 1024;
/// The initial portion size. It fills the window, so a distant follower gets full throughput from the start.
const INITIAL_CHUNK_BYTES: usize = WINDOW_BYTES / WINDOW_REQUESTS;
/// The connection is closed if no response arrives for this long while appends are pending.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

type Outcome = Result<StreamAppendResult<LogTypes>, RPCError<LogTypes>>;

/// The append connection to one incarnation of a follower.
pub(crate) struct Appender {
    transport: Arc<Transport>,
    target: Target,
    /// One past the last entry of this node's log.
    log_end: watch::Receiver<u64>,
    connection: Option<AppendConnection>,
    portion: ChunkSizer,
}

struct AppendConnection {
    writer: Writer,
    /// Responses, with their arrival times.
    responses: mpsc::Receiver<(AppendFrameResponse, Instant)>,
    session: u64,
    validity: Arc<CertificateValidity>,
    _reader_task: AbortOnDropHandle<()>,
}

impl AppendConnection {
    fn is_usable(&self) -> bool {
        !self.validity.is_withdrawn() && !self.responses.is_closed()
    }
}

/// An append that awaits its response.
struct InFlightAppend {
    sent_at: Instant,
    bytes: usize,
    term: u64,
    committed: Option<LogPosition>,
}

impl Appender {
    pub(crate) fn new(transport: Arc<Transport>, target: Target, log_end: watch::Receiver<u64>) -> Self {
        Self {
            transport,
            target,
            log_end,
            connection: None,
            portion: ChunkSizer::of(INITIAL_CHUNK_BYTES, WINDOW_BYTES),
        }
    }

    /// Sends a stream of requests; yields their outcomes in order and ends with the first failure.
    pub(crate) async fn stream<'s, S>(
        &'s mut self,
        mut input: S,
    ) -> Result<BoxStream<'s, Outcome>, RPCError<LogTypes>>
    where
        S: Stream<Item = AppendEntriesRequest<LogTypes>> + Send + Unpin + 'static,
    {
        // openraft applies its backoff inside the request stream. Without waiting for the first request, a
        // node that is down would be dialed thousands of times per second.
        let Some(first) = input.next().await else {
            return Ok(stream::empty().boxed());
        };
        let mut connection = match self.connection.take() {
            Some(connection) if connection.is_usable() => connection,
            _ => self.connect().await?,
        };
        connection.session += 1;
        let session = Session {
            follower_index: match &first.prev_log_id {
                // This stream only carries the commit index, possibly to a follower that is receiving a
                // snapshot.
                _ if first.entries.is_empty() => u64::MAX,
                previous => previous.as_ref().map_or(0, |log_id| log_id.index),
            },
            purge_target: self.transport.purge_target.subscribe(),
            pacer: AppendPacer::new(self.log_end.clone()),
            appender: self,
            connection: Some(connection),
            input: Some(stream::iter([first]).chain(input).peekable()),
            rest: None,
            in_flight: VecDeque::new(),
            sent_bytes: 0,
            answered_at: Instant::now(),
            due: Instant::now(),
        };
        Ok(stream::unfold(session, |mut session| async {
            let outcome = session.next().await?;
            Some((outcome, session))
        })
        .boxed())
    }

    async fn connect(&self) -> Result<AppendConnection, RPCError<LogTypes>> {
        let Connection {
            mut reader,
            writer,
            validity,
            ..
        } = dial(&self.transport, &self.target, Lane::Append)
            .await
            .map_err(unreachable)?;
        let validity = Arc::new(validity);
        let still_in_force = Arc::clone(&validity);
        let (response_sender, responses) = mpsc::channel(WINDOW_REQUESTS * 2);
        let reader_task = Runtime::spawn(async move {
            while let Ok((response, _)) = reader
                .read_while_valid::<AppendFrameResponse>(&still_in_force)
                .await
            {
                if response_sender.send((response, Instant::now())).await.is_err() {
                    break;
                }
            }
        });
        Ok(AppendConnection {
            writer,
            responses,
            session: 0,
            validity,
            _reader_task: AbortOnDropHandle::new(reader_task),
        })
    }
}

/// One replication stream of openraft.
struct Session<'s, S: Stream> {
    appender: &'s mut Appender,
    /// `None` once the session has ended, and while a frame is half written.
    connection: Option<AppendConnection>,
    input: Option<Peekable<S>>,
    pacer: AppendPacer,
    /// The unsent remainder of a request that was split.
    rest: Option<AppendEntriesRequest<LogTypes>>,
    in_flight: VecDeque<InFlightAppend>,
    sent_bytes: usize,
    answered_at: Instant,
    due: Instant,
    /// The last index that the follower is known or assumed to have.
    follower_index: u64,
    purge_target: watch::Receiver<u64>,
}

enum Step {
    Answered(Option<(AppendFrameResponse, Instant)>),
    Requested(Option<AppendEntriesRequest<LogTypes>>),
    LeftBehind,
    TimedOut,
}

impl<S> Session<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<LogTypes>> + Send + Unpin + 'static,
{
    async fn next(&mut self) -> Option<Outcome> {
        loop {
            let activity = self.follower_activity();
            let connection = self.connection.as_mut()?;
            let open = self.in_flight.len() < WINDOW_REQUESTS
                && (self.in_flight.is_empty() || self.sent_bytes < WINDOW_BYTES);
            let has_input = self.input.is_some();
            if !has_input && self.in_flight.is_empty() {
                self.appender.connection = self.connection.take();
                return None;
            }
            let (input, rest, follower_index) = (&mut self.input, &mut self.rest, self.follower_index);
            let pacer = &mut self.pacer;
            let request = async {
                if rest.is_some() {
                    return rest.take();
                }
                pacer.wait_until_due(activity).await;
                let request = input.as_mut()?.next().await?;
                pacer.record_append(&request);
                Some(request)
            };
            let step = tokio::select! {
                biased;
                response = connection.responses.recv() => Step::Answered(response),
                request = request, if open && has_input => Step::Requested(request),
                () = wait_until_purged_past(&mut self.purge_target, follower_index) => Step::LeftBehind,
                () = tokio::time::sleep_until(self.due), if !self.in_flight.is_empty() => Step::TimedOut,
            };
            match step {
                Step::Requested(None) => self.input = None,
                Step::Requested(Some(request)) => {
                    if let Err(error) = self.send(request).await {
                        return Some(Err(unreachable(error)));
                    }
                }
                Step::Answered(Some((response, received_at))) if response.session == connection.session => {
                    return Some(self.handle_response(response, received_at));
                }
                Step::Answered(Some(_)) => {}
                Step::Answered(None) => {
                    self.connection = None;
                    return Some(Err(unreachable("the append connection broke")));
                }
                Step::LeftBehind => {
                    // Close the connection, because appends in flight would only delay the snapshot.
                    self.connection = None;
                    return Some(Err(unreachable(PURGED_MESSAGE)));
                }
                Step::TimedOut => {
                    self.connection = None;
                    self.appender.portion.on_timeout();
                    return Some(Err(unreachable(
                        "timed out waiting for the response to an append",
                    )));
                }
            }
        }
    }

    fn follower_activity(&self) -> FollowerActivity {
        let Appender {
            transport, target, ..
        } = &*self.appender;
        if !self.in_flight.is_empty() {
            FollowerActivity::Appending
        } else if target
            .raft_id
            .is_some_and(|peer| transport.recent_callers.contains(peer))
        {
            FollowerActivity::Serving
        } else {
            FollowerActivity::Idle
        }
    }

    /// Sends one portion. If this is canceled midway, the connection is dropped instead of reused.
    async fn send(&mut self, mut request: AppendEntriesRequest<LogTypes>) -> io::Result<()> {
        let rest = split_off_excess(&mut request, self.appender.portion.bytes());
        self.rest = rest.filter(|_| !self.has_input_ended());
        let (mut append, body) = Append::of(request);
        append.draining = self.appender.transport.host.drains();
        let mut connection = self.connection.take().ok_or(io::ErrorKind::NotConnected)?;
        if connection.validity.is_withdrawn() {
            return Err(connection.validity.withdrawn().await);
        }
        let pending_append = InFlightAppend {
            sent_at: Instant::now(),
            bytes: body.iter().map(bytes::Bytes::len).sum(),
            term: append.vote.term,
            committed: append.committed,
        };
        let frame = AppendFrame {
            session: connection.session,
            append,
        };
        let write = async {
            connection.writer.write(&frame, &body).await?;
            connection.writer.flush().await
        };
        tokio::select! {
            biased;
            write_result = write => write_result.inspect_err(|error| {
                if error.kind() == io::ErrorKind::TimedOut {
                    self.appender.portion.on_timeout();
                }
            })?,
            () = wait_until_purged_past(&mut self.purge_target, self.follower_index) => return Err(io::Error::other(PURGED_MESSAGE)),
        }
        self.connection = Some(connection);
        if self.in_flight.is_empty() {
            self.due = Instant::now() + RESPONSE_TIMEOUT;
        }
        metric::append_sent_bytes(pending_append.bytes);
        self.sent_bytes += pending_append.bytes;
        self.in_flight.push_back(pending_append);
        Ok(())
    }

    /// Whether openraft has ended the request stream, as it does when it probes a follower's log. It then
    /// resumes after the last response, so the rest of a split request would be sent twice.
    fn has_input_ended(&mut self) -> bool {
        let more = self
            .input
            .as_mut()
            .and_then(|input| Pin::new(input).peek().now_or_never());
        more.is_some_and(|more| more.is_none())
    }

    fn handle_response(&mut self, response: AppendFrameResponse, received_at: Instant) -> Outcome {
        self.due = Instant::now() + RESPONSE_TIMEOUT;
        let Some(pending_append) = self.in_flight.pop_front() else {
            self.connection = None;
            return Err(unreachable("received a response without a pending append"));
        };
        self.sent_bytes -= pending_append.bytes;
        // The link was busy with the previous append until that was answered.
        let start = pending_append.sent_at.max(self.answered_at);
        let latency = received_at.saturating_duration_since(start);
        self.appender.portion.on_response(pending_append.bytes, latency);
        self.answered_at = received_at;
        let outcome = match response.outcome {
            Ok(outcome) => outcome,
            Err(rejection) => {
                self.end();
                return Err(unreachable(rejection));
            }
        };
        if let AppendOutcome::Matched(position) = outcome {
            self.follower_index = position.map_or(0, |position| position.index);
            if let Some(peer) = self.appender.target.raft_id {
                self.appender.transport.acknowledgements.record_append(
                    peer,
                    pending_append.term,
                    position,
                    pending_append.committed,
                );
            }
        } else {
            self.end();
        }
        Ok(outcome.into())
    }

    /// Ends the session, and returns the connection for reuse.
    fn end(&mut self) {
        self.appender.connection = self.connection.take();
        self.input = None;
        self.rest = None;
    }
}

/// Splits off and returns the entries beyond `portion_bytes`. The first entry always stays.
fn split_off_excess(
    request: &mut AppendEntriesRequest<LogTypes>,
    portion_bytes: usize,
) -> Option<AppendEntriesRequest<LogTypes>> {
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        if let EntryPayload::Normal(Proposal(payload)) = &entry.payload {
            bytes += payload.len();
        }
        bytes <= portion_bytes
    };
    let entry_count = request.entries.iter().take_while(fits).count().max(1);
    if entry_count >= request.entries.len() {
        return None;
    }
    let entries = request.entries.split_off(entry_count);
    Some(AppendEntriesRequest {
        vote: request.vote,
        prev_log_id: request.entries.last().map(|entry| entry.log_id),
        entries,
        leader_commit: request.leader_commit,
    })
}

const PURGED_MESSAGE: &str = "the follower lacks entries that are being purged, and will get a snapshot";

/// Waits until the purge index passes the follower's position.
async fn wait_until_purged_past(purge_target: &mut watch::Receiver<u64>, follower_index: u64) {
    if purge_target
        .wait_for(|target| *target > follower_index)
        .await
        .is_err()
    {
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        node::lone::LoneNode,
        transport::{
            frame::{FrameReader, FrameWriter},
            messages::VoteRecord,
            network::ByteStream,
        },
        types::LogId,
    };
    use bytes::Bytes;
    use tokio::io::{duplex, split};

    /// A request with entries after index 4, with these payload sizes.
    fn request(payloads: &[usize]) -> AppendEntriesRequest<LogTypes> {
        let log_id = |index| LogId::from(LogPosition { term: 2, index });
        let entry = |(index, bytes): (u64, &usize)| Entry {
            log_id: log_id(index),
            payload: EntryPayload::Normal(Proposal(Bytes::from(vec![0; *bytes]))),
        };
        let vote = VoteRecord {
            term: 3,
            node: 1,
            committed: true,
        };
        AppendEntriesRequest {
            vote: vote.into(),
            prev_log_id: Some(log_id(4)),
            entries: (5..).zip(payloads).map(entry).collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn a_request_is_split_into_consecutive_chunks() {
        let mut next = Some(request(&[10, 20, 30, 100, 5, 5]));
        let mut portions = Vec::new();
        while let Some(mut portion) = next {
            next = split_off_excess(&mut portion, 50);
            let previous = portion.prev_log_id.map(|log_id| log_id.index);
            portions.push((previous, portion.entries.len()));
        }
        assert_eq!(portions, [(Some(4), 2), (Some(6), 1), (Some(7), 1), (Some(8), 2)]);
        assert!(split_off_excess(&mut request(&[]), 50).is_none());
    }

    #[tokio::test]
    async fn an_append_without_entries_waits_for_the_responses_or_a_new_entry() {
        let node = LoneNode::start().await;
        let target = Target {
            name: "b".into(),
            address: "b.invalid:1".into(),
            raft_id: None,
        };
        let log_end = watch::Sender::new(6);
        let mut appender = Appender::new(Arc::clone(&node.transport), target, log_end.subscribe());
        let (near, far) = duplex(1024);
        let (answering, responses) = mpsc::channel(1);
        appender.connection = Some(AppendConnection {
            writer: FrameWriter::new(split(Box::new(near) as Box<dyn ByteStream>).1),
            responses,
            session: 0,
            validity: Arc::new(CertificateValidity::always()),
            _reader_task: AbortOnDropHandle::new(Runtime::spawn(async {})),
        });
        let mut follower = FrameReader::new(far);
        let mut entries_received = || {
            let received = follower.read::<AppendFrame>().now_or_never()?;
            Some(received.expect("a frame").0.append.entries.len())
        };
        let respond = || {
            let matched = LogPosition { term: 2, index: 5 };
            let outcome = Ok(AppendOutcome::Matched(Some(matched)));
            let response = AppendFrameResponse { session: 1, outcome };
            answering
                .try_send((response, Instant::now()))
                .expect("it is taken");
        };

        let with_entry = request(&[1]);
        let mut without = request(&[]);
        without.prev_log_id = with_entry.entries.last().map(|entry| entry.log_id);
        let requests = stream::iter([with_entry, without]).chain(stream::pending());
        let mut outcomes = appender.stream(requests).await.expect("it is connected");
        let mut outcome = || outcomes.next().now_or_never();

        assert!(outcome().is_none());
        assert_eq!(entries_received(), Some(1));
        assert_eq!(entries_received(), None, "an answer is still due");

        // The log has another entry, which openraft's stream has not seen yet.
        log_end.send_replace(7);
        assert!(outcome().is_none());
        assert_eq!(entries_received(), Some(0));
        respond();
        assert!(matches!(outcome(), Some(Some(Ok(Ok(Some(matched))))) if matched.index == 5));
    }
}
