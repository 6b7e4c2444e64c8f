//! Corrupt files. A node detects corruption that would lose acknowledged writes, and names the file.
//! `conclave cluster verify` finds a single changed byte in a row that is never read.

use conclave_fault_layer::{copy_directory, files_below};
use conclave_testkit::{BINARY, TIMEOUT, TestCluster, eventually, load::Load};
use rocksdb::{DB, IteratorMode, Options};
use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
};

/// A low snapshot threshold, so that the nodes have table files and snapshots.
const SNAPSHOT_LOG_BYTES: &str = "1048576";

#[tokio::test]
async fn corrupt_files_are_detected_and_named() {
    let mut cluster = start_with_snapshots().await;
    let load = Load::start(&cluster, 4);
    load.wait_for_more(100).await;
    let ledger = load.stop().await;
    let leader = cluster.leader().await;
    let node = (leader + 1) % 3;
    let data_dir = cluster.node(node).data_dir.clone();
    // Stop cleanly. A kill could leave a half-written table file, whose corruption would not matter.
    cluster.stop(node).await;
    let whole = cluster.path().join("whole");
    copy_directory(&data_dir, &whole);

    for (what, file, damage) in [
        (
            "a flipped bit in the log",
            largest_file(&data_dir, "log/", "segment"),
            Corruption::FlipEarly,
        ),
        (
            "a flipped bit in what the log is",
            data_dir.join("log/CURRENT"),
            Corruption::FlipEarly,
        ),
        (
            "a lost log",
            largest_file(&data_dir, "log/", "segment"),
            Corruption::Remove,
        ),
        (
            "a flipped bit in the state's manifest",
            largest_file(&data_dir, "state/generation", "MANIFEST"),
            Corruption::FlipEarly,
        ),
        (
            "a cut table of the state",
            largest_file(&data_dir, "state/generation", "sst"),
            Corruption::CutHalf,
        ),
        (
            "a lost table of the state",
            largest_file(&data_dir, "state/generation", "sst"),
            Corruption::Remove,
        ),
        (
            "a lost pointer to the state",
            data_dir.join("state/current"),
            Corruption::Remove,
        ),
    ] {
        damage.apply(&file);
        let before = log_of(&cluster, node).len();
        cluster.spawn(node);
        let ended = cluster.wait_for_exit(node).await;
        assert!(!ended.success(), "{what}: the node exited successfully");
        let log = log_of(&cluster, node).split_off(before);
        let name = file.file_name().and_then(|name| name.to_str()).expect("a name");
        // For a missing file, the error may name the directory instead.
        let lost = matches!(damage, Corruption::Remove) && log.contains(&*data_dir.to_string_lossy());
        assert!(log.contains(name) || lost, "{what}: {name} is not named: {log}");
        eprintln!("{what}: rejected, naming {name}");
        fs::remove_dir_all(&data_dir).expect("the corrupt disk is removed");
        copy_directory(&whole, &data_dir);
    }

    // An incomplete last write is reported as a torn tail. Here the state machine still has the lost entry.
    // `disks.rs` covers a disk that really lost acknowledged data.
    let segments = files_below(&data_dir.join("log")).expect("the log's files");
    let is_segment = |file: &PathBuf| file.extension().is_some_and(|ending| ending == "segment");
    let file = segments
        .into_iter()
        .rfind(is_segment)
        .expect("the newest segment");
    let newest = OpenOptions::new()
        .write(true)
        .open(&file)
        .expect("the file exists");
    let length = newest.metadata().expect("its length").len();
    newest.set_len(length - 3).expect("the file is truncated");
    cluster.restart(node).await;
    let name = file.file_name().and_then(|name| name.to_str()).expect("a name");
    let log = log_of(&cluster, node);
    let is_logged = log
        .lines()
        .any(|line| line.contains(name) && line.contains("torn tail"));
    assert!(is_logged, "the truncation of {name} was not logged");

    // No acknowledged write was lost.
    ledger.assert_nothing_lost(&cluster.client()).await;
    cluster.assert_digests_agree().await;
}

#[tokio::test]
async fn a_corrupt_snapshot_is_never_used() {
    let mut cluster = start_with_snapshots().await;
    let leader = cluster.leader().await;

    // A node names and discards its own corrupt snapshot, and takes a new one later.
    for (node, locate, damage, message) in [
        (
            (leader + 1) % 3,
            snapshot_record as fn(&Path) -> PathBuf,
            Corruption::FlipEarly,
            "the record of the snapshot",
        ),
        // Table files are hard links shared with the database, but the manifest belongs to the snapshot
        // alone.
        (
            (leader + 2) % 3,
            snapshot_manifest,
            Corruption::CutHalf,
            "should have",
        ),
    ] {
        cluster.kill(node).await;
        let file = locate(&cluster.node(node).data_dir);
        damage.apply(&file);
        cluster.restart(node).await;
        let log = log_of(&cluster, node);
        let is_logged = log
            .lines()
            .any(|line| line.contains(message) && line.contains("snapshots"));
        assert!(is_logged, "the corruption of {} was not logged", file.display());
    }

    // Corrupt the snapshot that the leader sends, in a file that it does not share with the database.
    let leader = cluster.leader().await;
    let node = (leader + 1) % 3;
    let file = snapshot_manifest(&cluster.node(leader).data_dir);
    Corruption::FlipEarly.apply(&file);
    cluster.kill(node).await;
    fs::remove_dir_all(&cluster.node(node).data_dir).expect("the disk is wiped");
    cluster.restart(node).await;
    let name = file.file_name().and_then(|name| name.to_str()).expect("a name");
    let log = log_of(&cluster, leader);
    let is_logged = log
        .lines()
        .any(|line| line.contains(name) && line.contains("damaged"));
    assert!(is_logged, "the corrupt {name} was sent without an error");
    cluster.assert_digests_agree().await;
}

#[tokio::test]
async fn one_changed_byte_in_a_cold_row_is_found_by_verify() {
    let mut cluster = start_with_snapshots().await;
    assert_eq!(verify(&cluster), Ok(()));
    let leader = cluster.leader().await;

    // Simulate a disk error: change a byte in the middle of a value in a table file.
    let node = (leader + 1) % 3;
    cluster.kill(node).await;
    let file = corrupt_values_in_table_files(&cluster.node(node).data_dir, Value::Cold).remove(0);
    cluster.restart(node).await;
    let error = verify(&cluster).expect_err("the changed byte is found");
    let name = file.file_name().and_then(|name| name.to_str()).expect("a name");
    assert!(error.contains(name), "{name} is not named: {error}");
    assert!(error.contains(&cluster.node(node).name));
    assert!(
        !cluster.wait_for_exit(node).await.success(),
        "a corrupt node keeps running"
    );
    fs::remove_dir_all(&cluster.node(node).data_dir).expect("the corrupt disk is removed");
    cluster.restart(node).await;
    // Wait until this node votes again. Until then the quorum needs the next node, which would keep serving
    // despite corruption.
    eventually("all members are scanned and agree", TIMEOUT, async || {
        verify(&cluster)
    })
    .await;

    // Simulate a bug: change a value through RocksDB, so that the checksums are valid.
    let node = (leader + 2) % 3;
    cluster.kill(node).await;
    corrupt_stored_value(&cluster.node(node).data_dir);
    cluster.restart(node).await;
    let error = verify(&cluster).expect_err("the changed row is found");
    assert!(error.contains(&cluster.node(node).name), "{error}");
    assert!(
        !cluster.wait_for_exit(node).await.success(),
        "a corrupt node keeps running"
    );
    assert!(log_of(&cluster, node).contains("is not what was written"));
    // When a supervisor restarts the node, it stays halted and explains how to recover.
    let before = log_of(&cluster, node).len();
    cluster.spawn(node);
    assert!(
        !cluster.wait_for_exit(node).await.success(),
        "the node serves data that it knows to be corrupt"
    );
    let log = log_of(&cluster, node).split_off(before);
    assert!(log.contains("conclave cluster replace"), "{log}");
    // A full rescan does not clear the halt either.
    let rescan = Command::new(*BINARY)
        .args(["server", "--rescan", "--config"])
        .arg(&cluster.node(node).config)
        .output()
        .expect("the command runs");
    let stderr = String::from_utf8_lossy(&rescan.stderr);
    assert!(
        !rescan.status.success() && stderr.contains("do not give the digest"),
        "{stderr}"
    );
    fs::remove_dir_all(&cluster.node(node).data_dir).expect("the corrupt disk is removed");
    cluster.restart(node).await;
    cluster.assert_digests_agree().await;
    // The node's old incarnation cannot be scanned, and stays a member until the membership change completes.
    eventually("all members are scanned and agree", TIMEOUT, async || {
        verify(&cluster)
    })
    .await;
}

/// Every node reads the keyring at startup, and could never unseal without it.
#[tokio::test]
async fn a_node_with_a_corrupt_keyring_halts() {
    let mut cluster = start_with_snapshots().await;
    let node = (cluster.leader().await + 1) % 3;
    cluster.kill(node).await;
    let files = corrupt_values_in_table_files(&cluster.node(node).data_dir, Value::Keyring);
    let before = log_of(&cluster, node).len();
    cluster.spawn(node);
    assert!(
        !cluster.wait_for_exit(node).await.success(),
        "a corrupt node keeps running"
    );
    let log = log_of(&cluster, node).split_off(before);
    assert!(log.contains("the keyring cannot be read"), "{log}");
    let is_named = |file: &PathBuf| log.contains(&*file.file_name().expect("a name").to_string_lossy());
    assert!(files.iter().any(is_named), "none of {files:?} is named: {log}");

    fs::remove_dir_all(&cluster.node(node).data_dir).expect("the corrupt disk is removed");
    cluster.restart(node).await;
    cluster.assert_digests_agree().await;
}

/// A way to corrupt a file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Corruption {
    FlipEarly,
    CutHalf,
    Remove,
}

impl Corruption {
    pub(crate) fn apply(self, path: &Path) {
        if matches!(self, Self::Remove) {
            return fs::remove_file(path).expect("the file exists");
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(path)
            .expect("the file exists");
        let length = file.metadata().expect("its length").len();
        let flip = |at: u64| {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).expect("the byte exists");
            byte[0] ^= 0x10;
            file.write_all_at(&byte, at).expect("the byte is written");
        };
        match self {
            Self::FlipEarly => flip(length / 8),
            Self::CutHalf => file.set_len(length / 2).expect("the file is truncated"),
            Self::Remove => {}
        }
    }
}

/// Starts a cluster with large values, in which every node has taken a snapshot.
async fn start_with_snapshots() -> TestCluster {
    let cluster = TestCluster::builder()
        .nodes(3)
        .setting("cluster.snapshot_log_bytes", SNAPSHOT_LOG_BYTES)
        .setting("cluster.snapshot_keep_log_bytes", "65536")
        .start()
        .await;
    let client = cluster.client();
    for number in 0..48_u32 {
        let value = vec![u8::try_from(number).expect("few values"); 64 << 10];
        client.put(&format!("cold/{number}"), &value).await.expect("put");
    }
    eventually("every node has taken a snapshot", TIMEOUT, async || {
        for node in 0..3 {
            let status = cluster.status(node).await.ok_or("the node does not respond")?;
            if status.purged_index.is_none() {
                return Err(format!("{status:?}"));
            }
        }
        Ok(())
    })
    .await;
    cluster
}

/// The largest file whose path in the data directory starts with `begins` and whose name contains `contains`.
fn largest_file(data_dir: &Path, begins: &str, contains: &str) -> PathBuf {
    let files = files_below(data_dir).expect("the data directory");
    let candidates = files.into_iter().filter(|file| {
        let within = file
            .strip_prefix(data_dir)
            .expect("the file is in the directory")
            .to_string_lossy();
        let name = file.file_name().expect("a name").to_string_lossy();
        within.starts_with(begins) && name.contains(contains)
    });
    let size = |file: &PathBuf| fs::metadata(file).expect("the file exists").len();
    candidates
        .max_by_key(size)
        .unwrap_or_else(|| panic!("{}: no {begins}…{contains}", data_dir.display()))
}

fn snapshot_record(data_dir: &Path) -> PathBuf {
    data_dir.join("snapshots/current")
}

/// The manifest of the snapshot that the record names. A kill can leave an unfinished one beside it, which is never read.
fn snapshot_manifest(data_dir: &Path) -> PathBuf {
    let record = fs::read(snapshot_record(data_dir)).expect("the snapshot's record");
    let record = String::from_utf8_lossy(&record);
    let entries = fs::read_dir(data_dir.join("snapshots")).expect("the snapshots");
    let name = entries
        .map(|entry| {
            entry
                .expect("an entry")
                .file_name()
                .to_string_lossy()
                .into_owned()
        })
        .filter(|name| name.starts_with("snapshot-") && record.contains(name))
        .max_by_key(String::len)
        .expect("the record names a snapshot");
    largest_file(data_dir, &format!("snapshots/{name}/"), "MANIFEST")
}

pub(crate) fn log_of(cluster: &TestCluster, node: usize) -> String {
    fs::read_to_string(&cluster.node(node).log).unwrap_or_default()
}

/// Runs `conclave cluster verify`. The error is its output.
fn verify(cluster: &TestCluster) -> Result<(), String> {
    let output = cluster
        .command()
        .args(["cluster", "verify"])
        .output()
        .expect("the command runs");
    if output.status.success() {
        return Ok(());
    }
    let output_bytes = [output.stdout, output.stderr].concat();
    Err(String::from_utf8_lossy(&output_bytes).into_owned())
}

/// The kind of stored value to corrupt.
#[derive(Clone, Copy)]
enum Value {
    /// A large value that is never read. A seek to a small row reads the next block of every table file, so this one
    /// follows another large row of its file, with no small row between them.
    Cold,
    /// The small values: the keyring, and possibly the nodes' audit checkpoint signatures.
    Keyring,
}

/// Changes one byte of each selected value directly in its table file, and returns the changed files.
fn corrupt_values_in_table_files(data_dir: &Path, value: Value) -> Vec<PathBuf> {
    let generation = fs::read_to_string(data_dir.join("state/current")).expect("the pointer");
    let directory = data_dir.join("state").join(generation.trim());
    let options = Options::default();
    let families = DB::list_cf(&options, &directory).expect("the column families");
    let database =
        DB::open_cf_for_read_only(&options, &directory, families, false).expect("the state can be read");
    let values = database.cf_handle("value").expect("the values");
    let rows: Vec<_> = database
        .iterator_cf(&values, IteratorMode::Start)
        .map(|pair| pair.expect("a row").1)
        .collect();
    let tables: Vec<_> = files_below(&directory)
        .expect("the state's files")
        .into_iter()
        .filter(|file| file.extension().is_some_and(|extension| extension == "sst"))
        .map(|file| (fs::read(&file).expect("a table"), file))
        .collect();
    let is_large = |row: &[u8]| row.len() > 60 << 10;
    let target_rows: Vec<_> = match value {
        Value::Cold => {
            let table_of = |row: &[u8]| {
                tables
                    .iter()
                    .position(|(table, _)| find_middle(table, row).is_some())
            };
            let cold_row = rows.split(|row| !is_large(row)).find_map(|large_rows| {
                let mut earlier_tables = BTreeSet::new();
                large_rows
                    .iter()
                    .find(|row| !earlier_tables.insert(table_of(row)))
            });
            cold_row.into_iter().collect()
        }
        Value::Keyring => rows.iter().filter(|row| !is_large(row)).collect(),
    };
    let mut changed = Vec::new();
    for row in target_rows {
        for (table, file) in &tables {
            let Some(at) = find_middle(table, row) else {
                continue;
            };
            let table = OpenOptions::new().write(true).open(file).expect("the table");
            let at = u64::try_from(at).expect("a file's length");
            table
                .write_all_at(&[row[row.len() / 2] ^ 0x10], at)
                .expect("the byte is written");
            changed.push(file.clone());
            if matches!(value, Value::Cold) {
                return changed;
            }
        }
    }
    assert!(
        !changed.is_empty(),
        "{}: no table file has such a value",
        data_dir.display()
    );
    changed
}

/// The offset of a row's middle byte in a table file.
fn find_middle(table: &[u8], row: &[u8]) -> Option<usize> {
    let middle = &row[row.len() / 2..][..64];
    table.windows(middle.len()).position(|bytes| bytes == middle)
}

/// Changes one byte of one stored value, leaving everything else as it is.
fn corrupt_stored_value(data_dir: &Path) {
    let generation = fs::read_to_string(data_dir.join("state/current")).expect("the pointer");
    let directory = data_dir.join("state").join(generation.trim());
    let families = DB::list_cf(&Options::default(), &directory).expect("the column families");
    let database = DB::open_cf(&Options::default(), &directory, families).expect("the state");
    let values = database.cf_handle("value").expect("the values");
    let (key, mut value) = database
        .iterator_cf(&values, IteratorMode::Start)
        .map(|pair| pair.expect("a row"))
        .find(|(_, value)| value.len() > 60 << 10)
        .expect("a large value");
    let middle = value.len() / 2;
    value[middle] ^= 1;
    database.put_cf(&values, key, value).expect("the row is changed");
}
