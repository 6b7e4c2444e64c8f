//! Load balancers that begin each connection with a PROXY header.

use super::{
    PROXY, SECRET, STATUS, TOKEN_HEADER, assert_rejected, audited_address, http, node_with_proxy,
    token_bound_to,
};
use conclave_testkit::{TIMEOUT, TestCluster, loopback, setec::send, vault::Vault};
use std::net::{Ipv4Addr, SocketAddr};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpSocket, TcpStream},
    time::timeout,
};

const V1: &[u8] = b"PROXY TCP4 192.0.2.7 10.0.0.1 256 443\r\n";
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\x0a\0\0\x01\x01\0\x01\xbb";
const V2_LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
const FROM_LOOPBACK: &[u8] = b"PROXY TCP4 127.0.0.1 127.0.0.1 256 443\r\n";

async fn connect(source: Ipv4Addr, node: SocketAddr, header: &[u8]) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((source, 0).into()).expect("a loopback address");
    let mut stream = socket.connect(node).await.expect("the node listens");
    stream.write_all(header).await.expect("the header is sent");
    stream
}

/// Starts a TCP relay that connects from `source` and sends `header` first. Returns its address.
async fn relay(source: Ipv4Addr, node: SocketAddr, header: &'static [u8]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut upstream = connect(source, node, header).await;
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut upstream).await });
        }
    });
    address
}

fn api_address(cluster: &TestCluster) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, cluster.node(0).ports.api).into()
}

#[tokio::test]
async fn through_a_passthrough_the_certificate_counts_but_the_address_identifies_no_one() {
    let cluster = node_with_proxy("proxy.passthrough_addresses").start().await;
    let (node, token) = (
        api_address(&cluster),
        token_bound_to(&cluster, "192.0.2.7/32").await,
    );
    let administrator = http(&cluster, Some(&cluster.administrator()), Ipv4Addr::LOCALHOST);
    let anonymous = http(&cluster, None, Ipv4Addr::LOCALHOST);
    for header in [V1, V2] {
        let url = format!("https://{}", relay(PROXY, node, header).await);
        send(administrator.get(format!("{url}{STATUS}")))
            .await
            .expect(200);
        // The client wrote this header, not the load balancer.
        let request = anonymous
            .get(format!("{url}{SECRET}"))
            .header("x-forwarded-for", "203.0.113.1");
        let response = send(request.header(TOKEN_HEADER, &token)).await.expect(200);
        assert_eq!(audited_address(&cluster, &response).await, "192.0.2.7:256");
    }

    let url = format!("https://{}", relay(PROXY, node, FROM_LOOPBACK).await);
    send(anonymous.get(format!("{url}{STATUS}"))).await.expect(403);
    for token in [Vault::root(&cluster).token(), token.as_str()] {
        send(
            anonymous
                .get(format!("{url}{SECRET}"))
                .header(TOKEN_HEADER, token),
        )
        .await
        .expect(403);
    }

    // A health check is the load balancer's own connection, with its own certificate.
    let url = format!("https://{}", relay(PROXY, node, V2_LOCAL).await);
    send(administrator.get(&url)).await.expect(200);
    send(administrator.get(format!("{url}{STATUS}")))
        .await
        .expect(403);
}

#[tokio::test]
async fn only_a_load_balancer_may_send_a_header_and_it_must() {
    let cluster = node_with_proxy("proxy.passthrough_addresses")
        .setting("limits.handshake_timeout_ms", "1500")
        .start()
        .await;
    let node = api_address(&cluster);
    let mut stalled = connect(PROXY, node, &V1[..20]).await;
    let client = http(&cluster, None, Ipv4Addr::LOCALHOST);
    for (source, header) in [
        (Ipv4Addr::LOCALHOST, V1),
        (Ipv4Addr::LOCALHOST, V2),
        (PROXY, &[][..]),
    ] {
        let url = format!("https://{}", relay(source, node, header).await);
        let result = client.get(url).send().await;
        assert!(result.is_err(), "{source} {header:?}: {result:?}");
    }
    let result = timeout(TIMEOUT, stalled.read_u8()).await;
    assert!(result.expect("the node closes the connection").is_err());
}

#[tokio::test]
async fn a_terminating_proxy_can_send_a_header_to_either_listener() {
    let plain_address = loopback::unique_address();
    let cluster = node_with_proxy("proxy.addresses")
        .setting("proxy.client_address", "proxy-protocol")
        .setting("proxy.listen", &plain_address.to_string())
        .start()
        .await;
    let token = token_bound_to(&cluster, "192.0.2.7/32").await;
    let proxy = http(&cluster, Some(&cluster.administrator()), Ipv4Addr::LOCALHOST);
    for (scheme, node) in [("http", plain_address), ("https", api_address(&cluster))] {
        let url = format!("{scheme}://localhost:{}", relay(PROXY, node, V2).await.port());
        let request = proxy
            .get(format!("{url}{SECRET}"))
            .header("x-forwarded-for", "203.0.113.1");
        send(request.header(TOKEN_HEADER, &token)).await.expect(200);
        assert_rejected(
            send(proxy.get(format!("{url}{STATUS}"))).await,
            403,
            "only a token or a key",
        );
    }
}

#[tokio::test]
async fn the_connection_limit_applies_to_the_client_in_the_header() {
    const LIMIT: usize = 8;
    let cluster = node_with_proxy("proxy.passthrough_addresses")
        .setting("limits.connections_per_source", &LIMIT.to_string())
        .start()
        .await;
    let node = api_address(&cluster);
    let new_client = || http(&cluster, None, Ipv4Addr::LOCALHOST);
    let url = format!("https://{}", relay(PROXY, node, V1).await);
    let clients: Vec<_> = (0..LIMIT).map(|_| new_client()).collect();
    for client in &clients {
        send(client.get(&url)).await.expect(200);
    }
    assert!(new_client().get(&url).send().await.is_err());
    let other = relay(PROXY, node, b"PROXY TCP6 2001:db8::7 ::1 256 443\r\n").await;
    send(new_client().get(format!("https://{other}")))
        .await
        .expect(200);
}
