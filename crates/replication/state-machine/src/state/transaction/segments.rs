//! A transaction's changes to the audit segments. Each keeps the rows and the [`SegmentSet`] in step.
//!
//! None can be rolled back, so no attempt may be open. A change that starts a job, adopts a file or drops one
//! ends the run after its entry, because the store acts on it only once the batch is written.

use super::{Transaction, Write};
use crate::{
    audit::{
        NameKeyPath,
        segments::{
            Block, ChainHead, ChainHeads, PendingJob, SEGMENTS_KEY, SegmentRecord, SegmentSet, SegmentsMeta,
        },
    },
    state::{digest::DigestTerm, table::Table},
};
use conclave_audit_files::{AuditFile, FileKind};
use std::{io, sync::Arc};

/// The audit segments after a run's changes.
pub(crate) struct SegmentChanges {
    pub set: SegmentSet,
    /// The files that the state no longer names.
    pub retired: Vec<Arc<AuditFile>>,
    /// Whether a job was started, or a file was adopted or dropped.
    pub affects_files: bool,
}

impl SegmentChanges {
    pub(super) fn starting_from(set: SegmentSet) -> Self {
        Self {
            set,
            retired: Vec::new(),
            affects_files: false,
        }
    }
}

impl Transaction<'_> {
    /// Begins the segments at a leaf and a Raft index, and starts the import of the chain heads.
    pub(crate) fn begin_segments(&mut self, first_leaf: u64, first_index: u64, due_ms: u64) {
        self.segments.set.begin(first_leaf, first_index, due_ms);
        self.record_file_change();
    }

    /// Writes the current entry's block and appends it to the open segment.
    pub(crate) fn put_block(&mut self, block: Block) {
        let key = block.summary().index.to_be_bytes();
        let term = DigestTerm::of(Table::AuditBlock, &key, block.bytes());
        // The key is new and its term is needed now, so the row skips the entry's buffer.
        self.digest.add_term(term);
        let write = Write {
            value: Some(block.bytes().clone()),
            is_new: true,
            term: Some(term),
            attempt: 0,
        };
        self.run.0[Table::AuditBlock.position()].insert(key.to_vec(), write);
        self.segments.set.push_block(block, term);
        self.write_segments_meta();
    }

    /// Closes the open segment and starts writing its file. The previous segment must have been adopted.
    pub(crate) fn close_segment(&mut self, due_ms: u64) {
        self.segments.set.close_open(due_ms);
        self.record_file_change();
    }

    /// Waits for the closed segment's file, and replaces the segment's block rows with the file's record.
    pub(crate) fn adopt_segment(&mut self) -> io::Result<()> {
        let file = self.files.jobs.wait(&self.segments.set, FileKind::Segment)?.file;
        let segment = self.segments.set.closed().expect("its job was pending").clone();
        let record = SegmentRecord {
            extent: *segment.extent(),
            file,
        };
        for (index, term) in segment.block_rows() {
            self.delete_known(Table::AuditBlock, index.to_be_bytes().to_vec(), term);
        }
        self.put_new(
            Table::AuditSegment,
            &record.extent.end_leaf.to_be_bytes(),
            &record,
        );
        self.segments.set.adopt_closed(&self.files.directory, &record);
        self.record_file_change();
        Ok(())
    }

    /// Starts writing the next heads file, up to the end of an adopted segment. No such job may be pending.
    pub(crate) fn start_heads_job(&mut self, job: PendingJob) {
        let old_job = self.segments.set.meta_mut().heads_job.replace(job);
        assert!(old_job.is_none(), "the previous job is adopted first");
        self.record_file_change();
    }

    /// Waits for the pending heads file, and makes it the current one.
    pub(crate) fn adopt_heads(&mut self) -> io::Result<()> {
        let table = self.files.jobs.wait(&self.segments.set, FileKind::Heads)?;
        let old_file = self.segments.set.adopt_heads(&self.files.directory, table)?;
        self.segments.retired.extend(old_file);
        if let Some(file) = self.segments.set.heads_file() {
            self.recent
                .chain_heads
                .rebase(file.clone(), table.file.id.end_leaf);
        }
        self.record_file_change();
        Ok(())
    }

    /// Like [`Self::start_heads_job`], for the pruned file.
    pub(crate) fn start_pruned_job(&mut self, job: PendingJob) {
        let old_job = self.segments.set.meta_mut().pruned_job.replace(job);
        assert!(old_job.is_none(), "the previous job is adopted first");
        self.record_file_change();
    }

    /// Like [`Self::adopt_heads`], for the pruned file.
    pub(crate) fn adopt_pruned(&mut self) -> io::Result<()> {
        let table = self.files.jobs.wait(&self.segments.set, FileKind::Pruned)?;
        let old_file = self.segments.set.adopt_pruned(&self.files.directory, table)?;
        self.segments.retired.extend(old_file);
        self.record_file_change();
        Ok(())
    }

    /// Drops the oldest adopted segment, which the heads file and the pruned file must cover.
    pub(crate) fn drop_oldest_segment(&mut self) {
        let segment = self.segments.set.drop_oldest();
        self.delete(Table::AuditSegment, &segment.extent().end_leaf.to_be_bytes());
        self.segments.retired.extend(segment.file().cloned());
        self.record_file_change();
    }

    /// Changes fields of the description that describe no segment, file or job.
    pub(crate) fn update_segments_meta(&mut self, change: impl FnOnce(&mut SegmentsMeta)) {
        change(self.segments.set.meta_mut());
        self.write_segments_meta();
    }

    /// The chain heads. Code that adds an audit entry to a block must update them.
    pub(crate) fn chain_heads(&mut self) -> &mut ChainHeads {
        &mut self.recent.chain_heads
    }

    /// A name key's chain head. Until the first heads file is adopted, it ignores legacy entries.
    pub(crate) fn chain_head(&self, path: NameKeyPath) -> io::Result<Option<ChainHead>> {
        self.recent.chain_heads.get(path)
    }

    /// Whether the run must end after the current entry, because it started a job or changed the files.
    pub(crate) fn affects_files(&self) -> bool {
        self.segments.affects_files
    }

    fn record_file_change(&mut self) {
        self.segments.affects_files = true;
        self.write_segments_meta();
    }

    fn write_segments_meta(&mut self) {
        assert!(self.attempts.is_empty(), "the segments cannot be rolled back");
        let meta = *self.segments.set.meta_mut();
        self.put(Table::Meta, SEGMENTS_KEY, &meta);
    }
}
