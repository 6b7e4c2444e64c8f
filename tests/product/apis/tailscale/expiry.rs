//! Expiry of keys by the cluster's clock. An expired key is rejected, is still shown for a while, and frees
//! its slot. The test restarts its node with a later clock.

use super::{
    approval,
    conformance::{client, listed_ids},
};
use conclave_testkit::{
    TestCluster,
    setec::send,
    tailscale::{Tailnet, TestDevice, assert_error, id, secret},
};
use serde_json::{Value, json};

const HOUR_S: u64 = 60 * 60;
const DAY_S: u64 = 24 * HOUR_S;
/// `limits.api_keys`.
const KEYS_MAX: usize = 8;

#[tokio::test]
async fn keys_expire_and_free_their_slots() {
    let mut cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .setting("limits.api_keys", &KEYS_MAX.to_string())
        .setting("tailnet.device_approval", "true")
        .grant("tag:ci", &["get"], &["app/*"])
        .start()
        .await;
    cluster.client().put("app/a", b"value").await.expect("a put");
    let tailnet = Tailnet::full(&cluster).await;
    approval::approval_is_granted_and_withdrawn(&cluster, &tailnet).await;
    let used = a_used_key_is_shown_as_invalid(&tailnet).await;
    let deleted = create_auth_key(&tailnet).await;
    tailnet.delete(&path(&deleted)).await.expect(200);

    let brief = create_auth_key(&tailnet).await;
    let machine = TestDevice::new("stays");
    tailnet.join(secret(&brief), &machine).await.expect(200);
    let caller = ["--scope", "all:read", "--scope", "secrets", "--tag", "tag:ci"];
    let caller = tailnet
        .with_new_key(&cluster, &[&caller[..], &["--ttl", "1h"]].concat())
        .await;
    assert_eq!(get_status(&caller).await, 200);
    let callers_key = tailnet.get(&own_path(&caller)).await.expect(200).json();
    let client = client(&tailnet, json!(["all:read"]), json!([])).await;
    let token = tailnet.token(&client).await;
    token.get("tailnet/-/keys").await.expect(200);
    check_key_and_token_limits(&cluster, &tailnet, &client).await;

    // Everything except the first key and the OAuth client has a TTL of one hour.
    restart_after(&mut cluster, HOUR_S).await;
    for holder in [&caller, &token] {
        assert_error(&holder.get("tailnet/-/keys").await, 401, "");
    }
    assert_eq!(get_status(&caller).await, 403);
    let joining = tailnet.join(secret(&brief), &TestDevice::new("late")).await;
    assert_eq!(joining.status, 401, "{}", joining.text());
    for key in [&brief, &callers_key] {
        let key_view = tailnet.get(&path(key)).await.expect(200).json();
        assert_eq!(
            (&key_view["invalid"], &key_view["revoked"]),
            (&json!(true), &Value::Null)
        );
        for field in ["created", "expires", "expirySeconds", "capabilities", "scopes"] {
            assert_eq!(key_view[field], key[field], "{field}");
        }
    }
    let all = listed_ids(&tailnet.get("tailnet/-/keys?all=true").await);
    let mut living = [tailnet.key_id(), id(&client)];
    living.sort_unstable();
    assert_eq!(sorted(&all), living);
    // New keys fit again, and the client gets a new token.
    tailnet.auth_key(json!({})).await;
    tailnet.token(&client).await;
    // An expired key can still be deleted, which restarts the period in which it is shown.
    tailnet.delete(&own_path(&caller)).await.expect(200);
    let key_view = tailnet.get(&own_path(&caller)).await.expect(200).json();
    assert!(
        key_view["invalid"] == true && key_view["revoked"].is_string(),
        "{key_view}"
    );

    restart_after(&mut cluster, 31 * DAY_S).await;
    for gone in [&path(&brief), &path(&deleted), &own_path(&caller)] {
        assert_error(&tailnet.get(gone).await, 404, "");
    }
    let key_view = tailnet.get(&path(&used)).await.expect(200).json();
    assert_eq!(key_view["invalid"], true, "the key is valid for 90 days");
    // The key's device can still be found by the key.
    let delete = ["--json", "keys", "delete", id(&brief), "--with-devices"];
    let summary: Value = serde_json::from_str(&cluster.succeed(&delete)).expect("JSON");
    assert_eq!(summary["devices"], 1, "{summary}");
    assert_eq!(cluster.run(&delete).status.code(), Some(3));

    // No API key is valid for longer than 90 days.
    restart_after(&mut cluster, 90 * DAY_S).await;
    assert_error(&tailnet.get("tailnet/-/keys").await, 401, "");
    let next = tailnet.with_new_key(&cluster, &["--scope", "all"]).await;
    let key_view = next.get(&own_path(&tailnet)).await.expect(200).json();
    assert_eq!(key_view["invalid"], true, "{key_view}");
}

/// Checks that a used single-use key is shown as invalid, but not as revoked.
async fn a_used_key_is_shown_as_invalid(tailnet: &Tailnet) -> Value {
    let key = tailnet.auth_key(json!({ "preauthorized": true })).await;
    tailnet
        .join(secret(&key), &TestDevice::new("only"))
        .await
        .expect(200);
    let key_view = tailnet.get(&path(&key)).await.expect(200).json();
    assert_eq!(
        (&key_view["invalid"], &key_view["revoked"]),
        (&json!(true), &Value::Null)
    );
    assert_eq!(key_view["expires"], key["expires"]);
    let listed = listed_ids(&tailnet.get("tailnet/-/keys").await);
    assert_eq!(listed, [tailnet.key_id()]);
    key
}

/// Checks the limits on the number of keys and on the tokens of one client.
async fn check_key_and_token_limits(cluster: &TestCluster, tailnet: &Tailnet, client: &Value) {
    let living = listed_ids(&tailnet.get("tailnet/-/keys?all=true").await).len();
    for _ in living..KEYS_MAX {
        create_auth_key(tailnet).await;
    }
    let body = json!({ "capabilities": { "devices": {} } });
    assert_error(
        &tailnet.post("tailnet/-/keys", body).await,
        409,
        "limits.api_keys",
    );
    let body = json!({ "keyType": "client", "scopes": ["all:read"] });
    assert_error(
        &tailnet.post("tailnet/-/keys", body).await,
        409,
        "limits.api_keys",
    );
    let output = cluster.run(&["keys", "create"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains("limits.api_keys"),
        "{stderr}"
    );
    let body = format!("client_id={}&client_secret={}", id(client), secret(client));
    let response = send(tailnet.bare_request("POST", "oauth/token").body(body)).await;
    assert_error(&response, 429, "");
}

/// Creates an auth key that is valid for an hour.
async fn create_auth_key(tailnet: &Tailnet) -> Value {
    let create = json!({ "reusable": true, "preauthorized": true, "tags": ["tag:ci"] });
    let body = json!({ "capabilities": { "devices": { "create": create } }, "expirySeconds": HOUR_S });
    tailnet.post("tailnet/-/keys", body).await.expect(200).json()
}

/// The status of a setec `get` with this key.
async fn get_status(holder: &Tailnet) -> u16 {
    let request = holder.http.request("get").bearer_auth(holder.key());
    send(request.body(r#"{"Name":"app/a"}"#)).await.status
}

/// Restarts the node with its clock `seconds` plus half an hour ahead.
async fn restart_after(cluster: &mut TestCluster, seconds: u64) {
    let offset_ms = (seconds + HOUR_S / 2) * 1_000;
    cluster.stop(0).await;
    cluster.set_environment(0, "CONCLAVE_TEST_WALL_CLOCK_OFFSET_MS", offset_ms.to_string());
    cluster.restart(0).await;
}

fn path(key: &Value) -> String {
    format!("tailnet/-/keys/{}", id(key))
}

fn own_path(holder: &Tailnet) -> String {
    format!("tailnet/-/keys/{}", holder.key_id())
}

fn sorted(ids: &[String]) -> Vec<&str> {
    let mut ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    ids.sort_unstable();
    ids
}
