//! Tests of whole files.
//!
//! | module | what it tests |
//! |---|---|
//! | `files` | writing, verifying and deleting files |
//! | `formats` | the stored bytes, corruption, and readers against lists in memory |

mod files;
mod formats;

use crate::{
    AuditFile, BlockSummary, FileCache, FileId, FileKind, FileRecord, IndexKey, IndexKind, SegmentReader,
    SegmentWriter, SortedTable, SortedTableWriter,
};
use std::{fs, io, path::Path, sync::Arc};

const ID: FileId = FileId {
    kind: FileKind::Segment,
    end_leaf: 7,
};

const KINDS: [IndexKind; 5] = [
    IndexKind::NameKey,
    IndexKind::Principal,
    IndexKind::Kind,
    IndexKind::Lease,
    IndexKind::Identity,
];

/// A block's bytes and keys.
type TestBlock = (Vec<u8>, Vec<IndexKey>);

/// Stores any bytes as an audit file, without a sync.
pub(crate) fn stored(directory: &Path, bytes: &[u8]) -> Arc<AuditFile> {
    fs::write(directory.join(ID.name()), bytes).unwrap();
    let record = FileRecord {
        id: ID,
        size_bytes: bytes.len() as u64,
        blake3: blake3::hash(bytes).into(),
    };
    AuditFile::new(&FileCache::new(directory), record)
}

/// Reads every part of a segment.
pub(crate) fn read_segment(file: Arc<AuditFile>) -> io::Result<()> {
    let reader = SegmentReader::new(file);
    let blocks = reader.block_count()?;
    for kind in KINDS {
        let mut block_numbers = reader.blocks_with_range(kind, 0..=u64::MAX)?;
        block_numbers.extend(reader.blocks_with(IndexKey { kind, key: 1 })?);
        assert!(block_numbers.iter().all(|number| *number < blocks));
    }
    for number in 0..blocks {
        reader.summary(number)?;
        reader.block(number)?;
    }
    Ok(())
}

/// Reads every part of a table, in each way.
pub(crate) fn read_table<const ROW: usize>(file: Arc<AuditFile>) -> io::Result<()> {
    let table = SortedTable::<ROW>::open(file)?;
    let rows = table.iter().collect::<io::Result<Vec<_>>>()?;
    assert_eq!(rows.len() as u64, table.rows());
    table.range(1..=u64::MAX / 2)?;
    for row in rows {
        table.get(row.first_chunk().unwrap())?;
    }
    Ok(())
}

fn summary(number: usize) -> BlockSummary {
    let number = number as u64;
    BlockSummary {
        index: 0x100 + number,
        time_ms: 0x200 + number,
        first_leaf: 0x300 + number,
        entries: 4,
        entry_bytes: 5,
        gap_entries: 6,
        gap_attempts: 7,
    }
}

fn segment_bytes(blocks: &[TestBlock]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = SegmentWriter::new(&mut bytes).unwrap();
    for (number, (block, keys)) in blocks.iter().enumerate() {
        writer.add(summary(number), block, keys).unwrap();
    }
    writer.finish().unwrap();
    bytes
}

fn table_bytes<const ROW: usize>(rows: &[[u8; ROW]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = SortedTableWriter::<ROW>::new(&mut bytes).unwrap();
    for row in rows {
        writer.add(row).unwrap();
    }
    assert_eq!(writer.finish().unwrap(), rows.len() as u64);
    bytes
}

#[track_caller]
fn assert_corrupt<T>(result: io::Result<T>, case: &str) {
    let Err(error) = result else {
        panic!("{case} was not noticed")
    };
    assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{case}: {error}");
    assert!(error.to_string().contains(&ID.name()), "{case}: {error}");
}
