//! A developer's session at a terminal: three nodes, single sign-on through npm's `oidc-provider`, and failures in between.

use super::{assert_contains, expect_exit};
use conclave_testkit::{
    BINARY, TIMEOUT, TestCluster, eventually,
    programs::{self, interop},
    providers::enable,
    repository, skip,
    terminal::Terminal,
    vault::Vault,
};
use serde_json::json;
use std::{
    env, fs,
    process::{Command, Stdio},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};

const POLICY: &str = r#"
path "secret/data/app/dev/*" { capabilities = ["create", "read", "update"] }
path "secret/metadata/app/dev/*" { capabilities = ["read", "list"] }
"#;

/// A person with an empty home directory, a browser, and no credential.
struct Developer {
    home: TempDir,
}

impl Developer {
    async fn start(&self, arguments: &[&str]) -> Terminal {
        let mut environment = Command::new(*BINARY);
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CONCLAVE_")) {
            environment.env_remove(name);
        }
        environment
            .current_dir(self.home.path())
            .env("CONCLAVE_CONTEXTS_FILE", self.home.path().join("contexts.toml"))
            .env("CONCLAVE_DEVICE_DIR", self.home.path().join("device"))
            .env("BROWSER", "node browser.mjs ada")
            .env("NO_COLOR", "1");
        Terminal::start(&environment, arguments).await
    }

    /// Types a command with space-separated arguments, and asserts its exit code and parts of its output.
    async fn expect(&self, line: &str, code: i32, parts: &[&str]) {
        let arguments: Vec<&str> = line.split(' ').collect();
        let (screen, exited) = self.start(&arguments).await.wait_for_exit().await;
        assert_eq!(exited, code, "{line}: {screen}");
        assert_contains(&screen, parts);
    }
}

/// Starts the provider, and enables the auth method for it.
async fn start_provider(root: &Vault) -> Child {
    programs::run(
        "install",
        Command::new(repository().join("scripts/install-oidc-provider")),
    )
    .await;
    let mut provider = tokio::process::Command::new("node")
        .arg(interop("oidc-provider/provider.mjs"))
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("node starts");
    let mut lines = BufReader::new(provider.stdout.take().expect("a pipe")).lines();
    let issuer = lines.next_line().await.expect("text").expect("the issuer's URL");
    enable(root, "oidc").await;
    let config = json!({
        "oidc_discovery_url": issuer, "oidc_client_id": "conclave", "oidc_client_secret": "client-secret",
        "default_role": "people",
    });
    root.post("auth/oidc/config", config).await.expect(200);
    for (name, ttl) in [("people", "1h"), ("brief", "2s")] {
        let role = json!({
            "user_claim": "sub", "allowed_redirect_uris": "http://localhost:8250/oidc/callback",
            "token_policies": "developer", "token_ttl": ttl,
        });
        root.post(&format!("auth/oidc/role/{name}"), role)
            .await
            .expect(204);
    }
    provider
}

#[tokio::test]
async fn a_developer_logs_in_imports_and_runs_despite_failures() {
    if Command::new("npm").arg("--version").output().is_err() {
        return skip("the session with an OIDC provider: it needs Node.js and npm");
    }
    if !Terminal::is_available() {
        return;
    }
    let mut cluster = TestCluster::builder().production().start().await;
    let token = cluster.client().make_root_token().await.expect("a root token");
    let root = Vault::with_token(&cluster, &token.token);
    root.write_policy("developer", POLICY).await;
    enable(&root, "userpass").await;
    let user = json!({"password": "correct horse", "token_policies": "developer"});
    root.post("auth/userpass/users/ada", user).await.expect(204);
    let _provider = start_provider(&root).await;
    cluster
        .client()
        .put("app/prod/DB_PASSWORD", b"production")
        .await
        .expect("a put");

    let ada = Developer {
        home: tempfile::tempdir().expect("a home directory"),
    };
    let home = ada.home.path();
    fs::copy(cluster.layout().ca_certificate(), home.join("ca.pem")).expect("the CA");
    fs::copy(interop("oidc-provider/browser.mjs"), home.join("browser.mjs")).expect("the browser");
    fs::write(home.join(".env"), "DB_PASSWORD='first value'\nPORT=8080\n").expect("a file");
    let addresses: Vec<String> = (0..cluster.len()).map(|node| cluster.api(node)).collect();
    let login = format!("login --addresses {} --ca ca.pem", addresses.join(","));
    let run = "run --prefix app/dev/ -- printenv DB_PASSWORD";

    ada.expect("list", 2, &["conclave login"]).await;
    ada.expect(
        &format!("{login} --method oidc --callback-port 0"),
        0,
        &["Logged in as", "ada"],
    )
    .await;
    ada.expect("whoami", 0, &["developer"]).await;
    ada.expect("doctor", 0, &["3 of 3 nodes ready", "ok    credential"])
        .await;
    ada.expect("import env .env --prefix app/dev/", 0, &[]).await;
    ada.expect(run, 0, &["first value"]).await;
    ada.expect(
        "get app/prod/DB_PASSWORD",
        4,
        &["app/prod/DB_PASSWORD", "policies"],
    )
    .await;

    // Work continues without the leader, and so does rotation.
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    ada.expect(run, 0, &["first value"]).await;
    cluster.wait_for_new_leader(leader).await;
    let mut put = ada.start(&["put", "app/dev/DB_PASSWORD", "--activate"]).await;
    put.answer_hidden("Value: ", "second value").await;
    put.answer_hidden("Value again: ", "second value").await;
    let (screen, code) = put.wait_for_exit().await;
    assert!(code == 0 && !screen.contains("second value"), "{screen}");
    ada.expect(run, 0, &["second value"]).await;
    let down = format!("fail  connection  {}", addresses[leader]);
    ada.expect("doctor", 6, &[down.as_str(), "Start the node"]).await;
    cluster.restart(leader).await;

    // A sealed node says so, and the others serve.
    let at_sealed = format!("--addresses {}", addresses[0]);
    expect_exit(cluster.command(), &format!("seal seal --yes {at_sealed}"), 0);
    let get = format!("get app/dev/PORT --timeout 1s {at_sealed}");
    ada.expect(&get, 6, &["sealed"]).await;
    ada.expect("doctor", 6, &["fail  seal", "conclave seal retry"])
        .await;
    ada.expect(run, 0, &["second value"]).await;
    expect_exit(cluster.command(), "seal retry", 0);
    cluster.wait_until_serving().await;

    // An expired token names the command that replaces it.
    ada.expect("login --role brief --callback-port 0", 0, &["Logged in"])
        .await;
    let screen = eventually("the token expires", TIMEOUT, async || {
        match ada.start(&["get", "app/dev/PORT"]).await.wait_for_exit().await {
            (screen, 4) => Ok(screen),
            (screen, _) => Err(screen),
        }
    })
    .await;
    assert_contains(&screen, &["expired", "conclave login"]);
    ada.expect("doctor", 4, &["fail  credential", "conclave login"])
        .await;

    for (password, expected, part) in [
        ("wrong horse", 4, "check the user name"),
        ("correct horse", 0, "Logged in"),
    ] {
        let mut login = ada
            .start(&["login", "--method", "userpass", "--username", "ada"])
            .await;
        login.answer_hidden("Password: ", password).await;
        let (screen, code) = login.wait_for_exit().await;
        assert!(
            code == expected && screen.contains(part) && !screen.contains(password),
            "{screen}"
        );
    }
    ada.expect(run, 0, &["second value"]).await;
    ada.expect("logout", 0, &["revoked"]).await;
    ada.expect(run, 4, &["conclave login"]).await;
}
