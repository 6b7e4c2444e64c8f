//! Distinguishes a torn tail from corruption in RocksDB's write-ahead log, before a legacy log is
//! [migrated](super::segments).
//!
//! A power cut can tear the last write, which was never acknowledged, and that is truncated. Corruption
//! before it would silently lose acknowledged writes, because RocksDB treats a bad length near the end of a
//! file as a torn tail. So the files are checked here first, and startup fails if any write follows the first
//! bad byte.
//!
//! The format (RocksDB, `db/log_format.h`) has blocks of 32,768 bytes. A record is `[masked crc32c:
//! u32][length: u16][type: u8][payload]` and never crosses a block. A write is one full record, or a first,
//! any middle and a last record. Fewer than 7 bytes at a block's end are zero padding.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Checks every write-ahead log in `directory`, oldest first, and truncates a torn tail. Call it before
/// RocksDB opens the directory, which need not exist.
///
/// # Errors
/// A later write follows corruption; the error names the file and offset. Or the database has tables but no
/// write-ahead log, and so has lost its newest writes.
pub fn truncate_torn_tail(directory: &Path) -> io::Result<()> {
    let mut torn_tail: Option<(PathBuf, usize)> = None;
    let files = numbered_files(directory, "log")?;
    if files.is_empty() && !numbered_files(directory, "sst")?.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "{} has no write-ahead log: acknowledged entries are lost",
                directory.display()
            ),
        ));
    }
    for (_, path) in files {
        let bytes = fs::read(&path)?;
        let report = examine(&bytes);
        if let Some((torn_path, offset)) = &torn_tail
            && report.writes
        {
            return Err(corruption_error(torn_path, *offset));
        }
        if let Some(offset) = report.bad_from {
            if report.writes_after {
                return Err(corruption_error(&path, offset));
            }
            torn_tail.get_or_insert((path, offset));
        }
    }
    if let Some((path, offset)) = torn_tail {
        truncate(&path, offset)?;
    }
    Ok(())
}

fn truncate(path: &Path, offset: usize) -> io::Result<()> {
    tracing::warn!(file = %path.display(), offset, "truncated the torn tail of the write-ahead log");
    let file = fs::OpenOptions::new().write(true).open(path)?;
    file.set_len(offset as u64)?;
    file.sync_all()
}

fn corruption_error(path: &Path, offset: usize) -> io::Error {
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

/// RocksDB's files with this suffix, by number.
pub(super) fn numbered_files(directory: &Path, suffix: &str) -> io::Result<Vec<(u64, PathBuf)>> {
    if !directory.exists() {
        return Ok(Vec::new());
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let number = path
            .file_stem()
            .and_then(|stem| stem.to_str())
            .and_then(|stem| stem.parse::<u64>().ok());
        if let Some(number) = number
            && path.extension().is_some_and(|extension| extension == suffix)
        {
            files.push((number, path));
        }
    }
    files.sort();
    Ok(files)
}

const BLOCK_BYTES: usize = 32 * 1024;
pub(super) const HEADER_BYTES: usize = 7;
/// Record types for a complete write or a fragment of one. Other types carry no write.
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// The result of checking one file.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct FileReport {
    /// Whether it has a complete write before the first bad byte.
    pub(super) writes: bool,
    /// Where the write that contains the first bad byte begins.
    pub(super) bad_from: Option<usize>,
    /// Whether another write begins after the first bad byte.
    pub(super) writes_after: bool,
}

pub(super) fn examine(bytes: &[u8]) -> FileReport {
    let mut offset = 0;
    let mut write_from = None;
    let mut writes = false;
    while offset < bytes.len() {
        let remaining_bytes = BLOCK_BYTES - offset % BLOCK_BYTES;
        if remaining_bytes < HEADER_BYTES {
            offset += remaining_bytes;
            continue;
        }
        let record = record_at(bytes, offset);
        match (record, write_from) {
            (Some((FULL, end)), None) => (writes, offset) = (true, end),
            (Some((FIRST, end)), None) => (write_from, offset) = (Some(offset), end),
            (Some((MIDDLE, end)), Some(_)) => offset = end,
            (Some((LAST, end)), Some(_)) => (writes, write_from, offset) = (true, None, end),
            (Some((FULL | FIRST | MIDDLE | LAST, _)) | None, _) => {
                let rest_is_zero = bytes[offset..].iter().all(|byte| *byte == 0);
                if rest_is_zero && write_from.is_none() {
                    break; // space that was allocated ahead
                }
                return FileReport {
                    writes,
                    bad_from: Some(write_from.unwrap_or(offset)),
                    writes_after: has_write_after(bytes, offset),
                };
            }
            (Some((_, end)), _) => offset = end,
        }
    }
    FileReport {
        writes,
        bad_from: write_from,
        writes_after: false,
    }
}

/// The type of the well-formed record at `offset`, and where it ends.
fn record_at(bytes: &[u8], offset: usize) -> Option<(u8, usize)> {
    let header = bytes.get(offset..offset + HEADER_BYTES)?;
    let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
    let end = offset + HEADER_BYTES + length;
    if header[6] == 0 || end > (offset / BLOCK_BYTES + 1) * BLOCK_BYTES {
        return None;
    }
    let stored_checksum = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
    let actual_checksum = checksum(bytes.get(offset + HEADER_BYTES - 1..end)?);
    (stored_checksum == actual_checksum).then_some((header[6], end))
}

/// RocksDB's checksum of a record's type and payload.
pub(super) fn checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8)
}

/// Whether a write begins after the bad record at `corrupt_offset`. In its own block it may begin anywhere;
/// in later blocks the records line up with the block.
fn has_write_after(bytes: &[u8], corrupt_offset: usize) -> bool {
    let is_write_start = |offset: usize| matches!(record_at(bytes, offset), Some((FULL | FIRST, _)));
    let block_end = bytes.len().min((corrupt_offset / BLOCK_BYTES + 1) * BLOCK_BYTES);
    if (corrupt_offset + 1..block_end).any(is_write_start) {
        return true;
    }
    let mut block = block_end;
    while block < bytes.len() {
        let mut offset = block;
        while let Some((kind, end)) = record_at(bytes, offset) {
            if matches!(kind, FULL | FIRST) {
                return true;
            }
            offset = end;
        }
        block += BLOCK_BYTES;
    }
    false
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::truncate_torn_tail as cut_torn_tail;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A file as RocksDB would write it, and where each write begins.
    fn encode_file(writes: &[Vec<u8>]) -> (Vec<u8>, Vec<usize>) {
        let (mut file, mut begins) = (Vec::new(), Vec::new());
        for write in writes {
            let mut left = &write[..];
            let mut first = true;
            loop {
                let mut room = BLOCK_BYTES - file.len() % BLOCK_BYTES;
                if room < HEADER_BYTES {
                    file.resize(file.len() + room, 0);
                    room = BLOCK_BYTES;
                }
                if first {
                    begins.push(file.len());
                }
                let (part, rest) = left.split_at(left.len().min(room - HEADER_BYTES));
                let kind = match (first, rest.is_empty()) {
                    (true, true) => FULL,
                    (true, false) => FIRST,
                    (false, false) => MIDDLE,
                    (false, true) => LAST,
                };
                let mut covered = vec![kind];
                covered.extend_from_slice(part);
                file.extend_from_slice(&checksum(&covered).to_le_bytes());
                file.extend_from_slice(&(part.len() as u16).to_le_bytes());
                file.extend_from_slice(&covered);
                (left, first) = (rest, false);
                if left.is_empty() {
                    break;
                }
            }
        }
        (file, begins)
    }

    fn writes() -> impl Strategy<Value = Vec<Vec<u8>>> {
        let size = prop_oneof![1_usize..200, 30_000_usize..70_000];
        prop::collection::vec(
            (size, any::<u8>()).prop_map(|(size, byte)| vec![byte; size]),
            1..6,
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn an_intact_file_is_accepted(writes in writes()) {
            let (file, _) = encode_file(&writes);
            let examined = examine(&file);
            prop_assert!(examined.writes && !examined.writes_after);
            prop_assert_eq!(examined.bad_from, None);
        }

        #[test]
        fn a_truncated_file_is_torn_and_never_corrupt(writes in writes(), cut: prop::sample::Index) {
            let (file, begins) = encode_file(&writes);
            let cut = cut.index(file.len());
            let examined = examine(&file[..cut]);
            prop_assert!(!examined.writes_after);
            if let Some(from) = examined.bad_from {
                prop_assert!(begins.contains(&from));
            }
        }

        #[test]
        fn a_flipped_bit_is_corruption_except_in_the_last_write(
            writes in writes(), at: prop::sample::Index, bit in 0_u8..8,
        ) {
            let (mut file, begins) = encode_file(&writes);
            let at = at.index(file.len());
            let padding = in_padding(&file, at);
            file[at] ^= 1 << bit;
            let examined = examine(&file);
            let last = *begins.last().unwrap();
            if padding {
                return Ok(());
            }
            prop_assert!(examined.bad_from.is_some());
            prop_assert_eq!(examined.writes_after, at < last);
        }
    }

    /// Whether the byte lies in a block's unused end.
    fn in_padding(file: &[u8], at: usize) -> bool {
        let mut record = 0;
        while record < file.len() {
            let left = BLOCK_BYTES - record % BLOCK_BYTES;
            if left < HEADER_BYTES {
                if (record..record + left).contains(&at) {
                    return true;
                }
                record += left;
                continue;
            }
            record = record_at(file, record).unwrap().1;
        }
        false
    }
}
