//! pkilint checks what the setup's role issues, and OpenSSL is an offline root.

use super::{Fixture, assert_contains};
use crate::engines::pki::{assert_rejected, call, patch, read, text};
use conclave_testkit::prerequisites::{install, skip};
use serde_json::json;
use std::{fs, process::Command};

/// Lints all files in one process, because pkilint starts slowly, and prints the number of findings in each.
const LINT: &str = "import sys
from pkilint.bin.lint_pkix_cert import main
print([main(['lint', '--severity', 'WARNING', name]) for name in sys.argv[1:]])";

#[tokio::test]
async fn pkilint_passes_what_the_setup_issues() {
    let Some(python) = install("pkilint").await else {
        return;
    };
    let fixture = Fixture::start().await;
    let root = &fixture.root;
    let setup = fixture.json("pki setup --domain example.com --public-url http://pki.example.com");
    let mut certificates = vec![
        setup["root_certificate"].clone(),
        read(root, "cert/ca").await["certificate"].take(),
    ];
    let long_name = format!("{}.example.com", "a".repeat(60));
    for body in [
        json!({"common_name": "example.com", "key_type": "rsa"}),
        json!({"common_name": "example.com", "key_type": "ec"}),
        json!({"common_name": "ada@example.com", "key_type": "ed25519"}),
        json!({"alt_names": long_name}),
    ] {
        certificates.push(call(root, "issue/default", body).await["certificate"].take());
    }
    fixture.issue(None, &format!("{long_name} --output long"));
    assert_rejected(root, "issue/default", json!({}), "requires a common name or").await;
    assert_rejected(
        root,
        "issue/default",
        json!({"common_name": long_name}),
        "at most 64",
    )
    .await;
    // Vault's default usages show that the linter can fail.
    patch(root, "roles/default", json!({"enforce_rfc5280": false})).await;
    certificates
        .push(call(root, "issue/default", json!({"common_name": "example.com"})).await["certificate"].take());
    fixture.run("pki setup --domain example.com");
    fixture.run("pki setup --domain example.com --update");
    assert_eq!(read(root, "roles/default").await["enforce_rfc5280"], true);

    let mut command = Command::new(python);
    command.args(["-c", LINT]);
    for (index, certificate) in certificates.iter().enumerate() {
        let path = fixture.home.path().join(index.to_string());
        fs::write(&path, text(certificate)).expect("a file");
        command.arg(path);
    }
    assert_contains(&format!("{:?}", command.output()), "[0, 0, 0, 0, 0, 0, 1]");
}

#[tokio::test]
async fn an_offline_root_signs_and_renews_an_intermediate() {
    if Command::new("openssl").arg("version").output().is_err() {
        return skip("an offline root: it needs OpenSSL");
    }
    let fixture = Fixture::start().await;
    let openssl = |arguments: &str| {
        let mut command = Command::new("openssl");
        let output = command
            .args(arguments.split(' '))
            .current_dir(fixture.home.path())
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{arguments}: {output:?}");
    };
    let sign = |options: &str| {
        openssl(&format!(
            "x509 -req -in ca.csr -CA root.pem -CAkey root.key -days 900 {options}"
        ))
    };
    openssl(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=Root -days 999 -keyout root.key -out root.pem",
    );
    let limits = "basicConstraints=critical,CA:TRUE,pathlen:0\nextendedKeyUsage=serverAuth\nnameConstraints=critical,permitted;DNS:a.test,permitted;dirName:base\n[base]\nO=Example";
    for (name, content) in [
        ("limited.cnf", limits),
        ("wide.cnf", "basicConstraints=critical,CA:TRUE"),
    ] {
        fs::write(fixture.home.path().join(name), content).expect("a file");
    }

    fixture.fail("pki request-issuer", 5, "--intermediate-name");
    fixture.run("pki request-issuer --intermediate-name Issuing --output ca.csr");
    sign("-out leaf.pem");
    sign("-copy_extensions copy -extfile limited.cnf -subj /DC=corp/CN=Issuing -out first.pem");
    for (arguments, message) in [
        ("leaf.pem root.pem", "not that of a CA"),
        ("first.pem", "needs that of its signer"),
        ("root.pem", "one intermediate"),
        ("first.pem root.key", "no certificate"),
        ("first.pem root.pem --mount other", "does not have the key"),
    ] {
        fixture.fail(&format!("pki install-issuer {arguments}"), 5, message);
    }
    fixture.run("pki install-issuer root.pem first.pem");
    assert_contains(&fixture.run("pki install-issuer first.pem"), "unchanged");
    fixture.run("pki setup --domain a.test,b.test");
    fixture.fail("pki renew-issuer", 3, "request-issuer");

    fixture.run("pki request-issuer --output ca.csr --replace");
    fixture.issue(None, "a.test --output old");
    sign("-extfile wide.cnf -out wide.pem");
    for lost in ["name constraints", "extended key usages", "path length"] {
        fixture.fail("pki install-issuer wide.pem", 5, lost);
    }
    sign("-copy_extensions copy -outform DER -out second.der");
    fixture.run("pki install-issuer second.der");
    fixture.fail("pki install-issuer first.pem", 5, "must be newer");
    fixture.issue(None, "a.test --output new");
    fixture.fail("pki issue b.test", 5, "CN=Issuing,DC=corp");
    assert!(
        !fixture
            .read_file("new.pem")
            .contains(&fixture.read_file("first.pem"))
    );
    for name in ["old.pem", "new.pem"] {
        openssl(&format!("verify -CAfile root.pem -untrusted {name} {name}"));
    }
    assert_contains(
        &fixture.run("pki revoke first.pem --yes"),
        "revoke it at that CA too",
    );
}
