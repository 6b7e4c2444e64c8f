//! Runs the web console's Playwright tests, which are in `console/tests` and start their own nodes.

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
        let mut tests = Command::new("npm");
        tests
            .args(["test", "--silent"])
            .current_dir(repository().join("console"))
            .env("CONCLAVE_TESTED_PROGRAM", *BINARY);
        programs::run("Playwright", tests).await;
    }
}
