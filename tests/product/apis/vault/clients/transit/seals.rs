//! A Vault server and a second Conclave cluster that unseal with a transit key.

use super::{Lab, documented_hcl, require, succeed};
use crate::services::seal_providers::{
    clients::{set_slot, use_only_slot},
    moto::write_private,
};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, loopback::unique_address};
use reqwest::Response;
use serde_json::{Value, json};
use std::{fs::File, net::SocketAddr, path::Path, process::Command};
use tokio::process::Child;

const RULES: [(&str, &str); 2] = [
    ("transit/encrypt/unseal", "update"),
    ("transit/decrypt/unseal", "update"),
];

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn a_vault_server_unseals_after_restarts_and_a_rotation() {
    let program = require("vault-server");
    let mut lab = Lab::start(&RULES).await;
    lab.manage("unseal", json!({})).await;
    let server = VaultServer::spawn(&lab, &program);
    server.wait_for("sys/seal-status").await;
    let init = "operator init -recovery-shares=1 -recovery-threshold=1 -format=json";
    let keys: Value = serde_json::from_str(&succeed(&mut server.cli(init))).expect("JSON");
    let root_token = keys["root_token"].as_str().expect("a token");
    server.wait_for("sys/health").await;
    succeed(
        server
            .cli("write cubbyhole/app password=hunter2")
            .env("VAULT_TOKEN", root_token),
    );
    server.kill().await;

    let restart = async |lab: &Lab| {
        let server = VaultServer::spawn(lab, &program);
        server.wait_for("sys/health").await;
        let mut read = server.cli("read -field=password cubbyhole/app");
        assert_eq!(succeed(read.env("VAULT_TOKEN", root_token)), "hunter2");
        server.kill().await;
    };
    lab.fail_over().await;
    restart(&lab).await;
    lab.rotate("unseal").await;
    // Vault encrypts its keys with the new version when it unseals.
    restart(&lab).await;
    lab.retire_first_version("unseal").await;
    restart(&lab).await;

    let token = lab
        .root()
        .post("auth/token/lookup", json!({"token": lab.token}))
        .await;
    let token = token.expect(200).json();
    assert!(
        token["data"]["last_renewal_time"].is_u64(),
        "it was not renewed: {token}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it runs with the other transit clients: make clients"]
async fn another_conclave_cluster_unseals_after_a_rotation() {
    let mut lab = Lab::start(&RULES).await;
    lab.manage("unseal", json!({})).await;
    write_private(&lab.path("token"), &lab.token);
    let slot = |lab: &Lab| {
        json!({
            "address": lab.address(),
            "authority": lab.cluster.layout().ca_certificate(),
            "key": "unseal",
            "token_file": lab.path("token"),
        })
    };
    let mut dependent = TestCluster::builder().nodes(1).start().await;
    set_slot(&mut dependent, "transit", "central", &slot(&lab));
    use_only_slot(&mut dependent, "central").await;

    lab.fail_over().await;
    lab.rotate("unseal").await;
    set_slot(&mut dependent, "transit", "central", &slot(&lab));
    dependent.kill(0).await;
    dependent.restart(0).await;
    let secret = dependent.client().get("app/before", None).await;
    assert_eq!(*secret.expect("it is decrypted").value, b"value");
}

/// A Vault server with the manual's `seal` block, and its storage in the lab's directory.
struct VaultServer<'a> {
    lab: &'a Lab,
    program: &'a Path,
    address: SocketAddr,
    process: Child,
}

impl<'a> VaultServer<'a> {
    fn spawn(lab: &'a Lab, program: &'a Path) -> Self {
        let (address, ca) = (unique_address(), lab.cluster.layout().ca_certificate());
        let seal = documented_hcl("Vault's auto-unseal");
        let (example_address, example_ca) =
            ("https://conclave.example.com:8200", "/etc/vault/conclave-ca.pem");
        assert!(seal.contains(example_address), "{seal}");
        let seal = seal
            .replace(example_address, &lab.address())
            .replace(example_ca, &ca.display().to_string());
        let configuration = format!(
            r#"{seal}
            disable_mlock = true
            storage "file" {{ path = "storage" }}
            listener "tcp" {{ address = "{address}" tls_disable = true }}"#
        );
        lab.write("vault.hcl", &configuration);
        let log = File::create(lab.path("vault.log")).expect("the log is created");
        let mut command = lab.command(program, "server -config=vault.hcl");
        // These would override the block.
        command.env_remove("VAULT_ADDR").env_remove("VAULT_CACERT");
        command
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log);
        let process = tokio::process::Command::from(command).kill_on_drop(true).spawn();
        Self {
            lab,
            program,
            address,
            process: process.expect("Vault starts"),
        }
    }

    /// Waits until a path below `/v1/` returns 200.
    async fn wait_for(&self, path: &str) {
        let (http, url) = (
            self.lab.cluster.http(None),
            format!("http://{}/v1/{path}", self.address),
        );
        eventually(path, TIMEOUT, async || {
            let response = http.get(&url).send().await.and_then(Response::error_for_status);
            response
                .map(drop)
                .map_err(|error| format!("{error}\n{}", self.lab.read("vault.log")))
        })
        .await;
    }

    /// Vault's CLI for this server, without a token.
    fn cli(&self, arguments: &str) -> Command {
        let mut command = self.lab.command(self.program, arguments);
        command
            .env("VAULT_ADDR", format!("http://{}", self.address))
            .env_remove("VAULT_TOKEN");
        command
    }

    async fn kill(mut self) {
        self.process.kill().await.expect("Vault exits");
    }
}
