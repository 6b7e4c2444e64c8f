//! A search for leaked keys and tokens. None may occur in a data directory, a log, the metrics or the audit
//! log, in any encoding.

use conclave_testkit::{
    TestCluster,
    disk_search::{MarkerSearch, stop_and_copy_disks},
    requests,
    tailscale::Tailnet,
};
use std::collections::{BTreeMap, BTreeSet};

/// Stops the cluster's nodes and runs the search.
pub(super) async fn assert_no_secret_leaked(cluster: &mut TestCluster, tailnet: &Tailnet) {
    let minted = tailnet.issued_secrets().all();
    // Search for the secret part alone, because a node may store the parts separately.
    let secrets: Vec<&str> = minted.iter().map(|secret| after_id(secret)).collect();
    let search = MarkerSearch::for_markers(&secrets);
    let planted = format!("before{}after", secrets[0]);
    assert!(!search.search_bytes(planted.as_bytes()).is_empty());

    for node in 0..cluster.len() {
        let log = requests::log(cluster, node);
        assert_eq!(
            search.search_bytes(log.as_bytes()),
            BTreeSet::new(),
            "node {node}'s log"
        );
        let metrics = requests::metrics(cluster, node).await;
        assert_eq!(
            search.search_bytes(metrics.as_bytes()),
            BTreeSet::new(),
            "node {node}'s metrics"
        );
    }
    let records = requests::audit(cluster).await;
    let records = serde_json::to_vec(&records).expect("JSON");
    assert_eq!(search.search_bytes(&records), BTreeSet::new(), "the audit log");

    let scratch = tempfile::tempdir().expect("a temporary directory");
    for (node, copied) in stop_and_copy_disks(cluster, scratch.path())
        .await
        .iter()
        .enumerate()
    {
        let search_result = search.search_directory(copied);
        assert_eq!(search_result.marks, BTreeMap::new(), "node {node} leaks");
        assert!(search_result.files > 8, "{} files", search_result.files);
    }
}

/// The secret part of a key.
fn after_id(secret: &str) -> &str {
    secret.rsplit('-').next().expect("its last part")
}
