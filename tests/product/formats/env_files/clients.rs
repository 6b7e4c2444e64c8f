//! The dotenv format, as python-dotenv and Node's dotenv read it with their default options.

use super::round_trip::ExportedFile;
use conclave_testkit::{
    TestCluster,
    programs::{assert_succeeded, has_python_module, interop},
    skip,
};
use std::process::Command;

#[tokio::test]
async fn python_dotenv_reads_every_exported_value() {
    if !has_python_module("dotenv") {
        return skip("python-dotenv: it needs python3 and the package (pip install python-dotenv)");
    }
    let script = "import dotenv, json, sys; print(json.dumps(dotenv.dotenv_values(sys.argv[1])))";
    let mut python = Command::new("python3");
    python.args(["-c", script]);
    assert_reads_export("python-dotenv", python).await;
}

#[tokio::test]
async fn node_dotenv_reads_every_exported_value() {
    let directory = interop("dotenv-readers");
    if !directory.join("node_modules/dotenv").exists() {
        return skip("Node's dotenv: it needs node, and `npm ci` in tests/interop/dotenv-readers");
    }
    let script = "const file = require('fs').readFileSync(process.argv[1]); \
                  console.log(JSON.stringify(require('dotenv').parse(file)))";
    let mut node = Command::new("node");
    node.current_dir(directory).args(["-e", script]);
    assert_reads_export("Node's dotenv", node).await;
}

/// Runs a program that gets the file as its last argument and prints the variables as JSON.
async fn assert_reads_export(reader: &str, mut program: Command) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let exported = ExportedFile::create(&cluster, "dotenv").await;
    let printed = assert_succeeded(reader, &program.arg(&exported.path).output().expect("it runs"));
    exported.assert_read(
        reader,
        &serde_json::from_str(&printed).expect("an object of strings"),
    );
}
