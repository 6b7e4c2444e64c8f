//! Runs the web console's unit tests and core browser tests, which are in `console/tests` and start their own nodes.
//! `make test-console` runs the other browser tests too.

use conclave_testkit::{BINARY, programs, repository, skip};
use std::{env, path::PathBuf, process::Command};

/// Runs the core tests that these options of Playwright select. Playwright fails if they select none.
async fn run_core_tests(options: &[&str]) {
    let chromium = env::var_os("CONCLAVE_CHROMIUM").unwrap_or_else(|| "/usr/bin/chromium".into());
    if !PathBuf::from(chromium).is_file() || Command::new("npm").arg("--version").output().is_err() {
        return skip("the web console: it needs Node.js, npm and Chromium (scripts/install-bridge-deps)");
    }
    let install = Command::new(repository().join("scripts/install-console-deps"));
    programs::run("install", install).await;
    // The output is inherited, so that a timeout shows how far the tests got.
    let status = Command::new("npm")
        .args(["run", "--silent", "test:core", "--"])
        .args(options)
        .current_dir(repository().join("console"))
        .env("CONCLAVE_TESTED_PROGRAM", *BINARY)
        .status()
        .expect("npm runs");
    assert!(status.success(), "Playwright: {status}");
}

#[tokio::test]
async fn a_secret_is_created_and_edited_in_chromium() {
    // Playwright empties its output directory when it starts, so concurrent runs each need their own.
    run_core_tests(&["--grep=@smoke", "--output=test-results/smoke"]).await;
}

mod clients {
    #[tokio::test]
    async fn the_console_works_in_chromium() {
        super::run_core_tests(&["--grep-invert=@smoke", "--output=test-results/core"]).await;
    }
}
