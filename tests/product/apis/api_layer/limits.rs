//! The listener's limits, on real nodes with small values. Each error names its limit, a slow or greedy
//! client does not affect others, and a graceful stop finishes the accepted requests.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_client::Settings;
use conclave_proto::messages::AuditListRequest;
use conclave_testkit::{
    BINARY, Identity, TIMEOUT, TestCluster, eventually, requests,
    setec::{Setec, TestResponse},
};
use hyper::Version;
use rustix::process::Signal;
use rustls_pki_types::ServerName;
use serde_json::json;
use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

const VALUE_BYTES: usize = 64 << 10;
const BODY_BYTES: usize = 128 << 10;
const CONNECTIONS_PER_SOURCE: usize = 6;
const IN_FLIGHT: usize = 3;
const SLOW_MS: u64 = 2_000;

/// Starts a node with small limits and the secret `size`.
async fn start() -> TestCluster {
    let cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .setting("limits.value_bytes", &VALUE_BYTES.to_string())
        .setting("limits.body_bytes", &BODY_BYTES.to_string())
        .setting("limits.large_answer_bytes", "1")
        .setting("limits.header_bytes", "8192")
        .setting(
            "limits.connections_per_source",
            &CONNECTIONS_PER_SOURCE.to_string(),
        )
        .setting("limits.requests_in_flight", &IN_FLIGHT.to_string())
        .setting("limits.handshake_timeout_ms", &SLOW_MS.to_string())
        .setting("limits.header_timeout_ms", &SLOW_MS.to_string())
        .setting("limits.body_timeout_ms", &SLOW_MS.to_string())
        .start()
        .await;
    cluster.client().put("size", b"value").await.expect("a put");
    cluster
}

#[tokio::test]
async fn a_connection_limit_above_the_open_file_limit_fails_at_startup() {
    let cluster = TestCluster::builder().nodes(1).start_only(&[]).launch();
    // Only the default is reduced, and not an explicit value that equals it.
    let cases: [(&[&str], u32); 2] = [(&[], 4_096), (&["--set", "limits.connections=13312"], 13_312)];
    for (options, connections) in cases {
        let started = tokio::process::Command::new("sh")
            .args([
                "-c",
                "ulimit -n 1024 && exec \"$0\" server --config \"$@\"",
                *BINARY,
            ])
            .arg(&cluster.node(0).config)
            .args(options)
            .kill_on_drop(true)
            .output();
        let ended = timeout(TIMEOUT, started)
            .await
            .expect("it finishes")
            .expect("it ran");
        let stderr = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success(), "{stderr}");
        assert!(
            stderr.contains(&format!("limits.connections: {connections} connections")),
            "{stderr}"
        );
    }
}

const IN_FLIGHT_PER_PRINCIPAL: usize = 2;
const PER_SECOND: usize = 5;
const CONNECTIONS: usize = 6;

/// Starts a node with small limits per principal and on total connections. It has no secret.
async fn start_with_principals() -> TestCluster {
    TestCluster::builder()
        .nodes(1)
        .production()
        .grant("uri:slow", &["get"], &["size"])
        .grant("uri:quick", &["get"], &["size"])
        .grant("uri:auditor", &["audit"], &[])
        .setting("limits.requests_in_flight", &IN_FLIGHT.to_string())
        .setting(
            "limits.requests_in_flight_per_principal",
            &IN_FLIGHT_PER_PRINCIPAL.to_string(),
        )
        .setting("limits.requests_per_s_per_principal", &PER_SECOND.to_string())
        .setting("limits.connections", &CONNECTIONS.to_string())
        // Keep half-sent requests from timing out on a busy host.
        .setting("limits.body_timeout_ms", "120000")
        .setting("limits.header_timeout_ms", "120000")
        .start()
        .await
}

#[tokio::test]
async fn requests_in_flight_per_principal_are_limited() {
    let cluster = &start_with_principals().await;
    let slow = cluster.identity("uri:slow");
    let mut busy = Vec::new();
    for _ in 0..IN_FLIGHT_PER_PRINCIPAL {
        let accepted = eventually("the caller is within its rate limit", TIMEOUT, async || {
            let (raw, response) = send_headers_only(cluster, &slow, 30).await;
            if response.starts_with("HTTP/1.1 100 ") {
                Ok(raw)
            } else {
                Err(response)
            }
        });
        let mut accepted = accepted.await;
        accepted.write("{\"Na").await;
        busy.push(accepted);
    }
    let (mut refused, response) = send_headers_only(cluster, &slow, 30).await;
    let response = refused
        .read_more_until(response, "too many requests from this caller")
        .await;
    assert!(response.starts_with("HTTP/1.1 429 "), "{response}");
    assert!(response.to_lowercase().contains("retry-after: 1"), "{response}");
    let quick = Setec::principal(cluster, "uri:quick");
    eventually("other callers are unaffected", TIMEOUT, async || {
        let response = quick.json("get", json!({"Name": "size"})).await;
        match response.status {
            404 => Ok(()),
            _ => Err(response.text()),
        }
    })
    .await;
    // Finishing one request frees a slot.
    let mut first = busy.remove(0);
    first.write("me\":\"size\"}").await;
    assert!(first.read_until("\r\n\r\n").await.starts_with("HTTP/1.1 404 "));
    eventually("a slot is free again", TIMEOUT, async || {
        let (_, response) = send_headers_only(cluster, &slow, 30).await;
        if response.starts_with("HTTP/1.1 100 ") {
            Ok(())
        } else {
            Err(response)
        }
    })
    .await;
}

#[tokio::test]
async fn requests_per_second_per_principal_are_limited() {
    let cluster = &start_with_principals().await;
    let quick = Setec::principal(cluster, "uri:quick");
    let mut refused: Option<TestResponse> = None;
    for _ in 0..40 * PER_SECOND {
        // Malformed requests count too, and they are fast.
        let response = quick.call("get", "{").await;
        if response.status != 400 {
            refused = Some(response);
            break;
        }
    }
    let refused = refused
        .expect("requests over the rate limit are rejected")
        .expect(429);
    assert_eq!(refused.header("retry-after"), "1");
    assert!(
        refused.text().contains("too many requests from this caller"),
        "{refused:?}"
    );
    eventually("the caller is accepted again", TIMEOUT, async || {
        let response = quick.json("get", json!({"Name": "size"})).await;
        match response.status {
            404 => Ok(()),
            _ => Err(response.text()),
        }
    })
    .await;
}

#[tokio::test]
async fn a_connection_over_the_limit_waits() {
    let cluster = &start_with_principals().await;
    let mut open = Vec::new();
    for source in 0..CONNECTIONS {
        open.push(
            RawConnection::open(cluster, 40 + source as u8)
                .await
                .expect("a connection"),
        );
    }
    // A further connection, from any source, waits until another one closes.
    let mut waiting = Box::pin(RawConnection::open(cluster, 50));
    assert!(timeout(Duration::from_secs(1), &mut waiting).await.is_err());
    drop(open.pop());
    waiting.await.expect("the waiting connection is accepted");
}

#[tokio::test]
async fn oversized_values_bodies_and_headers_are_rejected() {
    let cluster = &start().await;
    let http = cluster.http(Some(&cluster.administrator()));
    let put = |bytes: usize| json!({"Name": "size", "Value": STANDARD.encode(vec![b'x'; bytes])});
    let (status, text) =
        requests::status_and_body(requests::setec(&http, cluster, 0, "put", put(VALUE_BYTES)).await).await;
    assert_eq!(status, 200, "{text}");
    let too_large = requests::setec(&http, cluster, 0, "put", put(VALUE_BYTES + 1)).await;
    let (status, text) = requests::status_and_body(too_large).await;
    assert_eq!(status, 400);
    assert!(text.contains(&VALUE_BYTES.to_string()), "{text}");

    // A body with a Content-Length, and one without.
    let too_long = http
        .post(format!("{}/api/list", cluster.api(0)))
        .header("content-type", "application/json")
        .header("sec-x-tailscale-no-browsers", "setec")
        .body(vec![b' '; 131_073])
        .send()
        .await;
    let (status, text) = requests::status_and_body(too_long).await;
    assert_eq!(status, 400);
    assert!(text.contains("131072"), "{text}");
    let mut raw = RawConnection::open(cluster, 20).await.expect("a connection");
    raw.write(format!("{}transfer-encoding: chunked\r\n\r\n", head("list")))
        .await;
    for _ in 0..32 {
        raw.write(format!("1000\r\n{}\r\n", " ".repeat(0x1000))).await;
    }
    raw.write("1\r\n \r\n").await;
    let response = raw.read_until("131072").await;
    assert!(response.starts_with("HTTP/1.1 400 "), "{response}");

    let own = http
        .post(format!("{}/conclave/v1/audit/list", cluster.api(0)))
        .body(vec![b' '; 131_073])
        .send()
        .await;
    let (status, text) = requests::status_and_body(own).await;
    assert_eq!(status, 413);
    assert!(text.contains("131072"), "{text}");

    let mut raw = RawConnection::open(cluster, 20).await.expect("a connection");
    raw.write(format!(
        "GET /conclave/v1/health HTTP/1.1\r\nhost: 127.0.0.1\r\nx: {}\r\n\r\n",
        "x".repeat(9_000)
    ))
    .await;
    let response = raw.read_to_end().await;
    assert!(response.starts_with("HTTP/1.1 431 "), "{response}");
}

#[tokio::test]
async fn http_1_and_2_are_served() {
    let cluster = &start().await;
    let http = cluster.http(Some(&cluster.administrator()));
    let second = requests::setec(&http, cluster, 0, "list", json!({}))
        .await
        .expect("a response");
    assert_eq!(
        (second.version(), second.status().as_u16()),
        (Version::HTTP_2, 200)
    );
    let mut raw = RawConnection::open(cluster, 21).await.expect("a connection");
    // Two requests on one connection.
    for end in ["keep-alive", "close"] {
        raw.write(format!(
            "{}content-length: 2\r\nconnection: {end}\r\n\r\n{{}}",
            head("list")
        ))
        .await;
        let response = raw.read_until("]").await;
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    }
}

#[tokio::test]
async fn connections_per_source_are_limited() {
    let cluster = &start().await;
    let mut open = Vec::new();
    for _ in 0..CONNECTIONS_PER_SOURCE {
        open.push(RawConnection::open(cluster, 22).await.expect("a connection"));
    }
    assert!(
        RawConnection::open(cluster, 22).await.is_err(),
        "one more than its share"
    );
    // Other sources are unaffected, and closing a connection frees a slot.
    assert!(RawConnection::open(cluster, 23).await.is_ok());
    assert!(cluster.client().list().await.is_ok());
    drop(open.pop());
    eventually("a slot is free", TIMEOUT, async || {
        RawConnection::open(cluster, 22)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    })
    .await;
}

/// Clients that stall before the handshake, in the headers and in the body.
#[tokio::test]
async fn slow_clients_time_out() {
    let cluster = &start().await;
    let began = Instant::now();
    let mut silent = connect(cluster, 24).await.expect("a connection");
    let mut headers = RawConnection::open(cluster, 24).await.expect("a connection");
    headers.write("POST /api/list HTTP/1.1\r\nhost: 127").await;
    let mut body = RawConnection::open(cluster, 24).await.expect("a connection");
    body.write(format!("{}content-length: 100\r\n\r\n{{\"Na", head("get")))
        .await;
    let mut nothing = Vec::new();
    let closed = timeout(TIMEOUT, silent.read_to_end(&mut nothing))
        .await
        .expect("it is closed");
    assert!(closed.is_err() || nothing.is_empty());
    let response = headers.read_to_end().await;
    assert!(
        response.is_empty() || response.starts_with("HTTP/1.1 408 "),
        "{response}"
    );
    let response = body.read_until(&format!("{SLOW_MS} ms")).await;
    assert!(response.starts_with("HTTP/1.1 408 "), "{response}");
    let took = began.elapsed();
    assert!(
        took >= Duration::from_millis(SLOW_MS) - Duration::from_millis(200),
        "{took:?}"
    );
    assert!(cluster.client().list().await.is_ok());
}

/// A caller with a certificate but no grant gets only a small share of the requests in flight.
#[tokio::test]
async fn callers_without_grants_take_no_capacity_from_others() {
    let cluster = &start_with_principals().await;
    let stranger = cluster.identity("uri:stranger");
    let mut first = send_partial_body(cluster, &stranger, 28, "{\"Na").await;
    let (mut more, response) = send_headers_only(cluster, &stranger, 28).await;
    let response = more.read_more_until(response, "too many requests").await;
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    assert!(response.to_lowercase().contains("retry-after: 1"), "{response}");
    // Other callers still have the full capacity.
    let mut others = Vec::new();
    for (principal, count) in [("uri:slow", 2), ("uri:quick", 1)] {
        for _ in 0..count {
            others.push(send_partial_body(cluster, &cluster.identity(principal), 29, "{\"Na").await);
        }
    }
    assert_eq!(others.len(), IN_FLIGHT);
    drop(others);
    // Its one admitted request is eventually denied, and audited with the secret's name.
    first.write("me\":\"size\"}").await;
    let response = first.read_until("denied").await;
    assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
    let request = AuditListRequest {
        principal: Some("uri:stranger".into()),
        ..AuditListRequest::default()
    };
    let auditor = cluster.client_as(Some(&cluster.identity("uri:auditor")));
    let records = auditor.audit_list(&request).await.expect("a page").records;
    let refused: Vec<_> = records
        .iter()
        .map(|record| (record.secret.as_deref(), record.outcome.as_str()))
        .collect();
    assert_eq!(refused, [(Some("size"), "denied")]);
}

#[tokio::test]
async fn requests_in_flight_are_limited() {
    let cluster = &start().await;
    let administrator = cluster.administrator();
    let mut busy = Vec::new();
    for _ in 0..IN_FLIGHT {
        busy.push(send_partial_body(cluster, &administrator, 25, "{\"Na").await);
    }
    let http = cluster.http(Some(&administrator));
    let refused = requests::setec(&http, cluster, 0, "list", json!({})).await;
    let refused = refused.expect("a response");
    assert!(refused.headers().contains_key("retry-after"), "{refused:?}");
    let (status, text) = requests::status_and_body(Ok(refused)).await;
    assert_eq!(status, 503);
    assert!(text.contains("too many requests"), "{text}");
    // Health checks still succeed.
    let health = format!("{}/conclave/v1/health", cluster.api(0));
    let (status, text) = requests::status_and_body(cluster.http(None).get(&health).send().await).await;
    assert_eq!(status, 200, "{text}");
    // Each pending request completes and frees its slot.
    for raw in &mut busy {
        raw.write("me\":\"size\"}").await;
        let response = raw.read_until("}").await;
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    }
    eventually("a slot is free again", TIMEOUT, async || {
        let response = requests::setec(&http, cluster, 0, "list", json!({})).await;
        match requests::status_and_body(response).await {
            (status, _) if status == 200 => Ok(()),
            (status, text) => Err(format!("{status}: {text}")),
        }
    })
    .await;
}

/// Here a single response exceeds the limit. Unit tests cover the limit on several responses.
#[tokio::test]
async fn a_response_over_the_limit_is_not_to_be_retried() {
    let cluster = &start().await;
    const NAME_BYTES: usize = 1_000;
    let http = cluster.http(Some(&cluster.administrator()));
    let listed = async || {
        let response = requests::setec(&http, cluster, 0, "list", json!({})).await;
        response.expect("a response")
    };
    assert_eq!(listed().await.status(), 200);
    for number in 0..=BODY_BYTES / NAME_BYTES {
        let name = format!("{number:0NAME_BYTES$}");
        let put = requests::setec(&http, cluster, 0, "put", json!({"Name": name, "Value": "eA=="})).await;
        assert_eq!(put.expect("a response").status(), 200);
    }
    // The response can never fit, so it has no Retry-After.
    let refused = listed().await;
    assert!(!refused.headers().contains_key("retry-after"), "{refused:?}");
    let (status, text) = requests::status_and_body(Ok(refused)).await;
    assert_eq!(status, 500);
    assert!(text.contains("limits.large_answer_bytes"), "{text}");
}

#[tokio::test]
async fn a_stop_finishes_the_accepted_requests() {
    let cluster = &mut start().await;
    let administrator = cluster.administrator();
    let mut accepted = send_partial_body(cluster, &administrator, 26, "{\"Na").await;
    cluster.signal(0, Signal::TERM);
    // The node stops accepting connections.
    eventually(
        "the listener is closed",
        TIMEOUT,
        async || match RawConnection::open(cluster, 27).await {
            Ok(_) => Err("it still accepts".to_owned()),
            Err(_) => Ok(()),
        },
    )
    .await;
    // It still responds to the accepted request.
    accepted.write("me\":\"size\"}").await;
    let response = accepted.read_to_end().await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    assert!(cluster.wait_for_exit(0).await.success());
}

/// The start of a setec request, without the headers that describe its body.
fn head(method: &str) -> String {
    format!(
        "POST /api/{method} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n\
         sec-x-tailscale-no-browsers: setec\r\n"
    )
}

/// Sends the headers of a `get` for the secret `size`, and returns the response's head. That is 100 Continue
/// only once the node starts to read the body.
async fn send_headers_only(
    cluster: &TestCluster,
    identity: &Identity,
    source: u8,
) -> (RawConnection, String) {
    let length = "{\"Name\":\"size\"}".len();
    let mut raw = RawConnection::open_as(cluster, identity, source)
        .await
        .expect("a connection");
    raw.write(format!(
        "{}content-length: {length}\r\nexpect: 100-continue\r\n\r\n",
        head("get")
    ))
    .await;
    let response = raw.read_until("\r\n\r\n").await;
    (raw, response)
}

/// Starts a `get` for the secret `size`, waits until the node reads the body, and sends this part of it.
async fn send_partial_body(
    cluster: &TestCluster,
    identity: &Identity,
    source: u8,
    sent: &str,
) -> RawConnection {
    let (mut raw, response) = send_headers_only(cluster, identity, source).await;
    assert!(response.starts_with("HTTP/1.1 100 "), "{response}");
    raw.write(sent).await;
    raw
}

/// An HTTP/1.1 connection from 127.0.0.`source`.
struct RawConnection(TlsStream<TcpStream>);

impl RawConnection {
    /// Connects with the administrator's certificate.
    async fn open(cluster: &TestCluster, source: u8) -> io::Result<Self> {
        Self::open_as(cluster, &cluster.administrator(), source).await
    }

    async fn open_as(cluster: &TestCluster, identity: &Identity, source: u8) -> io::Result<Self> {
        let settings = Settings {
            addresses: vec![cluster.api(0)],
            authority: cluster.layout().ca_certificate(),
            identity: Some((identity.certificate.clone(), identity.key.clone())),
            timeout: TIMEOUT,
        };
        let mut config = settings.tls().expect("the client's files are there");
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let stream = connect(cluster, source).await?;
        let name = ServerName::try_from("127.0.0.1").expect("an address");
        let mut stream = timeout(
            TIMEOUT,
            TlsConnector::from(Arc::new(config)).connect(name, stream),
        )
        .await??;
        stream.flush().await?;
        Ok(Self(stream))
    }

    async fn write(&mut self, text: impl AsRef<[u8]>) {
        self.0.write_all(text.as_ref()).await.expect("the node reads");
        self.0.flush().await.expect("the node reads");
    }

    /// Reads until `end` is received.
    async fn read_until(&mut self, end: &str) -> String {
        self.read_more_until(String::new(), end).await
    }

    /// Appends received data to `text` until it contains `end`.
    async fn read_more_until(&mut self, mut text: String, end: &str) -> String {
        while !text.contains(end) {
            let mut bytes = vec![0; 4_096];
            let count = timeout(TIMEOUT, self.0.read(&mut bytes))
                .await
                .expect("a response in time");
            match count {
                Ok(count) if count > 0 => text.push_str(&String::from_utf8_lossy(&bytes[..count])),
                end => panic!("{end:?} after {text:?}"),
            }
        }
        text
    }

    /// Reads until the node closes the connection.
    async fn read_to_end(&mut self) -> String {
        let mut bytes = Vec::new();
        // The node may close without a TLS close_notify.
        let _ = timeout(TIMEOUT, self.0.read_to_end(&mut bytes))
            .await
            .expect("the connection closes in time");
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

async fn connect(cluster: &TestCluster, source: u8) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from(([127, 0, 0, source], 0)))?;
    socket
        .connect(SocketAddr::from(([127, 0, 0, 1], cluster.node(0).ports.api)))
        .await
}
