//! Differential test of URI parsing against the official parser in PyPI's `secrets-sdk`.

use super::caller::Crud;
use conclave_testkit::{
    TestCluster,
    programs::{assert_succeeded, has_python_module, interop},
    skip,
};
use proptest::{
    prelude::*,
    strategy::ValueTree,
    test_runner::{Config, TestRunner},
};
use serde_json::Value;
use std::{
    io::Write,
    process::{Command, Stdio},
};

mod clients {
    use super::*;

    #[tokio::test]
    async fn uri_parsing_matches_the_official_parser() {
        if !has_python_module("secrets_sdk") {
            return skip(
                "the official parser: it needs python3 and secrets-sdk (pip install secrets-sdk==0.1.0)",
            );
        }
        let uris = uris(3_000);
        let official = parse_with_official_sdk(&uris);
        let cluster = TestCluster::builder().nodes(1).start().await;
        let nobody = Crud::anonymous(&cluster);
        let mut kinds = std::collections::BTreeMap::<String, usize>::new();
        for (uri, read) in uris.iter().zip(official) {
            let response = nobody.read(uri).await;
            let error = response.json()["error"]["code"]
                .as_str()
                .unwrap_or_default()
                .to_owned();
            assert_eq!(
                error,
                expected_error_code(&read),
                "{uri}: {read}: {}",
                response.text()
            );
            *kinds.entry(error).or_default() += 1;
        }
        // Make sure that the generated URIs cover enough outcomes.
        assert!(kinds.len() >= 7 && kinds["SECRET_NOT_FOUND"] > 30, "{kinds:?}");
    }
}

/// The error code for reading this URI in an empty cluster, given the official parser's result.
fn expected_error_code(read: &Value) -> &str {
    if let Some(code) = read["refused"].as_str() {
        return code;
    }
    let parameters = read["parameters"].as_array().expect("a list");
    let is_version = |parameter: &Value| {
        let value = parameter[1].as_str().expect("a text");
        parameter[0] == "version"
            && value
                .parse::<u32>()
                .is_ok_and(|number| number > 0 && !value.starts_with('+'))
    };
    // The official parser accepts any version, and parameters that Conclave does not support.
    if parameters.len() > 1 || !parameters.iter().all(is_version) {
        return "AMBIGUOUS_QUERY";
    }
    match (
        read["provider"].as_str().expect("a text"),
        &read["mount"],
        &read["path"],
    ) {
        ("yaml", ..) => "SECRET_NOT_FOUND",
        ("db" | "file" | "bootstrap", ..) => "NOT_IMPLEMENTED",
        (_, mount, _) if mount != "secret" => "TENANT_MOUNT_MISMATCH",
        (_, _, path) if path == "" => "ILLEGAL_SEGMENT",
        _ => "SECRET_NOT_FOUND",
    }
}

/// Generates URIs from meaningful fragments in random order, with a fixed seed.
fn uris(count: usize) -> Vec<String> {
    let scheme = prop::sample::select(vec![
        "openbao+kv2",
        "openbao",
        "HashiCorp+KV2",
        "hashicorp+",
        "yaml",
        "yaml+kv2",
        "db+cred",
        "db+x",
        "file",
        "vault",
        "",
        "openbao+kv2+kv2",
    ]);
    let separator = prop::sample::select(vec!["://", "://", "://", "://", "://", ":/", ":///"]);
    let piece = prop::sample::select(vec![
        "secret",
        "secret/",
        "a",
        "a.b",
        "..",
        "/",
        "//",
        "%2F",
        "%2f",
        "*",
        "#",
        "#key",
        "?",
        "?version=1",
        "?version=",
        "version=2",
        "&",
        "=",
        "mount=x",
        "?mount",
        " ",
        "é",
        "_-",
        "0",
        "?ttl=1",
        "%41",
        "+",
    ]);
    let secret = prop::sample::select(vec!["secret/", "secret/", "other/", ""]);
    let uri = (scheme, separator, secret, prop::collection::vec(piece, 0..5)).prop_map(
        |(scheme, separator, secret, pieces)| format!("{scheme}{separator}{secret}{}", pieces.concat()),
    );
    let mut runner = TestRunner::new_with_rng(
        Config::default(),
        prop::test_runner::TestRng::deterministic_rng(prop::test_runner::RngAlgorithm::ChaCha),
    );
    let new = || uri.new_tree(&mut runner).expect("a URI").current();
    std::iter::repeat_with(new).take(count).collect()
}

fn parse_with_official_sdk(uris: &[String]) -> Vec<Value> {
    let mut python = Command::new("python3")
        .arg(interop("secrets-python/parse.py"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut input = python.stdin.take().expect("it is piped");
    let lines: Vec<String> = uris
        .iter()
        .map(|uri| Value::from(uri.as_str()).to_string())
        .collect();
    let writing = std::thread::spawn(move || input.write_all((lines.join("\n") + "\n").as_bytes()));
    let stdout = assert_succeeded(
        "the official parser",
        &python.wait_with_output().expect("it finishes"),
    );
    writing.join().expect("the thread finishes").expect("all is read");
    let read: Vec<Value> = stdout
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    assert_eq!(read.len(), uris.len());
    read
}
