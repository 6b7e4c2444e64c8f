//! Malformed requests, from bad JSON to bad certificates. Each gets the documented status and a message that
//! names the problem, and leaves the node unharmed.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_pki::{CaKind, CertificateAuthority, ClientName, IssuedCertificate, Validity};
use conclave_proto::messages::{AuditEntry, AuditListRequest};
use conclave_testkit::{
    Identity, TIMEOUT, TestCluster, eventually,
    setec::{Setec, TestResponse, send},
    stress_duration,
};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use rustls_pki_types::ServerName;
use serde_json::json;
use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

#[tokio::test]
async fn invalid_bodies_are_rejected() {
    assert_harmless(async |_, setec| check_bodies(setec).await).await;
}

#[tokio::test]
async fn invalid_names_are_rejected() {
    assert_harmless(async |_, setec| check_names(setec).await).await;
}

#[tokio::test]
async fn oversized_requests_are_rejected() {
    assert_harmless(check_sizes).await;
}

#[tokio::test]
async fn invalid_native_requests_are_rejected() {
    assert_harmless(async |_, setec| invalid_native_requests(setec).await).await;
}

#[tokio::test]
async fn slow_and_incomplete_requests_time_out() {
    assert_harmless(async |cluster, _| slow_and_half_sent_requests(cluster).await).await;
}

#[tokio::test]
async fn invalid_http_is_rejected() {
    assert_harmless(async |cluster, _| invalid_http(cluster).await).await;
}

#[tokio::test]
async fn invalid_handshakes_and_certificates_are_rejected() {
    assert_harmless(async |cluster, _| {
        invalid_tls(cluster).await;
        check_certificates(cluster).await;
    })
    .await;
}

#[tokio::test]
async fn the_cluster_port_rejects_what_is_not_a_node() {
    assert_harmless(async |cluster, _| invalid_cluster_traffic(cluster).await).await;
}

#[tokio::test]
async fn foreign_hosts_and_origins_are_rejected() {
    assert_harmless(async |cluster, _| check_hosts_and_origins(cluster).await).await;
}

/// Runs a scenario on a node with one secret, and checks that it leaves no audit entry and that the node still serves.
async fn assert_harmless(scenario: impl AsyncFnOnce(&TestCluster, &Setec)) {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .setting("limits.handshake_timeout_ms", "1000")
        .setting("limits.header_timeout_ms", "1500")
        .setting("limits.body_timeout_ms", "1000")
        .grant("uri:app", &["get", "put"], &["*"])
        .start()
        .await;
    let setec = Setec::administrator(&cluster);
    setec.put("example", b"value").await;
    let entries = audit_entry_count(&cluster).await;

    scenario(&cluster, &setec).await;

    // Nothing was audited, and the node is unchanged.
    let ours = audit_entry_count(&cluster).await - entries;
    assert_eq!(ours, 0, "malformed requests are not audited");
    assert_healthy(&mut cluster, &setec).await;
}

async fn check_bodies(setec: &Setec) {
    for (method, body, named) in [
        ("get", "", "empty"),
        ("get", "{", "line 1 column 1"),
        ("get", "{\n\"Name\":\"example\",}", "line 2"),
        ("get", r#"{"Name":"example"} {}"#, "JSON"),
        ("get", r#"{"Name":"example"}x"#, "JSON"),
        ("get", "{'Name':'example'}", "JSON"),
        ("get", "Name=example", "JSON"),
        ("get", "[]", "object"),
        ("get", "7", "object"),
        ("get", r#""example""#, "object"),
        ("list", "[]", "object"),
        ("list", "{", "JSON"),
        ("get", r#"{"Name":7}"#, "Name must be a string"),
        ("get", r#"{"Name":["example"]}"#, "Name must be a string"),
        ("get", r#"{"Name":"\ud800"}"#, "Name must be a string"),
        (
            "get",
            r#"{"Name":"example","Version":-1}"#,
            "Version must be an integer",
        ),
        (
            "get",
            r#"{"Name":"example","Version":4294967296}"#,
            "Version must be",
        ),
        (
            "get",
            r#"{"Name":"example","Version":99999999999999999999999}"#,
            "Version must be",
        ),
        ("get", r#"{"Name":"example","Version":1e400}"#, "Version must be"),
        ("get", r#"{"Name":"example","Version":1.5}"#, "Version must be"),
        ("get", r#"{"Name":"example","Version":"1"}"#, "Version must be"),
        ("get", r#"{"Name":"example","Version":true}"#, "Version must be"),
        (
            "get",
            r#"{"Name":"example","UpdateIfChanged":1}"#,
            "UpdateIfChanged must be",
        ),
        (
            "get",
            r#"{"Name":"example","UpdateIfChanged":"true"}"#,
            "UpdateIfChanged must be",
        ),
        ("put", r#"{"Name":"example","Value":7}"#, "Value must be"),
        ("put", r#"{"Name":"example","Value":[104,105]}"#, "Value must be"),
        ("put", r#"{"Name":"example","Value":"?"}"#, "base64"),
        ("put", r#"{"Name":"example","Value":"aGk"}"#, "base64"),
        ("put", r#"{"Name":"example","Value":"aGk=="}"#, "base64"),
        ("put", r#"{"Name":"example","Value":"a-_="}"#, "base64"),
        ("put", r#"{"Name":"example","Value":"aGl="}"#, "base64"),
        (
            "create-version",
            r#"{"Name":"example","Version":-7,"Value":"aGk="}"#,
            "Version must be",
        ),
        (
            "create-version",
            r#"{"Name":"example","Version":0,"Value":"aGk="}"#,
            "greater than 0",
        ),
        (
            "activate",
            r#"{"Name":"example","Version":-1}"#,
            "Version must be",
        ),
        (
            "activate",
            r#"{"Name":"example","Version":99999999999999999999}"#,
            "Version must be",
        ),
        (
            "delete-version",
            r#"{"Name":"example","Version":-1}"#,
            "Version must be",
        ),
    ] {
        assert_rejected(&setec.call(method, body).await, 400, named, body);
    }
    // Invalid UTF-8 in a name, in an ignored field, and as the whole body.
    for body in [
        &b"{\"Name\":\"ex\xff\xfeample\"}"[..],
        b"{\"Name\":\"example\",\"x\":\"\xc3\"}",
        b"\xff",
    ] {
        let response = setec.call("get", body.to_vec()).await;
        assert_rejected(&response, 400, "UTF-8", "invalid UTF-8");
    }
    // Deep nesting, which would overflow a recursive parser's stack.
    let (open, close) = ("[".repeat(200_000), "]".repeat(200_000));
    let deep = format!(r#"{{"x":{open}1{close},"Name":""}}"#);
    assert_rejected(&setec.call("get", deep).await, 400, "Name", "200,000 arrays");
}

async fn check_names(setec: &Setec) {
    let too_long = "n".repeat(1025);
    let too_many_bytes = "é".repeat(513);
    for (name, named) in [
        ("", "empty"),
        (too_long.as_str(), "1025 bytes; at most 1024"),
        (too_many_bytes.as_str(), "1026 bytes; at most 1024"),
        ("a\nb", "control character"),
        ("a\0b", "control character"),
        ("\u{7f}", "control character"),
        ("a\u{85}b", "control character"),
    ] {
        for method in [
            "get",
            "info",
            "put",
            "create-version",
            "activate",
            "delete-version",
            "delete",
        ] {
            let response = setec
                .json(method, json!({"Name": name, "Version": 1, "Value": "aGk="}))
                .await;
            assert_rejected(&response, 400, named, method);
        }
    }
}

async fn check_sizes(cluster: &TestCluster, setec: &Setec) {
    let too_large = STANDARD.encode(vec![0; (1 << 20) + 1]);
    for method in ["put", "create-version"] {
        let body = json!({"Name": "example", "Version": 9, "Value": too_large});
        let response = setec.json(method, body).await;
        assert_rejected(&response, 400, "1048577 bytes; at most 1048576", method);
    }
    // An oversized body is rejected by its Content-Length, or as soon as the received bytes exceed the limit.
    let limit = 2 << 20;
    let announced = post("get", &format!("Content-Length: {}\r\n", limit + 1), b"");
    let (status, _, text) = exchange(cluster, &announced).await;
    assert_eq!((status, text.contains("2097152 bytes")), (400, true), "{text}");
    let mut chunked = post("get", "Transfer-Encoding: chunked\r\n", b"");
    chunked.extend_from_slice(format!("{limit:x}\r\n").as_bytes());
    chunked.extend_from_slice(&vec![b' '; limit]);
    chunked.extend_from_slice(b"\r\n1\r\nx");
    let (status, _, text) = exchange(cluster, &chunked).await;
    assert_eq!((status, text.contains("2097152 bytes")), (400, true), "{text}");
    // The native API responds with 413.
    let own = b"POST /conclave/v1/audit/list HTTP/1.1\r\nHost: localhost\r\nContent-Length: 99999999\r\n\r\n";
    let (status, _, text) = exchange(cluster, own).await;
    assert_eq!((status, text.contains("too_large")), (413, true), "{text}");

    // Oversized headers and paths.
    let header = post("get", &format!("X-Padding: {}\r\n", "x".repeat(64 << 10)), b"");
    assert_eq!(exchange(cluster, &header).await.0, 431);
    let path = format!(
        "GET /{} HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "x".repeat(100 << 10)
    );
    assert!(matches!(exchange(cluster, path.as_bytes()).await.0, 414 | 431));
    let many: String = (0..200).map(|number| format!("X-{number}: 1\r\n")).collect();
    assert_eq!(exchange(cluster, &post("get", &many, b"")).await.0, 431);
}

async fn invalid_native_requests(setec: &Setec) {
    for (path, body, named) in [
        ("audit/list", "{", "EOF"),
        ("audit/list", "null", "object"),
        ("audit/list", "[1]", "object"),
        ("audit/list", r#"{"limit":"many"}"#, "invalid type"),
        ("audit/list", r#"{"limit":0}"#, "limit"),
        ("audit/list", r#"{"limit":1001}"#, "limit"),
        ("audit/list", r#"{"limit":-1}"#, "invalid"),
        ("audit/list", r#"{"surprise":1}"#, "surprise"),
        ("audit/list", r#"{"action":"fetch"}"#, "action"),
        ("audit/list", r#"{"outcome":"fine"}"#, "outcome"),
        ("audit/list", r#"{"cursor":"x"}"#, "cursor"),
        ("audit/list", r#"{"secret":""}"#, "secret"),
        ("audit/list", r#"{"principal":"me"}"#, "principal"),
        ("cluster/promote", r#"{"id":-1}"#, "invalid"),
        ("cluster/promote", "{}", "id"),
        ("cluster/add", r#"{"name":"not a name"}"#, "name"),
        ("seal/rekey", "{}", "key_file"),
        ("secrets/create-version", "{}", "secret"),
        (
            "secrets/create-version",
            r#"{"secret":"a","version":0,"activate":false,"value":""}"#,
            "version",
        ),
        (
            "secrets/create-version",
            r#"{"secret":"a","version":1,"activate":false,"value":"?"}"#,
            "value",
        ),
    ] {
        let request = setec
            .bare_request(reqwest::Method::POST, &format!("/conclave/v1/{path}"))
            .body(body);
        let response = send(request).await;
        assert_eq!(response.status, 400, "{path} {body}: {}", response.text());
        let error = response.json()["error"].clone();
        assert_eq!(error["code"], "invalid_request");
        let message = error["message"].as_str().expect("a message");
        assert!(
            message.contains(named) && message.len() <= 400,
            "{named}: {message}"
        );
    }
    for (method, path) in [
        (reqwest::Method::POST, "/conclave/v1/status"),
        (reqwest::Method::GET, "/conclave/v1/audit/list"),
        (reqwest::Method::DELETE, "/conclave/v1/health"),
    ] {
        let response = send(setec.bare_request(method, path)).await;
        assert_eq!(
            (response.status, &response.json()["error"]["code"]),
            (405, &json!("method_not_allowed"))
        );
    }
    for path in [
        "/conclave/v1/nothing",
        "/conclave/v2/health",
        "/conclave/",
        "/api/../api/get%00",
        "/%2e%2e/nothing",
    ] {
        assert_eq!(
            send(setec.bare_request(reqwest::Method::GET, path)).await.status,
            404,
            "{path}"
        );
    }
}

async fn slow_and_half_sent_requests(cluster: &TestCluster) {
    // A body that stalls, and one that arrives byte by byte.
    let half = post("get", "Content-Length: 100\r\n", b"{\"Name\":");
    let (status, _, text) = exchange(cluster, &half).await;
    assert_eq!(
        (status, text.contains("not sent within 1000 ms")),
        (408, true),
        "{text}"
    );

    let mut slow = connect(cluster, Some(&cluster.administrator()))
        .await
        .expect("TLS");
    slow.write_all(&post("get", "Content-Length: 1000\r\n", b""))
        .await
        .expect("sent");
    let (mut from, mut to) = tokio::io::split(slow);
    let dripping = async {
        loop {
            if to.write_all(b" ").await.is_err() || to.flush().await.is_err() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let response = tokio::select! {
        response = read_response(&mut from) => response,
        () = dripping => unreachable!("it never ends"),
    };
    assert_eq!(response.expect("a response").0, 408);

    // The node closes connections whose headers stall or trickle, and idle ones.
    for start in [
        &b"POST /api/get HT"[..],
        b"POST /api/get HTTP/1.1\r\nHost: local",
        b"",
    ] {
        let mut stream = connect(cluster, Some(&cluster.administrator()))
            .await
            .expect("TLS");
        stream.write_all(start).await.expect("sent");
        assert_closes(stream).await;
    }
    let mut idle = connect(cluster, Some(&cluster.administrator()))
        .await
        .expect("TLS");
    idle.write_all(b"GET /conclave/v1/health HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .expect("sent");
    assert_closes(idle).await;

    // Clients that disconnect mid-request.
    for _ in 0..50 {
        let mut stream = connect(cluster, Some(&cluster.administrator()))
            .await
            .expect("TLS");
        stream
            .write_all(&post("put", "Content-Length: 100\r\n", b"{\"Name\":\"half\""))
            .await
            .expect("sent");
    }
}

async fn invalid_http(cluster: &TestCluster) {
    for request in [
        &b"NONSENSE\r\n\r\n"[..],
        b"POST /api/get HTTP/7.0\r\n\r\n",
        b"POST /api/get HTTP/1.1\r\nHost: localhost\r\nContent-Length: -1\r\n\r\n",
        b"POST /api/get HTTP/1.1\r\nHost: localhost\r\nBad Header: x\r\n\r\n",
        b"\0\0\0\0\0\0\0\0\r\n\r\n",
    ] {
        assert_eq!(
            exchange(cluster, request).await.0,
            400,
            "{}",
            String::from_utf8_lossy(request)
        );
    }
    // Two Content-Length headers, as in request smuggling.
    let two =
        b"POST /api/get HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\nContent-Length: 4\r\n\r\n{}{}";
    assert_eq!(exchange(cluster, two).await.0, 400);
    // Invalid HTTP/2.
    let mut tls = cluster
        .settings(None)
        .tls()
        .expect("the client's files are there");
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let mut stream = connect_with(cluster, tls).await.expect("TLS");
    stream.write_all(&[0xff; 500]).await.expect("sent");
    assert_closes(stream).await;
}

async fn invalid_tls(cluster: &TestCluster) {
    let port = cluster.node(0).ports.api;
    let tcp = async || {
        TcpStream::connect(("127.0.0.1", port))
            .await
            .expect("a connection")
    };
    // A plain HTTP request gets its error in plain HTTP.
    let mut plain = tcp().await;
    plain
        .write_all(b"POST /api/get HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}")
        .await
        .expect("sent");
    let (status, _, text) = read_response(&mut plain).await.expect("a response");
    assert_eq!((status, text.contains("use https")), (400, true), "{text}");
    // The node closes the connection after silence, a partial handshake or garbage.
    for start in [&b""[..], b"\x16\x03\x01\x02\x00\x01\x00", &[0x7f; 300]] {
        let mut stream = tcp().await;
        stream.write_all(start).await.expect("sent");
        assert_closes(stream).await;
    }
}

async fn check_certificates(cluster: &TestCluster) {
    let hour = Duration::from_secs(3600);
    let now = SystemTime::now();
    let (expired, early) = (
        Validity {
            from: now - 2 * hour,
            until: now - hour,
        },
        Validity {
            from: now + hour,
            until: now + 2 * hour,
        },
    );
    let folder = tempfile::tempdir().expect("a temporary directory");
    let write = |issued: IssuedCertificate| write_identity(folder.path(), &issued);
    let (certificate, key) = cluster.layout().client_authority();
    let clients = CertificateAuthority::load(CaKind::Clients, &certificate, &key).expect("the client CA");
    let other = CertificateAuthority::generate(CaKind::Clients, "other", Validity::days(1)).expect("a CA");
    let posing_ca = CertificateAuthority::generate(CaKind::Clients, "dev", Validity::days(1)).expect("a CA");
    let app = ClientName::parse("uri:app").expect("a principal");
    let own = cluster
        .node(0)
        .config
        .parent()
        .expect("the node's directory")
        .to_owned();
    let node = Identity {
        certificate: own.join("node.pem"),
        key: own.join("node.key"),
    };
    let posing = |names: &[&str]| {
        let (pem, key) = (
            std::fs::read_to_string(&certificate).expect("the CA"),
            std::fs::read_to_string(&key).expect("its key"),
        );
        let issuer = Issuer::from_ca_cert_pem(&pem, KeyPair::from_pem(&key).expect("a key")).expect("a CA");
        let mut params = CertificateParams::default();
        params.subject_alt_names = names
            .iter()
            .map(|name| SanType::URI((*name).try_into().expect("ASCII")))
            .collect();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().expect("a key");
        write(IssuedCertificate {
            certificate_pem: params.signed_by(&key, &issuer).expect("signed").pem(),
            private_key_pem: key.serialize_pem().into(),
        })
    };

    let (log, began) = (&cluster.node(0).log, Instant::now());
    let logged = || {
        let log = std::fs::read_to_string(log).expect("the node's log");
        log.matches("a connection was refused").count()
    };
    let logged_before = logged();
    for (what, identity, alert) in [
        (
            "signed by another CA",
            write(other.issue_client(&app, Validity::days(1)).expect("issued")),
            "UnknownCA",
        ),
        (
            "signed by a CA of our CA's name",
            write(posing_ca.issue_client(&app, Validity::days(1)).expect("issued")),
            "DecryptError",
        ),
        (
            "expired",
            write(clients.issue_client(&app, expired).expect("issued")),
            "CertificateExpired",
        ),
        (
            "not yet valid",
            write(clients.issue_client(&app, early).expect("issued")),
            "CertificateExpired",
        ),
        ("a node's", node, "UnknownCA"),
        (
            "a node's name",
            posing(&["conclave://dev/node-1"]),
            "AccessDenied",
        ),
        (
            "a node's name beside another",
            posing(&["app", "conclave://dev/node-1"]),
            "AccessDenied",
        ),
        ("two names", posing(&["app", "administrator"]), "AccessDenied"),
    ] {
        let error = match connect(cluster, Some(&identity)).await {
            Err(error) => error,
            // In TLS 1.3 the client sees the alert on its first read.
            Ok(mut stream) => read_response(&mut stream).await.expect_err(what),
        };
        assert!(error.to_string().contains(alert), "{what}: {error}");
    }
    // A valid certificate still works.
    let good = write(clients.issue_client(&app, Validity::days(1)).expect("issued"));
    let response = Setec::new(cluster, Some(&good))
        .json("get", json!({"Name": "example"}))
        .await;
    assert_eq!(response.status, 200);
    assert!(logged() > 0, "the log has the message too");
    let minutes = usize::try_from(began.elapsed().as_secs() / 60).expect("few");
    assert!(
        logged() <= logged_before + 1 + minutes,
        "unauthenticated connections do not flood the log"
    );
}

/// Sends invalid traffic to the cluster port.
async fn invalid_cluster_traffic(cluster: &TestCluster) {
    let node = cluster.node(0);
    let logged = || {
        let log = std::fs::read_to_string(&node.log).expect("the node's log");
        log.matches("before it authenticated as a node").count()
    };
    let (logged_before, began) = (logged(), Instant::now());
    for number in 0..100 {
        let mut stream = TcpStream::connect(("127.0.0.1", node.ports.cluster))
            .await
            .expect("a connection");
        // Every second connection only connects and closes, like a load balancer's TCP health check.
        if number % 2 == 0 {
            stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sent");
            assert_closes(stream).await;
        }
    }
    eventually("the log has the message", TIMEOUT, async || {
        (logged() > 0).then_some(()).ok_or("not yet".to_owned())
    })
    .await;
    let minutes = usize::try_from(began.elapsed().as_secs() / 60).expect("few");
    assert!(
        logged() <= logged_before + 1 + minutes,
        "unauthenticated connections do not flood the log"
    );
}

async fn check_hosts_and_origins(cluster: &TestCluster) {
    let evil_host = "Host: secrets.evil.example\r\n";
    let local = "Host: localhost\r\n";
    for (headers, status, named) in [
        (evil_host.to_owned(), 421, "host"),
        ("Host: 127.0.0.2\r\n".to_owned(), 421, "host"),
        ("Host: localhost.evil.example\r\n".to_owned(), 421, "host"),
        (format!("{local}{evil_host}"), 421, "host"),
        (String::new(), 421, "host"),
        (format!("{local}Origin: https://evil.example\r\n"), 403, "origin"),
        (format!("{local}Origin: https://localhost:1\r\n"), 403, "origin"),
        (format!("{local}Origin: null\r\n"), 403, "origin"),
        (
            format!("{local}Sec-Fetch-Site: cross-site\r\n"),
            403,
            "across sites",
        ),
    ] {
        // The check applies to every route, before authentication. Only health accepts any Host.
        for identity in [Some(&cluster.administrator()), None] {
            for start in [
                "POST /api/get",
                "POST /api/list",
                "GET /conclave/v1/health",
                "GET /conclave/v1/status",
                "POST /conclave/v1/seal/retry",
                "GET /",
            ] {
                let request = format!(
                    "{start} HTTP/1.1\r\n{headers}Content-Type: application/json\r\n\
                     Sec-X-Tailscale-No-Browsers: setec\r\nContent-Length: 2\r\n\r\n{{}}"
                );
                let mut stream = connect(cluster, identity).await.expect("TLS");
                stream.write_all(request.as_bytes()).await.expect("sent");
                let (actual_status, _, text) = read_response(&mut stream).await.expect("a response");
                let is_told = status == 421 && ["GET /conclave/v1/health", "GET /"].contains(&start);
                let (status, named) = if is_told { (200, "leader") } else { (status, named) };
                assert_eq!(actual_status, status, "{start} with {headers:?}: {text}");
                assert!(text.contains(named), "{start} with {headers:?}: {text}");
            }
        }
        // The metrics listener applies the same check.
        let mut metrics = TcpStream::connect(("127.0.0.1", cluster.node(0).ports.metrics))
            .await
            .expect("a connection");
        let request = format!("GET /metrics HTTP/1.1\r\n{headers}\r\n");
        metrics.write_all(request.as_bytes()).await.expect("sent");
        let (actual_status, _, text) = read_response(&mut metrics).await.expect("a response");
        assert_eq!(actual_status, status, "metrics with {headers:?}: {text}");
    }
    // Same-origin requests and the node's own host names are accepted.
    for headers in [
        format!("{local}Sec-Fetch-Site: same-origin\r\n"),
        "Host: 127.0.0.1:1\r\n".to_owned(),
        "Host: LOCALHOST.\r\n".to_owned(),
    ] {
        let request = format!("GET /conclave/v1/health HTTP/1.1\r\n{headers}\r\n");
        assert_eq!(exchange(cluster, request.as_bytes()).await.0, 200, "{headers:?}");
    }
}

/// Asserts that the node runs, logged no panic, leaked no connection, and serves requests.
async fn assert_healthy(cluster: &mut TestCluster, setec: &Setec) {
    assert!(cluster.is_running(0));
    let log = std::fs::read_to_string(&cluster.node(0).log).expect("the node's log");
    assert!(!log.contains("panicked"), "{log}");
    eventually("the connections are gone", TIMEOUT, async || {
        let open = metric(cluster, 0, "conclave_open_connections").await;
        if open <= 4.0 {
            Ok(())
        } else {
            Err(format!("{open} are open"))
        }
    })
    .await;
    assert_eq!(
        setec
            .json("get", json!({"Name": "example"}))
            .await
            .expect(200)
            .value(),
        (b"value".to_vec(), 1)
    );
    assert_eq!(setec.put("example", b"another").await, 2);
    let names = setec.json("list", json!({})).await.expect(200).json();
    assert_eq!(names.as_array().map(Vec::len), Some(1), "{names}");
    let verification = cluster.client().verify().await.expect("verified");
    assert!(verification.agreed, "{verification:?}");
}

/// The default is short. `CONCLAVE_STRESS_SECONDS` lets the test span several windows in which denials are aggregated.
const STRESS_DURATION_S: u64 = 2;

/// The pause between the authorized client's requests, which keeps it far below the rate limit.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);

mod stress {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_flood_of_denied_requests_does_not_affect_other_callers() {
        let cluster = TestCluster::builder()
            .nodes(3)
            .production()
            // Low enough for the intruder to exceed.
            .setting("limits.requests_per_s_per_principal", "200")
            .grant("uri:app", &["get"], &["app/*"])
            .grant("uri:intruder", &["info"], &["elsewhere/*"])
            .start()
            .await;
        let administrator = Setec::administrator(&cluster);
        administrator.put("app/key", b"value").await;
        let app = Setec::principal(&cluster, "uri:app");
        let intruder = Setec::principal(&cluster, "uri:intruder");
        let nobody = Setec::new(&cluster, None);
        let index_before = cluster.status(0).await.expect("a status").last_log_index;

        let stop = Arc::new(AtomicBool::new(false));
        let counter = || Arc::new(AtomicU64::new(0));
        let (denied, limited, unknown) = (counter(), counter(), counter());
        let spawn_flood = |caller: &Setec, count: &Arc<AtomicU64>| {
            let (caller, count, limited, stop) =
                (caller.clone(), count.clone(), limited.clone(), stop.clone());
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    let request = caller.request("get").body(r#"{"Name":"app/key"}"#);
                    // Every rejected request gets a response, and the connection stays open.
                    let response = request.send().await.expect("a response");
                    let status = response.status().as_u16();
                    let text = response.text().await;
                    match status {
                        403 => count.fetch_add(1, Ordering::Relaxed),
                        429 => limited.fetch_add(1, Ordering::Relaxed),
                        other => panic!("{other}: {text:?}"),
                    };
                }
            })
        };
        let began = Instant::now();
        let floods: Vec<_> = (0..8)
            .map(|_| spawn_flood(&intruder, &denied))
            .chain((0..4).map(|_| spawn_flood(&nobody, &unknown)))
            .collect();

        let mut calls = 0_u64;
        let has_enough = |count: &AtomicU64| count.load(Ordering::Relaxed) > 100;
        while began.elapsed() < stress_duration(STRESS_DURATION_S)
            || calls <= 50
            || !has_enough(&denied)
            || !has_enough(&unknown)
        {
            assert!(
                began.elapsed() < stress_duration(STRESS_DURATION_S) + TIMEOUT,
                "{calls} {denied:?} {unknown:?}"
            );
            // A request that is held up beyond the node's request timeout fails.
            let response = app.json("get", json!({"Name": "app/key"})).await.expect(200);
            assert_eq!(response.value(), (b"value".to_vec(), 1));
            calls += 1;
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
        stop.store(true, Ordering::Relaxed);
        for task in floods {
            task.await.expect("the flood continued");
        }
        let flood_s = began.elapsed().as_secs();
        let [denied, limited, unknown] =
            [denied, limited, unknown].map(|count| count.load(Ordering::Relaxed));

        // Once the last aggregation window ends, a few entries account for all denials.
        let records = eventually("all denials are in the audit log", TIMEOUT, async || {
            let request = AuditListRequest {
                principal: Some("uri:intruder".into()),
                limit: Some(1000),
                ..AuditListRequest::default()
            };
            let page = cluster
                .client()
                .audit_list(&request)
                .await
                .map_err(|error| error.to_string())?;
            let (mut without_right, mut over_the_rate) = (0, 0);
            for record in &page.records {
                let is_over = record.detail.as_deref() == Some("over the rate");
                *(if is_over {
                    &mut over_the_rate
                } else {
                    &mut without_right
                }) += u64::from(record.attempts);
            }
            let summary = format!("{without_right} of {denied}, {over_the_rate} of {limited}");
            assert!(without_right <= denied && over_the_rate <= limited, "{summary}");
            if without_right == denied && over_the_rate == limited {
                Ok(page.records)
            } else {
                Err(summary)
            }
        })
        .await;
        // Per window, each node writes ten entries, one aggregate for further denials and one for rate-limited
        // requests.
        let windows = flood_s / 10 + 2;
        let at_most = cluster.len() as u64 * windows * 12;
        assert!(records.len() as u64 <= at_most, "{} records", records.len());
        for record in &records {
            assert_eq!(
                (record.action.as_str(), record.outcome.as_str()),
                ("get", "denied")
            );
            // Rate-limited requests are not parsed, so their entry names no secret.
            assert!(record.secret.as_deref() == Some("app/key") || record.detail.is_some());
        }
        // Unauthenticated requests are not audited.
        let everyone = AuditListRequest {
            outcome: Some("denied".into()),
            limit: Some(1000),
            ..AuditListRequest::default()
        };
        let page = cluster
            .client()
            .audit_list(&everyone)
            .await
            .expect("the audit log");
        let intruder_only = |record: &AuditEntry| record.principal.as_deref() == Some("uri:intruder");
        assert!(page.records.iter().all(intruder_only), "{:#?}", page.records);
        let index_after = cluster.status(0).await.expect("a status").last_log_index;
        let entries = index_after.expect("a log") - index_before.expect("a log");
        // The authorized reads, the denials, this test's queries, and the cluster's maintenance.
        let ours = calls + records.len() as u64 + 60 * 50;
        assert!(
            entries <= ours && entries < denied + limited + unknown + calls,
            "{entries} entries, {ours} expected"
        );
        let mut counted = 0.0;
        for node in 0..cluster.len() {
            counted += metric(&cluster, node, "conclave_unidentified_callers_total").await;
        }
        assert!(counted >= unknown as f64, "{counted} of {unknown}");
    }
}

/// Asserts a short plain-text error that names the problem and does not echo the request.
#[track_caller]
fn assert_rejected(response: &TestResponse, status: u16, named: &str, what: &str) {
    let text = response.text();
    assert_eq!(response.status, status, "{what}: {text}");
    assert!(text.contains(named), "{what}: {named:?} is not in {text:?}");
    assert!(
        response.header("content-type").starts_with("text/plain"),
        "{what}"
    );
    assert!(
        text.len() <= 200 && text.lines().count() == 1 && !text.contains("example"),
        "{what}: {text}"
    );
}

/// Builds a raw setec request with these headers and this body.
fn post(method: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "POST /api/{method} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         Sec-X-Tailscale-No-Browsers: setec\r\n{headers}\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// Sends raw bytes as the administrator on a new connection, and reads the response.
async fn exchange(cluster: &TestCluster, request: &[u8]) -> (u16, String, String) {
    let stream = connect(cluster, Some(&cluster.administrator()))
        .await
        .expect("TLS");
    let (mut from, mut to) = tokio::io::split(stream);
    // The node may respond and close before the whole request is sent.
    let sending = async {
        let _ = to.write_all(request).await;
        let _ = to.flush().await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        response = read_response(&mut from) => response.expect("a response"),
        () = sending => unreachable!("it never ends"),
    }
}

async fn connect(cluster: &TestCluster, identity: Option<&Identity>) -> io::Result<TlsStream<TcpStream>> {
    let mut tls = cluster
        .settings(identity)
        .tls()
        .expect("the client's files are there");
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    connect_with(cluster, tls).await
}

async fn connect_with(cluster: &TestCluster, tls: rustls::ClientConfig) -> io::Result<TlsStream<TcpStream>> {
    let tcp = TcpStream::connect(("127.0.0.1", cluster.node(0).ports.api)).await?;
    let name = ServerName::try_from("127.0.0.1").expect("an address");
    TlsConnector::from(Arc::new(tls)).connect(name, tcp).await
}

/// Reads one response: status, lower-cased headers, body.
async fn read_response(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(u16, String, String)> {
    let mut bytes = Vec::new();
    let reading = async {
        loop {
            let text = String::from_utf8_lossy(&bytes).into_owned();
            if let Some((head, body)) = text.split_once("\r\n\r\n") {
                let head = head.to_lowercase();
                let length = head
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok())
                    .unwrap_or(0);
                if body.len() >= length {
                    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
                    return Ok((status.expect("a status"), head, body.to_owned()));
                }
            }
            if stream.read_buf(&mut bytes).await? == 0 {
                return Err(io::Error::other(format!("closed after {text:?}")));
            }
        }
    };
    timeout(TIMEOUT, reading).await.expect("a response in time")
}

/// Waits until the node closes a connection.
async fn assert_closes(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let closing = async {
        let mut bytes = [0; 1024];
        // A reset also counts as closed.
        while !matches!(stream.read(&mut bytes).await, Ok(0) | Err(_)) {}
    };
    timeout(Duration::from_secs(20), closing)
        .await
        .expect("the node closes");
}

/// The number of audit entries for the administrator's operations on secrets.
async fn audit_entry_count(cluster: &TestCluster) -> usize {
    let request = AuditListRequest {
        principal: Some("uri:conclave-dev://client".into()),
        limit: Some(1000),
        ..AuditListRequest::default()
    };
    let page = cluster
        .client()
        .audit_list(&request)
        .await
        .expect("the audit log");
    page.records
        .iter()
        .filter(|record| !matches!(record.action.as_str(), "audit-read" | "operate"))
        .count()
}

/// The sum of a metric over its labels.
async fn metric(cluster: &TestCluster, node: usize, name: &str) -> f64 {
    let url = format!("http://127.0.0.1:{}/metrics", cluster.node(node).ports.metrics);
    let scraped = cluster.http(None).get(url).send().await;
    let text = scraped.expect("scraped").text().await.expect("a text");
    text.lines()
        .filter(|line| {
            line.strip_prefix(name)
                .is_some_and(|rest| rest.starts_with([' ', '{']))
        })
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

fn write_identity(folder: &Path, issued: &IssuedCertificate) -> Identity {
    let number = std::fs::read_dir(folder).expect("the directory").count();
    let identity = Identity {
        certificate: folder.join(format!("{number}.pem")),
        key: folder.join(format!("{number}.key")),
    };
    issued
        .write(&identity.certificate, &identity.key)
        .expect("written");
    identity
}
