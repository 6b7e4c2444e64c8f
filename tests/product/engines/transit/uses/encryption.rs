//! `encrypt`, `decrypt`, `rewrap`, `datakey`, `hash` and `random`, one input at a time.

use super::{ONE, TWO, assert_rejected, call, start, text, with};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

#[tokio::test]
async fn a_ciphertext_is_bound_to_its_context_and_associated_data() {
    let (_cluster, root) = start(&[]).await;
    for kind in ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305"] {
        call(
            &root,
            &format!("keys/{kind}"),
            json!({"type": kind, "derived": true}),
        )
        .await;
        let binding = json!({"context": ONE, "associated_data": ONE});
        let encrypted = call(
            &root,
            &format!("encrypt/{kind}"),
            with(json!({"plaintext": TWO}), &binding),
        )
        .await;
        let body = with(json!({"ciphertext": encrypted["ciphertext"]}), &binding);
        let rewrapped = call(&root, &format!("rewrap/{kind}"), body).await;
        assert_ne!(rewrapped["ciphertext"], encrypted["ciphertext"]);
        let data_key = call(&root, &format!("datakey/plaintext/{kind}"), binding.clone()).await;

        let path = format!("decrypt/{kind}");
        for (result, plaintext) in [
            (&encrypted, TWO),
            (&rewrapped, TWO),
            (&data_key, text(&data_key["plaintext"])),
        ] {
            let body = with(json!({"ciphertext": result["ciphertext"]}), &binding);
            assert_eq!(call(&root, &path, body.clone()).await["plaintext"], plaintext);
            for (change, message) in [
                (json!({"context": TWO}), "message authentication failed"),
                (json!({"associated_data": null}), "message authentication failed"),
                (json!({"context": ""}), "missing 'context'"),
            ] {
                assert_rejected(&root, &path, with(body.clone(), &change), message).await;
            }
        }
    }
}

#[tokio::test]
async fn version_limits_apply_to_the_next_call() {
    let (_cluster, root) = start(&[("key", json!({}))]).await;
    let first = call(&root, "encrypt/key", json!({"plaintext": ONE})).await;
    let first = json!({"ciphertext": first["ciphertext"]});
    call(&root, "keys/key/rotate", json!({})).await;
    let producers = [
        ("encrypt/key", json!({"plaintext": ONE})),
        ("rewrap/key", first.clone()),
        ("datakey/wrapped/key", json!({})),
    ];
    for (path, body) in &producers {
        for (requested, used) in [(json!("0"), 2), (json!(1), 1), (json!(2), 2)] {
            let data = call(&root, path, with(json!({"key_version": requested}), body)).await;
            assert_eq!(data["key_version"], used, "{path}");
            assert!(text(&data["ciphertext"]).starts_with(&format!("vault:v{used}:")));
        }
        assert_rejected(
            &root,
            path,
            with(json!({"key_version": 3}), body),
            "higher than the latest",
        )
        .await;
        assert_rejected(&root, path, with(json!({"key_version": -1}), body), "negative").await;
    }
    call(&root, "keys/key/config", json!({"min_encryption_version": 2})).await;
    for (path, body) in &producers {
        assert_rejected(
            &root,
            path,
            with(json!({"key_version": 1}), body),
            "less than the minimum",
        )
        .await;
    }

    // The first releases of Vault numbered versions from 0.
    let oldest = json!({"ciphertext": text(&first["ciphertext"]).replace(":v1:", ":v0:")});
    assert_eq!(call(&root, "decrypt/key", oldest.clone()).await["plaintext"], ONE);
    call(&root, "keys/key/config", json!({"min_decryption_version": 2})).await;
    for (path, body) in [
        ("decrypt/key", &first),
        ("decrypt/key", &oldest),
        ("rewrap/key", &first),
    ] {
        assert_rejected(&root, path, body.clone(), "too old").await;
    }
}

#[tokio::test]
async fn encrypt_creates_a_missing_key() {
    let (_cluster, root) = start(&[]).await;
    let body =
        json!({"plaintext": ONE, "context": TWO, "type": "chacha20-poly1305", "convergent_encryption": true});
    // Concurrent requests end up with the same key.
    let results = futures::future::join_all((0..4).map(|_| call(&root, "encrypt/new", body.clone()))).await;
    assert!(results.iter().all(|result| *result == results[0]), "{results:?}");
    let other = call(&root, "encrypt/new", with(body, &json!({"context": ONE}))).await;
    assert_ne!(other, results[0]);
    let key = root.get("transit/keys/new").await.expect(200).json()["data"].take();
    assert_eq!(
        (&key["type"], &key["derived"]),
        (&json!("chacha20-poly1305"), &json!(true))
    );

    for (fields, message) in [
        (json!({"plaintext": "?"}), "base64"),
        (json!({"type": "ed25519"}), "not supported"),
        (json!({"convergent_encryption": true}), "context is required"),
        (json!({"key_version": 2}), "higher than the latest"),
    ] {
        assert_rejected(
            &root,
            "encrypt/other",
            with(json!({"plaintext": ONE}), &fields),
            message,
        )
        .await;
    }
    call(&root, "config/keys", json!({"disable_upsert": true})).await;
    assert_rejected(
        &root,
        "encrypt/other",
        json!({"plaintext": ONE}),
        "encryption key not found",
    )
    .await;
    root.get("transit/keys/other").await.expect(404);
}

#[tokio::test]
async fn rsa_decrypts_only_oaep() {
    let (_cluster, root) = start(&[("rsa", json!({"type": "rsa-2048"})), ("aes", json!({}))]).await;
    let encrypted = call(
        &root,
        "encrypt/rsa",
        json!({"plaintext": ONE, "padding_scheme": "oaep"}),
    )
    .await;
    let oaep = json!({"ciphertext": encrypted["ciphertext"]});
    assert_eq!(call(&root, "decrypt/rsa", oaep.clone()).await["plaintext"], ONE);

    for (path, body) in [
        (
            "encrypt/rsa",
            json!({"plaintext": ONE, "padding_scheme": "pkcs1v15"}),
        ),
        ("datakey/wrapped/rsa", json!({"padding_scheme": "pkcs1v15"})),
        (
            "rewrap/rsa",
            with(json!({"encrypt_padding_scheme": "pkcs1v15"}), &oaep),
        ),
    ] {
        let response = root
            .post(&format!("transit/{path}"), body)
            .await
            .expect(200)
            .json();
        assert!(
            text(&response["warnings"][0]).contains("cannot decrypt"),
            "{response}"
        );
        let body = json!({"ciphertext": response["data"]["ciphertext"]});
        assert_rejected(&root, "decrypt/rsa", body.clone(), "authentication failed").await;
        for (path, field) in [
            ("decrypt/rsa", "padding_scheme"),
            ("rewrap/rsa", "decrypt_padding_scheme"),
        ] {
            assert_rejected(
                &root,
                path,
                with(json!({field: "pkcs1v15"}), &body),
                "pkcs1v15 is not supported",
            )
            .await;
        }
    }
    for (path, body, message) in [
        ("encrypt/rsa", json!({"plaintext": "AAAA".repeat(64)}), "too long"),
        (
            "encrypt/rsa",
            json!({"plaintext": ONE, "associated_data": ONE}),
            "associated_data",
        ),
        (
            "encrypt/aes",
            json!({"plaintext": ONE, "padding_scheme": "oaep"}),
            "padding",
        ),
    ] {
        assert_rejected(&root, path, body, message).await;
    }
}

#[tokio::test]
async fn a_data_key_has_the_requested_size_and_only_the_path_reveals_it() {
    let (_cluster, root) = start(&[("key", json!({}))]).await;
    for (body, size_bytes) in [
        (json!({}), 32),
        (json!({"bits": 128}), 16),
        (json!({"bits": "512"}), 64),
    ] {
        let data = call(&root, "datakey/plaintext/key", body).await;
        assert_eq!(
            STANDARD.decode(text(&data["plaintext"])).expect("base64").len(),
            size_bytes
        );
    }
    let wrapped = call(&root, "datakey/wrapped/key", json!({"plaintext": "plaintext"})).await;
    assert!(wrapped.get("plaintext").is_none(), "{wrapped}");
    assert_rejected(
        &root,
        "datakey/wrapped/key",
        json!({"bits": 192}),
        "invalid bit length",
    )
    .await;
    assert_rejected(&root, "datakey/other/key", json!({}), "'plaintext' or 'wrapped'").await;
}

#[tokio::test]
async fn inputs_are_read_as_clients_send_them() {
    let (_cluster, root) = start(&[("key", json!({})), ("other", json!({}))]).await;
    let large = "AAAA".repeat(350_000);
    for (sent, returned) in [("", ""), ("b2\r\n5l\n", ONE), (large.as_str(), large.as_str())] {
        // The path names the key, whatever the body has.
        let body =
            json!({"plaintext": sent, "name": "other", "context": "", "nonce": null, "batch_input": null});
        let ciphertext = call(&root, "encrypt/key", body).await["ciphertext"].take();
        let data = call(&root, "decrypt/key", json!({"ciphertext": ciphertext})).await;
        assert!(data["plaintext"] == returned);
    }
    for (path, body, message) in [
        ("encrypt/key", json!({}), "missing plaintext"),
        (
            "encrypt/key",
            json!({"plaintext": ONE, "nonce": "AAAAAAAAAAAAAAAA"}),
            "nonce: it is not supported",
        ),
        ("decrypt/key", json!({"ciphertext": ONE}), "no prefix"),
        (
            "decrypt/key",
            json!({"ciphertext": "vault:v4294967295:b25l"}),
            "too new",
        ),
        (
            "decrypt/key",
            json!({"ciphertext": "vault:v1:b25l"}),
            "invalid ciphertext",
        ),
        (
            "decrypt/missing",
            json!({"ciphertext": "vault:v1:b25l"}),
            "encryption key not found",
        ),
    ] {
        assert_rejected(&root, path, body, message).await;
    }
    let body = json!({"plaintext": "AAAA".repeat((2 << 20) / 4 - 10)});
    let response = root.post("transit/encrypt/key", body).await;
    assert!(
        response
            .expect(400)
            .text()
            .contains("too large for a request to decrypt")
    );
    let response = root
        .post("transit/encrypt/key", json!({"plaintext": "hunter2!"}))
        .await;
    assert!(!response.expect(400).text().contains("hunter2"));
}

#[tokio::test]
async fn hash_and_random_need_no_key() {
    let (_cluster, root) = start(&[]).await;
    let body = json!({"input": "YWJj", "algorithm": "sha2-224", "format": "base64"});
    assert_eq!(
        call(&root, "hash", body).await["sum"],
        "Iwl9IjQF2CKGQqR3vaJVsyqtvOS9oLP342ydpw=="
    );
    let data = call(&root, "hash/sha3-256", json!({"input": "YWJj"})).await;
    assert!(text(&data["sum"]).starts_with("3a985da74fe225b2"));
    for (path, length) in [
        ("random", 10),
        ("random/7", 14),
        ("random/platform", 10),
        ("random/all/7", 14),
    ] {
        let data = call(&root, path, json!({"bytes": 5, "format": "hex"})).await;
        assert_eq!(text(&data["random_bytes"]).len(), length, "{path}");
    }
}
