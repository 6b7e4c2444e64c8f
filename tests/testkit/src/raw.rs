//! Sends hand-written HTTP requests that a normal client would not produce.

use crate::{TIMEOUT, TestCluster};
use rustls_pki_types::ServerName;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// Sends these exact bytes over TLS without a client certificate, and reads until the node closes the
/// connection.
pub async fn send(cluster: &TestCluster, node: usize, request: &str) -> String {
    let mut tls = cluster
        .settings(None)
        .tls()
        .expect("the client's files are there");
    tls.alpn_protocols = Vec::new();
    let name = ServerName::try_from("127.0.0.1").expect("an address");
    let exchange = async {
        let tcp = TcpStream::connect(("127.0.0.1", cluster.node(node).ports.api)).await?;
        let mut stream = TlsConnector::from(Arc::new(tls)).connect(name, tcp).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        Ok::<_, io::Error>(String::from_utf8_lossy(&response).into_owned())
    };
    let response = timeout(TIMEOUT, exchange).await.expect("a response in time");
    response.expect("a response")
}
