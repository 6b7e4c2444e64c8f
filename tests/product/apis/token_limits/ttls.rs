//! A mount's TTLs apply to new tokens and to renewals. The expected values are those of Vault 2.0.1.

use super::{HOUR_S, create, enable_approle, log_in, start, text};
use conclave_testkit::vault::Vault;
use serde_json::{Value, json};

/// Checks a token's TTL. A renewal that reaches the maximum gets that maximum less the token's age.
#[track_caller]
fn assert_ttl(response: &Value, expected_s: u64) {
    let ttl_s = response["auth"]["lease_duration"].as_u64().expect("a TTL");
    assert!((expected_s - 120..=expected_s).contains(&ttl_s), "{response}");
}

async fn tune(root: &Vault, mount: &str, settings: Value) {
    let path = format!("sys/auth/{mount}/tune");
    root.post(&path, settings).await.expect(204);
}

async fn renew(root: &Vault, issued: &Value, increment: &str) -> Value {
    let token = root.with(&text(&issued["auth"]["client_token"]));
    let response = token.post("auth/token/renew-self", json!({ "increment": increment }));
    response.await.expect(200).json()
}

#[tokio::test]
async fn tuning_the_token_mount_limits_tokens_and_renewals() {
    let (_cluster, root) = start().await;
    let issue = async |path: &str, body: Value| root.post(path, body).await.expect(200).json();
    root.post("auth/token/roles/ci", json!({})).await.expect(204);
    let earlier = issue("auth/token/create", json!({"policies": ["default"]})).await;
    tune(
        &root,
        "token",
        json!({"default_lease_ttl": "10m", "max_lease_ttl": "1h"}),
    )
    .await;

    for path in [
        "auth/token/create",
        "auth/token/create-orphan",
        "auth/token/create/ci",
    ] {
        for (mut body, ttl_s, is_capped) in [
            (json!({}), 600, false),
            (json!({"explicit_max_ttl": "5h"}), 600, false),
            (json!({"ttl": "700h"}), HOUR_S, true),
            (json!({"period": "24h"}), HOUR_S, true),
        ] {
            body["policies"] = json!(["default"]);
            let issued = issue(path, body).await;
            assert_ttl(&issued, ttl_s);
            assert_eq!(issued["warnings"].is_array(), is_capped, "{issued}");
            assert_ttl(&renew(&root, &issued, "200h").await, HOUR_S);
        }
    }
    assert_ttl(&renew(&root, &earlier, "200h").await, HOUR_S);
    assert_ttl(&issue("auth/token/create", json!({"ttl": "700h"})).await, HOUR_S);
    let unlimited_root = issue("auth/token/create", json!({})).await;
    assert_eq!(unlimited_root["auth"]["lease_duration"], 0);
}

#[tokio::test]
async fn a_renewal_obeys_the_current_limits_of_the_login_mount() {
    let (_cluster, root) = start().await;
    enable_approle(&root, json!({})).await;
    let earlier = log_in(&root).await;
    // The token mount's limits do not apply to logins.
    tune(&root, "token", json!({"max_lease_ttl": "30m"})).await;
    assert_ttl(&renew(&root, &earlier, "700h").await, 700 * HOUR_S);

    tune(
        &root,
        "approle",
        json!({"default_lease_ttl": "10m", "max_lease_ttl": "1h"}),
    )
    .await;
    let moved = json!({"from": "auth/approle", "to": "auth/moved"});
    root.post("sys/remount", moved).await.expect(200);
    assert_ttl(&renew(&root, &earlier, "700h").await, HOUR_S);
    assert_ttl(&renew(&root, &earlier, "0").await, 600);
}

#[tokio::test]
async fn a_mount_can_raise_the_maximum_above_768_hours() {
    let (_cluster, root) = start().await;
    let earlier = json!({"policies": ["default"]});
    let earlier = root.post("auth/token/create", earlier).await.expect(200).json();
    enable_approle(&root, json!({"max_lease_ttl": "8760h"})).await;
    let by_default = log_in(&root).await;
    assert_ttl(&by_default, 768 * HOUR_S);
    assert_ttl(&renew(&root, &by_default, "9000h").await, 8_760 * HOUR_S);
    let year = json!({"token_ttl": "8760h"});
    root.post("auth/approle/role/app", year).await.expect(204);
    assert_ttl(&log_in(&root).await, 8_760 * HOUR_S);

    tune(&root, "token", json!({"max_lease_ttl": "8760h"})).await;
    for field in ["ttl", "period"] {
        let body = json!({"policies": ["default"], field: "8000h"});
        let issued = root.post("auth/token/create", body).await.expect(200).json();
        assert_ttl(&issued, 8_000 * HOUR_S);
    }
    // A token keeps the maximum that it was created with, and the response says so.
    let renewed = renew(&root, &earlier, "8000h").await;
    assert_ttl(&renewed, 768 * HOUR_S);
    assert!(renewed["warnings"].is_array(), "{renewed}");
}

#[tokio::test]
async fn a_lookup_shows_the_last_renewal() {
    let (_cluster, root) = start().await;
    let token = create(&root, "create").await;
    let look_up = async || token.get("auth/token/lookup-self").await.expect(200).json()["data"].clone();
    assert!(look_up().await.get("last_renewal_time").is_none());
    for increment_s in [600, 600, 7_200] {
        let renewal = json!({ "increment": increment_s });
        token.post("auth/token/renew-self", renewal).await.expect(200);
        let lookup = look_up().await;
        let seconds = |field: &str| {
            let time: jiff::Timestamp = text(&lookup[field]).parse().expect("a time");
            time.as_second()
        };
        assert_eq!(lookup["last_renewal_time"], seconds("last_renewal"));
        assert_eq!(seconds("last_renewal") + increment_s, seconds("expire_time"));
    }

    // Concurrent renewals all succeed, although each replaces the token's stored content.
    let renewals =
        (1..=8).map(|minutes| token.post("auth/token/renew-self", json!({"increment": 60 * minutes})));
    for response in futures::future::join_all(renewals).await {
        response.expect(200);
    }
    let (counted, _) = root
        .create_token(json!({"policies": ["default"], "num_uses": 5}))
        .await;
    counted.post("auth/token/renew-self", json!({})).await.expect(200);
    let lookup = root
        .get(&format!("auth/token/lookup?token={}", counted.token()))
        .await;
    let lookup = lookup.expect(200).json();
    assert_eq!(lookup["data"]["num_uses"], 4);
    assert!(lookup["data"]["last_renewal_time"].is_u64(), "{lookup}");
}

#[tokio::test]
async fn a_renewal_without_an_increment_repeats_the_last_one_except_after_a_login() {
    let (_cluster, root) = start().await;
    root.post("auth/token/roles/ci", json!({})).await.expect(204);
    for path in ["auth/token/create", "auth/token/create/ci"] {
        let created = root
            .post(path, json!({"policies": ["default"], "ttl": "1h"}))
            .await;
        let created = created.expect(200).json();
        for (increment, hours) in [("0", 1), ("240h", 240), ("0", 240), ("2h", 2), ("0", 2)] {
            assert_ttl(&renew(&root, &created, increment).await, hours * HOUR_S);
        }
    }
    enable_approle(&root, json!({"default_lease_ttl": "1h"})).await;
    let login = log_in(&root).await;
    assert_ttl(&renew(&root, &login, "240h").await, 240 * HOUR_S);
    assert_ttl(&renew(&root, &login, "0").await, HOUR_S);
}
