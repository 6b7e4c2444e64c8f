//! The commands of release 0.4 keep their arguments, JSON shapes and exit codes.

mod arguments;

use arguments::Grammar;
use clap::CommandFactory;
use conclave::command::CommandLine;
use conclave_testkit::{BINARY, programs::has_python_module, repository, skip};
use std::{env, fs, process::Command};

/// To pin another release, run this test at its commit, with the file to write in `CONCLAVE_RECORD_ARGUMENTS`.
#[test]
fn the_released_arguments_are_accepted() {
    let mut grammar = Grammar::new(CommandLine::command());
    if let Some(file) = env::var_os("CONCLAVE_RECORD_ARGUMENTS") {
        fs::write(file, grammar.record()).expect("the file is writable");
    }
    let problems = grammar.problems(include_str!("arguments.txt"));
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn the_released_json_shapes_and_exit_codes_stay() {
    if !has_python_module("ssl") {
        return skip("the released commands: replay.py needs Python 3.10 or later");
    }
    let script = repository().join("tests/compatibility/commands/replay.py");
    let status = Command::new("python3").arg(script).arg(*BINARY).status();
    assert!(status.expect("python3 runs").success());
}
