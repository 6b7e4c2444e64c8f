//! Preallocates the next segment in the background: renames a *spare*, or fills a new file with zeros.
//!
//! A sync of data written over existing blocks has no new blocks or file length to record. It takes a third less
//! time, which also lowers the tail latency of puts. But the zeros double what the log writes, so a busy log
//! keeps a few obsolete segments as spares. A spare keeps its name until it is reused, so after a crash every
//! version deletes it like any other obsolete segment.
//!
//! Invariant: preallocation is optional, and nothing waits for it. It is skipped when disk space is short.
//! Without it, the next segment grows as it is written.

use super::{
    super::durable_directory::sync_directory,
    segment::{Segment, path_of, remove, with_path},
};
use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// The file's name while it is being filled.
pub(super) const TEMPORARY_FILE: &str = "segment.unfinished";

/// Preallocation needs this much free space, so that it never takes what a node needs to recover from a full
/// disk.
const FREE_BYTES_MIN: u64 = 256 * 1024 * 1024;
/// Bytes per write, each followed by a pause, so that the log's own syncs wait for no more than this.
const CHUNK_BYTES: usize = 512 * 1024;
const PAUSE: Duration = Duration::from_millis(20);

/// More than a purge frees while no follower lags.
const SPARES_MAX: usize = 12;

/// What a segment's file has after its frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Filler {
    /// The file grows as it is written.
    Nothing,
    Zeros,
    /// The frames of a segment that became obsolete at this time.
    Purged(Instant),
}

impl Filler {
    /// Truncates `segment` at `end` if it is filled with entries that were purged at least `age` ago. That needs
    /// no sync, because recovery truncates it too.
    pub(super) fn erase_purged(&mut self, segment: &Segment, end: u32, age: Duration) {
        if matches!(*self, Self::Purged(since) if since.elapsed() >= age) {
            match segment.truncate(end) {
                Ok(()) => *self = Self::Nothing,
                Err(error) => {
                    tracing::warn!(%error, "failed to erase purged entries from a log segment; retrying")
                }
            }
        }
    }
}

/// Preallocates one segment at a time. Dropping it cancels the work and removes the unused segments.
pub(super) struct Preallocator {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    directory: PathBuf,
    segment_bytes: u32,
    state: Mutex<State>,
    /// The spares' numbers, and when they became obsolete. The newest is last.
    spares: Mutex<Vec<(u32, Instant)>>,
    is_stopping: AtomicBool,
}

struct State {
    /// The number of the segment being prepared.
    next: u32,
    phase: Phase,
}

enum Phase {
    /// No segment has been requested yet.
    Idle,
    Making,
    Ready(Segment, Filler),
    /// Preallocation failed or was skipped for this segment.
    GivenUp,
    /// The directory could not be synced.
    Failed(io::Error),
}

impl Preallocator {
    /// `next` is the number of the first segment to prepare.
    pub(super) fn new(directory: &Path, segment_bytes: u32, next: u32) -> Self {
        let state = State {
            next,
            phase: Phase::Idle,
        };
        let shared = Shared {
            directory: directory.to_owned(),
            segment_bytes,
            state: Mutex::new(state),
            spares: Mutex::default(),
            is_stopping: AtomicBool::new(false),
        };
        Self {
            shared: Arc::new(shared),
            thread: None,
        }
    }

    /// Starts preparing the next segment, unless that has already happened. Returns whether it is ready, or
    /// the error of a failed sync.
    pub(super) fn prepare(&mut self) -> io::Result<bool> {
        // If the lock is held, the background thread is renaming a segment into place.
        let Ok(mut state) = self.shared.state.try_lock() else {
            return Ok(false);
        };
        match &state.phase {
            Phase::Idle => {}
            Phase::Making | Phase::GivenUp => return Ok(false),
            Phase::Ready(..) => return Ok(true),
            Phase::Failed(error) => return Err(with_path(&self.shared.directory, error)),
        }
        let shared = self.shared.clone();
        let thread = thread::Builder::new().name("log-ahead".to_owned());
        let handle = thread.spawn(move || shared.preallocate());
        state.phase = if handle.is_ok() {
            Phase::Making
        } else {
            Phase::GivenUp
        };
        drop(state);
        // The previous thread has finished its work.
        self.thread = handle.ok();
        Ok(false)
    }

    /// Returns segment `number`, creating it if none is ready, and what it is filled with. Preparation
    /// then moves on to the following segment.
    pub(super) fn take(&mut self, number: u32) -> io::Result<(Segment, Filler)> {
        let mut state = self.shared.lock();
        let ready_segment = if matches!(state.phase, Phase::Making) {
            None
        } else {
            match std::mem::replace(&mut state.phase, Phase::Idle) {
                Phase::Ready(segment, filler) => Some((segment, filler)),
                // A failed sync is never retried.
                Phase::Failed(error) => return Err(error),
                Phase::Idle | Phase::Making | Phase::GivenUp => None,
            }
        };
        // Create it under the lock, before the following segment can be named, so that the numbers have no
        // gap.
        let next_segment = match ready_segment {
            Some(ready_segment) => ready_segment,
            None => (Segment::create(&self.shared.directory, number)?, Filler::Nothing),
        };
        state.next = number.saturating_add(1);
        Ok(next_segment)
    }

    /// Keeps an obsolete segment as a spare, unless there are enough or its size is unusual. Returns whether it did.
    pub(super) fn keep_spare(&self, number: u32) -> bool {
        let segment_bytes = u64::from(self.shared.segment_bytes);
        // The frame that closes a segment may make it slightly longer.
        let usual_bytes = segment_bytes..=segment_bytes + segment_bytes / 16;
        let metadata = fs::metadata(path_of(&self.shared.directory, number));
        let mut spares = self.shared.lock_spares();
        let is_reusable =
            spares.len() < SPARES_MAX && metadata.is_ok_and(|file| usual_bytes.contains(&file.len()));
        if is_reusable {
            spares.push((number, Instant::now()));
        }
        is_reusable
    }

    /// Erases entries that were purged at least `age` ago from the prepared segment. Gives up the spares of that
    /// age, and returns their numbers for deletion.
    pub(super) fn erase_purged(&self, age: Duration) -> Vec<u32> {
        // If the lock is held, the background thread is syncing, and the next call does this.
        if let Ok(mut state) = self.shared.state.try_lock()
            && let Phase::Ready(segment, filler) = &mut state.phase
        {
            filler.erase_purged(segment, 0, age);
        }
        let mut spares = self.shared.lock_spares();
        let expired_count = spares.partition_point(|(_, since)| since.elapsed() >= age);
        spares.drain(..expired_count).map(|(number, _)| number).collect()
    }
}

impl Drop for Preallocator {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread reports its own errors.
            let _ = thread.join();
        }
        if let Phase::Ready(segment, _) = &self.shared.lock().phase {
            remove(&self.shared.directory, segment.number);
        }
        for (number, _) in self.shared.lock_spares().iter() {
            remove(&self.shared.directory, *number);
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder of the lock panics")
    }

    fn lock_spares(&self) -> MutexGuard<'_, Vec<(u32, Instant)>> {
        self.spares.lock().expect("no holder of the lock panics")
    }

    fn preallocate(&self) {
        // The newest spare is the least likely to expire while it is being overwritten.
        let spare = self.lock_spares().pop();
        let (source_path, filler) = match spare {
            Some((number, since)) => (path_of(&self.directory, number), Filler::Purged(since)),
            None => (self.directory.join(TEMPORARY_FILE), Filler::Zeros),
        };
        let fill_result = match spare {
            Some(_) => load_into_page_cache(&source_path),
            None => self.fill(&source_path),
        };
        let mut state = self.lock();
        let rename_result = fill_result.and_then(|()| {
            let path = path_of(&self.directory, state.next);
            fs::rename(&source_path, path)
        });
        state.phase = match rename_result {
            Ok(()) => {
                let sync_result = sync_directory(&self.directory);
                match sync_result.and_then(|()| Segment::open(&self.directory, state.next)) {
                    Ok(segment) => Phase::Ready(segment, filler),
                    Err(error) => Phase::Failed(error),
                }
            }
            Err(error) => {
                if !self.is_stopping.load(Ordering::Relaxed) {
                    tracing::warn!(%error, "failed to preallocate a log segment; it will grow as it is written");
                }
                // If this fails, the next start removes the file.
                let _ = fs::remove_file(&source_path);
                Phase::GivenUp
            }
        };
    }

    fn fill(&self, path: &Path) -> io::Result<()> {
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)?;
        let zeros = vec![0; CHUNK_BYTES];
        let length = u64::from(self.segment_bytes);
        let mut offset = 0;
        while offset < length {
            self.check_may_continue()?;
            let portion = (length - offset).min(CHUNK_BYTES as u64);
            file.write_all_at(&zeros[..portion as usize], offset)?;
            file.sync_data()?;
            offset += portion;
            if offset < length {
                thread::sleep(PAUSE);
            }
        }
        file.sync_all()
    }

    fn check_may_continue(&self) -> io::Result<()> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let stats = rustix::fs::statvfs(&self.directory)?;
        if stats.f_bavail.saturating_mul(stats.f_frsize) < FREE_BYTES_MIN {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

/// Reads a file, so that overwriting part of a page does not wait for the disk to supply the rest.
fn load_into_page_cache(path: &Path) -> io::Result<()> {
    io::copy(&mut File::open(path)?, &mut io::sink()).map(drop)
}
