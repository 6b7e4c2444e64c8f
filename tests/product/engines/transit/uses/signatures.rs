//! `sign`, `hmac` and `verify`.

use super::{ONE, TWO, assert_rejected, call, start, text, with};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use conclave_testkit::vault::Vault;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Signs `one` with these options, and returns the body that verifies it without them.
async fn sign(root: &Vault, key: &str, options: &Value) -> Value {
    let data = call(root, &format!("sign/{key}"), with(json!({"input": ONE}), options)).await;
    json!({"input": ONE, "signature": data["signature"]})
}

/// Whether `verify` accepts the body. A signature in the wrong encoding is a 400.
async fn is_valid(root: &Vault, key: &str, body: Value) -> bool {
    let response = root.post(&format!("transit/verify/{key}"), body).await;
    response.status != 400 && response.expect(200).json()["data"]["valid"] == true
}

#[tokio::test]
async fn a_signature_verifies_only_with_its_options() {
    let (_cluster, root) = start(&[
        ("rsa", json!({"type": "rsa-2048"})),
        ("ecdsa", json!({"type": "ecdsa-p256"})),
        ("ed25519", json!({"type": "ed25519", "derived": true})),
    ])
    .await;
    for (key, options, other_options) in [
        ("ecdsa", json!({"hash_algorithm": "sha2-512"}), json!({})),
        (
            "ecdsa",
            json!({"hash_algorithm": "", "algorithm": "sha3-256"}),
            json!({}),
        ),
        ("ecdsa", json!({"marshaling_algorithm": "jws"}), json!({})),
        ("rsa", json!({"signature_algorithm": "pkcs1v15"}), json!({})),
        ("rsa", json!({"salt_length": 20}), json!({"salt_length": "hash"})),
        (
            "rsa",
            json!({"hash_algorithm": "none", "prehashed": true, "signature_algorithm": "pkcs1v15"}),
            json!({}),
        ),
        ("ed25519", json!({"context": ONE}), json!({"context": TWO})),
    ] {
        let signed = sign(&root, key, &options).await;
        let body = with(signed.clone(), &options);
        assert!(is_valid(&root, key, body.clone()).await, "{options}");
        assert!(
            !is_valid(&root, key, with(signed, &other_options)).await,
            "{options}"
        );
        let data = call(
            &root,
            &format!("verify/{key}"),
            with(body, &json!({"input": TWO})),
        )
        .await;
        assert_eq!(data["valid"], false, "{options}");
    }

    // The path's algorithm wins over the body's.
    let signed = sign(&root, "ecdsa/sha2-384", &json!({"hash_algorithm": "sha2-256"})).await;
    assert!(is_valid(&root, "ecdsa/sha2-384", signed.clone()).await);
    assert!(!is_valid(&root, "ecdsa", signed).await);

    // This is cosign's request.
    let digest = STANDARD.encode(Sha256::digest("one"));
    let options =
        json!({"input": digest, "prehashed": true, "key_version": "0", "signature_algorithm": "pkcs1v15"});
    assert!(is_valid(&root, "ecdsa", sign(&root, "ecdsa/sha2-256", &options).await).await);

    let data = call(&root, "sign/ed25519", json!({"input": ONE, "context": ONE})).await;
    let key = root
        .get(&format!("transit/keys/ed25519?context={ONE}"))
        .await
        .expect(200)
        .json();
    assert_eq!(text(&data["public_key"]), key["data"]["keys"]["1"]["public_key"]);

    for (path, options, message) in [
        ("sign/ecdsa/md5", json!({}), "hash algorithm"),
        ("sign/ecdsa/none", json!({}), "prehashed"),
        (
            "sign/ed25519",
            json!({"context": ONE, "prehashed": true}),
            "prehashed",
        ),
        ("sign/ed25519", json!({}), "missing 'context'"),
        ("sign/rsa", json!({"salt_length": 999}), "salt length"),
        ("sign/missing", json!({}), "signing key not found"),
        ("verify/ecdsa", json!({}), "'signature'"),
    ] {
        assert_rejected(&root, path, with(json!({"input": ONE}), &options), message).await;
    }
}

/// Vault ignores the field for signatures, so the signatures of clients that send it are over SHA-256.
#[tokio::test]
async fn the_deprecated_algorithm_field_gets_a_warning() {
    let (_cluster, root) = start(&[("key", json!({"type": "ecdsa-p256"}))]).await;
    let body = json!({"input": ONE, "algorithm": "sha2-512"});
    let response = root.post("transit/sign/key", body).await.expect(200).json();
    assert!(
        text(&response["warnings"][0]).contains("hash_algorithm"),
        "{response}"
    );
    let signed = json!({"input": ONE, "signature": response["data"]["signature"]});
    assert!(is_valid(&root, "key/sha2-256", signed).await);
}

#[tokio::test]
async fn an_hmac_verifies_only_with_its_algorithm() {
    let (_cluster, root) = start(&[
        ("hmac", json!({"type": "hmac", "key_size": 32})),
        ("aes", json!({})),
    ])
    .await;
    for key in ["hmac", "aes"] {
        let data = call(
            &root,
            &format!("hmac/{key}"),
            json!({"input": ONE, "algorithm": "sha2-512"}),
        )
        .await;
        assert_eq!(
            call(&root, &format!("hmac/{key}/sha2-512"), json!({"input": ONE})).await,
            data
        );
        for (options, expected) in [
            (json!({"algorithm": "sha2-512"}), true),
            (
                json!({"hash_algorithm": "sha2-512", "algorithm": "sha2-256"}),
                true,
            ),
            (json!({"algorithm": "sha2-512", "input": TWO}), false),
            (json!({}), false),
        ] {
            let body = with(json!({"input": ONE, "hmac": data["hmac"]}), &options);
            assert_eq!(
                call(&root, &format!("verify/{key}"), body).await["valid"],
                expected,
                "{options}"
            );
        }
    }
    assert_rejected(
        &root,
        "hmac/aes/none",
        json!({"input": ONE}),
        "unsupported hash algorithm",
    )
    .await;
    assert_rejected(
        &root,
        "sign/aes",
        json!({"input": ONE}),
        "does not support signing",
    )
    .await;
}

#[tokio::test]
async fn version_limits_apply_to_signatures_and_hmacs() {
    let (_cluster, root) = start(&[("key", json!({"type": "ed25519"}))]).await;
    call(&root, "keys/key/rotate", json!({})).await;
    let mut old_results = Vec::new();
    for (path, field) in [("sign/key", "signature"), ("hmac/key", "hmac")] {
        assert!(text(&call(&root, path, json!({"input": ONE})).await[field]).starts_with("vault:v2:"));
        let data = call(&root, path, json!({"input": ONE, "key_version": 1})).await;
        assert!(text(&data[field]).starts_with("vault:v1:"));
        old_results.push((path, json!({"input": ONE, field: data[field]})));
    }
    call(&root, "keys/key/config", json!({"min_encryption_version": 2})).await;
    for (path, body) in &old_results {
        assert_rejected(&root, path, json!({"input": ONE, "key_version": 1}), "version").await;
        assert!(is_valid(&root, "key", body.clone()).await);
    }
    call(&root, "keys/key/config", json!({"min_decryption_version": 2})).await;
    for (_, body) in old_results {
        assert_rejected(&root, "verify/key", body, "too old").await;
    }
}
