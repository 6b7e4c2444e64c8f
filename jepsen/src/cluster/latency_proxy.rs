//! A TCP proxy that adds latency and limits bandwidth, because not every kernel has netem. It runs in a
//! node's namespace and relays the connections that the node opens to its peers.
//!
//! ```text
//! node K ──▶ peer:8201   REDIRECT   ▶ 127.0.0.1:(9000 + peer)   this program   ──delay──▶ peer:8201
//! ```
//! The proxy's own connections are recognized by their local ports and are not redirected. Existing
//! connections are reset when the fault begins, and the proxy's when it ends. `Links::rules` has the iptables
//! rules.

use crate::HarnessError;
use std::{
    io::Read,
    net::{Ipv4Addr, SocketAddr},
    process::{Child, Command, Stdio},
    str::FromStr,
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

/// The latency and bandwidth of a link, in each direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkSpeed {
    pub delay_ms: u64,
    /// The bandwidth per connection. `None` is unlimited.
    pub kib_per_s: Option<u64>,
}

impl LinkSpeed {
    /// Combines the higher latency with the lower bandwidth.
    pub(super) fn slower_of(self, other: Self) -> Self {
        let rates = self.kib_per_s.into_iter().chain(other.kib_per_s);
        Self {
            delay_ms: self.delay_ms.max(other.delay_ms),
            kib_per_s: rates.min(),
        }
    }
}

/// One link that a proxy slows. Its text form is `PORT/ADDRESS/DELAY_MS/KIB_PER_S`, with 0 for unlimited
/// bandwidth.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlowLink {
    /// The port on which the proxy listens.
    pub port: u16,
    pub to: SocketAddr,
    pub pace: LinkSpeed,
}

impl std::fmt::Display for SlowLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let LinkSpeed { delay_ms, kib_per_s } = self.pace;
        write!(
            f,
            "{}/{}/{delay_ms}/{}",
            self.port,
            self.to,
            kib_per_s.unwrap_or(0)
        )
    }
}

impl FromStr for SlowLink {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || format!("{text:?} is not PORT/ADDRESS/DELAY_MS/KIB_PER_S");
        let parts: Vec<&str> = text.split('/').collect();
        let &[port, to, delay_ms, rate] = &parts[..] else {
            return Err(malformed());
        };
        let rate: u64 = rate.parse().map_err(|_| malformed())?;
        Ok(Self {
            port: port.parse().map_err(|_| malformed())?,
            to: to.parse().map_err(|_| malformed())?,
            pace: LinkSpeed {
                delay_ms: delay_ms.parse().map_err(|_| malformed())?,
                kib_per_s: (rate > 0).then_some(rate),
            },
        })
    }
}

/// A proxy process in a node's namespace. It exits when this is dropped or the harness exits.
pub(super) struct Proxy {
    child: Child,
}

impl Proxy {
    /// Starts a proxy and waits until it listens.
    pub(super) fn start(namespace: &str, links: &[SlowLink]) -> Result<Self, HarnessError> {
        let program =
            std::env::current_exe().map_err(|error| HarnessError::with_context("this program", error))?;
        let about = |error: std::io::Error| HarnessError::with_context(program.display(), error);
        let mut child = Command::new("ip")
            .args(["netns", "exec", namespace])
            .arg(&program)
            .arg("slow-links")
            .args(links.iter().map(SlowLink::to_string))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(about)?;
        let mut listens = [0];
        let mut stdout = child.stdout.take().expect("stdout is piped");
        let read_result = stdout.read_exact(&mut listens);
        let proxy = Self { child };
        read_result.map_err(about)?;
        Ok(proxy)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the port on which a proxy accepts connections for a peer.
pub(super) fn port(peer: usize) -> u16 {
    FIRST_PORT + u16::try_from(peer).expect("there are few nodes")
}

/// The local ports of a proxy's own connections, below the kernel's ephemeral range.
pub(super) const OWN_PORTS: std::ops::RangeInclusive<u16> = 20_000..=29_999;
const FIRST_PORT: u16 = 9_001;
/// A connection buffers at most `MAX_CHUNKS` chunks of this size in each direction.
const CHUNK_BYTES: usize = 16 << 10;
const MAX_CHUNKS: usize = 256;

/// The main function of the [`Proxy`] process. It prints one byte once it listens, and exits when its
/// standard input closes.
///
/// # Errors
/// Fails if it cannot listen.
pub fn run_proxy(links: &[SlowLink]) -> Result<(), HarnessError> {
    // Leave the terminal's session, so that Ctrl-C reaches only the harness.
    let _ = rustix::process::setsid();
    let about = |error: std::io::Error| HarnessError::with_context("slow links", error);
    tokio::runtime::Runtime::new().map_err(about)?.block_on(async {
        for link in links {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, link.port));
            tokio::spawn(serve(listener.await.map_err(about)?, link.to, link.pace));
        }
        let mut out = tokio::io::stdout();
        out.write_all(b".").await.map_err(about)?;
        out.flush().await.map_err(about)?;
        let mut rest = Vec::new();
        let _ = tokio::io::stdin().read_to_end(&mut rest).await;
        // Dropping the runtime would wait forever for its stdin thread.
        std::process::exit(0)
    })
}

async fn serve(listener: TcpListener, to: SocketAddr, pace: LinkSpeed) {
    loop {
        if let Ok((inner, _)) = listener.accept().await {
            tokio::spawn(async move {
                // Simulate the round trip of the TCP handshake.
                sleep(Duration::from_millis(2 * pace.delay_ms)).await;
                if let Ok(outer) = connect(to).await {
                    relay(inner, outer, pace).await;
                }
            });
        }
    }
}

/// Connects from one of [`OWN_PORTS`].
async fn connect(to: SocketAddr) -> std::io::Result<TcpStream> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let count = OWN_PORTS.end() - OWN_PORTS.start() + 1;
    let mut tries = 0;
    loop {
        tries += 1;
        let own = OWN_PORTS.start() + NEXT.fetch_add(1, Ordering::Relaxed) % count;
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::UNSPECIFIED, own).into())?;
        match socket.connect(to).await {
            // A recently closed connection still uses this port.
            Err(error) if error.kind() == std::io::ErrorKind::AddrNotAvailable && tries < 100 => {}
            connected => return connected,
        }
    }
}

/// Relays in both directions until either connection closes.
async fn relay(inner: TcpStream, outer: TcpStream, pace: LinkSpeed) {
    for stream in [&inner, &outer] {
        // Nagle's algorithm would add its own delay.
        let _ = stream.set_nodelay(true);
    }
    let (from_inner, to_inner) = inner.into_split();
    let (from_outer, to_outer) = outer.into_split();
    tokio::select! {
        () = forward_with_delay(from_inner, to_outer, pace) => {}
        () = forward_with_delay(from_outer, to_inner, pace) => {}
    }
}

async fn forward_with_delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, pace: LinkSpeed) {
    let (came, mut waiting) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_CHUNKS);
    let read = async move {
        loop {
            let mut piece = vec![0; CHUNK_BYTES];
            match from.read(&mut piece).await {
                Ok(bytes) if bytes > 0 => piece.truncate(bytes),
                _ => return,
            }
            let due = Instant::now() + Duration::from_millis(pace.delay_ms);
            if came.send((due, piece)).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, piece)) = waiting.recv().await {
            sleep_until(due).await;
            if to.write_all(&piece).await.is_err() {
                return;
            }
            if let Some(kib_per_s) = pace.kib_per_s {
                let bytes = u64::try_from(piece.len()).unwrap_or(u64::MAX);
                sleep(Duration::from_micros(
                    bytes.saturating_mul(977) / kib_per_s.max(1),
                ))
                .await;
            }
        }
    };
    tokio::join!(read, write);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_link_round_trips_as_text() {
        for kib_per_s in [None, Some(64)] {
            let link = SlowLink {
                port: port(1),
                to: "10.213.0.12:8201".parse().expect("an address"),
                pace: LinkSpeed {
                    delay_ms: 50,
                    kib_per_s,
                },
            };
            assert_eq!(link.to_string().parse(), Ok(link));
        }
        assert!("9001/10.213.0.12/50/0".parse::<SlowLink>().is_err());
    }

    #[tokio::test]
    async fn a_connection_carries_no_more_than_its_rate() {
        let there = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let to = there.local_addr().expect("its address");
        let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let at = proxy.local_addr().expect("its address");
        let pace = LinkSpeed {
            delay_ms: 0,
            kib_per_s: Some(256),
        };
        let serving = tokio::spawn(serve(proxy, to, pace));
        let mut here = TcpStream::connect(at).await.expect("it connects");
        let sending = tokio::spawn(async move {
            here.write_all(&[7; 128 << 10]).await.expect("it writes");
            here
        });
        let (mut other, _) = there.accept().await.expect("a connection");
        let began = Instant::now();
        let mut buffer = vec![0; 128 << 10];
        other.read_exact(&mut buffer).await.expect("it arrives");
        // There is no pause after the last chunk.
        assert!(began.elapsed() >= Duration::from_millis(400));
        drop(sending.await);
        serving.abort();
    }

    #[tokio::test]
    async fn bytes_arrive_in_order_and_late() {
        let there = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let to = there.local_addr().expect("its address");
        let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let at = proxy.local_addr().expect("its address");
        let pace = LinkSpeed {
            delay_ms: 100,
            kib_per_s: None,
        };
        let serving = tokio::spawn(serve(proxy, to, pace));
        let began = Instant::now();
        let mut here = TcpStream::connect(at).await.expect("it connects");
        here.write_all(b"one two").await.expect("it writes");
        let (mut other, _) = there.accept().await.expect("a connection");
        let mut buffer = [0; 7];
        other.read_exact(&mut buffer).await.expect("it arrives");
        assert_eq!(&buffer, b"one two");
        other.write_all(b"three").await.expect("it answers");
        let mut reply = [0; 5];
        here.read_exact(&mut reply).await.expect("it comes back");
        assert_eq!(&reply, b"three");
        // One round trip for the handshake, and one for the data.
        assert!(began.elapsed() >= Duration::from_millis(400));
        drop(other);
        assert_eq!(here.read(&mut reply).await.expect("an end"), 0);
        serving.abort();
    }
}
