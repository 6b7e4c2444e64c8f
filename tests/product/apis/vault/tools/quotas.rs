//! Rate limit quotas. Every node enforces them with its own counters.

use super::{Vault, assert_error};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
};
use serde_json::{Value, json};

const QUOTAS: &str = "sys/quotas/rate-limit";

#[tokio::test]
async fn each_node_rejects_requests_over_a_quota() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.put("app/a", json!({"a": "b"})).await;
    let settings = json!({
        "enable_rate_limit_response_headers": true,
        "enable_rate_limit_audit_logging": true,
        "rate_limit_exempt_paths": ["secret/data/app/free"],
    });
    let before = data(root.get("sys/quotas/config").await);
    assert_eq!(before["rate_limit_exempt_paths"][4], "sys/health");
    root.post("sys/quotas/config", settings.clone()).await.expect(204);
    write(
        &root,
        "app",
        json!({"path": "secret/data/app/*", "rate": 2, "interval": "1h"}),
    )
    .await;

    for node in 0..cluster.len() {
        let here = root.at(node);
        // After this read, the node knows the quota.
        assert_eq!(data(here.get("sys/quotas/config").await), settings);
        let quota = data(here.get(&format!("{QUOTAS}/app")).await);
        let expected = json!({
            "type": "rate-limit", "name": "app", "path": "secret/data/app/*", "role": "", "rate": 2, "interval": 3600,
            "block_interval": 0, "inheritable": false, "group_by": "ip",
        });
        assert_eq!(quota, expected);
        for left in ["1", "0"] {
            let served = here.get("secret/data/app/a").await.expect(200);
            assert_eq!(served.header("x-ratelimit-remaining"), left);
        }
        let refused = here.get("secret/data/app/a").await.expect(429);
        let message = "request path \"secret/data/app/a\": rate limit quota exceeded";
        assert_eq!(refused.json(), json!({ "errors": [message] }));
        assert_eq!(refused.header("x-ratelimit-limit"), "2");
        let retry_after: u64 = refused.header("retry-after").parse().expect("seconds");
        assert!((3_000..=3_600).contains(&retry_after), "{retry_after}");
        // Requests without a token count too, and other paths are unaffected.
        send(here.without_token("GET", "secret/data/app/a"))
            .await
            .expect(429);
        here.get("secret/data/app/free").await.expect(404);
        here.get("secret/data/other").await.expect(404);
    }
    let log = cluster.succeed(&["--json", "audit", "list", "--outcome", "denied"]);
    assert!(log.contains("a request over a vault quota"), "{log}");

    // Rewriting the quota resets its counter.
    write(
        &root,
        "app",
        json!({"path": "secret/data/app/*", "rate": 5, "interval": "1h"}),
    )
    .await;
    let here = root.at(1);
    here.get(&format!("{QUOTAS}/app")).await.expect(200);
    here.get("secret/data/app/a").await.expect(200);
    root.delete(&format!("{QUOTAS}/app")).await.expect(204);
    send(root.request("LIST", QUOTAS)).await.expect(404);
}

#[tokio::test]
async fn quotas_are_for_namespaces_mounts_paths_and_roles() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (path, kind) in [
        ("mounts/team", "kv"),
        ("auth/approle", "approle"),
        ("auth/userpass", "userpass"),
    ] {
        let mount = json!({ "type": kind });
        root.post(&format!("sys/{path}"), mount).await.expect(204);
    }
    root.post("sys/namespaces/ns", json!({})).await.expect(200);

    // A quota follows its mount when that is moved, disabled or restored.
    write(
        &root,
        "team",
        json!({"path": "team", "rate": 1, "interval": "1h"}),
    )
    .await;
    let moving = json!({"from": "team", "to": "other/team"});
    root.post("sys/remount", moving).await.expect(200);
    assert_eq!(
        data(root.get(&format!("{QUOTAS}/team")).await)["path"],
        "other/team/"
    );
    root.get("other/team/a").await.expect(404);
    root.get("other/team/a").await.expect(429);
    root.delete("sys/mounts/other/team").await.expect(204);
    root.get(&format!("{QUOTAS}/team")).await.expect(404);
    send(root.request("LIST", QUOTAS)).await.expect(404);
    cluster.succeed(&["mount", "restore", "other/team"]);
    assert_eq!(list_quotas(&root).await, json!(["team"]));

    // A role's quota is separate. Logins with other roles count against the mount's quota.
    let mut ids = Vec::new();
    for role in ["web", "batch"] {
        let path = format!("auth/approle/role/{role}");
        let open = json!({"bind_secret_id": false, "secret_id_bound_cidrs": ["127.0.0.0/8"]});
        root.post(&path, open).await.expect(204);
        ids.push(data(root.get(&format!("{path}/role-id")).await)["role_id"].clone());
    }
    write(
        &root,
        "web",
        json!({"path": "auth/approle", "role": "web", "rate": 1, "interval": "1h"}),
    )
    .await;
    let log_in = async |id: &Value| {
        let body = json!({ "role_id": id }).to_string();
        let request = root.without_token("POST", "auth/approle/login").body(body);
        send(request).await.status
    };
    let statuses = [
        log_in(&ids[0]).await,
        log_in(&ids[0]).await,
        log_in(&ids[1]).await,
        log_in(&ids[1]).await,
    ];
    assert_eq!(statuses, [200, 429, 200, 200]);

    // A namespace's quota covers everything in it without a more specific one. It is written in the root
    // namespace.
    assert_error(
        &root.post(&format!("ns/{QUOTAS}/own"), json!({"rate": 1})).await,
        "only available in root namespace",
    );
    write(&root, "ns", json!({"path": "ns/", "rate": 1, "interval": "1h"})).await;
    root.get("ns/sys/mounts").await.expect(200);
    root.get("ns/sys/policies/acl/default").await.expect(429);

    for (body, expected) in [
        (
            json!({"path": "ns", "rate": 3}),
            "similar properties exists under the name \"ns\"",
        ),
        (json!({"path": "nowhere/a", "rate": 3}), "invalid mount path"),
        (json!({"path": "secret"}), "'rate' is invalid"),
        (json!({"path": "secret", "rate": "many"}), "'rate' is invalid"),
        (
            json!({"path": "secret", "role": "web", "rate": 3}),
            "not a valid auth method",
        ),
        (
            json!({"path": "auth/userpass", "role": "a", "rate": 3}),
            "does not support",
        ),
        (
            json!({"path": "auth/approle/login", "role": "web", "rate": 3}),
            "both a path suffix and a role",
        ),
    ] {
        assert_error(&root.post(&format!("{QUOTAS}/new"), body).await, expected);
    }
    assert_eq!(list_quotas(&root).await, json!(["ns", "team", "web"]));
}

async fn write(vault: &Vault, name: &str, quota: Value) {
    vault.post(&format!("{QUOTAS}/{name}"), quota).await.expect(204);
}

async fn list_quotas(vault: &Vault) -> Value {
    data(send(vault.request("LIST", QUOTAS)).await)["keys"].clone()
}

fn data(response: TestResponse) -> Value {
    response.expect(200).json()["data"].clone()
}
