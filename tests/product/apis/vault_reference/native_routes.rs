//! Compares the native routes about secrets with the equivalent KV requests to a real Vault, under the same policies.

use super::server::{RealServer, send_as, tokens_with_policy};
use conclave_testkit::{
    TestCluster, repository,
    setec::{Setec, TestResponse},
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};

/// The routes that [`listings_show_the_names_that_vault_lists`] compares, and one that only evaluates policies.
const LISTING_ROUTES: [&str; 4] = [
    "store/list",
    "store/directory",
    "store/search",
    "store/permissions",
];

/// A native route with its request, and the KV requests that Vault must allow: each a method, a route and a body.
type Equivalence = (&'static str, Value, Vec<(&'static str, &'static str, Value)>);

/// The requests about a secret with two versions.
fn equivalences(secret: &str) -> Vec<Equivalence> {
    let read = || ("GET", "data", Value::Null);
    let write = || ("POST", "data", json!({"data": {"value": "x"}}));
    let change = |route| ("POST", route, json!({"versions": [1]}));
    let edit = || ("POST", "metadata", json!({"custom_metadata": {"a": "b"}}));
    let delete = || vec![("DELETE", "metadata", Value::Null)];
    let (named, first) = (json!({"secret": secret}), json!({"secret": secret, "version": 1}));
    let some = json!({"secret": secret, "versions": [1]});
    let numbered =
        |version: u32| json!({"secret": secret, "version": version, "value": "eA==", "activate": true});
    let import = json!({"secret": secret, "dry_run": true, "versions": [{"version": 1, "value": "eA=="}]});
    let all = vec![
        read(),
        write(),
        edit(),
        change("delete"),
        change("undelete"),
        change("destroy"),
    ];
    let all_and_delete = [all.clone(), delete()].concat();
    let moved = format!("{secret}-moved");
    vec![
        ("store/get", json!({"secrets": [{"name": secret}]}), vec![read()]),
        (
            "store/info",
            named.clone(),
            vec![("GET", "metadata", Value::Null)],
        ),
        ("secrets/import", import, all),
        (
            "store/put",
            json!({"secret": secret, "value": "eA=="}),
            vec![write()],
        ),
        ("store/activate", first.clone(), vec![read(), write()]),
        ("store/create-version", numbered(10), vec![write()]),
        ("secrets/create-version", numbered(11), vec![write()]),
        (
            "store/metadata",
            json!({"secret": secret, "edit": {"custom": {"a": "b"}}}),
            vec![edit()],
        ),
        ("store/soft-delete", some.clone(), vec![change("delete")]),
        (
            "store/soft-delete",
            named.clone(),
            vec![("DELETE", "data", Value::Null)],
        ),
        ("store/undelete", some, vec![change("undelete")]),
        ("store/destroy-version", first, vec![change("destroy")]),
        (
            "store/move",
            json!({"secret": secret, "to": moved}),
            all_and_delete.clone(),
        ),
        (
            "store/move",
            json!({"secret": moved, "to": secret}),
            all_and_delete,
        ),
        ("store/delete", named.clone(), delete()),
        ("secrets/delete", named, delete()),
    ]
}

fn rule(path: &str, capabilities: &str) -> String {
    let capabilities: Vec<&str> = capabilities.split(' ').collect();
    format!("path {path:?} {{ capabilities = {capabilities:?} }}\n")
}

async fn native(cluster: &TestCluster, token: &Vault, route: &str, body: &Value) -> TestResponse {
    let request = Setec::new(cluster, None).bare_request(Method::POST, &format!("/conclave/v1/{route}"));
    send_as(request, token.token(), body).await
}

async fn put_at_both(real: &RealServer, root: &Vault, secret: &str) {
    let fields = json!({"value": "old"});
    real.call("POST", &format!("secret/data/{secret}"), json!({"data": fields}))
        .await;
    root.put(secret, fields).await;
}

#[test]
fn every_native_route_about_secrets_is_compared() {
    let router =
        fs::read_to_string(repository().join("crates/apis/api-native/src/lib.rs")).expect("the router");
    let is_about_secrets = |text: &&str| text.starts_with("store/") || text.starts_with("secrets/");
    let routes: BTreeSet<&str> = router.split('"').filter(is_about_secrets).collect();
    let compared = equivalences("a").into_iter().map(|(route, ..)| route);
    assert_eq!(routes, compared.chain(LISTING_ROUTES).collect());
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn native_routes_are_denied_exactly_when_vault_denies_the_equivalent() {
    let real = RealServer::start().await;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let everything = rule("secret/*", "create read update delete list");
    let mut policies = vec![everything.clone(), rule("secret/*", "create update")];
    for route in ["data", "metadata", "delete", "undelete", "destroy"] {
        let path = format!("secret/{route}/*");
        policies.push(everything.clone() + &rule(&path, "deny"));
        policies.extend(["read", "update", "delete"].map(|capability| rule(&path, capability)));
    }
    for (number, policy) in policies.iter().enumerate() {
        let secret = format!("case-{number}");
        for _ in 0..2 {
            put_at_both(&real, &root, &secret).await;
        }
        let (at_vault, at_conclave) = tokens_with_policy(&real, &root, policy).await;
        for (route, request, equivalents) in equivalences(&secret) {
            let mut is_denied = false;
            for (method, kv_route, body) in equivalents {
                let kv_request = real.without_token(method, &format!("secret/{kv_route}/{secret}"));
                is_denied |= send_as(kv_request, &at_vault, &body).await.status == 403;
            }
            let response = native(&cluster, &at_conclave, route, &request).await;
            let expected = if is_denied { 403 } else { 200 };
            assert_eq!(
                response.status,
                expected,
                "{route} under {policy}: {}",
                response.text()
            );
        }
    }
}

/// The secrets that a token finds at Vault by listing these directories, and then every subdirectory that it sees.
async fn walk_vault(real: &RealServer, token: &str, starts: &[&str]) -> BTreeSet<String> {
    let mut pending: Vec<String> = starts.iter().map(|start| (*start).to_owned()).collect();
    let mut secrets = BTreeSet::new();
    while let Some(directory) = pending.pop() {
        let request = real.without_token("LIST", &format!("secret/metadata/{directory}"));
        let listing = send_as(request, token, &Value::Null).await.json();
        for key in listing["data"]["keys"].as_array().into_iter().flatten() {
            let name = format!("{directory}{}", key.as_str().expect("a key"));
            if name.ends_with('/') {
                pending.push(name);
            } else {
                secrets.insert(name);
            }
        }
    }
    secrets
}

fn names(secrets: &Value) -> BTreeSet<String> {
    let secrets = secrets.as_array().expect("a list").iter();
    secrets
        .map(|secret| secret["name"].as_str().expect("a name").to_owned())
        .collect()
}

/// The secrets that a token finds by opening each directory, as the console does.
async fn walk_conclave(cluster: &TestCluster, token: &Vault) -> BTreeSet<String> {
    let (mut pending, mut secrets) = (vec![json!("")], BTreeSet::new());
    while let Some(directory) = pending.pop() {
        let page = native(
            cluster,
            token,
            "store/directory",
            &json!({"directory": directory}),
        )
        .await;
        let page = page.expect(200).json();
        pending.extend_from_slice(page["directories"].as_array().expect("a list"));
        secrets.extend(names(&page["secrets"]));
    }
    secrets
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn listings_show_the_names_that_vault_lists() {
    let real = RealServer::start().await;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for secret in [
        "top",
        "web/key",
        "web/db/password",
        "hr/pay",
        "hr/plans/layoffs",
        "hr/open/form",
    ] {
        put_at_both(&real, &root, secret).await;
    }
    let all_names = rule("secret/metadata/*", "list");
    // Each policy, with the directories that it names.
    for (policy, named) in [
        (rule("secret/*", "read list"), &[][..]),
        (all_names.clone(), &[]),
        (rule("secret/metadata/", "list"), &[]),
        (rule("secret/data/*", "read"), &[]),
        (rule("secret/metadata/web/*", "list"), &["web/"]),
        (rule("secret/+/web/db/*", "read list"), &["web/db/"]),
        (rule("secret/metadata/+/open/*", "list"), &[]),
        (all_names.clone() + &rule("secret/metadata/web/key", "deny"), &[]),
        (all_names.clone() + &rule("secret/metadata/hr/", "deny"), &[]),
        (
            all_names + &rule("secret/metadata/hr/", "deny") + &rule("secret/metadata/hr/open/*", "list"),
            &["hr/open/"],
        ),
    ] {
        let (at_vault, token) = tokens_with_policy(&real, &root, &policy).await;
        let expected = walk_vault(&real, &at_vault, &[&[""][..], named].concat()).await;
        for (route, field) in [("store/list", "secrets"), ("store/search", "matches")] {
            let response = native(&cluster, &token, route, &json!({})).await;
            assert_eq!(
                names(&response.expect(200).json()[field]),
                expected,
                "{route}: {policy}"
            );
        }
        assert_eq!(walk_conclave(&cluster, &token).await, expected, "{policy}");
    }
}
