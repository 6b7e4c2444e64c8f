//! The nodes behind a proxy, whose own errors are not Conclave's.

use super::{
    APPROLE, FILE, OFFLINE, ONLINE, PREFIX, add_approle, assert_fails, cluster_with, file_path, printed,
    printed_offline, rotate, run, watch::watch_command,
};
use crate::commands::{bridges::server::Port, run::supervisor::Supervisor};
use conclave_testkit::{TestCluster, vault::Vault};
use http_body_util::Full;
use hyper::{Request, Response, body::Bytes};
use std::{
    future::ready,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::{sync::watch, task::JoinSet};

const HEALTH: &str = "/conclave/v1/health";
const HTML_PAGE: &str = "<html>An error of the proxy</html>";
const GATEWAY_PAGE: &str = r#"{"errors":["blocked by gateway"]}"#;

/// A proxy that terminates TLS.
struct Proxy {
    address: String,
    token: String,
    _server: JoinSet<()>,
}

impl Proxy {
    /// `rule` gets each request's path and body, and returns the status of the proxy's own error page. `None` forwards it.
    fn start<Decision>(
        cluster: &TestCluster,
        rule: impl Fn(&str, &str) -> Decision + Clone + Send + 'static,
    ) -> Self
    where
        Decision: Future<Output = Option<u16>> + Send + 'static,
    {
        Self::with_page(cluster, HTML_PAGE, rule)
    }

    /// With [`GATEWAY_PAGE`], it also removes the nodes' reason codes.
    fn with_page<Decision>(
        cluster: &TestCluster,
        page: &'static str,
        rule: impl Fn(&str, &str) -> Decision + Clone + Send + 'static,
    ) -> Self
    where
        Decision: Future<Output = Option<u16>> + Send + 'static,
    {
        let (port, http, node) = (Port::bind(), cluster.http(None), cluster.api(0));
        let address = format!("https://127.0.0.1:{}", port.number());
        let server = port.serve(cluster, move |request: Request<Bytes>| {
            let (mut head, body) = request.into_parts();
            let decision = rule(head.uri.path(), &String::from_utf8_lossy(&body));
            head.headers.remove("host");
            let request = http.request(head.method, format!("{node}{}", head.uri));
            let request = request.headers(head.headers).body(body);
            async move {
                if let Some(status) = decision.await {
                    return Response::builder().status(status).body(Full::from(page)).ok();
                }
                let upstream = request.send().await.ok()?;
                let mut response = Response::builder().status(upstream.status());
                *response.headers_mut()? = upstream.headers().clone();
                if page == GATEWAY_PAGE {
                    response.headers_mut()?.remove("conclave-reason");
                }
                response.body(Full::new(upstream.bytes().await.ok()?)).ok()
            }
        });
        Self {
            address,
            token: Vault::root(cluster).token().to_owned(),
            _server: server,
        }
    }

    fn run(&self, cluster: &TestCluster, options: &str, timing: &str) -> Command {
        let mut command = run(cluster, options, timing);
        command.env("CONCLAVE_ADDRESSES", &self.address);
        command.env("CONCLAVE_TOKEN", &self.token);
        command
    }

    fn forwarding(cluster: &TestCluster) -> Self {
        Self::start(cluster, |_, _| async { None })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_page_of_a_proxy_is_an_outage_and_no_denial() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    add_approle(&cluster).await;
    let forwarding = Proxy::forwarding(&cluster);
    // With a login, the first request goes to Vault's API. Otherwise it goes to the native one.
    for (options, statuses) in [(APPROLE, [502, 403]), (PREFIX, [503, 404])] {
        assert_eq!(printed(&mut forwarding.run(&cluster, options, ONLINE)), "one");
        for status in statuses {
            let proxy = Proxy::start(&cluster, move |_, _| async move { Some(status) });
            let mut command = proxy.run(&cluster, options, OFFLINE);
            assert_eq!(
                printed_offline(&mut command, "no node can be reached"),
                "one",
                "{status}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_blocks_a_request_to_ready_nodes_leaves_the_file_alone() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    let forwarding = Proxy::forwarding(&cluster);
    assert_eq!(printed(&mut forwarding.run(&cluster, APPROLE, ONLINE)), "one");
    let blocking = Proxy::start(&cluster, |path, _| ready((path != HEALTH).then_some(403)));
    assert_fails(
        &mut blocking.run(&cluster, APPROLE, ONLINE),
        4,
        "came from a proxy, and not from a node; the fallback file secrets.age was not used, because a node is ready",
    );
    let failing = Proxy::start(&cluster, |path, _| ready((path != HEALTH).then_some(502)));
    let timing = format!("{ONLINE} --timeout 3s");
    assert_fails(
        &mut failing.run(&cluster, APPROLE, &timing),
        6,
        "502 Bad Gateway: <html>",
    );
    assert!(file_path(&cluster).exists());

    // Conclave's own denial passes through it.
    root.delete("auth/approle/role/web").await.expect(204);
    assert_fails(&mut forwarding.run(&cluster, APPROLE, ONLINE), 4, "was deleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_cluster_is_waited_for() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let forwarding = Proxy::forwarding(&cluster);
    assert_eq!(printed(&mut forwarding.run(&cluster, PREFIX, ONLINE)), "one");
    rotate(&cluster, "app/A", "two").await;
    // The checks are at least 200 ms apart, so the read takes longer than the fallback's timeout.
    let checks = watch::Sender::new(0);
    let proxy = Proxy::start(&cluster, move |path, _| {
        let is_check = path == HEALTH;
        checks.send_modify(|count| *count += u32::from(is_check));
        let mut checks = checks.subscribe();
        async move {
            let _ = checks.wait_for(|&count| is_check || count > 22).await;
            None
        }
    });
    let mut command = proxy.run(&cluster, PREFIX, "--fallback-timeout 4s --timeout 120s");
    assert_eq!(printed(&mut command), "two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_between_two_reads_mixes_no_values() {
    let cluster = cluster_with(&[("app/A", "old")]).await;
    cluster.succeed(&["api", "write", "sys/mounts/team", "type=kv-v2"]);
    let (root, body) = (
        Vault::root(&cluster),
        serde_json::json!({"data": {"k": "stored"}}),
    );
    root.post("team/data/b", body).await.expect(200);
    let (options, forwarding) = ("--env A=app/A --env B=team//b#k", Proxy::forwarding(&cluster));
    assert_eq!(
        printed(&mut forwarding.run(&cluster, options, ONLINE)),
        "oldstored"
    );
    rotate(&cluster, "app/A", "new").await;

    let is_down = Arc::new(AtomicBool::new(false));
    let has_read = is_down.clone();
    let proxy = Proxy::start(&cluster, move |path, body| {
        let is_first_read = path.ends_with("store/get") && body.contains("app/A");
        ready(is_down.fetch_or(is_first_read, Ordering::SeqCst).then_some(502))
    });
    let mut command = proxy.run(&cluster, options, "--fallback-timeout 3s --timeout 24h");
    assert_eq!(
        printed_offline(&mut command, "no node can be reached"),
        "oldstored"
    );
    assert!(has_read.load(Ordering::SeqCst));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_in_the_format_of_a_node_is_a_denial_unless_the_health_check_gets_it_too() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    let forwarding = Proxy::with_page(&cluster, GATEWAY_PAGE, |_, _| ready(None));
    assert_eq!(printed(&mut forwarding.run(&cluster, APPROLE, ONLINE)), "one");
    let blocking = Proxy::with_page(&cluster, GATEWAY_PAGE, |_, _| ready(Some(403)));
    let mut command = blocking.run(&cluster, APPROLE, "--fallback-timeout 5s");
    assert_eq!(printed_offline(&mut command, "no node can be reached"), "one");

    root.delete("auth/approle/role/web").await.expect(204);
    assert_fails(&mut forwarding.run(&cluster, APPROLE, ONLINE), 4, "was deleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_without_the_read_route_keeps_the_file_until_a_denial() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let (options, forwarding) = ("--env A=app/A", Proxy::forwarding(&cluster));
    assert_eq!(printed(&mut forwarding.run(&cluster, options, ONLINE)), "one");
    let proxy = Proxy::start(&cluster, |path, _| {
        ready(path.ends_with("store/get").then_some(404))
    });
    assert_eq!(printed(&mut proxy.run(&cluster, options, ONLINE)), "one");
    assert!(file_path(&cluster).exists());

    cluster.client().delete("app/A").await.expect("a deletion");
    assert_fails(&mut proxy.run(&cluster, options, ONLINE), 3, "was deleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_concurrent_read_does_not_turn_the_error_of_a_proxy_into_a_denial() {
    let cluster = cluster_with(&[("app/A", "one"), ("app/B", "two")]).await;
    let (options, forwarding) = ("--env A=app/A --env B=app/B", Proxy::forwarding(&cluster));
    assert_eq!(printed(&mut forwarding.run(&cluster, options, ONLINE)), "onetwo");
    // Without the read route, both go through setec's API. The node's response for `A` is the last one.
    let has_blocked = watch::Sender::new(false);
    let proxy = Proxy::start(&cluster, move |path, body| {
        let is_read_of = |name: &str| path == "/api/get" && body.contains(name);
        let (is_delayed, is_blocked) = (is_read_of("app/A"), is_read_of("app/B"));
        let status = path
            .ends_with("store/get")
            .then_some(404)
            .or(is_blocked.then_some(403));
        has_blocked.send_modify(|has_blocked| *has_blocked |= is_blocked);
        let mut has_blocked = has_blocked.subscribe();
        async move {
            let _ = has_blocked
                .wait_for(|&has_blocked| has_blocked || !is_delayed)
                .await;
            status
        }
    });
    assert_fails(&mut proxy.run(&cluster, options, ONLINE), 4, "came from a proxy");
    assert!(file_path(&cluster).exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_token_keeps_the_file_until_a_login_is_rejected() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    let root = add_approle(&cluster).await;
    let ttl = serde_json::json!({"token_ttl": "6s"});
    root.post("auth/approle/role/web", ttl).await.expect(204);
    let is_blocking = Arc::new(AtomicBool::new(false));
    let blocks = is_blocking.clone();
    let proxy = Proxy::start(&cluster, move |path, _| {
        ready((path.starts_with("/v1/auth/") && blocks.load(Ordering::SeqCst)).then_some(403))
    });
    let mut command = watch_command(&cluster, &format!("{FILE} {ONLINE}"));
    command.env("CONCLAVE_ADDRESSES", &proxy.address);
    let supervisor = Supervisor::start(&cluster, command);
    supervisor.wait_for("started one.").await;

    is_blocking.store(true, Ordering::SeqCst);
    supervisor.wait_for("current values: denied").await;
    assert!(file_path(&cluster).exists(), "{}", supervisor.output());

    root.delete("auth/approle/role/web").await.expect(204);
    is_blocking.store(false, Ordering::SeqCst);
    supervisor.wait_for("secrets.age was deleted").await;
    assert!(!file_path(&cluster).exists());
}
