//! Issuing, finding and revoking certificates with the CLI, also after a restore.

use super::{Fixture, assert_contains};
use crate::engines::pki::{call, der, new_csr, parse, patch, text, token_with};
use conclave_testkit::programs::json_lines;
use rcgen::{KeyPair, PublicKeyData};
use serde_json::json;
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
};

#[tokio::test]
async fn keys_stay_local_where_possible_and_no_file_is_lost() {
    let fixture = Fixture::with_ca().await;
    let assert_pair = |name: &str| {
        let key = KeyPair::from_pem(&fixture.read_file(&format!("{name}.key"))).expect("a key");
        let certificate = der(&fixture.read_file(&format!("{name}.pem")));
        assert_eq!(
            parse(&certificate).public_key().raw,
            key.subject_public_key_info()
        );
        let metadata = fs::metadata(fixture.home.path().join(format!("{name}.key"))).expect("a file");
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    };
    let settings = json!({"allow_ip_sans": true, "allowed_uri_sans": ["spiffe://*"]});
    patch(&fixture.root, "roles/default", settings).await;
    let signer = token_with(
        &fixture.root,
        r#"path "pki/sign/default" { capabilities = ["update"] }"#,
    )
    .await;
    let issue = "pki issue a.example.com b.example.com ::1 spiffe://a/b --output web --ttl 1h";
    let printed = fixture.run_as(Some(&signer), issue, 0);
    assert_contains(&printed, "a.example.com, b.example.com, ::1, spiffe://a/b, valid");
    assert!(!printed.contains("Warning"), "{printed}");
    assert_pair("web");

    let key = fixture.read_file("web.key");
    fixture.fail(issue, 5, "add --replace");
    fixture.fail("pki issue example.org --output web --replace", 5, "example.org");
    fixture.fail("pki issue a.example.com --output missing/web", 1, "missing/web");
    fixture.fail("pki issue a.example.com,b.example.com", 2, "not one name");
    fixture.fail("pki issue a.example.com --mount secret", 5, "type kv");
    assert_eq!(fixture.read_file("web.key"), key);
    assert_eq!(fixture.rows("pki inventory").len(), 1);
    for key_type in ["rsa-2048", "ed25519"] {
        fixture.run(&format!("{issue} --replace --key-type {key_type}"));
        assert_pair("web");
    }

    // The key has the type that the role requires, unless the caller insists on another.
    let role = json!({"allow_any_name": true, "key_type": "ec", "key_bits": 384, "ttl": "1h"});
    call(&fixture.root, "roles/large", role).await;
    fixture.fail("pki issue a.test --role large --key-type ecdsa-p256", 5, "384");
    for (key_type, bits) in [("ec", 384), ("rsa", 2048), ("ed25519", 0)] {
        patch(
            &fixture.root,
            "roles/large",
            json!({"key_type": key_type, "key_bits": bits}),
        )
        .await;
        let printed = fixture.run("pki issue a.test --role large --replace");
        assert!(!printed.contains("A node generated the key"), "{printed}");
        assert_pair("a.test");
    }
    // The key comes from a node if the policy leaves no choice.
    let issuer = token_with(
        &fixture.root,
        r#"path "pki/issue/default" { capabilities = ["update"] }"#,
    )
    .await;
    assert_contains(
        &fixture.run_as(Some(&issuer), "pki issue c.example.com", 0),
        "A node generated the key",
    );
    assert_pair("c.example.com");

    // A request as Windows writes it, in one file with its key.
    let (request, key) = new_csr("d.example.com", &[]);
    let file = format!(
        "\u{feff}{}{}",
        key.serialize_pem(),
        request.replace("CERTIFICATE", "NEW CERTIFICATE")
    );
    let file: Vec<u8> = file
        .replace('\n', "\r\n")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    fs::write(fixture.home.path().join("d.csr"), file).expect("a file");
    fixture.run("pki sign d.csr --output d.pem");
    fixture.run("pki chain --root --output root.pem");
    fixture.assert_chain("d.pem");
    assert_eq!(
        parse(&der(&fixture.run("pki sign d.csr"))).public_key().raw,
        key.subject_public_key_info()
    );
    fixture.fail("pki sign web.key", 5, "found 0");
    for command in ["sign d.csr", "chain", "crl"] {
        fixture.fail(&format!("pki {command} --output web.key"), 5, "has a private key");
    }
    for output in ["-", "./"] {
        fixture.fail(
            &format!("pki issue a.example.com --output {output}"),
            2,
            "base name",
        );
    }

    // A server that reads its key as another user still can after a renewal.
    let key_path = fixture.home.path().join("web.key");
    fs::set_permissions(&key_path, fs::Permissions::from_mode(0o644)).expect("a mode");
    if rustix::process::geteuid().is_root() {
        chown(&key_path, Some(1), Some(2)).expect("an owner");
    } else {
        conclave_testkit::skip("the case of a key that another user owns: it needs root");
    }
    let before = fs::metadata(&key_path).expect("a file");
    fixture.run(&format!("{issue} --replace"));
    let after = fs::metadata(&key_path).expect("a file");
    assert_eq!(
        (after.uid(), after.gid(), after.mode() & 0o777),
        (before.uid(), before.gid(), 0o640)
    );
}

#[tokio::test]
async fn a_ca_with_the_name_of_its_signer_is_not_a_root() {
    let fixture = Fixture::start().await;
    fixture.run("pki setup --domain a.test --root-name CA --intermediate-name CA");
    fixture.issue(None, "a.test");
    fixture.run("pki chain --root --output root.pem");
    assert_eq!(fixture.read_file("root.pem").matches("BEGIN").count(), 1);
    fixture.assert_chain("a.test.pem");
    let issuers = fixture.json("pki issuers");
    assert_contains(&fixture.run("pki issuers"), text(&issuers[0]["serial_number"]));
}

#[tokio::test]
async fn the_inventory_is_filtered_and_followed_to_its_end() {
    let fixture = Fixture::with_ca().await;
    let policy = r#"path "pki/sign/default" { capabilities = ["update"] }"#;
    fixture.root.write_policy("web", policy).await;
    let (caller, accessor) = fixture.root.create_token(json!({"policies": ["web"]})).await;
    let old = fixture.issue(Some(&caller), "a.example.com --ttl 1h");
    let new = fixture.issue(None, "a.example.com --ttl 3d --replace");
    let lonely = fixture.issue(None, "b.example.com --ttl 2h");
    let serials = |options: &str| -> Vec<String> {
        let rows = fixture.rows(&format!("pki inventory {options}"));
        rows.iter()
            .map(|row| text(&row["serial_number"]).to_owned())
            .collect()
    };
    assert_eq!(serials("--name A.example.com"), [&*old, &*new]);
    assert_eq!(serials(&format!("--requester {accessor}")), [&*old]);
    assert_eq!(serials("--expires-within 1d --without-successor"), [&*lonely]);
    assert_eq!(serials("--role default --limit 2"), [&*old, &*lonely]);
    assert_contains(
        &fixture.run("pki inventory --role other"),
        "No certificate matches",
    );
    assert_contains(&fixture.run("pki inventory --requester ada"), "user:NAME");
    fixture.fail("pki inventory --name=", 2, "empty");
    assert_eq!(fixture.json(&format!("pki show {old}"))["role"], "default");
    assert_contains(
        &fixture.run_as(Some(&caller), &format!("pki show {old}"), 0),
        "a.example.com",
    );
    fixture.fail("pki show 01:02", 3, "stores no certificate");

    fixture.fail(&format!("pki revoke --serial {old}"), 2, "--yes");
    fixture.run(&format!("pki revoke --serial {old} --yes"));
    fixture.run("pki revoke b.example.com.pem --yes");
    assert_eq!(serials("--state revoked"), [&*old, &*lonely]);
    assert_eq!(fixture.state(&lonely), "revoked");

    // A page has 1,000 certificates.
    let request = json!({"csr": new_csr("many.example.com", &[]).0});
    for _ in 0..50 {
        let signatures = (0..20).map(|_| call(&fixture.root, "sign/default", request.clone()));
        futures::future::join_all(signatures).await;
    }
    assert_eq!(serials("--state all").len(), 1_003);
    assert_eq!(fixture.run("pki inventory").lines().count(), 1_004);
    assert_contains(&fixture.run("mount remove pki --yes"), "no longer publishes");
}

#[tokio::test]
async fn after_a_restore_status_and_doctor_name_the_commands_that_complete_the_revocations() {
    let mut fixture = Fixture::with_ca().await;
    let serial = fixture.issue(None, "a.example.com");
    let issuer_lines = |fixture: &Fixture| {
        let lines = json_lines(&fixture.output(None, "--json doctor"));
        let lines = lines.iter().filter(|line| line["check"] == "issuers");
        lines.map(ToString::to_string).collect::<String>()
    };
    assert_contains(&issuer_lines(&fixture), "2 CA mounts");
    fixture.run("backup ./before");
    fixture.run(&format!("pki revoke --serial {serial} --yes"));
    fixture.run("pki crl --der --output last.crl");

    fixture.cluster.kill(0).await;
    fs::remove_dir_all(&fixture.cluster.node(0).data_dir).expect("the disk is wiped");
    fixture.run(&format!(
        "restore ./before --config {}",
        fixture.cluster.node(0).config.display()
    ));
    fixture.cluster.restart(0).await;
    let import = "pki revocation import FILE --mount pki --namespace root";
    let confirm = "pki revocation confirm --mount pki-root --namespace root";
    for printed in [fixture.run("status"), issuer_lines(&fixture)] {
        assert_contains(&printed, "pki revocation settle FILE...");
    }
    assert_contains(&fixture.run("pki revocation status"), "may be missing");
    assert_contains(&fixture.run(&format!("pki show {serial}")), "may be missing");

    fixture.fail("pki revocation import a.example.com.key", 5, "a.example.com.key");
    fixture.run(&import.replace("FILE", "last.crl"));
    assert_eq!(fixture.state(&serial), "revoked");
    fixture.fail(confirm, 2, "--yes");
    fixture.run(&format!("{confirm} --yes"));
    assert_contains(&fixture.run("pki crl"), "BEGIN X509 CRL");
    assert!(!fixture.run("status").contains("may be missing"));
    assert_contains(&issuer_lines(&fixture), "2 CA mounts");
}
