//! Unauthenticated callers and large stores cannot exhaust a node.

mod audit_budget;
mod connections;
mod flood;
mod growth;
mod unauthenticated_routes;

use conclave_proto::messages::AuditListRequest;
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use serde_json::Value;

/// Waits until a new cluster has raised its state machine version as far as this build can.
async fn wait_for_newest_version(cluster: &TestCluster) {
    // A released build, which these tests can also run against, never gets there.
    if std::env::var_os("CONCLAVE_TESTED_PROGRAM").is_some() {
        return;
    }
    let newest = cluster.newest_state_machine_version(0).await;
    eventually("the version is raised", TIMEOUT, async || {
        match cluster.status(0).await {
            Some(status) if status.rules_version == newest => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// Returns all audit entries, oldest first.
async fn audit_entries(cluster: &TestCluster) -> Vec<Value> {
    let (client, mut entries) = (cluster.client(), Vec::new());
    let mut request = AuditListRequest::default();
    loop {
        let page = client.audit_list(&request).await.expect("the audit log");
        entries.extend(page.records.iter().map(|entry| serde_json::json!(entry)));
        request.cursor = page.next;
        if request.cursor.is_none() {
            return entries;
        }
    }
}
