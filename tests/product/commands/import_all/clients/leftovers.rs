//! What has ended at the source since an earlier import, but not in Conclave.

use super::company::Company;
use serde_json::{Value, json};

/// Runs a command of the report, which has the form `conclave api write --namespace=root PATH FIELD=VALUE`.
async fn follow_advice(company: &Company, row: &Value) {
    let detail = row["detail"].as_str().expect("a detail");
    let (_, command) = detail
        .split_once("conclave api write --namespace=root ")
        .expect("a command");
    let (path, field) = command.split_once(' ').expect("a field");
    let (name, value) = field.split_once('=').expect("a value");
    company.conclave.write(path, json!({name: value})).await;
}

#[tokio::test]
async fn credentials_that_were_revoked_at_the_source_fail_later_runs() {
    let Some(company) = Company::start().await else {
        return;
    };
    let (import, vault, conclave) = (company.import(), &company.vault.root, &company.conclave);
    let create = async || {
        vault
            .write("auth/token/create", json!({"policies": ["default"]}))
            .await["auth"]
            .take()
    };
    let tokens = [create().await, create().await, create().await];
    let values: Vec<&Value> = tokens.iter().map(|token| &token["client_token"]).collect();
    let file = json!({"auth/approle/role/batch": {"secret_ids": ["HIDDEN-secret-batch"]}, "auth/token": {"tokens": values}});
    import
        .report(&["--credentials", &import.file(&file.to_string())], 0)
        .await;
    import.report(&["--prune"], 0).await;
    let blind = company.source_token(
        "blind",
        r#"path "auth/token/lookup-accessor" { capabilities = ["deny"] }"#,
    );
    assert_eq!(
        company
            .import_with(&blind.await)
            .report(&["--dry-run"], 4)
            .await
            .count("unreadable"),
        3
    );

    let secret_id = json!({"secret_id": "HIDDEN-secret-batch"});
    let accessor = vault
        .write("auth/approle/role/batch/secret-id/lookup", secret_id.clone())
        .await;
    vault
        .write("auth/approle/role/batch/secret-id/destroy", secret_id)
        .await;
    for token in &tokens[..2] {
        vault
            .write("auth/token/revoke", json!({"token": token["client_token"]}))
            .await;
    }
    let path = |directory: &str, accessor: &Value| {
        format!("{directory}/{}", accessor.as_str().expect("an accessor"))
    };
    let [revoked, accepted] = [0, 1].map(|index| path("auth/token", &tokens[index]["accessor"]));
    let destroyed = path(
        "auth/approle/role/batch/secret-id",
        &accessor["data"]["secret_id_accessor"],
    );
    let report = import.report(&["--prune", "--keep", &accepted], 5).await;
    assert_eq!(
        (report.count("still_active"), report.status(&accepted)),
        (2, "kept")
    );

    for path in [revoked, destroyed] {
        follow_advice(&company, report.entry("objects", &path)).await;
    }
    import.report(&["--prune"], 0).await;
    assert!(company.log_in(conclave, "batch").await.is_none());
    for (token, status) in values.iter().zip([403, 200, 200]) {
        let holder = conclave.with_token(token.as_str().expect("a token"));
        assert_eq!(holder.status("auth/token/lookup-self").await, status);
    }
}

#[tokio::test]
async fn a_version_that_was_destroyed_at_the_source_is_named_until_it_is_destroyed() {
    let Some(company) = Company::start().await else {
        return;
    };
    let (import, vault, conclave) = (company.import(), &company.vault.root, &company.conclave);
    for value in ["HIDDEN-1", "HIDDEN-2", "HIDDEN-3"] {
        vault
            .write("secret/data/leaked", json!({"data": {"password": value}}))
            .await;
    }
    import.report(&[], 0).await;
    vault
        .write("secret/destroy/leaked", json!({"versions": [1, 2]}))
        .await;
    let [first, second] = [1, 2].map(|version| format!("secret/leaked (version {version})"));
    let is_destroyed = async |version: &str| {
        conclave.read("secret/metadata/leaked").await["versions"][version]["destroyed"] == true
    };

    let options = ["--prune", "--destroy-versions", "--dry-run"];
    assert_eq!(import.report(&options, 0).await.status(&first), "pruned");
    let report = import.report(&["--prune"], 0).await;
    report.assert_statuses(&[(&first, "deleted_at_source"), (&second, "deleted_at_source")]);
    assert!(!is_destroyed("1").await);
    follow_advice(&company, report.entry("objects", &first)).await;
    assert!(is_destroyed("1").await && !is_destroyed("2").await);

    let report = import.report(&options[..2], 0).await;
    assert_eq!(report.json["counts"]["version"], json!({"pruned": 1}));
    assert!(is_destroyed("2").await && !is_destroyed("3").await);
    assert!(import.report(&[], 0).await.json["counts"]["version"].is_null());
}
