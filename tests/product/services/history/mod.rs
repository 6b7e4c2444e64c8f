//! What `history/list` returns after changes through each API.

mod access;
mod changes;
mod configuration;
mod index;
mod retention;
mod secret_fields;
mod secrets;

use conclave_proto::history::{ConfigurationEvent, HistoryEvent, HistoryPage};
use conclave_testkit::{
    TestCluster,
    requests::metric,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    (cluster, root)
}

/// A request to the native API.
fn native(client: &Setec, route: &str, body: &Value) -> RequestBuilder {
    let request = client.bare_request(Method::POST, &format!("/conclave/v1/{route}"));
    request
        .header("Content-Type", "application/json")
        .body(body.to_string())
}

async fn as_administrator(cluster: &TestCluster, route: &str, body: Value) -> TestResponse {
    send(native(&Setec::administrator(cluster), route, &body)).await
}

fn parse_page(response: TestResponse) -> HistoryPage {
    serde_json::from_value(response.expect(200).json()).expect("a page")
}

/// A request's page, and the number of state rows that it reads. A repetition excludes background work.
async fn page_and_rows(cluster: &TestCluster, request: RequestBuilder) -> (HistoryPage, f64) {
    let rows_read = async || metric(cluster, 0, "conclave_state_rows_read_total").await;
    let (mut page, mut rows) = (HistoryPage::default(), f64::INFINITY);
    for request in [request.try_clone().expect("a body in memory"), request] {
        let before = rows_read().await;
        page = parse_page(send(request).await);
        rows = rows.min(rows_read().await - before);
    }
    (page, rows)
}

/// All pages for a query, as one. A change that spans pages appears once for each.
async fn history(cluster: &TestCluster, mut query: Value) -> HistoryPage {
    let mut changes = Vec::new();
    loop {
        let mut page = parse_page(as_administrator(cluster, "history/list", query.clone()).await);
        changes.append(&mut page.changes);
        match page.next {
            Some(next) => query["after"] = next.into(),
            None => return HistoryPage { changes, ..page },
        }
    }
}

/// Oldest first.
fn events(page: &HistoryPage) -> Vec<&HistoryEvent> {
    let events = page.changes.iter().flat_map(|change| &change.events);
    events.rev().collect()
}

/// The names of the secrets and other objects in a page, oldest first.
fn names(page: &HistoryPage) -> Vec<&str> {
    let names = events(page)
        .into_iter()
        .map(|event| match (&event.secret, &event.configuration) {
            (Some(secret), None) => secret.name.as_str(),
            (None, Some(configuration)) => configuration.name.as_str(),
            _ => panic!("an event has one subject: {event:?}"),
        });
    names.collect()
}

/// The events that a filter of configuration selects, oldest first.
async fn configuration_events(cluster: &TestCluster, filter: Value) -> Vec<ConfigurationEvent> {
    let page = history(cluster, json!({"configuration": filter})).await;
    let events = events(&page).into_iter();
    events
        .map(|event| event.configuration.clone().expect("configuration"))
        .collect()
}

/// Sends a write that must succeed, and returns the response's `data`.
async fn write(vault: &Vault, path: &str, body: Value) -> Value {
    let response = vault.post(path, body).await;
    match response.status {
        200 => response.json()["data"].take(),
        204 => Value::Null,
        status => panic!("{path}: {status} {}", response.text()),
    }
}

/// Enables each auth method at the path of its type, and each secrets engine.
async fn enable_backends(root: &Vault) {
    for method in "approle aws cert github jwt kubernetes ldap userpass".split(' ') {
        write(root, &format!("sys/auth/{method}"), json!({"type": method})).await;
    }
    for engine in "aws database pki ssh transit".split(' ') {
        write(root, &format!("sys/mounts/{engine}"), json!({"type": engine})).await;
    }
}

/// An address that refuses connections while the socket exists.
fn closed_address() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let address = socket.local_addr().expect("an address").to_string();
    (socket, address)
}

fn read_policy(path: &str) -> String {
    format!(r#"path "{path}" {{ capabilities = ["read"] }}"#)
}
