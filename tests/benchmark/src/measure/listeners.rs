//! Readers of the audit stream, each with its own task and connection. They parse only the event IDs, so that
//! they take little CPU from the nodes on the same host.

use crate::BenchmarkError;
use conclave_load::{Measurement, Target};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::watch,
    task::JoinSet,
};
use tokio_rustls::client::TlsStream;

/// A set of open streams.
pub(crate) struct Listeners {
    tasks: JoinSet<Deliveries>,
    is_over: watch::Sender<bool>,
}

/// What one stream delivered.
#[derive(Default)]
pub(crate) struct Deliveries {
    arrivals: Vec<Arrival>,
    /// Whether the node closed the stream.
    pub was_disconnected: bool,
}

/// The time by which all events up to an ID had arrived, the last one perhaps partially.
struct Arrival {
    /// In Unix milliseconds.
    at_ms: u64,
    through: u64,
}

/// The size of each task's read buffer.
const BUFFER_BYTES: usize = 16 << 10;

impl Listeners {
    /// Opens `count` streams of new audit entries on a node.
    ///
    /// # Errors
    /// Fails if one is rejected.
    pub(crate) async fn open(target: &Target, count: usize) -> Result<Self, BenchmarkError> {
        let (mut tasks, is_over) = (JoinSet::new(), watch::Sender::new(false));
        for _ in 0..count {
            let stream = open(target).await?;
            tasks.spawn(listen(stream, is_over.subscribe()));
        }
        Ok(Self { tasks, is_over })
    }

    /// Closes the streams and returns what each delivered.
    pub(crate) async fn close(self) -> Vec<Deliveries> {
        self.is_over.send_replace(true);
        self.tasks.join_all().await
    }
}

impl Deliveries {
    /// Adds each event's delivery lag to `lags`. `recorded_ms` has the times of the entries after sequence
    /// number `after`. Returns how many never arrived.
    pub(crate) fn add_lags(&self, after: u64, recorded_ms: &[u64], lags: &mut Measurement) -> usize {
        let mut waited_for = recorded_ms.iter().zip(after + 1..).peekable();
        for arrival in &self.arrivals {
            while let Some((recorded_ms, _)) = waited_for.next_if(|(_, number)| *number <= arrival.through) {
                lags.succeeded(Duration::from_millis(arrival.at_ms.saturating_sub(*recorded_ms)));
            }
        }
        waited_for.count()
    }
}

async fn open(target: &Target) -> Result<TlsStream<TcpStream>, BenchmarkError> {
    let mut stream = target.connect().await?;
    let host = target.authority();
    let request = format!("GET /conclave/v1/audit/stream HTTP/1.1\r\nhost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let count = stream.read(&mut buffer).await?;
    let response = String::from_utf8_lossy(&buffer[..count]);
    if response.starts_with("HTTP/1.1 200 ") {
        Ok(stream)
    } else {
        Err(format!("the node rejected a stream: {response}").into())
    }
}

async fn listen(mut stream: TlsStream<TcpStream>, mut is_over: watch::Receiver<bool>) -> Deliveries {
    let mut deliveries = Deliveries::default();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = tokio::select! {
            read = stream.read(&mut buffer) => read,
            _ = is_over.changed() => return deliveries,
        };
        let Ok(count @ 1..) = read else {
            deliveries.was_disconnected = true;
            return deliveries;
        };
        if let Some(through) = last_event_id(&buffer[..count]) {
            let at_ms = now_ms();
            deliveries.arrivals.push(Arrival { at_ms, through });
        }
    }
}

/// Returns the last complete event ID in these bytes.
fn last_event_id(bytes: &[u8]) -> Option<u64> {
    const FIELD: &[u8] = b"\nid: ";
    let start = bytes.windows(FIELD.len()).rposition(|window| window == FIELD)?;
    let (before, value) = bytes.split_at(start);
    let value = &value[FIELD.len()..];
    match value.iter().position(|byte| *byte == b'\n') {
        Some(end) => std::str::from_utf8(&value[..end]).ok()?.parse().ok(),
        // This ID is cut off, so use the previous one.
        None => last_event_id(before),
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_complete_event_id_is_used() {
        let text = b"1f\r\nid: 7\ndata: {}\n\nid: 8\ndata: {}\n\n\r\n1f\r\nid: 1";
        assert_eq!(last_event_id(text), Some(8));
        assert_eq!(last_event_id(&text[..12]), Some(7));
        assert_eq!(last_event_id(b"data: {}\n\n"), None);
    }

    #[test]
    fn each_event_has_its_own_lag_and_missing_events_are_counted() {
        let arrival = |at_ms, through| Arrival { at_ms, through };
        let deliveries = Deliveries {
            arrivals: vec![arrival(100, 4), arrival(110, 6), arrival(130, 7)],
            was_disconnected: false,
        };
        let mut lags = Measurement::new(Duration::from_secs(1));
        // The entries are 5 to 9.
        assert_eq!(deliveries.add_lags(4, &[100, 105, 110, 120, 120], &mut lags), 2);
        assert_eq!(lags.operations(), 3);
        assert!((lags.latency_ms(0.01) - 5.0).abs() < 0.1);
        assert!((lags.latency_ms(1.0) - 20.0).abs() < 0.1);
    }
}
