//! HashiCorp's Vault Agent and Vault Proxy log in again after their tokens are revoked.

use super::start;
use conclave_testkit::{TIMEOUT, TestCluster, eventually, programs::assert_succeeded};
use serde_json::json;
use std::{fs, path::Path};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    process::{Child, Command},
};

#[tokio::test]
#[ignore = "it needs HashiCorp's vault program: make references"]
async fn agent_and_proxy_log_in_again_after_revocation() {
    let installed =
        std::process::Command::new(conclave_testkit::repository().join("scripts/install-vault-server"))
            .output();
    let program = assert_succeeded("installing vault", &installed.expect("the script runs"));
    let (cluster, root) = start().await;
    root.write_policy("app", r#"path "secret/data/app" { capabilities = ["read"] }"#)
        .await;
    // With this TTL, no renewal during the test can reveal that a token is revoked.
    let role = json!({"role_id": "app-id", "token_policies": "app", "token_ttl": "1h"});
    root.post("auth/approle/role/app", role).await.expect(204);
    let secret_id = json!({"secret_id": "app-secret"});
    root.post("auth/approle/role/app/custom-secret-id", secret_id)
        .await
        .expect(200);
    root.put("app", json!({"password": "before"})).await;

    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = temporary.path();
    fs::write(directory.join("role-id"), "app-id").expect("the file is written");
    fs::write(directory.join("secret-id"), "app-secret").expect("the file is written");
    let (rendered, socket) = (directory.join("rendered"), directory.join("proxy.sock"));
    let template = format!(
        r#"template_config {{ static_secret_render_interval = "1s" }}
        template {{
          contents = "{{{{ with secret \"secret/data/app\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}"
          destination = {rendered:?}
        }}"#
    );
    let listener = format!(
        r#"api_proxy {{ use_auto_auth_token = true }}
        listener "unix" {{ address = {socket:?} tls_disable = true }}"#
    );
    let _agent = spawn(program.trim_end(), "agent", &template, &cluster, directory);
    let _proxy = spawn(program.trim_end(), "proxy", &listener, &cluster, directory);
    wait_for_password("before", &rendered, &socket).await;

    root.post("sys/leases/revoke-prefix/auth/approle", json!({}))
        .await
        .expect(204);
    root.put("app", json!({"password": "after"})).await;
    wait_for_password("after", &rendered, &socket).await;
}

/// Starts `vault agent` or `vault proxy` with AppRole auto-auth. The process is killed when the result is dropped.
fn spawn(program: &str, subcommand: &str, settings: &str, cluster: &TestCluster, directory: &Path) -> Child {
    let (address, ca) = (cluster.api(0), cluster.layout().ca_certificate());
    let (role_id, secret_id) = (directory.join("role-id"), directory.join("secret-id"));
    let config = format!(
        r#"vault {{ address = {address:?} ca_cert = {ca:?} }}
        auto_auth {{
          method "approle" {{
            config = {{
              role_id_file_path = {role_id:?}
              secret_id_file_path = {secret_id:?}
              remove_secret_id_file_after_reading = false
            }}
          }}
        }}
        {settings}"#
    );
    let file = directory.join(format!("{subcommand}.hcl"));
    fs::write(&file, config).expect("the file is written");
    let mut command = Command::new(program);
    command.args([subcommand, "-log-level=warn", "-config"]).arg(file);
    command.env_clear().env("HOME", directory).kill_on_drop(true);
    command.spawn().expect("vault starts")
}

async fn wait_for_password(password: &str, rendered: &Path, socket: &Path) {
    let expect = |text: std::io::Result<String>| match text {
        Ok(text) if text.contains(password) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    eventually("the agent renders the password", TIMEOUT, async || {
        expect(fs::read_to_string(rendered))
    })
    .await;
    eventually("the proxy returns the password", TIMEOUT, async || {
        expect(read_through(socket).await)
    })
    .await;
}

async fn read_through(socket: &Path) -> std::io::Result<String> {
    let mut stream = UnixStream::connect(socket).await?;
    let request = "GET /v1/secret/data/app HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
