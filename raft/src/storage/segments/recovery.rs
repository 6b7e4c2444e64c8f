//! Crash recovery: reads the segments when the log is opened, and distinguishes a torn tail from corruption.

use super::{
    super::durable_directory::sync_directory,
    content::SegmentIndex,
    frame::{HEADER_BYTES, IntactFrame, Record, has_tail_marker, synced_by_later_frames},
    layout::Layout,
    segment::{Segment, numbers_in, path_of, remove, with_path},
    started, takeover,
};
use bytes::Bytes;
use std::{fs, io, path::Path};

/// The recovered log.
pub(super) struct RecoveredLog {
    pub(super) content: SegmentIndex,
    /// The newest segment. `end` is the offset for the next frame.
    pub(super) newest: Segment,
    pub(super) end: u32,
}

/// Reads a log and makes all its content durable. `log` is the ID in its frames.
pub(super) fn recover(directory: &Path, log: u32) -> io::Result<RecoveredLog> {
    let mut numbers = numbers_in(directory)?;
    // Delete trailing segments that were preallocated and never used. A gap before one is harmless: that was
    // an unused segment too.
    while let [.., before, last] = numbers[..]
        && !has_frames(log, last, &read(directory, last)?)
        && (before + 1 < last || !has_frames(log, before, &read(directory, before)?))
    {
        remove(directory, last);
        numbers.pop();
    }
    let Some(&last) = numbers.last() else {
        return Err(missing_segment_error(directory, 1));
    };
    // Segments before a gap in the numbers were about to be deleted.
    let mut first = last;
    while first > 1 && numbers.binary_search(&(first - 1)).is_ok() {
        first -= 1;
    }
    // Spares are not read either, so corruption in one does not matter.
    let summary = newest_content(directory, log, &numbers)?;
    first = first.max(summary.map_or(0, |content| content.oldest).min(last));

    let mut content = SegmentIndex::default();
    let mut before: Option<LoadedSegment> = None;
    let mut newest: Option<LoadedSegment> = None;
    for number in first..=last {
        let bytes = read(directory, number)?;
        if let Some(newest) = &newest {
            // This segment must be preallocated and unused, because the previous one is not closed.
            if has_frames(log, number, &bytes) {
                return Err(corruption_error(newest.segment.path(), newest.end()));
            }
            remove(directory, number);
            continue;
        }
        let segment = Segment::open(directory, number)?;
        let frames = Frames::read(log, number, &bytes, &mut content);
        let frames = frames.map_err(|offset| corruption_error(segment.path(), offset))?;
        if frames.is_torn {
            tracing::warn!(file = %segment.path().display(), offset = frames.end, "truncated the torn tail of the log");
        }
        let is_closed = frames.is_closed;
        let read = Some(LoadedSegment {
            segment,
            bytes,
            frames,
        });
        if is_closed {
            before = read;
        } else {
            newest = read;
        }
    }
    let newest = newest.ok_or_else(|| missing_segment_error(directory, last + 1))?;
    if let Some(marked_number) = started::marked_segment(directory)?
        && (marked_number > newest.segment.number
            || marked_number == newest.segment.number && newest.end() == 0)
    {
        return Err(emptied_segment_error(directory, marked_number));
    }
    if content.oldest < first && first > 1 {
        return Err(missing_segment_error(directory, first - 1));
    }

    // The previous segment is known to be synced only once the newest has a frame.
    if let Some(before) = before
        && newest.end() == 0
    {
        before.make_durable()?;
    }
    newest.make_durable()?;
    content.oldest = content.oldest.max(first);
    for number in numbers.iter().take_while(|number| **number < content.oldest) {
        remove(directory, *number);
    }
    sync_directory(directory)?;
    Ok(RecoveredLog {
        content,
        end: newest.end(),
        newest: newest.segment,
    })
}

/// Reads a non-entry value from a log that is not open, without changing anything. Every segment has all of
/// these values.
pub(super) fn peek(directory: &Path, key: &[u8]) -> io::Result<Option<Bytes>> {
    let log = match Layout::of(directory)? {
        Layout::Nothing => return Ok(None),
        Layout::RocksDb => return takeover::peek(directory, key),
        Layout::Segments { log } => log,
    };
    let content = newest_content(directory, log, &numbers_in(directory)?)?;
    Ok(content.and_then(|content| content.small_value(key).cloned()))
}

/// Indexes only the newest of these segments that has frames and is not corrupt.
fn newest_content(directory: &Path, log: u32, numbers: &[u32]) -> io::Result<Option<SegmentIndex>> {
    for &number in numbers.iter().rev() {
        let mut content = SegmentIndex::default();
        // Corruption is reported when the log is opened.
        let frames = Frames::read(log, number, &read(directory, number)?, &mut content);
        if frames.is_ok_and(|frames| frames.end > 0) {
            return Ok(Some(content));
        }
    }
    Ok(None)
}

fn read(directory: &Path, number: u32) -> io::Result<Vec<u8>> {
    let path = path_of(directory, number);
    fs::read(&path).map_err(|error| with_path(&path, &error))
}

pub(super) fn has_frames(log: u32, number: u32, bytes: &[u8]) -> bool {
    IntactFrame::at(log, number, bytes, 0).is_some()
        || synced_by_later_frames(log, number, bytes, 0).is_some()
}

/// A segment that was read.
struct LoadedSegment {
    segment: Segment,
    bytes: Vec<u8>,
    frames: Frames,
}

/// A summary of the intact frames at the start of a segment.
pub(super) struct Frames {
    /// The offset at which the last frame ends.
    pub(super) end: u32,
    /// How much was synced when the last frame was written.
    pub(super) synced_bytes: u32,
    pub(super) is_closed: bool,
    /// Whether anything follows other than zeros or the old content of a reused segment.
    pub(super) is_torn: bool,
}

impl Frames {
    /// Adds a segment's frames to `content`. Fails with the offset of a synced frame that is corrupt.
    pub(super) fn read(
        log: u32,
        number: u32,
        bytes: &[u8],
        content: &mut SegmentIndex,
    ) -> Result<Self, usize> {
        let (mut end, mut synced_bytes, mut is_closed) = (0, 0, false);
        while !is_closed && let Some(frame) = IntactFrame::at(log, number, bytes, end) {
            for record in frame.records {
                let index_result = record.and_then(|(value_at, record)| {
                    is_closed |= record == Record::End;
                    let value_at = u32::try_from(end + HEADER_BYTES + value_at).ok()?;
                    content.index_record(&record, number, value_at)
                });
                index_result.ok_or(end)?;
            }
            (end, synced_bytes) = (frame.end, frame.synced_bytes);
        }
        let mut is_torn = false;
        if !is_closed && bytes[end..].iter().any(|byte| *byte != 0) {
            let synced_later = synced_by_later_frames(log, number, bytes, end);
            if synced_later.is_some_and(|synced_bytes| synced_bytes as usize > end) {
                return Err(end);
            }
            is_torn = synced_later.is_some() || !has_tail_marker(number, bytes, end);
        }
        Ok(Self {
            end: u32::try_from(end).map_err(|_| end)?,
            synced_bytes,
            is_closed,
            is_torn,
        })
    }
}

impl LoadedSegment {
    fn end(&self) -> u32 {
        self.frames.end
    }

    /// Truncates the file after the last intact frame, and rewrites what may not have been synced. After a
    /// failed sync, the kernel can treat unwritten pages as clean.
    fn make_durable(&self) -> io::Result<()> {
        let end = self.end();
        let from = self.frames.synced_bytes.min(end);
        self.segment.truncate(end)?;
        self.segment
            .write_at(&self.bytes[from as usize..end as usize], from)?;
        self.segment.sync_all()
    }
}

fn corruption_error(path: &Path, offset: impl std::fmt::Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "{} is damaged at byte {offset}, and later writes follow: refusing to start, because \
             acknowledged entries would be lost. Move this data directory aside; the node then rejoins \
             under a new Raft ID",
            path.display()
        ),
    )
}

fn missing_segment_error(directory: &Path, number: u32) -> io::Error {
    let path = path_of(directory, number);
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{} is missing: acknowledged entries are lost", path.display()),
    )
}

fn emptied_segment_error(directory: &Path, number: u32) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "{} held synced writes and is now empty or missing: refusing to start, because acknowledged \
             entries would be lost. Move this data directory aside; the node then rejoins under a new \
             Raft ID",
            path_of(directory, number).display()
        ),
    )
}
