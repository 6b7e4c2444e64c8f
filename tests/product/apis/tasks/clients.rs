//! The official Vault CLI on the objects that the tasks create.

use super::{Fixture, assert_unchanged, issuer::Issuer};
use conclave_testkit::{prerequisites::install, programs::assert_succeeded};
use serde_json::{Value, json};
use tokio::process::Command;

/// Runs `vault` with these space-separated arguments, and returns its output.
async fn run_vault(fixture: &Fixture, program: &str, arguments: &str) -> String {
    let mut command = Command::new(program);
    command.env_clear().env("HOME", fixture.home.path());
    command.env("VAULT_ADDR", fixture.cluster.api(0));
    command.env("VAULT_CACERT", fixture.cluster.layout().ca_certificate());
    command.env("VAULT_TOKEN", fixture.root.token());
    command
        .args(arguments.split(' '))
        .current_dir(fixture.home.path());
    assert_succeeded(arguments, &command.output().await.expect("it runs"))
}

/// Terraform does the same after an import.
#[tokio::test]
async fn objects_that_the_vault_cli_reads_and_writes_back_stay_intact() {
    let Some(program) = install("vault-server").await else {
        return;
    };
    let fixture = Fixture::start().await;
    let vault = async |arguments: &str| run_vault(&fixture, &program, arguments).await;
    let issuer = Issuer::set_up(&fixture).await;
    let gitlab = format!(
        "--gitlab acme/shop --repository-id 42 --branch main --issuer {}",
        issuer.url()
    );
    let mut kinds = Vec::new();
    for (command, name, options) in [
        ("team", "payments", "--sso-group payments"),
        ("app", "batch", "--approle --secret-id-file secret-id"),
        ("app", "deploy", gitlab.as_str()),
    ] {
        let add = format!("{command} add {name} --read payments/ {options}");
        fixture.run(&add).await;
        let show = async || {
            let details = fixture.json(&format!("{command} show {name}")).await;
            details.get("app").unwrap_or(&details).clone()
        };
        let before = show().await;
        for object in before["objects"].as_array().expect("objects") {
            let [kind, path] = ["kind", "path"].map(|field| object[field].as_str().expect("text"));
            let response = vault(&format!("read -format=json {path}")).await;
            let mut response: Value = serde_json::from_str(&response).expect("JSON");
            if kind == "policy" {
                fixture.write_file(
                    "policy.hcl",
                    response["data"]["policy"].as_str().expect("a policy"),
                );
                vault(&format!("policy write {command}-{name} policy.hcl")).await;
            } else {
                // As in Vault, only the creation of an AppRole role may have this field.
                let data = response["data"].as_object_mut().expect("data");
                data.remove("local_secret_ids");
                fixture.write_file("object.json", json!(data).to_string());
                vault(&format!("write {path} @object.json")).await;
            }
            kinds.push(kind.to_owned());
        }
        let after = show().await;
        assert_eq!(
            (&after["state"], &after["objects"]),
            (&json!("complete"), &before["objects"])
        );
        if command == "team" {
            assert_unchanged(&fixture.json(&add).await);
        }
    }
    assert_eq!(kinds, ["policy", "group", "policy", "role", "policy", "role"]);
}
