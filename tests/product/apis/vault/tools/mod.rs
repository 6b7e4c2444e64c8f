//! Random bytes, hashes, password policies, quotas and the audit device.

mod entries;
mod quotas;

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use serde_json::{Value, json};

const POLICY: &str = r#"
    length = 12
    rule "charset" { charset = "abcdefghijklmnopqrstuvwxyz" min-chars = 1 }
    rule "charset" { charset = "0123456789" min-chars = 3 }
    rule "charset" { charset = "-" min-chars = 5 }"#;

#[tokio::test]
async fn random_bytes_hashes_and_passwords_match_openbao() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let data = |response: TestResponse| response.expect(200).json()["data"].clone();

    for (path, body, length) in [
        ("random", json!({}), 32),
        ("random/16", json!({"format": "base64"}), 16),
        ("random/platform/7", json!({}), 7),
        ("random/seal", json!({"bytes": 5}), 5),
    ] {
        let drawn = root.post(&format!("sys/tools/{path}"), body).await;
        let drawn = data(drawn)["random_bytes"]
            .as_str()
            .map(|text| STANDARD.decode(text));
        assert_eq!(drawn.expect("a text").expect("base64").len(), length, "{path}");
    }
    let hexadecimal = root.post("sys/tools/random/2", json!({"format": "hex"})).await;
    assert_eq!(data(hexadecimal)["random_bytes"].as_str().map(str::len), Some(4));
    for (path, expected) in [
        ("random/0", "'bytes' cannot be less than 1"),
        ("random/131073", "'bytes' should be less than 131072"),
        ("random/dice/1", "unsupported entropy source"),
        ("hash/md5", "unsupported algorithm md5"),
    ] {
        let refused = root.post(&format!("sys/tools/{path}"), json!({})).await;
        assert_error(&refused, expected);
    }
    let abc = "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=";
    let body = json!({"input": "YWJj", "format": "base64"});
    assert_eq!(data(root.post("sys/tools/hash", body.clone()).await)["sum"], abc);
    assert_eq!(data(root.post("sys/tools/hash/sha2-256", body).await)["sum"], abc);

    // Password policies.
    let listed = async || send(root.request("LIST", "sys/policies/password")).await;
    listed().await.expect(404);
    let missing = root.get("sys/policies/password/strict").await.expect(404);
    assert_eq!(missing.json(), json!({"errors": ["policy does not exist"]}));
    let encoded = json!({"policy": STANDARD.encode(POLICY)});
    root.post("sys/policies/password/strict", encoded)
        .await
        .expect(204);
    assert_eq!(
        data(root.get("sys/policies/password/strict").await),
        json!({ "policy": POLICY })
    );
    assert_eq!(data(listed().await)["keys"], json!(["strict"]));
    let mut seen = Vec::new();
    for _ in 0..20 {
        let password = data(root.get("sys/policies/password/strict/generate").await)["password"].clone();
        let text = password.as_str().expect("a text").to_owned();
        let count = |is: fn(&char) -> bool| text.chars().filter(is).count();
        assert_eq!(text.len(), 12);
        assert!(
            count(char::is_ascii_digit) >= 3 && count(char::is_ascii_lowercase) >= 1,
            "{text}"
        );
        assert!(text.matches('-').count() >= 5, "{text}");
        assert!(!seen.contains(&text));
        seen.push(text);
    }

    // An unsatisfiable policy is rejected, and the existing one stays.
    let impossible = json!({"policy": POLICY.replace("min-chars = 5", "min-chars = 9")});
    let refused = root.post("sys/policies/password/strict", impossible).await;
    assert_error(
        &refused,
        "line 2, column 14: specified rules require at least 13 characters but 12 is specified",
    );
    assert_error(
        &root.post("sys/policies/password/strict", json!({})).await,
        "missing policy",
    );
    let misspelt = json!({"policy": POLICY.replace("min-chars = 5", "min_chars = 5")});
    let warned = root.post("sys/policies/password/lax", misspelt).await.expect(200);
    assert!(warned.text().contains("min_chars"), "{}", warned.text());
    assert_eq!(
        data(root.get("sys/policies/password/strict").await),
        json!({ "policy": POLICY })
    );
    root.delete("sys/policies/password/strict").await.expect(204);
    root.get("sys/policies/password/strict/generate")
        .await
        .expect(404);
}

#[tokio::test]
async fn the_built_in_audit_device_cannot_be_disabled() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let devices = root.get("sys/audit").await.expect(200).json();
    assert_eq!(devices["conclave/"]["type"], "conclave");
    assert_eq!(devices["data"]["conclave/"], devices["conclave/"]);
    let file = json!({"type": "file", "options": {"file_path": "discard"}});
    assert_error(
        &root.post("sys/audit/conclave", file).await,
        "path already in use",
    );
    assert_error(&root.delete("sys/audit/conclave").await, "always on");
    root.delete("sys/audit/file").await.expect(204);
    root.write_policy("all", "path \"sys/audit\" { capabilities = [\"read\"] }")
        .await;
    let (reader, _) = root.create_token(json!({"policies": ["all"]})).await;
    // This path requires `sudo`.
    reader.get("sys/audit").await.expect(403);
    assert_error(
        &root.post("sys/audit-hash/file", json!({"input": "a"})).await,
        "unknown audit backend",
    );
    assert_error(
        &root.post("sys/audit-hash/conclave", json!({})).await,
        "parameter is empty",
    );
}

#[track_caller]
fn assert_error(response: &TestResponse, words: &str) {
    assert_eq!(response.status, 400, "{}", response.text());
    let errors: Value = response.json()["errors"].clone();
    let message = errors[0].as_str().unwrap_or_default();
    assert!(message.contains(words), "{message}");
}
