//! Forms, the case of field names, and limits on request bodies.

use super::{assert_error, start};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, raw,
    setec::{TestResponse, send},
    vault::Vault,
};
use reqwest::header::CONTENT_TYPE;
use serde_json::{Map, Value, json};

#[tokio::test]
async fn parameters_may_come_in_a_form_or_in_the_query_of_a_delete() {
    let (_cluster, root) = start().await;
    let anonymous = root.with("");
    post_form(
        &root,
        "auth/userpass/users/ada",
        "password=a+%26+b&token_policies=x&token_policies=y",
    )
    .await
    .expect(204);
    let login = post_form(&anonymous, "auth/userpass/login/ada", "password=a%20%26%20b").await;
    assert_eq!(
        login.expect(200).json()["auth"]["policies"],
        json!(["default", "x", "y"])
    );
    // JSON whose quotes a shell removed must not create a token with default settings.
    let mangled = post_form(&root, "auth/token/create", "'{policies:[x]}'").await;
    assert_error(&mangled, 400, "failed to decode JSON");

    let role = "auth/approle/role/app";
    root.post(role, json!({"role_id": "app-id"})).await.expect(204);
    for (path, field) in [
        ("secret-id", "secret_id"),
        ("secret-id-accessor", "secret_id_accessor"),
    ] {
        let issued = root
            .post(&format!("{role}/secret-id"), json!({}))
            .await
            .expect(200)
            .json();
        let text = |name: &str| issued["data"][name].as_str().expect("a string").to_owned();
        let login = format!("role_id=app-id&secret_id={}", text("secret_id"));
        post_form(&anonymous, "auth/approle/login", &login)
            .await
            .expect(200);
        root.delete(&format!("{role}/{path}/destroy?{field}={}", text(field)))
            .await
            .expect(204);
        post_form(&anonymous, "auth/approle/login", &login)
            .await
            .expect(400);
    }
}

#[tokio::test]
async fn every_write_without_a_token_has_small_limits() {
    let (cluster, root) = start().await;
    let anonymous = root.with("");
    let document = root.get("sys/internal/specs/openapi").await.expect(200).json();
    let many_values: Map<String, Value> = (0..1_000)
        .map(|number| (format!("f{number}"), json!(0)))
        .collect();
    let mut tried = 0;
    for (path, item) in document["paths"].as_object().expect("paths") {
        if item["x-vault-unauthenticated"] != true || item["post"]["requestBody"].is_null() {
            continue;
        }
        let path = path.trim_start_matches('/').replace("{name}", "ada");
        let response = anonymous.post(&path, many_values.clone().into()).await;
        // On these paths only the read needs no token.
        if response.status == 403 && (path.ends_with("/init") || path.ends_with("/attempt")) {
            continue;
        }
        assert_error(&response, 400, "more than 512 values");
        let response = announce_body(&cluster, &format!("/v1/{path}"), 200_000).await;
        assert!(response.starts_with("HTTP/1.1 413 "), "{path}: {response}");
        tried += 1;
    }
    assert!(tried >= 15, "only {tried} paths");
    for path in ["/conclave/v1/join", "/api/v2/oauth/token"] {
        let response = announce_body(&cluster, path, 200_000).await;
        assert!(response.starts_with("HTTP/1.1 413 "), "{path}: {response}");
    }

    let largest_jwt = json!({"role": "none", "jwt": "a".repeat(64 << 10)});
    let response = anonymous.post("auth/jwt/login", largest_jwt).await.expect(400);
    assert!(!response.text().contains("body"), "{}", response.text());
}

#[tokio::test]
async fn long_lists_are_rejected_as_parameters_and_stored_as_data() {
    let (_cluster, root) = start().await;
    let list = vec!["a"; 100_000];
    for (path, field) in [
        ("auth/token/create", "policies"),
        ("sys/capabilities-self", "paths"),
    ] {
        assert_error(
            &root.post(path, json!({ field: list })).await,
            400,
            "more than 65536 values",
        );
        let with_commas = root.post(path, json!({ field: list.join(",") })).await;
        assert_error(&with_commas, 400, "more than 65536 items");
    }
    root.put("list", json!({ "a": list })).await;
    for path in ["kv1/list", "cubbyhole/list"] {
        root.post(path, json!({ "a": list })).await.expect(204);
    }
}

#[tokio::test]
async fn seal_requests_ignore_the_case_of_field_names() {
    let cluster = TestCluster::builder().nodes(1).with_shamir_seal().launch();
    let anonymous = Vault::with_token(&cluster, "");
    eventually("the node listens", TIMEOUT, async || {
        let status = anonymous.without_token("GET", "sys/init").send().await;
        status.map(drop).map_err(|error| error.to_string())
    })
    .await;
    // PGP keys can be large, so the body is read and the key itself is rejected.
    let with_key = json!({"Secret_Shares": 1, "Secret_Threshold": 1, "PGP_Keys": ["!".repeat(400_000)]});
    assert_error(
        &anonymous.post("sys/init", with_key).await,
        400,
        "pgp_keys: key 1",
    );

    cluster.unseal().await;
    let root = Vault::root(&cluster);
    assert_error(
        &anonymous.post("sys/unseal", json!({"Migrate": true})).await,
        400,
        "migrat",
    );
    // This is what `vault operator rekey -init -backup` sends.
    let rekey = json!({"secret_shares": 2, "secret_threshold": 2, "stored_shares": 0, "pgp_keys": null, "Backup": true});
    assert_error(&root.post("sys/rekey/init", rekey).await, 400, "backup");
    assert_eq!(
        root.get("sys/rekey/init").await.expect(200).json()["started"],
        false
    );
    let rekey = json!({"Secret_Shares": 2, "Secret_Threshold": 2});
    let started = root.post("sys/rekey/init", rekey).await.expect(200).json();
    root.delete("sys/rekey/init?nonce=other").await.expect(400);
    let nonce = started["nonce"].as_str().expect("a nonce");
    root.delete(&format!("sys/rekey/init?nonce={nonce}"))
        .await
        .expect(204);
    let root_token = root
        .post("sys/generate-root/attempt", json!({"PGP_Key": "AAAA"}))
        .await;
    assert_error(&root_token, 400, "pgp_key");
}

#[tokio::test]
async fn status_paths_have_what_monitoring_tools_read() {
    let (_cluster, root) = start().await;
    for token in ["", "s.unknown"] {
        let status = root
            .with(token)
            .get("sys/replication/status")
            .await
            .expect(200)
            .json();
        assert_eq!(status["data"], json!({"mode": "disabled"}));
    }
    let keys = root.get("sys/key-status").await.expect(200).json();
    assert!(keys["data"]["encryptions"].is_u64(), "{keys}");
}

async fn post_form(client: &Vault, path: &str, form: &str) -> TestResponse {
    let request = client.request("POST", path).body(form.to_owned());
    send(request.header(CONTENT_TYPE, "application/x-www-form-urlencoded")).await
}

/// Announces a body without sending it, and returns the raw response.
async fn announce_body(cluster: &TestCluster, path: &str, size_bytes: usize) -> String {
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {size_bytes}\r\n\
         Expect: 100-continue\r\nConnection: close\r\n\r\n"
    );
    raw::send(cluster, 0, &request).await
}
