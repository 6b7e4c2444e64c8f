//! Unauthenticated callers write few audit entries, and valid logins work when their budget is exhausted.

use super::{audit_entries, wait_for_newest_version};
use conclave_testkit::{
    TestCluster,
    setec::{Setec, TestResponse, send},
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use futures::{StreamExt, future::join_all, stream};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, OnceLock},
};

const REDIRECT_URI: &str = "http://localhost:8250/oidc/callback";

fn parameters(query: &str) -> BTreeMap<String, String> {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

/// An OIDC provider whose authorization code is the login's nonce. It accepts a code any number of times, so only
/// Conclave can prevent a replay.
async fn start_provider() -> MockProviderServer {
    let (signer, url) = (Arc::new(Signer::rsa("one")), Arc::new(OnceLock::<String>::new()));
    let own_url = url.clone();
    let provider = MockProviderServer::start(move |question: ProviderRequest| {
        let url = own_url.get().expect("the provider has started");
        let reply = Reply::of(match question.path.as_str() {
            "/keys" => json!({"keys": [signer.jwk()]}),
            "/token" => {
                let now_s = jiff::Timestamp::now().as_second();
                let claims = json!({
                    "iss": url, "aud": "conclave", "sub": "user-1", "iat": now_s, "exp": now_s + 300,
                    "nonce": parameters(&question.body)["code"],
                });
                json!({"id_token": signer.sign(&claims), "access_token": "access", "token_type": "Bearer"})
            }
            _ => json!({
                "issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": format!("{url}/login"),
                "token_endpoint": format!("{url}/token"),
            }),
        });
        async move { reply }
    })
    .await;
    url.set(provider.url.clone()).expect("it is set once");
    provider
}

async fn post_anonymously(vault: &Vault, path: &str, body: Value) -> TestResponse {
    send(vault.without_token("POST", path).body(body.to_string())).await
}

async fn userpass_login(vault: &Vault, name: &str, password: &str) -> TestResponse {
    post_anonymously(
        vault,
        &format!("auth/userpass/login/{name}"),
        json!({"password": password}),
    )
    .await
}

async fn cluster_with_user() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    wait_for_newest_version(&cluster).await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    root.post("auth/userpass/users/user-1", json!({"password": "right"}))
        .await
        .expect(204);
    (cluster, root)
}

fn of_principal<'a>(entries: &'a [Value], prefix: &'a str) -> impl Iterator<Item = &'a Value> {
    let matches = move |entry: &&Value| {
        entry["principal"]
            .as_str()
            .is_some_and(|name| name.starts_with(prefix))
    };
    entries.iter().filter(matches)
}

#[tokio::test]
async fn a_flood_of_oidc_logins_writes_few_entries_and_a_valid_one_succeeds_once() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    wait_for_newest_version(&cluster).await;
    let (root, provider) = (Vault::root(&cluster), start_provider().await);
    root.post("sys/auth/oidc", json!({"type": "oidc"}))
        .await
        .expect(204);
    let config = json!({
        "oidc_discovery_url": provider.url, "oidc_client_id": "conclave", "oidc_client_secret": "secret",
        "default_role": "people",
    });
    // 200, with a warning that the provider has no TLS.
    root.post("auth/oidc/config", config).await.expect(200);
    let role = json!({"user_claim": "sub", "allowed_redirect_uris": REDIRECT_URI});
    root.post("auth/oidc/role/people", role).await.expect(204);
    let begin = async || {
        let body = json!({"redirect_uri": REDIRECT_URI, "client_nonce": "n"});
        let response = post_anonymously(&root, "auth/oidc/oidc/auth_url", body)
            .await
            .expect(200)
            .json();
        let url = response["data"]["auth_url"].as_str().expect("a URL");
        parameters(url.split_once('?').expect("a query").1)
    };

    let logins: Vec<_> = stream::iter(0..300).map(|_| begin()).buffered(8).collect().await;
    let written = of_principal(&audit_entries(&cluster).await, "address:").count();
    assert!(written < 60, "{written} entries for 300 requests");

    // A restart shows that the login does not depend on the memory of the node that began it.
    cluster.stop(0).await;
    cluster.restart(0).await;
    cluster.wait_until_serving().await;
    let root = Vault::root(&cluster);
    let login = logins.iter().rfind(|login| login["state"].starts_with("sts_"));
    let login = login.expect("a login that is not stored");
    let finish = async |client_nonce: &str| {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([
                ("state", login["state"].as_str()),
                ("code", login["nonce"].as_str()),
            ])
            .append_pair("client_nonce", client_nonce)
            .finish();
        send(root.without_token("GET", &format!("auth/oidc/oidc/callback?{query}"))).await
    };
    assert!(
        finish("other")
            .await
            .expect(400)
            .text()
            .contains("invalid client_nonce")
    );
    let race = join_all((0..6).map(|_| finish("n"))).await;
    assert_eq!(
        race.iter().filter(|response| response.status == 200).count(),
        1,
        "{race:?}"
    );
    assert!(
        finish("n")
            .await
            .expect(400)
            .text()
            .contains("Expired or missing OAuth state")
    );

    let entries = audit_entries(&cluster).await;
    let own_entries = of_principal(&entries, "token:oidc").filter(|entry| entry["action"] == "login");
    assert_eq!(own_entries.count(), 1);
    let mut anonymous = of_principal(&entries, "address:");
    assert!(anonymous.any(|entry| entry.to_string().contains("oidc/auth_url")));
}

#[tokio::test]
async fn counting_failed_logins_writes_no_entries_of_its_own() {
    let (cluster, root) = cluster_with_user().await;
    let names: Vec<String> = (0..14).map(|number| format!("unknown-{number}")).collect();
    let attempts = stream::iter(&names).map(|name| userpass_login(&root, name, "wrong"));
    for response in attempts.buffered(4).collect::<Vec<_>>().await {
        response.expect(400);
    }
    let entries = audit_entries(&cluster).await;
    let actions: Vec<&Value> = of_principal(&entries, "address:")
        .map(|entry| &entry["action"])
        .collect();
    assert!((10..14).contains(&actions.len()), "{actions:?}");
    assert!(actions.iter().all(|action| *action == "login"), "{actions:?}");
}

#[tokio::test]
async fn many_addresses_share_one_budget_and_a_valid_login_keeps_its_entry() {
    const ADDRESSES: u8 = 50;
    let (mut cluster, root) = cluster_with_user().await;
    let tls = cluster.settings(None).tls().expect("the client's files");
    for number in 0..ADDRESSES {
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls.clone())
            .no_proxy()
            .local_address(IpAddr::V4(Ipv4Addr::new(127, 0, 1, number + 1)));
        let anonymous = Setec::with(http.build().expect("a client"), &cluster);
        let unwrap = |_| {
            send(
                anonymous
                    .bare_request(Method::POST, "/v1/sys/wrapping/unwrap")
                    .body(r#"{"token":"t"}"#),
            )
        };
        for response in join_all((0..6).map(unwrap)).await {
            response.expect(400);
        }
    }
    userpass_login(&root, "user-1", "wrong").await.expect(400);
    userpass_login(&root, "user-1", "right").await.expect(200);

    // Stopping writes the aggregated entries.
    cluster.stop(0).await;
    cluster.restart(0).await;
    cluster.wait_until_serving().await;
    let entries = audit_entries(&cluster).await;
    let unwraps: Vec<&Value> = of_principal(&entries, "address:")
        .filter(|entry| entry["action"] == "redeem")
        .collect();
    assert!(unwraps.len() < 150, "{} entries", unwraps.len());
    let attempts: u64 = unwraps
        .iter()
        .map(|entry| entry["attempts"].as_u64().unwrap_or(1))
        .sum();
    assert_eq!(attempts, 6 * u64::from(ADDRESSES));
    assert!(unwraps.iter().any(|entry| entry["principal"] == "address:*"));
    let logins = of_principal(&entries, "token:userpass-user-1").filter(|entry| entry["action"] == "login");
    assert_eq!(logins.count(), 1);
}

#[tokio::test]
async fn unlocking_a_user_ignores_the_case_of_the_name() {
    let (_cluster, root) = cluster_with_user().await;
    for response in join_all((0..5).map(|_| userpass_login(&root, "user-1", "wrong"))).await {
        response.expect(400);
    }
    userpass_login(&root, "user-1", "right").await.expect(403);
    let mounts = root.get("sys/auth").await.expect(200).json();
    let accessor = mounts["data"]["userpass/"]["accessor"]
        .as_str()
        .expect("an accessor");
    root.post(&format!("sys/locked-users/{accessor}/unlock/USER-1"), json!({}))
        .await
        .expect(204);
    userpass_login(&root, "user-1", "right").await.expect(200);
}
