//! Runs the web console's unit tests and core browser tests, which are in `console/tests` and start their own nodes.
//! `make test-console` runs the other browser tests too.

mod clients {
    use conclave_testkit::{BINARY, programs, repository, skip};
    use std::{env, path::PathBuf, process::Command};

    #[tokio::test]
    async fn the_console_works_in_chromium() {
        let chromium = env::var_os("CONCLAVE_CHROMIUM").unwrap_or_else(|| "/usr/bin/chromium".into());
        if !PathBuf::from(chromium).is_file() || Command::new("npm").arg("--version").output().is_err() {
            return skip("the web console: it needs Node.js, npm and Chromium (scripts/install-bridge-deps)");
        }
        let install = Command::new(repository().join("scripts/install-console-deps"));
        programs::run("install", install).await;
        // The output is inherited, so that a timeout shows how far the tests got.
        let status = Command::new("npm")
            .args(["run", "--silent", "test:core"])
            .current_dir(repository().join("console"))
            .env("CONCLAVE_TESTED_PROGRAM", *BINARY)
            .status()
            .expect("npm runs");
        assert!(status.success(), "Playwright: {status}");
    }
}
