//! The Kubernetes auth method, with a mock API server on loopback.

use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use serde_json::{Value, json};
use std::{
    sync::{Arc, Mutex},
    time::{SystemTime, UNIX_EPOCH},
};

fn claims(namespace: &str, name: &str) -> Value {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_s = now.expect("a time after 1970").as_secs();
    json!({
        "iss": "https://kubernetes.default.svc", "aud": ["https://kubernetes.default.svc"],
        "iat": now_s, "nbf": now_s, "exp": now_s + 3_600, "sub": format!("system:serviceaccount:{namespace}:{name}"),
        "kubernetes.io": {"namespace": namespace, "serviceaccount": {"name": name, "uid": format!("uid-{name}")}},
    })
}

/// The mock API server's response. It requires the reviewer's token.
fn api(question: &ProviderRequest, deleted: &Mutex<Vec<String>>) -> Reply {
    if question.authorization != "Bearer reviewer" {
        return Reply::with(401, json!({"kind": "Status", "status": "Failure", "code": 401}));
    }
    if let Some(namespace) = question.path.strip_prefix("/api/v1/namespaces/") {
        let labels = json!({"team": namespace});
        return Reply::of(json!({"kind": "Namespace", "metadata": {"name": namespace, "labels": labels}}));
    }
    assert_eq!(
        (question.method.as_str(), question.path.as_str()),
        ("POST", "/apis/authentication.k8s.io/v1/tokenreviews")
    );
    let review: Value = serde_json::from_str(&question.body).expect("a review");
    let jwt = review["spec"]["token"].as_str().expect("a token").to_owned();
    if deleted.lock().expect("a lock").contains(&jwt) {
        return Reply::with(
            201,
            json!({"status": {"authenticated": false, "error": "it is deleted"}}),
        );
    }
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
    let payload = jwt.split('.').nth(1).expect("a payload");
    let payload = URL_SAFE_NO_PAD.decode(payload).expect("base64");
    let claims: Value = serde_json::from_slice(&payload).expect("claims");
    let uid = &claims["kubernetes.io"]["serviceaccount"]["uid"];
    Reply::with(
        201,
        json!({"kind": "TokenReview", "status": {
            "authenticated": true, "audiences": claims["aud"], "user": {"username": claims["sub"], "uid": uid},
        }}),
    )
}

#[tokio::test]
async fn service_accounts_log_in_after_a_token_review() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let deleted = Arc::new(Mutex::new(Vec::new()));
    let known = deleted.clone();
    let kubernetes = MockProviderServer::start_with_tls(move |question: ProviderRequest| {
        let reply = api(&question, &known);
        async move { reply }
    })
    .await;
    root.post("sys/auth/kubernetes", json!({"type": "kubernetes"}))
        .await
        .expect(204);
    let login = async |node: usize, role: &str, jwt: &str| -> TestResponse {
        let body = json!({"role": role, "jwt": jwt}).to_string();
        let request = root.at(node).without_token("POST", "auth/kubernetes/login");
        send(request.body(body)).await
    };
    let refused = |response: &TestResponse, status: u16, words: &str| {
        assert_eq!(response.status, status, "{}", response.text());
        assert!(response.text().contains(words), "{}", response.text());
    };
    let config = json!({
        "kubernetes_host": kubernetes.url, "kubernetes_ca_cert": kubernetes.authority, "token_reviewer_jwt": "reviewer",
    });
    refused(
        &root.post("auth/kubernetes/config", json!({})).await,
        400,
        "no host provided",
    );
    root.post("auth/kubernetes/config", config.clone())
        .await
        .expect(204);
    let config_view = root.get("auth/kubernetes/config").await.expect(200).json()["data"].clone();
    assert_eq!(config_view["token_reviewer_jwt_set"], true);
    assert_eq!(config_view.get("token_reviewer_jwt"), None);
    let role = json!({
        "bound_service_account_names": "web", "bound_service_account_namespaces": "live,test-*", "token_policies": "app",
        "alias_name_source": "serviceaccount_name",
    });
    root.post("auth/kubernetes/role/Web", role).await.expect(204);
    let labelled = json!({
        "bound_service_account_names": "*", "bound_service_account_namespace_selector": "matchLabels:\n  team: blue\n",
    });
    root.post("auth/kubernetes/role/blue", labelled).await.expect(204);

    let signer = Signer::rsa("cluster");
    let web = signer.sign(&claims("live", "web"));
    for node in 0..3 {
        let response = login(node, "web", &web).await.expect(200).json();
        assert_eq!(response["auth"]["policies"], json!(["app", "default"]));
        let metadata = json!({
            "role": "web", "service_account_name": "web", "service_account_namespace": "live",
            "service_account_secret_name": "", "service_account_uid": "uid-web",
        });
        assert_eq!(response["auth"]["metadata"], metadata);
    }
    login(0, "web", &signer.sign(&claims("test-7", "web")))
        .await
        .expect(200);
    login(0, "blue", &signer.sign(&claims("blue", "any")))
        .await
        .expect(200);
    let other = signer.sign(&claims("live", "other"));
    refused(
        &login(0, "web", &other).await,
        403,
        "service account name not authorized",
    );
    let elsewhere = signer.sign(&claims("prod", "web"));
    refused(
        &login(0, "web", &elsewhere).await,
        403,
        "namespace not authorized",
    );
    refused(&login(0, "blue", &web).await, 403, "namespace not authorized");
    refused(&login(0, "nobody", &web).await, 400, "invalid role name");
    refused(&login(0, "", &web).await, 400, "missing role");
    refused(&login(0, "web", "a.b.c").await, 403, "malformed");
    let none = signer.sign_with(&json!({"alg": "none"}), &claims("live", "web").to_string());
    refused(&login(0, "web", &none).await, 403, "unexpected algorithm");
    // A deleted service account cannot log in, even if its JWT has not expired.
    deleted.lock().expect("a lock").push(web.clone());
    refused(&login(1, "web", &web).await, 403, "permission denied");

    // If `pem_keys` are configured, the JWT's signature is verified too. They are sufficient without an API
    // server.
    let mut with_keys = config;
    with_keys["pem_keys"] = json!([Signer::new("another").pem()]);
    root.post("auth/kubernetes/config", with_keys).await.expect(204);
    let fresh = signer.sign(&claims("test-8", "web"));
    refused(&login(2, "web", &fresh).await, 403, "permission denied");
    let request_count = kubernetes.request_count();
    root.post("auth/kubernetes/config", json!({"pem_keys": [signer.pem()]}))
        .await
        .expect(204);
    login(2, "web", &fresh).await.expect(200);
    assert_eq!(kubernetes.request_count(), request_count);

    // An unreachable API server is reported as an upstream failure.
    let gone = json!({"kubernetes_host": kubernetes.url, "kubernetes_ca_cert": kubernetes.authority});
    root.post("auth/kubernetes/config", gone).await.expect(204);
    drop(kubernetes);
    refused(&login(0, "web", &fresh).await, 502, "Kubernetes cluster");
}
