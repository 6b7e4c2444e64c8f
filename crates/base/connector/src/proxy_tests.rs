//! Connections while `HTTPS_PROXY` names a proxy of the test. Every server and every target is on loopback.

use crate::{AddressPolicy, ConnectError, Connector, Resolver};
use std::{
    env, io,
    net::TcpListener,
    os::fd::{AsFd, OwnedFd},
    process::Command,
};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

const CHILD_VARIABLE: &str = "CONCLAVE_TEST_HAS_PROXY";

fn listen() -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    listener
}

/// A process cannot change its environment safely, so this runs the test again in a child, and returns `None` if that passes.
/// In the child it returns the proxy's listener, which is passed as standard input.
fn proxy_in_environment(test_name: &str) -> Option<TcpListener> {
    if env::var_os(CHILD_VARIABLE).is_some() {
        return Some(io::stdin().as_fd().try_clone_to_owned().unwrap().into());
    }
    let proxy = listen();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", &format!("proxy_tests::{test_name}")])
        .envs(["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "ALL_PROXY"].map(|name| (name, &url)))
        .env(CHILD_VARIABLE, "1")
        .stdin(OwnedFd::from(proxy))
        .output()
        .unwrap();
    let has_run = String::from_utf8_lossy(&output.stdout).contains(" 1 passed");
    assert!(output.status.success() && has_run, "{output:?}");
    None
}

/// A connector for this `[outbound]` section. If it has a proxy, that applies to loopback too.
fn connector(section: &str) -> Connector {
    let policy = AddressPolicy::new(&toml::from_str(section).unwrap(), "", false);
    Connector {
        proxy_applies_to: |_, _| true,
        ..Connector::new(policy, Resolver::system_without_search()).unwrap()
    }
}

#[track_caller]
fn assert_no_connection(listener: &TcpListener) {
    assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
}

#[tokio::test]
async fn a_tunnel_has_the_checked_address_and_carries_data() {
    let Some(proxy) = proxy_in_environment("a_tunnel_has_the_checked_address_and_carries_data") else {
        return;
    };
    let server = listen();
    let port = server.local_addr().unwrap().port();
    let proxy = tokio::net::TcpListener::from_std(proxy).unwrap();
    let proxy_task = tokio::spawn(async move {
        let (mut client, mut head) = (BufReader::new(proxy.accept().await.unwrap().0), String::new());
        while !head.ends_with("\r\n\r\n") && client.read_line(&mut head).await.unwrap() > 0 {}
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let number = client.read_u32().await.unwrap();
        client.write_u32(number + 1).await.unwrap();
        head
    });
    let connector = connector("use_proxy = true\nallowed_networks = ['127.0.0.1']");
    let mut stream = connector.connect("localhost", port).await.unwrap();
    assert_no_connection(&server);
    stream.write_u32(7).await.unwrap();
    assert_eq!(stream.read_u32().await.unwrap(), 8);
    let head = proxy_task.await.unwrap();
    let request_line = format!("CONNECT 127.0.0.1:{port} HTTP/1.1\r\n");
    assert!(
        head.starts_with(&request_line) && !head.contains("localhost"),
        "{head}"
    );
}

#[tokio::test]
async fn without_use_proxy_the_variables_are_ignored() {
    let Some(proxy) = proxy_in_environment("without_use_proxy_the_variables_are_ignored") else {
        return;
    };
    let (server, connector) = (listen(), connector("allowed_networks = ['127.0.0.1']"));
    assert!(connector.proxy.is_none());
    let address = server.local_addr().unwrap();
    let stream = connector.connect("127.0.0.1", address.port()).await.unwrap();
    assert_eq!(stream.peer_addr().unwrap(), address);
    assert_no_connection(&proxy);
}

#[tokio::test]
async fn a_denied_address_opens_no_connection_to_the_proxy() {
    let Some(proxy) = proxy_in_environment("a_denied_address_opens_no_connection_to_the_proxy") else {
        return;
    };
    let (server, connector) = (listen(), connector("use_proxy = true"));
    assert!(connector.proxy.is_some());
    for host in ["127.0.0.1", "localhost"] {
        let result = connector.connect(host, server.local_addr().unwrap().port()).await;
        assert!(matches!(result, Err(ConnectError::Denied(_))), "{host}");
    }
    assert_no_connection(&proxy);
    assert_no_connection(&server);
}
