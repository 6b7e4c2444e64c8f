//! Proxies that terminate TLS and send `X-Forwarded-For`, at the listeners with and without TLS.

use super::{
    PROXY, SECRET, STATUS, TOKEN_HEADER, assert_rejected, audited_address, http, node_with_proxy,
    token_bound_to,
};
use conclave_testkit::{
    Builder, TestCluster, loopback,
    providers::enable,
    setec::{TestResponse, send},
    vault::Vault,
};
use reqwest::{Method, RequestBuilder};
use serde_json::json;
use std::{fs, net::Ipv4Addr};

const FORWARDED_FOR: &str = "x-forwarded-for";
const CLIENT: &str = "192.0.2.7";

/// A proxy's connection to one listener.
struct Upstream {
    http: reqwest::Client,
    url: String,
}

impl Upstream {
    fn request(&self, method: Method, path: &str, hops: &[&str]) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.url));
        hops.iter()
            .fold(request, |request, hop| request.header(FORWARDED_FOR, *hop))
    }

    async fn get(&self, path: &str, hops: &[&str]) -> TestResponse {
        send(self.request(Method::GET, path, hops)).await
    }

    async fn read_secret(&self, token: &str, hops: &[&str]) -> TestResponse {
        send(
            self.request(Method::GET, SECRET, hops)
                .header(TOKEN_HEADER, token),
        )
        .await
    }
}

/// Starts the node. Returns the proxy's connections without TLS, and with TLS and the administrator's certificate.
async fn start(change: impl FnOnce(Builder) -> Builder) -> (TestCluster, [Upstream; 2]) {
    let address = loopback::unique_address();
    let builder = node_with_proxy("proxy.addresses").setting("proxy.listen", &address.to_string());
    let cluster = change(builder).start().await;
    let upstreams = [format!("http://{address}"), cluster.api(0)].map(|url| Upstream {
        http: http(&cluster, Some(&cluster.administrator()), PROXY),
        url,
    });
    (cluster, upstreams)
}

/// The same listener and certificate, from an address that is not a proxy's.
fn direct_client(cluster: &TestCluster, upstream: &Upstream) -> Upstream {
    Upstream {
        http: http(cluster, Some(&cluster.administrator()), Ipv4Addr::LOCALHOST),
        url: upstream.url.clone(),
    }
}

#[tokio::test]
async fn each_request_on_a_connection_has_its_own_address() {
    let (cluster, upstreams) = start(|builder| builder).await;
    let token = token_bound_to(&cluster, "192.0.2.0/24").await;
    for upstream in &upstreams {
        for (hops, address) in [
            (&[CLIENT][..], "192.0.2.7:0"),
            (&["203.0.113.1", "garbage, ::ffff:192.0.2.8"], "192.0.2.8:0"),
            (&["192.0.2.9:4711"], "192.0.2.9:4711"),
        ] {
            let response = upstream.read_secret(&token, hops).await.expect(200);
            assert_eq!(audited_address(&cluster, &response).await, address);
            assert_eq!(response.header("x-accel-buffering"), "no");
            upstream
                .read_secret(&token, &[CLIENT, "203.0.113.1"])
                .await
                .expect(403);
        }
    }
}

#[tokio::test]
async fn the_steps_of_a_task_have_the_clients_address() {
    let (cluster, [plain, _]) = start(|builder| builder).await;
    let token = token_bound_to(&cluster, "192.0.2.0/24").await;
    let policy = r#"path "*" { capabilities = ["read", "list"] }"#;
    Vault::root(&cluster).write_policy("app", policy).await;
    let list_teams = async |client: &str| {
        let request = plain.request(Method::POST, "/conclave/v1/tasks/teams/list", &[client]);
        send(request.header(TOKEN_HEADER, &token).body("{}")).await
    };
    // Each step authenticates the token again, and would be denied at the proxy's address.
    list_teams(CLIENT).await.expect(200);
    list_teams("203.0.113.1").await.expect(403);
}

#[tokio::test]
async fn only_a_token_identifies_a_caller_behind_the_proxy() {
    let (cluster, upstreams) = start(|builder| builder).await;
    let root = Vault::root(&cluster);
    enable(&root, "cert").await;
    let ca = fs::read_to_string(cluster.layout().client_authority().0).expect("the client CA");
    root.post("auth/cert/certs/any", json!({"certificate": ca}))
        .await
        .expect(204);
    let cert_login = async |upstream: &Upstream, hops: &[&str]| {
        send(upstream.request(Method::POST, "/v1/auth/cert/login", hops)).await
    };
    for upstream in &upstreams {
        for hops in [[CLIENT], ["127.0.0.1"]] {
            assert_rejected(upstream.get(STATUS, &hops).await, 403, "only a token or a key");
            upstream.read_secret(root.token(), &hops).await.expect(403);
            let from_console = upstream
                .request(Method::GET, STATUS, &hops)
                .header("sec-fetch-site", "same-origin");
            send(from_console.header(TOKEN_HEADER, root.token()))
                .await
                .expect(403);
            assert_rejected(cert_login(upstream, &hops).await, 400, "a proxy terminates TLS");
            let join = upstream.request(Method::POST, "/conclave/v1/join", &hops);
            assert_rejected(send(join.json(&json!({}))).await, 403, "the key was not used");
        }
    }
    let direct = direct_client(&cluster, &upstreams[1]);
    direct.get(STATUS, &[]).await.expect(200);
    cert_login(&direct, &[]).await.expect(200);
}

#[tokio::test]
async fn missing_invalid_and_foreign_headers_are_rejected_except_in_health_checks() {
    let (cluster, [plain, with_tls]) = start(|builder| builder).await;
    let direct = direct_client(&cluster, &with_tls);
    for (upstream, hops, cause) in [
        (&plain, &[][..], "has no X-Forwarded-For"),
        (&with_tls, &[], "has no X-Forwarded-For"),
        (&plain, &["192.0.2.7, unknown"], "has no IP address"),
        (&direct, &[CLIENT], "is not a proxy"),
    ] {
        for path in [STATUS, "/ui/"] {
            assert_rejected(upstream.get(path, hops).await, 400, cause);
        }
        let response = upstream.get(SECRET, hops).await.expect(400).json();
        assert!(response["errors"].is_array(), "{response}");
        for path in ["/", "/conclave/v1/health", "/v1/sys/health"] {
            upstream.get(path, hops).await.expect(200);
        }
    }
    let stranger = direct_client(&cluster, &plain)
        .request(Method::GET, "/", &[])
        .send()
        .await;
    assert!(stranger.is_err(), "{stranger:?}");
}

#[tokio::test]
async fn hops_can_be_skipped_and_the_rejections_turned_off() {
    let (cluster, [plain, with_tls]) = start(|builder| {
        builder
            .setting("proxy.x_forwarded_for_hop_skips", "1")
            .setting("proxy.x_forwarded_for_reject_not_present", "false")
            .setting("proxy.x_forwarded_for_reject_not_authorized", "false")
    })
    .await;
    let token = token_bound_to(&cluster, "0.0.0.0/0").await;
    let direct = direct_client(&cluster, &with_tls);
    for (upstream, hops, address) in [
        (
            &plain,
            &["203.0.113.1, 192.0.2.7, 198.51.100.1"][..],
            "192.0.2.7:",
        ),
        (&plain, &[], "127.0.0.2:"),
        (&direct, &[CLIENT, CLIENT], "127.0.0.1:"),
    ] {
        let response = upstream.read_secret(&token, hops).await.expect(200);
        let audited = audited_address(&cluster, &response).await;
        assert!(audited.starts_with(address), "{hops:?}: {audited}");
    }
    plain.read_secret(&token, &[CLIENT]).await.expect(400);
    for upstream in [plain, with_tls] {
        upstream.get(STATUS, &[]).await.expect(403);
    }
}

#[tokio::test]
async fn limits_apply_to_each_client_and_not_to_the_proxy() {
    let (cluster, [plain, _]) = start(|builder| {
        builder
            .setting("limits.connections_per_source", "8")
            .setting("limits.unknown_keys_per_s_per_source", "1")
    })
    .await;
    let mut is_limited = false;
    for _ in 0..200 {
        is_limited = plain.read_secret("hvs.unknown", &[CLIENT]).await.status == 429;
        if is_limited {
            break;
        }
    }
    assert!(is_limited);
    // Each of these keeps its connection open.
    let mut connections = Vec::new();
    for number in 0..12 {
        let upstream = Upstream {
            http: http(&cluster, None, PROXY),
            url: plain.url.clone(),
        };
        upstream
            .read_secret("hvs.unknown", &[&format!("203.0.113.{number}")])
            .await
            .expect(403);
        connections.push(upstream);
    }
}

#[tokio::test]
async fn with_plain_only_a_client_beside_the_proxy_keeps_its_certificate() {
    let (cluster, [plain, with_tls]) = start(|builder| {
        let builder = builder.setting("proxy.addresses", &format!("[\"{PROXY}/31\"]"));
        builder.setting("proxy.plain_only", "true")
    })
    .await;
    with_tls.get(STATUS, &[]).await.expect(200);
    assert_rejected(with_tls.get(STATUS, &[CLIENT]).await, 400, "proxy.plain_only");
    for header in ["forwarded", "via", "x-forwarded-proto", "x-real-ip"] {
        let request = with_tls.request(Method::GET, STATUS, &[]).header(header, "any");
        assert_rejected(send(request).await, 400, "proxy.plain_only");
    }
    plain.get(STATUS, &[CLIENT]).await.expect(403);
    let without_certificate = Upstream {
        http: http(&cluster, None, PROXY),
        ..with_tls
    };
    without_certificate.get(STATUS, &[]).await.expect(403);
}
