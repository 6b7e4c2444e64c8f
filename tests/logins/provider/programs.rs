//! The provider with the CLI and with third-party programs.

use conclave_testkit::{
    BINARY, TestCluster,
    programs::{assert_succeeded, examples::run_page},
    repository,
};
use std::process::Command;

/// Runs a script of the repository, and returns what it prints.
fn install(script: &str) -> String {
    let output = Command::new(repository().join("scripts").join(script)).output();
    assert_succeeded(script, &output.expect("the script runs"))
        .trim()
        .to_owned()
}

#[test]
#[ignore = "needs oauth2-proxy and Chromium: make clients"]
fn oauth2_proxy_signs_a_user_in_with_chromium() {
    install("install-console-deps");
    let output = Command::new("npx")
        .args([
            "--no",
            "--",
            "playwright",
            "test",
            "--project=browser",
            "authorize-proxy",
        ])
        .env("CONCLAVE_OAUTH2_PROXY", install("install-oauth2-proxy"))
        .env("CONCLAVE_TESTED_PROGRAM", *BINARY)
        .current_dir(repository().join("console"))
        .output();
    let report = assert_succeeded("Playwright", &output.expect("npx runs"));
    assert!(report.contains("1 passed"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_manual_work() {
    run_page(
        &TestCluster::builder().nodes(1).start().await,
        "docs/oidc-provider.md",
        &[],
    );
}
