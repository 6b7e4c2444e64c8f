//! A request that a node has accepted gets its response.

use conclave_testkit::{TIMEOUT, TestCluster, raw};
use rustix::process::Signal;
use rustls_pki_types::ServerName;
use std::sync::Arc;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

const HEALTH: &[u8] = b"GET /v1/sys/health HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n";

async fn connect(cluster: &TestCluster) -> TlsStream<TcpStream> {
    let mut tls = cluster.settings(None).tls().expect("the client's files");
    tls.alpn_protocols = Vec::new();
    let tcp = TcpStream::connect(("127.0.0.1", cluster.node(0).ports.api)).await;
    let name = ServerName::try_from("127.0.0.1").expect("an address");
    let connecting = TlsConnector::from(Arc::new(tls)).connect(name, tcp.expect("a connection"));
    connecting.await.expect("a handshake")
}

async fn read_until_closed(stream: &mut TlsStream<TcpStream>) -> String {
    let mut received = Vec::new();
    // An error is a close, too.
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut received))
        .await
        .expect("the node closes the connection");
    String::from_utf8_lossy(&received).into_owned()
}

#[tokio::test]
async fn a_reload_waits_for_the_first_request_of_a_new_connection() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .setting("limits.shutdown_grace_ms", "30000")
        .setting("limits.header_timeout_ms", "60000")
        .start()
        .await;
    let (mut new, mut used) = (connect(&cluster).await, connect(&cluster).await);
    used.write_all(HEALTH).await.expect("a request");
    used.read_u8().await.expect("a response");

    cluster.signal(0, Signal::HUP);
    // The node closes idle connections, which shows that it has reloaded.
    read_until_closed(&mut used).await;
    new.write_all(HEALTH).await.expect("a request");
    let response = read_until_closed(&mut new).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response:?}");
}

#[tokio::test]
async fn a_client_that_sends_a_huge_body_before_reading_sees_the_413() {
    const BODY_BYTES: usize = 33_000_000;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let token = cluster.layout().root_token().expect("a root token").to_string();
    let request = format!(
        "POST /v1/secret/data/a HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Vault-Token: {token}\r\n\
         Content-Length: {BODY_BYTES}\r\n\r\n{}",
        " ".repeat(BODY_BYTES)
    );
    let response = raw::send(&cluster, 0, &request).await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response:?}");
}
