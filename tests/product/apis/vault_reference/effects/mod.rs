//! Every enforced request field has a test of its effect.
//!
//! `tests.txt` names the test for each field. The modules here test the fields that no scenario elsewhere covers.

mod identity;
mod import;
mod jwt;
mod role_paths;
mod seal;
mod system;
mod token_settings;
mod tokens;

use super::openapi;
use conclave_testkit::{TestCluster, repository, vault::Vault};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

const PASSWORD: &str = "secret";
/// The hash of [`PASSWORD`] at bcrypt's cost 5, which is cheap to verify.
const PASSWORD_HASH: &str = "$2b$05$5/qPUbUDOKyBmmWGmvttEuptuXeKRaHvFrds6WWY3rwN5DxpS9NuO";

/// One line of `tests.txt`, with the paths that it is listed under.
struct Entry {
    paths: Vec<&'static str>,
    /// Relative to `tests/product`.
    file: &'static str,
    test: &'static str,
    fields: Vec<&'static str>,
}

#[tokio::test]
async fn the_table_lists_exactly_the_enforced_fields() {
    let (_cluster, root) = start().await;
    openapi::mount_every_type(&root).await;
    let mut enforced = BTreeSet::new();
    for (path, fields) in enforced_fields(&root).await {
        enforced.extend(fields.iter().map(|field| format!("{path} {field}")));
    }
    let mut listed = BTreeSet::new();
    for entry in entries() {
        for path in entry.paths {
            listed.extend(entry.fields.iter().map(|field| format!("{path} {field}")));
        }
    }

    let untested: Vec<_> = enforced.difference(&listed).collect();
    assert!(
        untested.is_empty(),
        "test the effect of these fields and list the test in tests.txt: {untested:#?}"
    );
    let stale: Vec<_> = listed.difference(&enforced).collect();
    assert!(
        stale.is_empty(),
        "tests.txt lists fields that are not enforced: {stale:#?}"
    );
}

#[test]
fn each_listed_test_runs_and_its_file_uses_the_fields() {
    for Entry {
        file, test, fields, ..
    } in entries()
    {
        let source = fs::read_to_string(repository().join("tests/product").join(file));
        let source = source.unwrap_or_else(|error| panic!("{file}: {error}"));
        // An `#[ignore]` attribute would be between these two lines.
        let declarations = ["", "(flavor = \"multi_thread\")"]
            .map(|options| format!("#[tokio::test{options}]\nasync fn {test}()"));
        assert!(
            declarations
                .iter()
                .any(|declaration| source.contains(declaration)),
            "{file} has no test {test}, or it is ignored"
        );
        for field in fields {
            let uses = [format!("\"{field}\""), format!("{field}=")];
            assert!(
                uses.iter().any(|used| source.contains(used)),
                "{file} does not use {field}"
            );
        }
    }
}

fn entries() -> Vec<Entry> {
    let (mut entries, mut paths) = (Vec::new(), Vec::new());
    let lines = include_str!("tests.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if line.starts_with('/') {
            paths = line.split_whitespace().collect();
            continue;
        }
        let parts = line
            .trim()
            .split_once(": ")
            .and_then(|(name, fields)| Some((name.split_once(' ')?, fields)));
        let ((file, test), fields) = parts.unwrap_or_else(|| panic!("expected `FILE TEST: FIELDS`: {line}"));
        entries.push(Entry {
            paths: paths.clone(),
            file,
            test,
            fields: fields.split_whitespace().collect(),
        });
    }
    entries
}

/// The enforced fields of each path in the node's OpenAPI document. Path parameters are written `{}`.
async fn enforced_fields(root: &Vault) -> BTreeMap<String, BTreeSet<String>> {
    let document = root.get(openapi::DOCUMENT).await.expect(200).json();
    let mut enforced: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (path, item) in openapi::paths(&document) {
        let fields = openapi::fields(&document, item).into_iter();
        let fields = fields.filter(|field| field.schema[openapi::CLASS] == "enforced");
        enforced
            .entry(openapi::pattern(path))
            .or_default()
            .extend(fields.map(|field| field.name.to_owned()));
    }
    enforced
}

/// Starts one node, and returns it with a client that has the root token.
async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    (cluster, root)
}

/// Sends a write that must succeed. Returns the response, or `null` if it has no body.
async fn write(vault: &Vault, path: &str, body: Value) -> Value {
    let response = vault.post(path, body.clone()).await;
    match response.status {
        200 => response.json(),
        204 => Value::Null,
        status => panic!("{path} {body}: {status} {}", response.text()),
    }
}

/// The `data` of a read that must succeed.
async fn read(vault: &Vault, path: &str) -> Value {
    vault.get(path).await.expect(200).json()["data"].clone()
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// A client with the token that a response issued.
fn client_with_issued_token(root: &Vault, issued: &Value) -> Vault {
    root.with(&text(&issued["auth"]["client_token"]))
}

/// The TTL that an issued token gets in a renewal for ten hours.
async fn renewed_ttl_s(root: &Vault, issued: &Value) -> u64 {
    let body = json!({"token": issued["auth"]["client_token"], "increment": "10h"});
    let renewed = write(root, "auth/token/renew", body).await;
    renewed["auth"]["lease_duration"].as_u64().expect("a TTL")
}
