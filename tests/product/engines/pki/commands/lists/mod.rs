//! The revocation lists of several issuers and mounts, and those of imported CAs.

mod clients;
mod nginx;

use super::{Fixture, assert_contains};
use conclave_testkit::{programs::assert_succeeded, vault::Vault};
use serde_json::json;
use std::{fs, process::Command};

impl Fixture {
    /// Runs a shell script in the CLI's directory, and returns its output.
    #[track_caller]
    fn run_script(&self, script: &str) -> String {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.home.path())
            .output();
        assert_succeeded(script, &output.expect("it runs"))
    }
}

#[tokio::test]
async fn a_restore_does_not_return_a_revoked_root_to_a_trust_store() {
    let mut fixture = Fixture::with_ca().await;
    let fetch = "pki chain --mount pki-root --root --all-issuers --output";
    fixture.run(&format!("{fetch} old.pem"));
    fixture.run("backup --output saved");
    let body = json!({"common_name": "Successor", "key_type": "ec", "issuer_name": "next"});
    fixture
        .root
        .post("pki-root/root/generate/internal", body)
        .await
        .expect(200);
    fixture.run("pki revoke old.pem --mount pki-root --yes");
    fixture.run(&format!("{fetch} trusted.pem"));
    fixture.run("pki crl --mount pki-root --issuer next --output next.crl");
    let trusted = fixture.read_file("trusted.pem");

    fixture.cluster.kill(0).await;
    fs::remove_dir_all(&fixture.cluster.node(0).data_dir).expect("the disk is wiped");
    fixture.run(&format!(
        "restore saved --config {}",
        fixture.cluster.node(0).config.display()
    ));
    fixture.cluster.restart(0).await;
    fixture.fail(&format!("{fetch} trusted.pem"), 1, "is unchanged");
    assert_eq!(fixture.read_file("trusted.pem"), trusted);
    assert_contains(&fixture.run(&format!("{fetch} old.pem")), "may be revoked");
    fixture.fail(
        "pki revocation import next.crl --mount pki-root",
        5,
        "revoke that root again",
    );
    fixture.run("pki revoke old.pem --mount pki-root --yes");
    fixture.fail(&format!("{fetch} trusted.pem"), 5, "the CA is revoked");
}

#[tokio::test]
async fn settling_revokes_a_root_that_was_revoked_after_the_backup() {
    let mut fixture = Fixture::with_ca().await;
    fixture.run("pki chain --mount pki-root --root --output root.pem");
    fixture.run("backup --output saved");
    fixture.run("pki crl --output last.crl");
    fixture.run("pki revoke root.pem --mount pki-root --yes");
    fixture.run("pki crl --mount pki-root --output last-root.crl");

    fixture.cluster.kill(0).await;
    fs::remove_dir_all(&fixture.cluster.node(0).data_dir).expect("the disk is wiped");
    fixture.run(&format!(
        "restore saved --config {}",
        fixture.cluster.node(0).config.display()
    ));
    fixture.cluster.restart(0).await;
    assert_contains(
        &fixture.run("pki revocation settle last.crl last-root.crl"),
        "is revoked again",
    );
    fixture.fail("pki chain --mount pki-root --root", 5, "the CA is revoked");
}

#[tokio::test]
async fn a_settled_restore_is_told_apart_from_an_unconfirmed_import() {
    let mut fixture = Fixture::with_ca().await;
    let body = json!({"common_name": "outside", "key_type": "ec"});
    let response = fixture.root.post("pki-root/root/generate/exported", body).await;
    let ca = response.expect(200).json()["data"].take();
    let bundle = ["certificate", "private_key"].map(|field| ca[field].as_str().expect("PEM"));
    for mount in ["first", "second"] {
        let (path, body) = (format!("sys/mounts/{mount}"), json!({"type": "pki"}));
        fixture.root.post(&path, body).await.expect(204);
        let (path, body) = (
            format!("{mount}/config/ca"),
            json!({"pem_bundle": bundle.join("\n")}),
        );
        fixture.root.post(&path, body).await.expect(200);
        fixture.run(&format!("pki crl --mount {mount} --output {mount}.crl"));
    }
    let import = "pki revocation import first.crl --mount first";
    fixture.fail(&format!("{import} --json"), 1, r#""may_be_missing":true"#);

    fixture.run("pki crl --mount first --output first.crl");
    fixture.cluster.kill(0).await;
    fixture.run(&format!(
        "cluster recover --yes --config {}",
        fixture.cluster.node(0).config.display()
    ));
    fixture.cluster.restart(0).await;
    let result = fixture.json(import);
    assert_eq!(
        json!([result["settled_restore"], result["may_be_missing"]]),
        json!([true, true])
    );

    let printed = fixture.run("pki revocation settle --confirm-rest --yes");
    assert_eq!(printed.matches("unknown before import").count(), 2, "{printed}");
    let printed = fixture.run("pki revocation settle first.crl second.crl");
    for mount in ["first", "second"] {
        let warning = format!("{mount}/: The mount that signed this CRL also lacked");
        assert_eq!(printed.matches(&warning).count(), 1, "{printed}");
    }

    fixture.cluster.kill(0).await;
    fixture.run(&format!(
        "cluster recover --yes --config {}",
        fixture.cluster.node(0).config.display()
    ));
    fixture.cluster.restart(0).await;
    fixture.root = Vault::root(&fixture.cluster);
    let (status, confirm) = (
        "pki revocation status --mount first",
        "pki revocation confirm --mount first --yes",
    );
    assert_contains(&fixture.run(status), "may be missing, unknown before import");
    assert_contains(
        &fixture.root.get("first/crl/pem").await.expect(503).text(),
        "only=restore",
    );
    assert_contains(&fixture.run(confirm), "before its import is still unknown");
    fixture.root.get("first/crl/pem").await.expect(200);
    assert_eq!(fixture.json(status)["may_be_missing"], true);
    assert_eq!(fixture.json(confirm)["may_be_missing"], false);
    assert_eq!(fixture.json(status)["may_be_missing"], false);

    // Release 0.4 sends this to settle a restore.
    let response = fixture.root.post("second/crl/confirm", json!({})).await;
    assert_eq!(response.expect(200).json()["data"]["may_be_missing"], true);
    fixture.root.get("second/crl/pem").await.expect(200);

    // The permission that release 0.4 required also confirms an import.
    let policy = r#"path "second/crl/confirm" { capabilities = ["update"] }"#;
    fixture.root.write_policy("confirm", policy).await;
    let (operator, _) = fixture.root.create_token(json!({"policies": ["confirm"]})).await;
    let results = fixture.rows_as(Some(&operator), "pki revocation confirm --mount second --yes");
    assert_eq!(results[0]["may_be_missing"], false);
}

#[tokio::test]
async fn one_command_settles_every_issuer_of_every_mount() {
    let mut fixture = Fixture::with_ca().await;
    let old = fixture.issue(None, "old.example.com --output old");
    fixture.run("pki renew-issuer");
    fixture.run("namespace create eu");
    fixture.run("pki setup --domain example.com --namespace eu");
    for mount in ["first", "second"] {
        fixture
            .root
            .post(&format!("eu/sys/mounts/{mount}"), json!({"type": "ssh"}))
            .await
            .expect(204);
        fixture.run(&format!("ssh issuer create ca --mount eu/{mount}"));
    }
    let body = json!({"common_name": "outside", "key_type": "ec"});
    let ca = fixture
        .root
        .post("eu/pki-root/root/generate/exported", body)
        .await
        .expect(200)
        .json()["data"]
        .take();
    let bundle = ["certificate", "private_key"]
        .map(|field| ca[field].as_str().expect("PEM"))
        .join("\n");
    let response = fixture
        .root
        .post("eu/pki/config/ca", json!({"pem_bundle": bundle}))
        .await;
    let warnings = response.expect(200).text();
    for text in [
        "lacks what the CA revoked",
        "confirm --issuer ",
        "--mount eu/pki --namespace root",
    ] {
        assert_contains(&warnings, text);
    }
    fixture.run("backup --output saved");
    fixture.run("pki revoke old.pem --mount pki --yes");
    fixture.run("pki crl --output all.crl");
    fixture.run("pki crl --issuer default --output default.crl");
    assert_eq!(
        ["all.crl", "default.crl"].map(|name| fixture.read_file(name).matches("BEGIN").count()),
        [2, 1]
    );
    assert_contains(&fixture.run("pki crl --der --output default.der"), "is left out");
    fixture.run("pki crl --namespace eu --output eu.crl");
    fixture.run("ssh krl second.krl --mount eu/second");
    fixture.run("pki renew-issuer");
    fixture.run("pki crl --issuer default --output lost.crl");

    fixture.cluster.kill(0).await;
    fs::remove_dir_all(&fixture.cluster.node(0).data_dir).expect("the disk is wiped");
    fixture.run(&format!(
        "restore saved --config {}",
        fixture.cluster.node(0).config.display()
    ));
    fixture.cluster.restart(0).await;
    assert_contains(
        &fixture.run("pki revocation import default.crl"),
        "still withholds",
    );
    fixture.fail(
        "pki revocation settle lost.crl --confirm-rest --yes",
        1,
        "no mount accepted the CRL",
    );
    fixture.fail(
        "pki revocation settle all.crl eu.crl second.krl",
        1,
        "still withheld in eu/first/, eu/pki-root/, pki-root/;",
    );
    // eu.crl has a CRL of a CA that this mount has too.
    assert!(
        !fixture
            .run_as(None, "pki revocation settle eu.crl", 1)
            .contains("did not publish")
    );
    fixture.fail(
        "pki revocation import eu.crl --mount eu/pki-root",
        5,
        "did not publish that list; import the last one from before the restore",
    );
    let status = fixture.json("pki revocation status --mount eu/pki-root");
    assert_eq!(
        [0, 1].map(|index| status["lists"][index]["restore_time"].is_string()),
        [true; 2]
    );
    assert_eq!(fixture.state(&old), "revoked");
    fixture.run("ssh revocation settle --confirm-rest --yes");
    assert!(!fixture.run("pki revocation settle").contains("withheld"));
    // Neither the mount's own CRL nor that confirmation covers the time before an import.
    assert_contains(
        &fixture.run("pki revocation status --namespace eu"),
        "unknown before import",
    );
    fixture.run("pki revocation confirm --only restore --namespace eu --yes");
    assert_eq!(
        fixture.json("pki revocation status --namespace eu")["may_be_missing"],
        true
    );
    let confirm_import = "pki revocation confirm --only import --namespace eu --yes";
    fixture.run(confirm_import);
    fixture.fail(confirm_import, 5, "no import");
    assert_eq!(
        fixture.json("pki revocation status --namespace eu")["may_be_missing"],
        false
    );
}
