//! The simulated network: turmoil's connections, instrumented and with TCP's timeouts.
//!
//! turmoil delays and drops messages but never retransmits, so a connection that lost one would stall
//! forever. Real TCP would resume or time out after five seconds (the product's setting: see `tls_network`).
//! Here such a connection fails five seconds after the loss began, and resumes if its messages were only
//! held. The network authenticates peers by name, and adds bandwidth limits, which turmoil lacks.

use super::history::{Event, History, SimTimeUs, now};
use conclave_raft::transport::{
    certificate_validity::CertificateValidity,
    network::{AuthenticatedStream, Incoming, Listener, Network, StreamOpenError},
};
use futures::{FutureExt, future::BoxFuture, ready};
use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};
use turmoil::net::{TcpListener, TcpStream};

/// Where every machine listens.
pub(crate) const PORT: u16 = 1;

/// The time after which TCP abandons an unresponsive connection.
const TCP_TIMEOUT_US: u64 = 5_000_000;
/// How often a silent connection checks for that timeout.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The chunk size of writes on a link with limited bandwidth.
const THROTTLED_CHUNK_BYTES: usize = 256;

/// The name of a machine.
pub(crate) fn name(node: usize) -> String {
    format!("node-{node}")
}

fn number(name: &str) -> io::Result<usize> {
    let number = name.strip_prefix("node-").and_then(|number| number.parse().ok());
    number.ok_or_else(|| io::Error::other(format!("no machine is called {name}")))
}

/// When messages between two machines were last lost. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct MessageLosses(Arc<Mutex<BTreeMap<(usize, usize), SimTimeUs>>>);

impl MessageLosses {
    /// Messages between the two may be lost from now on.
    pub(crate) fn record(&self, a: usize, b: usize, at: SimTimeUs) {
        let mut losses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        losses.insert((a.min(b), a.max(b)), at);
    }

    /// Whether a connection opened at `since` has timed out after a loss.
    fn has_timed_out(&self, a: usize, b: usize, since: SimTimeUs) -> bool {
        let losses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let lost = losses.get(&(a.min(b), a.max(b)));
        lost.is_some_and(|&lost| lost >= since && now() >= lost + TCP_TIMEOUT_US)
    }
}

/// The bandwidth limits between machines, per connection and direction. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct BandwidthLimits(Arc<Mutex<BTreeMap<(usize, usize), u64>>>);

impl BandwidthLimits {
    /// Sets the bandwidth between two machines; `None` removes the limit.
    pub(crate) fn set(&self, a: usize, b: usize, bytes_per_s: Option<u64>) {
        let mut rates = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match bytes_per_s {
            Some(bytes_per_s) => rates.insert((a.min(b), a.max(b)), bytes_per_s),
            None => rates.remove(&(a.min(b), a.max(b))),
        };
    }

    fn of(&self, a: usize, b: usize) -> Option<u64> {
        let rates = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        rates.get(&(a.min(b), a.max(b))).copied()
    }
}

/// One machine's dialer.
pub(crate) struct SimulatedNetwork {
    node: usize,
    losses: MessageLosses,
    rates: BandwidthLimits,
    history: History,
}

/// One machine's listener.
pub(crate) struct SimulatedListener {
    node: usize,
    listener: TcpListener,
    losses: MessageLosses,
    rates: BandwidthLimits,
    history: History,
}

/// Creates the current machine's dialer and listener.
pub(crate) async fn listen(
    node: usize,
    losses: &MessageLosses,
    rates: &BandwidthLimits,
    history: &History,
) -> io::Result<(SimulatedNetwork, SimulatedListener)> {
    let network = SimulatedNetwork {
        node,
        losses: losses.clone(),
        rates: rates.clone(),
        history: history.clone(),
    };
    let listener = SimulatedListener {
        node,
        listener: TcpListener::bind(("0.0.0.0", PORT)).await?,
        losses: losses.clone(),
        rates: rates.clone(),
        history: history.clone(),
    };
    Ok((network, listener))
}

impl Network for SimulatedNetwork {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<AuthenticatedStream, StreamOpenError>> {
        async move {
            let (peer, _) = address.split_once(':').unwrap_or((address, ""));
            let to = number(peer)?;
            let stream = TcpStream::connect((peer.to_owned(), PORT)).await?;
            Ok(authenticated_stream(
                stream,
                (self.node, to),
                &self.losses,
                &self.rates,
                &self.history,
            ))
        }
        .boxed()
    }
}

impl Listener for SimulatedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Incoming>> {
        async {
            let (stream, from) = self.listener.accept().await?;
            let peer = turmoil::reverse_lookup(from.ip());
            let from = number(&peer.ok_or(io::ErrorKind::NotConnected)?)?;
            let proven = authenticated_stream(
                stream,
                (self.node, from),
                &self.losses,
                &self.rates,
                &self.history,
            );
            Ok(Incoming {
                from: name(from),
                proving: std::future::ready(Ok(proven)).boxed(),
            })
        }
        .boxed()
    }
}

fn authenticated_stream(
    stream: TcpStream,
    (own, peer): (usize, usize),
    losses: &MessageLosses,
    rates: &BandwidthLimits,
    history: &History,
) -> AuthenticatedStream {
    let watched = WatchedStream {
        stream,
        own,
        peer,
        since: now(),
        look: Box::pin(sleep(TIMEOUT_CHECK_INTERVAL)),
        busy: None,
        losses: losses.clone(),
        rates: rates.clone(),
        history: history.clone(),
    };
    AuthenticatedStream {
        node_name: name(peer),
        stream: Box::new(watched),
        in_force: CertificateValidity::always(),
    }
}

/// A connection whose bytes are counted.
struct WatchedStream {
    stream: TcpStream,
    own: usize,
    peer: usize,
    since: SimTimeUs,
    look: Pin<Box<Sleep>>,
    /// Pending while the last write still occupies a link with limited bandwidth.
    busy: Option<Pin<Box<Sleep>>>,
    losses: MessageLosses,
    rates: BandwidthLimits,
    history: History,
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(cx, buffer) {
            self.history.record(Event::Received {
                by: self.own,
                from: self.peer,
                bytes: buffer.filled().len() - before,
            });
            return Poll::Ready(read);
        }
        loop {
            ready!(self.look.as_mut().poll(cx));
            if self.losses.has_timed_out(self.own, self.peer, self.since) {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.look = Box::pin(sleep(TIMEOUT_CHECK_INTERVAL));
        }
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if let Some(busy) = &mut self.busy {
            ready!(busy.as_mut().poll(cx));
            self.busy = None;
        }
        let rate = self.rates.of(self.own, self.peer);
        let length = rate.map_or(bytes.len(), |_| bytes.len().min(THROTTLED_CHUNK_BYTES));
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &bytes[..length]))?;
        if let Some(bytes_per_s) = rate {
            let takes = Duration::from_secs_f64(written as f64 / bytes_per_s as f64);
            self.busy = Some(Box::pin(sleep(takes)));
        }
        self.history.record(Event::Sent {
            from: self.own,
            to: self.peer,
            bytes: written,
        });
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
