//! The official SDKs, unmodified, resolve secrets written through the CRUD API. They read through the Vault
//! API.

use super::caller::Crud;
use conclave_testkit::{
    TestCluster,
    prerequisites::install_blocking,
    programs::{assert_succeeded, interop},
    skip,
};
use serde_json::{Value, json};
use std::{
    env,
    io::Write,
    path::Path,
    process::{Command, Stdio},
};

const SECRET: &str = "openbao+kv2://secret/";

#[tokio::test]
async fn official_sdks_resolve_what_is_written() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let crud = Crud::anonymous(&cluster);
    // SDK version 0.1.0 prefixes the path with the mount's name.
    for folder in ["", "secret/"] {
        let uri = format!("{SECRET}{folder}app/api");
        crud.write(&uri, json!({ "token": "one" })).await.expect(200);
        let fragment = format!("{uri}#token");
        crud.write(&fragment, json!("two")).await.expect(200);
    }
    let uris = ["app/api", "app/api#token", "app/api?version=1", "app/missing"];
    let resolve = |node: usize, sdk: Python| resolve_uris(&cluster, node, &sdk, &uris);
    let (now, before) = (json!({ "token": "two" }), json!({ "token": "one" }));
    let missing = json!({ "error": "VaultSecretNotFoundError" });

    match Python::with_secrets_sdk() {
        Some(sdk) => {
            let resolutions = resolve(1, sdk);
            assert_eq!(
                resolutions,
                [[&now], [&now], [&before], [&missing]].map(|one| json!(one))
            );
        }
        None => skip("secrets-sdk: it needs python3 and the package (pip install secrets-sdk==0.1.0)"),
    }
    if let Some(sdk) = Python::with_later_sdk() {
        let resolutions = resolve(2, sdk);
        let expected = [
            json!([now, now]),
            json!([now, "two"]),
            json!([before, before]),
            json!([missing, { "error": "KeyError" }]),
        ];
        assert_eq!(resolutions, expected);
    }
}

/// A Python interpreter that has one of the SDKs installed.
struct Python(String);

impl Python {
    fn with_secrets_sdk() -> Option<Self> {
        let output = Command::new("python3")
            .args(["-c", "import secrets_sdk, sys; print(sys.executable)"])
            .output();
        let output = output.ok().filter(|output| output.status.success())?;
        Some(Self(assert_succeeded("python3", &output).trim_end().to_owned()))
    }

    fn with_later_sdk() -> Option<Self> {
        let folder = install_blocking("empowernow-sdk")?;
        let python = Path::new(&folder).join("bin/python");
        Some(Self(python.to_string_lossy().into_owned()))
    }
}

/// Resolves each URI with each of an SDK's clients.
fn resolve_uris(cluster: &TestCluster, node: usize, sdk: &Python, uris: &[&str]) -> Vec<Value> {
    let mut program = Command::new(&sdk.0);
    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy();
        if ["VAULT_", "OPENBAO_", "SECRETS_", "TENANT_"]
            .iter()
            .any(|start| name.starts_with(start))
        {
            program.env_remove(&*name);
        }
    }
    let mut program = program
        .arg(interop("secrets-python/resolve.py"))
        .env("VAULT_URL", cluster.api(node))
        .env("VAULT_TOKEN", cluster.layout().root_token().expect("a token"))
        .env("SSL_CERT_FILE", cluster.layout().ca_certificate())
        .env("REQUESTS_CA_BUNDLE", cluster.layout().ca_certificate())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("python3 runs");
    let lines: String = uris
        .iter()
        .map(|uri| format!("{}\n", json!(format!("{SECRET}{uri}"))))
        .collect();
    let mut input = program.stdin.take().expect("its input");
    input.write_all(lines.as_bytes()).expect("it listens");
    drop(input);
    let output = program.wait_with_output().expect("it finishes");
    let stdout = assert_succeeded("the SDK", &output);
    let line = |line: &str| serde_json::from_str(line).expect("JSON");
    stdout.lines().map(line).collect()
}
