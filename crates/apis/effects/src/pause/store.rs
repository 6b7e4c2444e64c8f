//! Reads and changes the record. It is an unaudited lease without an expiry, so every kind of restore keeps it.

use super::record::{NodeFacts, PauseRecord};
use conclave_api::AppState;
use conclave_service::{
    job_record::{JobRecord, RecordUpdate},
    operations::OperationError,
};
use std::collections::BTreeSet;

/// Changes the record, and returns whether it did.
type Change<'a> = dyn Fn(&mut PauseRecord, &NodeFacts) -> bool + Sync + 'a;

/// The record in the applied state. `None` before the first mount with external effects.
pub(super) fn load(app: &AppState) -> Result<Option<PauseRecord>, OperationError> {
    Ok(load_with_revision(app)?.map(|(record, _)| record))
}

/// The record with this process's start, which is added first if necessary.
pub(super) async fn announced(app: &AppState) -> Result<(PauseRecord, NodeFacts), OperationError> {
    let node = node_facts(app).await?;
    if let Some(record) = load(app)?.filter(|record| record.knows(&node)) {
        return Ok((record, node));
    }
    update(app, &|_, _| false).await?;
    let record = load(app)?.filter(|record| record.knows(&node));
    Ok((record.ok_or(OperationError::Changing)?, node))
}

/// Stores what this process has observed, and then `change`.
pub(super) async fn update(app: &AppState, change: &Change<'_>) -> Result<(), OperationError> {
    let node = node_facts(app).await?;
    let next = || {
        let (mut record, revision) = match load_with_revision(app)? {
            Some((record, revision)) => (record, Some(revision)),
            None => (PauseRecord::claim(&node), None),
        };
        let is_changed = record.observe(&node) | change(&mut record, &node) | revision.is_none();
        let members = app.cluster.current_status().raft.members;
        let members: BTreeSet<u64> = members
            .keys()
            .map(|member| member.0)
            .chain([node.raft_id])
            .collect();
        record.retain_members(&members);
        Ok(is_changed.then(|| RecordUpdate::new(&record, revision)))
    };
    job_record(app).update(&next, app.deadline()).await.map(drop)
}

/// An unreadable record becomes the default, which is paused.
fn load_with_revision(app: &AppState) -> Result<Option<(PauseRecord, u64)>, OperationError> {
    let (record, revision) = job_record(app).load::<PauseRecord>()?;
    Ok(revision.map(|revision| (record.unwrap_or_default(), revision)))
}

async fn node_facts(app: &AppState) -> Result<NodeFacts, OperationError> {
    // A sealed node fails here, before it lists the backups.
    app.sealer.keyring()?;
    let raft_id = app.cluster.status().borrow().raft.raft_id;
    let (cluster_id, raft_id) = app
        .cluster
        .cluster_id()
        .zip(raft_id)
        .ok_or(OperationError::NoMajority)?;
    let other_history = app.backups.other_history_since_start().await?;
    Ok(NodeFacts {
        cluster_id: cluster_id.to_string(),
        raft_id: raft_id.0,
        start_id: app.backups.start_id(),
        stamp: app.backups.own_stamp(),
        foreign_backups: other_history.map(|history| history.locations).unwrap_or_default(),
    })
}

fn job_record(app: &AppState) -> JobRecord<'_> {
    JobRecord {
        cluster: &app.cluster,
        sealer: &app.sealer,
        id: *b"ext/paus",
        kind: "external effects pause",
    }
}
