//! The on-disk format of one batch in a segment. Frames follow each other directly as `[header][records]`,
//! and all numbers are little-endian.
//!
//! ```text
//! header   format: u8 = 1, three zeros
//!          records_bytes: u32   length of the records
//!          synced_bytes: u32    how much of the segment was synced when this frame was written
//!          log: u32             a random ID, the same in every frame of a log, so that stale blocks
//!                               of a deleted log are never taken for frames of this one
//!          records_check: u32   crc32c of the records
//!          header_check: u32    crc32c of the segment's number, the frame's offset, and the fields above
//! record   kind: u8, key_bytes: u16, value_bytes: u32, key, value
//! ```
//!
//! In a reused segment, each write ends with a *tail marker*, which the next write overwrites: four bytes `0xff`
//! and their checksum, computed like `header_check`. It shows that what follows is old, and not a torn frame.
//! It decides only whether recovery logs a warning, so versions that do not know it recover the same frames.
//!
//! A change to this format must also change the text of `CURRENT`, because an unknown header is treated as no
//! frame.

use std::io;

pub(super) const HEADER_BYTES: usize = 24;
const CHECKED_BYTES: usize = HEADER_BYTES - 4;
const FORMAT: [u8; 4] = [1, 0, 0, 0];
const TAIL_MARKER_FORMAT: [u8; 4] = [0xff; 4];
const RECORD_HEADER_BYTES: usize = 7;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const OLDEST: u8 = 3;
const END: u8 = 4;

/// One record of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Record<'a> {
    Put {
        key: &'a [u8],
        value: &'a [u8],
    },
    /// Deletes the keys from `from` up to, but not including, `to`.
    Delete {
        from: &'a [u8],
        to: &'a [u8],
    },
    /// Segments before this one are obsolete.
    Oldest(u32),
    /// Closes the segment. The log continues in the next one.
    End,
}

/// A frame that is being written.
#[derive(Default)]
pub(super) struct Frame {
    bytes: Vec<u8>,
}

impl Frame {
    /// A larger buffer is not kept for the next frame.
    const REUSE_LIMIT_BYTES: usize = 1024 * 1024;

    /// Resets the frame for reuse.
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(Self::REUSE_LIMIT_BYTES);
        self.bytes.resize(HEADER_BYTES, 0);
    }

    pub(super) fn of(records: &[Record<'_>]) -> io::Result<Self> {
        let mut frame = Self::default();
        frame.clear();
        for record in records {
            frame.add(record)?;
        }
        Ok(frame)
    }

    pub(super) fn add(&mut self, record: &Record<'_>) -> io::Result<()> {
        let number;
        let (kind, key, value) = match *record {
            Record::Put { key, value } => (PUT, key, value),
            Record::Delete { from, to } => (DELETE, from, to),
            Record::Oldest(segment) => {
                number = segment.to_le_bytes();
                (OLDEST, &[][..], &number[..])
            }
            Record::End => (END, &[][..], &[][..]),
        };
        let too_long = |_| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                "a key or value is too long for the log",
            )
        };
        let key_bytes = u16::try_from(key.len()).map_err(too_long)?;
        let value_bytes = u32::try_from(value.len()).map_err(too_long)?;
        self.bytes.push(kind);
        self.bytes.extend_from_slice(&key_bytes.to_le_bytes());
        self.bytes.extend_from_slice(&value_bytes.to_le_bytes());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        Ok(())
    }

    /// Appends arbitrary bytes as records.
    #[cfg(test)]
    pub(super) fn add_unchecked(&mut self, records: &[u8]) {
        self.bytes.extend_from_slice(records);
    }

    /// Fills in the header for this segment and offset.
    pub(super) fn write_header(
        &mut self,
        log: u32,
        segment: u32,
        offset: u32,
        synced_bytes: u32,
    ) -> io::Result<()> {
        let (header, records) = self.bytes.split_at_mut(HEADER_BYTES);
        let records_bytes = u32::try_from(records.len())
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "a batch is too long for the log"))?;
        header[..4].copy_from_slice(&FORMAT);
        header[4..8].copy_from_slice(&records_bytes.to_le_bytes());
        header[8..12].copy_from_slice(&synced_bytes.to_le_bytes());
        header[12..16].copy_from_slice(&log.to_le_bytes());
        header[16..20].copy_from_slice(&crc32c::crc32c(records).to_le_bytes());
        let check = header_checksum(segment, offset, &header[..CHECKED_BYTES]);
        header[CHECKED_BYTES..].copy_from_slice(&check.to_le_bytes());
        Ok(())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Calls `write` with the frame and a tail marker. `end` is the offset of the frame's end.
    pub(super) fn with_tail_marker<T>(
        &mut self,
        segment: u32,
        end: u32,
        write: impl FnOnce(&[u8]) -> T,
    ) -> T {
        let frame_bytes = self.bytes.len();
        self.bytes
            .extend_from_slice(tail_marker(segment, end).as_flattened());
        let output = write(&self.bytes);
        self.bytes.truncate(frame_bytes);
        output
    }

    pub(super) fn records(&self) -> Records<'_> {
        Records::of(&self.bytes[HEADER_BYTES..])
    }
}

/// A decoded frame header.
#[derive(Clone, Copy)]
struct Header {
    records_bytes: usize,
    synced_bytes: u32,
    records_check: u32,
}

/// An intact frame that was read from a segment.
pub(super) struct IntactFrame<'a> {
    pub(super) records: Records<'a>,
    /// The offset of the frame's end.
    pub(super) end: usize,
    /// How much of the segment was synced when the frame was written.
    pub(super) synced_bytes: u32,
}

impl<'a> IntactFrame<'a> {
    /// Returns the frame at `offset` of a segment, if it is intact.
    pub(super) fn at(log: u32, segment: u32, bytes: &'a [u8], offset: usize) -> Option<Self> {
        let header = header_at(log, segment, bytes, offset)?;
        let end = offset
            .checked_add(HEADER_BYTES)?
            .checked_add(header.records_bytes)?;
        let records = bytes.get(offset + HEADER_BYTES..end)?;
        (crc32c::crc32c(records) == header.records_check).then_some(Self {
            records: Records::of(records),
            end,
            synced_bytes: header.synced_bytes,
        })
    }
}

/// The highest `synced_bytes` in any valid header after `offset`; `None` if there is none. The frames'
/// records need not be intact.
pub(super) fn synced_by_later_frames(log: u32, segment: u32, bytes: &[u8], offset: usize) -> Option<u32> {
    let later = (offset + 1..bytes.len()).filter(|offset| bytes[*offset] == FORMAT[0]);
    later
        .filter_map(|offset| header_at(log, segment, bytes, offset))
        .map(|header| header.synced_bytes)
        .max()
}

/// Whether a segment has a tail marker at offset `end`.
pub(super) fn has_tail_marker(segment: u32, bytes: &[u8], end: usize) -> bool {
    u32::try_from(end)
        .is_ok_and(|offset| bytes[end..].starts_with(tail_marker(segment, offset).as_flattened()))
}

fn tail_marker(segment: u32, offset: u32) -> [[u8; 4]; 2] {
    let check = header_checksum(segment, offset, &TAIL_MARKER_FORMAT);
    [TAIL_MARKER_FORMAT, check.to_le_bytes()]
}

fn header_at(log: u32, segment: u32, bytes: &[u8], offset: usize) -> Option<Header> {
    let header = bytes.get(offset..)?.get(..HEADER_BYTES)?;
    if header[..4] != FORMAT {
        return None;
    }
    let number = |from: usize| {
        u32::from_le_bytes([header[from], header[from + 1], header[from + 2], header[from + 3]])
    };
    let offset = u32::try_from(offset).ok()?;
    let is_of_this_log = number(12) == log;
    (is_of_this_log && header_checksum(segment, offset, &header[..CHECKED_BYTES]) == number(CHECKED_BYTES))
        .then_some(Header {
            records_bytes: usize::try_from(number(4)).ok()?,
            synced_bytes: number(8),
            records_check: number(16),
        })
}

fn header_checksum(segment: u32, offset: u32, header: &[u8]) -> u32 {
    let location_crc = crc32c::crc32c(&[segment.to_le_bytes(), offset.to_le_bytes()].concat());
    crc32c::crc32c_append(location_crc, header)
}

/// An iterator over a frame's records, each with the offset of its value. A `None` item means that the rest
/// is malformed despite a valid checksum.
#[derive(Clone)]
pub(super) struct Records<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl<'a> Records<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Self {
        Self { bytes, offset: 0 }
    }

    fn record(&mut self) -> Option<(usize, Record<'a>)> {
        let header = self
            .bytes
            .get(self.offset..)?
            .first_chunk::<RECORD_HEADER_BYTES>()?;
        let key_bytes = usize::from(u16::from_le_bytes([header[1], header[2]]));
        let value_bytes = u32::from_le_bytes([header[3], header[4], header[5], header[6]]);
        let key_at = self.offset + RECORD_HEADER_BYTES;
        let value_at = key_at + key_bytes;
        let end = value_at.checked_add(usize::try_from(value_bytes).ok()?)?;
        let (key, value) = (self.bytes.get(key_at..value_at)?, self.bytes.get(value_at..end)?);
        self.offset = end;
        let record = match header[0] {
            PUT => Record::Put { key, value },
            DELETE => Record::Delete { from: key, to: value },
            OLDEST => Record::Oldest(u32::from_le_bytes(value.try_into().ok()?)),
            END => Record::End,
            _ => return None,
        };
        Some((value_at, record))
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Option<(usize, Record<'a>)>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.offset >= self.bytes.len() {
            return None;
        }
        let record = self.record();
        if record.is_none() {
            self.offset = self.bytes.len();
        }
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORDS: [Record<'static>; 4] = [
        Record::Put {
            key: b"vote",
            value: &[1, 5],
        },
        Record::Delete { from: b"a", to: b"b" },
        Record::Oldest(3),
        Record::End,
    ];

    #[test]
    fn golden_frame() {
        let mut frame = Frame::of(&RECORDS).unwrap();
        frame.write_header(5, 7, 300, 280).unwrap();
        let records = [
            &[1, 4, 0, 2, 0, 0, 0][..],
            b"vote",
            &[1, 5, 2, 1, 0, 1, 0, 0, 0, b'a', b'b'],
            &[3, 0, 0, 4, 0, 0, 0, 3, 0, 0, 0],
            &[4, 0, 0, 0, 0, 0, 0],
        ];
        let records = records.concat();
        let (header, written) = frame.bytes().split_at(HEADER_BYTES);
        assert_eq!(written, records);
        assert_eq!(header[..16], [1, 0, 0, 0, 40, 0, 0, 0, 24, 1, 0, 0, 5, 0, 0, 0]);
        assert_eq!(header[16..20], crc32c::crc32c(&records).to_le_bytes());
    }

    #[test]
    fn a_frame_is_valid_only_at_its_original_position() {
        let mut frame = Frame::of(&RECORDS).unwrap();
        frame.write_header(5, 7, 3, 2).unwrap();
        let bytes = [&[9; 3], frame.bytes(), &[9; 3]].concat();
        let read = IntactFrame::at(5, 7, &bytes, 3).unwrap();
        let records: Vec<_> = read.records.map(|record| record.unwrap().1).collect();
        assert_eq!(records, RECORDS);
        assert_eq!((read.end, read.synced_bytes), (bytes.len() - 3, 2));
        assert_eq!(synced_by_later_frames(5, 7, &bytes, 1), Some(2));
        assert_eq!(synced_by_later_frames(5, 7, &bytes, 3), None);
        assert!(IntactFrame::at(5, 8, &bytes, 3).is_none());
        assert!(IntactFrame::at(6, 7, &bytes, 3).is_none());
        assert_eq!(synced_by_later_frames(6, 7, &bytes, 1), None);
        assert!(IntactFrame::at(5, 7, &bytes[1..], 2).is_none());
        for at in 3..bytes.len() - 3 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(IntactFrame::at(5, 7, &damaged, 3).is_none(), "byte {at}");
        }
    }
}
