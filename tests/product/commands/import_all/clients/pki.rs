//! The import of a real Vault's PKI mounts.

use super::server::{Api, VaultServer};
use crate::{
    commands::import_all::command::Import,
    engines::pki::{der, parse, text},
};
use conclave_testkit::{TestCluster, repository};
use serde_json::{Value, json};
use std::fs;

/// Gives Vault a root and a second issuer in `pki/`, with settings and roles. Returns the root.
async fn set_up(vault: &Api) -> Value {
    let mount = json!({"type": "pki", "config": {"max_lease_ttl": "87600h"}});
    vault.write("sys/mounts/pki", mount).await;
    let url = "https://vault.example.com/v1/pki";
    vault
        .write("pki/config/cluster", json!({"path": url, "aia_path": url}))
        .await;
    // With this, Vault's CRL lacks recent revocations.
    vault
        .write("pki/config/crl", json!({"auto_rebuild": true, "expiry": "48h"}))
        .await;
    vault
        .write(
            "pki/config/auto-tidy",
            json!({"enabled": true, "tidy_cert_store": true}),
        )
        .await;
    let root = json!({"common_name": "Root", "key_type": "rsa", "issuer_name": "root", "key_name": "first", "ttl": "8760h"});
    let root = vault.write("pki/root/generate/internal", root).await["data"].take();
    let second = json!({"common_name": "Second", "key_type": "ec", "issuer_name": "second"});
    vault.write("pki/root/generate/internal", second).await;
    let urls = json!({"enable_templating": true, "crl_distribution_points": ["{{cluster_aia_path}}/issuer/{{issuer_id}}/crl/der"]});
    vault.write("pki/config/urls", urls).await;
    let settings =
        json!({"issuer_name": "root", "leaf_not_after_behavior": "truncate", "manual_chain": ["self"]});
    vault.write("pki/issuer/root", settings).await;
    let role = json!({"allowed_domains": ["example.com"], "allow_subdomains": true, "key_type": "ec", "issuer_ref": root["issuer_id"]});
    vault.write("pki/roles/web", role).await;
    let role = json!({"allow_any_name": true, "key_type": "ec", "no_store": true});
    vault.write("pki/roles/unstored", role).await;
    let acme = json!({"enabled": true, "default_directory_policy": "role:web"});
    vault.write("pki/config/acme", acme).await;
    root
}

async fn issue(server: &Api, role: &str) -> Value {
    let request = json!({"common_name": "a.example.com", "ttl": "1h"});
    server.write(&format!("pki/issue/{role}"), request).await["data"].take()
}

async fn revoke(server: &Api, certificate: &Value) {
    server
        .write("pki/revoke", json!({"certificate": certificate["certificate"]}))
        .await;
}

async fn revocation_time(server: &Api, certificate: &Value) -> u64 {
    let view = server
        .read(&format!("pki/cert/{}", text(&certificate["serial_number"])))
        .await;
    view["revocation_time"].as_u64().expect("a time")
}

/// A token with the policy of the manual, and these further rules.
async fn source_token(vault: &Api, rules: &str) -> String {
    let page = fs::read_to_string(repository().join("docs/reference/import.md")).expect("the page");
    let policy = page
        .split("```hcl")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let policy = json!({"policy": format!("{}\n{rules}", policy.expect("a policy"))});
    vault.write("sys/policies/acl/import", policy).await;
    let response = vault
        .write("auth/token/create", json!({"policies": ["import"]}))
        .await;
    text(&response["auth"]["client_token"]).to_owned()
}

#[tokio::test]
async fn a_ca_moves_with_its_revocations_and_its_keys_only_on_request() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(server) = VaultServer::start(&cluster).await else {
        return;
    };
    let (vault, conclave) = (&server.root, &Api::of_cluster(&cluster));
    let root = set_up(vault).await;
    let issuer = &*format!("pki/issuer/{}", text(&root["issuer_id"]));
    let key = &*format!("pki/key/{}", text(&root["key_id"]));
    let [valid, revoked, later] = [
        issue(vault, "web").await,
        issue(vault, "web").await,
        issue(vault, "web").await,
    ];
    let unstored = issue(vault, "unstored").await;
    revoke(vault, &revoked).await;
    revoke(vault, &unstored).await;

    let limited = Import::new(&cluster, &vault.url, &source_token(vault, "").await);
    let plan = limited.report(&["--dry-run"], 0).await;
    assert_eq!(conclave.status("sys/mounts/pki").await, 400);
    let report = limited.report(&[], 0).await;
    for report in [&plan, &report] {
        report.assert_statuses(&[
            (issuer, "created"),
            (key, "not_copied"),
            ("pki/roles/web", "created"),
            ("pki/certs/revoked", "created"),
        ]);
    }
    assert!(text(&report.entry("objects", key)["detail"]).contains("pki/keys/import pem_bundle=@key.pem"));
    for route in [
        "roles/web",
        "config/urls",
        "config/crl",
        "config/acme",
        "config/issuers",
    ] {
        let path = format!("pki/{route}");
        assert_eq!(conclave.read(&path).await, vault.read(&path).await);
    }
    assert_eq!(revocation_time(conclave, &valid).await, 0);
    for certificate in [&revoked, &unstored] {
        assert_eq!(
            revocation_time(conclave, certificate).await,
            revocation_time(vault, certificate).await
        );
    }
    limited.report(&[], 0).await.assert_nothing_copied();
    assert_eq!(
        limited.report(&["--raw-storage"], 4).await.status(key),
        "unreadable"
    );

    // No key moves while a revocation may be missing.
    revoke(vault, &later).await;
    let rules = r#"path "sys/raw/*" { capabilities = ["read", "sudo"] }
        path "pki/certs/revoked*" { capabilities = ["deny"] }"#;
    let blind = Import::new(&cluster, &vault.url, &source_token(vault, rules).await);
    let report = blind.report(&["--raw-storage"], 4).await;
    report.assert_statuses(&[("pki/certs/revoked", "unreadable"), (key, "unreadable")]);
    assert_eq!(conclave.read(issuer).await["key_id"], "");

    vault.write("pki/issuer/second/revoke", json!({})).await;
    let import = Import::new(&cluster, &vault.url, &vault.token);
    let report = import.report(&["--raw-storage"], 0).await;
    report.assert_statuses(&[("pki/certs/revoked", "updated"), (key, "created")]);
    assert_eq!(conclave.read("pki/issuer/second").await["revoked"], true);
    assert_eq!(conclave.read("pki/key/default").await["key_name"], "first");
    let (root, leaf) = (
        der(text(&root["certificate"])),
        der(text(&issue(conclave, "web").await["certificate"])),
    );
    let root = parse(&root);
    parse(&leaf)
        .verify_signature(Some(root.public_key()))
        .expect("Vault's key signed it");
    let crl = der(text(&conclave.read(&format!("{issuer}/crl")).await["crl"]));
    let (_, crl) = x509_parser::parse_x509_crl(&crl).expect("a CRL");
    assert_eq!(crl.iter_revoked_certificates().count(), 3);
    import.report(&["--raw-storage"], 0).await.assert_nothing_copied();
}

#[tokio::test]
async fn later_runs_follow_the_source_and_keep_changes_in_conclave() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(server) = VaultServer::start(&cluster).await else {
        return;
    };
    let (vault, conclave) = (&server.root, &Api::of_cluster(&cluster));
    let import = Import::new(&cluster, &vault.url, &vault.token);
    set_up(vault).await;
    vault
        .write("sys/auth/userpass", json!({"type": "userpass"}))
        .await;
    let template = async |server: &Api| {
        let accessor = server.read("sys/auth").await["userpass/"]["accessor"].take();
        json!([format!(
            "{{{{identity.entity.aliases.{}.name}}}}.example.com",
            text(&accessor)
        )])
    };
    let role = json!({"allowed_domains": template(vault).await, "allowed_domains_template": true});
    vault.write("pki/roles/own", role).await;
    import.report(&[], 0).await;
    assert_eq!(
        conclave.read("pki/roles/own").await["allowed_domains"],
        template(conclave).await
    );

    vault
        .write("pki/roles/web", json!({"allowed_domains": ["example.org"]}))
        .await;
    vault.delete("pki/roles/unstored").await;
    let second = vault.read("pki/issuer/second").await["issuer_id"].take();
    vault.delete("pki/issuer/second").await;
    conclave
        .write("pki/config/issuers", json!({"default": "second"}))
        .await;
    import.report(&[], 5).await.assert_statuses(&[
        ("pki/roles/web", "updated"),
        ("pki/roles/unstored", "still_active"),
        ("pki/config/issuers", "conflict"),
        (&format!("pki/issuer/{}", text(&second)), "deleted_at_source"),
    ]);
    let report = import
        .report(&["--prune", "--keep", "pki/config/issuers"], 0)
        .await;
    assert_eq!(report.status("pki/roles/unstored"), "pruned");
    assert_eq!(conclave.status("pki/roles/unstored").await, 404);
    assert_eq!(conclave.read("pki/config/issuers").await["default"], second);
}
