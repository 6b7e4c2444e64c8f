//! Low-level HTTP requests, and helpers to read a node's metrics, log and audit log.

use crate::{Identity, TIMEOUT, TestCluster, eventually};
use conclave_client::Settings;
use conclave_proto::messages::{AuditEntry, AuditListRequest};
use reqwest::{Response, StatusCode};
use serde_json::Value;
use std::{net::IpAddr, time::Duration};

/// Calls a setec method on one node.
pub async fn setec(
    http: &reqwest::Client,
    cluster: &TestCluster,
    node: usize,
    method: &str,
    body: Value,
) -> reqwest::Result<Response> {
    http.post(format!("{}/api/{method}", cluster.api(node)))
        .header("content-type", "application/json")
        .header("sec-x-tailscale-no-browsers", "setec")
        .body(body.to_string())
        .send()
        .await
}

/// A response's status and body.
pub async fn status_and_body(response: reqwest::Result<Response>) -> (StatusCode, String) {
    let response = response.expect("a response");
    (response.status(), response.text().await.expect("a body"))
}

/// An HTTP client with the given loopback source address.
pub fn http_from(cluster: &TestCluster, identity: &Identity, address: IpAddr) -> reqwest::Client {
    let settings = Settings {
        addresses: vec![cluster.api(0)],
        authority: cluster.layout().ca_certificate(),
        identity: Some((identity.certificate.clone(), identity.key.clone())),
        timeout: Duration::from_secs(30),
    };
    reqwest::Client::builder()
        .tls_backend_preconfigured(settings.tls().expect("the client's files are there"))
        .no_proxy()
        .local_address(address)
        .timeout(Duration::from_secs(30))
        .build()
        .expect("an HTTP client")
}

/// A node's metrics.
pub async fn metrics(cluster: &TestCluster, node: usize) -> String {
    let port = cluster.node(node).ports.metrics;
    let response = cluster
        .http(None)
        .get(format!("http://127.0.0.1:{port}/metrics"))
        .send()
        .await;
    response.expect("a response").text().await.expect("a body")
}

/// The sum of a metric over all its labels.
pub async fn metric(cluster: &TestCluster, node: usize, name: &str) -> f64 {
    let of_name = |line: &&str| {
        line.strip_prefix(name)
            .is_some_and(|rest| rest.starts_with(['{', ' ']))
    };
    let value = |line: &str| {
        line.rsplit_once(' ')
            .and_then(|(_, value)| value.parse::<f64>().ok())
    };
    metrics(cluster, node)
        .await
        .lines()
        .filter(of_name)
        .filter_map(value)
        .sum()
}

/// Every audit entry, oldest first.
pub async fn audit(cluster: &TestCluster) -> Vec<AuditEntry> {
    let client = cluster.client();
    let mut records = Vec::new();
    let mut request = AuditListRequest {
        limit: Some(1_000),
        ..AuditListRequest::default()
    };
    loop {
        let page = client
            .audit_list(&request)
            .await
            .expect("a page of audit entries");
        records.extend(page.records);
        match page.next {
            Some(next) => request.cursor = Some(next),
            None => return records,
        }
    }
}

/// Waits until a node has logged this text. Logging is asynchronous, so it may follow the response.
pub async fn wait_for_log(cluster: &TestCluster, node: usize, text: &str) {
    eventually("the log has the message", TIMEOUT, async || {
        let log = log(cluster, node);
        if log.contains(text) {
            Ok(())
        } else {
            Err(format!("{text}: {log}"))
        }
    })
    .await;
}

/// A node's whole log.
pub fn log(cluster: &TestCluster, node: usize) -> String {
    std::fs::read_to_string(&cluster.node(node).log).expect("the node's log")
}
