//! Installs what a test needs, and reports the tests that this host cannot run.

use crate::{
    programs::{assert_succeeded, has_python_module},
    repository,
};
use std::{
    collections::BTreeSet,
    env,
    fs::OpenOptions,
    io::Write,
    process::{Command, Output},
    sync::{LazyLock, Mutex},
    thread,
};

/// An installer's exit status if the host lacks a prerequisite. See `scripts/installers/common.sh`.
const UNAVAILABLE: i32 = 69;

/// Runs `scripts/install-NAME`, and returns the path that it prints. If the host lacks a prerequisite, such as
/// micromamba, reports the test as skipped and returns `None`. Any other error fails the test.
pub async fn install(name: &str) -> Option<String> {
    let output = tokio::process::Command::from(installer(name)).output().await;
    installed_path(name, &output.expect("the installer runs"))
}

/// Like [`install`], for synchronous code.
pub fn install_blocking(name: &str) -> Option<String> {
    installed_path(name, &installer(name).output().expect("the installer runs"))
}

/// Whether `docs/verify_audit.py` can run. If not, the test is reported as skipped.
pub fn has_python_verifier() -> bool {
    static CAN_RUN: LazyLock<bool> = LazyLock::new(|| has_python_module("cryptography"));
    if !*CAN_RUN {
        skip("docs/verify_audit.py: it needs Python 3 with the package cryptography");
    }
    *CAN_RUN
}

/// Reports that a test, or a part of it, cannot run on this host, and why. `make test` lists the skipped tests.
/// With `CONCLAVE_NO_SKIPS=1`, as in `.ci/run`, they fail.
pub fn skip(reason: &str) {
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    assert!(
        env::var_os("CONCLAVE_NO_SKIPS").is_none_or(|value| value != "1"),
        "must not be skipped: {reason}"
    );
    let line = format!("{}: {}\n", current_test(), reason.replace('\n', " "));
    if !REPORTED.lock().expect("no holder panics").insert(line.clone()) {
        return;
    }
    eprintln!("skipped: {reason}");
    if let Some(path) = env::var_os("CONCLAVE_SKIPPED_FILE") {
        let file = OpenOptions::new().create(true).append(true).open(path);
        // One write, so that the lines of concurrent test processes do not mix.
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("the list of skipped tests can be written");
    }
}

/// The test program, without Cargo's hash, and the test's full name.
fn current_test() -> String {
    let path = env::current_exe().expect("the path of the test program");
    let file = path.file_name().unwrap_or_default().to_string_lossy();
    let program = file.split('-').next().unwrap_or_default();
    // Without nextest, only the test's own thread has its name.
    let name = env::var("NEXTEST_TEST_NAME")
        .unwrap_or_else(|_| thread::current().name().unwrap_or("unknown").to_owned());
    format!("{program} {name}")
}

fn installer(name: &str) -> Command {
    Command::new(repository().join(format!("scripts/install-{name}")))
}

fn installed_path(name: &str, output: &Output) -> Option<String> {
    if output.status.code() == Some(UNAVAILABLE) {
        let errors = String::from_utf8_lossy(&output.stderr);
        skip(errors.lines().last().unwrap_or(name));
        return None;
    }
    let path = assert_succeeded(&format!("scripts/install-{name}"), output);
    Some(path.trim_end().to_owned())
}
