//! A login that waits for a provider does not outlive the configuration that it started with.

use conclave_testkit::{
    TestCluster,
    providers::{claims, enable, login},
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

/// Reports that a request has arrived, and waits for permission to respond.
type Pause = (oneshot::Sender<()>, oneshot::Receiver<()>);

/// Replaces the configuration of a mount while its provider delays the response that would allow a login. `config` gets
/// the provider's URL.
async fn assert_login_fails(method: &str, config: impl Fn(&str) -> Value, key_field: &str, response: Value) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, method).await;
    let pause = Arc::new(Mutex::new(None::<Pause>));
    let shared = pause.clone();
    let provider = MockProviderServer::start(move |_: ProviderRequest| {
        let (pause, response) = (shared.lock().expect("a lock").take(), response.clone());
        async move {
            let Some((arrived, resume)) = pause else {
                return Reply::of(json!({"keys": [Signer::new("other").jwk()]}));
            };
            arrived.send(()).expect("the test waits");
            resume.await.expect("the test resumes");
            Reply::of(response)
        }
    })
    .await;
    let path = format!("auth/{method}/config");
    root.post(&path, config(&provider.url)).await.expect(200);

    let ((arrived, has_arrived), (resume, may_resume)) = (oneshot::channel(), oneshot::channel());
    *pause.lock().expect("a lock") = Some((arrived, may_resume));
    let replace = async {
        has_arrived.await.expect("the login calls the provider");
        root.post(&path, json!({key_field: [Signer::new("other").pem()]}))
            .await
            .expect(204);
        resume.send(()).expect("the provider waits");
    };
    let jwt = withdrawn_key().sign(&claims());
    let (response, ()) = tokio::join!(login(&root, method, &jwt), replace);
    response.expect(503);
    // The login has not created or changed an entity either.
    root.get("identity/entity/id?list=true").await.expect(404);
    assert!(matches!(login(&root, method, &jwt).await.status, 400 | 403));
}

/// All RSA signers have the same key.
fn withdrawn_key() -> Signer {
    Signer::rsa("withdrawn")
}

#[tokio::test]
async fn a_jwt_login_fails_if_its_key_is_withdrawn_meanwhile() {
    let keys = json!({"keys": [withdrawn_key().jwk()]});
    assert_login_fails(
        "jwt",
        |url| json!({"jwks_url": url}),
        "jwt_validation_pubkeys",
        keys,
    )
    .await;
}

#[tokio::test]
async fn a_kubernetes_login_fails_if_its_cluster_is_replaced_meanwhile() {
    let user = json!({"username": claims()["sub"], "uid": "uid-web"});
    let review = json!({"status": {"authenticated": true, "audiences": ["conclave"], "user": user}});
    let config = |url: &str| json!({"kubernetes_host": url, "disable_local_ca_jwt": true});
    assert_login_fails("kubernetes", config, "pem_keys", review).await;
}
