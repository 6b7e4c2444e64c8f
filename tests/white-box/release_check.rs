//! `make release-check` resumes on the same commit, and starts again on another.

use conclave_testkit::repository;
use std::{fs, os::unix::fs::symlink, process::Command};

#[test]
fn only_steps_that_passed_on_this_commit_are_left_out() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    for name in ["scripts", ".config"] {
        fs::create_dir(path(name)).expect("a directory");
    }
    for script in ["scripts/release-check", "scripts/release-commit"] {
        symlink(repository().join(script), path(script)).expect("a link");
    }
    let steps = "a printf a >>ran\nb printf b >>ran; test -e fixed; true\nc printf c >>ran\n";
    fs::write(path(".config/release-checks.txt"), steps).expect("the steps");
    let expect = |commit_digit: &str, arguments: &[&str], exit_code: i32, steps_run: &str| {
        fs::write(path("ran"), "").expect("an empty file");
        let output = Command::new(path("scripts/release-check"))
            .args(arguments)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").expect("PATH"))
            .env("CONCLAVE_BUILD_COMMIT", commit_digit.repeat(40))
            .output()
            .expect("the script runs");
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
        assert_eq!(fs::read_to_string(path("ran")).expect("the file"), steps_run);
    };

    expect("1", &["--help"], 0, "");
    expect("1", &["a", "unknown"], 2, "");
    expect("1", &[], 1, "abc");
    expect("1", &[], 1, "b");
    fs::write(path("fixed"), "").expect("an empty file");
    expect("1", &[], 0, "b");
    expect("1", &[], 0, "");
    expect("2", &["c"], 0, "c");
    expect("2", &[], 0, "ab");

    // The second step gets the lock only after the first one's leftover process has been stopped.
    let steps = "a exec 8>lock; flock 8; (sleep 60; printf late >>ran) &\nb flock lock printf b >>ran\n";
    fs::write(path(".config/release-checks.txt"), steps).expect("the steps");
    expect("3", &[], 0, "b");
}
