//! Where validations connect, and what their errors reveal. Every address is that of a server of the test.

use super::{
    AcmeServer,
    client::{AcmeClient, assert_problem},
    enable, one_node,
    servers::{DnsServer, WebServer},
};
use crate::engines::pki::assert_rejected;
use conclave_testkit::{TIMEOUT, eventually, vault::Vault};
use serde_json::json;

/// Validates a new order after `prepare` got its key authorization. Returns the error, or nothing if the challenge is valid.
pub(super) async fn validation_error(
    client: &AcmeClient,
    name: &str,
    kind: &str,
    prepare: impl Fn(&str),
) -> String {
    let order = client.order(&[name]).await;
    let (url, key_authorization) = client.challenge(&order, 0, kind).await;
    prepare(&key_authorization);
    let challenge = client.validate(&url).await;
    let status = client.fetch(&json!(order.url)).await["status"].clone();
    assert_eq!(
        status,
        if challenge["status"] == "valid" {
            "ready"
        } else {
            "invalid"
        }
    );
    challenge
        .get("error")
        .map(ToString::to_string)
        .unwrap_or_default()
}

#[tokio::test]
async fn a_production_node_does_not_connect_to_loopback() {
    let (web, dns) = (WebServer::start().await, DnsServer::start().await);
    let builder = one_node()
        .production()
        .setting("outbound.namespaces.team", r#"["127.0.0.1"]"#);
    let port = web.port.to_string();
    let cluster = builder
        .setting("acme.http_port", &port)
        .setting("acme.tls_port", &port)
        .start()
        .await;
    let root = Vault::with_token(&cluster, cluster.succeed(&["vault", "root-token"]).trim());
    enable(&cluster, &root, "pki").await;
    assert_rejected(
        &root,
        "config/acme",
        json!({"dns_resolver": dns.address}),
        "loopback",
    )
    .await;
    root.post(
        "pki/config/acme",
        json!({"challenge_permitted_ip_ranges": "127.0.0.1"}),
    )
    .await
    .expect(200);
    let client = AcmeClient::with_account(&cluster, "pki/acme").await;
    for kind in ["http-01", "tls-alpn-01"] {
        let error = validation_error(&client, "127.0.0.1", kind, |body| web.set_body(200, body)).await;
        assert!(error.contains("loopback"), "{error}");
    }
    assert_eq!(web.connections(), 0);

    root.post("sys/namespaces/team", json!({})).await.expect(200);
    enable(&cluster, &root, "team/pki").await;
    let client = AcmeClient::with_account(&cluster, "team/pki/acme").await;
    assert_eq!(
        validation_error(&client, "127.0.0.1", "http-01", |body| web.set_body(200, body)).await,
        ""
    );
}

#[tokio::test]
async fn every_redirect_is_checked() {
    let ((first, second), tls, other) = (
        WebServer::start_pair().await,
        WebServer::start().await,
        WebServer::start().await,
    );
    let builder = one_node()
        .setting("acme.http_port", &first.port.to_string())
        .setting("acme.tls_port", &tls.port.to_string());
    let server = AcmeServer::start(builder).await;
    let client = server.account("pki/acme").await;
    let redirect_error = async |location: &str| {
        let prepare = |body: &str| {
            first.set_redirect(location);
            [&second, &tls, &other]
                .into_iter()
                .for_each(|server| server.set_body(200, body));
        };
        validation_error(&client, "a.test", "http-01", prepare).await
    };
    let mapped_address = format!("http://[::ffff:127.0.0.2]:{}/private", first.port);
    for settings in [
        json!({"challenge_permitted_ip_ranges": "127.0.0.1"}),
        json!({"challenge_permitted_ip_ranges": "127.0.0.0/8", "challenge_excluded_ip_ranges": "127.0.0.2"}),
    ] {
        server.configure(settings).await;
        for location in ["http://second.test/private", &mapped_address] {
            let error = redirect_error(location).await;
            assert!(
                error.contains("does not allow the address") && !error.contains("private"),
                "{error}"
            );
        }
    }
    let error = redirect_error(&format!("http://a.test:{}/", other.port)).await;
    assert!(error.contains("a redirect must lead to"), "{error}");
    assert!(redirect_error("/again").await.contains("more than 10 redirects"));
    assert_eq!((second.connections(), other.connections()), (0, 0));

    server
        .configure(json!({"challenge_excluded_ip_ranges": []}))
        .await;
    assert_eq!(redirect_error("http://second.test/").await, "");
    tls.set_certificate("unrelated.test", "", "");
    assert_eq!(redirect_error("https://a.test/").await, "");
}

#[tokio::test]
async fn a_wrong_response_fails_and_is_not_reflected() {
    let (web, tls) = (WebServer::start().await, WebServer::start().await);
    let builder = one_node()
        .setting("acme.http_port", &web.port.to_string())
        .setting("acme.tls_port", &tls.port.to_string());
    let server = AcmeServer::start(builder).await;
    let client = server.account("pki/acme").await;
    let check = async |kind: &str, problem_type: &str, prepare: &dyn Fn(&str)| {
        let error = validation_error(&client, "a.test", kind, prepare).await;
        assert!(error.contains(&format!("error:{problem_type}")), "{error}");
        assert!(
            !error.contains("private") && !error.contains("unrelated"),
            "{error}"
        );
    };
    check("http-01", "incorrectResponse", &|_| web.set_body(200, "private")).await;
    check("http-01", "incorrectResponse", &|body| {
        web.set_body(200, &format!("{body}{:2000}", ""))
    })
    .await;
    check("http-01", "unauthorized", &|body| web.set_body(404, body)).await;
    check("http-01", "connection", &|_| {
        web.set_response("private\r\n\r\n".to_owned())
    })
    .await;
    check("dns-01", "dns", &|_| ()).await;
    check("dns-01", "incorrectResponse", &|_| {
        server.dns.publish("a.test", "other")
    })
    .await;
    check("tls-alpn-01", "tls", &|proof| {
        tls.set_certificate("a.test", proof, "")
    })
    .await;
    check("tls-alpn-01", "incorrectResponse", &|proof| {
        tls.set_certificate("private.test", proof, "acme-tls/1")
    })
    .await;

    let order = client.order(&["*.a.test"]).await;
    let (url, _) = client.challenge(&order, 0, "dns-01").await;
    assert_problem(
        &client.post(&url.replace("dns-01", "http-01"), json!({})).await,
        404,
        "malformed",
    );
}

#[tokio::test]
async fn a_validation_whose_node_died_turns_invalid() {
    let silent = WebServer::start().await;
    let builder = one_node()
        .with_faults()
        .setting("acme.validations_in_flight", "1");
    let mut server = AcmeServer::start(builder.setting("acme.http_port", &silent.port.to_string())).await;
    let client = server.account("pki/acme").await;
    let order = client.order(&["a.test", "b.test"]).await;
    let (url, _) = client.challenge(&order, 0, "http-01").await;
    let (second_url, _) = client.challenge(&order, 1, "http-01").await;
    assert_eq!(
        client.post(&url, json!({})).await.expect(200).json()["status"],
        "processing"
    );
    assert_problem(&client.post(&second_url, json!({})).await, 429, "rateLimited");

    server.cluster.kill(0).await;
    server.cluster.set_clock_offset_ms(0, 40_000);
    server.cluster.restart(0).await;
    eventually("the order is invalid", TIMEOUT, async || {
        let document = client.fetch(&json!(order.url)).await;
        if document["status"] == "invalid" {
            Ok(())
        } else {
            Err(document.to_string())
        }
    })
    .await;
    assert!(
        client.fetch(&json!(url)).await["error"]
            .to_string()
            .contains("interrupted")
    );
}
