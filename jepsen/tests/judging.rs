//! Tests that `conclave-jepsen check` rechecks a saved run and reports the verdict in its exit code.

use conclave_jepsen::history::{Call, History, KeyCall, NodeResponse, Operation, Outcome};
use std::{
    fs,
    process::{Command, Output},
};

#[test]
fn check_finds_a_single_access_version_that_was_read_twice() {
    let read_operation = |id: usize, outcome| Operation {
        id,
        process: 0,
        principal: "key:SCW0123456789ABCDEFG".to_owned(),
        workload: "single-access".to_owned(),
        node: id,
        secret: Some("single-access/once".to_owned()),
        call: Call::ByKey(KeyCall::ReadOnce { version: 3 }),
        invoked_ns: 5,
        completed_ns: Some(9),
        outcome,
        request_id: Some(format!("request {id}")),
    };
    let lost = Outcome::Info {
        reason: "timed out".to_owned(),
    };
    let judged = run_check(vec![read_operation(0, lost)]);
    assert_eq!(judged.status.code(), Some(0), "{judged:?}");

    let response = NodeResponse::Value { version: 3, value: 7 };
    let read = Outcome::Ok { answer: response };
    let judged = run_check(vec![read_operation(0, read.clone()), read_operation(1, read)]);
    assert_eq!(judged.status.code(), Some(1), "{judged:?}");
    let stdout = String::from_utf8_lossy(&judged.stdout);
    assert!(
        stdout.contains("version 3 has 1 uses but was accepted 2 times"),
        "{stdout}"
    );
}

fn run_check(operations: Vec<Operation>) -> Output {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut lines = Vec::new();
    let history = History { operations };
    history.write_json_lines(&mut lines).expect("written to memory");
    fs::write(folder.path().join("history.jsonl"), lines).expect("a file");
    fs::write(folder.path().join("audit.jsonl"), "").expect("a file");
    let mut command = Command::new(env!("CARGO_BIN_EXE_conclave-jepsen"));
    command.arg("check").arg(folder.path()).output().expect("it runs")
}
