//! The TCP listener, with an optional second socket without TLS: accepts connections within the limits, and shuts them down gracefully.

use super::{
    connection::{self, CloseTriggers, log_rejected_connection},
    listener_limits::ListenerLimits,
    proxies::{Peer, Proxies},
    proxy_protocol,
    request_guard::RequestGuard,
    requests::Requests,
    source_limits::{SourceLimitError, SourceLimits, SourcePermit},
    tls::Tls,
};
use axum::Router;
use conclave_config::ProxySection;
use conclave_raft::transport::log_throttle::LogThrottle;
use futures::{StreamExt, stream::FuturesUnordered};
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

const LOG_TARGET: &str = "conclave::server::listener";

/// A bound listener that is not accepting yet.
pub struct Listener {
    socket: TcpListener,
    /// The socket without TLS. Both sockets share the limits.
    plain_socket: Option<TcpListener>,
    proxies: Proxies,
    tls: Arc<Tls>,
    limits: ListenerLimits,
    serves_console: bool,
}

impl Listener {
    pub async fn bind(address: SocketAddr, tls: Arc<Tls>, limits: ListenerLimits) -> io::Result<Self> {
        Ok(Self {
            socket: TcpListener::bind(address).await?,
            plain_socket: None,
            proxies: Proxies::default(),
            tls,
            limits,
            serves_console: false,
        })
    }

    /// Sets whether pages of the listener's own origin may send requests. By default they may not.
    #[must_use]
    pub fn with_console(self, serves_console: bool) -> Self {
        Self {
            serves_console,
            ..self
        }
    }

    /// Trusts these proxies, and binds their socket without TLS if they have one.
    pub async fn with_proxies(mut self, settings: &ProxySection) -> io::Result<Self> {
        if let Some(address) = settings.listen {
            self.plain_socket = Some(TcpListener::bind(address).await?);
        }
        self.proxies = Proxies(settings.clone());
        Ok(self)
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// The address of the socket without TLS, if there is one.
    pub fn plain_addr(&self) -> io::Result<Option<SocketAddr>> {
        self.plain_socket
            .as_ref()
            .map(TcpListener::local_addr)
            .transpose()
    }

    /// Serves `router` until `stop` is cancelled, then gives open connections the shutdown grace period.
    pub async fn serve(self, router: Router, guard: RequestGuard, stop: CancellationToken) {
        self.run(router, Some(guard), stop).await;
    }

    /// Like [`Self::serve`], but without TLS, for a `router` that has only public data. Any address may connect, any `Host`
    /// and `Origin` are accepted, and no caller is identified.
    pub async fn serve_public(mut self, router: Router, proxies: ProxySection, stop: CancellationToken) {
        self.proxies = Proxies(proxies);
        self.run(router, None, stop).await;
    }

    /// Without a `guard`, the listener is public.
    async fn run(self, router: Router, guard: Option<RequestGuard>, stop: CancellationToken) {
        let is_public = guard.is_none();
        let Self {
            socket,
            plain_socket,
            proxies,
            tls,
            limits,
            serves_console,
        } = self;
        let acceptor = Arc::new(Acceptor {
            proxies,
            sources: SourceLimits::new(limits.connections_per_source),
            requests: Requests::new(router, guard, serves_console, tls.clone()),
            limits,
        });
        let slots = Arc::new(Semaphore::new(limits.connections));
        let failures = LogThrottle::new();
        let connections = TaskTracker::new();
        let abandon = CancellationToken::new();
        loop {
            // Beyond the limit connections wait in the kernel's queue.
            let accept = async {
                let slot = slots
                    .clone()
                    .acquire_owned()
                    .await
                    .expect("the semaphore is never closed");
                (slot, accept_either(&socket, plain_socket.as_ref()).await)
            };
            let (slot, (accept_result, is_plain)) = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                slot_and_result = accept => slot_and_result,
            };
            let (stream, remote) = match accept_result {
                Ok(connection) => connection,
                Err(error) => {
                    // Most likely the process is out of file descriptors. Wait for some to be closed.
                    if let Some(times) = failures.count(Instant::now()) {
                        tracing::warn!(target: LOG_TARGET, %error, times, "a connection could not be accepted");
                    }
                    sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let peer = if is_public {
                Some(acceptor.proxies.public_peer(remote))
            } else {
                acceptor.proxies.peer(remote, is_plain)
            };
            let Some(peer) = peer else {
                log_rejected_connection(
                    remote,
                    "proxy.listen accepts connections only from proxy.addresses",
                );
                continue;
            };
            let Ok(share) = acceptor.take_share((!peer.is_proxy()).then_some(remote.ip())) else {
                continue;
            };
            let triggers = CloseTriggers {
                gracefully: stop.clone(),
                in_use: tls.current(),
                tls: tls.clone(),
            };
            // Unboxed, the task would hold its 9 KiB twice: as a capture and in the `select!`.
            let connection_future = Box::pin(acceptor.clone().serve(stream, peer, triggers));
            let abandon = abandon.clone();
            connections.spawn(async move {
                let open = conclave_service::metric_definitions::OpenConnection::count();
                // In a `FuturesUnordered`, the token is polled only when it is woken, not on every request.
                let mut abandon_signal = FuturesUnordered::from_iter([abandon.cancelled()]);
                tokio::select! {
                    biased;
                    () = connection_future => {}
                    Some(()) = abandon_signal.next() => {}
                }
                drop((slot, share, open));
            });
        }
        drop((socket, plain_socket));
        connections.close();
        if timeout(limits.shutdown_grace, connections.wait()).await.is_err() {
            tracing::warn!(
                target: LOG_TARGET,
                open = connections.len(),
                "the shutdown grace period is over; closing the remaining connections"
            );
            abandon.cancel();
            connections.wait().await;
        }
    }
}

/// Accepts the next connection, and reports whether it is to the socket without TLS.
async fn accept_either(
    socket: &TcpListener,
    plain_socket: Option<&TcpListener>,
) -> (io::Result<(TcpStream, SocketAddr)>, bool) {
    let Some(plain_socket) = plain_socket else {
        return (socket.accept().await, false);
    };
    // Not biased, so that neither socket can starve the other.
    tokio::select! {
        result = socket.accept() => (result, false),
        result = plain_socket.accept() => (result, true),
    }
}

/// What all connections of a listener share.
struct Acceptor {
    proxies: Proxies,
    sources: Arc<SourceLimits>,
    requests: Arc<Requests>,
    limits: ListenerLimits,
}

impl Acceptor {
    /// Counts a connection against the limit of its `client`, if it has exactly one, and logs a rejection.
    fn take_share(&self, client: Option<IpAddr>) -> Result<Option<SourcePermit>, SourceLimitError> {
        let Some(client) = client else { return Ok(None) };
        let share = self.sources.acquire(client, Instant::now());
        share.map(Some).inspect_err(|error| {
            conclave_service::metric_definitions::count_rejected_connection();
            if let Some(rejection_count) = error.rejection_count {
                tracing::warn!(
                    target: LOG_TARGET,
                    source = %client,
                    refused = rejection_count,
                    "closing new connections from a source that has reached \
                     limits.connections_per_source ({})",
                    self.sources.limit()
                );
            }
        })
    }

    /// Reads the PROXY header if the peer must send one, and serves the connection.
    async fn serve(self: Arc<Self>, mut stream: TcpStream, peer: Peer, triggers: CloseTriggers) {
        let client = if self.proxies.sends_header(peer) {
            let header = timeout(
                self.limits.handshake_timeout,
                proxy_protocol::read_client(&mut stream),
            );
            match triggers.gracefully.run_until_cancelled(header).await {
                Some(Ok(Ok(client))) => client,
                Some(Ok(Err(error))) => return log_rejected_connection(peer.address, &error.to_string()),
                Some(Err(_)) => return log_rejected_connection(peer.address, "the PROXY header timed out"),
                None => return,
            }
        } else {
            None
        };
        let provenance = self.proxies.provenance(peer, client);
        let source = provenance.remote.ip();
        let has_one_client = client.is_some() && !self.proxies.is_further_proxy(source);
        let Ok(_share) = self.take_share(has_one_client.then_some(source)) else {
            return;
        };
        let requests = self.requests.clone();
        if peer.is_plain {
            connection::serve_plain(stream, provenance, requests, self.limits, triggers).await;
        } else {
            connection::serve(stream, provenance, requests, self.limits, triggers).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RequestContext;
    use axum::{
        extract::{Request, State},
        response::{IntoResponse, Response},
    };
    use bytes::Bytes;
    use conclave_config::TlsSection;
    use conclave_pki::{CaKind, CertificateAuthority, ClientName, IssuedCertificate, NodeName, Validity};
    use conclave_raft::transport::certificates::Fingerprint;
    use http_body_util::Full;
    use rustls::{ClientConfig, RootCertStore};
    use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::SystemTime,
    };
    use tempfile::TempDir;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        sync::Notify,
        task::JoinHandle,
    };
    use tokio_rustls::{TlsConnector, client::TlsStream};

    /// A handler that responds with the caller's name. `/wait` blocks until it is released, and the response
    /// to `/large` exceeds every buffer on its way.
    #[derive(Default)]
    struct WhoAmIHandler {
        waiting: Notify,
        go: Notify,
        handled: AtomicUsize,
        /// Each large response holds a clone until it is dropped.
        large: Arc<()>,
    }

    struct LargeBody(
        Vec<u8>,
        #[allow(dead_code, reason = "it only must be dropped")] Arc<()>,
    );

    impl AsRef<[u8]> for LargeBody {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    async fn who_am_i(State(server): State<Arc<WhoAmIHandler>>, request: Request) -> Response {
        if request.uri().path() == "/wait" {
            server.waiting.notify_one();
            server.go.notified().await;
        }
        if request.uri().path() == "/large" {
            let large = LargeBody(vec![0; 32 << 20], server.large.clone());
            return Bytes::from_owner(large).into_response();
        }
        server.handled.fetch_add(1, Ordering::SeqCst);
        let arrival = RequestContext::of(request.extensions());
        let certificate = arrival.connection.certificate.as_ref();
        certificate
            .map_or("nobody".to_owned(), |certificate| {
                certificate.principal.to_string()
            })
            .into_response()
    }

    struct Server {
        address: SocketAddr,
        tls: Arc<Tls>,
        handler: Arc<WhoAmIHandler>,
        nodes: CertificateAuthority,
        clients: CertificateAuthority,
        stop: CancellationToken,
        serving: JoinHandle<()>,
        folder: TempDir,
    }

    fn limits() -> ListenerLimits {
        ListenerLimits {
            connections: 64,
            connections_per_source: 64,
            header_bytes: 8192,
            handshake_timeout: Duration::from_secs(20),
            header_timeout: Duration::from_secs(20),
            send_timeout: Duration::from_secs(20),
            shutdown_grace: Duration::from_secs(20),
        }
    }

    impl Server {
        async fn start(limits: ListenerLimits) -> Self {
            let folder = tempfile::tempdir().unwrap();
            let path = |name: &str| folder.path().join(name);
            let nodes = CertificateAuthority::generate(CaKind::Nodes, "test", Validity::days(2)).unwrap();
            let clients = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(2)).unwrap();
            nodes.write(&path("nodes.pem"), &path("nodes.key")).unwrap();
            clients.write(&path("clients.pem"), &path("clients.key")).unwrap();
            let api = nodes
                .issue_api_server(&["localhost".to_owned()], Validity::days(1))
                .unwrap();
            api.write(&path("api.pem"), &path("api.key")).unwrap();
            let files = TlsSection {
                api_certificate: path("api.pem"),
                api_private_key: path("api.key"),
                client_authority: Some(path("clients.pem")),
                ..TlsSection::default()
            };
            let tls = Arc::new(Tls::load(&files, Arc::default()).unwrap());
            let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), tls.clone(), limits)
                .await
                .unwrap();
            let address = listener.local_addr().unwrap();
            let (handler, stop) = (Arc::new(WhoAmIHandler::default()), CancellationToken::new());
            let router = Router::new().fallback(who_am_i).with_state(handler.clone());
            let serving = tokio::spawn(listener.serve(router, RequestGuard::default(), stop.clone()));
            Self {
                address,
                tls,
                handler,
                nodes,
                clients,
                stop,
                serving,
                folder,
            }
        }

        fn client(&self, name: &str, validity: Validity) -> IssuedCertificate {
            self.clients
                .issue_client(&ClientName::parse(name).unwrap(), validity)
                .unwrap()
        }

        async fn connect(
            &self,
            certificate: Option<&IssuedCertificate>,
            alpn: &[u8],
        ) -> io::Result<TlsStream<TcpStream>> {
            let stream = TcpStream::connect(self.address).await?;
            self.handshake(stream, certificate, alpn).await
        }

        async fn handshake(
            &self,
            stream: TcpStream,
            certificate: Option<&IssuedCertificate>,
            alpn: &[u8],
        ) -> io::Result<TlsStream<TcpStream>> {
            let mut roots = RootCertStore::empty();
            roots
                .add(CertificateDer::from_pem_slice(self.nodes.certificate_pem().as_bytes()).unwrap())
                .unwrap();
            let builder =
                ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                    .with_safe_default_protocol_versions()
                    .unwrap()
                    .with_root_certificates(roots);
            let mut config = match certificate {
                None => builder.with_no_client_auth(),
                Some(issued) => builder
                    .with_client_auth_cert(
                        vec![CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap()],
                        PrivateKeyDer::from_pem_slice(issued.private_key_pem.as_bytes()).unwrap(),
                    )
                    .unwrap(),
            };
            config.alpn_protocols = vec![alpn.to_vec()];
            TlsConnector::from(Arc::new(config))
                .connect(ServerName::try_from("localhost").unwrap(), stream)
                .await
        }

        /// Sends one HTTP/1.1 request and returns the response body.
        async fn request_caller_name(&self, certificate: Option<&IssuedCertificate>) -> io::Result<String> {
            let mut stream = self.connect(certificate, b"http/1.1").await?;
            stream
                .write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
                .await?;
            let response = read_to_end(&mut stream).await?;
            let (_, body) = response
                .split_once("\r\n\r\n")
                .ok_or(io::ErrorKind::UnexpectedEof)?;
            Ok(body.to_owned())
        }
    }

    async fn read_to_end(stream: &mut (impl AsyncReadExt + Unpin)) -> io::Result<String> {
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }

    #[tokio::test]
    async fn certificates_are_optional_and_invalid_ones_fail_the_handshake() {
        let server = Server::start(limits()).await;
        assert_eq!(server.request_caller_name(None).await.unwrap(), "nobody");
        let client = server.client("email:a@b.example", Validity::days(1));
        assert_eq!(
            server.request_caller_name(Some(&client)).await.unwrap(),
            "email:a@b.example"
        );

        let hour = Duration::from_secs(3600);
        let past = Validity {
            from: SystemTime::now() - 2 * hour,
            until: SystemTime::now() - hour,
        };
        let node = server
            .nodes
            .issue_node(&NodeName::new("test", "a").unwrap(), Validity::days(1))
            .unwrap();
        let foreign = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(1)).unwrap();
        let stranger = foreign
            .issue_client(&ClientName::parse("cn:a").unwrap(), Validity::days(1))
            .unwrap();
        for bad in [server.client("cn:a", past), node, stranger] {
            assert!(server.request_caller_name(Some(&bad)).await.is_err());
        }
        assert_eq!(server.handler.handled.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn plain_http_gets_a_hint_to_use_https() {
        let server = Server::start(limits()).await;
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream
            .write_all(b"GET /api/list HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        stream.shutdown().await.unwrap();
        let response = read_to_end(&mut stream).await.unwrap();
        assert!(
            response.starts_with("HTTP/1.1 400 ") && response.contains("use https://"),
            "{response}"
        );
        assert_eq!(server.request_caller_name(None).await.unwrap(), "nobody");
    }

    #[tokio::test]
    async fn silent_and_slow_peers_are_closed() {
        let quick = Duration::from_millis(100);
        let server = Server::start(ListenerLimits {
            handshake_timeout: quick,
            ..limits()
        })
        .await;
        let mut silent = TcpStream::connect(server.address).await.unwrap();
        assert_eq!(silent.read(&mut [0; 1]).await.unwrap(), 0);

        let server = Server::start(ListenerLimits {
            header_timeout: quick,
            shutdown_grace: quick,
            ..limits()
        })
        .await;
        let mut response = String::new();
        for _ in 0..100 {
            // On a busy host even the handshake may time out, as a silent peer's does.
            let Ok(mut half) = server.connect(None, b"http/1.1").await else {
                continue;
            };
            let _ = half.write_all(b"GET / HTTP/1.1\r\nhost:").await;
            response = read_to_end(&mut half).await.unwrap_or_default();
            if !response.is_empty() {
                break;
            }
        }
        assert!(
            response.starts_with("HTTP/1.1 408 ")
                && response.ends_with("the request's headers took too long\n"),
            "{response}"
        );
        for protocol in [&b"http/1.1"[..], b"h2"] {
            let mut idle = server.connect(None, protocol).await.unwrap();
            let response = read_to_end(&mut idle).await.unwrap_or_default();
            assert!(!response.contains("408"), "no request was sent: {response}");
        }
        assert_eq!(server.handler.handled.load(Ordering::SeqCst), 0);
    }

    #[tokio::test]
    async fn oversized_headers_are_rejected() {
        let server = Server::start(limits()).await;
        let mut stream = server.connect(None, b"http/1.1").await.unwrap();
        let request = format!(
            "GET / HTTP/1.1\r\nhost: x\r\nfiller: {}\r\n\r\n",
            "x".repeat(9000)
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        assert_eq!(&start, b"HTTP/1.1 431");
    }

    #[tokio::test]
    async fn connections_are_limited_per_source() {
        let server = Server::start(ListenerLimits {
            connections_per_source: 1,
            ..limits()
        })
        .await;
        let first = server.connect(None, b"http/1.1").await.unwrap();
        assert!(server.connect(None, b"http/1.1").await.is_err());
        drop(first);
        // The server notices the first connection's close asynchronously.
        while server.request_caller_name(None).await.is_err() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn shutdown_finishes_accepted_requests() {
        let server = Server::start(limits()).await;
        let mut stream = server.connect(None, b"http/1.1").await.unwrap();
        stream
            .write_all(b"GET /wait HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        server.handler.waiting.notified().await;
        let mut idle = server.connect(None, b"http/1.1").await.unwrap();
        server.stop.cancel();
        let _ = read_to_end(&mut idle).await;
        server.handler.go.notify_one();
        let response = read_to_end(&mut stream).await.unwrap();
        assert!(
            response.starts_with("HTTP/1.1 200") && response.ends_with("nobody"),
            "{response}"
        );
        server.serving.await.unwrap();
        assert!(TcpStream::connect(server.address).await.is_err());
    }

    #[tokio::test]
    async fn an_accepted_request_finishes_after_its_client_disconnects() {
        let server = Server::start(limits()).await;
        let mut stream = server.connect(None, b"http/1.1").await.unwrap();
        stream
            .write_all(b"GET /wait HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        server.handler.waiting.notified().await;
        drop(stream);
        server.stop.cancel();
        // No connection is left.
        server.serving.await.unwrap();
        assert_eq!(server.handler.handled.load(Ordering::SeqCst), 0);
        server.handler.go.notify_one();
        while server.handler.handled.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn shutdown_aborts_requests_after_the_grace_period() {
        let quick = Duration::from_millis(50);
        let server = Server::start(ListenerLimits {
            shutdown_grace: quick,
            ..limits()
        })
        .await;
        let mut stream = server.connect(None, b"http/1.1").await.unwrap();
        stream
            .write_all(b"GET /wait HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        server.handler.waiting.notified().await;
        server.stop.cancel();
        server.serving.await.unwrap();
    }

    #[tokio::test]
    async fn a_reload_closes_connections_of_the_old_certificates() {
        let server = Server::start(limits()).await;
        let client = server.client("cn:a", Validity::days(1));
        let mut stream = server.connect(Some(&client), b"http/1.1").await.unwrap();
        stream
            .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        server.tls.reload_server_certificate().unwrap();
        let _ = read_to_end(&mut stream).await;
        assert_eq!(server.request_caller_name(Some(&client)).await.unwrap(), "cn:a");
    }

    #[tokio::test]
    async fn a_client_whose_ca_is_withdrawn_during_the_handshake_is_not_served() {
        for protocol in [&b"http/1.1"[..], b"h2"] {
            let server = Server::start(limits()).await;
            let client = server.client("cn:a", Validity::days(1));
            let early = TcpStream::connect(server.address).await.unwrap();
            // Connections are accepted in order.
            server.request_caller_name(None).await.unwrap();
            let other = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(2)).unwrap();
            std::fs::write(server.folder.path().join("clients.pem"), other.certificate_pem()).unwrap();
            assert_eq!(server.tls.reload_clients(Ok(())), [""; 0]);

            let mut stream = server.handshake(early, Some(&client), protocol).await.unwrap();
            let request = match protocol {
                b"h2" => HTTP_2_PREFACE,
                _ => b"GET / HTTP/1.1\r\nhost: x\r\n\r\n",
            };
            let _ = stream.write_all(request).await;
            let first = stream.read_u8().await;
            assert!(first.is_err(), "{first:?}");
            assert_eq!(server.handler.handled.load(Ordering::SeqCst), 1);
        }
    }

    /// The first bytes of an HTTP/2 client: the preface and an empty SETTINGS frame.
    const HTTP_2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    /// Long enough that only a hang reaches it.
    const HANG_TIMEOUT: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_secs(3600);

    async fn large_http_2(
        server: &Server,
    ) -> (
        hyper::Response<hyper::body::Incoming>,
        JoinHandle<Result<(), hyper::Error>>,
    ) {
        let stream = server.connect(None, b"h2").await.unwrap();
        let executor = hyper_util::rt::TokioExecutor::new();
        let (mut sender, connection) = hyper::client::conn::http2::Builder::new(executor)
            .initial_stream_window_size(1024)
            .handshake(hyper_util::rt::TokioIo::new(stream))
            .await
            .unwrap();
        let connection = tokio::spawn(connection);
        let request = hyper::Request::get("https://localhost/large");
        let request = request.body(Full::<Bytes>::default()).unwrap();
        (sender.send_request(request).await.unwrap(), connection)
    }

    #[tokio::test]
    async fn a_response_is_held_until_it_is_sent_or_cancelled() {
        let server = Server::start(ListenerLimits {
            send_timeout: HOUR,
            ..limits()
        })
        .await;
        let (response, _connection) = large_http_2(&server).await;
        assert_eq!(Arc::strong_count(&server.handler.large), 2);
        // The stream is reset.
        drop(response);
        timeout(HANG_TIMEOUT, wait_until_responses_dropped(&server))
            .await
            .unwrap();

        let (response, _connection) = large_http_2(&server).await;
        let whole = http_body_util::BodyExt::collect(response.into_body())
            .await
            .unwrap();
        assert_eq!(whole.to_bytes().len(), 32 << 20);
        timeout(HANG_TIMEOUT, wait_until_responses_dropped(&server))
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn unread_responses_close_their_connection() {
        let server = Server::start(ListenerLimits {
            header_timeout: HOUR,
            send_timeout: Duration::from_millis(50),
            ..limits()
        })
        .await;
        let (_response, connection) = large_http_2(&server).await;
        timeout(HANG_TIMEOUT, wait_until_responses_dropped(&server))
            .await
            .unwrap();
        let _ = timeout(HANG_TIMEOUT, connection).await.unwrap();

        let mut stream = server.connect(None, b"http/1.1").await.unwrap();
        stream
            .write_all(b"GET /large HTTP/1.1\r\nhost: x\r\n\r\n")
            .await
            .unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        assert_eq!(&start, b"HTTP/1.1 200");
        timeout(HANG_TIMEOUT, wait_until_responses_dropped(&server))
            .await
            .unwrap();
    }

    /// Waits until every large response has been dropped.
    async fn wait_until_responses_dropped(server: &Server) {
        while Arc::strong_count(&server.handler.large) > 1 {
            sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn a_connection_closes_even_if_its_peer_never_acknowledges() {
        let server = Server::start(ListenerLimits {
            header_timeout: HOUR,
            shutdown_grace: Duration::from_millis(50),
            ..limits()
        })
        .await;
        let client = server.client("cn:a", Validity::days(1));
        let mut stream = server.connect(Some(&client), b"h2").await.unwrap();
        stream.write_all(HTTP_2_PREFACE).await.unwrap();
        // The server's SETTINGS frame shows that it is serving the connection.
        stream.read_exact(&mut [0; 9]).await.unwrap();
        server.tls.reload_server_certificate().unwrap();
        let _ = timeout(HANG_TIMEOUT, read_to_end(&mut stream)).await.unwrap();
    }

    #[tokio::test]
    async fn a_connection_closes_when_its_certificate_expires() {
        let server = Server::start(ListenerLimits {
            header_timeout: HOUR,
            shutdown_grace: Duration::from_millis(50),
            ..limits()
        })
        .await;
        for protocol in [&b"http/1.1"[..], b"h2"] {
            // Use the shortest lifetime that outlasts the handshake. A busy host needs a longer one.
            for seconds in [2, 8, 32] {
                let client = server.client(
                    "cn:a",
                    Validity {
                        from: SystemTime::now() - HOUR,
                        until: SystemTime::now() + Duration::from_secs(seconds),
                    },
                );
                let Ok(mut stream) = server.connect(Some(&client), protocol).await else {
                    continue;
                };
                let first = if protocol == b"h2" {
                    HTTP_2_PREFACE
                } else {
                    b"GET / HTTP/1.1\r\nhost: x\r\n\r\n"
                };
                if stream.write_all(first).await.is_err() || stream.read_exact(&mut [0; 9]).await.is_err() {
                    continue;
                }
                let _ = timeout(HANG_TIMEOUT, read_to_end(&mut stream)).await.unwrap();
                break;
            }
        }
    }

    #[tokio::test]
    async fn a_revocation_closes_only_its_certificates_connections() {
        let server = Server::start(ListenerLimits {
            header_timeout: HOUR,
            ..limits()
        })
        .await;
        let (stolen, other) = (
            server.client("cn:a", Validity::days(1)),
            server.client("cn:a", Validity::days(1)),
        );
        let (mut ended, mut stays) = (Vec::new(), Vec::new());
        for protocol in [&b"http/1.1"[..], b"h2"] {
            for (client, connections) in [(&stolen, &mut ended), (&other, &mut stays)] {
                let mut stream = server.connect(Some(client), protocol).await.unwrap();
                let (first, response_bytes) = if protocol == b"h2" {
                    (HTTP_2_PREFACE, 9)
                } else {
                    (&b"GET / HTTP/1.1\r\nhost: x\r\n\r\n"[..], 12)
                };
                stream.write_all(first).await.unwrap();
                stream.read_exact(&mut vec![0; response_bytes]).await.unwrap();
                connections.push(stream);
            }
        }
        let leaf = CertificateDer::from_pem_slice(stolen.certificate_pem.as_bytes()).unwrap();
        server.tls.certificates.revoke([Fingerprint::of(&leaf).start()]);
        for stream in &mut ended {
            let _ = timeout(HANG_TIMEOUT, read_to_end(stream)).await.unwrap();
        }
        assert!(server.request_caller_name(Some(&stolen)).await.is_err());
        assert_eq!(server.request_caller_name(Some(&other)).await.unwrap(), "cn:a");
        let stays = &mut stays[0];
        stays
            .write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
            .await
            .unwrap();
        assert!(read_to_end(stays).await.unwrap().ends_with("cn:a"));
    }

    #[tokio::test]
    async fn http_2_is_supported() {
        let server = Server::start(limits()).await;
        let stream = server.connect(None, b"h2").await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        let (mut sender, connection) = hyper::client::conn::http2::handshake(
            hyper_util::rt::TokioExecutor::new(),
            hyper_util::rt::TokioIo::new(stream),
        )
        .await
        .unwrap();
        tokio::spawn(connection);
        let request = hyper::Request::get("https://localhost/")
            .body(Full::<Bytes>::default())
            .unwrap();
        assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
    }
}
