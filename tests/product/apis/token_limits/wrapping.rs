//! Administrators can find and revoke wrapped responses, and no caller can store unboundedly many.

use super::{create, keys, start, text, wrap};
use conclave_testkit::{TIMEOUT, eventually, setec::send, vault::Vault};
use serde_json::{Value, json};

async fn wrapping_token_exists(vault: &Vault, wrapped: &Value) -> bool {
    let path = format!("sys/wrapping/lookup?token={}", text(&wrapped["token"]));
    vault.get(&path).await.status == 200
}

#[tokio::test]
async fn wrapped_responses_are_listed_looked_up_and_revoked_in_their_namespace() {
    let (_cluster, root) = start().await;
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.put("a", json!({"a": "b"})).await;
    let wrap_at = async |method: &str, path: &str| {
        let request = root.request(method, path).header("X-Vault-Wrap-TTL", "1h");
        send(request).await.expect(200).json()["wrap_info"].clone()
    };
    let of_secret = wrap_at("GET", "secret/data/a").await;
    let in_team = wrap_at("POST", "team/sys/wrapping/wrap").await;
    let user = create(&root, "create").await;
    let (first, second) = (wrap(&user).await, wrap(&user).await);
    let rewrapped = root
        .post("sys/wrapping/rewrap", json!({"token": second["token"]}))
        .await;
    let second = rewrapped.expect(200).json()["wrap_info"].clone();

    for (path, body) in [
        ("auth/token/lookup", json!({"token": first["token"]})),
        (
            "auth/token/lookup-accessor",
            json!({"accessor": first["accessor"]}),
        ),
    ] {
        let lookup = root.post(path, body.clone()).await.expect(200).json()["data"].clone();
        assert_eq!(lookup["policies"], json!(["response-wrapping"]));
        assert_eq!(
            (&lookup["path"], &lookup["num_uses"]),
            (&json!("sys/wrapping/wrap"), &json!(1))
        );
        assert_ne!(root.post(&format!("team/{path}"), body).await.status, 200);
    }
    let accessors = keys(&root, "auth/token/accessors").await;
    assert_eq!(accessors.len(), 4, "{accessors:?}");
    for wrapped in [&first, &second, &of_secret] {
        assert!(accessors.contains(&text(&wrapped["accessor"])));
    }
    for (after, next) in accessors.iter().zip(&accessors[1..]) {
        let page = keys(&root, &format!("auth/token/accessors?limit=1&after={after}")).await;
        assert_eq!(page, std::slice::from_ref(next));
    }
    assert_eq!(
        keys(&root, "team/auth/token/accessors").await,
        [text(&in_team["accessor"])]
    );
    assert_eq!(
        keys(&root, "sys/leases/lookup").await,
        ["auth/", "secret/", "sys/"]
    );
    assert_eq!(keys(&root, "sys/leases/lookup/sys/wrapping/wrap").await.len(), 2);

    let revoke = "sys/leases/revoke-prefix/sys/wrapping/wrap";
    root.post(revoke, json!({})).await.expect(204);
    for (wrapped, expected) in [
        (&first, false),
        (&second, false),
        (&of_secret, true),
        (&in_team, true),
    ] {
        assert_eq!(wrapping_token_exists(&root, wrapped).await, expected, "{wrapped}");
    }
    let names = keys(&root, "sys/leases/lookup/secret/data/a").await;
    let lease = json!({"lease_id": format!("secret/data/a/{}", names[0])});
    root.post("sys/leases/lookup", lease.clone()).await.expect(200);
    root.post("sys/leases/revoke", lease).await.expect(204);
    assert!(!wrapping_token_exists(&root, &of_secret).await);
}

#[tokio::test]
async fn a_caller_has_a_quota_of_wrapped_responses() {
    let (_cluster, root) = start().await;
    let (user, other) = (create(&root, "create").await, create(&root, "create").await);
    let mebibyte = json!({"a": "x".repeat(1 << 20)}).to_string();
    let wrap_mebibyte = async || {
        let request = user.request("POST", "sys/wrapping/wrap").body(mebibyte.clone());
        send(request.header("X-Vault-Wrap-TTL", "1752000h")).await
    };
    let mut last = Value::Null;
    for _ in 0..32 {
        last = wrap_mebibyte().await.expect(200).json()["wrap_info"]["token"].clone();
    }
    let error = wrap_mebibyte().await.expect(400).text();
    assert!(error.contains("wrapping quota exceeded"), "{error}");
    wrap(&other).await;

    let unwrap = user.request("POST", "sys/wrapping/unwrap");
    send(unwrap.body(json!({ "token": last }).to_string()))
        .await
        .expect(200);
    let is_accepted = async || match wrap_mebibyte().await {
        response if response.status == 200 => Ok(()),
        response => Err(response.text()),
    };
    eventually("unwrapping frees quota", TIMEOUT, is_accepted).await;
}

#[tokio::test]
async fn a_wrapping_token_reads_its_response_once_from_the_cubbyhole() {
    let (_cluster, root) = start().await;
    let wrapped = wrap(&root).await;
    let recipient = root.with(&text(&wrapped["token"]));
    recipient.get("cubbyhole/other").await.expect(403);
    let secret = recipient.get("cubbyhole/response").await.expect(200).json();
    let response: Value = serde_json::from_str(&text(&secret["data"]["response"])).expect("JSON");
    assert_eq!(response["data"], json!({"a": "b"}));
    assert!(!wrapping_token_exists(&root, &wrapped).await);
    recipient.get("cubbyhole/response").await.expect(400);

    // For other tokens it is an ordinary path.
    root.post("cubbyhole/response", json!({"own": "x"}))
        .await
        .expect(204);
    assert_eq!(
        root.get("cubbyhole/response").await.expect(200).json()["data"]["own"],
        "x"
    );
}
