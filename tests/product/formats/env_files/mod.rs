//! `conclave import env` and `conclave export`.

mod clients;
mod export;
mod import;
mod round_trip;

use conclave_testkit::TestCluster;
use std::{fs, process::Output};

/// Imports a file with this content as the administrator.
fn import_file(cluster: &TestCluster, content: impl AsRef<[u8]>, options: &[&str]) -> Output {
    let file = cluster.path().join("import.env");
    fs::write(&file, content).expect("the file is written");
    let mut command = cluster.command();
    command.args(["import", "env"]).arg(file).args(options);
    command.output().expect("it runs")
}

/// Asserts the exit code and that standard error has all of `parts`, and returns standard error.
#[track_caller]
fn assert_exit(output: &Output, code: i32, parts: &[&str]) -> String {
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{errors}");
    for part in parts {
        assert!(errors.contains(part), "{part:?} is not in: {errors}");
    }
    errors
}
