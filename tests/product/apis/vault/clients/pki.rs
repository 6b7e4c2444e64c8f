//! Terraform's Vault provider and Vault Agent get certificates from the PKI engine, also after the leader was killed.

use super::lab::{Lab, assert_fails, require, succeed};
use conclave_testkit::{TIMEOUT, eventually, programs::interop};
use serde_json::json;
use std::{fs, path::Path, process::Command};

/// `openssl verify` with the lab's `root.pem`, and these further arguments.
fn verification(lab: &Lab, arguments: &str) -> Command {
    let arguments = format!("verify -no-CApath -no-CAstore -CAfile root.pem {arguments}");
    let mut command = lab.command(Path::new("openssl"), &arguments);
    command.env("PATH", std::env::var_os("PATH").expect("a PATH"));
    command
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn the_vault_provider_applies_a_hierarchy_without_drift() {
    const ALL: &str = "create read update patch delete list";
    let installation = require("opentofu");
    let mut lab = Lab::without_mounts(&[
        ("auth/token/create", "update"),
        ("sys/mounts", "read"),
        ("sys/mounts/*", ALL),
        ("pki-root/*", ALL),
        ("pki/*", ALL),
        ("ssh/*", ALL),
    ])
    .await;
    let tofu = |lab: &Lab, arguments: &str| lab.run(&installation.join("bin/tofu"), arguments);
    let apply = |lab: &Lab, name: &str| {
        let options = format!("-no-color -var=common_name={name}.example.com");
        tofu(lab, &format!("apply -auto-approve {options}"));
        tofu(lab, &format!("plan -detailed-exitcode {options}"));
        lab.write(&format!("{name}.pem"), &tofu(lab, "output -raw certificate"));
    };
    fs::copy(interop("vault-opentofu/pki.tf"), lab.path("main.tf")).expect("the file is copied");
    // With this option OpenTofu contacts no registry.
    tofu(
        &lab,
        &format!("init -plugin-dir={}/plugins", installation.display()),
    );
    apply(&lab, "first");
    for name in ["root", "intermediate"] {
        lab.write(
            &format!("{name}.pem"),
            &tofu(&lab, &format!("output -raw {name}")),
        );
    }

    // Replacing the certificate revokes the first one.
    lab.fail_over().await;
    apply(&lab, "second");
    let crl = lab.root().get("pki/cert/crl").await.expect(200).json();
    lab.write("crl.pem", crl["data"]["certificate"].as_str().expect("PEM"));
    let verify = |name: &str| {
        let options = "-untrusted intermediate.pem -crl_check -CRLfile crl.pem -purpose sslserver";
        verification(
            &lab,
            &format!("{options} -verify_hostname {name}.example.com {name}.pem"),
        )
    };
    succeed(&mut verify("second"));
    assert_fails(&mut verify("first"), "certificate revoked");

    tofu(&lab, "destroy -auto-approve -no-color");
    let mounts = lab.root().get("sys/mounts").await.expect(200).json();
    assert!(mounts["data"].get("pki/").is_none(), "{mounts}");
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn vault_agent_renews_a_certificate() {
    let program = require("vault-server");
    let mut lab = Lab::without_mounts(&[("pki/issue/web", "update")]).await;
    let root = lab.root();
    root.post("sys/mounts/pki", json!({"type": "pki"}))
        .await
        .expect(204);
    let issuer = json!({"common_name": "Root", "key_type": "ec"});
    let issuer = root
        .post("pki/root/generate/internal", issuer)
        .await
        .expect(200)
        .json();
    lab.write("root.pem", issuer["data"]["certificate"].as_str().expect("PEM"));
    let role = json!({"allow_any_name": true, "key_type": "ec", "ttl": "10s", "not_before_duration": "1s"});
    root.post("pki/roles/web", role).await.expect(200);

    lab.write("token", &lab.token);
    lab.write(
        "agent.hcl",
        r#"auto_auth {
          method "token_file" { config = { token_file_path = "token" } }
        }
        template {
          contents = "{{ with pkiCert \"pki/issue/web\" \"common_name=web.example.com\" }}{{ .Cert }}{{ .CA }}{{ .Key }}{{ end }}"
          destination = "web.pem"
        }"#,
    );
    let mut certificates: Vec<String> = Vec::new();
    // The second agent starts from the first one's file, at another node.
    for is_second in [false, true] {
        if is_second {
            lab.fail_over().await;
        }
        let command = lab.command(&program, "agent -log-level=warn -config agent.hcl");
        let agent = tokio::process::Command::from(command).kill_on_drop(true).spawn();
        let mut agent = agent.expect("vault starts");
        for _ in 0..2 {
            let rendered = eventually("the agent writes a new certificate", TIMEOUT, async || {
                let text = fs::read_to_string(lab.path("web.pem")).map_err(|error| error.to_string())?;
                if certificates.contains(&text) {
                    return Err("it is unchanged".to_owned());
                }
                Ok(text)
            })
            .await;
            assert!(rendered.contains("BEGIN EC PRIVATE KEY"), "the key is missing");
            lab.write("rendered.pem", &rendered);
            succeed(&mut verification(
                &lab,
                "-verify_hostname web.example.com rendered.pem",
            ));
            certificates.push(rendered);
        }
        agent.kill().await.expect("the agent stops");
    }
}
