//! `conclave user` and `share`, and their tasks.

mod certificates;
mod directory;
mod last_administrator;
mod links;
mod offboarding;
mod sharing;
mod users;

use super::{Cli, PASSWORD_HASH, policy_text};
use conclave_testkit::{
    TestCluster,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

const EVERYTHING: &str = "create read update delete list sudo";

/// One node, with `auth/userpass/`.
async fn start() -> (TestCluster, Vault) {
    start_nodes(1).await
}

async fn start_nodes(count: usize) -> (TestCluster, Vault) {
    let builder = TestCluster::builder().nodes(count).production();
    let builder = builder.grant("email:ada@example.org", &["get"], &["*"]);
    let cluster = builder.start().await;
    let root = Vault::with_token(&cluster, cluster.succeed(&["vault", "root-token"]).trim());
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    (cluster, root)
}

/// Writes a policy, from paths and their space-separated capabilities.
async fn write_policy(root: &Vault, name: &str, rules: &[(&str, &str)]) {
    root.write_policy(name, &policy_text(rules)).await;
}

async fn add_user(root: &Vault, name: &str, policies: &[&str]) {
    let user = json!({"password_hash": PASSWORD_HASH, "token_policies": policies});
    root.post(&format!("auth/userpass/users/{name}"), user)
        .await
        .expect(204);
}

async fn try_login(vault: &Vault, name: &str, password: &str) -> TestResponse {
    let request = vault.without_token("POST", &format!("auth/userpass/login/{name}"));
    send(request.body(json!({"password": password}).to_string())).await
}

/// Logs in as a user of [`add_user`], and returns their client and their entity's ID.
async fn log_in(vault: &Vault, name: &str) -> (Vault, String) {
    let response = try_login(vault, name, "secret").await.expect(200).json();
    (
        vault.with(text(&response["auth"]["client_token"])),
        text(&response["auth"]["entity_id"]).to_owned(),
    )
}

fn native(cluster: &TestCluster, node: usize, method: Method, route: &str) -> RequestBuilder {
    Setec::new(cluster, None)
        .at(node)
        .bare_request(method, &format!("/conclave/v1/{route}"))
}

async fn task(cluster: &TestCluster, caller: &Vault, route: &str, body: Value) -> TestResponse {
    let request = native(cluster, 0, Method::POST, &format!("tasks/{route}"));
    send(
        request
            .header("x-vault-token", caller.token())
            .body(body.to_string()),
    )
    .await
}

async fn works(token: &Vault) -> bool {
    token.get("auth/token/lookup-self").await.status == 200
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

/// One field of each item of a list.
#[track_caller]
fn column<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    let items = list.as_array().unwrap_or_else(|| panic!("{list} is no list"));
    items.iter().map(|item| text(&item[field])).collect()
}

#[track_caller]
fn assert_error(response: TestResponse, status: u16, part: &str) {
    let message = response.expect(status).text();
    assert!(message.contains(part), "{part:?} is not in {message}");
}
