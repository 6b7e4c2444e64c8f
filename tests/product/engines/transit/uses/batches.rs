//! `batch_input`: results by position, partial failures and limits.

use super::{ONE, TWO, assert_rejected, call, start, text, with};
use conclave_testkit::requests;
use serde_json::{Value, json};

/// One field of each result.
fn column(data: &Value, name: &str) -> Vec<Value> {
    let results = data["batch_results"].as_array().expect("results");
    results.iter().map(|result| result[name].clone()).collect()
}

#[tokio::test]
async fn each_item_has_its_own_fields_and_result() {
    let (_cluster, root) = start(&[("key", json!({"derived": true}))]).await;
    call(&root, "keys/key/rotate", json!({})).await;
    let mut items = json!([
        {"plaintext": ONE, "context": ONE, "key_version": 1, "reference": "first"},
        {"plaintext": TWO, "context": TWO, "associated_data": ONE},
    ]);
    // This is hvac's request.
    let encrypted = call(
        &root,
        "encrypt/key",
        json!({"plaintext": null, "batch_input": items}),
    )
    .await;
    assert_eq!(column(&encrypted, "key_version"), [1, 2]);
    assert_eq!(column(&encrypted, "reference"), ["first", ""]);

    let set_ciphertexts = |items: &mut Value, data: &Value| {
        for (position, ciphertext) in column(data, "ciphertext").into_iter().enumerate() {
            items[position]["ciphertext"] = ciphertext;
            items[position]["key_version"] = json!(2 - position);
        }
    };
    set_ciphertexts(&mut items, &encrypted);
    let rewrapped = call(&root, "rewrap/key", json!({"batch_input": items})).await;
    assert_eq!(column(&rewrapped, "key_version"), [2, 1]);
    set_ciphertexts(&mut items, &rewrapped);
    let decrypted = call(&root, "decrypt/key", json!({"batch_input": items})).await;
    assert_eq!(column(&decrypted, "plaintext"), [ONE, TWO]);

    // As in Vault, a field next to the batch is no default for its items.
    let body = json!({"batch_input": items, "associated_data": TWO});
    let response = root.post("transit/decrypt/key", body).await.expect(200).json();
    assert!(
        text(&response["warnings"][0]).contains("associated_data"),
        "{response}"
    );
}

#[tokio::test]
async fn a_partial_failure_returns_all_results() {
    let (_cluster, root) = start(&[("key", json!({}))]).await;
    let ciphertext = call(&root, "encrypt/key", json!({"plaintext": ONE})).await["ciphertext"].take();
    let good = json!({"plaintext": ONE, "ciphertext": ciphertext});
    let bad = json!({"plaintext": "?", "ciphertext": "vault:v9:b25l", "reference": "bad"});
    let with_nonce = with(json!({"nonce": "AAAAAAAAAAAAAAAA"}), &good);
    for path in ["transit/encrypt/key", "transit/decrypt/key"] {
        for (code, status) in [
            (Value::Null, 400),
            (json!(207), 207),
            (json!(100), 400),
            (json!(204), 400),
        ] {
            let body = json!({"batch_input": [bad, good, with_nonce], "partial_failure_response_code": code});
            let data = root.post(path, body).await.expect(status).json()["data"].take();
            let errors = column(&data, "error");
            assert!(
                errors[0].is_string() && errors[1].is_null() && text(&errors[2]).contains("nonce"),
                "{data}"
            );
            assert_eq!(column(&data, "reference"), ["bad", "", ""]);
        }
        let body = json!({"batch_input": [bad], "partial_failure_response_code": 207});
        root.post(path, body).await.expect(400);
    }
    let rewrapped = call(&root, "rewrap/key", json!({"batch_input": [bad, good]})).await;
    assert_eq!(column(&rewrapped, "key_version"), [Value::Null, json!(1)]);
}

#[tokio::test]
async fn signatures_and_hmacs_are_computed_and_verified_in_batches() {
    let (_cluster, root) = start(&[("key", json!({"type": "ed25519"}))]).await;
    for (path, field) in [("sign/key", "signature"), ("hmac/key", "hmac")] {
        let data = call(
            &root,
            path,
            json!({"batch_input": [{"input": ONE}, {}, {"input": TWO}]}),
        )
        .await;
        assert!(
            text(&column(&data, "error")[1]).contains("missing input"),
            "{data}"
        );
        let results = column(&data, field);
        let items = json!([
            {"input": ONE, field: results[0]}, {"input": ONE, field: results[2]},
            {"input": ONE, field: "other"}, {"input": TWO, field: results[2]},
        ]);
        let verified = call(&root, "verify/key", json!({"batch_input": items})).await;
        assert_eq!(column(&verified, "valid"), [true, false, false, true]);
    }
    let items =
        json!([{"input": ONE, "hmac": "vault:v1:b25l"}, {"input": ONE, "signature": "vault:v1:b25l"}]);
    assert_rejected(
        &root,
        "verify/key",
        json!({"batch_input": items}),
        "must all provide",
    )
    .await;
}

#[tokio::test]
async fn a_malformed_or_oversized_batch_is_rejected_as_a_whole() {
    let (_cluster, root) = start(&[("key", json!({})), ("slow", json!({"type": "ecdsa-p384"}))]).await;
    let inputs = json!({"batch_input": vec![json!({"input": ONE}); 1_001]});
    assert_rejected(&root, "sign/slow", inputs.clone(), "at most 1000 items").await;
    call(&root, "hmac/slow", inputs).await;

    let item = json!({"plaintext": ONE});
    for (items, message) in [
        (json!([]), "missing batch input"),
        (json!([item, "text"]), "list of objects"),
        (
            json!([item, {"plaintext": ONE, "context": ONE}]),
            "all the request blocks or in none",
        ),
        (json!(vec![&item; 10_001]), "at most 10000"),
    ] {
        assert_rejected(&root, "encrypt/key", json!({"batch_input": items}), message).await;
    }
    let data = call(&root, "encrypt/key", json!({"batch_input": vec![&item; 10_000]})).await;
    let mut ciphertexts = column(&data, "ciphertext");
    ciphertexts.dedup();
    assert_eq!(ciphertexts.len(), 10_000);
}

#[tokio::test]
async fn a_batch_has_one_audit_entry_per_version_and_none_of_its_data() {
    const SECRET: &str = "c2VjcmV0IGRhdGEh";
    let (cluster, root) = start(&[("key", json!({"log_every_use": true}))]).await;
    call(&root, "keys/key/rotate", json!({})).await;
    let item = |version: u32| json!({"plaintext": SECRET, "associated_data": SECRET, "key_version": version});
    let body = json!({"batch_input": [item(1), item(2), item(9), item(0)]});
    let data = root.post("transit/encrypt/key", body).await.expect(400).json()["data"].take();
    let ciphertext = column(&data, "ciphertext").remove(0);
    let item = json!({"ciphertext": ciphertext, "associated_data": SECRET});
    call(&root, "rewrap/key", json!({"batch_input": [item, item]})).await;

    let entries = requests::audit(&cluster).await;
    let uses = entries.iter().filter(|entry| entry.action == "use");
    let uses: Vec<_> = uses.map(|entry| json!([entry.version, entry.detail])).collect();
    let expected = json!([
        [1, "encrypt, 1 item"],
        [2, "encrypt, 2 items"],
        [1, "rewrap from, 2 items"],
        [2, "rewrap to, 2 items"],
    ]);
    assert_eq!(json!(uses), expected);
    let logs = json!(entries).to_string() + &cluster.logs();
    for secret in [SECRET, "secret data!", text(&ciphertext)] {
        assert!(!logs.contains(secret), "{secret}");
    }
}
