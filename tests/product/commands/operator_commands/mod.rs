//! Grants, keys and what the CLI reports to operators.

mod cli_output;
mod grants;
mod joins;
mod keys;

use conclave_testkit::{TIMEOUT, TestCluster, eventually, vault::Vault};
use rustix::process::Signal;
use serde_json::json;
use std::fs;

/// Appends lines to the grants file of a one-node cluster, and waits until they are in effect.
async fn add_grants(cluster: &mut TestCluster, lines: &str) {
    let digest = cluster.status(0).await.expect("a status").grants_digest;
    let path = cluster.layout().grants();
    let present = fs::read_to_string(&path).expect("the grants");
    fs::write(&path, format!("{present}\n{lines}\n")).expect("the grants are written");
    cluster.signal(0, Signal::HUP);
    let cluster = &*cluster;
    eventually("the grants are reloaded", TIMEOUT, async || {
        let status = cluster.status(0).await.ok_or("no status")?;
        assert_eq!(status.grants_error, None);
        if status.grants_digest == digest {
            return Err("the digest is unchanged".to_owned());
        }
        Ok(())
    })
    .await;
}

/// Mounts a KV engine that holds the secret `app`. `namespace` is empty or ends in a slash.
async fn mount_with_secret(root: &Vault, namespace: &str, path: &str) {
    let mount = format!("{namespace}sys/mounts/{path}");
    root.post(&mount, json!({"type": "kv-v2"})).await.expect(204);
    let secret = format!("{namespace}{path}/data/app");
    root.post(&secret, json!({"data": {"a": "b"}})).await.expect(200);
}
