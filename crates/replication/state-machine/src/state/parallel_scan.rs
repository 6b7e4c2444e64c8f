//! Computes the digest of a received snapshot on several threads. The node serves nothing until that is done, so
//! unlike a scrub it is not throttled.

use super::{digest::Digest, key_range::KeyRange, table::Table, view::StateView};
use conclave_audit_files::{FileRecord, verify_file};
use conclave_raft::runtime::Runtime;
use std::{
    io,
    num::NonZero,
    panic,
    path::Path,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
};

/// Most of a large state is in four tables.
const THREADS_MAX: usize = 4;
/// How many rows a thread reads between two checks for cancellation.
const ROWS_PER_CHECK: u64 = 256;

/// The work that the threads share.
struct Scan<'v> {
    view: &'v StateView,
    directory: &'v Path,
    parts: Vec<Part>,
    /// The first part that no thread has taken.
    next: AtomicUsize,
    /// Set when a thread was canceled or has failed.
    is_stopped: AtomicBool,
}

enum Part {
    Table(Table),
    File(FileRecord),
}

/// Returns the digest of all rows, and verifies the audit files in `directory`. Returns `None` if
/// `should_continue` canceled the scan.
pub(super) fn scan_digest(
    view: &StateView,
    directory: &Path,
    should_continue: &dyn Fn() -> bool,
) -> io::Result<Option<Digest>> {
    let tables = view.digested_tables().map(Part::Table);
    let scan = Scan {
        view,
        directory,
        parts: tables
            .chain(view.audit_files().into_iter().map(Part::File))
            .collect(),
        next: AtomicUsize::new(0),
        is_stopped: AtomicBool::new(false),
    };
    let threads = if Runtime::is_seeded() {
        1
    } else {
        thread::available_parallelism()
            .map_or(1, NonZero::get)
            .min(THREADS_MAX)
    };
    let digest = thread::scope(|scope| -> io::Result<Digest> {
        // If a thread cannot be started, the others take its parts.
        let spawn = |_| {
            let builder = thread::Builder::new().name("snapshot-scan".to_owned());
            builder.spawn_scoped(scope, || scan.run(&|| true)).ok()
        };
        let others: Vec<_> = (1..threads).filter_map(spawn).collect();
        let mut digest = scan.run(should_continue)?;
        for other in others {
            digest.add_all(other.join().unwrap_or_else(|panic| panic::resume_unwind(panic))?);
        }
        Ok(digest)
    })?;
    Ok((!scan.is_stopped.into_inner()).then_some(digest))
}

impl Scan<'_> {
    /// Scans parts until none is left or the scan is stopped, and returns the digest of their rows.
    fn run(&self, should_continue: &dyn Fn() -> bool) -> io::Result<Digest> {
        let should_continue = || !self.is_stopped.load(Ordering::Relaxed) && should_continue();
        let mut digest = Digest::default();
        while let Some(part) = self.parts.get(self.next.fetch_add(1, Ordering::Relaxed)) {
            let is_complete = match part {
                Part::Table(table) => self.add_rows(*table, &mut digest, &should_continue),
                Part::File(file) => verify_file(self.directory, file, &mut |_| should_continue()),
            };
            if !matches!(is_complete, Ok(true)) {
                self.is_stopped.store(true, Ordering::Relaxed);
                return is_complete.map(|_| digest);
            }
        }
        Ok(digest)
    }

    /// Returns false if it was canceled.
    fn add_rows(
        &self,
        table: Table,
        digest: &mut Digest,
        should_continue: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        let mut cursor = self.view.cursor_on_disk(table, &KeyRange::default());
        let mut rows = 0_u64;
        while let Some((key, value)) = cursor.next()? {
            digest.add(table, key, value);
            rows += 1;
            if rows.is_multiple_of(ROWS_PER_CHECK) && !should_continue() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
