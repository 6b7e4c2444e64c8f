//! `pki.listen`, the listener without TLS.

use super::{create_ca, fetch_crl, issue, ocsp_request, revoke, serials, status_in, summarize};
use crate::engines::pki::{call_at, der, listener_address, text};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    node_files::{configure, section},
    setec::send,
    vault::Vault,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};

#[tokio::test]
async fn its_slow_clients_leave_slots_for_logins() {
    // Callers without a token have two slots.
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("pki.listen", "127.0.0.1:0")
        .setting("limits.requests_in_flight", "8");
    let cluster = builder.start().await;
    let (root, address) = (Vault::root(&cluster), listener_address(&cluster));
    crate::engines::pki::mount(&root, "pki").await;
    let ca = create_ca(&root, "pki").await;
    let head = "POST /v1/pki/ocsp HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n";
    let mut streams = Vec::new();
    for expected in ["HTTP/1.1 100", "HTTP/1.1 503"] {
        let (mut stream, mut status) = (TcpStream::connect(&address).await.expect("a connection"), [0; 12]);
        stream.write_all(head.as_bytes()).await.expect("it is sent");
        stream.read_exact(&mut status).await.expect("a status line");
        assert_eq!(String::from_utf8_lossy(&status), expected);
        streams.push(stream);
    }
    // This request takes a slot of the same pool as a login.
    fetch_crl(&root, "pki/crl", &ca).await;

    drop(streams);
    eventually("the listener serves again", TIMEOUT, async || {
        let response = send(cluster.http(None).get(format!("http://{address}/v1/pki/crl"))).await;
        (response.status == 200).then_some(()).ok_or(response.text())
    })
    .await;
}

#[tokio::test]
async fn one_address_leaves_permits_for_other_verifiers() {
    // The listener has eight permits, and one address may have two.
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("pki.listen", "127.0.0.1:0")
        .setting("limits.requests_in_flight", "64");
    let cluster = builder.start().await;
    let root = Vault::root(&cluster);
    let address: SocketAddr = listener_address(&cluster).parse().expect("an address");
    crate::engines::pki::mount(&root, "pki").await;
    create_ca(&root, "pki").await;
    let head = "POST /v1/pki/ocsp HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n";
    let mut streams = Vec::new();
    for expected in ["HTTP/1.1 100", "HTTP/1.1 100", "HTTP/1.1 503"] {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket
            .bind(SocketAddr::from(([127, 0, 0, 2], 0)))
            .expect("a loopback address");
        let (mut stream, mut status) = (socket.connect(address).await.expect("a connection"), [0; 12]);
        stream.write_all(head.as_bytes()).await.expect("it is sent");
        stream.read_exact(&mut status).await.expect("a status line");
        assert_eq!(String::from_utf8_lossy(&status), expected);
        streams.push(stream);
    }
    let request = cluster.http(None).get(format!("http://{address}/v1/pki/crl"));
    send(request).await.expect(200);
    drop(streams);
}

#[tokio::test]
async fn it_serves_only_crls_ocsp_and_ca_certificates() {
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("pki.listen", "127.0.0.1:0");
    let mut cluster = builder.start().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.post("team/sys/mounts/pki", json!({"type": "pki"}))
        .await
        .expect(204);
    let ca = create_ca(&root, "team/pki").await;
    let leaf = issue(&root, "team/pki").await;
    revoke(&root, "team/pki", &leaf).await;
    root.put("a", json!({"key": "value"})).await;
    let (http, address) = (cluster.http(None), listener_address(&cluster));
    let url = |path: &str| format!("http://{address}{path}");

    let through_a_cache = http
        .get(url("/v1/team/pki/crl"))
        .header("Host", "crl.example.com")
        .header("X-Forwarded-For", "unknown")
        .header("Sec-Fetch-Site", "cross-site");
    let crl = send(through_a_cache).await.expect(200).body;
    assert_eq!(summarize(&crl, &ca).serials, serials(&[&leaf]));
    assert_eq!(
        send(http.get(url("/v1/team/pki/issuer/root/der"))).await.body,
        der(&ca)
    );
    let request = ocsp_request(&ca, &leaf.serial);
    let ocsp = || send(http.post(url("/v1/team/pki/ocsp")).body(request.clone()));
    assert_eq!(status_in(&request, &ocsp().await.expect(200).body), "revoked");

    for (method, path) in [
        ("GET", "/"),
        ("GET", "/ui/"),
        ("GET", "/conclave/v1/status"),
        ("POST", "/api/list"),
        ("GET", "/v1/sys/health"),
        ("PUT", "/v1/sys/seal"),
        ("GET", "/v1/secret/data/a"),
        ("GET", "/v1/team/pki/crl/rotate"),
        ("GET", "/v1/team/pki/crl?help=1"),
        ("POST", "/v1/team/pki/crl"),
        ("POST", "/v1/team/pki/issue/any"),
        ("GET", "/v1/team/pki/acme/directory"),
        ("GET", &format!("/v1/team/pki/cert/{}", leaf.serial)),
    ] {
        let request = http.request(method.parse().expect("a method"), url(path));
        let response = send(request.header("X-Vault-Token", root.token())).await;
        assert_eq!(response.status, 404, "{method} {path}: {}", response.text());
    }

    let quota = json!({"path": "team/pki", "rate": 1, "interval": "1h"});
    root.post("sys/quotas/rate-limit/pki", quota).await.expect(204);
    root.get("team/pki/crl").await.expect(200);
    ocsp().await.expect(429);

    configure(&cluster, 0, |config| section(config, "pki").clear());
    cluster.signal(0, Signal::HUP);
    eventually("the status reports the change", TIMEOUT, async || {
        let errors = cluster.status(0).await.ok_or("no status")?.reload_errors;
        let is_reported = errors
            .iter()
            .any(|error| error.contains("pki.listen was not reloaded"));
        is_reported.then_some(()).ok_or(format!("{errors:?}"))
    })
    .await;
}

#[tokio::test]
async fn published_urls_survive_moves_and_the_reuse_of_their_paths() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("pki.listen", "127.0.0.1:0")
        .start()
        .await;
    let (root, http, address) = (
        Vault::root(&cluster),
        cluster.http(None),
        listener_address(&cluster),
    );
    let url = |path: &str| format!("http://{address}/v1/team/{path}");
    let write = async |path: &str, body: Value| call_at(&root, &format!("team/{path}"), body).await;
    call_at(&root, "sys/namespaces/team", json!({})).await;
    write("sys/mounts/pki", json!({"type": "pki"})).await;
    let (ca, leaf) = (create_ca(&root, "team/pki").await, issue(&root, "team/pki").await);
    let id = root.get("team/pki/config/issuers").await.json()["data"]["default"].take();
    for (from, to) in [("pki", "second"), ("second", "sub/pki"), ("sub/pki", "last")] {
        write("sys/remount", json!({"from": from, "to": to})).await;
    }
    revoke(&root, "team/last", &leaf).await;
    let request = ocsp_request(&ca, &leaf.serial);
    let assert_served = async || {
        for path in ["pki", "second", "sub/pki", "last"] {
            let crl = send(http.get(url(&format!("{path}/issuer/{}/crl/der", text(&id))))).await;
            assert_eq!(summarize(&crl.expect(200).body, &ca).serials, serials(&[&leaf]));
            let response = send(http.post(url(&format!("{path}/ocsp"))).body(request.clone())).await;
            assert_eq!(status_in(&request, &response.expect(200).body), "revoked");
        }
        fetch_crl(&root, "team/second/crl", &ca).await;
    };
    assert_served().await;
    root.get("team/pki/roles/any").await.expect(404);
    send(http.get(url("pki/acme/directory"))).await.expect(404);

    write("sys/namespaces/sub", json!({})).await;
    for (path, kind) in [
        ("sys/mounts/pki", "pki"),
        ("sys/mounts/second", "kv"),
        ("sub/sys/mounts/pki", "pki"),
    ] {
        write(path, json!({"type": kind})).await;
    }
    let new_ca = create_ca(&root, "team/pki").await;
    write("second/crl", json!({"is": "a secret"})).await;
    assert_served().await;
    fetch_crl(&root, "team/pki/crl", &new_ca).await;
    assert_eq!(root.get("team/second/crl").await.json()["data"]["is"], "a secret");
    write("sys/remount", json!({"from": "pki", "to": "other"})).await;
    assert_served().await;
}
