//! Runs openraft's storage test suite on the segment engine and the simulated engine.

use crate::support::{Journal, options};
use conclave_raft::{
    storage::{
        engine::LogEngine,
        log_store::LogStore,
        segments::SegmentEngine,
        simulated_engine::SimulatedEngine,
        snapshot_store::SnapshotStore,
        state_machine_adapter::{StateMachineAdapter, StateMachineThread},
    },
    types::LogTypes,
};
use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use std::{path::Path, sync::Arc};
use tempfile::TempDir;

struct Segments;
struct Simulated;

fn build(engine: Arc<dyn LogEngine>, folder: &Path) -> (LogStore, StateMachineAdapter) {
    let machine =
        StateMachineThread::start(Arc::new(Journal::default()), crate::support::options().on_fatal).unwrap();
    let snapshots = SnapshotStore::open(&folder.join("snapshots")).unwrap();
    (
        LogStore::open(engine, options()).unwrap(),
        StateMachineAdapter::new(machine, snapshots),
    )
}

impl StoreBuilder<LogTypes, LogStore, StateMachineAdapter, TempDir> for Segments {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachineAdapter), StorageError<LogTypes>> {
        let folder = tempfile::tempdir().unwrap();
        let engine = SegmentEngine::open(&folder.path().join("log")).unwrap();
        let (log, machine) = build(Arc::new(engine), folder.path());
        Ok((folder, log, machine))
    }
}

impl StoreBuilder<LogTypes, LogStore, StateMachineAdapter, TempDir> for Simulated {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachineAdapter), StorageError<LogTypes>> {
        let folder = tempfile::tempdir().unwrap();
        let (log, machine) = build(Arc::new(SimulatedEngine::default()), folder.path());
        Ok((folder, log, machine))
    }
}

#[tokio::test]
async fn openrafts_suite_passes_over_segments() {
    Suite::test_all(Segments).await.unwrap();
}

#[tokio::test]
async fn openrafts_suite_passes_over_the_simulation() {
    Suite::test_all(Simulated).await.unwrap();
}
