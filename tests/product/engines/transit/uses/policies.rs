//! What policies allow at the routes that compute with a key.

use super::{ONE, TWO, call, start, text};
use conclave_testkit::{setec::send, vault::Vault};
use serde_json::json;

async fn token_with(root: &Vault, name: &str, rule: &str) -> Vault {
    root.write_policy(name, &format!("path \"transit/*\" {{ {rule} }}"))
        .await;
    root.create_token(json!({"policies": [name]})).await.0
}

#[tokio::test]
async fn parameter_rules_apply_to_each_item_and_every_spelling() {
    let (_cluster, root) = start(&[("key", json!({"derived": true}))]).await;
    let denying = r#"capabilities = ["update"] denied_parameters = { context = ["YQ=="] }"#;
    let denying = token_with(&root, "denying", denying).await;
    let allowing = r#"capabilities = ["update"] required_parameters = ["context"]
        allowed_parameters = { context = ["b25l"], plaintext = [], batch_input = [] }"#;
    let allowing = token_with(&root, "allowing", allowing).await;
    let good = json!({"plaintext": ONE, "context": ONE, "reference": "a"});
    for (token, item, status) in [
        (&denying, good.clone(), 200),
        (&denying, json!({"plaintext": ONE, "context": "YQ=="}), 403),
        (&denying, json!({"plaintext": ONE, "context": "YR==\n"}), 403),
        (&allowing, good.clone(), 200),
        (&allowing, json!({"plaintext": ONE, "context": TWO}), 403),
        (&allowing, json!({"plaintext": ONE}), 403),
        (
            &allowing,
            json!({"plaintext": ONE, "context": ONE, "key_version": 1}),
            403,
        ),
    ] {
        let response = token
            .post(
                "transit/encrypt/key",
                json!({"context": ONE, "batch_input": [good, item]}),
            )
            .await;
        assert_eq!(response.status, status, "{item}: {}", response.text());
    }
}

#[tokio::test]
async fn a_failed_item_does_not_reveal_the_others_unwrapped() {
    let (_cluster, root) = start(&[("key", json!({}))]).await;
    let encrypted = call(&root, "encrypt/key", json!({"plaintext": TWO})).await;
    let body = json!({"batch_input": [encrypted, {"ciphertext": "other"}]});
    let request = root
        .request("POST", "transit/decrypt/key")
        .header("X-Vault-Wrap-TTL", "1m");
    let wrapped = send(request.body(body.to_string())).await.expect(200).json();
    assert!(wrapped["data"].is_null(), "{wrapped}");
    let token = text(&wrapped["wrap_info"]["token"]);
    let response = root.post("sys/wrapping/unwrap", json!({"token": token})).await;
    assert_eq!(
        response.expect(200).json()["data"]["batch_results"][0]["plaintext"],
        TWO
    );
}

#[tokio::test]
async fn a_request_spends_one_use_of_its_token() {
    let (_cluster, root) = start(&[("key", json!({}))]).await;
    let encrypted = call(&root, "encrypt/key", json!({"plaintext": ONE})).await;
    call(&root, "keys/key/rotate", json!({})).await;
    root.write_policy(
        "all",
        r#"path "transit/*" { capabilities = ["create", "update"] }"#,
    )
    .await;
    for (path, body) in [
        (
            "transit/rewrap/key",
            json!({"ciphertext": encrypted["ciphertext"]}),
        ),
        ("transit/encrypt/new", json!({"plaintext": ONE})),
        (
            "transit/encrypt/key",
            json!({"batch_input": [{"plaintext": ONE}, {"plaintext": ONE, "key_version": 1}]}),
        ),
    ] {
        let (token, _) = root
            .create_token(json!({"policies": ["all"], "num_uses": 2}))
            .await;
        for status in [200, 200, 403] {
            assert_eq!(token.post(path, body.clone()).await.status, status, "{path}");
        }
    }
}
