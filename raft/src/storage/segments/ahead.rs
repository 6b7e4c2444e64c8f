//! Preallocates the next segment in the background and fills it with zeros.
//!
//! A sync of data written over zeros has no new blocks or file length to record. It takes a third less time,
//! which also lowers the tail latency of puts.
//!
//! Invariant: preallocation is optional, and nothing waits for it. It is skipped when disk space is short.
//! Without it, the next segment grows as it is written.

use super::{
    super::durable_directory::sync_directory,
    segment::{Segment, path_of, remove, with_path},
};
use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// The file's name while it is being filled.
pub(super) const TEMPORARY_FILE: &str = "segment.unfinished";

/// Preallocation needs this much free space, so that it never takes what a node needs to recover from a full
/// disk.
const SPARE_BYTES: u64 = 256 * 1024 * 1024;
/// Bytes per write, each followed by a pause, so that the log's own syncs wait for no more than this.
const CHUNK_BYTES: usize = 512 * 1024;
const PAUSE: Duration = Duration::from_millis(20);

/// Preallocates one segment at a time. Dropping it cancels the work and removes an unused segment.
pub(super) struct Preallocator {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    directory: PathBuf,
    segment_bytes: u32,
    state: Mutex<State>,
    ends: AtomicBool,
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
    Ready(Segment),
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
            ends: AtomicBool::new(false),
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
            Phase::Ready(_) => return Ok(true),
            Phase::Failed(error) => return Err(with_path(&self.shared.directory, error)),
        }
        let shared = self.shared.clone();
        let thread = thread::Builder::new().name("log-ahead".to_owned());
        let started = thread.spawn(move || shared.preallocate());
        state.phase = if started.is_ok() {
            Phase::Making
        } else {
            Phase::GivenUp
        };
        drop(state);
        // The previous thread has finished its work.
        self.thread = started.ok();
        Ok(false)
    }

    /// Returns segment `number`, creating it if none is ready, and whether it was preallocated. Preparation
    /// then moves on to the following segment.
    pub(super) fn take(&mut self, number: u32) -> io::Result<(Segment, bool)> {
        let mut state = self.shared.lock();
        let made = if matches!(state.phase, Phase::Making) {
            None
        } else {
            match std::mem::replace(&mut state.phase, Phase::Idle) {
                Phase::Ready(segment) => Some(segment),
                // A failed sync is never retried.
                Phase::Failed(error) => return Err(error),
                Phase::Idle | Phase::Making | Phase::GivenUp => None,
            }
        };
        let is_filled = made.is_some();
        // Create it under the lock, before the following segment can be named, so that the numbers have no
        // gap.
        let segment = match made {
            Some(segment) => segment,
            None => Segment::create(&self.shared.directory, number)?,
        };
        state.next = number.saturating_add(1);
        Ok((segment, is_filled))
    }
}

impl Drop for Preallocator {
    fn drop(&mut self) {
        self.shared.ends.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread reports its own errors.
            let _ = thread.join();
        }
        if let Phase::Ready(segment) = &self.shared.lock().phase {
            remove(&self.shared.directory, segment.number);
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder of the lock panics")
    }

    fn preallocate(&self) {
        let unfinished = self.directory.join(TEMPORARY_FILE);
        let filled = self.fill(&unfinished);
        let mut state = self.lock();
        let named = filled.and_then(|()| {
            let path = path_of(&self.directory, state.next);
            fs::rename(&unfinished, path)
        });
        state.phase = match named {
            Ok(()) => {
                let synced = sync_directory(&self.directory);
                match synced.and_then(|()| Segment::open(&self.directory, state.next)) {
                    Ok(segment) => Phase::Ready(segment),
                    Err(error) => Phase::Failed(error),
                }
            }
            Err(error) => {
                if !self.ends.load(Ordering::Relaxed) {
                    tracing::warn!(%error, "failed to preallocate a log segment; it will grow as it is written");
                }
                // If this fails, the next start removes the file.
                let _ = fs::remove_file(&unfinished);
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
        let mut at = 0;
        while at < length {
            self.check_may_continue()?;
            let portion = (length - at).min(CHUNK_BYTES as u64);
            file.write_all_at(&zeros[..portion as usize], at)?;
            file.sync_data()?;
            at += portion;
            if at < length {
                thread::sleep(PAUSE);
            }
        }
        file.sync_all()
    }

    fn check_may_continue(&self) -> io::Result<()> {
        if self.ends.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let figures = rustix::fs::statvfs(&self.directory)?;
        if figures.f_bavail.saturating_mul(figures.f_frsize) < SPARE_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}
