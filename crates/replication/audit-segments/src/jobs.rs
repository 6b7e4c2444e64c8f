//! The jobs that write audit files off the apply thread.
//!
//! The state lists the pending jobs: at most one segment, one heads file and one pruned file. So a restart
//! only has to start them again. Apply cannot observe a job's progress. It can only wait for the result.

use super::{
    HeadsFile, PrunedFile, Segment, SegmentSet, TableRecord, import_heads, merge::check_running, merge_heads,
    merge_pruned, pacer::Pacer,
};
use crate::metric_definitions::AUDIT_FILE_WAITS;
use crate::model::{NameKey, NameKeyRecord};
use conclave_audit_files::{FileId, FileKind, SegmentWriter, write_file};
use conclave_raft::codec;
use conclave_state_database::{database::Database, key_range::KeyRange, table::Table};
use std::{
    collections::BTreeMap,
    io::{self, Write},
    mem,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

const LOG_TARGET: &str = "conclave_cluster::audit::segments::jobs";

/// How long a segment's job is paced. Under load, it has only until the next segment is full.
const SEGMENT_PACED_FOR: Duration = Duration::from_millis(300);
/// How long no job is paced after apply had to wait for one. That happens on a node that is catching up,
/// where state time runs faster than the clock.
const UNPACED_AFTER_WAIT: Duration = Duration::from_secs(10);

/// Where jobs run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scheduling {
    /// Each on its own thread, as soon as it is pending.
    Threads,
    /// In [`Jobs::wait`].
    Inline,
}

/// The stored rows of all name keys, from which the first heads file is imported.
pub trait NameKeyRows: Send + Sync {
    /// Visits the rows in order, and stops at the first error of `visit`. Rows may be added or changed
    /// concurrently, but their audit fields are frozen, and are empty in new rows.
    fn visit(&self, visit: &mut dyn FnMut(NameKey, &NameKeyRecord) -> io::Result<()>) -> io::Result<()>;
}

impl NameKeyRows for Database {
    fn visit(&self, visit: &mut dyn FnMut(NameKey, &NameKeyRecord) -> io::Result<()>) -> io::Result<()> {
        let corrupt = |reason: &str| self.corruption_error(Table::Place, reason);
        let mut cursor = self.scan_uncached(Table::Place, &KeyRange::default());
        while let Some((key, row)) = cursor.next()? {
            let key = key.try_into().map_err(|_| corrupt("a key is malformed"))?;
            let (record, _) =
                codec::decode_prefix::<NameKeyRecord>(row).map_err(|error| corrupt(&error.to_string()))?;
            visit(NameKey::from_key(key), &record)?;
        }
        Ok(())
    }
}

/// The jobs of one state. Only the state's writer uses them, and dropping this stops them.
pub struct Jobs {
    scheduling: Scheduling,
    context: Arc<Context>,
    started_jobs: Mutex<BTreeMap<FileId, Progress>>,
}

/// What all jobs of a state share.
struct Context {
    directory: PathBuf,
    name_keys: Arc<dyn NameKeyRows>,
    is_stopped: AtomicBool,
    wait: Mutex<Wait>,
}

/// Whether apply has waited for a job.
#[derive(Clone, Copy)]
enum Wait {
    Never,
    InProgress,
    Ended(Instant),
}

enum Progress {
    Running(JoinHandle<io::Result<TableRecord>>),
    /// The result stays until its adoption is written, because a run of entries can be repeated.
    Done(TableRecord),
}

impl Jobs {
    /// The jobs will write to `directory`.
    pub fn new(directory: &Path, name_keys: Arc<dyn NameKeyRows>, scheduling: Scheduling) -> Self {
        Self {
            scheduling,
            context: Arc::new(Context {
                directory: directory.to_owned(),
                name_keys,
                is_stopped: AtomicBool::new(false),
                wait: Mutex::new(Wait::Never),
            }),
            started_jobs: Mutex::default(),
        }
    }

    /// Starts the jobs that became pending in `set`, and forgets those that were adopted. The set's rows must
    /// have been written. A job that cannot start is left to [`Self::wait`]. Jobs are paced if the state time
    /// is given.
    pub fn update(&self, set: &SegmentSet, now_ms: Option<u64>) {
        let pending = [FileKind::Segment, FileKind::Heads, FileKind::Pruned];
        let pending = pending.map(|kind| pending_file(set, kind));
        let mut jobs = self.lock();
        jobs.retain(|id, _| pending.contains(&Some(*id)));
        if self.scheduling == Scheduling::Inline {
            return;
        }
        for id in pending.into_iter().flatten() {
            if jobs.contains_key(&id) {
                continue;
            }
            let pace_duration = now_ms.map_or(Duration::ZERO, |now_ms| paced_time(set, id.kind, now_ms));
            match Job::of(set, id).and_then(|job| job.spawn(self.context.clone(), pace_duration)) {
                Ok(thread) => drop(jobs.insert(id, Progress::Running(thread))),
                Err(error) => tracing::warn!(
                    target: LOG_TARGET,
                    file = %id.name(),
                    %error,
                    "cannot start writing an audit file in the background; apply will write it"
                ),
            }
        }
    }

    /// The durable result of the pending job of this kind. Waits for the job, or runs it if it was not
    /// started. For a segment, `rows` counts its blocks.
    ///
    /// # Errors
    /// The job failed, and the node must halt. Only corruption may be retried, which runs the job again.
    pub fn wait(&self, set: &SegmentSet, kind: FileKind) -> io::Result<TableRecord> {
        let id = pending_file(set, kind)
            .ok_or_else(|| io::Error::other(format!("no audit file of kind {kind:?} is pending")))?;
        let mut jobs = self.lock();
        let table = match jobs.remove(&id) {
            Some(Progress::Done(table)) => table,
            Some(Progress::Running(thread)) => {
                let panic_error = |_| io::Error::other(format!("the job that writes {} panicked", id.name()));
                self.join(thread).map_err(panic_error)??
            }
            None => Job::of(set, id)?.run(&self.context, Duration::ZERO)?,
        };
        jobs.insert(id, Progress::Done(table));
        Ok(table)
    }

    /// Cancels all jobs permanently, and waits until their threads have ended.
    pub fn stop(&self) {
        self.context.is_stopped.store(true, Ordering::Relaxed);
        let jobs = mem::take(&mut *self.lock());
        for progress in jobs.into_values() {
            if let Progress::Running(thread) = progress {
                // The next start deletes whatever the job left.
                thread.thread().unpark();
                let _ = thread.join();
            }
        }
    }

    /// Waits for a job's thread, which then runs at full speed.
    fn join<T>(&self, thread: JoinHandle<T>) -> thread::Result<T> {
        if thread.is_finished() {
            return thread.join();
        }
        metrics::counter!(AUDIT_FILE_WAITS).increment(1);
        *self.context.lock_wait() = Wait::InProgress;
        thread.thread().unpark();
        let result = thread.join();
        *self.context.lock_wait() = Wait::Ended(Instant::now());
        result
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<FileId, Progress>> {
        self.started_jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The file that the pending job of this kind writes.
fn pending_file(set: &SegmentSet, kind: FileKind) -> Option<FileId> {
    let meta = set.meta()?;
    let end_leaf = match kind {
        FileKind::Segment => meta.closed?.0.end_leaf,
        FileKind::Heads => meta.heads_job?.end_leaf,
        FileKind::Pruned => meta.pruned_job?.end_leaf,
    };
    Some(FileId { kind, end_leaf })
}

/// How long the pending job of this kind is paced. A table's job keeps half of its time to run at full speed.
fn paced_time(set: &SegmentSet, kind: FileKind, now_ms: u64) -> Duration {
    let job = match kind {
        FileKind::Segment => return SEGMENT_PACED_FOR,
        // A checkpoint may need the import at any time.
        FileKind::Heads => set.meta().and_then(|meta| meta.heads.and(meta.heads_job)),
        FileKind::Pruned => set.meta().and_then(|meta| meta.pruned_job),
    };
    Duration::from_millis(job.map_or(0, |job| job.due_ms.saturating_sub(now_ms) / 2))
}

/// A file to write, and its inputs.
struct Job {
    id: FileId,
    input: Input,
}

enum Input {
    Segment(Segment),
    ImportedHeads,
    MergedHeads(Arc<HeadsFile>, Vec<Segment>),
    MergedPruned(Option<Arc<PrunedFile>>, Vec<Segment>),
}

impl Job {
    fn of(set: &SegmentSet, id: FileId) -> io::Result<Self> {
        let input = Input::of(set, id).ok_or_else(|| {
            let message = format!("the state lacks segments that the audit file {} needs", id.name());
            io::Error::new(io::ErrorKind::InvalidData, message)
        })?;
        Ok(Self { id, input })
    }

    fn spawn(
        self,
        context: Arc<Context>,
        pace_duration: Duration,
    ) -> io::Result<JoinHandle<io::Result<TableRecord>>> {
        let thread = thread::Builder::new().name("audit-files".to_owned());
        thread.spawn(move || {
            self.run(&context, pace_duration).inspect_err(|error| {
                if context.may_continue() {
                    tracing::error!(
                        target: LOG_TARGET,
                        file = %self.id.name(),
                        %error,
                        "cannot write an audit file"
                    );
                }
            })
        })
    }

    fn run(&self, context: &Context, pace_duration: Duration) -> io::Result<TableRecord> {
        let pacer = Pacer::new(pace_duration);
        let should_continue = || {
            if !context.is_apply_ahead() {
                pacer.pause_if_due();
            }
            context.may_continue()
        };
        let mut rows = 0;
        let file = write_file(&context.directory, self.id, |out| {
            rows = match &self.input {
                Input::Segment(segment) => write_segment(segment, out, &should_continue)?,
                Input::ImportedHeads => {
                    import_heads(&|visit| context.visit_name_keys(visit), out, &should_continue)?
                }
                Input::MergedHeads(old, segments) => merge_heads(old, segments, out, &should_continue)?,
                Input::MergedPruned(old, segments) => {
                    merge_pruned(old.as_deref(), segments, out, &should_continue)?
                }
            };
            Ok(())
        })?;
        Ok(TableRecord { file, rows })
    }
}

impl Input {
    fn of(set: &SegmentSet, id: FileId) -> Option<Self> {
        let meta = set.meta()?;
        let segments_after = |table: Option<TableRecord>| {
            let first_leaf = table.map_or(meta.first_leaf, |table| table.file.id.end_leaf);
            set.adopted_between(first_leaf, id.end_leaf)
        };
        Some(match (id.kind, set.heads_file()) {
            (FileKind::Segment, _) => Self::Segment(set.closed()?.clone()),
            (FileKind::Heads, None) => Self::ImportedHeads,
            (FileKind::Heads, Some(old)) => Self::MergedHeads(old.clone(), segments_after(meta.heads)?),
            (FileKind::Pruned, _) => {
                Self::MergedPruned(set.pruned_file().cloned(), segments_after(meta.pruned)?)
            }
        })
    }
}

impl Context {
    fn may_continue(&self) -> bool {
        !self.is_stopped.load(Ordering::Relaxed)
    }

    /// Whether apply waits for a job, or recently did.
    fn is_apply_ahead(&self) -> bool {
        match *self.lock_wait() {
            Wait::Never => false,
            Wait::InProgress => true,
            Wait::Ended(end_time) => end_time.elapsed() < UNPACED_AFTER_WAIT,
        }
    }

    fn lock_wait(&self) -> MutexGuard<'_, Wait> {
        self.wait.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn visit_name_keys(&self, visit: &mut dyn FnMut(NameKey, &NameKeyRecord)) -> io::Result<()> {
        self.name_keys.visit(&mut |name_key, record| {
            visit(name_key, record);
            check_running(&|| self.may_continue())
        })
    }
}

/// Writes a segment's file and returns the number of blocks.
fn write_segment(
    segment: &Segment,
    out: &mut dyn Write,
    should_continue: &dyn Fn() -> bool,
) -> io::Result<u64> {
    let mut writer = SegmentWriter::new(out)?;
    segment.visit_blocks(&mut |block| {
        check_running(should_continue)?;
        writer.add(block.summary(), block.bytes(), block.index_keys()?)
    })?;
    writer.finish()?;
    Ok(segment.extent().blocks.into())
}
