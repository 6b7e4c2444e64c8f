//! Authentication of tailnet callers through the local tailscaled. A real node queries a mock daemon on a
//! Unix socket, which reports loopback as one of its tailnet addresses.

use bytes::Bytes;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    node_files::{self, section},
    requests, skip,
};
use http_body_util::Full;
use hyper::{Request, Response, body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::{
    convert::Infallible,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::{net::UnixListener, task::JoinHandle};

const CAPABILITY: &str = "tailscale.com/cap/secrets";
const CAPABILITY_OLDER: &str = "https://tailscale.com/cap/secrets";
/// How long a node may cache a caller's identity and the daemon's status.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// Starts a daemon, and a node that queries it and has the secret `dev/a`.
async fn start() -> (TestCluster, MockDaemon) {
    let daemon = MockDaemon::start();
    let cluster = node_with(&daemon).await;
    cluster.client().put("dev/a", b"value").await.expect("a put");
    (cluster, daemon)
}

#[tokio::test]
async fn users_and_tagged_nodes_have_their_own_capabilities() {
    let (cluster, daemon) = &start().await;
    // IPv4-mapped IPv6 addresses are looked up as IPv4.
    daemon.set_identity(
        alice(),
        &[(
            CAPABILITY,
            json!([{"action": ["get", "put"], "secret": ["dev/*"]}]),
        )],
    );
    let alice = caller(cluster);
    assert_status(
        cluster,
        &alice,
        "put",
        json!({"Name": "dev/a", "Value": "eA=="}),
        200,
    )
    .await;
    assert_status(cluster, &alice, "get", json!({"Name": "dev/a"}), 200).await;
    assert_status(cluster, &alice, "info", json!({"Name": "dev/a"}), 403).await;
    assert_status(cluster, &alice, "get", json!({"Name": "prod/a"}), 403).await;
    let routes = daemon.requests();
    let who: Vec<&String> = routes.iter().filter(|route| route.contains("/whois")).collect();
    assert_eq!(who.len(), 1, "each connection is looked up once: {routes:?}");
    assert!(
        who[0].starts_with("/localapi/v0/whois?addr=127.0.0.1:"),
        "{routes:?}"
    );

    // A tailnet user does not get the grants of a certificate with the same name, and a user does not share
    // the capabilities of a tagged node that they registered.
    daemon.set_identity(
        tagged(),
        &[(CAPABILITY, json!([{"action": ["info"], "secret": ["*"]}]))],
    );
    let tagged = caller(cluster);
    assert_status(cluster, &tagged, "info", json!({"Name": "dev/a"}), 200).await;
    assert_status(cluster, &tagged, "get", json!({"Name": "dev/a"}), 403).await;
    // An identified caller without a capability has no permissions.
    daemon.set_identity(bob(), &[]);
    let bob = caller(cluster);
    assert_status(cluster, &bob, "get", json!({"Name": "dev/a"}), 403).await;

    let records = requests::audit(cluster).await;
    for (action, outcome, principal, device) in [
        (
            "put",
            "done",
            "tailscale:alice@example.org",
            "laptop.tail0.ts.net",
        ),
        (
            "get",
            "denied",
            "tailscale:alice@example.org",
            "laptop.tail0.ts.net",
        ),
        ("info", "done", "tailscale:tag:ci,tag:prod", "runner.tail0.ts.net"),
        ("get", "denied", "tailscale:bob@example.org", "phone.tail0.ts.net"),
    ] {
        let is_recorded = records.iter().any(|record| {
            record.action == action
                && record.outcome == outcome
                && record.principal.as_deref() == Some(principal)
                && record.device.as_deref() == Some(device)
                && record
                    .remote
                    .as_deref()
                    .is_some_and(|remote| remote.starts_with("127.0.0.1:"))
        });
        assert!(
            is_recorded,
            "{action} {outcome} by {principal} on {device}: {records:#?}"
        );
    }
}

#[tokio::test]
async fn the_newer_capability_name_overrides_the_older() {
    let (cluster, daemon) = &start().await;
    let rule = |action: &str| json!([{"action": [action], "secret": ["*"]}]);
    daemon.set_identity(alice(), &[(CAPABILITY_OLDER, rule("get"))]);
    let older = caller(cluster);
    assert_status(cluster, &older, "get", json!({"Name": "dev/a"}), 200).await;
    // If the newer capability is present, the older one is ignored.
    daemon.set_identity(
        alice(),
        &[(CAPABILITY, rule("info")), (CAPABILITY_OLDER, rule("get"))],
    );
    let both = caller(cluster);
    assert_status(cluster, &both, "info", json!({"Name": "dev/a"}), 200).await;
    assert_status(cluster, &both, "get", json!({"Name": "dev/a"}), 403).await;
}

#[tokio::test]
async fn a_certificate_takes_precedence_over_the_daemon() {
    let (cluster, daemon) = &start().await;
    daemon.set_identity(
        alice(),
        &[(CAPABILITY, json!([{"action": ["get"], "secret": ["*"]}]))],
    );
    let asked_before = daemon.requests().len();
    let reader = cluster.http(Some(&cluster.identity("uri:looker")));
    assert_status(cluster, &reader, "info", json!({"Name": "dev/a"}), 200).await;
    assert_status(cluster, &reader, "get", json!({"Name": "dev/a"}), 403).await;
    assert_eq!(daemon.requests().len(), asked_before, "the daemon is not queried");
}

#[tokio::test]
async fn neither_a_proxy_nor_the_address_that_it_reports_is_looked_up() {
    let (mut cluster, daemon) = start().await;
    daemon.set_identity(
        alice(),
        &[(CAPABILITY, json!([{"action": ["get"], "secret": ["*"]}]))],
    );
    cluster.stop(0).await;
    node_files::configure(&cluster, 0, |config| {
        let proxy = section(config, "proxy");
        proxy.insert("addresses".into(), vec!["127.0.0.2"].into());
        proxy.insert("x_forwarded_for_reject_not_present".into(), false.into());
    });
    cluster.restart(0).await;
    for client_address in [None, Some("127.0.0.1"), Some("100.64.0.7")] {
        let forwarded_for = client_address.map(|address| {
            let name = reqwest::header::HeaderName::from_static("x-forwarded-for");
            (name, reqwest::header::HeaderValue::from_static(address))
        });
        let proxy = reqwest::Client::builder()
            .tls_backend_preconfigured(cluster.settings(None).tls().expect("the CA"))
            .no_proxy()
            .local_address(std::net::IpAddr::from([127, 0, 0, 2]))
            .default_headers(forwarded_for.into_iter().collect());
        let proxy = proxy.build().expect("an HTTP client");
        assert_status(&cluster, &proxy, "get", json!({"Name": "dev/a"}), 403).await;
    }
    let routes = daemon.requests();
    assert!(!routes.iter().any(|route| route.contains("/whois")), "{routes:?}");
    assert_status(&cluster, &caller(&cluster), "get", json!({"Name": "dev/a"}), 200).await;
}

/// Also covers the lenient forms that Go's JSON decoder accepts.
#[tokio::test]
async fn an_invalid_rule_does_not_disable_the_others() {
    let (cluster, daemon) = &start().await;
    let rules = json!([
        "get",
        {"action": "get", "secret": ["*"]},
        {"Action": ["get"], "Secret": ["dev/*"], "comment": "web team"},
        {"action": ["info"], "secret": null},
    ]);
    daemon.set_identity(alice(), &[(CAPABILITY, rules)]);
    let alice = caller(cluster);
    assert_status(cluster, &alice, "get", json!({"Name": "dev/a"}), 200).await;
    assert_status(cluster, &alice, "info", json!({"Name": "dev/a"}), 403).await;
    requests::wait_for_log(cluster, 0, "rule 1: ").await;
    assert!(!requests::log(cluster, 0).contains("web team"));
}

/// As in a container: the daemon proxies callers from loopback, and identifies them by source port.
#[tokio::test]
async fn a_userspace_daemon_identifies_callers_by_port() {
    let (cluster, daemon) = &start().await;
    daemon.set_identity(
        alice(),
        &[(CAPABILITY, json!([{"action": ["get"], "secret": ["*"]}]))],
    );
    daemon.set_status(running_status(&["100.64.0.1"], false));
    eventually("the daemon's new status takes effect", TIMEOUT, async || {
        assert_status(cluster, &caller(cluster), "get", json!({"Name": "dev/a"}), 200).await;
        let routes = daemon.requests();
        let by_port = routes
            .iter()
            .any(|route| route.contains("whois?proto=tcp&addr=127.0.0.1:"));
        if by_port {
            Ok(())
        } else {
            Err(format!("{routes:?}"))
        }
    })
    .await;
}

#[tokio::test]
async fn an_identity_is_cached_for_ten_seconds() {
    let (cluster, daemon) = &start().await;
    daemon.set_identity(
        alice(),
        &[(CAPABILITY, json!([{"action": ["get"], "secret": ["*"]}]))],
    );
    let alice = caller(cluster);
    let began = Instant::now();
    assert_status(cluster, &alice, "get", json!({"Name": "dev/a"}), 200).await;
    let cached = Instant::now();
    let asked_before = daemon.requests().len();
    // A revoked capability stops working on an open connection within ten seconds.
    daemon.set_identity(bob(), &[]);
    assert_status(cluster, &alice, "get", json!({"Name": "dev/a"}), 200).await;
    assert_eq!(daemon.requests().len(), asked_before, "the identity was cached");
    eventually("the revocation takes effect", TIMEOUT, async || {
        // Use the time at which the request is sent, so that a slow response cannot fail the test.
        let sent_after = cached.elapsed();
        match status_of(cluster, &alice, "get", json!({"Name": "dev/a"})).await {
            403 => Ok(()),
            200 if sent_after >= CACHE_TTL + Duration::from_secs(4) => {
                panic!("the identity was cached for {sent_after:?}")
            }
            other => Err(other.to_string()),
        }
    })
    .await;
    let took = began.elapsed();
    assert!(
        took >= CACHE_TTL - Duration::from_secs(1),
        "the daemon was queried again after {took:?}"
    );
}

mod slow {
    use super::*;

    /// Each such caller gets 403, is logged with the reason and counted in a metric, and causes no Raft entry.
    #[tokio::test]
    async fn unidentified_callers_are_denied_logged_and_counted() {
        let (cluster, daemon) = start().await;
        let cluster = &cluster;
        let unidentified = "conclave_unidentified_callers_total";
        let counted = requests::metric(cluster, 0, unidentified).await;
        let entries = audit_entries(cluster).await;

        daemon.clear_identity();
        let unknown = caller(cluster);
        assert_status(cluster, &unknown, "list", json!({}), 403).await;
        requests::wait_for_log(cluster, 0, "the Tailscale daemon does not know the caller").await;
        daemon.set_identity(
            json!({"Node": {"Name": "x."}, "UserProfile": {"LoginName": "a\nb"}}),
            &[],
        );
        let control = caller(cluster);
        assert_status(cluster, &control, "list", json!({}), 403).await;
        requests::wait_for_log(cluster, 0, "the Tailscale daemon's response is invalid").await;

        // The daemon's status may be cached for ten seconds.
        daemon.set_identity(
            alice(),
            &[(CAPABILITY, json!([{"action": ["get"], "secret": ["*"]}]))],
        );
        for (status, reason) in [
            (
                running_status(&["100.64.0.1"], true),
                "did not arrive through the tailnet",
            ),
            (
                json!({"BackendState": "Stopped", "TUN": true, "TailscaleIPs": ["127.0.0.1"]}),
                "Stopped",
            ),
        ] {
            daemon.set_status(status);
            let text = eventually("the daemon's new status takes effect", TIMEOUT, async || {
                let response =
                    requests::setec(&caller(cluster), cluster, 0, "get", json!({"Name": "dev/a"})).await;
                let (status, text) = requests::status_and_body(response).await;
                if status == 403 && requests::log(cluster, 0).contains(reason) {
                    Ok(text)
                } else {
                    Err(format!("{status}: {text}"))
                }
            })
            .await;
            assert!(text.contains("could not be identified"), "{text}");
            // The error does not reveal how the node identifies callers.
            assert!(!text.to_lowercase().contains("tailscale"), "{text}");
        }

        daemon.set_status(running_status(&["127.0.0.1"], true));
        eventually("the daemon is trusted again", TIMEOUT, async || match status_of(
            cluster,
            &caller(cluster),
            "get",
            json!({"Name": "dev/a"}),
        )
        .await
        {
            200 => Ok(()),
            other => Err(other.to_string()),
        })
        .await;
        drop(daemon);
        let gone = caller(cluster);
        assert_status(cluster, &gone, "get", json!({"Name": "dev/a"}), 403).await;
        requests::wait_for_log(cluster, 0, "cannot query the Tailscale daemon at").await;
        // Certificates need no daemon.
        assert!(cluster.client().info("dev/a").await.is_ok());

        let refused = requests::metric(cluster, 0, unidentified).await - counted;
        assert!(refused >= 6.0, "{refused}");
        let since: Vec<String> = audit_entries(cluster).await.split_off(entries.len());
        assert!(
            since.iter().all(|record| !record.contains("denied")),
            "an unidentified caller caused a log entry: {since:?}"
        );
    }
}

/// Starts a one-node cluster that listens on all IPv4 and IPv6 addresses.
async fn node_with(daemon: &MockDaemon) -> TestCluster {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .grant("uri:looker", &["info"], &["*"])
        .start_only(&[])
        .launch();
    let port = cluster.node(0).ports.api;
    let socket = daemon.socket();
    let listen = if std::net::TcpListener::bind("[::]:0").is_ok() {
        format!("[::]:{port}")
    } else {
        skip("this host has no IPv6, so IPv4-mapped addresses are not tested");
        format!("0.0.0.0:{port}")
    };
    node_files::configure(&cluster, 0, |config| {
        section(config, "api").insert("listen".into(), listen.into());
        let tailscale = section(config, "tailscale");
        tailscale.insert("enabled".into(), true.into());
        tailscale.insert("socket".into(), socket.to_string_lossy().into_owned().into());
    });
    cluster.spawn(0);
    cluster.wait_until_serving().await;
    cluster
}

/// The action, outcome and principal of every audit entry, oldest first.
async fn audit_entries(cluster: &TestCluster) -> Vec<String> {
    requests::audit(cluster)
        .await
        .iter()
        .map(|record| format!("{} {} {:?}", record.action, record.outcome, record.principal))
        .collect()
}

/// A client without a certificate, on a new connection.
fn caller(cluster: &TestCluster) -> reqwest::Client {
    cluster.http(None)
}

async fn status_of(cluster: &TestCluster, http: &reqwest::Client, method: &str, body: Value) -> u16 {
    let response = requests::setec(http, cluster, 0, method, body).await;
    requests::status_and_body(response).await.0.as_u16()
}

async fn assert_status(
    cluster: &TestCluster,
    http: &reqwest::Client,
    method: &str,
    body: Value,
    expected: u16,
) {
    let body_text = body.to_string();
    let (status, text) =
        requests::status_and_body(requests::setec(http, cluster, 0, method, body).await).await;
    assert_eq!(status.as_u16(), expected, "{method} {body_text}: {text}");
}

fn alice() -> Value {
    json!({
        "Node": {"Name": "laptop.tail0.ts.net.", "Tags": null},
        "UserProfile": {"LoginName": "alice@example.org"},
    })
}

fn bob() -> Value {
    json!({"Node": {"Name": "phone.tail0.ts.net."}, "UserProfile": {"LoginName": "bob@example.org"}})
}

fn tagged() -> Value {
    json!({
        "Node": {"Name": "runner.tail0.ts.net.", "Tags": ["tag:prod", "tag:ci"]},
        "UserProfile": {"LoginName": "tagged-devices"},
    })
}

fn running_status(addresses: &[&str], has_network_device: bool) -> Value {
    json!({"BackendState": "Running", "TUN": has_network_device, "TailscaleIPs": addresses})
}

/// A mock tailscaled with scripted responses.
struct MockDaemon {
    folder: tempfile::TempDir,
    script: Arc<Mutex<Script>>,
    serving: JoinHandle<()>,
}

struct Script {
    status: Value,
    who: Option<Value>,
    asked: Vec<String>,
}

impl MockDaemon {
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let script = Arc::new(Mutex::new(Script {
            status: running_status(&["127.0.0.1"], true),
            who: None,
            asked: Vec::new(),
        }));
        let listener = UnixListener::bind(socket_in(folder.path())).expect("a socket");
        let serving = tokio::spawn(serve(listener, script.clone()));
        Self {
            folder,
            script,
            serving,
        }
    }

    fn socket(&self) -> PathBuf {
        socket_in(self.folder.path())
    }

    /// Makes the daemon identify every caller as `who`, with these capabilities.
    fn set_identity(&self, mut who: Value, capabilities: &[(&str, Value)]) {
        let capabilities: serde_json::Map<String, Value> = capabilities
            .iter()
            .map(|(name, rules)| ((*name).to_owned(), rules.clone()))
            .collect();
        who["CapMap"] = capabilities.into();
        self.script.lock().expect("no panic").who = Some(who);
    }

    fn clear_identity(&self) {
        self.script.lock().expect("no panic").who = None;
    }

    fn set_status(&self, status: Value) {
        self.script.lock().expect("no panic").status = status;
    }

    fn requests(&self) -> Vec<String> {
        self.script.lock().expect("no panic").asked.clone()
    }
}

impl Drop for MockDaemon {
    fn drop(&mut self) {
        self.serving.abort();
        let _ = std::fs::remove_file(self.socket());
    }
}

fn socket_in(folder: &Path) -> PathBuf {
    folder.join("tailscaled.sock")
}

async fn serve(listener: UnixListener, script: Arc<Mutex<Script>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let script = script.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let route = request.uri().to_string();
            let mut script = script.lock().expect("no panic");
            let reply_body = if route.starts_with("/localapi/v0/status") {
                Some(script.status.clone())
            } else {
                script.who.clone()
            };
            script.asked.push(route);
            let mut response = Response::new(Full::new(Bytes::from(
                reply_body.as_ref().map(Value::to_string).unwrap_or_default(),
            )));
            if reply_body.is_none() {
                *response.status_mut() = hyper::StatusCode::NOT_FOUND;
            }
            async move { Ok::<_, Infallible>(response) }
        });
        let io = TokioIo::new(stream);
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(io, service));
    }
}
