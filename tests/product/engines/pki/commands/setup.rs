//! `conclave pki setup` and `renew-issuer`.

use super::{Fixture, assert_contains};
use crate::engines::pki::{call_at, der, parse, patch, read, text, token_with};
use serde_json::{Value, json};

/// The paths of the steps that changed something.
fn changes(report: &Value) -> Vec<&str> {
    let steps = report["steps"].as_array().expect("steps").iter();
    let steps = steps.filter(|step| step["outcome"] != "unchanged");
    steps.map(|step| text(&step["path"])).collect()
}

#[tokio::test]
async fn a_setup_is_previewed_repeated_and_changed_only_on_request() {
    let fixture = Fixture::start().await;
    let setup = "pki setup --domain Example.com --acme bound --key-type ecdsa-p384 --public-url http://pki.example.com";
    let plan = fixture.json(&format!("{setup} --dry-run"));
    fixture.fail("pki issuers", 3, "`conclave pki setup` creates one");
    let result = fixture.json(setup);
    assert_eq!(changes(&plan), changes(&result));
    assert_eq!(result["warnings"], json!([]));
    let repetition = fixture.json(setup);
    assert_eq!(changes(&repetition), [""; 0]);
    assert_eq!(
        der(text(&repetition["root_certificate"])),
        der(text(&result["root_certificate"]))
    );
    assert!(text(&result["acme_directory"]).ends_with("/v1/pki/acme/directory"));
    let acme = read(&fixture.root, "config/acme").await;
    assert_eq!(acme["default_directory_policy"], "role:default");
    assert_eq!(acme["eab_policy"], "always-required");

    // The policy is enough to use the role, and the role allows only its domain.
    let caller = token_with(&fixture.root, text(&result["policy"])).await;
    fixture.issue(Some(&caller), "a.example.com");
    for name in [
        "example.org",
        "*.example.com",
        "localhost",
        "a.example.com 10.0.0.1",
    ] {
        fixture.run_as(Some(&caller), &format!("pki issue {name} --output denied"), 5);
    }
    fixture.run("pki chain --root --output root.pem");
    fixture.assert_chain("a.example.com.pem");
    let leaf = der(&fixture.read_file("a.example.com.pem"));
    let issuer_id = read(&fixture.root, "config/issuers").await["default"].take();
    let crl_url = format!(
        "http://pki.example.com/v1/pki/issuer/{}/crl/der",
        text(&issuer_id)
    );
    assert_contains(&String::from_utf8_lossy(&leaf), &crl_url);

    patch(&fixture.root, "roles/default", json!({"ou": ["web"]})).await;
    let wider = "pki setup --domain example.com --domain example.org";
    fixture.fail(wider, 5, "would change in allowed_domains");
    fixture.fail(&format!("{wider} --update --root-name Other"), 5, "is named");
    fixture.fail(
        &format!("{wider} --update --key-type ed25519"),
        5,
        "another type of key",
    );
    assert_eq!(
        changes(&fixture.json(&format!("{wider} --update"))),
        ["pki/roles/default"]
    );
    assert_eq!(read(&fixture.root, "roles/default").await["ou"], json!(["web"]));
    assert_eq!(
        changes(&fixture.json("pki setup --domain b.test --role b")),
        ["pki/roles/b"]
    );

    fixture.fail(&format!("{wider} --ttl 100d --update --dry-run"), 5, "--max-ttl");
    fixture.run(&format!("{wider} --max-ttl 7d --update"));
    assert_eq!(read(&fixture.root, "roles/default").await["ttl"], 7 * 86_400);

    fixture.run("pki renew-issuer");
    fixture.issue(None, "example.org");
    fixture.assert_chain("example.org.pem");
    let issuer = der(text(&read(&fixture.root, "issuer/default").await["certificate"]));
    let former_issuer = read(&fixture.root, &format!("issuer/{}", text(&issuer_id))).await;
    let former_issuer = der(text(&former_issuer["certificate"]));
    let (issuer, former_issuer) = (parse(&issuer), parse(&former_issuer));
    assert_eq!(issuer.subject(), former_issuer.subject());
    assert_eq!(
        issuer.public_key().algorithm,
        former_issuer.public_key().algorithm
    );
    assert_ne!(issuer.public_key().raw, former_issuer.public_key().raw);
    assert_eq!(fixture.json("pki issuers").as_array().map(Vec::len), Some(3));
}

#[tokio::test]
async fn bad_settings_change_nothing() {
    let fixture = Fixture::start().await;
    let mounts = fixture.run("mount list");
    for (options, message) in [
        ("--domain *.a.test", "not a valid domain"),
        ("--domain {{identity.entity.name}}", "not a valid domain"),
        ("--mount secret", "type kv"),
        ("--mount secret/pki", "type kv"),
        ("--root-mount pki", "a mount of its own"),
        ("--mount a/tune", "not a valid mount"),
        ("--role ../config", "not a valid name"),
        ("--ttl 10d --max-ttl 1d", "exceeds"),
        ("--root-ttl 30d --intermediate-ttl 30d", "before the root"),
        ("--intermediate-ttl 30d --max-ttl 40d", "before their issuer"),
        ("--public-url http://a.test/path", "not a valid public address"),
    ] {
        fixture.fail(&format!("pki setup --domain a.test {options}"), 5, message);
    }
    fixture.fail("pki renew-issuer", 3, "must both be PKI mounts");
    assert_eq!(fixture.run("mount list"), mounts);
}

#[tokio::test]
async fn a_setup_needs_only_its_own_paths_and_is_finished_after_any_interruption() {
    let fixture = Fixture::start().await;
    fixture.run("namespace create team");
    let setup = "pki setup --domain a.test --namespace team";
    let plan = fixture.json(&format!("{setup} --dry-run"));
    let mut rules = String::from(r#"path "team/sys/mounts" { capabilities = ["read"] }"#);
    let caller = token_with(&fixture.root, &rules).await;
    assert_contains(&fixture.run_as(Some(&caller), setup, 4), "nothing was changed");
    for path in changes(&plan) {
        rules += &format!("\npath \"team/{path}\" {{ capabilities = [\"read\", \"update\"] }}");
    }
    fixture.root.write_policy("pki-test", &rules).await;

    // Each request spends a use, so every run gets further.
    let mut interruptions = 0;
    for uses in 2.. {
        let request = json!({"policies": ["pki-test"], "num_uses": uses});
        let output = fixture.output(Some(&fixture.root.create_token(request).await.0), setup);
        if output.status.success() {
            break;
        }
        interruptions += usize::from(String::from_utf8_lossy(&output.stderr).contains("Repeat the task"));
        assert!(uses < 40, "{output:?}");
    }
    assert!(interruptions > 3, "{interruptions}");
    assert_eq!(changes(&fixture.json(setup)), [""; 0]);
    let roots = fixture.json("pki issuers --mount pki-root --namespace team");
    assert_eq!(roots.as_array().map(Vec::len), Some(1));
    fixture.issue(None, "a.test --namespace team");
    fixture.run("pki chain --root --output root.pem --namespace team");
    fixture.assert_chain("a.test.pem");
    let leaf = der(&fixture.read_file("a.test.pem"));
    assert_contains(&String::from_utf8_lossy(&leaf), "/v1/team/pki/ocsp");
    // `status` and `doctor` name a mount by its path from the root namespace.
    fixture.run("pki revocation status --mount team/pki --namespace root");

    // The URLs of a mount that was moved change only on request.
    fixture.run("mount move pki ca --namespace team --yes");
    let setup = format!("{setup} --mount ca --root-mount pki-root");
    assert_eq!(changes(&fixture.json(&setup)), [""; 0]);
    let urls = "--cluster-url https://a.test --public-url http://a.test --update";
    assert_eq!(
        changes(&fixture.json(&format!("{setup} {urls}"))),
        ["pki-root/config/cluster", "ca/config/cluster"]
    );
}

#[tokio::test]
async fn an_issuer_with_a_revoked_chain_is_reported_until_it_is_retired() {
    let fixture = Fixture::with_ca().await;
    // This hierarchy has the same names.
    fixture.run("pki setup --domain example.com --mount other");
    let reported = async || {
        let status = fixture.cluster.client().certificate_status().await;
        let issuers = status.expect("a status").expiring_issuers.into_iter();
        let pairs =
            issuers.map(|issuer| format!("{} {}", issuer.mount, issuer.revoked_in.unwrap_or_default()));
        pairs.collect::<Vec<_>>()
    };
    assert_eq!(reported().await, [""; 0]);
    let issuer = read(&fixture.root, "issuer/default").await;
    let revocation = json!({"certificate": issuer["certificate"]});
    call_at(&fixture.root, "pki-root/revoke", revocation).await;
    assert_eq!(reported().await, ["pki/ pki-root/"]);
    for command in ["status", "doctor"] {
        let output = fixture.output(None, command);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        let words: Vec<&str> = printed.split_whitespace().collect();
        assert_contains(
            &words.join(" "),
            "in pki/, whose certificate or chain is revoked in pki-root/",
        );
    }
    assert_contains(&fixture.run("pki issuers"), "default, revoked");

    fixture.run("pki renew-issuer");
    assert_eq!(reported().await, ["pki/ pki-root/"]);
    let route = format!("issuer/{}", text(&issuer["issuer_id"]));
    let retirement =
        format!("api patch pki/{route} usage=read-only,crl-signing,ocsp-signing --namespace root");
    assert_contains(
        &format!("{:?}", fixture.output(None, "doctor --json")),
        &retirement,
    );
    fixture.run(&retirement);
    assert_eq!(reported().await, [""; 0]);

    call_at(&fixture.root, "other-root/issuer/default/revoke", json!({})).await;
    assert_eq!(reported().await, ["other/ other-root/"]);
}

#[tokio::test]
async fn a_list_of_domains_is_split_and_trimmed() {
    let fixture = Fixture::start().await;
    fixture.fail("pki setup --domain a.test,", 5, "not a valid domain");
    fixture
        .cluster
        .succeed(&["pki", "setup", "--domain", "a.test, b.test"]);
    let role = read(&fixture.root, "roles/default").await;
    assert_eq!(role["allowed_domains"], json!(["a.test", "b.test"]));
}

#[tokio::test]
async fn a_domain_that_the_name_constraints_forbid_is_rejected_and_reported() {
    let fixture = Fixture::start().await;
    fixture.run("api write sys/mounts/pki type=pki");
    let root = json!({"common_name": "Root", "key_type": "ec", "ttl": "700h", "permitted_dns_domains": "team.a.test"});
    call_at(&fixture.root, "pki/root/generate/internal", root).await;
    fixture.fail("pki setup --domain b.test", 5, "constraints forbid b.test;");
    assert_contains(
        &fixture.run("pki setup --domain a.test,b.test"),
        "constraints forbid b.test,",
    );
    let is_reported =
        || format!("{:?}", fixture.output(None, "doctor --json")).contains("cannot issue for its domains");
    assert!(!is_reported());
    patch(
        &fixture.root,
        "roles/default",
        json!({"allowed_domains": "b.test"}),
    )
    .await;
    assert!(is_reported());
}
