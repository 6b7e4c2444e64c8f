//! Logins that unmodified clients sign, and the manual's examples.

use super::{
    Fixture, arn,
    moto::{Key, policy},
};
use conclave_testkit::{
    prerequisites::install,
    programs::{assert_succeeded, examples::run_page, has_python_module, interop},
    skip,
};
use serde_json::{Value, json};
use std::{ffi::OsStr, path::PathBuf};
use tokio::process::Command;

/// A client that has this key, and no other source of credentials.
fn client(fixture: &Fixture, program: impl AsRef<OsStr>, key: &Key) -> Command {
    let mut command = Command::new(program);
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", fixture.cluster.path())
        .env("VAULT_ADDR", fixture.cluster.api(0))
        .env("VAULT_CACERT", fixture.cluster.layout().ca_certificate())
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("AWS_ACCESS_KEY_ID", &key.id)
        .env("AWS_SECRET_ACCESS_KEY", &key.secret)
        .envs(key.token.iter().map(|token| ("AWS_SESSION_TOKEN", token)));
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn the_vault_cli_hvac_and_botocore_log_in() {
    if !has_python_module("hvac") {
        return skip("AWS logins of third-party clients: they need python3 and hvac (pip install hvac)");
    }
    let Some((fixture, moto)) = Fixture::with_moto().await else {
        return;
    };
    let (Some(vault), Some(moto_server)) = (
        install("vault-server").await,
        install("moto").await.map(PathBuf::from),
    ) else {
        return;
    };
    let user = moto
        .create_user("Alice", &policy(&["sts:GetCallerIdentity"]))
        .await;
    let session = moto.assume_role(&arn("role/deploy"), "i-1").await;
    fixture
        .write("config/client", json!({"iam_server_id_header_value": "ours"}))
        .await;
    for (name, resource) in [("alice", "user/Alice"), ("deploy", "role/deploy")] {
        let role = json!({"bound_iam_principal_arn": arn(resource), "token_policies": name});
        fixture.write(&format!("role/{name}"), role).await;
    }
    let vault_login = async |key: &Key, options: &[&str]| {
        let mut command = client(&fixture, &vault, key);
        command
            .args(["login", "-no-store", "-format=json", "-method=aws"])
            .args(options);
        command.output().await.expect("the Vault CLI runs")
    };
    for (key, options, name) in [
        (&user, &["header_value=ours"][..], "alice"),
        (
            &session,
            &["header_value=ours", "role=deploy", "region=eu-west-1"],
            "deploy",
        ),
    ] {
        let output = assert_succeeded("vault login", &vault_login(key, options).await);
        let response: Value = serde_json::from_str(&output).expect("JSON");
        assert_eq!(
            response["auth"]["policies"]
                .as_array()
                .map(|names| names.contains(&json!(name))),
            Some(true)
        );
    }
    let output = vault_login(&user, &["header_value=theirs"]).await;
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("signed for another server"),
        "{output:?}"
    );

    // moto's environment has botocore.
    for (python, library) in [
        ("python3".into(), "hvac"),
        (moto_server.with_file_name("python"), "botocore"),
    ] {
        let mut command = client(&fixture, python, &session);
        command
            .arg(interop("vault-aws-login/login.py"))
            .args([library, "deploy", "ours"]);
        let output = assert_succeeded(library, &command.output().await.expect("Python runs"));
        assert_eq!(output, "default deploy\n".repeat(2), "{library}");
    }

    fixture.root.delete("sys/auth/aws").await.expect(204);
    let (key, url) = (&moto.administrator, moto.url());
    let secret_file = fixture.cluster.path().join("secret-key");
    std::fs::write(&secret_file, &key.secret).expect("the file is written");
    let config = format!(
        "access_key={} secret_key=@{} iam_endpoint={url} sts_endpoint={url}",
        key.id,
        secret_file.display()
    );
    // The login runs only if the mount has the endpoint, because the page continues after a failure.
    let login = format!(
        "conclave api read auth/aws/config/client | grep -F {url} > /dev/null && AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={} AWS_SESSION_TOKEN={} conclave run",
        session.id,
        session.secret,
        session.token.unwrap_or_default()
    );
    let replacements = [
        ("access_key=AKIAIOSFODNN7EXAMPLE secret_key=@secret-key", &*config),
        ("conclave run", &login),
    ];
    // Without these replacements, the examples would call AWS.
    let page = include_str!("../../../docs/aws-login.md");
    assert!(replacements.iter().all(|(text, _)| page.contains(text)));
    run_page(&fixture.cluster, "docs/aws-login.md", &replacements);
}
