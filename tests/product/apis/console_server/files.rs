//! The console's static files, what a node serves without a quorum, and `console.enabled`.

use super::{Page, one_node, staff_token};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, node_files,
    setec::{Setec, send},
};
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn pages_have_a_strict_policy_and_open_from_other_sites_only_in_a_tab() {
    let cluster = one_node().await;
    let browser = Setec::new(&cluster, None);
    let load = |path: &str, (site, mode, destination): (&str, &str, &str)| {
        let request = browser
            .bare_request(Method::GET, path)
            .header("sec-fetch-site", site);
        send(
            request
                .header("sec-fetch-mode", mode)
                .header("sec-fetch-dest", destination),
        )
    };
    let link = ("cross-site", "navigate", "document");
    let index = load("/ui/", link).await.expect(200);
    let policy = index.header("content-security-policy");
    for directive in [
        "default-src 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
    ] {
        assert!(policy.contains(directive), "{policy}");
    }
    assert!(!policy.contains("unsafe") && !policy.contains("http"), "{policy}");
    assert_eq!(index.header("cache-control"), "no-store");
    assert_eq!(index.header("referrer-policy"), "no-referrer");
    for path in [
        "/ui/secrets/a.b%2Fc",
        "/ui/vault/auth/oidc/oidc/callback?code=1&state=2",
    ] {
        assert_eq!(load(path, link).await.expect(200).body, index.body, "{path}");
    }
    for embedding in [
        ("cross-site", "navigate", "iframe"),
        ("same-site", "no-cors", "script"),
    ] {
        load("/ui/", embedding).await.expect(403);
    }
    for path in ["/conclave/v1/status", "/conclave/v1/node", "/v1/sys/seal-status"] {
        load(path, link).await.expect(403);
    }
    load("/ui/assets/missing.js", link).await.expect(404);
    send(browser.bare_request(Method::POST, "/ui/")).await.expect(405);

    // A user who types the node's address gets the console, and a load balancer the health check.
    for path in ["/", "/ui"] {
        let response = load(path, ("none", "navigate", "document")).await;
        let is_redirect = response.status == 307 && response.header("location") == "/ui/";
        assert!(
            is_redirect || response.body == index.body,
            "{path}: {}",
            response.text()
        );
    }
    let health = send(browser.bare_request(Method::GET, "/")).await.expect(200);
    assert_eq!(health.json()["state"], "leader");
}

#[tokio::test]
async fn a_sealed_node_without_a_quorum_serves_the_console_and_takes_only_its_own_shares() {
    let mut cluster = TestCluster::builder().nodes(3).with_shamir_seal().launch();
    let keys = cluster.unseal().await;
    let page = Page::log_in(&cluster, staff_token(&cluster).await.token()).await;
    cluster.stop(0).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    cluster.spawn(0);
    let page = page.at(&cluster, 0);
    let node = eventually("the node waits for shares", TIMEOUT, async || {
        let response = page.request(Method::GET, "/conclave/v1/node").send().await;
        let text = response
            .map_err(|error| error.to_string())?
            .text()
            .await
            .unwrap_or_default();
        if text.contains("sealed") {
            Ok(text)
        } else {
            Err(text)
        }
    })
    .await;
    assert!(node.contains(r#""node_name":"node-1""#), "{node}");
    page.get("/ui/cluster").await.expect(200);
    page.get("/conclave/v1/session").await.expect(503);
    let submit = |node: &str| {
        let request = page
            .request(Method::POST, "/v1/sys/unseal")
            .header("x-conclave-node", node);
        send(request.body(json!({"key": keys[0]}).to_string()))
    };
    submit("node-2").await.expect(421);
    assert_eq!(
        page.get("/v1/sys/seal-status").await.expect(200).json()["progress"],
        0
    );
    assert_eq!(submit("node-1").await.expect(200).json()["progress"], 1);
}

#[tokio::test]
async fn disabling_the_console_removes_its_files_routes_and_sessions() {
    let mut cluster = one_node().await;
    let page = Page::log_in(&cluster, staff_token(&cluster).await.token()).await;
    cluster.stop(0).await;
    node_files::configure(&cluster, 0, |config| {
        let section = toml::Table::from_iter([("enabled".to_owned(), false.into())]);
        config.insert("console".into(), section.into());
    });
    cluster.restart(0).await;
    cluster.wait_until_serving().await;
    let page = page.at(&cluster, 0);
    for path in [
        "/ui",
        "/ui/",
        "/ui/secrets",
        "/conclave/v1/node",
        "/conclave/v1/session",
        "/conclave/v1/cluster/stream",
    ] {
        page.get(path).await.expect(404);
    }
    send(page.bare_request(Method::POST, "/conclave/v1/session/create"))
        .await
        .expect(404);
    page.get("/v1/auth/token/lookup-self").await.expect(403);
    let rejected = page.post("/conclave/v1/store/list", json!({})).await.expect(403);
    assert!(rejected.text().contains("origin"), "{}", rejected.text());
}

#[tokio::test]
async fn scripts_load_behind_a_proxy_that_rewrites_the_host() {
    let cluster = one_node().await;
    let browser = Setec::new(&cluster, None);
    let through_proxy = |method: Method, path: &str| {
        let request = browser.bare_request(method, path);
        send(
            request
                .header("origin", "https://secrets.example.org")
                .header("sec-fetch-site", "same-origin"),
        )
    };
    let index = send(browser.bare_request(Method::GET, "/ui/")).await.expect(200);
    let index = index.text();
    let script = index.split('"').find(|part| part.ends_with(".js"));
    // A build without the bundle has no script.
    let (path, status) = script.map_or(("/ui/assets/missing.js", 404), |script| (script, 200));
    let response = through_proxy(Method::GET, path).await.expect(status);
    assert_eq!(response.header("cross-origin-resource-policy"), "same-origin");

    // The login page detects the proxy by the first of these.
    for path in ["/ui/", "/conclave/v1/session/create"] {
        let rejected = through_proxy(Method::POST, path).await.expect(403);
        assert!(rejected.text().contains("api.allowed_origins"), "{path}");
    }
}
