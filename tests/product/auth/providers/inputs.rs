//! Responses and settings as real providers and tools write them.

use conclave_testkit::{
    TestCluster,
    providers::{MockProvider, assert_error, ca, claims, enable, login},
    setec::send,
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, future::ready};

async fn start(method: &str) -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, method).await;
    (cluster, root)
}

#[tokio::test]
async fn only_the_jwt_keys_of_a_spiffe_bundle_verify_logins() {
    let (_cluster, root) = start("jwt").await;
    let signers = ["jwt-svid", "x509-svid"].map(|usage| (usage, Signer::new(usage)));
    let provider = MockProvider::start(&signers[0].1, None).await;
    let keys = signers.iter().map(|(usage, signer)| {
        let mut key = signer.jwk();
        key["use"] = json!(usage);
        key
    });
    provider.state.lock().expect("a lock").keys = keys.collect();
    root.post("auth/jwt/config", json!({"jwks_url": provider.jwks_url()}))
        .await
        .expect(200);
    for ((_, signer), status) in signers.iter().zip([200, 400]) {
        login(&root, "jwt", &signer.sign(&claims())).await.expect(status);
    }
}

#[tokio::test]
async fn two_keys_in_one_entry_are_rejected() {
    let (_cluster, root) = start("jwt").await;
    enable(&root, "kubernetes").await;
    let keys = Signer::new("old").pem() + &Signer::new("new").pem();
    for (path, field) in [
        ("auth/jwt/config", "jwt_validation_pubkeys"),
        ("auth/kubernetes/config", "pem_keys"),
    ] {
        assert_error(
            &root.post(path, json!({field: [keys]})).await,
            400,
            "its own list entry",
        );
        root.get(path).await.expect(404);
    }
}

fn parse_form(text: &str) -> BTreeMap<String, String> {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

/// An issuer that writes `null` for all that it lacks. The authorization code is the login's nonce.
fn issuer_with_nulls(request: &ProviderRequest) -> Value {
    let url = format!("http://{}", request.headers["host"].to_str().expect("a host"));
    match request.path.as_str() {
        "/keys" => json!({"keys": [Signer::rsa("one").jwk()]}),
        "/userinfo" => json!({"sub": claims()["sub"], "email": null}),
        "/token" => {
            let mut claims = claims();
            claims["iss"] = json!(url);
            claims["email"] = json!("ada@example.org");
            claims["nonce"] = json!(parse_form(&request.body)["code"]);
            json!({"id_token": Signer::rsa("one").sign(&claims), "access_token": "a", "refresh_token": null})
        }
        _ => json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"), "token_endpoint": format!("{url}/token"),
            "authorization_endpoint": format!("{url}/authorize"), "userinfo_endpoint": format!("{url}/userinfo"),
            "token_endpoint_auth_methods_supported": null,
        }),
    }
}

#[tokio::test]
async fn null_counts_as_absent_in_the_responses_of_an_oidc_provider() {
    const REDIRECT_URI: &str = "http://localhost:8250/oidc/callback";
    let (_cluster, root) = start("oidc").await;
    let issuer =
        MockProviderServer::start(|request: ProviderRequest| ready(Reply::of(issuer_with_nulls(&request))))
            .await;
    let config =
        json!({"oidc_discovery_url": issuer.url, "oidc_client_id": "conclave", "oidc_client_secret": "s"});
    root.post("auth/oidc/config", config).await.expect(200);
    let role = json!({"user_claim": "email", "allowed_redirect_uris": REDIRECT_URI});
    root.post("auth/oidc/role/people", role).await.expect(204);
    let begun = root.post(
        "auth/oidc/oidc/auth_url",
        json!({"role": "people", "redirect_uri": REDIRECT_URI}),
    );
    let begun = begun.await.expect(200).json();
    let url = begun["data"]["auth_url"].as_str().expect("a URL");
    let query = parse_form(url.split_once('?').expect("a query").1);
    let callback = format!(
        "auth/oidc/oidc/callback?state={}&code={}",
        query["state"], query["nonce"]
    );
    send(root.without_token("GET", &callback)).await.expect(200);
}

#[tokio::test]
async fn a_yaml_selector_with_quoted_keys_selects_namespaces_of_a_server_that_writes_null() {
    let (_cluster, root) = start("kubernetes").await;
    let api_server = MockProviderServer::start(|request: ProviderRequest| {
        let user = json!({"username": claims()["sub"], "uid": "uid-web"});
        ready(Reply::of(match request.path.as_str() {
            "/api/v1/namespaces/live" => json!({"metadata": {"labels": {"example.org/stage": "live"}, "annotations": null}}),
            _ => json!({"status": {"authenticated": true, "audiences": ["conclave"], "user": user, "error": null}}),
        }))
    })
    .await;
    let jwt = Signer::new("one").sign(&claims());
    let config =
        json!({"kubernetes_host": api_server.url, "disable_local_ca_jwt": true, "token_reviewer_jwt": jwt});
    root.post("auth/kubernetes/config", config).await.expect(200);
    for (stage, status) in [("live", 200), ("test", 403)] {
        let role = json!({
            "bound_service_account_names": "web", "bound_service_account_namespaces": "other",
            "bound_service_account_namespace_selector": format!("\"matchLabels\":\n  \"example.org/stage\": \"{stage}\"\n"),
        });
        root.post("auth/kubernetes/role/web", role).await.expect(204);
        login(&root, "kubernetes", &jwt).await.expect(status);
    }
}

#[tokio::test]
async fn a_new_certificate_role_needs_update_as_in_vault() {
    let (_cluster, root) = start("cert").await;
    for (capability, status) in [("create", 403), ("update", 204)] {
        let policy = format!(r#"path "auth/cert/certs/*" {{ capabilities = ["{capability}"] }}"#);
        root.write_policy("roles", &policy).await;
        let (writer, _) = root.create_token(json!({"policies": ["roles"]})).await;
        let role = json!({"certificate": ca("workloads").pem()});
        writer.post("auth/cert/certs/new", role).await.expect(status);
    }
}
