//! The effect of the settings of AppRole roles, users, entities and quotas.

use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use serde_json::{Value, json};

const ROLE: &str = "auth/approle/role/web";
const USER: &str = "auth/userpass/users/ada";

/// One node with AppRole and userpass enabled.
async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for method in ["approle", "userpass"] {
        root.post(&format!("sys/auth/{method}"), json!({ "type": method }))
            .await
            .expect(204);
    }
    (cluster, root)
}

/// Replaces the role with one that has these settings and the role ID `web`.
async fn replace_role(root: &Vault, mut settings: Value) -> TestResponse {
    root.delete(ROLE).await.expect(204);
    settings["role_id"] = "web".into();
    root.post(ROLE, settings).await
}

async fn new_secret_id(root: &Vault, settings: Value) -> Value {
    root.post(&format!("{ROLE}/secret-id"), settings)
        .await
        .expect(200)
        .json()["data"]
        .clone()
}

async fn log_in(root: &Vault, secret_id: &Value) -> TestResponse {
    let body = json!({"role_id": "web", "secret_id": secret_id["secret_id"]});
    send(
        root.without_token("POST", "auth/approle/login")
            .body(body.to_string()),
    )
    .await
}

async fn log_in_as_user(root: &Vault) -> TestResponse {
    let request = root.without_token("POST", "auth/userpass/login/ada");
    send(request.body(json!({"password": "p"}).to_string())).await
}

/// The `auth` object of a login with a new role that has these settings.
async fn auth_of_role(root: &Vault, settings: Value) -> Value {
    replace_role(root, settings).await.expect(204);
    let secret_id = new_secret_id(root, json!({})).await;
    log_in(root, &secret_id).await.expect(200).json()["auth"].clone()
}

fn client_with_issued_token(root: &Vault, auth: &Value) -> Vault {
    root.with(auth["client_token"].as_str().expect("a token"))
}

/// The TTL that a token gets when it asks for ten hours.
async fn renewed_ttl_s(root: &Vault, auth: &Value) -> u64 {
    let holder = client_with_issued_token(root, auth);
    let renewed = holder
        .post("auth/token/renew-self", json!({"increment": "10h"}))
        .await;
    renewed.expect(200).json()["auth"]["lease_duration"]
        .as_u64()
        .expect("a TTL")
}

#[tokio::test]
async fn token_settings_limit_the_token() {
    let (_cluster, root) = start().await;
    let lookup = async |auth: &Value| {
        client_with_issued_token(&root, auth)
            .get("auth/token/lookup-self")
            .await
    };

    for name in ["token_max_ttl", "token_explicit_max_ttl"] {
        let auth = auth_of_role(&root, json!({"token_ttl": 600, name: 3_600})).await;
        assert_eq!(auth["lease_duration"], 600);
        assert!(
            (601..=3_600).contains(&renewed_ttl_s(&root, &auth).await),
            "{name}"
        );
    }
    for name in ["token_period", "period"] {
        let auth = auth_of_role(&root, json!({ name: 900 })).await;
        assert_eq!(renewed_ttl_s(&root, &auth).await, 900, "{name}");
    }
    let auth = auth_of_role(&root, json!({"policies": "a", "token_no_default_policy": true})).await;
    assert_eq!(auth["policies"], json!(["a"]));
    lookup(&auth).await.expect(403);

    let auth = auth_of_role(&root, json!({"token_num_uses": 1})).await;
    lookup(&auth).await.expect(200);
    lookup(&auth).await.expect(403);

    let auth = auth_of_role(&root, json!({"token_bound_cidrs": "10.0.0.0/8"})).await;
    lookup(&auth).await.expect(403);
    let auth = auth_of_role(&root, json!({"token_strictly_bind_ip": true})).await;
    let bound = lookup(&auth).await.expect(200).json()["data"]["bound_cidrs"].clone();
    assert!(
        bound[0]
            .as_str()
            .is_some_and(|address| address.starts_with("127.")),
        "{bound}"
    );

    // Users take the deprecated names too.
    root.post(USER, json!({"password": "p", "ttl": 600, "max_ttl": 3_600}))
        .await
        .expect(204);
    let auth = log_in_as_user(&root).await.expect(200).json()["auth"].clone();
    assert!((601..=3_600).contains(&renewed_ttl_s(&root, &auth).await));
    root.post(USER, json!({"bound_cidrs": "10.0.0.0/8"}))
        .await
        .expect(204);
    log_in_as_user(&root).await.expect(403);
}

#[tokio::test]
async fn secret_id_settings_limit_logins() {
    let (mut cluster, root) = start().await;
    replace_role(&root, json!({"secret_id_num_uses": 1}))
        .await
        .expect(204);
    let secret_id = new_secret_id(&root, json!({})).await;
    log_in(&root, &secret_id).await.expect(200);
    log_in(&root, &secret_id).await.expect(400);

    replace_role(&root, json!({"bound_cidr_list": "10.0.0.0/8"}))
        .await
        .expect(204);
    log_in(&root, &new_secret_id(&root, json!({})).await)
        .await
        .expect(400);

    replace_role(&root, json!({})).await.expect(204);
    let secret_id = new_secret_id(&root, json!({"cidr_list": "10.0.0.0/8"})).await;
    log_in(&root, &secret_id).await.expect(400);
    let secret_id = new_secret_id(&root, json!({"token_bound_cidrs": "10.0.0.0/8"})).await;
    let auth = log_in(&root, &secret_id).await.expect(200).json()["auth"].clone();
    client_with_issued_token(&root, &auth)
        .get("auth/token/lookup-self")
        .await
        .expect(403);

    // The TTL comes from the request, from the role, or from the mount's limit.
    let mut expiring = vec![new_secret_id(&root, json!({"ttl": 600})).await];
    root.post(ROLE, json!({"secret_id_ttl": 600})).await.expect(204);
    expiring.push(new_secret_id(&root, json!({})).await);
    root.post(ROLE, json!({"secret_id_ttl": "48h"})).await.expect(204);
    root.post("sys/auth/approle/tune", json!({"max_lease_ttl": "10m"}))
        .await
        .expect(204);
    expiring.push(new_secret_id(&root, json!({})).await);
    cluster.advance_clock_s(600).await;
    for secret_id in &expiring {
        assert_eq!(secret_id["secret_id_ttl"], 600);
        log_in(&root, secret_id).await.expect(400);
    }
}

#[tokio::test]
async fn alias_metadata_feeds_policy_templates() {
    let (_cluster, root) = start().await;
    let mounts = root.get("sys/auth").await.expect(200).json();
    let rules = ["approle/", "userpass/"].map(|mount| {
        let accessor = mounts["data"][mount]["accessor"].as_str().expect("an accessor");
        let team = format!("{{{{identity.entity.aliases.{accessor}.custom_metadata.team}}}}");
        format!(r#"path "secret/data/{team}" {{ capabilities = ["read"] }}"#)
    });
    root.write_policy("team", &rules.join("\n")).await;
    for team in ["blue", "red"] {
        root.put(team, json!({"a": "b"})).await;
    }
    let reads = async |auth: &Value| {
        let holder = client_with_issued_token(&root, auth);
        [
            holder.get("secret/data/blue").await.status,
            holder.get("secret/data/red").await.status,
        ]
    };

    let role = json!({"token_policies": "team", "alias_metadata": {"team": "blue"}});
    assert_eq!(reads(&auth_of_role(&root, role).await).await, [200, 403]);
    let role_view = root.get(ROLE).await.expect(200).json();
    assert_eq!(role_view["data"]["alias_metadata"], json!({"team": "blue"}));

    // Vault's CLI sends the pairs as strings.
    let user = json!({"password": "p", "token_policies": "team", "alias_metadata": ["team=red"]});
    root.post(USER, user).await.expect(204);
    let auth = log_in_as_user(&root).await.expect(200).json()["auth"].clone();
    assert_eq!(reads(&auth).await, [403, 200]);

    // The next login removes what the user record no longer has, and keeps an administrator's pairs.
    let entity = format!(
        "identity/entity/id/{}",
        auth["entity_id"].as_str().expect("an ID")
    );
    let entity = root.get(&entity).await.expect(200).json();
    let alias = entity["data"]["aliases"][0]["id"].as_str().expect("an ID");
    let alias = format!("identity/entity-alias/id/{alias}");
    root.post(&alias, json!({"custom_metadata": {"team": "red", "desk": "7"}}))
        .await
        .expect(200);
    root.post(USER, json!({"alias_metadata": {}})).await.expect(204);
    let auth = log_in_as_user(&root).await.expect(200).json()["auth"].clone();
    assert_eq!(reads(&auth).await, [403, 403]);
    let alias_view = root.get(&alias).await.expect(200).json();
    assert_eq!(alias_view["data"]["custom_metadata"], json!({"desk": "7"}));
}

#[tokio::test]
async fn templates_take_slashes_and_wildcards_only_if_the_policy_allows_them() {
    let (_cluster, root) = start().await;
    let auth = auth_of_role(&root, json!({"token_policies": "team"})).await;
    let holder = client_with_issued_token(&root, &auth);
    let rule = r#"path "secret/data/{{identity.entity.metadata.team}}" { capabilities = ["read"] }"#;
    for (setting, team, path) in [
        ("allow_slashes_in_identity_templates", "a/b", "secret/data/a/b"),
        ("allow_wildcards_in_identity_templates", "a*", "secret/data/ab"),
    ] {
        let entity = json!({"id": auth["entity_id"], "metadata": {"team": team}});
        root.post("identity/entity", entity).await.expect(204);
        for is_allowed in [false, true] {
            let policy = json!({"policy": rule, setting: is_allowed});
            root.post("sys/policies/acl/team", policy).await.expect(204);
            let status = holder.get(path).await.status;
            assert_eq!(status == 404, is_allowed, "{setting}: {status}");
        }
    }
}

#[tokio::test]
async fn warnings_name_only_what_has_no_effect() {
    let (_cluster, root) = start().await;
    let warnings = |response: TestResponse| response.expect(200).json()["warnings"].to_string();

    // Terraform and Nomad repeat the path's parameter in the body.
    replace_role(&root, json!({"role_name": "web"})).await.expect(204);
    root.post(USER, json!({"username": "ada", "password": "p"}))
        .await
        .expect(204);

    for path in [ROLE, USER] {
        let warned = warnings(root.post(path, json!({"token_type": "batch"})).await);
        assert!(warned.contains("service tokens are issued instead"), "{warned}");
        assert_eq!(
            root.get(path).await.expect(200).json()["data"]["token_type"],
            "batch"
        );
    }
    let login = log_in(&root, &new_secret_id(&root, json!({})).await).await;
    assert_eq!(login.expect(200).json()["auth"]["token_type"], "service");

    // A misspelled limit must not pass silently, on an update either.
    root.post("identity/entity", json!({"name": "a"}))
        .await
        .expect(200);
    root.post("identity/group", json!({"name": "a"}))
        .await
        .expect(200);
    for (path, body, expected) in [
        (
            "auth/approle/role/web/secret-id",
            json!({"num_use": 1}),
            "[num_use]",
        ),
        (
            "identity/entity",
            json!({"name": "a", "disable": true}),
            "[disable]",
        ),
        (
            "identity/entity/name/a",
            json!({"external_id": "x"}),
            "external_id has no effect",
        ),
        ("identity/group/name/a", json!({"policy": []}), "[policy]"),
        (
            "sys/quotas/rate-limit/a",
            json!({"rate": 1_000, "block": 1}),
            "[block]",
        ),
    ] {
        let warned = warnings(root.post(path, body).await);
        assert!(warned.contains(expected), "{path}: {warned}");
    }
}

#[tokio::test]
async fn quota_settings_decide_what_is_counted() {
    let (_cluster, root) = start().await;
    let quota = async |settings: Value| root.post("sys/quotas/rate-limit/q", settings).await;
    let twice = async |path: &str| [root.get(path).await.status, root.get(path).await.status];
    root.post("sys/namespaces/a", json!({})).await.expect(200);
    root.post("a/sys/namespaces/b", json!({})).await.expect(200);

    quota(json!({"path": "a/", "rate": 1, "interval": "1h", "inheritable": false}))
        .await
        .expect(204);
    assert_eq!(twice("a/b/sys/mounts").await, [200, 200]);
    quota(json!({"path": "a/", "rate": 1, "interval": "1h", "inheritable": true}))
        .await
        .expect(204);
    assert_eq!(twice("a/b/sys/mounts").await, [200, 429]);

    let exempt = json!({"absolute_rate_limit_exempt_paths": ["a/b/sys/mounts", "sys/auth"]});
    root.post("sys/quotas/config", exempt).await.expect(204);
    assert_eq!(twice("a/b/sys/mounts").await, [200, 200]);
    assert_eq!(twice("a/b/sys/auth").await, [429, 429]);

    quota(json!({"path": "a/", "rate": 1, "interval": "1h", "block_interval": "10h"}))
        .await
        .expect(204);
    root.get("a/sys/mounts").await.expect(200);
    let blocked = root.get("a/sys/mounts").await.expect(429);
    let retry_after_s: u64 = blocked.header("retry-after").parse().expect("seconds");
    assert!(retry_after_s > 3_600, "{retry_after_s}");

    // One bucket for all callers would be stricter than one per address.
    quota(json!({"path": "a/", "rate": 1, "group_by": "none"}))
        .await
        .expect(400);
    quota(json!({"path": "a/", "rate": 1, "group_by": "ip", "secondary_rate": 0}))
        .await
        .expect(204);
}
