//! The scope that each CRUD route requires, and the purpose that its audit entry records.

use super::caller::{Crud, Provider, assert_error};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
};
use reqwest::Method;
use serde_json::{Value, json};

const URI: &str = "openbao+kv2://secret/app/api";
const SCOPES: [&str; 7] = [
    "read",
    "write",
    "rotate",
    "delete",
    "destroy",
    "read_metadata",
    "set_owner",
];

#[tokio::test]
async fn each_route_requires_its_scope_and_audits_its_purpose() {
    let provider = Provider::start().await;
    let cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .setting("crud.issuer", provider.url())
        .setting("crud.provider_authority", &provider.ca_file().to_string_lossy())
        // Also enables the yaml:// routes.
        .setting("crud.environment", "test")
        // Keep denials from being aggregated in the audit log.
        .setting("limits.refusal_records_per_10_s", "1000")
        .grant("jwt:ann", &["get", "put", "activate", "delete"], &["app/*"])
        .grant("jwt:bob", &["delete"], &["app/*"])
        .grant("jwt:cleo", &["info"], &["app/*"])
        .start()
        .await;
    let nobody = Crud::anonymous(&cluster);
    // A caller with every scope except one.
    let without = |lacking: &str| {
        let scopes = SCOPES.iter().filter(|scope| **scope != lacking);
        let scopes: Vec<String> = scopes.map(|scope| format!("secrets.{scope}")).collect();
        let claims = provider.claims("ann", &scopes.join(" "));
        nobody.with(&provider.signer.sign(&claims))
    };

    let (one, yaml) = (json!({ "uri": URI }), json!({ "uri": "yaml://app/api" }));
    let value = json!({ "uri": URI, "value": { "a": 1 } });
    let versions = json!({ "uri": URI, "versions": [1] });
    let both = json!({ "source": URI, "destination": "openbao+kv2://secret/app/other" });
    let owner = json!({ "uri": URI, "owner": "team" });
    let (all, search, nothing) = (json!({ "prefix": "app/" }), json!({ "q": "a" }), json!({}));
    let destroyed = json!({ "uri": URI, "destroy": "true" });
    let mut purposes = Vec::new();
    for (method, path, parameters, scope, purpose) in [
        ("POST", "", &value, "write", "write"),
        ("GET", "", &yaml, "read", "read"),
        ("GET", "/value", &one, "read", "read"),
        ("DELETE", "", &one, "delete", "delete"),
        ("DELETE", "", &destroyed, "destroy", "destroy_versions"),
        ("POST", "/rotate", &value, "rotate", "rotate"),
        ("GET", "/metadata", &all, "read_metadata", "read_metadata"),
        ("GET", "/metadata/detail", &one, "read_metadata", "read_metadata"),
        ("GET", "/versions", &one, "read_metadata", "read_metadata"),
        ("GET", "/keys", &yaml, "read_metadata", "read_metadata"),
        ("POST", "/undelete", &versions, "delete", "undelete"),
        (
            "POST",
            "/destroy-versions",
            &versions,
            "destroy",
            "destroy_versions",
        ),
        ("POST", "/metadata/owner", &owner, "set_owner", "owner_update"),
        ("POST", "/copy", &both, "read", "read"),
        ("POST", "/copy", &both, "write", "write"),
        ("POST", "/move", &both, "read", "read"),
        ("POST", "/move", &both, "write", "write"),
        ("GET", "/search", &search, "read_metadata", "read_metadata"),
        ("GET", "/events", &nothing, "read_metadata", "read_metadata"),
    ] {
        let response = call_route(&without(scope), method, path, parameters).await;
        assert_error(&response, 403, "INSUFFICIENT_SCOPE");
        let expected = format!("scope=\"secrets.{scope}\"");
        let challenge = response.header("www-authenticate");
        assert!(challenge.contains(&expected), "{method} {path}: {challenge}");
        purposes.push(purpose.to_owned());
    }
    purposes.sort_unstable();
    assert_eq!(denied_purposes(&cluster, "ann"), purposes);

    // Deleting a field writes the remaining fields, so it is denied without write permission. The denial is
    // audited as a delete.
    let bob = nobody.with(&provider.token("bob"));
    let field = format!("{URI}#a");
    assert_error(&bob.delete(&[("uri", &field)]).await, 403, "SECRET_AUTHZ_FAILED");
    assert_eq!(denied_purposes(&cluster, "bob"), ["delete"]);
    an_event_stream_closes_when_its_token_expires(&provider, &nobody).await;
}

/// Checks that an event stream closes when its token expires, although the connection itself has no identity.
async fn an_event_stream_closes_when_its_token_expires(provider: &Provider, nobody: &Crud) {
    let mut claims = provider.claims("cleo", "secrets.read_metadata");
    claims["exp"] = json!(claims["iat"].as_u64().expect("a time") + 3);
    let cleo = nobody.with(&provider.signer.sign(&claims));
    let events = call_route(&cleo, "GET", "/events", &json!({}))
        .await
        .expect(200)
        .text();
    assert!(events.contains(r#""reason":"finished""#), "{events}");
}

async fn call_route(caller: &Crud, method: &str, path: &str, parameters: &Value) -> TestResponse {
    if method == "POST" {
        return caller.post(path, parameters.clone()).await;
    }
    let parameters = parameters.as_object().expect("parameters").iter();
    let query: Vec<(&str, &str)> = parameters
        .map(|(name, value)| (name.as_str(), value.as_str().expect("a text")))
        .collect();
    let method = Method::from_bytes(method.as_bytes()).expect("a method");
    send(caller.request(method, path, &query)).await
}

/// The purposes of a subject's denied requests, sorted.
fn denied_purposes(cluster: &TestCluster, subject: &str) -> Vec<String> {
    let list = ["--json", "audit", "list", "--limit", "100", "--effect", "deny"];
    let listed = cluster.succeed(&[&list[..], &["--subject", subject]].concat());
    let purpose = |line: &str| {
        let record: Value = serde_json::from_str(line).expect("JSON");
        record["purpose"].as_str().expect("a purpose").to_owned()
    };
    let mut purposes: Vec<String> = listed.lines().map(purpose).collect();
    purposes.sort_unstable();
    purposes
}
