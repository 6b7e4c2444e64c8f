//! Low disk space. A leader whose disk reaches its reserve transfers leadership, the cluster continues
//! without it, and it resumes automatically.
//!
//! When all disks are full, writes are rejected with the reason, but deletions and certificate revocations
//! succeed. Space can be freed even if the log ends in an uncommitted entry that the full disks reject.

use conclave_client::ClientError;
use conclave_proto::messages::HealthState;
use conclave_testkit::{TIMEOUT, TestCluster, eventually};
use std::{fs, path::PathBuf, time::Duration};

/// The free bytes of a healthy disk. Test nodes read their free space from a file: see [`FreeSpace`].
use conclave_raft::storage::space::FREE_BYTES_FILE_VARIABLE;

const AMPLE_FREE_BYTES: u64 = 10 << 30;
/// Below `cluster.reserve_bytes` (64 MiB in test clusters), by less than a third of the distance to
/// `cluster.last_reserve_bytes` (16 MiB).
const BELOW_RESERVE: u64 = 56 << 20;

#[tokio::test]
async fn low_disk_space_is_handled_and_recovered_from() {
    let figures = FreeSpace::new();
    let mut builder = TestCluster::builder().nodes(3);
    for node in 0..3 {
        builder = builder.environment_of(node, FREE_BYTES_FILE_VARIABLE, figures.file(node));
    }
    let mut cluster = builder.start().await;
    let client = cluster.client();
    assert_eq!(client.put("app/key", b"before").await, Ok(1));

    // Fill the leader's disk.
    let full = cluster.leader().await;
    figures.set(full, BELOW_RESERVE);
    eventually(
        "the node with the full disk transfers leadership",
        TIMEOUT,
        async || {
            let status = cluster.status(full).await.ok_or("the node does not respond")?;
            let other_leads = status.leader_id.is_some() && status.leader_id != status.node_id;
            if other_leads && status.out_of_space {
                Ok(())
            } else {
                Err(format!("{status:?}"))
            }
        },
    )
    .await;
    let health = cluster.client_of(full).health().await.expect("its health");
    assert_eq!(health.state, HealthState::NoSpace);
    let stays_at = cluster
        .status(full)
        .await
        .and_then(|status| status.last_log_index);
    for number in 0..20_u32 {
        let value = format!("value {number}");
        client
            .put("app/key", value.as_bytes())
            .await
            .expect("the cluster keeps serving");
    }
    let status = cluster.status(full).await.expect("the node responds");
    assert!(status.halted.is_none());
    eprintln!(
        "the full disk's log stayed at {stays_at:?}, it is at {:?}",
        status.last_log_index
    );

    // The node resumes automatically.
    figures.set(full, AMPLE_FREE_BYTES);
    eventually("the node resumes", TIMEOUT, async || {
        let status = cluster.status(full).await.ok_or("the node does not respond")?;
        if status.out_of_space {
            Err(format!("{status:?}"))
        } else {
            Ok(())
        }
    })
    .await;
    cluster.assert_digests_agree().await;

    // Fill all disks while the cluster is idle. A put through each node flushes that node's pending audit
    // entries. From here on the test polls health instead of status, because status requests are audited.
    for node in 0..3 {
        let put = cluster.client_of(node).put("app/last", b"before").await;
        put.expect("there is space");
    }
    (0..3).for_each(|node| figures.set(node, BELOW_RESERVE));
    eventually("every node is out of space", TIMEOUT, async || {
        for node in 0..3 {
            let health = cluster.client_of(node).health().await;
            let health = health.map_err(|error| error.to_string())?;
            if health.state != HealthState::NoSpace {
                return Err(format!("{health:?}"));
            }
        }
        Ok(())
    })
    .await;
    let refused = cluster
        .http(Some(&cluster.administrator()))
        .post(format!("{}/api/put", cluster.api((full + 1) % cluster.len())))
        .header("Content-Type", "application/json")
        .header("Sec-X-Tailscale-No-Browsers", "setec")
        .body(r#"{"Name":"app/refused","Value":"dG9vIG11Y2g="}"#)
        .send()
        .await
        .expect("a response");
    assert_eq!(refused.status().as_u16(), 500);
    assert!(refused.headers().contains_key("Retry-After"));
    let reason = refused.text().await.expect("a reason");
    assert!(reason.contains("no space"), "{reason}");
    // Revocation must work, because an attacker may have filled the disks.
    let stdout = cluster.succeed(&["pki", "revoke", "--fingerprint", &"5f".repeat(32)]);
    assert!(stdout.contains("is revoked"), "{stdout}");
    client.delete("app/key").await.expect("a deletion succeeds");
    (0..3).for_each(|node| figures.set(node, AMPLE_FREE_BYTES));
    eventually("the cluster accepts writes again", TIMEOUT, async || {
        client
            .put("app/after", b"there is space")
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    assert!(matches!(
        client.get("app/key", None).await.err(),
        Some(ClientError::NotFound(_))
    ));
    cluster.assert_digests_agree().await;
    space_is_freed_despite_an_uncommitted_entry(&mut cluster, &figures).await;
}

/// A put reaches only the leader's log, and then all disks fill up. Deletions must not be stuck behind that
/// entry, which the followers would reject.
async fn space_is_freed_despite_an_uncommitted_entry(cluster: &mut TestCluster, figures: &FreeSpace) {
    let client = cluster.client();
    client.put("app/goes", b"soon").await.expect("there is space");
    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for node in followers {
        cluster.kill(node).await;
    }
    let alone = cluster.client_of(leader).with_timeout(Duration::from_secs(2));
    let unknown = alone.put("app/waits", b"for a majority").await;
    assert!(unknown.is_err(), "{unknown:?}");
    (0..3).for_each(|node| figures.set(node, BELOW_RESERVE));
    for node in followers {
        cluster.spawn(node);
    }
    eventually("a deletion succeeds", TIMEOUT, async || {
        client.delete("app/goes").await.map_err(|error| error.to_string())
    })
    .await;
    // The client retries until its timeout.
    let hasty = cluster.client().with_timeout(Duration::from_secs(1));
    let refused = hasty.put("app/too-much", b"no space").await;
    assert!(refused.is_err(), "{refused:?}");
    (0..3).for_each(|node| figures.set(node, AMPLE_FREE_BYTES));
    eventually("the cluster accepts writes again", TIMEOUT, async || {
        client
            .put("app/resumed", b"there is space")
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    assert!(matches!(
        client.get("app/goes", None).await.err(),
        Some(ClientError::NotFound(_))
    ));
    cluster.assert_digests_agree().await;
}

/// One file per node, from which it reads its free bytes.
struct FreeSpace(tempfile::TempDir);

impl FreeSpace {
    fn new() -> Self {
        let figures = Self(tempfile::tempdir().expect("a temporary directory"));
        (0..3).for_each(|node| figures.set(node, AMPLE_FREE_BYTES));
        figures
    }

    fn file(&self, node: usize) -> PathBuf {
        self.0.path().join(format!("free-{node}"))
    }

    fn set(&self, node: usize, free_bytes: u64) {
        let next = self.0.path().join("next");
        fs::write(&next, free_bytes.to_string()).expect("the free space file is written");
        // Rename, so that a node never reads a partly written file.
        fs::rename(&next, self.file(node)).expect("the free space file is renamed");
    }
}
