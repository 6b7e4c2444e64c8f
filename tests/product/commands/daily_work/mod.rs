//! `conclave doctor`, the read-only views, sealing and unsealing, and a whole session at a terminal.

mod clients;
mod doctor;
mod unseal;
mod views;

use serde_json::Value;
use std::process::{Command, Output};

/// Runs the CLI with these space-separated arguments, and asserts its exit code. Returns everything that it printed.
#[track_caller]
fn expect_exit(mut command: Command, arguments: &str, code: i32) -> String {
    let Output {
        status,
        stdout,
        stderr,
    } = command.args(arguments.split(' ')).output().expect("it runs");
    let printed = String::from_utf8([stdout, stderr].concat()).expect("text");
    assert_eq!(status.code(), Some(code), "{arguments}: {printed}");
    printed
}

#[track_caller]
fn assert_contains(printed: &str, parts: &[&str]) {
    for part in parts {
        assert!(printed.contains(part), "{part:?} is not in:\n{printed}");
    }
}

#[track_caller]
fn parse_json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}
