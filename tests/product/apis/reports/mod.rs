//! The reports: `examples` tests `exposure`, `consumers` and the CLI case by case, and `random_history` compares
//! all four with a naive scan. `rotation` tests when a value counts as replaced, `credentials` which credentials are
//! followed, and `holders` the roles, people and replicas in `access` and `consumers`. `counted_reads` tests mounts
//! that count repeated reads, and `past_access` the `access` report for a past time.

mod counted_reads;
mod credentials;
mod examples;
mod history;
mod holders;
mod past_access;
mod random_history;
mod rejected;
mod rotation;

use conclave_client::Client;
use conclave_proto::reports::{ReportLine, ReportRequest, ReportRow, ReportSummary};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Value, json};

/// Runs a report as the administrator, and returns its rows.
async fn rows<Row: ReportRow>(cluster: &TestCluster, request: &ReportRequest) -> Vec<Row> {
    report(&cluster.client(), request).await.0
}

async fn report<Row: ReportRow>(client: &Client, request: &ReportRequest) -> (Vec<Row>, ReportSummary) {
    let mut report = client.report::<Row>(request).await.expect("the report starts");
    let (mut rows, mut summary) = (Vec::new(), None);
    while let Some(line) = report.next().await.expect("the report completes") {
        match line {
            ReportLine::Row(row) => rows.push(row),
            ReportLine::Summary(last) => summary = Some(*last),
            _ => {}
        }
    }
    let summary = summary.expect("a summary");
    assert_eq!(summary.rows, rows.len() as u64);
    (rows, summary)
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn about_identity(identity: &str) -> ReportRequest {
    let mut request = ReportRequest::default();
    request.selection.identity = Some(identity.to_owned());
    request
}

fn about_secret(secret: &str) -> ReportRequest {
    let mut request = ReportRequest::default();
    request.selection.secret = Some(secret.to_owned());
    request
}

/// Creates the user `ada` with the policies `wide` (all secrets) and `narrow` (reading `s0`). Both allow creating
/// tokens.
async fn create_ada(root: &Vault) {
    let tokens = r#"path "auth/token/create" { capabilities = ["update"] }"#;
    let wide = r#"path "secret/data/*" { capabilities = ["create", "read", "update"] }"#;
    let narrow = r#"path "secret/data/s0" { capabilities = ["read"] }"#;
    root.write_policy("wide", &format!("{tokens}\n{wide}")).await;
    root.write_policy("narrow", &format!("{tokens}\n{narrow}")).await;
    root.post("sys/auth/userpass", json!({ "type": "userpass" }))
        .await
        .expect(204);
    let user = json!({ "password": "correct horse", "token_policies": ["wide", "narrow"] });
    root.post("auth/userpass/users/ada", user).await.expect(204);
}

/// Logs in as `ada`. Returns a client with the new token, and its accessor.
async fn log_in(root: &Vault) -> (Vault, String) {
    let body = json!({ "password": "correct horse" });
    let response = root.with("").post("auth/userpass/login/ada", body).await;
    let auth = &response.expect(200).json()["auth"];
    let field = |name: &str| auth[name].as_str().expect("a string").to_owned();
    (root.with(&field("client_token")), field("accessor"))
}
