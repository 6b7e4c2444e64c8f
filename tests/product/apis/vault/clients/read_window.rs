//! Vault's CLI and Terraform's provider set a mount's `repeated_read_window` as an option.

use super::lab::{Lab, require};
use serde_json::{Value, json};

const CONFIGURATION: &str = r#"
terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}

variable "window" {}

resource "vault_mount" "hot" {
  path    = "hot"
  type    = "kv"
  options = { version = "2", repeated_read_window = var.window }
}
"#;

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn the_vault_cli_and_provider_set_the_window_without_drift() {
    let (installation, vault) = (require("opentofu"), require("vault-server"));
    let lab = Lab::without_mounts(&[
        ("auth/token/create", "update"),
        ("sys/mounts", "read"),
        ("sys/mounts/*", "create read update delete"),
        ("sys/conclave/audit", "read"),
    ])
    .await;
    let window_s = async |mount: &str| {
        let tuning = lab.root().get(&format!("sys/mounts/{mount}/tune")).await;
        tuning.expect(200).json()["data"]["repeated_read_window"].clone()
    };
    let tofu = |arguments: &str| lab.run(&installation.join("bin/tofu"), arguments);
    lab.write("main.tf", CONFIGURATION);
    // With this option OpenTofu contacts no registry.
    tofu(&format!("init -plugin-dir={}/plugins", installation.display()));
    for (window, expected_s) in [("1m", json!(60)), ("90", json!(90)), ("0", Value::Null)] {
        tofu(&format!("apply -auto-approve -no-color -var=window={window}"));
        tofu(&format!("plan -detailed-exitcode -no-color -var=window={window}"));
        assert_eq!(window_s("hot").await, expected_s);
    }

    for (arguments, expected_s) in [
        (
            "secrets enable -path=cli -options=repeated_read_window=10s kv",
            10,
        ),
        ("secrets tune -options=repeated_read_window=20s cli", 20),
        ("secrets tune -description=tuned cli", 20),
        ("write sys/mounts/cli/tune repeated_read_window=30s", 30),
    ] {
        lab.run(&vault, arguments);
        assert_eq!(window_s("cli").await, expected_s, "{arguments}");
    }
}
