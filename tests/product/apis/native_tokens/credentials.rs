//! No token creates or reinstates a credential that is stronger than itself.

use super::{AUDITOR, Bearer, OPERATOR, WILDCARDS, one_node};
use conclave_testkit::requests::audit;
use serde_json::{Value, json};

#[tokio::test]
async fn only_an_unlimited_root_token_creates_credentials() {
    let cluster = one_node().await;
    let absent_key = cluster.path().join("absent.key");
    // With the status for a caller who is allowed to.
    let routes = [
        ("vault/root-token", json!({}), 200),
        ("vault/temporary-token", json!({}), 200),
        ("keys/create", json!({}), 200),
        ("keys/create", json!({"tags": ["tag:ci"]}), 200),
        ("keys/create-api", json!({"scopes": ["secrets"]}), 200),
        ("keys/create-api", json!({"scopes": ["all:read"]}), 200),
        ("keys/create-scaleway", json!({"permission": "read"}), 200),
        ("devices/approve", json!({"device": "absent"}), 404),
        ("mounts/restore", json!({"mount": "absent/"}), 404),
        ("namespaces/restore", json!({"namespace": "absent"}), 404),
        ("seal/rekey", json!({"key_file": absent_key}), 400),
        ("seal/slots/add", json!({"name": "absent"}), 409),
        ("seal/slots/remove", json!({"name": "absent"}), 409),
    ];

    let everything = format!("{WILDCARDS}\n{AUDITOR}\n{OPERATOR}");
    let limited = [
        Bearer::with_policy(&cluster, "everything", &everything).await,
        Bearer::create(&cluster, json!({"policies": ["root"], "ttl": "1h"})).await,
        Bearer::create(&cluster, json!({"policies": ["root"], "num_uses": 100})).await,
    ];
    for bearer in &limited {
        bearer.call("status", &Value::Null).await.expect(200);
        for (route, body, _) in &routes {
            let response = bearer.call(route, body).await;
            let text = response.text();
            assert!(
                response.status == 403 && text.contains("root token without a TTL"),
                "{route}: {text}"
            );
        }
    }
    assert!(
        cluster
            .client()
            .api_keys()
            .await
            .expect("the keys")
            .keys
            .is_empty()
    );
    let entries = audit(&cluster).await;
    assert!(
        entries
            .iter()
            .any(|entry| entry.action == "operate" && entry.outcome == "denied")
    );

    let token = cluster
        .client()
        .make_root_token()
        .await
        .expect("a root token")
        .token;
    let unlimited = Bearer::new(&cluster, &token);
    for (route, body, status) in &routes {
        let response = unlimited.call(route, body).await;
        assert_eq!(response.status, *status, "{route}: {}", response.text());
    }
}

/// `conclave import vault` copies policies and roles with a root token that it requests. It must not get one from `operate`,
/// and `operate` must not reach those routes itself.
#[tokio::test]
async fn operate_gives_no_access_to_policies_or_secrets() {
    let cluster = one_node().await;
    cluster.client().put("db", b"value").await.expect("a put");
    let operator = Bearer::with_policy(&cluster, "operator", OPERATOR).await;
    assert!(operator.client.make_root_token().await.is_err());
    let policy = json!({"policy": WILDCARDS});
    operator
        .vault
        .post("sys/policies/acl/operator", policy)
        .await
        .expect(403);
    operator.setec("get", &json!({"Name": "db"})).await.expect(403);
    operator.setec("list", &json!({})).await.expect(403);
    let import = json!({"secret": "db", "versions": [{"version": 2, "value": "eA=="}]});
    operator.call("secrets/import", &import).await.expect(403);
}
