//! Certificates and CA keys in the reports and in offboarding.

use super::{Fixture, assert_contains};
use crate::engines::pki::{call, call_at, text, token_with};
use conclave_testkit::vault::Vault;
use serde_json::{Value, json};

const POLICY: &str = r#"
path "pki/sign/*" { capabilities = ["update"] }
path "ssh/issue/*" { capabilities = ["update"] }
path "pki/keys/generate/*" { capabilities = ["update"] }
path "auth/token/create" { capabilities = ["update"] }
"#;

/// Logs in as a new user with [`POLICY`].
async fn log_in(fixture: &Fixture, name: &str) -> Vault {
    let root = &fixture.root;
    root.write_policy("web", POLICY).await;
    root.post("sys/auth/userpass", json!({"type": "userpass"})).await;
    let user = json!({"password": "correct horse", "token_policies": ["web"]});
    call_at(root, &format!("auth/userpass/users/{name}"), user).await;
    let login = json!({"password": "correct horse"});
    let login = root.post(&format!("auth/userpass/login/{name}"), login).await;
    root.with(text(&login.expect(200).json()["auth"]["client_token"]))
}

/// Mounts an SSH CA, and returns the serial number of a certificate for the caller.
async fn ssh_certificate(fixture: &Fixture, caller: &Vault) -> String {
    let root = &fixture.root;
    call_at(root, "sys/mounts/ssh", json!({"type": "ssh"})).await;
    call_at(root, "ssh/config/ca", json!({"key_type": "ed25519"})).await;
    let role = json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": "ubuntu", "default_user": "ubuntu"});
    call_at(root, "ssh/roles/login", role).await;
    let certificate = call_at(caller, "ssh/issue/login", json!({"key_type": "ed25519"})).await;
    text(&certificate["serial_number"]).to_owned()
}

#[track_caller]
fn row_about<'a>(rows: &'a [Value], part: &str) -> &'a Value {
    let mut matches = rows.iter().filter(|row| row.to_string().contains(part));
    let row = matches.next().unwrap_or_else(|| panic!("no {part} in {rows:#?}"));
    assert!(matches.next().is_none(), "{part} is repeated in {rows:#?}");
    row
}

#[tokio::test]
async fn exposure_lists_certificates_with_commands_that_revoke_them() {
    let fixture = Fixture::with_ca().await;
    let ada = log_in(&fixture, "ada").await;
    let role = json!({"allow_any_name": true, "key_type": "any", "no_store": true, "ttl": "1h"});
    call(&fixture.root, "roles/unstored", role).await;
    let child = ada.create_token(json!({})).await.0;
    let serials = [
        fixture.issue(Some(&ada), "own.example.com"),
        fixture.issue(Some(&child), "child.example.com"),
        fixture.issue(Some(&ada), "unstored --role unstored"),
        ssh_certificate(&fixture, &ada).await,
    ];
    let other = fixture.issue(None, "other.example.com");
    let exported = call(&ada, "keys/generate/exported", json!({"key_type": "ec"})).await;
    let internal = call(&ada, "keys/generate/internal", json!({"key_type": "ec"})).await;

    let rows = fixture.rows("report exposure user:ada");
    assert!(!json!(rows).to_string().contains(&other));
    for serial in &serials {
        let row = row_about(&rows, serial);
        assert_eq!([&row["kind"], &row["credential_status"]], ["credential", "valid"]);
        let (_, command) = text(&row["explanation"])
            .split_once("conclave ")
            .expect("a command");
        fixture.run(&format!("{command} --yes"));
    }
    // Deleting a CA key does not make its copy harmless.
    fixture
        .root
        .delete(&format!("pki/key/{}", text(&exported["key_id"])))
        .await;
    let rows = fixture.rows("report exposure user:ada");
    for serial in &serials {
        assert_eq!(row_about(&rows, serial)["credential_status"], "invalid");
    }
    let leaks: Vec<Value> = rows
        .into_iter()
        .filter(|row| row["must_rotate"] == true)
        .collect();
    assert_contains(
        text(&row_about(&leaks, text(&exported["key_id"]))["explanation"]),
        "replace the CA",
    );
    assert!(!json!(leaks).to_string().contains(text(&internal["key_id"])));
}

#[tokio::test]
async fn access_follows_roles_and_issuers_to_their_keys() {
    let fixture = Fixture::with_ca().await;
    log_in(&fixture, "ada").await;
    let key_path = || {
        let issuers = fixture.json("pki issuers");
        let mut issuers = issuers.as_array().expect("a list").iter();
        let issuer = issuers.find(|issuer| issuer["is_default"] == true);
        format!("pki/{}", text(&issuer.expect("a default")["key_id"]))
    };
    let old_key = key_path();
    fixture.run("pki renew-issuer");
    let new_key = key_path();
    let access = || -> Vec<Value> {
        let rows = fixture.rows("report access * --mount pki");
        assert!(
            rows.iter()
                .all(|row| !row["permissions"].to_string().contains("read")),
            "{rows:#?}"
        );
        let rows = rows.iter().filter(|row| row["who"] == "user:ada");
        rows.map(|row| json!([row["path"], row["condition"]])).collect()
    };
    assert_eq!(access(), [json!([new_key, "operations: sign"])]);
    let policy = r#"path "pki/issuer/+/issue/default" { capabilities = ["update"] }"#;
    fixture.root.write_policy("web", policy).await;
    let rows = access();
    for key in [old_key, new_key] {
        assert_eq!(row_about(&rows, &key)[1], "operations: issue");
    }
}

#[tokio::test]
async fn offboarding_revokes_only_the_confirmed_certificates_of_that_person() {
    let fixture = Fixture::with_ca().await;
    let (ada, bob) = (log_in(&fixture, "ada").await, log_in(&fixture, "bob").await);
    let own = fixture.issue(Some(&ada), "ada.example.com");
    let ssh = ssh_certificate(&fixture, &ada).await;
    let other = fixture.issue(Some(&bob), "bob.example.com");

    // The mounts are hidden from this caller.
    let policy = r#"
        path "identity/*" { capabilities = ["read", "list", "update"] }
        path "auth/*" { capabilities = ["read", "list", "update", "sudo"] }
        path "sys/auth" { capabilities = ["read"] }
        path "sys/policies/*" { capabilities = ["read", "list"] }
    "#;
    let caller = token_with(&fixture.root, policy).await;
    let printed = fixture.run_as(Some(&caller), "user offboard ada --dry-run", 0);
    assert_contains(
        &printed,
        "ACME accounts and certificates: without audit or operate",
    );

    let result = fixture.json("user offboard ada --yes --keep-ssh-certificates");
    let created = result["created"].as_array().expect("a list");
    assert_eq!(created.len(), 2, "{result}");
    assert_eq!(row_about(created, &own)["id"], format!("certificate:pki/{own}"));
    assert_eq!(
        row_about(created, &ssh)["description"],
        "SSH user certificate for ubuntu"
    );
    fixture.run("user offboard ada --yes");
    assert_eq!(fixture.json("ssh inventory")["state"], "revoked");
    assert_eq!(fixture.state(&own), "valid");

    fixture.run("user offboard ada --yes --revoke-created");
    assert_eq!([fixture.state(&own), fixture.state(&other)], ["revoked", "valid"]);
    assert_eq!(fixture.json("user offboard ada --dry-run")["created"], json!([]));
}
