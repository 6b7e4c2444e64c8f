//! Appends batches to the newest segment, and rolls over to the next one when it is full.

use super::{
    super::engine::{Batch, Change, Durability},
    ahead::{Filler, Preallocator},
    content::SegmentIndex,
    frame::{Frame, HEADER_BYTES, Record},
    segment::Segment,
    started,
};
use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

/// Segment size settings.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    /// The target size. A batch that is larger than this makes its segment longer.
    pub(super) segment_bytes: u32,
    /// The next segment is preallocated once the current one has this many bytes, so an idle node
    /// preallocates nothing.
    pub(super) prepare_after_bytes: u32,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            segment_bytes: 8 * 1024 * 1024,
            prepare_after_bytes: 256 * 1024,
        }
    }
}

/// Writes to the newest segment.
pub(super) struct Writer {
    directory: PathBuf,
    sizes: Sizes,
    content: Arc<Mutex<SegmentIndex>>,
    /// The log's ID, which every frame contains.
    log: u32,
    segment: Segment,
    /// The offset of the next frame.
    offset: u32,
    /// How much of the segment is synced.
    synced_bytes: u32,
    filler: Filler,
    /// When this process last moved on to a new segment.
    rolled_over: Option<Instant>,
    /// Whether this process has marked the segment as started.
    is_marked: bool,
    ahead: Preallocator,
    frame: Frame,
    /// Set after a failed write. The disk's content is then unknown, and nothing more is written.
    has_failed: bool,
}

impl Writer {
    /// A closed segment is truncated if more than 1/16 of it is unused.
    const UNUSED_DIVISOR: u32 = 16;
    /// A log that takes longer to fill a segment keeps no spares, because they would expire unused.
    const BUSY_SEGMENT_TIME: Duration = Duration::from_secs(30);

    /// Continues a segment that is synced up to its end, `offset`.
    pub(super) fn new(
        directory: &Path,
        sizes: Sizes,
        log: u32,
        content: Arc<Mutex<SegmentIndex>>,
        segment: Segment,
        offset: u32,
    ) -> Self {
        Self {
            directory: directory.to_owned(),
            sizes,
            content,
            log,
            offset,
            synced_bytes: offset,
            filler: Filler::Nothing,
            rolled_over: None,
            is_marked: false,
            ahead: Preallocator::new(directory, sizes.segment_bytes, segment.number.saturating_add(1)),
            segment,
            frame: Frame::default(),
            has_failed: false,
        }
    }

    /// See [`super::super::engine::LogEngine::write`].
    pub(super) fn write(&mut self, batch: &Batch, durability: Durability) -> io::Result<()> {
        self.lock().check(batch)?;
        let mut frame = std::mem::take(&mut self.frame);
        frame.clear();
        for change in batch.changes() {
            frame.add(&match change {
                Change::Put { key, value } => Record::Put { key, value },
                Change::DeleteRange { keys } => Record::Delete {
                    from: &keys.start,
                    to: &keys.end,
                },
            })?;
        }
        let write_result = self.write_frame(&mut frame, durability);
        self.frame = frame;
        write_result
    }

    /// Durably marks the segments without live entries as obsolete, and returns their numbers for deletion.
    pub(super) fn retire_old_segments(&mut self) -> io::Result<Range<u32>> {
        let (oldest, first_live) = {
            let content = self.lock();
            (
                content.oldest,
                content.first_live_segment().unwrap_or(self.segment.number),
            )
        };
        if oldest < first_live {
            self.write_frame(&mut Frame::of(&[Record::Oldest(first_live)])?, Durability::Synced)?;
        }
        Ok(oldest..first_live)
    }

    /// Keeps an obsolete segment for reuse if that is worthwhile, and returns whether it did.
    pub(super) fn keep_spare(&self, number: u32) -> bool {
        let is_busy = self
            .rolled_over
            .is_some_and(|time| time.elapsed() < Self::BUSY_SEGMENT_TIME);
        is_busy && self.ahead.keep_spare(number)
    }

    /// Erases entries that were purged at least `age` ago from reused segments, and returns the numbers of the
    /// spares of that age for deletion.
    pub(super) fn erase_purged(&mut self, age: Duration) -> Vec<u32> {
        if !self.has_failed {
            self.filler.erase_purged(&self.segment, self.offset, age);
        }
        self.ahead.erase_purged(age)
    }

    fn write_frame(&mut self, frame: &mut Frame, durability: Durability) -> io::Result<()> {
        if self.has_failed {
            let error = format!("{}: an earlier write failed", self.directory.display());
            return Err(io::Error::other(error));
        }
        // Cleared again only if everything below succeeds.
        self.has_failed = true;
        if self.offset > 0 && self.is_full_for(frame)? {
            self.roll_over()?;
        }
        if self.offset == 0 {
            let mut head = self.first_frame()?;
            self.append(&mut head)?;
        }
        let frame_at = self.append(frame)?;
        if durability == Durability::Synced {
            self.sync()?;
            if !self.is_marked {
                started::mark(&self.directory, self.segment.number)?;
                self.is_marked = true;
            }
        }
        self.index_frame(frame, frame_at)?;
        self.has_failed = false;
        Ok(())
    }

    /// A segment that was not preallocated also counts as full as soon as a preallocated one is ready.
    fn is_full_for(&mut self, frame: &Frame) -> io::Result<bool> {
        let is_next_ready = self.offset >= self.sizes.prepare_after_bytes && self.ahead.prepare()?;
        let end = self.offset as usize + frame.bytes().len();
        Ok(end > self.sizes.segment_bytes as usize || self.filler == Filler::Nothing && is_next_ready)
    }

    /// Rolls over to the next segment. That must exist durably before this one is closed, and this one must
    /// be synced before the next is written.
    fn roll_over(&mut self) -> io::Result<()> {
        let number = self.segment.number.checked_add(1);
        let number = number.ok_or_else(|| io::Error::other("the log has run out of segment numbers"))?;
        let (next, filler) = self.ahead.take(number)?;
        self.append(&mut Frame::of(&[Record::End])?)?;
        if self.sizes.segment_bytes.saturating_sub(self.offset)
            > self.sizes.segment_bytes / Self::UNUSED_DIVISOR
        {
            self.segment.truncate(self.offset)?;
        } else if matches!(self.filler, Filler::Purged(_)) {
            // Otherwise the end of the file could keep its purged entries through any number of reuses.
            self.segment.zero_from(self.offset)?;
        }
        self.sync()?;
        self.segment = next;
        self.is_marked = false;
        (self.offset, self.synced_bytes, self.filler) = (0, 0, filler);
        self.rolled_over = Some(Instant::now());
        Ok(())
    }

    /// Builds a segment's first frame, with all non-entry values, so that earlier segments are needed only
    /// for their entries.
    fn first_frame(&self) -> io::Result<Frame> {
        let content = self.lock();
        let mut frame = Frame::of(&[Record::Oldest(content.oldest)])?;
        for (key, value) in content.small_values() {
            frame.add(&Record::Put { key, value })?;
        }
        Ok(frame)
    }

    /// Returns where the frame begins.
    fn append(&mut self, frame: &mut Frame) -> io::Result<u32> {
        let offset = self.offset;
        let end = u32::try_from(frame.bytes().len())
            .ok()
            .and_then(|bytes| offset.checked_add(bytes));
        let end = end
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "a batch is too long for the log"))?;
        frame.write_header(self.log, self.segment.number, offset, self.synced_bytes)?;
        let write = |bytes: &[u8]| self.segment.write_at(bytes, offset);
        match self.filler {
            Filler::Purged(_) => frame.with_tail_marker(self.segment.number, end, write)?,
            Filler::Nothing | Filler::Zeros => write(frame.bytes())?,
        }
        self.offset = end;
        Ok(offset)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.segment.sync()?;
        self.synced_bytes = self.offset;
        Ok(())
    }

    /// Updates the index from the written frame, exactly as recovery would.
    fn index_frame(&self, frame: &Frame, frame_at: u32) -> io::Result<()> {
        let records_at = frame_at as usize + HEADER_BYTES;
        let mut content = self.lock();
        for record in frame.records() {
            let index_result = record.and_then(|(value_at, record)| {
                let value_at = u32::try_from(records_at + value_at).ok()?;
                content.index_record(&record, self.segment.number, value_at)
            });
            index_result
                .ok_or_else(|| io::Error::other("a written frame is inconsistent with the log's index"))?;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, SegmentIndex> {
        self.content.lock().expect("no holder of the lock panics")
    }
}

impl Drop for Writer {
    /// Frees the unused preallocated space. The next start does so too, durably.
    fn drop(&mut self) {
        if !self.has_failed {
            let _ = self.segment.truncate(self.offset);
        }
    }
}
