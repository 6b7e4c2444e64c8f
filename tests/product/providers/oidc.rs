//! OIDC logins at issuers that are strict about client authentication, or slow.

use conclave_testkit::{
    PATIENCE, TestCluster, eventually,
    providers::{assert_error, claims, enable},
    setec::{Answer, send},
    signer::Signer,
    stand_in::{Question, Reply, StandIn},
    vault::Vault,
};
use serde_json::json;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

const SECRET: &str = "the-client-secret";
const REDIRECT_URI: &str = "http://localhost:8250/oidc/callback";

/// How the client is registered at the issuer.
#[derive(Clone, Copy, PartialEq)]
enum Registration {
    Basic,
    Form,
    /// Its secret is wrong.
    Revoked,
}

/// An issuer that advertises both methods of client authentication. The authorization code is the login's nonce.
struct Issuer {
    server: StandIn,
    token_requests: Arc<AtomicUsize>,
}

impl Issuer {
    async fn start(registration: Registration, token_delay: Duration) -> Self {
        let token_requests = Arc::new(AtomicUsize::new(0));
        let (counter, signer) = (token_requests.clone(), Arc::new(Signer::rsa("one")));
        let server = StandIn::start(move |request: Question| {
            let (counter, signer) = (counter.clone(), signer.clone());
            async move {
                let url = format!("http://{}", request.headers["host"].to_str().expect("a host"));
                match request.path.as_str() {
                    "/keys" => Reply::of(json!({"keys": [signer.jwk()]})),
                    "/token" => {
                        counter.fetch_add(1, Ordering::SeqCst);
                        tokio::time::sleep(token_delay).await;
                        token_reply(registration, &url, &signer, &request)
                    }
                    _ => Reply::of(json!({
                        "issuer": url, "jwks_uri": format!("{url}/keys"), "token_endpoint": format!("{url}/token"),
                        "authorization_endpoint": format!("{url}/authorize"),
                        "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
                    })),
                }
            }
        })
        .await;
        Self {
            server,
            token_requests,
        }
    }

    async fn configure(&self, root: &Vault) {
        let config = json!({"oidc_discovery_url": self.server.url, "oidc_client_id": "conclave", "oidc_client_secret": SECRET});
        root.post("auth/oidc/config", config).await.expect(200);
        let role = json!({"user_claim": "sub", "allowed_redirect_uris": REDIRECT_URI});
        root.post("auth/oidc/role/people", role).await.expect(204);
    }
}

fn token_reply(registration: Registration, url: &str, signer: &Signer, request: &Question) -> Reply {
    let form = parse_form(&request.body);
    let used = match (
        request.authorization.starts_with("Basic "),
        form.contains_key("client_id"),
    ) {
        (true, false) => Registration::Basic,
        (false, true) if form["client_secret"] == SECRET => Registration::Form,
        _ => return Reply::with(400, json!({"error": "invalid_request"})),
    };
    if used != registration {
        let description = format!("Client authentication failed for {SECRET}");
        return Reply::with(
            401,
            json!({"error": "invalid_client", "error_description": description}),
        );
    }
    let mut claims = claims();
    claims["iss"] = json!(url);
    claims["nonce"] = json!(form["code"]);
    Reply::of(json!({"id_token": signer.sign(&claims)}))
}

fn parse_form(text: &str) -> BTreeMap<String, String> {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

async fn log_in(vault: &Vault) -> Answer {
    let body = json!({"role": "people", "redirect_uri": REDIRECT_URI}).to_string();
    let begun = send(vault.without_token("POST", "auth/oidc/oidc/auth_url").body(body))
        .await
        .expect(200)
        .json();
    let url = begun["data"]["auth_url"].as_str().expect("a URL");
    let query = parse_form(url.split_once('?').expect("a query").1);
    // Vault's CLI sends an empty `id_token`.
    let path = format!(
        "auth/oidc/oidc/callback?state={}&code={}&id_token=",
        query["state"], query["nonce"]
    );
    send(vault.without_token("GET", &path)).await
}

#[tokio::test]
async fn the_client_authenticates_as_it_is_registered() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "oidc").await;
    // The wrong method is tried once, not in every login.
    for (registration, token_requests) in [(Registration::Basic, 2), (Registration::Form, 3)] {
        let issuer = Issuer::start(registration, Duration::ZERO).await;
        issuer.configure(&root).await;
        log_in(&root).await.expect(200);
        log_in(&root).await.expect(200);
        assert_eq!(issuer.token_requests.load(Ordering::SeqCst), token_requests);
    }

    let issuer = Issuer::start(Registration::Revoked, Duration::ZERO).await;
    issuer.configure(&root).await;
    let rejected = log_in(&root).await;
    assert_error(&rejected, 400, "invalid_client");
    assert!(!rejected.text().contains("Client authentication failed"));
    eventually("the issuer's reason is logged", PATIENCE, async || {
        let logs = cluster.logs();
        if logs.contains("Client authentication failed for *") {
            Ok(())
        } else {
            Err(logs)
        }
    })
    .await;
    assert!(!cluster.logs().contains(SECRET));
}

#[tokio::test]
async fn the_token_endpoint_may_take_longer_than_the_request_timeout() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "oidc").await;
    let issuer = Issuer::start(Registration::Basic, Duration::from_millis(5_300)).await;
    issuer.configure(&root).await;
    log_in(&root).await.expect(200);
}
