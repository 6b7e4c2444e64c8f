//! The import of a real Vault's transit keys.

use super::server::{Api, VaultServer};
use crate::commands::import_all::command::Import;
use conclave_testkit::TestCluster;
use serde_json::{Value, json};

const MESSAGE: &str = "bWVzc2FnZQ==";

#[tokio::test]
async fn keys_move_only_by_the_route_that_the_operator_chose() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(server) = VaultServer::start(&cluster).await else {
        return;
    };
    let (vault, conclave) = (&server.root, &Api::of_cluster(&cluster));
    let import = Import::new(&cluster, &vault.url, &vault.token);
    vault
        .write("sys/mounts/transit", json!({"type": "transit"}))
        .await;
    vault
        .write("transit/config/keys", json!({"disable_upsert": true}))
        .await;
    for (name, settings) in [
        (
            "open",
            json!({"exportable": true, "allow_plaintext_backup": true}),
        ),
        ("closed", json!({"derived": true, "convergent_encryption": true})),
        ("rsa", json!({"type": "rsa-2048"})),
        ("ecdsa", json!({"type": "ecdsa-p521"})),
        ("edwards", json!({"type": "ed25519", "derived": true})),
        ("mac", json!({"type": "hmac", "key_size": 40})),
    ] {
        vault.write(&format!("transit/keys/{name}"), settings).await;
    }
    let [open_ciphertext, retired_ciphertext] =
        [encrypt(vault, "open").await, encrypt(vault, "closed").await];
    let signature =
        vault.write("transit/sign/rsa", json!({"input": MESSAGE})).await["data"]["signature"].take();
    vault.write("transit/keys/closed/rotate", json!({})).await;
    vault
        .write("transit/keys/closed/config", json!({"min_decryption_version": 2}))
        .await;

    let plan = import.report(&["--dry-run", "--make-exportable", "*"], 0).await;
    assert_eq!(plan.json["counts"]["transit_key"], json!({"created": 6}));
    // Tokens that were sufficient for a source with transit mounts stay so.
    for (capability, path) in [("read", "transit/keys/open"), ("deny", "transit/keys")] {
        let rules = [
            ("*", "read"),
            ("*", "list"),
            ("transit/*", "list"),
            ("transit/*", capability),
        ];
        vault.write_policy("import", &rules).await;
        let response = vault
            .write("auth/token/create", json!({"policies": ["import"]}))
            .await;
        let token = response["auth"]["client_token"].as_str().expect("a token");
        let plan = Import::new(&cluster, &vault.url, token)
            .report(&["--dry-run"], 0)
            .await;
        assert_eq!(plan.status(path), "not_copied");
    }
    let report = import.report(&[], 0).await;
    assert_eq!(
        report.json["counts"]["transit_key"],
        json!({"created": 1, "not_copied": 5})
    );
    let advice = report.entry("objects", "transit/keys/rsa").to_string();
    assert!(advice.contains("--make-exportable transit/keys/rsa"), "{advice}");
    assert_eq!(conclave.read("transit/config/keys").await["disable_upsert"], true);
    assert!(decrypts(conclave, "open", &open_ciphertext).await);
    import.report(&["--keep", "transit/keys/*"], 0).await;

    let report = import.report(&["--make-exportable", "transit/keys/rsa"], 4).await;
    report.assert_statuses(&[
        ("transit/keys/rsa", "created"),
        ("transit/keys/open", "unchanged"),
    ]);
    let verdict = conclave
        .write(
            "transit/verify/rsa",
            json!({"input": MESSAGE, "signature": signature}),
        )
        .await;
    assert_eq!(verdict["data"]["valid"], true);
    import.report(&["--raw-storage"], 0).await;
    for (server, name, is_exportable) in [
        (vault, "rsa", true),
        (conclave, "rsa", false),
        (vault, "closed", false),
        (conclave, "closed", false),
        (conclave, "open", true),
    ] {
        assert_eq!(
            server.read(&format!("transit/keys/{name}")).await["exportable"],
            is_exportable,
            "{name}"
        );
    }
    import.report(&[], 0).await.assert_nothing_copied();

    // A version that was retired at the time of the import has moved too.
    assert!(!decrypts(conclave, "closed", &retired_ciphertext).await);
    vault
        .write("transit/keys/closed/config", json!({"min_decryption_version": 1}))
        .await;
    assert_eq!(
        import.report(&[], 0).await.status("transit/keys/closed"),
        "updated"
    );
    assert!(decrypts(conclave, "closed", &retired_ciphertext).await);

    // A trim at the source does not take the last copy of a version.
    for (action, body) in [
        (
            "config",
            json!({"min_decryption_version": 2, "min_encryption_version": 2}),
        ),
        ("trim", json!({"min_available_version": 2})),
        ("rotate", json!({})),
    ] {
        vault.write(&format!("transit/keys/closed/{action}"), body).await;
    }
    assert_eq!(
        import
            .report(&["--raw-storage"], 5)
            .await
            .status("transit/keys/closed"),
        "conflict"
    );
    assert!(decrypts(conclave, "closed", &retired_ciphertext).await);
}

#[tokio::test]
async fn later_runs_add_versions_and_never_replace_another_key() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(server) = VaultServer::start(&cluster).await else {
        return;
    };
    let (vault, conclave) = (&server.root, &Api::of_cluster(&cluster));
    let import = Import::new(&cluster, &vault.url, &vault.token);
    for server in [vault, conclave] {
        server
            .write("sys/mounts/transit", json!({"type": "transit"}))
            .await;
        server.write("transit/keys/taken", json!({})).await;
    }
    for name in ["orders", "forked", "gone"] {
        vault.write(&format!("transit/keys/{name}"), json!({})).await;
    }
    let own_ciphertext = encrypt(conclave, "taken").await;
    let report = import.report(&["--raw-storage"], 5).await;
    report.assert_statuses(&[
        ("transit/keys/taken", "conflict"),
        ("transit/keys/orders", "created"),
    ]);
    assert!(decrypts(conclave, "taken", &own_ciphertext).await);

    conclave
        .write("transit/keys/orders/config", json!({"log_every_use": true}))
        .await;
    for (server, name) in [(vault, "orders"), (vault, "forked"), (conclave, "forked")] {
        server
            .write(&format!("transit/keys/{name}/rotate"), json!({}))
            .await;
    }
    vault
        .write("transit/keys/orders/config", json!({"min_encryption_version": 2}))
        .await;
    vault
        .write("transit/keys/gone/config", json!({"deletion_allowed": true}))
        .await;
    vault.delete("transit/keys/gone").await;
    assert_eq!(
        import.report(&[], 5).await.status("transit/keys/orders"),
        "unreadable"
    );
    let options = ["--raw-storage", "--prune", "--overwrite", "transit/keys/taken"];
    import.report(&options, 5).await.assert_statuses(&[
        ("transit/keys/orders", "updated"),
        ("transit/keys/forked", "conflict"),
        ("transit/keys/gone", "deleted_at_source"),
        ("transit/keys/taken", "updated"),
    ]);
    for name in ["orders", "taken"] {
        assert!(
            decrypts(conclave, name, &encrypt(vault, name).await).await,
            "{name}"
        );
    }
    assert_eq!(conclave.read("transit/keys/orders").await["log_every_use"], true);
    assert_eq!(conclave.status("transit/deleted-keys/taken").await, 200);

    // A token that cannot take the backup changes no key.
    vault.write("transit/keys/new", json!({})).await;
    let rules = [
        ("*", "read"),
        ("transit/keys/", "list"),
        ("transit/keys/new/config", "update"),
        ("transit/encrypt/new", "update"),
        ("transit/backup/*", "deny"),
    ];
    vault.write_policy("import", &rules).await;
    let token = vault
        .write("auth/token/create", json!({"policies": ["import"]}))
        .await["auth"]["client_token"]
        .take();
    let limited = Import::new(&cluster, &vault.url, token.as_str().expect("a token"));
    let report = limited.report(&["--make-exportable", "*"], 4).await;
    report.assert_statuses(&[
        ("transit/keys/new", "unreadable"),
        ("transit/keys/orders", "unreadable"),
    ]);
    assert_eq!(vault.read("transit/keys/new").await["exportable"], false);

    vault.delete("sys/mounts/transit").await;
    assert_eq!(
        import.report(&["--prune"], 0).await.status("sys/mounts/transit"),
        "deleted_at_source"
    );
    assert_eq!(conclave.status("transit/keys/gone").await, 200);
}

#[tokio::test]
async fn a_resumed_run_makes_no_key_exportable_in_conclave() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(server) = VaultServer::start(&cluster).await else {
        return;
    };
    let (vault, conclave) = (&server.root, &Api::of_cluster(&cluster));
    let import = Import::new(&cluster, &vault.url, &vault.token);
    vault
        .write("sys/mounts/transit", json!({"type": "transit"}))
        .await;
    // An interrupted run leaves these settings at the source.
    let settings = json!({"exportable": true, "allow_plaintext_backup": true});
    vault.write("transit/keys/orders", settings).await;
    let run = async |status: &str, is_exportable: bool| {
        let report = import.report(&["--make-exportable", "*"], 0).await;
        assert_eq!(report.status("transit/keys/orders"), status);
        let key = conclave.read("transit/keys/orders").await;
        assert_eq!(key["exportable"], is_exportable);
        assert_eq!(key["allow_plaintext_backup"], false);
    };
    run("created", false).await;

    conclave
        .write("transit/keys/orders/config", json!({"exportable": true}))
        .await;
    vault.write("transit/keys/orders/rotate", json!({})).await;
    run("updated", true).await;
}

/// A key that is not derived ignores the context.
async fn encrypt(server: &Api, name: &str) -> Value {
    let request = json!({"plaintext": MESSAGE, "context": MESSAGE});
    server.write(&format!("transit/encrypt/{name}"), request).await["data"]["ciphertext"].take()
}

async fn decrypts(server: &Api, name: &str, ciphertext: &Value) -> bool {
    let request = json!({"ciphertext": ciphertext, "context": MESSAGE});
    let response = server
        .call("POST", &format!("transit/decrypt/{name}"), request)
        .await;
    response.json()["data"]["plaintext"] == MESSAGE
}
