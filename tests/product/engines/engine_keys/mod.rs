//! The keys of secrets engines, with transit as the example: nothing but their engine reaches them, and they survive what
//! happens to their cluster and their mount.

mod isolation;
mod quorum;
mod survival;

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{TestCluster, setec::TestResponse, vault::Vault};
use serde_json::{Value, json};

const PLAINTEXT: &str = "four score";

/// Mounts transit at `transit/` in the namespace with this prefix, and creates the exportable key `orders`.
async fn mount_with_key(root: &Vault, prefix: &str) {
    let mount = root
        .post(&format!("{prefix}sys/mounts/transit"), json!({"type": "transit"}))
        .await;
    mount.expect(204);
    let settings = json!({"exportable": true});
    root.post(&format!("{prefix}transit/keys/orders"), settings)
        .await
        .expect(200);
}

/// Mounts the engine `pki` or `ssh` at its name, with a CA and the role `r`, which has these additional settings.
async fn mount_with_ca(root: &Vault, engine: &str, settings: Value) {
    let (ca_route, ca, role) = if engine == "pki" {
        let ca = json!({"common_name": "Test root", "key_type": "ec", "ttl": "700h"});
        (
            "root/generate/internal",
            ca,
            json!({"allow_any_name": true, "key_type": "ec"}),
        )
    } else {
        let role = json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*"});
        ("config/ca", json!({"key_type": "ed25519"}), role)
    };
    for (path, body) in [
        (format!("sys/mounts/{engine}"), json!({"type": engine})),
        (format!("{engine}/{ca_route}"), ca),
        (
            format!("{engine}/roles/r"),
            crate::engines::ssh::merged(role, settings),
        ),
    ] {
        let response = root.post(&path, body).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    }
}

/// Requests a certificate from a mount that [`mount_with_ca`] created.
async fn issue(vault: &Vault, engine: &str) -> TestResponse {
    let request = if engine == "pki" {
        json!({"common_name": "a.example.org", "ttl": "1h"})
    } else {
        json!({"valid_principals": "ada", "key_type": "ed25519"})
    };
    vault.post(&format!("{engine}/issue/r"), request).await
}

/// Encrypts [`PLAINTEXT`] with the key `orders`.
async fn encrypt(vault: &Vault, mount: &str) -> String {
    let body = json!({"plaintext": STANDARD.encode(PLAINTEXT)});
    let response = vault.post(&format!("{mount}/encrypt/orders"), body).await;
    text(&response.expect(200).json()["data"]["ciphertext"])
}

async fn decrypts(vault: &Vault, mount: &str, ciphertext: &str) -> bool {
    let body = json!({"ciphertext": ciphertext});
    let response = vault.post(&format!("{mount}/decrypt/orders"), body).await;
    assert!(response.status < 500, "{}", response.text());
    response.status == 200 && response.json()["data"]["plaintext"] == STANDARD.encode(PLAINTEXT)
}

#[track_caller]
fn text(value: &Value) -> String {
    let text = value.as_str().unwrap_or_else(|| panic!("not a string: {value}"));
    text.to_owned()
}

/// A path in the cluster's temporary directory.
fn file(cluster: &TestCluster, name: &str) -> String {
    cluster.path().join(name).to_string_lossy().into_owned()
}
