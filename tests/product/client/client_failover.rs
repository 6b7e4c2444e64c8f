//! Client failover: which node the client tries next, and which requests it never retries. The nodes are
//! mocks that send scripted responses over real TLS.

use conclave_client::{Client, ClientError, Settings};
use conclave_pki::{
    CaKind, CertificateAuthority, ClientName, Validity, write_certificate, write_private_key,
};
use conclave_proto::events::StreamRequest;
use rustls::{RootCertStore, server::WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket},
    sync::Notify,
};
use tokio_rustls::TlsAcceptor;

const VALUE: &str = r#"HTTP/1.1 200 OK|{"Value":"dmFsdWU=","Version":3}"#;
const STREAM: &str = "HTTP/1.1 200 OK|: \nid: 3\n\n";
const SEALED: &str = "HTTP/1.1 500 Internal Server Error\r\nRetry-After: 1|this node is sealed";
const UNKNOWN: &str =
    "HTTP/1.1 500 Internal Server Error\r\nRetry-After: 1|no majority answered; the outcome is unknown";
const BROKEN: &str = "HTTP/1.1 500 Internal Server Error|stored bytes are damaged";
/// A proxy forwarded the request, and got no response.
const BAD_GATEWAY: &str = "HTTP/1.1 502 Bad Gateway|<html>Bad Gateway</html>";
const GATEWAY_TIMEOUT: &str = "HTTP/1.1 504 Gateway Timeout|upstream request timeout";
/// Reads the request and closes the connection.
const HANGS_UP: &str = "";
/// Reads the request and never responds.
const SILENT: &str = "silent";

#[tokio::test]
async fn the_client_skips_nodes_that_are_down_or_sealed() {
    let world = MockCluster::new();
    let (sealed, serving) = (world.node(SEALED).await, world.node(VALUE).await);
    let client = world.client(&[world.unused_address().await, sealed.address, serving.address]);
    assert_eq!(
        client.get("a", None).await.ok().map(|value| value.version),
        Some(3)
    );
    assert_eq!((sealed.request_count(), serving.request_count()), (1, 1));
    // The client now tries the node that responded first.
    assert!(client.get("a", None).await.is_ok());
    assert_eq!((sealed.request_count(), serving.request_count()), (1, 2));
    // A non-idempotent request also fails over, because neither node executed it.
    let client = world.client(&[world.unused_address().await, sealed.address, serving.address]);
    assert_eq!(client.create_version("a", 1, b"value").await, Ok(()));
}

#[tokio::test]
async fn a_request_with_an_unknown_outcome_is_retried_only_if_idempotent() {
    let world = MockCluster::new();
    for uncertain in [UNKNOWN, HANGS_UP, BAD_GATEWAY, GATEWAY_TIMEOUT] {
        let (first, second) = (world.node(uncertain).await, world.node(VALUE).await);
        let addresses = [first.address, second.address];
        assert!(world.client(&addresses).get("a", None).await.is_ok());
        assert_eq!((first.request_count(), second.request_count()), (1, 1));
        for outcome in [
            world.client(&addresses).create_version("a", 1, b"value").await,
            world.client(&addresses).delete_version("a", 1).await,
        ] {
            assert!(
                matches!(outcome, Err(ClientError::OutcomeUnknown(_))),
                "{outcome:?}"
            );
        }
        assert_eq!((first.request_count(), second.request_count()), (3, 1));
    }
}

#[tokio::test]
async fn the_api_command_repeats_a_read_but_not_a_write() {
    let world = MockCluster::new();
    for uncertain in [HANGS_UP, "HTTP/1.1 504 Gateway Timeout|<html>"] {
        let (first, second) = (world.node(uncertain).await, world.node(VALUE).await);
        for (arguments, code) in [
            ("read a", 0),
            ("write a", 6),
            ("patch a", 6),
            ("delete a --yes", 6),
        ] {
            let mut command = world.api_command(&[first.address, second.address], arguments);
            let output = command
                .env("CONCLAVE_TOKEN", "s.a")
                .output()
                .await
                .expect("it runs");
            assert_eq!(output.status.code(), Some(code), "{arguments}: {output:?}");
        }
        assert_eq!((first.request_count(), second.request_count()), (4, 1));
    }
}

#[tokio::test]
async fn an_older_node_gets_no_request_for_a_permanent_root_token() {
    let world = MockCluster::new();
    let node = world.node("HTTP/1.1 404 Not Found|no such route").await;
    let output = world
        .api_command(&[node.address], "read sys/mounts")
        .output()
        .await;
    let error = String::from_utf8(output.expect("it runs").stderr).expect("text");
    assert!(
        error.contains("older version") && error.contains("conclave login"),
        "{error}"
    );
    assert_eq!(node.request_count(), 1);
}

#[tokio::test]
async fn a_definite_error_is_not_retried() {
    let world = MockCluster::new();
    for (response, expected) in [
        (
            "HTTP/1.1 404 Not Found|no such secret",
            ClientError::NotFound("no such secret".into()),
        ),
        (
            "HTTP/1.1 403 Forbidden|no right",
            ClientError::Denied("no right".into()),
        ),
        (
            "HTTP/1.1 400 Bad Request|bad name",
            ClientError::Invalid("bad name".into()),
        ),
        (
            "HTTP/1.1 412 Precondition Failed|used",
            ClientError::Invalid("used".into()),
        ),
    ] {
        let (first, second) = (world.node(response).await, world.node(VALUE).await);
        let got = world
            .client(&[first.address, second.address])
            .get("a", None)
            .await
            .err();
        assert_eq!(got, Some(expected));
        assert_eq!(second.request_count(), 0);
    }
    let (first, second) = (world.node(BROKEN).await, world.node(VALUE).await);
    let got = world
        .client(&[first.address, second.address])
        .get("a", None)
        .await
        .err();
    assert!(matches!(got, Some(ClientError::Other(_))), "{got:?}");
    assert_eq!(second.request_count(), 0);
}

#[tokio::test]
async fn a_timeout_reports_the_error_of_every_node() {
    let world = MockCluster::new();
    let (sealed, nobody) = (world.node(SEALED).await, world.unused_address().await);
    let client = world
        .client(&[sealed.address, nobody])
        .with_timeout(Duration::from_millis(300));
    match client.put("a", b"value").await {
        Err(ClientError::Unavailable(reasons)) => {
            assert!(reasons.contains("this node is sealed"), "{reasons}");
            assert!(reasons.contains(&nobody.to_string()), "{reasons}");
        }
        other => panic!("{other:?}"),
    }
    // If any attempt may have succeeded, the client reports the outcome as unknown.
    let unknown = world.node(UNKNOWN).await;
    let client = world
        .client(&[unknown.address, nobody])
        .with_timeout(Duration::from_millis(300));
    assert!(matches!(
        client.put("a", b"value").await,
        Err(ClientError::OutcomeUnknown(_))
    ));
}

#[tokio::test]
async fn an_earlier_error_is_reported_if_the_last_attempt_times_out() {
    let world = MockCluster::new();
    let node = world.node_with_responses(vec![SEALED, SILENT]).await;
    let client = world
        .client(&[node.address])
        .with_timeout(Duration::from_millis(1_500));
    match client.put("a", b"value").await {
        Err(ClientError::OutcomeUnknown(reasons)) => {
            assert!(reasons.contains("this node is sealed"), "{reasons}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(node.request_count(), 2);
}

#[tokio::test]
async fn a_node_with_an_untrusted_certificate_gets_no_request() {
    let (ours, theirs) = (MockCluster::new(), MockCluster::new());
    let node = theirs.node(VALUE).await;
    let client = ours
        .client(&[node.address])
        .with_timeout(Duration::from_millis(300));
    match client.get("a", None).await.err() {
        Some(ClientError::Unavailable(reason)) => assert!(reason.contains("another CA"), "{reason}"),
        other => panic!("{other:?}"),
    }
    assert_eq!(node.request_count(), 0);
}

/// During a client CA rotation, one node may trust the new CA while another does not yet.
#[tokio::test]
async fn a_certificate_error_is_final_only_if_every_node_rejects_it() {
    let world = MockCluster::new();
    let (refusing, too) = (
        world.node_with_other_client_ca().await,
        world.node_with_other_client_ca().await,
    );
    let everywhere = world.client_with_certificate(&[refusing.address, too.address]);
    let refused = everywhere.get("a", None).await.err();
    assert!(matches!(refused, Some(ClientError::Denied(_))), "{refused:?}");
    let refused = everywhere
        .follow_events(StreamRequest::default())
        .next()
        .await
        .err();
    assert!(matches!(refused, Some(ClientError::Denied(_))), "{refused:?}");

    // The second node is down until the client has been rejected by the first.
    for is_stream in [false, true] {
        let refusing = world.node_with_other_client_ca().await;
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let away = socket.local_addr().expect("an address");
        let client = world.client_with_certificate(&[away, refusing.address]);
        let asking = async {
            if is_stream {
                let next = client.follow_events(StreamRequest::default()).next().await;
                next.map(|followed| followed.map(|followed| followed.after))
            } else {
                let value = client.get("a", None).await;
                value.map(|value| Some(value.version.into()))
            }
        };
        let returning = async {
            refusing.refused.notified().await;
            let listener = socket.listen(16).expect("it listens");
            let response = if is_stream { STREAM } else { VALUE };
            world.serve(listener, world.acceptor(None), vec![response])
        };
        let (outcome, _node) = tokio::join!(asking, returning);
        assert_eq!(outcome, Ok(Some(3)), "stream: {is_stream}");
    }
}

#[tokio::test]
async fn a_rejected_certificate_is_a_plain_reason_while_another_node_is_down() {
    let world = MockCluster::new();
    let refusing = world.node_with_other_client_ca().await;
    let client = world.client_with_certificate(&[refusing.address, world.unused_address().await]);
    let client = client.with_timeout(Duration::from_secs(3));
    let error = client.get("a", None).await.err();
    assert!(
        matches!(&error, Some(ClientError::Unavailable(reasons))
            if reasons.contains("the client certificate") && !reasons.contains("denied: ")),
        "{error:?}"
    );
}

/// A CA, and a factory of mock nodes with its certificates.
struct MockCluster {
    folder: tempfile::TempDir,
    authority: CertificateAuthority,
}

struct Node {
    address: SocketAddr,
    requests: Arc<AtomicUsize>,
    /// Notified when the node rejects a connection.
    refused: Arc<Notify>,
}

impl MockCluster {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let authority =
            CertificateAuthority::generate(CaKind::Nodes, "test", Validity::days(1)).expect("a CA");
        authority
            .write(&folder.path().join("ca.pem"), &folder.path().join("ca.key"))
            .expect("written");
        Self { folder, authority }
    }

    fn client(&self, addresses: &[SocketAddr]) -> Client {
        self.client_with(addresses, None)
    }

    /// `conclave api` with these space-separated arguments, and without a credential.
    fn api_command(&self, addresses: &[SocketAddr], arguments: &str) -> tokio::process::Command {
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let mut command = tokio::process::Command::new(*conclave_testkit::BINARY);
        command.env_clear().env("CONCLAVE_ADDRESSES", addresses.join(","));
        command.env("CONCLAVE_CA", self.folder.path().join("ca.pem"));
        command.arg("api").args(arguments.split(' '));
        command
    }

    /// A client with a certificate.
    fn client_with_certificate(&self, addresses: &[SocketAddr]) -> Client {
        let file = |name: &str| self.folder.path().join(name);
        let (certificate, key) = (file("client.pem"), file("client.key"));
        if !certificate.exists() {
            let authority = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(1));
            let name = ClientName::parse("cn:app").expect("a name");
            let issued = authority
                .expect("a CA")
                .issue_client(&name, Validity::days(1))
                .expect("a certificate");
            write_certificate(&certificate, &issued.certificate_pem).expect("a file");
            write_private_key(&key, &issued.private_key_pem).expect("a file");
        }
        self.client_with(addresses, Some((certificate, key)))
    }

    fn client_with(&self, addresses: &[SocketAddr], identity: Option<(PathBuf, PathBuf)>) -> Client {
        let authority: PathBuf = self.folder.path().join("ca.pem");
        let addresses = addresses.iter().map(ToString::to_string).collect();
        let settings = Settings {
            addresses,
            authority,
            identity,
            timeout: Duration::from_secs(20),
        };
        Client::new(&settings).expect("a client")
    }

    /// An address with no listener.
    async fn unused_address(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        listener.local_addr().expect("an address")
    }

    /// Starts a node that always sends `response`: a status line and headers, then `|`, then the body.
    async fn node(&self, response: &'static str) -> Node {
        self.node_with_responses(vec![response]).await
    }

    /// Starts a node that sends these responses in order, and then repeats the last.
    async fn node_with_responses(&self, responses: Vec<&'static str>) -> Node {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        self.serve(listener, self.acceptor(None), responses)
    }

    /// Starts a node that trusts only an unrelated client CA.
    async fn node_with_other_client_ca(&self) -> Node {
        let authority = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(1));
        let authority = authority.expect("a CA");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
        self.serve(listener, self.acceptor(Some(&authority)), vec![VALUE])
    }

    /// A node's TLS configuration. Without a client CA it requests no client certificate.
    fn acceptor(&self, clients: Option<&CertificateAuthority>) -> TlsAcceptor {
        let issued = self
            .authority
            .issue_api_server(&["127.0.0.1".to_owned()], Validity::days(1))
            .expect("a certificate");
        let certificate = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("PEM");
        let key = PrivateKeyDer::from_pem_slice(issued.private_key_pem.as_bytes()).expect("PEM");
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = match clients {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(clients) => {
                let mut roots = RootCertStore::empty();
                let root = CertificateDer::from_pem_slice(clients.certificate_pem().as_bytes()).expect("PEM");
                roots.add(root).expect("a CA");
                WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone())
                    .build()
                    .expect("a verifier")
            }
        };
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring has the default versions")
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![certificate], key)
            .expect("the certificate and its key");
        TlsAcceptor::from(Arc::new(config))
    }

    fn serve(&self, listener: TcpListener, acceptor: TlsAcceptor, responses: Vec<&'static str>) -> Node {
        let node = Node {
            address: listener.local_addr().expect("an address"),
            requests: Arc::default(),
            refused: Arc::default(),
        };
        let (requests, refused) = (node.requests.clone(), node.refused.clone());
        tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.expect("a connection");
                let (acceptor, requests, responses) = (acceptor.clone(), requests.clone(), responses.clone());
                let refused = refused.clone();
                tokio::spawn(async move {
                    let Ok(mut stream) = acceptor.accept(socket).await else {
                        refused.notify_one();
                        return;
                    };
                    while read_request(&mut stream).await {
                        let earlier = requests.fetch_add(1, Ordering::Relaxed);
                        let response = responses[earlier.min(responses.len() - 1)];
                        if response == SILENT {
                            std::future::pending::<()>().await;
                        }
                        let Some((head, body)) = response.split_once('|') else {
                            return;
                        };
                        let text = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                        if stream.write_all(text.as_bytes()).await.is_err() {
                            return;
                        }
                    }
                });
            }
        });
        node
    }
}

impl Node {
    fn request_count(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }
}

/// Reads one whole request. Returns false if the connection is closed.
async fn read_request(stream: &mut (impl AsyncReadExt + Unpin)) -> bool {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).to_lowercase();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
                .unwrap_or(0);
            if body.len() >= length {
                return true;
            }
        }
        let mut chunk = [0; 4096];
        match stream.read(&mut chunk).await {
            Ok(0) | Err(_) => return false,
            Ok(count) => bytes.extend_from_slice(&chunk[..count]),
        }
    }
}
