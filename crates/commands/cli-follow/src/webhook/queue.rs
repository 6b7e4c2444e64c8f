//! Reads the stream ahead of delivery, so that the next batch fills while a request is in flight.
//!
//! A batch is whatever is waiting. An event that arrives alone is therefore posted without delay.

use crate::CliError;
use conclave_client::{ClientError, Followed, Follower};
use std::sync::{Arc, OnceLock};
use tokio::{sync::mpsc, task::JoinHandle};

/// A CloudEvent, with the fields that the formats need.
#[derive(Debug)]
pub(super) struct Event {
    pub source: String,
    pub id: String,
    /// RFC 3339.
    pub time: String,
    /// The whole event: a JSON object on one line.
    pub json: String,
}

/// The events and heartbeats that were read but not yet delivered, in order. It holds at most two batches.
pub(super) struct EventQueue {
    pending: Vec<Item>,
    batch_events_max: usize,
    incoming: mpsc::Receiver<Item>,
    reader: JoinHandle<Result<(), ClientError>>,
    log_name: Arc<OnceLock<String>>,
}

/// An event or a heartbeat, and the stream's position after it.
struct Item {
    after: u64,
    event: Option<Event>,
}

impl Event {
    /// An ID that is also unique across clusters and streams.
    pub(super) fn unique_id(&self) -> String {
        format!("{}/{}", self.source, self.id)
    }
}

impl EventQueue {
    /// Starts reading. [`Follower::next`] is not cancel-safe, so it runs in a task of its own.
    pub(super) fn start(mut follower: Follower, batch_events_max: usize) -> Self {
        let (sender, incoming) = mpsc::channel(batch_events_max);
        let log_name = Arc::new(OnceLock::new());
        let shared_log_name = log_name.clone();
        let reader = tokio::spawn(async move {
            while let Some(stream_item) = follower.next().await? {
                if let Some(log_name) = follower.log_name() {
                    shared_log_name.get_or_init(|| log_name.to_owned());
                }
                if sender.send(Item::from(stream_item)).await.is_err() {
                    break;
                }
            }
            Ok(())
        });
        Self {
            pending: Vec::new(),
            batch_events_max,
            incoming,
            reader,
            log_name,
        }
    }

    /// The audit log that the events come from, once it is known.
    pub(super) fn log_name(&self) -> Option<&str> {
        self.log_name.get().map(String::as_str)
    }

    /// Waits until something is pending. Returns false once the stream has ended and everything was removed.
    pub(super) async fn fill(&mut self) -> bool {
        if self.pending.is_empty() {
            self.pending.extend(self.incoming.recv().await);
        }
        while self.pending.len() < self.batch_events_max
            && let Ok(item) = self.incoming.try_recv()
        {
            self.pending.push(item);
        }
        !self.pending.is_empty()
    }

    /// The oldest events, up to this size but at least one.
    ///
    /// It is empty if a heartbeat comes first. The stream's opening position is thus stored before the first
    /// request, and a crash during that request loses nothing even if the stream started at "now".
    pub(super) fn batch(&self, bytes_max: usize) -> Vec<&Event> {
        let mut batch = Vec::new();
        if self.pending.first().is_some_and(|item| item.event.is_none()) {
            return batch;
        }
        let mut bytes = 0;
        for event in self.pending.iter().filter_map(|item| item.event.as_ref()) {
            bytes += event.json.len() + EVENT_OVERHEAD_BYTES;
            if bytes > bytes_max && !batch.is_empty() {
                break;
            }
            batch.push(event);
        }
        batch
    }

    /// Removes this many events, and the heartbeats before the next event. Returns the position reached, if
    /// anything was removed.
    pub(super) fn remove(&mut self, events: usize) -> Option<u64> {
        let mut event_indexes = (0..self.pending.len()).filter(|&index| self.pending[index].event.is_some());
        let end = event_indexes.nth(events).unwrap_or(self.pending.len());
        self.pending.drain(..end).next_back().map(|item| item.after)
    }

    /// Returns the error that ended the stream, if any.
    pub(super) async fn finish(self) -> Result<(), CliError> {
        let result = self.reader.await;
        Ok(result.map_err(|error| CliError::Other(format!("cannot read the stream: {error}")))??)
    }
}

/// An upper bound on what a format adds to each event.
const EVENT_OVERHEAD_BYTES: usize = 200;

impl From<Followed> for Item {
    fn from(stream_item: Followed) -> Self {
        Self {
            after: stream_item.after,
            event: stream_item.event.map(|message| Event {
                source: message.event.source,
                id: message.event.id,
                time: message.event.time,
                json: message.json,
            }),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn event(id: u64) -> Event {
        Event {
            source: "conclave/0f/audit".to_owned(),
            id: id.to_string(),
            time: "2026-01-31T12:00:00.050Z".to_owned(),
            json: format!(r#"{{"id":"{id}"}}"#),
        }
    }

    /// A queue with an item for each position. Multiples of three are heartbeats.
    fn queue(positions: std::ops::Range<u64>) -> EventQueue {
        let item = |after: u64| Item {
            after,
            event: (!after.is_multiple_of(3)).then(|| event(after)),
        };
        EventQueue {
            pending: positions.map(item).collect(),
            batch_events_max: 100,
            incoming: mpsc::channel(1).1,
            reader: tokio::spawn(async { Ok(()) }),
            log_name: Arc::default(),
        }
    }

    fn ids(queue: &EventQueue, bytes_max: usize) -> Vec<&str> {
        queue.batch(bytes_max).iter().map(|event| &*event.id).collect()
    }

    #[tokio::test]
    async fn position_never_passes_an_undelivered_event() {
        let mut queue = queue(0..7);
        assert!(ids(&queue, usize::MAX).is_empty());
        assert_eq!(queue.remove(0), Some(0));
        assert_eq!(ids(&queue, usize::MAX), ["1", "2", "4", "5"]);
        assert_eq!(queue.remove(0), None);
        assert_eq!(queue.remove(1), Some(1));
        assert_eq!(queue.remove(1), Some(3));
        assert_eq!(queue.remove(2), Some(6));
        assert!(!queue.fill().await);
    }

    #[tokio::test]
    async fn batch_is_limited_in_bytes_but_never_empty() {
        let queue = queue(1..7);
        assert_eq!(ids(&queue, 0), ["1"]);
        assert_eq!(ids(&queue, 3 * EVENT_OVERHEAD_BYTES), ["1", "2"]);
    }
}
