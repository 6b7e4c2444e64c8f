//! `conclave cluster recover`: bootstraps a new cluster from a surviving node of one that permanently lost
//! its quorum.
//!
//! The node's whole log is applied, including entries that may be uncommitted. It may hold the only copy of
//! an acknowledged write, and no client was told that an unacknowledged write failed.

use super::{LeaseSelection, RecoveryNode, RestoreReport, read_note};
use crate::state::{self, StateView, Store};
use conclave_audit_files::FileId;
use conclave_raft::{
    formation::{StagedCluster, finish_staged_cluster},
    identity::ClusterId,
    state_machine::{LogPosition, StateMachine},
    storage::{
        directory_lock::DirectoryLock,
        engine::LogDisk,
        fatal::OnFatal,
        identity_store::{Formation, Identity, IdentityStore},
        offline_log::OfflineLog,
        segments::SegmentDisk,
    },
};
use std::io;

/// The surviving node. Its data is not changed before [`Self::recover`].
pub struct Survivor {
    node: RecoveryNode,
    directory: DirectoryLock,
    old_formation: Formation,
    log: OfflineLog,
    last: LogPosition,
    /// The audit files that the new cluster records as lost.
    lost_files: Vec<FileId>,
    /// Whether to record that loss even if it may change the hashes of other audit entries.
    allows_changed_hashes: bool,
}

impl Survivor {
    /// Inspects the data directory of a stopped node.
    ///
    /// # Errors
    /// The node is running or was never a member, or its data is marked as untrustworthy or is corrupt.
    pub fn find(node: RecoveryNode) -> io::Result<Self> {
        let directory = DirectoryLock::take(&node.data_dir)?;
        finish_staged_cluster(&directory)?;
        let invalid_data = |reason: &str| {
            let reason = format!("{}: {reason}", node.data_dir.display());
            io::Error::new(io::ErrorKind::InvalidData, reason)
        };
        let disk = SegmentDisk::within(&node.data_dir);
        if !disk.exists() {
            return Err(invalid_data("the directory has no node data"));
        }
        let engine = disk.open_to_read()?;
        let identity = IdentityStore::new(engine.clone(), OnFatal::new(|_| {}))
            .load_for(&node.cluster_name, &node.node_name)?;
        let old_formation = match identity {
            Identity::Member(old_formation) => old_formation,
            Identity::Empty | Identity::Accepted(_) => {
                return Err(invalid_data(
                    "this node never finished joining a cluster; recover another node, or restore a backup",
                ));
            }
            Identity::Reverted { reason, .. } | Identity::Disproved { reason, .. } => {
                return Err(invalid_data(&format!(
                    "this node's data cannot be trusted ({reason}); recover another node, or restore a \
                     backup"
                )));
            }
        };
        let log = OfflineLog::read(engine)?;
        if log.committed().is_none() && read_note(&node.data_dir)?.is_some() {
            let cluster_id = old_formation.cluster_id;
            return Err(invalid_data(&format!(
                "this node was already restored or recovered as cluster {cluster_id} and has not run \
                 since: start it"
            )));
        }
        // After a snapshot was installed the state may be ahead of the log.
        let last_applied = state::applied(&node.data_dir.join(state::DIRECTORY))?;
        let last = log.last().max(last_applied);
        Ok(Self {
            last: last.ok_or_else(|| {
                invalid_data("this node has no data from its cluster; recover another node")
            })?,
            log,
            node,
            directory,
            old_formation,
            lost_files: Vec::new(),
            allows_changed_hashes: false,
        })
    }

    /// Has the recovery record these audit files as lost.
    pub fn with_lost_files(self, lost_files: Vec<FileId>, allows_changed_hashes: bool) -> Self {
        Self {
            lost_files,
            allows_changed_hashes,
            ..self
        }
    }

    /// The ID of the old cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.old_formation.cluster_id
    }

    /// The node's last log entry. Of several survivors, recover the one with the highest term, and then the
    /// highest index.
    pub fn last_entry(&self) -> LogPosition {
        self.last
    }

    /// The last log index that the node knew to be committed.
    pub fn last_known_committed(&self) -> u64 {
        self.log.committed().map_or(0, |position| position.index)
    }

    /// Bootstraps a new cluster from the node's state and whole log, and sets the old data aside. Only leases
    /// without an expiry survive.
    ///
    /// # Errors
    /// The data is corrupt or the directory cannot be written. The directory is then unchanged.
    pub fn recover(self) -> io::Result<RestoreReport> {
        self.recover_reviewed(|_| Ok(LeaseSelection::without_expiry()))
    }

    /// Like [`Self::recover`], but `review` sees a copy of the state with the whole log applied, and selects the leases
    /// that survive.
    ///
    /// # Errors
    /// As for [`Self::recover`], or that of `review`. The directory is unchanged then.
    pub fn recover_reviewed<E: From<io::Error>>(
        self,
        review: impl FnOnce(&StateView) -> Result<LeaseSelection, E>,
    ) -> Result<RestoreReport, E> {
        let Self {
            node,
            directory,
            old_formation,
            log,
            last,
            lost_files,
            allows_changed_hashes,
        } = self;
        let staged_cluster = StagedCluster::begin(&directory)?;
        let state = staged_cluster.folder().join(state::DIRECTORY);
        state::copy(&node.data_dir.join(state::DIRECTORY), &state)?;
        let loss = state::record_loss(&state, &lost_files)?;
        let mut store = Store::open(&state)?;
        let flushed_view = store.view();
        log.apply_to(&store)?;
        // Close the log before its directory is moved.
        drop(log);
        let first_replayed_leaf = flushed_view.audit_tree()?.size();
        let keeps_hashes = loss.keeps_hashes(&flushed_view, &store.view())?;
        drop(flushed_view);
        if !keeps_hashes && !allows_changed_hashes {
            return Err(changed_hashes_error(first_replayed_leaf).into());
        }
        if let Some(leaf) = loss.unknown_before {
            store.flush()?;
            drop(store);
            state::skip_unknown_heads(&state, leaf)?;
            store = Store::open(&state)?;
        }
        let lost_ranges = loss.ranges;
        let mut note = format!(
            "recovery of cluster {} up to entry {}",
            old_formation.cluster_id, last.index
        );
        if let (Some(first), Some(last)) = (lost_ranges.first(), lost_ranges.last()) {
            let entries: u64 = lost_ranges
                .iter()
                .map(|range| range.end_leaf - range.first_leaf)
                .sum();
            let (first_leaf, last_leaf) = (first.first_leaf, last.end_leaf - 1);
            note += &format!(
                "; {entries} audit entries from leaf {first_leaf} to leaf {last_leaf} recorded as lost"
            );
        }
        if !keeps_hashes {
            note += &format!("; the hashes from leaf {first_replayed_leaf} on may have changed");
        }
        if let Some(before) = read_note(&node.data_dir)? {
            note = format!("{before}, then {note}");
        }
        let leases = review(&store.view())?;
        Ok(node.bootstrap(staged_cluster, store, &leases, old_formation.dev, &note)?)
    }
}

fn changed_hashes_error(first_leaf: u64) -> io::Error {
    io::Error::other(format!(
        "nothing was recorded as lost, because that may change the hashes of the audit entries from {first_leaf} on: \
         the node stopped before it stored them, and they depend on the lost files. Checkpoints that cover them would \
         no longer match. Use a member that stopped cleanly, or accept this with --allow-changed-hashes"
    ))
}
