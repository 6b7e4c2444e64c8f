//! Invalid Tailscale API requests. Each gets an error that names the problem, in the format that clients
//! parse, and creates no key.

use super::conformance::{client, listed_ids};
use conclave_testkit::{
    setec::send,
    tailscale::{Tailnet, TestDevice, assert_error, basic, id, secret},
};
use serde_json::{Value, json};

#[tokio::test]
async fn invalid_requests_for_keys_create_none() {
    super::run(1, async |_, tailnet| check_keys(tailnet).await).await;
}

#[tokio::test]
async fn invalid_requests_for_devices_change_nothing() {
    super::run(1, async |_, tailnet| check_devices(tailnet).await).await;
}

#[tokio::test]
async fn all_unknown_callers_get_the_same_error() {
    super::run(1, async |_, tailnet| check_callers(tailnet).await).await;
}

#[tokio::test]
async fn invalid_token_requests_get_oauth_errors() {
    super::run(1, async |_, tailnet| {
        let client = client(tailnet, json!(["auth_keys"]), json!(["tag:ci"])).await;
        check_oauth(tailnet, &client).await;
    })
    .await;
}

#[tokio::test]
async fn invalid_joins_do_not_use_up_the_key() {
    super::run(1, async |_, tailnet| check_joins(tailnet).await).await;
}

async fn check_keys(tailnet: &Tailnet) {
    let all = async || {
        let mut keys = listed_ids(&tailnet.get("tailnet/-/keys?all=true").await);
        keys.sort();
        keys
    };
    let client = client(tailnet, json!(["auth_keys"]), json!(["tag:ci"])).await;
    let before = all().await;
    check_bodies(tailnet).await;
    check_fields(tailnet).await;
    check_clients(tailnet, &client).await;
    check_paths(tailnet).await;
    assert_eq!(all().await, before);
}

async fn check_bodies(tailnet: &Tailnet) {
    let deep = format!("{}{}", "[".repeat(20_000), "]".repeat(20_000));
    let deep_within = format!(r#"{{"capabilities":{}}}"#, "{\"\":".repeat(10_000));
    for (body, words) in [
        (&b""[..], ""),
        (b"tag:ci", ""),
        (b"{\"capabilities\":{\"devices\":{}}} {}", ""),
        (b"[]", "object"),
        (b"null", "object"),
        (
            b"{\"capabilities\":{\"devices\":{}},\"description\":\"\xff\"}",
            "UTF-8",
        ),
        (deep.as_bytes(), ""),
        (deep_within.as_bytes(), ""),
        (
            b"{\"capabilities\":{\"devices\":{}},\"capabilities\":null}",
            "twice",
        ),
        (b"{}", "capabilities"),
        (b"{\"capabilities\":null}", "capabilities"),
        (b"{\"capabilities\":{}}", "devices"),
    ] {
        assert_error(
            &tailnet.send_body("POST", "tailnet/-/keys", body).await,
            400,
            words,
        );
    }
    let large = format!(
        r#"{{"capabilities":{{"devices":{{}}}},"x":"{}"}}"#,
        "x".repeat(64 << 10)
    );
    assert_error(&tailnet.send_body("POST", "tailnet/-/keys", large).await, 413, "");
}

async fn check_fields(tailnet: &Tailnet) {
    let many: Vec<String> = (0..33).map(|number| format!("tag:t{number}")).collect();
    let long = format!("tag:{}", "a".repeat(64));
    for (field, value) in [
        ("capabilities", json!([])),
        ("capabilities", json!("devices")),
        ("devices", json!(true)),
        ("create", json!([])),
        ("reusable", json!("false")),
        ("reusable", json!(1)),
        ("ephemeral", json!({})),
        ("preauthorized", json!("yes")),
        ("tags", json!("tag:ci")),
        ("tags", json!([1])),
        ("tags", json!(many)),
        ("tags", json!([long])),
        ("tags", json!([""])),
        ("tags", json!(["ci"])),
        ("tags", json!(["tag:"])),
        ("tags", json!(["tag:1"])),
        ("tags", json!(["tag:-a"])),
        ("tags", json!(["tag:a b"])),
        ("tags", json!(["tag:a_b"])),
        ("tags", json!(["tag:größe"])),
        ("tags", json!(["tag:a\n"])),
        ("tags", json!(["tag:ok", "tag:a:b"])),
        ("description", json!("x".repeat(51))),
        ("description", json!("a\nb")),
        ("description", json!("a\u{0}")),
        ("description", json!(1)),
        ("expirySeconds", json!(-1)),
        ("expirySeconds", json!(1.5)),
        ("expirySeconds", json!("3600")),
        ("expirySeconds", json!(90 * 24 * 60 * 60 + 1)),
        ("expirySeconds", json!(1e300)),
        ("keyType", json!("federated")),
        ("keyType", json!("api")),
        ("keyType", json!("Auth")),
        ("keyType", json!(1)),
    ] {
        let mut body = json!({ "capabilities": { "devices": { "create": {} } } });
        match field {
            "devices" => body["capabilities"][field] = value.clone(),
            "create" => body["capabilities"]["devices"][field] = value.clone(),
            "reusable" | "ephemeral" | "preauthorized" | "tags" => {
                body["capabilities"]["devices"]["create"][field] = value.clone();
            }
            _ => body[field] = value.clone(),
        }
        let response = tailnet.post("tailnet/-/keys", body).await;
        assert_eq!(response.status, 400, "{field} {value}: {}", response.text());
        assert_error(&response, 400, field);
    }
}

async fn check_clients(tailnet: &Tailnet, client: &Value) {
    let client_path = format!("tailnet/-/keys/{}", id(client));
    let before = tailnet.get(&client_path).await.expect(200).json();
    for (field, scopes, tags) in [
        ("scopes", json!([]), json!([])),
        ("scopes", json!(["auth-keys"]), json!(["tag:ci"])),
        ("scopes", json!(["all:write"]), json!([])),
        ("scopes", json!("all"), json!([])),
        ("scopes", json!([1]), json!([])),
        ("tags", json!(["auth_keys"]), json!([])),
        ("tags", json!(["devices:core"]), Value::Null),
        ("tags", json!(["all:read"]), json!(["ci"])),
    ] {
        let body = json!({ "keyType": "client", "scopes": scopes, "tags": tags });
        assert_error(&tailnet.post("tailnet/-/keys", body.clone()).await, 400, field);
        assert_error(&tailnet.put(&client_path, body).await, 400, field);
    }
    // Only OAuth clients can be updated, and their key type cannot change.
    let rights = json!({ "scopes": ["all:read"] });
    let own = format!("tailnet/-/keys/{}", tailnet.key_id());
    assert_error(&tailnet.put(&own, rights.clone()).await, 400, "keyType");
    let other = json!({ "keyType": "auth", "scopes": ["all:read"] });
    assert_error(&tailnet.put(&client_path, other).await, 400, "keyType");
    assert_error(&tailnet.put("tailnet/-/keys/k0", rights).await, 404, "");
    assert_eq!(tailnet.get(&client_path).await.expect(200).json(), before);
}

async fn check_paths(tailnet: &Tailnet) {
    let long = "k".repeat(5_000);
    for wrong in [
        "k0000000000000",
        long.as_str(),
        "a%2Fb",
        "%2e%2e",
        "a%00",
        "%ff",
        "a%0Ab",
        "%20",
    ] {
        for method in ["GET", "DELETE"] {
            for path in [format!("tailnet/-/keys/{wrong}"), format!("device/{wrong}")] {
                let response = tailnet.send_body(method, &path, "").await;
                let status = if response.status == 400 { 400 } else { 404 };
                assert_error(&response, status, "");
            }
        }
    }
    for path in [
        "tailnet/other.com/keys",
        "tailnet/a%2Fb/keys",
        "tailnet/%ff/keys",
        "tailnet/-/acl",
        "tailnet/-/keys/a/b",
        "tailnet",
        "",
        "user/x",
    ] {
        assert_error(&tailnet.get(path).await, 404, "");
    }
    assert_error(&tailnet.get("tailnet/-/keys?all=yes").await, 400, "all");
    for (method, path) in [
        ("PATCH", "tailnet/-/keys"),
        ("DELETE", "tailnet/-/keys"),
        ("POST", "tailnet/-/devices"),
        ("GET", "oauth/token"),
        ("POST", "device/a"),
    ] {
        let response = tailnet.send_body(method, path, "").await;
        assert_error(&response, 405, "");
        assert!(!response.header("allow").is_empty(), "{method} {path}");
    }
}

async fn check_devices(tailnet: &Tailnet) {
    let key = tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await;
    let machine = TestDevice::new("bad-input");
    let joined = tailnet.join(secret(&key), &machine).await.expect(200).json();
    let device = format!("device/{}", joined["device"].as_str().expect("an id"));
    for (path, body, field) in [
        ("authorized", json!({}), "authorized"),
        ("authorized", json!({ "authorized": "true" }), "authorized"),
        ("tags", json!({}), "tags"),
        ("tags", json!({ "tags": "tag:ci" }), "tags"),
        ("tags", json!({ "tags": ["ci"] }), "tags"),
    ] {
        assert_error(&tailnet.post(&format!("{device}/{path}"), body).await, 400, field);
    }
    let device_view = tailnet.get(&device).await.expect(200).json();
    assert_eq!(
        (&device_view["authorized"], &device_view["tags"]),
        (&json!(true), &json!(["tag:ci"]))
    );
    tailnet.delete(&device).await.expect(200);
}

/// Checks that all callers without a valid API key get the same error on every route.
async fn check_callers(tailnet: &Tailnet) {
    let auth = tailnet.auth_key(json!({})).await;
    let client = client(tailnet, json!(["all:read"]), json!([])).await;
    let gone = tailnet.auth_key(json!({})).await;
    tailnet
        .delete(&format!("tailnet/-/keys/{}", id(&gone)))
        .await
        .expect(200);
    let own = tailnet.key();
    let cut = &own[..own.len() - 1];
    let (longer, upper) = (format!("{own}a"), own.to_uppercase());
    let (head, end) = own.split_at(own.len() - 1);
    let other = format!("{head}{}", if end == "a" { "b" } else { "a" });
    let mut error_bodies = Vec::new();
    for wrong in [
        secret(&auth),
        secret(&client),
        secret(&gone),
        cut,
        &longer,
        &upper,
        &other,
        "tskey-yourapikey123",
        "x",
        &"tskey-api-a-".repeat(500),
    ] {
        let stranger = tailnet.with(wrong);
        for path in [
            "tailnet/-/keys",
            "tailnet/other.com/keys",
            "tailnet/-/keys/k1",
            "device/a",
        ] {
            let response = stranger.get(path).await;
            assert_error(&response, 401, "");
            error_bodies.push(response.text());
        }
        let request = tailnet.bare_request("GET", "tailnet/-/keys").bearer_auth(wrong);
        assert_error(&send(request).await, 401, "");
    }
    error_bodies.dedup();
    assert_eq!(error_bodies.len(), 1, "{error_bodies:?}");
    for header in ["Basic", "Basic !", "Basic Og==", "Bearer ", "Digest a", "tskey-a"] {
        let request = tailnet
            .bare_request("GET", "tailnet/-/keys")
            .header("Authorization", header);
        assert_error(&send(request).await, 401, "");
    }
    assert_error(
        &send(tailnet.bare_request("GET", "tailnet/-/keys")).await,
        401,
        "",
    );
}

/// Checks that token requests fail with the error codes of RFC 6749.
async fn check_oauth(tailnet: &Tailnet, client: &Value) {
    let (id, secret) = (id(client), secret(client));
    let right = format!("client_id={id}&client_secret={secret}");
    for (body, status, error) in [
        (String::new(), 401, "invalid_client"),
        (format!("client_id={id}"), 401, "invalid_client"),
        (
            format!("client_id={id}&client_secret={secret}a"),
            401,
            "invalid_client",
        ),
        (
            format!("{right}&grant_type=password"),
            400,
            "unsupported_grant_type",
        ),
        (format!("{right}&scope=devices%3Acore"), 400, "invalid_scope"),
        (format!("{right}&scope=nothing"), 400, "invalid_scope"),
    ] {
        let request = tailnet.bare_request("POST", "oauth/token");
        let request = request.header("Content-Type", "application/x-www-form-urlencoded");
        let response = send(request.body(body.clone())).await;
        assert_eq!(response.status, status, "{}", response.text());
        assert_eq!(response.json()["error"], error, "{}", response.text());
        assert!(!response.text().contains("tskey-"), "{}", response.text());
    }
    let request = tailnet
        .bare_request("POST", "oauth/token")
        .header("Authorization", basic(id, secret));
    let response = send(request.body("grant_type=client_credentials"))
        .await
        .expect(200);
    let token = response.json();
    assert_eq!(
        (&token["expires_in"], response.header("cache-control")),
        (&json!(3600), "no-store")
    );
    tailnet
        .issued_secrets()
        .add(token["access_token"].as_str().expect("a token"));
}

/// Checks that joins with an invalid key or certificate request fail.
async fn check_joins(tailnet: &Tailnet) {
    let key = tailnet.auth_key(json!({})).await;
    let machine = TestDevice::new("never");
    let (upper, longer) = (secret(&key).to_uppercase(), format!("{}a", secret(&key)));
    let cut = &secret(&key)[..secret(&key).len() - 1];
    for wrong in [tailnet.key(), cut, &upper, &longer, "", "x"] {
        let response = tailnet.join(wrong, &machine).await;
        assert_eq!(response.status, 401, "{}", response.text());
        assert!(!response.text().contains("tskey-"), "{}", response.text());
    }
    for (field, wrong) in [
        ("csr", json!("")),
        (
            "csr",
            json!("-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n"),
        ),
        ("name", json!("")),
        ("name", json!("a/b")),
        ("name", json!("a\nb")),
        ("name", json!("x".repeat(300))),
        ("name", json!(1)),
    ] {
        let mut body = json!({
            "key": secret(&key), "csr": machine.request(), "name": "never", "kind": "linux",
        });
        body[field] = wrong;
        let response = tailnet.send_join(body).await;
        assert_eq!(response.status, 400, "{field}: {}", response.text());
        assert!(!response.text().contains("tskey-"), "{}", response.text());
    }
    // None of these requests used up the key.
    tailnet
        .join(secret(&key), &TestDevice::new("first"))
        .await
        .expect(200);
    tailnet.join(secret(&key), &machine).await.expect(409);
}
