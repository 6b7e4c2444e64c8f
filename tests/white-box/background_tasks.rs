//! Background tasks: a real panic, a late start, and the rule that `src` spawns none without the supervisor.

use crate::lone_node;
use conclave_identity::Revocations;
use conclave_jobs::{Supervisor, Task};
use conclave_raft::transport::certificates::Fingerprint;
use conclave_seal::{KeyFiles, PlaintextCache, SealOptions, Sealer, SlotOptions};
use conclave_testkit::{TIMEOUT, eventually, repository};
use std::{
    fs,
    path::Path,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// A cache that panics the first two times that it is cleared.
#[derive(Default)]
struct BrokenCache {
    calls: AtomicUsize,
}

impl PlaintextCache for BrokenCache {
    fn forget_opened(&self) {
        let earlier_calls = self.calls.fetch_add(1, Ordering::SeqCst);
        assert!(earlier_calls > 1, "a planted panic");
    }
}

#[tokio::test]
async fn a_panic_while_clearing_a_cache_gets_the_policy_of_its_task() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let cluster = lone_node::start(directory.path()).await;
    // Without a key, the node stays sealed.
    let options = SealOptions {
        source: Arc::new(KeyFiles::new(None)),
        reseal_bytes_per_s: 1 << 20,
    };
    let slots = SlotOptions {
        node_name: "n1".to_owned(),
        data_dir: directory.path().join("data"),
        check_every: Duration::from_secs(600),
    };
    let (sealer, cache) = (
        Sealer::new(cluster.clone(), options, &slots),
        Arc::new(BrokenCache::default()),
    );
    let weak_cache: Weak<BrokenCache> = Arc::downgrade(&cache);
    sealer.register_cache(weak_cache);
    let supervisor = Supervisor::new();

    supervisor.spawn(Task::critical("critical", sealer.cache_eviction_task()));
    let failure = timeout(TIMEOUT, supervisor.wait_for_critical_failure()).await;
    let failure = failure.expect("the panic is reported");
    assert_eq!(failure.to_string(), "the background task critical panicked");

    supervisor.spawn(Task::restarting("restarting", move || {
        sealer.cache_eviction_task()
    }));
    eventually(
        "the restarted task clears the cache",
        TIMEOUT,
        async || match cache.calls.load(Ordering::SeqCst) {
            3.. => Ok(()),
            calls => Err(format!("{calls} calls")),
        },
    )
    .await;
    supervisor.cancel_remaining();
    cluster.shutdown(Duration::from_secs(1)).await;
}

#[tokio::test]
async fn a_revocation_from_before_its_task_started_is_not_missed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let cluster = lone_node::start(directory.path()).await;
    let revocations = Revocations::load(cluster.clone(), Arc::default(), Vec::new(), Duration::ZERO);
    let revocations = revocations.expect("the state is readable");
    let (fingerprint, deadline) = (Fingerprint([7; 32]), Instant::now() + TIMEOUT);
    let is_new = revocations.revoke(fingerprint, &[], deadline).await;
    assert!(is_new.expect("the revocation is stored"));
    assert!(!revocations.are_known(Instant::now()).await);

    let supervisor = Supervisor::new();
    supervisor.spawn(Task::critical("revocations", revocations.follow_task()));
    assert!(revocations.are_known(deadline).await);
    assert!(revocations.certificates().is_revoked(&fingerprint));
    supervisor.cancel_remaining();
    cluster.shutdown(Duration::from_secs(1)).await;
}

#[test]
fn the_binary_spawns_no_long_lived_task_without_the_supervisor() {
    let mut spawns = Vec::new();
    find_spawns(&repository().join("src"), &mut spawns);
    // That one serves a connection, for at most a minute.
    assert_eq!(
        spawns,
        ["metrics_listener.rs"],
        "list the task in src/node/tasks.rs"
    );
}

/// Adds a file's name for each of its lines that starts a task or a thread.
fn find_spawns(directory: &Path, spawns: &mut Vec<String>) {
    const PATTERNS: [&str; 6] = [
        "::spawn(",
        "spawn_local(",
        "spawn_standalone(",
        "thread::Builder",
        "JoinSet",
        "TaskTracker",
    ];
    for entry in fs::read_dir(directory).expect("a directory") {
        let entry = entry.expect("a directory entry");
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if path.is_dir() {
            find_spawns(&path, spawns);
        } else if name.ends_with(".rs") && !name.ends_with("tests.rs") {
            let source = fs::read_to_string(&path).expect("a source file");
            let is_spawn = |line: &&str| PATTERNS.iter().any(|pattern| line.contains(pattern));
            spawns.extend(source.lines().filter(is_spawn).map(|_| name.clone()));
        }
    }
}
