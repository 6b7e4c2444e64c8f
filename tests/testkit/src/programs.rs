//! Helpers to run external programs, such as the third-party clients in `tests/interop`, and to read their
//! output.

pub mod examples;

use serde_json::Value;
use std::{
    path::PathBuf,
    process::{Command, Output},
};

/// A path in `tests/interop`.
pub fn interop(path: &str) -> PathBuf {
    crate::repository().join("tests/interop").join(path)
}

/// Whether `python3` is installed and can import a module.
pub fn has_python_module(name: &str) -> bool {
    let output = Command::new("python3")
        .args(["-c", &format!("import {name}")])
        .output();
    output.is_ok_and(|output| output.status.success())
}

/// Runs a program and asserts that it succeeds.
pub async fn run(what: &str, mut program: Command) {
    let output = tokio::task::spawn_blocking(move || program.output()).await;
    assert_succeeded(what, &output.expect("the task finishes").expect("it runs"));
}

/// Asserts that a program succeeded, and returns its standard output.
pub fn assert_succeeded(what: &str, output: &Output) -> String {
    let [stdout, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{what}:\n{stdout}{errors}");
    stdout.into_owned()
}

/// A command's standard output as text.
pub fn stdout_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Parses a command's standard output as one JSON value per line.
#[track_caller]
pub fn json_lines(output: &Output) -> Vec<Value> {
    let lines = stdout_text(output);
    let values = lines.lines().map(serde_json::from_str);
    values.collect::<Result<_, _>>().expect("JSON")
}

/// The line about one secret in the output of `conclave import --json`.
#[track_caller]
pub fn outcome(output: &Output, name: &str) -> Value {
    let mut lines = json_lines(output).into_iter();
    let line = lines.find(|line| line["name"] == name);
    line.unwrap_or_else(|| panic!("{name}: {output:?}"))
}

/// Runs nginx as one process that writes only below `directory`.
pub fn nginx_main_file(directory: &str, http: &str) -> String {
    let modules = ["client_body", "proxy", "fastcgi", "scgi", "uwsgi"];
    let paths = modules
        .map(|module| format!("{module}_temp_path {directory}/{module};\n"))
        .concat();
    format!(
        "daemon off; master_process off; pid {directory}/nginx.pid; events {{}}\nhttp {{\naccess_log off;\n{paths}{http}}}\n"
    )
}
