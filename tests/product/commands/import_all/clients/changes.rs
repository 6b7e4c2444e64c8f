//! Imports into a cluster that already has objects of the same names, and imports after either side has changed.

use super::{
    company::Company,
    requests::{assert_no_wider_access, assert_same_access},
};
use serde_json::json;

#[tokio::test]
async fn a_conflict_blocks_what_depends_on_it_until_the_operator_chooses() {
    let Some(company) = Company::start().await else {
        return;
    };
    let (import, conclave) = (company.import(), &company.conclave);
    conclave
        .write_policy("no-billing", &[("apps/data/other/*", "deny")])
        .await;
    conclave.write_policy("default", &[("apps/data/*", "read")]).await;
    conclave
        .write("secret/data/roles/batch", json!({"data": {"password": "local"}}))
        .await;
    let credentials = company.credentials(&[]);
    let run = async |options: &[&str], exit_code| {
        let options = [options, &["--credentials", credentials.as_str()]].concat();
        import.report(&options, exit_code).await
    };

    run(&[], 5).await.assert_statuses(&[
        ("sys/policies/acl/default", "conflict"),
        ("sys/policies/acl/no-billing", "conflict"),
        ("secret/roles/batch", "conflict"),
        ("auth/kubernetes/role/web", "blocked"),
        ("auth/userpass/users/bob", "blocked"),
    ]);
    // It is the only caller without the `default` policy.
    assert_eq!(assert_no_wider_access(&company).await, ["reports"]);
    assert_eq!(
        conclave.read("secret/data/roles/batch").await["data"]["password"],
        "local"
    );

    // Keeping Conclave's text ends the conflict, but not the comparison.
    let choices = [
        "--overwrite",
        "sys/policies/acl/default",
        "--keep",
        "sys/policies/acl/no-billing",
    ];
    let report = run(&choices, 5).await;
    assert_eq!(report.status("sys/policies/acl/no-billing"), "kept");
    assert_eq!(report.verdict("auth/approle/role/batch"), "wider");
    assert_eq!(report.verdict("auth/oidc/role/staff"), "wider");
    let admitted = assert_no_wider_access(&company).await;
    assert!(
        admitted.contains(&"bob") && !admitted.contains(&"batch"),
        "{admitted:?}"
    );

    run(
        &[
            "--overwrite",
            "sys/policies/acl/no-billing",
            "--overwrite",
            "secret/roles/*",
        ],
        0,
    )
    .await;
    assert_same_access(&company).await;
}

#[tokio::test]
async fn a_second_run_follows_the_source_and_prunes_only_what_it_created() {
    let Some(company) = Company::start().await else {
        return;
    };
    let (import, vault, conclave) = (company.import(), &company.vault.root, &company.conclave);
    import
        .report(&["--credentials", &company.credentials(&[])], 0)
        .await;

    vault
        .write("apps/data/shop/db", json!({"data": {"password": "HIDDEN-4"}}))
        .await;
    vault.write_policy("legacy", &[("legacy/*", "read")]).await;
    vault
        .write("auth/kubernetes/role/worker", json!({"token_ttl": "5m"}))
        .await;
    let report = import.report(&[], 0).await;
    assert_eq!(
        (report.count("created"), report.count("updated")),
        (0, 3),
        "{}",
        report.json
    );
    assert_same_access(&company).await;

    // A change in Conclave is never overwritten silently.
    conclave
        .write("auth/kubernetes/role/worker", json!({"token_ttl": "7m"}))
        .await;
    assert_eq!(
        import.report(&[], 5).await.status("auth/kubernetes/role/worker"),
        "conflict"
    );
    assert_eq!(
        conclave.read("auth/kubernetes/role/worker").await["token_ttl"],
        420
    );
    import
        .report(&["--overwrite", "auth/kubernetes/role/worker"], 0)
        .await;

    vault
        .write("identity/entity/name/batch", json!({"disabled": true}))
        .await;
    import.report(&["--dry-run"], 0).await;
    import.report(&[], 0).await;
    assert!(company.log_in(conclave, "batch").await.is_none());

    vault.delete("apps/metadata/blog/public").await;
    vault.delete("sys/policies/acl/directory-admin").await;
    conclave
        .write("apps/data/only/here", json!({"data": {"a": "b"}}))
        .await;
    conclave.write_policy("only-here", &[("apps/*", "read")]).await;
    import.report(&[], 0).await.assert_statuses(&[
        ("apps/blog/public", "deleted_at_source"),
        ("sys/policies/acl/directory-admin", "deleted_at_source"),
    ]);
    vault.delete("auth/cert/certs/gateway").await;
    assert_eq!(
        import.report(&[], 5).await.status("auth/cert/certs/gateway"),
        "still_active"
    );

    // Without a complete listing, a missing secret may only be hidden.
    let hidden = r#"path "apps/metadata/billing*" { capabilities = ["deny"] }"#;
    let partial = company.import_with(&company.source_token("partial", hidden).await);
    assert!(!partial.output(&["--prune"]).await.status.success());
    for name in ["blog/public", "billing/db"] {
        assert_eq!(conclave.status(&format!("apps/data/{name}")).await, 200);
    }

    import.report(&["--prune"], 0).await;
    assert!(company.log_in(conclave, "gateway").await.is_none());
    for (path, status) in [
        ("apps/data/blog/public", 404),
        ("sys/policies/acl/directory-admin", 404),
        ("apps/data/only/here", 200),
        ("sys/policies/acl/only-here", 200),
    ] {
        assert_eq!(conclave.status(path).await, status, "{path}");
    }
    conclave
        .write("apps/undelete/blog/public", json!({"versions": [1]}))
        .await;
    assert_eq!(
        conclave.read("apps/data/blog/public").await["data"]["password"],
        "HIDDEN-public"
    );

    // A policy is not pruned while it restricts one of Conclave's own users.
    let user = json!({"password": "local", "token_policies": "apps,no-billing"});
    conclave.write("auth/userpass/users/local", user).await;
    vault.delete("sys/policies/acl/no-billing").await;

    import.output(&["--prune"]).await;
    let login = conclave
        .with_token("")
        .write("auth/userpass/login/local", json!({"password": "local"}))
        .await;
    let local = conclave.with_token(login["auth"]["client_token"].as_str().expect("a token"));
    assert_eq!(local.status("apps/data/shop/db").await, 200);
    assert_eq!(local.status("apps/data/billing/db").await, 403);
}
