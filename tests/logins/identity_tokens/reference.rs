//! hvac and PyJWT at Conclave and at a real Vault. The checks are in `tests/interop/vault-hvac/identity_tokens.py`.

use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    loopback::unique_address,
    programs::{assert_succeeded, interop, run},
    repository,
};
use std::process::{Command, Stdio};

fn install(script: &str) -> String {
    let output = Command::new(repository().join("scripts").join(script)).output();
    assert_succeeded(script, &output.expect("the script runs"))
        .trim_end()
        .to_owned()
}

#[tokio::test]
#[ignore = "needs Vault, hvac and PyJWT: make references"]
async fn vault_responds_alike_and_each_accepts_the_tokens_of_the_other() {
    let (vault, python) = (install("install-vault-server"), install("install-pyjwt"));
    let cluster = TestCluster::builder().nodes(1).start().await;
    let address = unique_address();
    let _vault = tokio::process::Command::new(vault)
        .args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root"])
        .arg(format!("-dev-listen-address={address}"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("Vault starts");
    let (http, url) = (cluster.http(None), format!("http://{address}"));
    eventually("Vault serves its KV mount", TIMEOUT, async || {
        let response = http
            .get(format!("{url}/v1/secret/config"))
            .header("x-vault-token", "root")
            .send()
            .await;
        response
            .and_then(reqwest::Response::error_for_status)
            .map_err(|error| error.to_string())
    })
    .await;

    let mut checks = Command::new(python);
    checks
        .arg(interop("vault-hvac/identity_tokens.py"))
        .env_clear()
        .env("VAULT_ADDR", cluster.api(0))
        .env("VAULT_CACERT", cluster.layout().ca_certificate())
        .env(
            "VAULT_TOKEN",
            cluster.layout().root_token().expect("a root token"),
        )
        .env("REFERENCE_ADDR", url)
        .env("REFERENCE_TOKEN", "root");
    run("the comparison with Vault", checks).await;
}
