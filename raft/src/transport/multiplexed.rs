//! Multiplexes concurrent requests to a node over one connection. Responses can arrive in any order.
//!
//! A link outlives its connections. It connects on the first request, and after a failure backs off
//! exponentially with jitter; requests fail immediately during the backoff. A caller can cancel at any time
//! without affecting the connection.

use super::{
    Target, Transport,
    connection::{Connection, dial},
    greeting::Lane,
    messages::{LinkRequest, LinkResponse, RequestMessage, ResponseMessage},
};
use crate::runtime::Runtime;
use bytes::Bytes;
use conclave_backoff::Backoff;
use openraft::AsyncRuntime;
use rand::RngExt;
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{Instant, timeout_at},
};

/// The maximum number of pending requests to one node.
pub(crate) const PENDING_REQUESTS_MAX: usize = 1024;

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A handle for sending requests to one node. Cheap to clone; dropping the last one closes the connection.
#[derive(Clone)]
pub(crate) struct Link {
    queue: mpsc::Sender<QueuedRequest>,
    in_flight: Arc<Semaphore>,
}

/// Why a request got no response.
#[derive(Debug, Clone)]
pub(crate) enum LinkError {
    /// No connection, or it broke.
    Unreachable(String),
    /// The deadline passed.
    TimedOut,
    /// Too many requests to that node are pending.
    Busy,
}

impl std::fmt::Display for LinkError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unreachable(reason) => f.write_str(reason),
            Self::TimedOut => f.write_str("the request timed out"),
            Self::Busy => f.write_str("too many requests are pending"),
        }
    }
}

impl Link {
    /// Creates a link, which connects on the first request.
    pub(crate) fn start(transport: &Arc<Transport>, target: Target, lane: Lane) -> Self {
        let (queue, questions) = mpsc::channel(PENDING_REQUESTS_MAX);
        let link = Self {
            queue,
            in_flight: Arc::new(Semaphore::new(PENDING_REQUESTS_MAX)),
        };
        let speaker = LinkTask {
            transport: Arc::downgrade(transport),
            target,
            lane,
            questions,
        };
        transport.spawn(speaker.run());
        link
    }

    /// Sends a request, and waits for the response until the deadline.
    pub(crate) async fn request(
        &self,
        question: RequestMessage,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(ResponseMessage, Bytes), LinkError> {
        let permit = Arc::clone(&self.in_flight)
            .try_acquire_owned()
            .map_err(|_| LinkError::Busy)?;
        let (response_sender, response_receiver) = oneshot::channel();
        let request = QueuedRequest {
            question,
            body,
            waiter: Waiter {
                response_sender,
                _permit: permit,
            },
        };
        self.queue.try_send(request).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => LinkError::Busy,
            mpsc::error::TrySendError::Closed(_) => LinkError::Unreachable("this node is stopping".into()),
        })?;
        match timeout_at(deadline, response_receiver).await {
            Err(_) => Err(LinkError::TimedOut),
            Ok(Err(_)) => Err(LinkError::Unreachable("the connection was closed".into())),
            Ok(Ok(response)) => response,
        }
    }
}

struct QueuedRequest {
    question: RequestMessage,
    body: Bytes,
    waiter: Waiter,
}

/// A caller that is waiting for a response.
struct Waiter {
    response_sender: oneshot::Sender<Result<(ResponseMessage, Bytes), LinkError>>,
    _permit: OwnedSemaphorePermit,
}

impl Waiter {
    fn fail(self, reason: &str) {
        // The caller may have canceled.
        let _ = self
            .response_sender
            .send(Err(LinkError::Unreachable(reason.to_owned())));
    }
}

/// The task behind a link.
struct LinkTask {
    transport: Weak<Transport>,
    target: Target,
    lane: Lane,
    questions: mpsc::Receiver<QueuedRequest>,
}

impl LinkTask {
    async fn run(mut self) {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut next_dial = Instant::now();
        let mut reason = String::new();
        while let Some(first) = self.questions.recv().await {
            if Instant::now() < next_dial {
                first.waiter.fail(&reason);
                continue;
            }
            let Some(transport) = self.transport.upgrade() else {
                return;
            };
            let dial_result = dial(&transport, &self.target, self.lane).await;
            drop(transport);
            let new_reason = match dial_result {
                Ok(connection) => {
                    if reason.is_empty() {
                        tracing::debug!(peer = %self.target.name, lane = ?self.lane, "connected");
                    } else {
                        tracing::info!(peer = %self.target.name, lane = ?self.lane, "reconnected to node");
                    }
                    backoff.reset();
                    reason.clear();
                    run_connection(connection, first, &mut self.questions).await
                }
                Err(error) => {
                    first.waiter.fail(&error.to_string());
                    error.to_string()
                }
            };
            if self.questions.is_closed() {
                return; // the link was dropped
            }
            if new_reason != reason {
                tracing::warn!(peer = %self.target.name, lane = ?self.lane, reason = %new_reason, "no connection to node");
                reason = new_reason;
            }
            next_dial = Instant::now() + jittered(backoff.pause());
            while let Ok(request) = self.questions.try_recv() {
                request.waiter.fail(&reason);
            }
        }
    }
}

/// Sends requests and dispatches responses until the connection ends, and returns the reason.
async fn run_connection(
    connection: Connection,
    first: QueuedRequest,
    questions: &mut mpsc::Receiver<QueuedRequest>,
) -> String {
    let Connection {
        mut reader,
        mut writer,
        validity,
        ..
    } = connection;
    let waiters = Mutex::new(BTreeMap::<u64, Waiter>::new());
    let lock_waiters = || waiters.lock().unwrap_or_else(PoisonError::into_inner);
    let write = async {
        let mut next_id = 0_u64;
        let mut next = Some(first);
        loop {
            let queued_request = match next.take() {
                Some(queued_request) => queued_request,
                None => match questions.recv().await {
                    Some(queued_request) => queued_request,
                    None => return Ok(()),
                },
            };
            if !queued_request.waiter.response_sender.is_closed() {
                next_id += 1;
                {
                    let mut waiters = lock_waiters();
                    waiters.retain(|_, waiter| !waiter.response_sender.is_closed());
                    waiters.insert(next_id, queued_request.waiter);
                }
                let request = LinkRequest {
                    id: next_id,
                    question: queued_request.question,
                };
                writer.write(&request, &[queued_request.body]).await?;
            }
            next = questions.try_recv().ok();
            if next.is_none() {
                writer.flush().await?;
            }
        }
    };
    let read = async {
        loop {
            let (response, body) = reader.read::<LinkResponse>().await?;
            if let Some(waiter) = lock_waiters().remove(&response.id) {
                // The caller may have canceled.
                let _ = waiter.response_sender.send(Ok((response.reply, body)));
            }
        }
    };
    let outcome: io::Result<()> = tokio::select! {
        biased;
        outcome = read => outcome,
        outcome = write => outcome,
        withdrawn = validity.withdrawn() => Err(withdrawn),
    };
    let reason = outcome.map_or_else(
        |error| format!("the connection broke: {error}"),
        |()| "closed".into(),
    );
    for (_, waiter) in std::mem::take(&mut *lock_waiters()) {
        waiter.fail(&reason);
    }
    reason
}

/// Randomizes a duration by ±25%, so that nodes do not act in lockstep.
pub(crate) fn jittered(length: Duration) -> Duration {
    length * Runtime::thread_rng().random_range(768..1280) / 1024
}
