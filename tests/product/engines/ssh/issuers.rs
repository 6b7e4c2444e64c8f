//! Generating, importing, rotating and deleting CA keys.

use super::{
    assert_rejected, call, fetch, formats::Certificate, merged, read, sign, start, with_key, write_role,
};
use conclave_testkit::{setec::send, vault::Vault};
use serde_json::{Value, json};

/// A new key pair, as the fields that import it.
pub(super) async fn key_pair(root: &Vault, key_type: &str, key_bits: u32) -> Value {
    let issued = call(
        root,
        "issue/r",
        json!({"key_type": key_type, "key_bits": key_bits}),
    )
    .await;
    json!({"private_key": issued["private_key"], "public_key": Certificate::of(&issued).terms.public_key})
}

#[tokio::test]
async fn a_key_is_generated_or_imported_as_a_matching_pair() {
    let (_cluster, root) = start().await;
    let (pair, other) = (
        key_pair(&root, "ed25519", 0).await,
        key_pair(&root, "ec", 521).await,
    );
    assert_rejected(&root, "config/ca", pair.clone(), "already configured").await;
    for path in ["config/ca", "issuers/import", "issuers/import/new"] {
        root.delete("ssh/config/ca").await.expect(204);
        for (request, message) in [
            (json!({"private_key": pair["private_key"]}), "only one of"),
            (
                json!({"public_key": pair["public_key"], "generate_signing_key": true}),
                "only one of",
            ),
            (
                merged(pair.clone(), json!({"public_key": other["public_key"]})),
                "not the public half",
            ),
            (json!({"generate_signing_key": false}), "must be set"),
            (json!({"key_bits": 1024}), "key_bits"),
            (json!({"key_type": "ec", "key_bits": 224}), "key_bits"),
            (json!({"key_type": "dsa"}), "key_type"),
        ] {
            assert_rejected(&root, path, request, message).await;
        }
        for public_path in ["public_key", "public_keys"] {
            fetch(&root, public_path).await.expect(404);
        }
        assert_rejected(&root, "sign/r", with_key(json!({})), "configured yet").await;

        call(&root, path, json!({"key_type": "ec", "key_bits": 384})).await;
        assert_eq!(
            sign(&root, json!({})).await.terms.signature_algorithm,
            "ecdsa-sha2-nistp384"
        );
        for imported in [&pair, &other] {
            root.delete("ssh/config/ca").await.expect(204);
            let key = imported["public_key"].as_str().expect("a key");
            let text = format!("{} ca@example.com", key.trim_end());
            // hvac always sets this flag.
            let request = merged(
                imported.clone(),
                json!({"public_key": text, "generate_signing_key": true}),
            );
            assert_eq!(call(&root, path, request).await["public_key"], text);
            assert_eq!(fetch(&root, "public_key").await.text(), text);
            assert_eq!(sign(&root, json!({})).await.issuer_key, key);
        }
    }
}

#[tokio::test]
async fn a_rotation_publishes_the_new_key_before_it_signs() {
    let (_cluster, root) = start().await;
    let old_key = sign(&root, json!({})).await.issuer_key;
    let pair = key_pair(&root, "rsa", 2048).await;
    let new = call(
        &root,
        "issuers/import",
        merged(pair.clone(), json!({"issuer_name": "new"})),
    )
    .await;
    let new_key = fetch(&root, "issuer/new/public_key").await.text();
    assert_eq!(
        fetch(&root, "public_keys").await.text(),
        format!("{old_key}{new_key}")
    );
    assert_eq!(sign(&root, json!({})).await.issuer_key, old_key);
    assert_eq!(
        call(&root, "issuers/import", pair).await["issuer_id"],
        new["issuer_id"]
    );
    for (path, name) in [
        ("issuers/import", "new"),
        ("issuers/import/a", "b"),
        ("issuer/default", "default"),
    ] {
        assert_rejected(&root, path, json!({ "issuer_name": name }), "issuer_name").await;
    }

    for (setting, algorithm) in [
        ("", "rsa-sha2-256"),
        ("rsa-sha2-512", "rsa-sha2-512"),
        ("ssh-rsa", "ssh-rsa"),
    ] {
        write_role(&root, json!({"issuer_ref": "new", "algorithm_signer": setting})).await;
        assert_eq!(sign(&root, json!({})).await.terms.signature_algorithm, algorithm);
    }
    let renamed = root.post("ssh/issuer/new", json!({"issuer_name": "newer"})).await;
    assert!(renamed.expect(200).text().contains("cannot sign now"));
    assert_rejected(&root, "sign/r", with_key(json!({})), "has no issuer").await;

    write_role(&root, json!({"algorithm_signer": "rsa-sha2-512"})).await;
    call(&root, "issuer/default", json!({"issuer_name": "old"})).await;
    call(&root, "config/issuers", json!({"default": "newer"})).await;
    assert_eq!(read(&root, "config/issuers").await["default"], new["issuer_id"]);
    assert_eq!(sign(&root, json!({})).await.issuer_key, new_key);
    root.delete("ssh/issuer/old").await.expect(204);
    assert_eq!(fetch(&root, "public_keys").await.text(), new_key);
    assert_eq!(
        read(&root, "issuers?list=true").await["keys"],
        json!([new["issuer_id"]])
    );
    for path in ["issuers/import", "issuers/import/next"] {
        let next = call(&root, path, json!({"key_type": "ed25519", "set_default": true})).await;
        assert_eq!(next["public_key"], sign(&root, json!({})).await.issuer_key);
    }
}

#[tokio::test]
async fn concurrent_writes_of_the_ca_leave_one_key() {
    let (cluster, root) = start().await;
    root.delete("ssh/config/ca").await.expect(204);
    let writes = (0..4).map(|_| root.post("ssh/config/ca", json!({"key_type": "ed25519"})));
    let mut statuses: Vec<u16> = futures::future::join_all(writes)
        .await
        .iter()
        .map(|response| response.status)
        .collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 400, 400, 400]);
    assert_eq!(
        cluster.client().engine_key_status().await.expect("a status").keys,
        1
    );
}

#[tokio::test]
async fn only_reads_are_public_and_a_denial_of_the_ca_covers_its_issuers() {
    let (_cluster, root) = start().await;
    for path in ["public_key", "public_keys", "issuer/default/public_key", "krl"] {
        fetch(&root, path).await.expect(200);
        for method in ["POST", "DELETE"] {
            send(root.without_token(method, &format!("ssh/{path}")))
                .await
                .expect(403);
        }
    }
    for path in ["issuer/default", "config/ca", "inventory", "revocation-status"] {
        fetch(&root, path).await.expect(403);
    }
    let policy = r#"path "ssh/*" { capabilities = ["update", "delete"] } path "ssh/config/ca" { capabilities = ["deny"] }"#;
    root.write_policy("ssh", policy).await;
    let (user, _) = root.create_token(json!({"policies": ["ssh"]})).await;
    sign(&user, json!({})).await;
    for path in ["ssh/issuers/import", "ssh/config/issuers"] {
        user.post(path, json!({})).await.expect(403);
    }
    user.delete("ssh/issuer/default").await.expect(403);
}
