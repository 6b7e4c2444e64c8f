//! The report names what differs from a real Vault, once for each cause and already in a dry run.

use super::company::Company;
use serde_json::json;

#[tokio::test]
async fn a_dry_run_names_what_the_real_run_finds_and_the_server_settings() {
    let Some(company) = Company::start().await else {
        return;
    };
    let (import, vault) = (company.import(), &company.vault.root);
    let large = json!({"text": "x".repeat(600_000), "more": "x".repeat(600_000)});
    vault.write("secret/data/large", json!({"data": large})).await;
    vault.write("legacy/large", large).await;
    vault
        .write(
            "auth/userpass/users/job",
            json!({"password": "HIDDEN", "token_type": "batch"}),
        )
        .await;
    vault
        .write(
            "sys/audit/file",
            json!({"type": "file", "options": {"file_path": "discard"}}),
        )
        .await;
    vault
        .write(
            "sys/config/cors",
            json!({"allowed_origins": "https://ui.example.org"}),
        )
        .await;
    vault
        .write(
            "sys/config/auditing/request-headers/x-team",
            json!({"hmac": false}),
        )
        .await;

    let mut warnings = Vec::new();
    for options in [&["--dry-run"][..], &[]] {
        let report = import.report(options, 5).await;
        report.assert_statuses(&[
            ("secret/large", "rejected"),
            ("legacy/large", "rejected"),
            ("sys/audit/file", "not_copied"),
            ("sys/config/cors", "unsupported"),
            ("sys/config/auditing/request-headers/x-team", "unsupported"),
        ]);
        assert_eq!(
            report.json["counts"]["other"],
            json!({"unsupported": 2, "not_copied": 1})
        );
        warnings.push(report.entry("objects", "auth/userpass/users/job")["detail"].clone());
    }
    assert!(
        warnings[0] == warnings[1] && warnings[0].to_string().contains("batch"),
        "{warnings:?}"
    );
    // Terraform plans a change if the options differ.
    let options = |mounts: serde_json::Value| mounts["legacy/"]["options"].clone();
    assert_eq!(
        options(company.conclave.read("sys/mounts").await),
        options(vault.read("sys/mounts").await)
    );

    let service = json!({"token_type": "service"});
    company.conclave.write("auth/userpass/users/job", service).await;
    assert_eq!(
        import
            .report(&["--dry-run"], 5)
            .await
            .verdict("auth/userpass/users/job"),
        "wider"
    );
}

#[tokio::test]
async fn a_difference_in_lists_has_one_row_and_only_if_the_path_can_be_listed() {
    let Some(company) = Company::start().await else {
        return;
    };
    let (import, vault) = (company.import(), &company.vault.root);
    let rules = [
        ("secret/*", "list"),
        ("secret/detailed-metadata*", "deny"),
        ("secret/data/hr/*", "deny"),
        ("secret/metadata/hr/*", "deny"),
        ("missing/*", "read"),
        ("missing/team/*", "list"),
    ];
    vault.write_policy("staff-lists", &rules).await;
    for number in 0..5 {
        vault
            .write(
                "identity/entity",
                json!({"name": format!("user-{number}"), "policies": ["staff-lists"]}),
            )
            .await;
    }
    let text = import.text(&["--dry-run"], 0).await;
    let rows: Vec<&str> = text
        .lines()
        .filter(|line| line.contains("trailing slash"))
        .collect();
    let [row] = rows[..] else { panic!("{text}") };
    assert_eq!(
        row.split_whitespace().take(2).collect::<Vec<_>>(),
        ["narrower", "5"]
    );
    assert!(
        row.contains("loses list on secret/metadata/hr/: policy staff-lists "),
        "{row}"
    );

    // An entity with a generated name is described by its alias.
    vault
        .write("auth/userpass/users/eve", json!({"password": "HIDDEN"}))
        .await;
    let login = vault
        .with_token("")
        .write("auth/userpass/login/eve", json!({"password": "HIDDEN"}))
        .await;
    let entity = json!({"id": login["auth"]["entity_id"], "policies": ["staff-lists"]});
    vault.write("identity/entity", entity).await;
    let permissions = import.report(&["--dry-run"], 0).await.json["permissions"].to_string();
    assert!(
        permissions.contains("alias eve at auth/userpass loses list"),
        "{permissions}"
    );
}

#[tokio::test]
async fn a_wildcard_that_gives_more_through_a_route_that_vault_lacks_is_wider() {
    let Some(company) = Company::start().await else {
        return;
    };
    let vault = &company.vault.root;
    let rule =
        |path: &str, capabilities: &[&str]| format!("path {path:?} {{ capabilities = {capabilities:?} }}\n");
    let (kv, sys) = (
        rule("secret/*", &["read", "list"]),
        rule("sys/*", &["update", "sudo"]),
    );
    let cases = [
        (kv.clone(), None),
        (kv.clone() + &rule("secret/metadata/hr*", &["deny"]), None),
        (
            kv.clone() + &rule("secret/metadata/hr*", &["list"]),
            Some("secret/detailed-metadata/"),
        ),
        (
            kv + &rule("secret/metadata/hr*", &["read"]),
            Some("secret/detailed-metadata/hr"),
        ),
        (
            rule("secret/*", &["list"]) + &rule("secret/detailed-metadata*", &["deny"]),
            None,
        ),
        (sys.clone(), None),
        (sys.clone() + &rule("sys/rotate", &["deny"]), None),
        (sys + &rule("sys/rotate", &["read"]), Some("sys/rotate/keyring")),
        (
            rule("sys/policies/acl/team-*", &["patch"]),
            Some("sys/policies/acl/team-"),
        ),
        (
            rule("sys/policies/acl/team-*", &["list"]),
            Some("sys/policies/acl/team-"),
        ),
    ];
    for (number, (policy, _)) in cases.iter().enumerate() {
        vault
            .write(
                &format!("sys/policies/acl/case-{number}"),
                json!({"policy": policy}),
            )
            .await;
        let user = json!({"password": "HIDDEN", "token_policies": format!("case-{number}")});
        vault
            .write(&format!("auth/userpass/users/case-{number}"), user)
            .await;
    }
    let report = company.import().report(&["--dry-run"], 5).await;
    for (number, (policy, gained)) in cases.iter().enumerate() {
        let finding = report.entry("permissions", &format!("auth/userpass/users/case-{number}"));
        assert_eq!(
            finding["verdict"] == "wider",
            gained.is_some(),
            "{policy}{finding}"
        );
        let detail = finding["detail"].as_str().unwrap_or_default();
        assert!(
            gained.is_none_or(
                |path| detail.contains(path) && detail.contains(&format!("policy case-{number} "))
            ),
            "{finding}"
        );
    }
}
