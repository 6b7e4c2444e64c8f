//! The production [`Network`]: mutual TLS 1.3 over TCP.

use super::{
    network::{AuthenticatedStream, Incoming, Listener, Network, StreamOpenError},
    tls::{NodeTls, TlsConfigs, placeholder_server_name},
};
use conclave_files::certificate_flaws::describe_io_error;
use futures::{FutureExt, future::BoxFuture};
use rustls_pki_types::CertificateDer;
use std::{
    io, net,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::{
    io::BufReader,
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsStream;

/// The TCP user timeout: a connection is closed if sent data stays unacknowledged for this long.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(5);
/// The idle time before TCP keepalive probes start.
const TCP_KEEPALIVE: Duration = Duration::from_secs(5);

/// The read buffer size. rustls alone reads 4 KiB at a time, which is much less than a typical entry.
const READ_BYTES: usize = 32 * 1024;

/// A [`Network`] of TCP connections that are authenticated with node certificates.
pub struct TlsNetwork {
    tls: Arc<NodeTls>,
}

/// The [`Listener`] for a [`TlsNetwork`].
pub struct TlsListener {
    tls: Arc<NodeTls>,
    listener: TcpListener,
}

/// Creates a node's network and listener from a bound TCP socket. Must be called within the tokio runtime.
///
/// # Errors
/// The socket cannot be used.
pub fn over_tcp(tls: NodeTls, listener: net::TcpListener) -> io::Result<(TlsNetwork, TlsListener)> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let tls = Arc::new(tls);
    let tls_listener = TlsListener {
        tls: Arc::clone(&tls),
        listener,
    };
    Ok((TlsNetwork { tls }, tls_listener))
}

impl TlsNetwork {
    /// A network for a process that only connects to nodes.
    pub fn without_listener(tls: NodeTls) -> Self {
        Self { tls: Arc::new(tls) }
    }
}

impl Network for TlsNetwork {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<AuthenticatedStream, StreamOpenError>> {
        async move {
            let tcp = TcpStream::connect(address).await?;
            set_socket_options(&tcp)?;
            let certificates = self.tls.current();
            let stream = certificates
                .connector()
                .connect(
                    placeholder_server_name(),
                    BufReader::with_capacity(READ_BYTES, tcp),
                )
                .await
                .map_err(explain_handshake_error)?;
            authenticated_stream(&self.tls, &certificates, stream.into(), address)
        }
        .boxed()
    }

    fn reload(&self) -> Result<(), String> {
        self.tls.reload().map_err(|error| error.to_string())
    }

    fn expires(&self) -> Option<SystemTime> {
        Some(self.tls.current().expires())
    }
}

impl Listener for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Incoming>> {
        async {
            let (tcp, from) = self.listener.accept().await?;
            let tls = Arc::clone(&self.tls);
            let handshake = async move {
                set_socket_options(&tcp)?;
                let certificates = tls.current();
                let tcp = BufReader::with_capacity(READ_BYTES, tcp);
                let stream = certificates
                    .acceptor()
                    .accept(tcp)
                    .await
                    .map_err(explain_handshake_error)?;
                authenticated_stream(&tls, &certificates, stream.into(), &from.to_string())
            };
            Ok(Incoming {
                from: from.to_string(),
                proving: handshake.boxed(),
            })
        }
        .boxed()
    }
}

/// Makes a handshake error readable. The kind is `PermissionDenied` if the peer's certificate was rejected.
fn explain_handshake_error(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
    let kind = match cause {
        Some(rustls::Error::InvalidCertificate(_)) => io::ErrorKind::PermissionDenied,
        _ => error.kind(),
    };
    io::Error::new(kind, describe_io_error(&error))
}

fn authenticated_stream(
    tls: &NodeTls,
    certificates: &TlsConfigs,
    stream: TlsStream<BufReader<TcpStream>>,
    peer: &str,
) -> Result<AuthenticatedStream, StreamOpenError> {
    let proof: Option<&[CertificateDer<'_>]> = stream.get_ref().1.peer_certificates();
    Ok(AuthenticatedStream {
        node_name: tls.peer_name(proof)?,
        in_force: certificates.track_validity(proof, peer)?,
        stream: Box::new(stream),
    })
}

/// Sets socket options so that small frames are sent immediately and a dead peer is detected.
fn set_socket_options(tcp: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    tcp.set_nodelay(true)?;
    sockopt::set_socket_keepalive(tcp, true)?;
    sockopt::set_tcp_keepidle(tcp, TCP_KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(tcp, Duration::from_secs(1))?;
    sockopt::set_tcp_user_timeout(tcp, TCP_USER_TIMEOUT.as_millis() as u32)?;
    Ok(())
}
