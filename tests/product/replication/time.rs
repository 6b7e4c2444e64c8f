//! `conclave cluster correct-time`, and the dates that the APIs accept and return afterwards.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_proto::cluster_time::CorrectTime;
use conclave_testkit::{
    TestCluster,
    requests::{audit, metric},
    vault::Vault,
};
use jiff::Timestamp;
use serde_json::{Value, json};

pub(crate) const DAY_S: u32 = 86_400;
const HOUR_S: i64 = 3_600;
const AHEAD: &str = "the cluster's time is 10.0 days ahead";

/// Checks that a time in RFC 3339 or Unix seconds is about this far from now.
#[track_caller]
pub(crate) fn assert_from_now(time: &Value, distance_s: i64) {
    let parse = || time.as_str()?.parse().ok().map(Timestamp::as_second);
    let time_s = time.as_i64().or_else(parse).expect("a time");
    assert!(
        time_s.abs_diff(Timestamp::now().as_second() + distance_s) < 600,
        "{time}"
    );
}

async fn write(vault: &Vault, path: &str, body: Value) -> Value {
    let response = vault.post(path, body).await;
    assert!(response.status < 300, "{path}: {}", response.text());
    serde_json::from_slice(&response.body).unwrap_or_default()
}

async fn read(vault: &Vault, path: &str) -> Value {
    vault.get(path).await.expect(200).json()["data"].take()
}

/// Gives an entity access to `rule`, `policy` and `group` for an hour, each through another kind of date.
async fn grant_for_an_hour(root: &Vault, entity: &str) {
    let end_s = Timestamp::now().as_second() + HOUR_S;
    let rule = |path: &str, more: &str| format!("path \"{path}\" {{ capabilities = [\"read\"] {more} }}");
    root.write_policy("rule", &rule("rule", &format!("expiration = {end_s}")))
        .await;
    root.write_policy("group", &rule("group", "")).await;
    write(
        root,
        "sys/policies/acl/policy",
        json!({"policy": rule("policy", ""), "expiration": end_s.to_string()}),
    )
    .await;
    let group = json!({"policies": ["group"], "member_entity_ids": [entity], "member_ends_ms": {entity: end_s * 1_000}});
    write(root, "identity/group/name/team", group).await;
}

async fn assert_capability(user: &Vault, capability: &str) {
    for path in ["rule", "policy", "group"] {
        let response = write(user, "sys/capabilities-self", json!({"paths": [path]})).await;
        assert_eq!(response["data"][path], json!([capability]), "{path}");
    }
}

async fn is_active(root: &Vault, token: &Value) -> bool {
    write(root, "identity/oidc/introspect", json!({"token": token["token"]})).await["active"] == true
}

/// Returns a token for 30 days that can get identity tokens, and its entity.
async fn log_in(root: &Vault) -> (String, String) {
    write(
        root,
        "identity/oidc/key/k",
        json!({"algorithm": "ES256", "allowed_client_ids": ["*"], "rotation_period": "2000h"}),
    )
    .await;
    write(root, "identity/oidc/role/r", json!({"key": "k", "ttl": "1h"})).await;
    root.write_policy(
        "sign",
        r#"path "identity/oidc/token/r" { capabilities = ["read"] }"#,
    )
    .await;
    write(root, "sys/auth/people", json!({"type": "userpass"})).await;
    let user =
        json!({"password": "a long password", "token_policies": "sign,rule,policy", "token_ttl": "720h"});
    write(root, "auth/people/users/ann", user).await;
    let login = write(
        root,
        "auth/people/login/ann",
        json!({"password": "a long password"}),
    )
    .await;
    ["client_token", "entity_id"]
        .map(|name| login["auth"][name].as_str().expect("text").to_owned())
        .into()
}

#[tokio::test]
async fn a_correction_gives_right_dates_and_brings_nothing_back() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let (token, entity) = log_in(&root).await;
    grant_for_an_hour(&root, &entity).await;
    let (short_lived, _) = root.create_token(json!({"ttl": "1h"})).await;
    let expired = read(&root.with(&token), "identity/oidc/token/r").await;
    cluster.advance_clock_s(10 * DAY_S).await;
    cluster.set_clock_back_s(10 * DAY_S).await;
    let root = Vault::root(&cluster);
    let user = root.with(&token);
    let misdated = read(&user, "identity/oidc/token/r").await;

    let plan = cluster.succeed(&["cluster", "correct-time", "--dry-run"]);
    assert!(
        plan.contains("go back by 10.0 days") && plan.contains("needs a CLI of 0.5"),
        "{plan}"
    );
    let other_plan = CorrectTime {
        dry_run: false,
        ahead_ms: Some(60_000),
    };
    assert!(cluster.client().correct_time(&other_plan).await.is_err());
    let reports = || {
        ["status", "doctor"]
            .map(|command| String::from_utf8_lossy(&cluster.run(&[command]).stdout).contains(AHEAD))
    };
    assert_eq!(reports(), [true; 2]);
    cluster.succeed(&["cluster", "correct-time", "--yes"]);
    assert_eq!(reports(), [false; 2]);
    assert!(
        cluster
            .succeed(&["cluster", "correct-time"])
            .contains("nothing to correct")
    );
    assert_eq!(
        format!("{:?}", audit(&cluster).await)
            .matches("correct-time from")
            .count(),
        1
    );

    root.with(short_lived.token())
        .get("auth/token/lookup-self")
        .await
        .expect(403);
    assert_from_now(
        &read(&user, "auth/token/lookup-self").await["expire_time"],
        20 * 24 * HOUR_S,
    );
    assert!(!is_active(&root, &expired).await && !is_active(&root, &misdated).await);
    // Writing back what was read must not renew a membership.
    let group = read(&root, "identity/group/name/team").await;
    write(
        &root,
        "identity/group/name/team",
        json!({"member_ends_ms": group["member_ends_ms"]}),
    )
    .await;
    assert_capability(&user, "deny").await;

    grant_for_an_hour(&root, &entity).await;
    assert_capability(&user, "read").await;
    assert_new_dates(&cluster, &root, &user).await;
    cluster.advance_clock_s(2 * 3_600).await;
    assert_capability(&Vault::with_token(&cluster, &token), "deny").await;
}

async fn assert_new_dates(cluster: &TestCluster, root: &Vault, user: &Vault) {
    assert_from_now(&read(root, "sys/policies/acl/policy").await["expiration"], HOUR_S);
    let signed = read(user, "identity/oidc/token/r").await;
    assert!(is_active(root, &signed).await);
    let payload = signed["token"].as_str().and_then(|token| token.split('.').nth(1));
    let payload = URL_SAFE_NO_PAD.decode(payload.expect("a JWT")).expect("base64");
    assert_from_now(
        &serde_json::from_slice::<Value>(&payload).expect("claims")["exp"],
        HOUR_S,
    );
    let version = write(root, "secret/data/a", json!({"data": {"a": "1"}})).await;
    assert_from_now(&version["data"]["created_time"], 0);
    write(root, "sys/mounts/ssh", json!({"type": "ssh"})).await;
    write(root, "ssh/config/ca", json!({"key_type": "ed25519"})).await;
    let role = json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "ttl": "1h"});
    write(root, "ssh/roles/r", role).await;
    let certificate = write(
        root,
        "ssh/issue/r",
        json!({"key_type": "ed25519", "valid_principals": "ann"}),
    )
    .await;
    assert_from_now(&certificate["data"]["expiration"], HOUR_S);
    cluster.succeed(&["seal", "rotate"]);
    let rotated_s = metric(cluster, 0, "conclave_seal_data_key_made_timestamp_seconds").await;
    assert_from_now(&json!(rotated_s as i64), 0);
}
