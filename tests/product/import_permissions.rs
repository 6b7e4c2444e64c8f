//! `conclave import vault` gives no role more permissions, reports what it skips, and tolerates a busy
//! source.

use crate::import_vault::run;
use conclave_testkit::{
    TestCluster,
    programs::{outcome, stdout_text},
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    future,
    sync::{Arc, Mutex},
};

/// Logs in with a new secret-id. `None`: the role does not exist, or the login is denied.
async fn log_in(root: &Vault, role: &str) -> Option<Value> {
    let secret_id = root
        .post(&format!("auth/approle/role/{role}/secret-id"), json!({}))
        .await;
    if secret_id.status != 200 {
        return None;
    }
    let login = json!({"role_id": role, "secret_id": secret_id.json()["data"]["secret_id"]});
    let response = root.post("auth/approle/login", login).await;
    (response.status == 200).then(|| response.json()["auth"].clone())
}

async fn may_read(root: &Vault, role: &str, secret: &str) -> bool {
    let Some(auth) = log_in(root, role).await else {
        return false;
    };
    let holder = root.with(auth["client_token"].as_str().expect("a token"));
    holder.get(&format!("secret/data/{secret}")).await.status == 200
}

#[tokio::test]
async fn no_role_gains_a_permission_and_everything_left_behind_is_named() {
    let (old, new) = tokio::join!(
        TestCluster::builder().nodes(1).start(),
        TestCluster::builder().nodes(1).start()
    );
    let (there, here) = (Vault::root(&old), Vault::root(&new));
    let mut accessors = BTreeMap::new();
    for kind in ["approle", "userpass"] {
        let path = format!("sys/auth/{kind}");
        there.post(&path, json!({"type": kind})).await.expect(204);
        let accessor = there.get(&path).await.expect(200).json()["data"]["accessor"].clone();
        accessors.insert(kind, accessor.as_str().expect("an accessor").to_owned());
    }
    let rule = |path: &str, capability: &str| {
        format!("path \"secret/data/{path}\" {{ capabilities = [\"{capability}\"] }}\n")
    };
    let alias =
        |kind: &str, field: &str| format!("app/{{{{identity.entity.aliases.{}.{field}}}}}", accessors[kind]);
    for (name, text) in [
        ("app", rule("app/*", "read")),
        ("not-own", rule(&alias("approle", "metadata.role_name"), "deny")),
        ("not-user", rule(&alias("userpass", "name"), "deny")),
        ("not-entity", rule("app/{{identity.entity.name}}", "deny")),
        ("not-live", rule("app/live", "deny")),
        ("extra", rule("extra", "read")),
    ] {
        there.write_policy(name, &text).await;
    }
    let secrets = ["app/live", "app/shop", "extra"];
    for secret in secrets {
        there.put(secret, json!({"a": "b"})).await;
    }
    let mut entities = BTreeMap::new();
    for (role, policies) in [
        ("shop", "app,not-own"),
        ("person", "app,not-user"),
        ("named", "app,not-entity"),
        ("retired", "app"),
        ("contractor", "app"),
        ("member", "app"),
    ] {
        let body = json!({"role_id": role, "token_policies": policies});
        there
            .post(&format!("auth/approle/role/{role}"), body)
            .await
            .expect(204);
        entities.insert(
            role,
            log_in(&there, role).await.expect("a login")["entity_id"].clone(),
        );
    }
    for (role, change) in [
        ("retired", json!({"disabled": true})),
        ("named", json!({"name": "live"})),
    ] {
        let path = format!("identity/entity/id/{}", entities[role].as_str().expect("an ID"));
        assert!(there.post(&path, change).await.status < 300);
    }
    for (role, policy) in [("contractor", "not-live"), ("member", "extra")] {
        let group =
            json!({"name": format!("{role}s"), "policies": [policy], "member_entity_ids": [entities[role]]});
        there.post("identity/group", group).await.expect(200);
    }
    there
        .post("sys/mounts/other", json!({"type": "kv"}))
        .await
        .expect(204);
    there.post("auth/token/roles/nomad", json!({})).await.expect(204);

    let administrator = new.administrator();
    let import =
        async |more: &[&str]| run(&new, &administrator, &old.api(0), there.token(), Some(&old), more).await;
    for options in [&["--json", "--dry-run"][..], &["--json"]] {
        let output = import(options).await;
        assert_eq!(output.status.code(), Some(5), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("1 policy, 4 roles"),
            "{output:?}"
        );
        for (name, expected) in [
            ("not-user", accessors["userpass"].as_str()),
            ("auth/approle/shop", "copied"),
            ("auth/approle/member", "copied"),
            ("auth/approle/person", "not-user"),
            ("auth/approle/named", "identity.entity.name"),
            ("auth/approle/retired", "disabled"),
            ("auth/approle/contractor", "not-live"),
        ] {
            let reported = outcome(&output, name).to_string();
            assert!(reported.contains(expected), "{name}: {reported}");
        }
    }
    for role in entities.keys() {
        for secret in secrets {
            assert!(
                may_read(&there, role, secret).await || !may_read(&here, role, secret).await,
                "{role} gained {secret}"
            );
        }
    }
    assert!(may_read(&here, "shop", "app/live").await);

    // The report says if the token cannot look up entities. A role with a templated deny is still skipped.
    let limited = r#"path "*" { capabilities = ["read", "list"] }"#;
    there.write_policy("limited", limited).await;
    let (limited, _) = there.create_token(json!({"policies": ["limited"]})).await;
    let unchecked = run(
        &new,
        &administrator,
        &old.api(0),
        limited.token(),
        Some(&old),
        &["--json", "--dry-run"],
    )
    .await;
    assert!(
        stdout_text(&unchecked).contains("not checked against their entities"),
        "{unchecked:?}"
    );
    assert_eq!(outcome(&unchecked, "auth/approle/named")["outcome"], "refused");

    // The mount that a policy names exists now, and the source's default policy has gained a deny rule.
    here.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    let second = import(&["--json"]).await;
    assert_eq!(outcome(&second, "not-user")["outcome"], "copied");
    assert_eq!(outcome(&second, "not-own")["outcome"], "alike");
    let default = there.get("sys/policies/acl/default").await.expect(200).json();
    let default = default["data"]["policy"].as_str().expect("a text");
    there
        .write_policy("default", &format!("{default}\n{}", rule("app/live", "deny")))
        .await;
    let text = stdout_text(&import(&[]).await);
    for expected in [
        "it may grant more here: the policy \"default\" restricts it",
        "Not copied, secrets engines: other/ (kv)",
        "Not copied, auth methods: userpass/ (userpass)",
        "Not copied, groups: contractors, members",
        "Not copied, token roles: nomad",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(
        stdout_text(&second).contains(r#"from an entity or a group":["auth/approle/member"]"#),
        "{second:?}"
    );
}

#[tokio::test]
async fn transient_errors_a_rate_limit_and_empty_lists_do_not_stop_it() {
    const SECRETS: usize = 40;
    let new = TestCluster::builder().nodes(1).start().await;
    let failures = BTreeMap::from([
        ("secret/data/s1".to_owned(), 500),
        ("secret/data/s2".to_owned(), 412),
    ]);
    let state = Arc::new(Mutex::new((0_u32, failures)));
    let source = MockProviderServer::start(move |question: ProviderRequest| {
        let (path, query) = question.path.split_once('?').unwrap_or((&question.path, ""));
        let path = path.trim_start_matches("/v1/");
        let (requests, failures) = &mut *state.lock().expect("no panic");
        *requests += 1;
        let version =
            json!({"created_time": "2026-01-01T00:00:00Z", "deletion_time": "", "destroyed": false});
        let data = |data: Value| Reply::of(json!({ "data": data }));
        let error = |status: u16| Reply::with(status, json!({"errors": ["not now"]}));
        future::ready(match path {
            // A quota: after 30 requests, 5 are rejected.
            _ if *requests % 35 >= 30 => error(429),
            _ if failures.contains_key(path) => error(failures.remove(path).expect("a status")),
            "sys/internal/ui/mounts" => data(json!({
                "secret": {"secret/": {"type": "kv", "options": {"version": "2"}}},
                "auth": {"unused/": {"type": "approle"}},
            })),
            "secret/metadata/" => {
                data(json!({"keys": (0..SECRETS).map(|number| format!("s{number}")).collect::<Vec<_>>()}))
            }
            // Vault responds like this when it warns about the `limit` parameter.
            _ if query.contains("limit=") => data(json!({})),
            _ if path.starts_with("secret/metadata/") => {
                data(json!({"current_version": 1, "versions": {"1": version}}))
            }
            _ if path.starts_with("secret/data/") => data(json!({"data": {"password": "p"}})),
            _ => error(404),
        })
    })
    .await;
    let output = run(&new, &new.administrator(), &source.url, "token", None, &[]).await;
    assert!(output.status.success(), "{output:?}");
    assert_eq!(new.client().list().await.expect("a list").len(), SECRETS);
}
