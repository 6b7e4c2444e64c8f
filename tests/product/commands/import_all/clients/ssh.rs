//! The import of a real Vault's SSH mounts.

use super::server::{Api, VaultServer};
use crate::{
    commands::import_all::command::Import,
    engines::ssh::formats::{Certificate, ed25519_key},
};
use conclave_testkit::TestCluster;
use serde_json::json;

#[tokio::test]
async fn roles_move_and_the_ca_key_moves_only_from_the_storage() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(server) = VaultServer::start(&cluster).await else {
        return;
    };
    let (vault, conclave) = (&server.root, &Api::of_cluster(&cluster));
    let import = Import::new(&cluster, &vault.url, &vault.token);
    let role = json!({
        "key_type": "ca", "allow_user_certificates": true, "allowed_users": "ada", "default_user": "ada", "ttl": "1h",
        "default_critical_options": {"force-command": "backup"}, "allowed_user_key_lengths": {"ed25519": 0},
        "key_id_format": "{{role_name}}",
    });
    let mounts = [("ssh", "ed25519"), ("rsa", "rsa"), ("ec", "ecdsa-sha2-nistp521")];
    for (mount, key_type) in mounts {
        vault
            .write(&format!("sys/mounts/{mount}"), json!({"type": "ssh"}))
            .await;
        vault
            .write(
                &format!("{mount}/config/ca"),
                json!({"key_type": key_type, "key_bits": 2048}),
            )
            .await;
        vault.write(&format!("{mount}/roles/backup"), role.clone()).await;
    }
    vault.write("sys/mounts/unused", json!({"type": "ssh"})).await;
    let password_role = json!({"key_type": "otp", "default_user": "ada", "cidr_list": "10.0.0.0/8"});
    vault.write("ssh/roles/passwords", password_role).await;

    let plan = import.report(&["--dry-run", "--raw-storage"], 0).await;
    assert_eq!(plan.json["counts"]["ca_key"], json!({"created": 3}));
    for role_status in ["created", "unchanged"] {
        let report = import.report(&[], 0).await;
        report.assert_statuses(&[
            ("ssh/config/ca", "not_copied"),
            ("ssh/roles/backup", role_status),
            ("ssh/roles/passwords", "unsupported"),
        ]);
        let advice = report.entry("objects", "rsa/config/ca").to_string();
        assert!(
            advice.contains("--raw-storage") && advice.contains("conclave ssh setup --mount=rsa"),
            "{advice}"
        );
    }
    import.report(&["--raw-storage"], 0).await;
    for (mount, _) in mounts {
        let (path, request) = (
            format!("{mount}/sign/backup"),
            json!({"public_key": ed25519_key()}),
        );
        let theirs = Certificate::of(&vault.write(&path, request.clone()).await["data"]);
        let ours = Certificate::of(&conclave.write(&path, request).await["data"]);
        assert_eq!((ours.issuer_key, ours.terms), (theirs.issuer_key, theirs.terms));
        conclave
            .write(&format!("{mount}/revoke"), json!({"certificate": theirs.line}))
            .await;
    }
    assert_eq!(
        import.report(&[], 0).await.json["counts"]["ca_key"],
        json!({"unchanged": 3})
    );

    cluster.succeed(&["ssh", "issuers", "delete", "default", "--yes"]);
    assert_eq!(
        import.report(&["--raw-storage"], 5).await.status("ssh/config/ca"),
        "conflict"
    );
}
