//! Repairs the audit segments of a running node with other members' copies.
//!
//! Every read of a segment is checked, so a corrupt one has not affected the state. That is not certain for the heads
//! file and the pruned file, so they halt the node, and are repaired before it starts again.

use super::transfer::{FetchOutcome, FileSource, find_corruption, run_blocking};
use crate::{metric_definitions::AUDIT_FILES_REPAIRED, state::Store};
use conclave_audit_files::{AuditFile, FileKind};
use conclave_raft::node::RaftNode;
use std::{io, path::Path, sync::Arc};
use tokio::sync::Mutex;

/// A running node's repairer.
pub(crate) struct SegmentRepairer {
    raft: RaftNode,
    store: Arc<Store>,
    /// Only one writer may work on a file.
    one_repair: Mutex<()>,
}

impl SegmentRepairer {
    pub(crate) fn new(raft: RaftNode, store: Arc<Store>) -> Self {
        Self {
            raft,
            store,
            one_repair: Mutex::new(()),
        }
    }

    /// Checks the files in which reads have found corruption. Returns whether all are intact segments now.
    pub(crate) async fn repair_suspects(&self) -> bool {
        self.repair(AuditFile::take_suspicion).await
    }

    /// Checks every segment. Returns whether all are intact now.
    pub(crate) async fn repair_all(&self) -> bool {
        self.repair(|file| file.record().id.kind == FileKind::Segment)
            .await
    }

    async fn repair(&self, is_selected: fn(&AuditFile) -> bool) -> bool {
        let _one_repair = self.one_repair.lock().await;
        // The view keeps the files and their directory from being deleted.
        let view = self.store.view();
        let mut files = view.audit_file_handles();
        files.retain(|file| is_selected(file));
        for file in &files {
            if file.record().id.kind != FileKind::Segment {
                return false;
            }
            if let Err(error) = self.repair_segment(view.directory(), file).await {
                tracing::error!(file = %file.path().display(), %error, "cannot repair an audit file");
                return false;
            }
        }
        true
    }

    async fn repair_segment(&self, directory: &Path, file: &Arc<AuditFile>) -> io::Result<()> {
        let task_file = Arc::clone(file);
        if let Some(corruption) = run_blocking(move || find_corruption(&task_file)).await? {
            let source = self.fetch(directory, file).await?;
            metrics::counter!(AUDIT_FILES_REPAIRED).increment(1);
            tracing::error!(
                corruption,
                source,
                "repaired an audit file; check this host's disk and memory"
            );
        }
        // Also for an intact file: a read that raced with its repair may have cached the corrupt one.
        file.reopen();
        Ok(())
    }

    /// Returns the name of the member whose copy has replaced the file.
    async fn fetch(&self, directory: &Path, file: &AuditFile) -> io::Result<String> {
        let status = self.raft.status().borrow().clone();
        for (raft_id, member) in &status.members {
            if Some(*raft_id) == status.raft_id {
                continue;
            }
            let mut source = FileSource::Member(&self.raft, *raft_id);
            if let FetchOutcome::Replaced = source.fetch(directory, file.record()).await? {
                return Ok(member.record.name.clone());
            }
        }
        Err(io::Error::other("no other member sent an intact copy"))
    }
}
