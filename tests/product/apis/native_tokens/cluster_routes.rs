//! Which tokens have `audit` and `operate`, route by route.

use super::{AUDITOR, Bearer, OPERATOR, WILDCARDS, one_node};
use conclave_testkit::{TestCluster, requests::audit, setec::send, vault::Vault};
use reqwest::Method;
use serde_json::{Value, json};

/// Each route with a request that gets as far as authorization, and changes nothing that a later one needs.
fn audit_routes() -> Vec<(&'static str, Value)> {
    vec![
        ("audit/list", json!({})),
        ("audit/search", json!({})),
        ("audit/key", Value::Null),
        ("audit/checkpoint", json!({})),
        ("audit/tile/0/000.p/1", Value::Null),
        ("audit/export", json!({"size": 1})),
        ("audit/export/plan", json!({"selections": [{"secret": "a"}]})),
        (
            "audit/export/secret",
            json!({"store": "secret", "page": {"size": 1, "secret": "a"}}),
        ),
        ("audit/export/entries", json!({"size": 1, "ids": []})),
        (
            "reports/exposure",
            json!({"selection": {"identity": "cn:nobody"}}),
        ),
        ("reports/consumers", json!({"selection": {"secret": "a"}})),
        ("reports/access", json!({"selection": {"secret": "a"}})),
        ("reports/stale", json!({})),
    ]
}

fn operate_routes() -> Vec<(&'static str, Value)> {
    let member = json!({"id": 99, "timeout_ms": 100});
    vec![
        ("status", Value::Null),
        ("audit/limit", json!({})),
        ("audit/check", json!({})),
        ("audit/archived", json!({"records": 0})),
        ("cluster", Value::Null),
        ("cluster/versions", Value::Null),
        ("cluster/add", json!({"name": "absent", "timeout_ms": 100})),
        ("cluster/promote", member.clone()),
        ("cluster/remove", member.clone()),
        ("cluster/replace", member),
        ("cluster/transfer", json!({})),
        ("cluster/verify", json!({})),
        ("cluster/time", Value::Null),
        ("cluster/correct-time", json!({})),
        ("backup", Value::Null),
        ("backup/status", Value::Null),
        ("backup/start", json!({})),
        ("backup/test", json!({})),
        ("engine-keys", Value::Null),
        ("engine-certificates", Value::Null),
        ("external-effects", Value::Null),
        ("external-effects/pause", json!({})),
        ("external-effects/resume", json!({})),
        ("checklist", Value::Null),
        ("seal/slots/test-keys", json!({})),
        ("seal", Value::Null),
        ("seal/retry", json!({})),
        ("certificates", Value::Null),
        ("certificates/revoke", json!({"fingerprint": "ab".repeat(32)})),
        ("certificates/rotate", json!({})),
        ("mounts/removed", Value::Null),
        ("namespaces/removed", Value::Null),
        ("devices/list", json!({})),
        ("devices/approve", json!({"device": "absent", "approved": false})),
        ("devices/delete", json!({"device": "absent"})),
        ("keys", Value::Null),
        ("keys/delete", json!({"id": "absent"})),
        ("seal/rotate", json!({})),
        ("seal/rotate-after-leak", json!({})),
    ]
}

async fn assert_decisions(bearer: &Bearer, who: &str, routes: &[(&str, Value)], is_allowed: bool) {
    for (route, body) in routes {
        let response = bearer.call(route, body).await;
        let text = String::from_utf8_lossy(&response.body);
        assert_eq!(
            response.status != 403,
            is_allowed,
            "{who} at {route}: {} {text}",
            response.status
        );
    }
}

#[tokio::test]
async fn only_the_exact_paths_grant_audit_and_operate() {
    let cluster = one_node().await;
    let denied = format!("{AUDITOR}\n{}", AUDITOR.replace("read", "deny"));
    let wrong_capabilities = r#"
        path "sys/conclave/audit" { capabilities = ["list", "update"] }
        path "sys/conclave/operate" { capabilities = ["read", "sudo"] }
    "#;
    for (name, policy, audits, operates) in [
        ("wildcards", WILDCARDS, false, false),
        ("denied", denied.as_str(), false, false),
        ("wrong-capabilities", wrong_capabilities, false, false),
        ("auditor", AUDITOR, true, false),
        ("operator", OPERATOR, false, true),
    ] {
        let bearer = Bearer::with_policy(&cluster, name, policy).await;
        assert_decisions(&bearer, name, &audit_routes(), audits).await;
        assert_decisions(&bearer, name, &operate_routes(), operates).await;
    }
    let root = Bearer::create(&cluster, json!({"policies": ["root"], "ttl": "1h"})).await;
    root.call("audit/list", &json!({})).await.expect(200);
    root.call("status", &Value::Null).await.expect(200);
    for (route, body) in [("device", Value::Null), ("renew", json!({"csr": ""}))] {
        root.call(route, &body).await.expect(403);
    }
}

#[tokio::test]
async fn a_child_namespace_grants_neither() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    let policy = json!({"policy": format!("{AUDITOR}\n{OPERATOR}")});
    root.post("team/sys/policies/acl/both", policy).await.expect(204);
    let created = root.post("team/auth/token/create", json!({"policies": ["both"]}));
    let created = created.await.expect(200).json();
    let bearer = Bearer::new(
        &cluster,
        created["auth"]["client_token"].as_str().expect("a token"),
    );
    bearer.call("audit/list", &json!({})).await.expect(403);
    bearer.call("status", &Value::Null).await.expect(403);
}

#[tokio::test]
async fn a_token_keeps_its_limits() {
    let cluster = one_node().await;
    let list = json!({});
    let auditor = Bearer::with_policy(&cluster, "auditor", AUDITOR).await;
    let as_bearer = |token: &str| {
        let request = auditor.http.bare_request(Method::GET, "/conclave/v1/status");
        send(request.bearer_auth(token))
    };
    let denial = as_bearer(auditor.vault.token()).await.expect(403).text();
    assert!(
        denial.contains("token:") && denial.contains("policies"),
        "{denial}"
    );
    // A proxy's own credential is not a token, so the certificate applies.
    as_bearer("eyJhbGciOiJub25lIn0.e30.").await.expect(200);

    let twice = Bearer::create(&cluster, json!({"policies": ["auditor"], "num_uses": 2})).await;
    for status in [200, 200, 403] {
        twice.call("audit/list", &list).await.expect(status);
    }

    let root = Vault::root(&cluster);
    let role = json!({"allowed_policies": ["auditor"], "token_bound_cidrs": ["192.0.2.0/24"]});
    root.post("auth/token/roles/elsewhere", role).await.expect(204);
    let created = root
        .post("auth/token/create/elsewhere", json!({}))
        .await
        .expect(200)
        .json();
    let bound = Bearer::new(
        &cluster,
        created["auth"]["client_token"].as_str().expect("a token"),
    );
    let denial = bound.call("audit/list", &list).await.expect(403).text();
    assert!(denial.contains("other addresses"), "{denial}");

    auditor.call("audit/list", &list).await.expect(200);
    auditor.revoke(&cluster).await;
    let denial = auditor.call("audit/list", &list).await.expect(403).text();
    assert!(denial.contains("unknown, expired or revoked"), "{denial}");

    let entries = audit(&cluster).await;
    let by_token = |action: &str, outcome: &str| {
        entries.iter().any(|entry| {
            let is_token = entry
                .principal
                .as_ref()
                .is_some_and(|name| name.starts_with("token:"));
            is_token
                && entry.api.as_deref() == Some("conclave")
                && entry.action == action
                && entry.outcome == outcome
        })
    };
    assert!(
        by_token("audit-read", "done") && by_token("operate", "denied"),
        "{entries:?}"
    );
}

#[tokio::test]
async fn a_policy_change_applies_to_the_next_request_on_every_node() {
    let cluster = TestCluster::builder().start().await;
    let root = Vault::root(&cluster);
    let bearer = Bearer::with_policy(&cluster, "changing", AUDITOR).await;
    // The bearer rotates through the nodes, so it meets each of them after a write at each.
    for round in 0..9 {
        for (policy, status) in [(OPERATOR, 403), (AUDITOR, 200)] {
            root.at(round / 3).write_policy("changing", policy).await;
            bearer.call("audit/key", &Value::Null).await.expect(status);
        }
    }
    bearer.revoke(&cluster).await;
    for _ in 0..cluster.len() {
        bearer.call("audit/key", &Value::Null).await.expect(403);
    }
}
