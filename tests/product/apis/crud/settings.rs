//! The CRUD API's authentication settings. Only a development cluster may run without tokens.

use super::caller::{Crud, Provider, assert_error};
use conclave_testkit::TestCluster;
use serde_json::json;

const YAML: &str = "yaml://app/api";

#[tokio::test]
async fn only_a_dev_cluster_allows_requests_without_tokens() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let dev = Crud::anonymous(&cluster);
    dev.write(YAML, json!({"a": 1})).await.expect(200);
    // Without a provider, the token is ignored.
    let read = dev.with("opaque").get("", &[("uri", YAML)]).await.expect(200);
    assert_eq!(read.json(), json!({"a": 1}));
    dev.get("/audit", &[]).await.expect(200);

    // The node honours the original API's environment variables.
    let provider = Provider::start().await;
    cluster.stop(0).await;
    for (name, value) in [
        ("SECRETS_API_REQUIRE_AUTH", "True"),
        ("SECRETS_ENFORCE_SCOPES", "1"),
        ("SECRETS_AUDIENCE", "here"),
        ("ENVIRONMENT", "staging"),
        ("CONCLAVE_CRUD__ISSUER", provider.url()),
    ] {
        cluster.set_environment(0, name, value);
    }
    cluster.set_environment(0, "CONCLAVE_CRUD__PROVIDER_AUTHORITY", provider.ca_file());
    cluster.restart(0).await;
    assert_error(&dev.get("/value", &[("uri", YAML)]).await, 401, "UNAUTHENTICATED");
    let token = |audience: &str, scope: &str| {
        let mut claims = provider.claims("ann", scope);
        claims["aud"] = json!(audience);
        dev.with(&provider.signer.sign(&claims))
    };
    let write = token("here", "secrets.write").write(YAML, json!({"a": 2})).await;
    assert_error(&write, 403, "READ_ONLY");
    let delete = token("here", "secrets.delete").delete(&[("uri", YAML)]).await;
    assert_error(&delete, 403, "READ_ONLY");
    for path in ["/audit", "/events"] {
        let response = token("here", "secrets.read").get(path, &[]).await;
        assert_error(&response, 404, "NOT_FOUND");
    }
    assert_error(
        &token("crud.secrets", "secrets.read").read(YAML).await,
        401,
        "INVALID_TOKEN",
    );
    assert_error(
        &token("here", "openid").read(YAML).await,
        403,
        "INSUFFICIENT_SCOPE",
    );
}

#[tokio::test]
async fn a_production_node_does_not_start_with_authentication_disabled() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .start_only(&[])
        .launch();
    let config = cluster.node(0).config.to_string_lossy().into_owned();
    for (variable, key) in [
        ("SECRETS_API_REQUIRE_AUTH", "crud.require_auth"),
        ("SECRETS_ENFORCE_SCOPES", "crud.enforce_scopes"),
    ] {
        let check = cluster
            .command()
            .args(["config", "check", "--config", &config])
            .env(variable, "no")
            .output()
            .expect("it runs");
        let output = String::from_utf8_lossy(&[check.stdout, check.stderr].concat()).into_owned();
        assert_eq!(check.status.code(), Some(5), "{output}");
        assert!(output.contains(variable) && output.contains(key), "{output}");
    }
    cluster.set_environment(0, "SECRETS_API_REQUIRE_AUTH", "false");
    cluster.spawn(0);
    let ended = cluster.wait_for_exit(0).await;
    assert_eq!(ended.code(), Some(5), "{}", cluster.logs());
}
