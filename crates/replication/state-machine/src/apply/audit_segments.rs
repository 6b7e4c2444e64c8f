//! Decides when the audit log's segments are closed, adopted and dropped, and when the heads file and the
//! pruned file are rewritten.
//!
//! Background jobs write the files, but every decision here depends only on the state. A job's result is
//! adopted at a state time that was fixed when the job started; a node whose job is late waits for it. A job
//! is never adopted by the Raft entry that started it, because it begins only after that entry is written.

use super::{audit_blocks, legacy_map, machine::Machine, maintenance_limits::SEGMENTS_PER_ENTRY_MAX, tree};
use crate::{
    audit::segments::{Extent, PendingJob, SegmentSet, SegmentsMeta, TableRecord},
    state::{Meta, Rows},
};
use std::io;

// These numbers are part of the state machine version: changing one needs a new version. Some are lower in
// tests.

/// The open segment is closed once it has this many audit entries or blocks.
pub(super) const SEGMENT_ENTRIES: u64 = if cfg!(test) { 128 } else { 8192 };
pub(super) const SEGMENT_BLOCKS: u32 = if cfg!(test) { 16 } else { 4096 };
/// It is also closed at 1/`LIMIT_DIVISOR` of the audit log's limit, within these bounds.
const SEGMENT_BYTES_MIN: u64 = 16 * 1024;
const SEGMENT_BYTES_MAX: u64 = 4 * 1024 * 1024;
const LIMIT_DIVISOR: u64 = 16;
/// A snapshot has a limited number of files, so those three maximums are multiplied by the number of times that
/// this fits into the limit, up to `SCALE_MAX`.
pub(super) const SCALE_STEP_BYTES: u64 = 8 * 1024 * 1024 * 1024;
const SCALE_MAX: u64 = 16;
/// A segment spans less time than this, because its pruned audit entries stay on disk until all are pruned.
pub(super) const SEGMENT_SPAN_MS: u64 = 24 * 60 * 60 * 1000;
/// How long the job that writes a segment file has at most. Under load it has only until the next segment is
/// full.
pub(super) const SEGMENT_JOB_MS: u64 = 10_000;

/// The heads file is rewritten once the later segments have this many audit entries, and at least one for
/// every `HEADS_ROWS_DIVISOR` rows of the file. That bounds the heads in memory.
pub(super) const HEADS_ENTRIES_MIN: u64 = if cfg!(test) { 512 } else { 131_072 };
const HEADS_ROWS_DIVISOR: u64 = 4;
/// It is also rewritten once they have this many bytes and are larger than the file. That bounds what a node
/// replays at startup.
const HEADS_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// Pruned segments are dropped in batches of 1/`LIMIT_DIVISOR` of the limit, up to this size. A batch is larger
/// if the files that must be rewritten for it are.
const PRUNED_BATCH_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// A smaller batch is dropped after this long.
pub(super) const PRUNED_WAIT_MS: u64 = 60 * 60 * 1000;

/// How long a job that writes the heads file or the pruned file has: a fixed time, plus its input at a low rate.
pub(super) const TABLE_JOB_MS: u64 = 5_000;
const TABLE_JOB_BYTES_PER_MS: u64 = 16_000;
/// The state does not count the name keys, so the import's input is estimated: one row per leaf, up to a limit.
const IMPORT_ROW_BYTES: u64 = 320;
const IMPORT_ROWS_MAX: u64 = 2_000_000;

/// Starts to use segments after the current Raft entry, whose leaves must be in the tree already.
pub(super) fn begin(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    let leaves = tree::freeze_map(machine)?;
    let due_ms = table_job_due_ms(machine, leaves.min(IMPORT_ROWS_MAX) * IMPORT_ROW_BYTES);
    machine
        .rows
        .begin_segments(leaves, machine.position.index + 1, due_ms);
    Ok(())
}

/// Stores the current Raft entry's block, and does the maintenance that is due.
pub(super) fn end_entry(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    let (now_ms, has_pruned) = (machine.now_ms(), machine.growth.pruned_until_ms.is_some());
    let before = segments_meta(machine);
    let is_open_complete = before.open.is_some_and(|open| is_complete(&open, machine.meta));
    let has_adopted = adopt_due_jobs(machine, &before, is_open_complete)?;
    if is_open_complete {
        machine.rows.close_segment(now_ms.saturating_add(SEGMENT_JOB_MS));
    }
    if let Some(block) = audit_blocks::finish(machine) {
        machine.rows.put_block(block);
    }
    // Nothing else changes whether a job is needed, and finding out visits many segments.
    if has_pruned || has_adopted || pruned_wait_end_ms(&before).is_some_and(|end_ms| end_ms <= now_ms) {
        start_pruned_job(machine);
        start_heads_job(machine);
    }
    for _ in 0..SEGMENTS_PER_ENTRY_MAX {
        if !can_drop_oldest(machine.rows.audit_segments()) {
            break;
        }
        machine.rows.drop_oldest_segment();
    }
    let after = segments_meta(machine);
    if has_legacy_map_to_delete(&after) {
        let cursor = legacy_map::delete_portion(machine.rows, after.legacy_map_cursor)?;
        machine
            .rows
            .update_segments_meta(|meta| meta.legacy_map_cursor = cursor);
    }
    Ok(())
}

/// The state time from which [`end_entry`] has work that an idle cluster should not postpone; 0 for a backlog.
pub(crate) fn segments_due_ms(segments: &SegmentSet) -> Option<u64> {
    let meta = segments.meta()?;
    if can_drop_oldest(segments) || has_legacy_map_to_delete(meta) {
        return Some(0);
    }
    // A new cluster has nothing to import, so that job can wait for the next entry.
    let has_rows = meta.heads.is_some() || meta.first_leaf > 0;
    let due = [
        meta.closed.map(|(_, due_ms)| due_ms),
        meta.heads_job.filter(|_| has_rows).map(|job| job.due_ms),
        meta.pruned_job.map(|job| job.due_ms),
        pruned_wait_end_ms(meta),
    ];
    due.into_iter().flatten().min()
}

/// Whether the open segment takes no further block. One with a pruned block is complete too, so that its
/// file can be deleted soon.
fn is_complete(open: &Extent, meta: &Meta) -> bool {
    let limit_bytes = meta.retention.limit_bytes;
    let scale = (limit_bytes / SCALE_STEP_BYTES).clamp(1, SCALE_MAX);
    let full_bytes = (limit_bytes / LIMIT_DIVISOR).clamp(SEGMENT_BYTES_MIN, scale * SEGMENT_BYTES_MAX);
    open.entries() >= scale * SEGMENT_ENTRIES
        || u64::from(open.blocks) >= scale * u64::from(SEGMENT_BLOCKS)
        || open.entry_bytes >= full_bytes
        || meta.time_ms >= open.first_ms.saturating_add(SEGMENT_SPAN_MS)
        || meta.audit.is_pruned(open.first_index)
}

/// Adopts the results of the jobs that are due or cannot wait. Returns whether there was any.
fn adopt_due_jobs(
    machine: &mut Machine<'_, '_>,
    meta: &SegmentsMeta,
    is_open_complete: bool,
) -> io::Result<bool> {
    let now_ms = machine.now_ms();
    let is_segment_due = meta
        .closed
        .is_some_and(|(_, due_ms)| due_ms <= now_ms || is_open_complete);
    if is_segment_due {
        machine.rows.adopt_segment()?;
    }
    // The Merkle map's root covers every name key, so it needs the import.
    let is_import_needed = meta.heads.is_none() && machine.growth.keep_roots;
    let are_heads_due = meta
        .heads_job
        .is_some_and(|job| job.due_ms <= now_ms || is_import_needed);
    if are_heads_due {
        machine.rows.adopt_heads()?;
    }
    let is_pruned_due = meta.pruned_job.is_some_and(|job| job.due_ms <= now_ms);
    if is_pruned_due {
        machine.rows.adopt_pruned()?;
    }
    Ok(is_segment_due || are_heads_due || is_pruned_due)
}

/// Starts a rewrite of the pruned file if enough wholly pruned segments wait for it, or have waited long enough.
fn start_pruned_job(machine: &mut Machine<'_, '_>) {
    let (now_ms, meta) = (machine.now_ms(), segments_meta(machine));
    if meta.pruned_job.is_some() {
        return;
    }
    let segments = machine.rows.audit_segments();
    let pruned_count = segments.partition_point(|extent| machine.meta.audit.is_pruned(extent.last_index));
    let Some(input) = JobInput::after(segments, meta.pruned, pruned_count.min(adopted_count(segments)))
    else {
        return;
    };
    let stale_heads = meta.heads.filter(|heads| heads.file.id.end_leaf < input.end_leaf);
    let rewritten_bytes = size_bytes(meta.pruned) + size_bytes(stale_heads);
    let batch_bytes = (machine.meta.retention.limit_bytes / LIMIT_DIVISOR).min(PRUNED_BATCH_BYTES_MAX);
    let is_due = input.bytes >= batch_bytes.max(rewritten_bytes)
        || pruned_wait_end_ms(&meta).is_some_and(|end_ms| end_ms <= now_ms);
    if is_due {
        let job = input.job(machine, meta.pruned);
        machine.rows.start_pruned_job(job);
    }
    let since_ms = (!is_due).then(|| meta.pruned_waiting_since_ms.unwrap_or(now_ms));
    if since_ms != meta.pruned_waiting_since_ms {
        machine
            .rows
            .update_segments_meta(|meta| meta.pruned_waiting_since_ms = since_ms);
    }
}

/// Starts a rewrite of the heads file if it is far behind, or keeps pruned segments from being dropped.
fn start_heads_job(machine: &mut Machine<'_, '_>) {
    let meta = segments_meta(machine);
    let (Some(heads), None) = (meta.heads, meta.heads_job) else {
        return;
    };
    let segments = machine.rows.audit_segments();
    let Some(input) = JobInput::after(segments, meta.heads, adopted_count(segments)) else {
        return;
    };
    let heads_end_leaf = heads.file.id.end_leaf;
    let pruned_end_leaf = meta.pruned_job.map_or(end_leaf(meta.pruned), |job| job.end_leaf);
    if input.end_leaf - heads_end_leaf >= HEADS_ENTRIES_MIN.max(heads.rows / HEADS_ROWS_DIVISOR)
        || input.bytes >= HEADS_BYTES_MIN.max(heads.file.size_bytes)
        || heads_end_leaf < pruned_end_leaf
    {
        let job = input.job(machine, meta.heads);
        machine.rows.start_heads_job(job);
    }
}

/// The segments that a job would merge into the heads file or the pruned file.
struct JobInput {
    end_leaf: u64,
    bytes: u64,
}

impl JobInput {
    /// Those of the oldest `count` segments that `table` does not cover; `None` if it covers all.
    fn after(segments: &SegmentSet, table: Option<TableRecord>, count: usize) -> Option<Self> {
        let first = segments.partition_point(|extent| extent.end_leaf <= end_leaf(table));
        let extents = (first..count).map(|number| *segments.get(number).extent());
        extents.fold(None, |before: Option<Self>, extent| {
            Some(Self {
                end_leaf: extent.end_leaf,
                bytes: before.map_or(0, |before| before.bytes) + extent.entry_bytes,
            })
        })
    }

    fn job(&self, machine: &Machine<'_, '_>, table: Option<TableRecord>) -> PendingJob {
        PendingJob {
            end_leaf: self.end_leaf,
            due_ms: table_job_due_ms(machine, self.bytes + size_bytes(table)),
        }
    }
}

fn table_job_due_ms(machine: &Machine<'_, '_>, input_bytes: u64) -> u64 {
    let duration_ms = TABLE_JOB_MS + input_bytes / TABLE_JOB_BYTES_PER_MS;
    machine.now_ms().saturating_add(duration_ms)
}

/// Whether both files cover the oldest segment. The pruned file covers only wholly pruned segments.
fn can_drop_oldest(segments: &SegmentSet) -> bool {
    let covered_end_leaf = segments
        .meta()
        .map_or(0, |meta| end_leaf(meta.heads).min(end_leaf(meta.pruned)));
    adopted_count(segments) > 0 && segments.get(0).extent().end_leaf <= covered_end_leaf
}

fn has_legacy_map_to_delete(meta: &SegmentsMeta) -> bool {
    meta.heads.is_some() && !meta.legacy_map_cursor.is_done()
}

fn pruned_wait_end_ms(meta: &SegmentsMeta) -> Option<u64> {
    let since_ms = meta.pruned_waiting_since_ms?;
    Some(since_ms.saturating_add(PRUNED_WAIT_MS))
}

fn adopted_count(segments: &SegmentSet) -> usize {
    let unadopted_count =
        |meta: &SegmentsMeta| usize::from(meta.closed.is_some()) + usize::from(meta.open.is_some());
    segments.len() - segments.meta().map_or(0, unadopted_count)
}

fn end_leaf(table: Option<TableRecord>) -> u64 {
    table.map_or(0, |table| table.file.id.end_leaf)
}

fn size_bytes(table: Option<TableRecord>) -> u64 {
    table.map_or(0, |table| table.file.size_bytes)
}

fn segments_meta(machine: &Machine<'_, '_>) -> SegmentsMeta {
    let meta = machine.rows.audit_segments().meta();
    *meta.expect("a Raft entry has a block only after the segments began")
}
