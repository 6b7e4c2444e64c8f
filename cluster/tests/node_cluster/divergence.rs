//! Tests that a corrupt or diverged replica is detected and halts.

use crate::{
    commands::{name_key_of, put},
    test_cluster::{TestCluster, test_deadline},
};
use conclave_audit_files::{
    AuditFile, FileCache, FileId, FileKind, FileRecord, SortedTable, SortedTableWriter, write_file,
};
use conclave_cluster::{
    audit::NameKeyPath,
    command::{Entry, Proposal, Stamp},
    model::ProposalId,
    state::Store,
};
use conclave_raft::{
    codec,
    identity::RaftId,
    state_machine::{CommittedEntry, CommittedPayload, LogPosition, StateMachine},
};
use futures::future::join_all;
use std::{
    fs,
    path::{Path, PathBuf},
};

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_agree_verify() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.node(0);
    join_all((0..300).map(|n| node.propose(put(name_key_of(n), b"value"), test_deadline()))).await;
    let verification = cluster.node(1).verify(test_deadline()).await.unwrap();
    assert_eq!(verification.nodes.len(), 3);
    for node in verification.nodes {
        let scan = node.result.unwrap();
        assert_eq!(scan.scanned, scan.running);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_a_cold_row_is_detected_and_halts_the_node() {
    let mut cluster = TestCluster::start(3).await;
    let damaged = cluster.follower().await;
    let node = cluster.node(damaged);
    for n in 0..50 {
        node.propose(put(name_key_of(n), &[0xA7; 4_000]), test_deadline())
            .await
            .unwrap();
    }
    // Only rows in table files can be cold, so restart the node to flush them.
    cluster.stop(damaged).await;
    cluster.run(damaged).await;
    cluster.stop(damaged).await;
    let state = cluster.options[damaged].data_dir.join("state");
    let (file, at) = find_in_table_file(&state, &[0xA7; 64]).expect("the marked bytes lie in a table file");
    flip_a_bit(&file, at);
    cluster.run(damaged).await;
    let coordinator = (0..3).find(|&number| number != damaged).unwrap();
    let damaged_id = cluster
        .status(damaged, |status| status.raft.leader.is_some())
        .await
        .raft
        .raft_id
        .unwrap();
    let verification = cluster.node(coordinator).verify(test_deadline()).await.unwrap();
    for node in verification.nodes {
        let sound = node
            .result
            .as_ref()
            .is_ok_and(|scan| scan.scanned == scan.running);
        assert_eq!(sound, node.raft_id != damaged_id, "{node:?}");
    }
    cluster
        .status(damaged, |status| status.raft.halted.is_some())
        .await;
    // Restart it, as its supervisor would.
    cluster.kill(damaged).await;
    let error = cluster.start_error(damaged).await;
    assert!(error.contains("conclave server --rescan"), "{error}");
    let error = cluster.rescan(damaged).await.unwrap_err();
    assert!(error.contains(".sst"), "the file is not named: {error}");
    // Repair the row, as if the read error had been transient.
    flip_a_bit(&file, at);
    let error = cluster.start_error(damaged).await;
    assert!(error.contains("conclave server --rescan"), "{error}");
    cluster.rescan(damaged).await.unwrap();
    cluster.run(damaged).await;
    let status = cluster
        .status(damaged, |status| status.raft.leader.is_some())
        .await;
    assert_eq!(status.raft.raft_id, Some(damaged_id));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_an_audit_segment_is_detected_and_repaired() {
    // Segments have 16 KiB, and nothing is pruned.
    let cluster = TestCluster::start_with(3, |options| options.audit_retention.limit_bytes = 256 << 10).await;
    let (sound, damaged) = (cluster.leader().await, cluster.follower().await);
    let segment = put_until_adopted(&cluster, damaged, |file| file.kind == FileKind::Segment).await;
    let path = state_directory(&cluster, damaged).join(segment.name());
    let intact = fs::read(&path).unwrap();
    flip_a_bit(&path, 5_000);
    let damaged_id = cluster.node(damaged).raft_id().unwrap();
    for node in cluster.node(sound).verify(test_deadline()).await.unwrap().nodes {
        match node.result {
            Ok(scan) => assert!(node.raft_id != damaged_id && scan.scanned == scan.running),
            Err(error) => assert!(
                node.raft_id == damaged_id && error.contains(&segment.name()),
                "{error}"
            ),
        }
    }
    let deadline = test_deadline();
    while fs::read(&path).unwrap() != intact {
        assert!(tokio::time::Instant::now() < deadline, "the file is not repaired");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    for node in cluster.node(sound).verify(test_deadline()).await.unwrap().nodes {
        assert!(node.result.is_ok_and(|scan| scan.scanned == scan.running));
    }
}

/// The file's own checksums are valid, so only its hash shows it.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wrong_chain_head_in_its_heads_file_does_not_start() {
    let mut cluster =
        TestCluster::start_with(3, |options| options.audit_retention.limit_bytes = 16 << 10).await;
    let (sound, odd) = (cluster.leader().await, cluster.follower().await);
    let idle = name_key_of(999);
    let put_idle = || put(idle, b"value");
    cluster
        .node(sound)
        .propose(put_idle(), test_deadline())
        .await
        .unwrap();
    put_until_adopted(&cluster, odd, |file| {
        file.kind == FileKind::Heads && file.end_leaf > 50
    })
    .await;
    cluster.stop(odd).await;
    miscount_chain(&state_directory(&cluster, odd), NameKeyPath::of(idle));
    let error = cluster.start_error(odd).await;
    assert!(error.contains(".heads is corrupt"), "{error}");
    assert!(error.contains("conclave cluster repair"), "{error}");
}

/// Writes until a node's state names such an audit file.
async fn put_until_adopted(cluster: &TestCluster, number: usize, is_wanted: fn(FileId) -> bool) -> FileId {
    let (node, deadline) = (cluster.node(number), test_deadline());
    let mut puts = 0;
    loop {
        let files = node.view().audit_files();
        if let Some(file) = files.iter().find(|file| is_wanted(file.id)) {
            return file.id;
        }
        puts += 1;
        let response = node
            .propose(put(name_key_of(puts % 50), b"value"), deadline)
            .await;
        if let Err(error) = response {
            let retention = node.view().meta().retention;
            panic!("no such file is adopted after {puts} puts, with {retention:?}: {error}");
        }
    }
}

fn state_directory(cluster: &TestCluster, number: usize) -> PathBuf {
    let state = cluster.options[number].data_dir.join("state");
    state.join(fs::read_to_string(state.join("current")).unwrap().trim())
}

/// Rewrites each heads file in a directory with another entry count for one name key.
fn miscount_chain(directory: &Path, path: NameKeyPath) {
    /// A path, a count and a leaf hash.
    const ROW_BYTES: usize = 32 + 8 + 32;
    let files: Vec<_> = fs::read_dir(directory).unwrap().map(Result::unwrap).collect();
    for file in files {
        let id = FileId::parse(file.file_name().to_str().unwrap());
        let Some(id) = id.filter(|id| id.kind == FileKind::Heads) else {
            continue;
        };
        let record = FileRecord {
            id,
            size_bytes: file.metadata().unwrap().len(),
            blake3: [0; 32],
        };
        let table =
            SortedTable::<ROW_BYTES>::open(AuditFile::new(&FileCache::new(directory), record)).unwrap();
        write_file(directory, id, |out| {
            let mut writer = SortedTableWriter::<ROW_BYTES>::new(out)?;
            for row in table.iter() {
                let mut row = row?;
                if row[..32] == path.0 {
                    row[39] += 1;
                }
                writer.add(&row)?;
            }
            writer.finish().map(drop)
        })
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_state_differs_halts() {
    halts_when_its_state_differs(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_state_differs_halts_and_is_replaced() {
    halts_when_its_state_differs(true).await;
}

/// Makes one node apply a different entry than the others at the same log index.
async fn halts_when_its_state_differs(leading: bool) {
    let mut cluster = TestCluster::start(3).await;
    let odd = cluster.follower().await;
    let sound = cluster.leader().await;
    let first = cluster
        .node(odd)
        .propose(put(name_key_of(1), b"value"), test_deadline())
        .await
        .unwrap();
    cluster
        .status(odd, |status| status.raft.applied_index >= Some(first.index))
        .await;
    cluster.kill(odd).await;
    for n in 0..5 {
        cluster
            .node(sound)
            .propose(put(name_key_of(n), b"value"), test_deadline())
            .await
            .unwrap();
    }
    apply_unproposed_entry(&cluster.options[odd].data_dir.join("state"));
    cluster.run(odd).await;
    let applied = cluster.node(sound).status().borrow().raft.applied_index;
    let status = cluster
        .status(odd, |status| status.raft.applied_index >= applied)
        .await;
    if leading {
        let record = cluster.write_audit_entry(sound).await;
        cluster
            .node(sound)
            .transfer_leadership(status.raft.raft_id, record, test_deadline())
            .await
            .unwrap();
    }
    // Write past the next index at which digests are saved.
    loop {
        let responses = join_all((0..8).map(|n| {
            cluster
                .node(sound)
                .propose(put(name_key_of(n), b"more"), test_deadline())
        }))
        .await;
        if responses
            .iter()
            .flatten()
            .any(|response| response.index > 2 * 256)
        {
            break;
        }
    }
    let status = cluster.status(odd, |status| status.raft.halted.is_some()).await;
    let reason = status.raft.halted.unwrap_or_default();
    assert!(reason.contains("differs"), "{reason}");
    cluster
        .node(sound)
        .propose(put(name_key_of(1), b"after"), test_deadline())
        .await
        .unwrap();
    assert!(cluster.node(sound).status().borrow().raft.halted.is_none());
    // Restart it, as its supervisor would.
    cluster.kill(odd).await;
    let error = cluster.start_error(odd).await;
    assert!(error.contains("differs"), "{error}");
    assert!(error.contains("conclave cluster replace"), "{error}");
    // A rescan finds its data self-consistent, and does not clear the halt.
    cluster.rescan(odd).await.unwrap();
    let error = cluster.start_error(odd).await;
    assert!(error.contains("differs"), "{error}");
}

fn apply_unproposed_entry(state: &Path) {
    let store = Store::open(state).unwrap();
    let applied = store.applied().unwrap().position.unwrap();
    let proposal = Proposal {
        id: ProposalId([0xEE; 16]),
        made_at_index: applied.index,
        node: RaftId(1),
        command: codec::encode(&put(name_key_of(999), b"of this node alone")).into(),
    };
    let stamp = Stamp {
        term: applied.term,
        time_ms: store.view().time_ms(),
    };
    let entry = CommittedEntry {
        position: LogPosition {
            term: applied.term,
            index: applied.index + 1,
        },
        payload: CommittedPayload::Proposal(
            codec::encode(&Entry {
                stamp,
                proposals: vec![proposal],
            })
            .into(),
        ),
        answered: false,
    };
    store.apply(vec![entry]).unwrap();
    store.flush().unwrap();
}

/// Where the middle of the first run of `marker` lies in a table file below `directory`.
fn find_in_table_file(directory: &Path, marker: &[u8]) -> Option<(PathBuf, usize)> {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            let location = find_in_table_file(&path, marker);
            if location.is_some() {
                return location;
            }
        } else if path.extension().is_some_and(|ending| ending == "sst") {
            let bytes = fs::read(&path).unwrap();
            if let Some(at) = bytes.windows(marker.len()).position(|window| window == marker) {
                return Some((path, at + marker.len() / 2));
            }
        }
    }
    None
}

fn flip_a_bit(file: &Path, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}
