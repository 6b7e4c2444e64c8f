//! `conclave identity`. The manual's examples cover more of it.

use super::{Oidc, text};
use conclave_testkit::{
    TestCluster,
    programs::{assert_succeeded, examples::run_page},
    vault::Vault,
};
use serde_json::{Value, json};
use std::{fs, process::Output};

fn run(cluster: &TestCluster, line: &str) -> Output {
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn json_of(cluster: &TestCluster, line: &str) -> Value {
    let output = assert_succeeded(line, &run(cluster, &format!("--json identity {line}")));
    serde_json::from_str(&output).expect("JSON")
}

#[track_caller]
fn assert_fails(cluster: &TestCluster, line: &str, code: i32, reason: &str) {
    let output = run(cluster, &format!("identity {line}"));
    let is_expected =
        output.status.code() == Some(code) && String::from_utf8_lossy(&output.stderr).contains(reason);
    assert!(is_expected && output.stdout.is_empty(), "{line}: {output:?}");
}

#[tokio::test]
async fn the_cli_sets_up_issues_and_verifies_tokens() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let oidc = Oidc::new(&Vault::root(&cluster), "");
    let user = oidc.log_in().await;
    json_of(&cluster, "key set k --algorithm EdDSA");
    json_of(&cluster, "key set k --rotation-period 12h");
    json_of(
        &cluster,
        "role set r --key k --audience service --claim id=identity.entity.id",
    );
    let role = json_of(&cluster, "role set r --ttl 5m");
    assert_eq!(
        role,
        json!({"key": "k", "client_id": "service", "ttl": 300, "template": r#"{ "id": {{identity.entity.id}} }"#})
    );
    let issuer = json_of(&cluster, "issuer https://secrets.example/");
    assert_eq!(
        issuer["effective_issuer"],
        "https://secrets.example/v1/identity/oidc"
    );

    assert_fails(&cluster, "token r", 2, "conclave login");
    let mut command = cluster.command_as(None);
    command
        .env("CONCLAVE_TOKEN", user.client.token())
        .args(["identity", "token", "r"]);
    let file = cluster.path().join("identity-token");
    fs::write(
        &file,
        assert_succeeded("token", &command.output().expect("it runs")),
    )
    .expect("a file");
    let verify = format!("verify --file {}", file.display());
    assert_eq!(json_of(&cluster, &verify)["claims"]["id"], user.entity_id);
    assert_fails(&cluster, &format!("{verify} --audience other"), 5, "audience");
    json_of(&cluster, "key rotate k");
    json_of(&cluster, &verify);
    let newer_token = oidc.token(&user, "r").await;
    json_of(&cluster, "key rotate k --revoke --yes");
    assert!(oidc.fault(&newer_token).await.contains("signature"));
    json_of(&cluster, &verify);
    json_of(&cluster, "key rotate k --revoke-all --yes");
    assert_fails(&cluster, &verify, 5, "signature");

    assert_eq!(json_of(&cluster, "key list")["k"]["algorithm"], "EdDSA");
    assert_fails(&cluster, "key remove k --yes", 5, "roles: r");
    json_of(&cluster, "role remove r --yes");
    json_of(&cluster, "key remove k --yes");
    assert_fails(&cluster, "key show k", 3, "there is no key k");
}

#[tokio::test]
async fn the_cli_registers_a_client_for_a_group() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let oidc = Oidc::new(&root, "");
    oidc.write("key/k", json!({"algorithm": "ES256", "allowed_client_ids": "*"}))
        .await;
    oidc.write("scope/email", json!({"template": r#"{"email": "own"}"#}))
        .await;
    oidc.write("provider/tools", json!({"issuer": "https://id.example"}))
        .await;
    let group = root
        .post("identity/group", json!({"name": "platform"}))
        .await
        .expect(200)
        .json();

    let add = "client add grafana --provider tools --redirect-uri https://grafana.example/login";
    assert_fails(&cluster, &format!("{add} --key k"), 2, "--group");
    assert_fails(
        &cluster,
        &format!("{add} --key k --group none"),
        3,
        "there is no group none",
    );
    assert_fails(
        &cluster,
        &format!("{add} --key none --group platform"),
        5,
        "does not exist",
    );
    root.get("identity/oidc/assignment/client-grafana")
        .await
        .expect(404);
    let settings = json_of(&cluster, &format!("{add} --key k --group platform"));
    let client = oidc.read("client/grafana").await;
    assert_eq!(settings["client_secret"], text(&client["client_secret"]));
    assert_eq!(
        settings["issuer"],
        "https://id.example/v1/identity/oidc/provider/tools"
    );
    assert_eq!(client["assignments"], json!(["client-grafana"]));
    assert_eq!(
        oidc.read("assignment/client-grafana").await["group_ids"],
        json!([group["data"]["id"]])
    );
    let provider = oidc.read("provider/tools").await;
    assert_eq!(provider["allowed_client_ids"], json!([client["client_id"]]));
    assert_eq!(provider["scopes_supported"].as_array().map(Vec::len), Some(3));
    assert_eq!(oidc.read("scope/email").await["template"], r#"{"email": "own"}"#);

    assert_fails(&cluster, &format!("{add} --everyone"), 5, "client update");
    let updated = json_of(
        &cluster,
        "client add grafana --provider tools --update --redirect-uri https://new.example/login",
    );
    assert_eq!(
        [&updated["client_id"], &updated["assignments"]],
        [&client["client_id"], &client["assignments"]]
    );
    assert!(json_of(&cluster, "client show grafana")["client_secret"].is_null());
    assert_ne!(
        text(&json_of(&cluster, "client rotate-secret grafana --yes")["client_secret"]),
        client["client_secret"]
    );
    json_of(&cluster, "client remove grafana --yes");
    assert_eq!(json_of(&cluster, "client list"), json!({}));
    root.get("identity/oidc/assignment/client-grafana")
        .await
        .expect(404);
}

#[tokio::test]
async fn the_examples_of_the_manual_work() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    run_page(&cluster, "docs/identity-tokens.md", &[]);
}
