//! `conclave login` at a real Vault 2.0.

use super::{Shell, aws::variables, ldap_login};
use crate::{
    aws::moto::{Moto, policy},
    github::mock::{GitHub, User},
    ldap::server::{Certificates, Directory},
    real_vault::RealServer,
};
use conclave_testkit::loopback::unique_address;
use serde_json::json;

#[tokio::test]
#[ignore = "downloads Vault"]
async fn each_method_logs_in_to_vault() {
    let (shell, address) = (Shell::new(), unique_address());
    let home = shell.home.path().display();
    Certificates::write(shell.home.path(), &address.ip().to_string());
    let listener = format!(
        "listener \"tcp\" {{\naddress = \"{address}\"\ncluster_address = \"{}\"\ntls_cert_file = \"{home}/server.pem\"\n\
         tls_key_file = \"{home}/server.key\"\n}}",
        unique_address()
    );
    shell.write("tls.hcl", &listener);
    let vault = RealServer::start_with(&[&format!("-config={home}/tls.hcl")]).await;
    let (directory, github) = (Directory::start().await, GitHub::start());
    let moto = Moto::start().await.expect("moto");
    github.set_organization(42, "acme");
    github.set_user("ghp_token", User::new(1, "Octocat", 42, &["Site Ops"]));
    let key = moto.create_user("ci", &policy(&["sts:GetCallerIdentity"])).await;
    let mut aws_config = moto.client_config().await;
    aws_config["iam_server_id_header_value"] = json!("prod");
    let aws_role = json!({
        "auth_type": "iam", "bound_iam_principal_arn": "arn:aws:iam::123456789012:user/ci", "resolve_aws_unique_ids": false,
        "token_policies": "app",
    });
    for kind in ["ldap", "github", "aws"] {
        vault
            .call("POST", &format!("sys/auth/{kind}"), json!({"type": kind}))
            .await;
    }
    for (path, body) in [
        ("ldap/config", directory.config()),
        ("ldap/groups/dev", json!({"policies": "app"})),
        (
            "github/config",
            json!({"organization": "acme", "base_url": github.base_url()}),
        ),
        ("github/map/teams/site-ops", json!({"value": "app"})),
        ("aws/config/client", aws_config),
        ("aws/role/ci", aws_role),
    ] {
        vault.call("POST", &format!("auth/{path}"), body).await;
    }
    for login in [
        ldap_login("alice"),
        "echo ghp_token | conclave login --method github".to_owned(),
        format!(
            "{} conclave login --method aws --aws-server-id prod",
            variables(&key)
        ),
    ] {
        let result = shell
            .json(&format!("{login} --addresses https://{address} --ca ca.pem"))
            .await;
        assert_eq!(result["policies"], json!(["app", "default"]), "{login}");
    }
}
