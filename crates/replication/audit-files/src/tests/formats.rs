//! The stored bytes of both formats, their corruption, and their readers against lists in memory.

use super::{
    KINDS, TestBlock, assert_corrupt, read_segment, read_table, segment_bytes, stored, summary, table_bytes,
};
use crate::{
    AuditFile, FileCache, FileRecord, IndexKey, IndexKind, SegmentReader, SortedTable, SortedTableWriter,
};
use proptest::{collection, prelude::*, sample};
use std::{fs, io, ops::RangeInclusive, os::unix::fs::FileExt, sync::Arc};

type ReadAll = fn(Arc<AuditFile>) -> io::Result<()>;

/// Files of each kind, empty and with two pages, and the functions that read them.
fn examples() -> [(&'static str, Vec<u8>, ReadAll); 5] {
    let keys =
        |kind, keys: RangeInclusive<u64>| -> Vec<_> { keys.map(|key| IndexKey { kind, key }).collect() };
    let blocks = [
        (b"first".to_vec(), keys(IndexKind::NameKey, 1..=250)),
        (Vec::new(), Vec::new()),
        (b"third".to_vec(), KINDS.map(|kind| keys(kind, 1..=2)).concat()),
    ];
    let heads: Vec<[u8; 72]> = (0..17).map(|byte| [byte; 72]).collect();
    let pruned: Vec<[u8; 226]> = (0..6).map(|byte| [byte; 226]).collect();
    [
        ("empty_segment", segment_bytes(&[]), read_segment),
        ("segment", segment_bytes(&blocks), read_segment),
        ("empty_table", table_bytes::<72>(&[]), read_table::<72>),
        ("heads", table_bytes(&heads), read_table::<72>),
        ("pruned", table_bytes(&pruned), read_table::<226>),
    ]
}

/// Replicas compare the hashes of their files, so any change here needs a new state machine version. With
/// `CONCLAVE_WRITE_GOLDEN` set, this rewrites the golden file.
#[test]
fn golden_files() {
    let mut text = String::new();
    for (name, bytes, _) in examples() {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        text.push_str(&format!("{name} {hex}\n"));
    }
    if std::env::var_os("CONCLAVE_WRITE_GOLDEN").is_some() {
        fs::write(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/golden.txt"),
            &text,
        )
        .unwrap();
    }
    assert_eq!(text, include_str!("golden.txt"));
}

#[test]
fn the_corruption_of_any_byte_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes, read) in examples() {
        let intact = stored(directory.path(), &bytes);
        let uncached = || AuditFile::new(&FileCache::new(directory.path()), intact.record());
        let writer = fs::OpenOptions::new().write(true).open(intact.path()).unwrap();
        for (offset, byte) in (0_u64..).zip(&bytes) {
            writer
                .write_all_at(&[byte ^ (1_u8 << (offset % 8))], offset)
                .unwrap();
            assert_corrupt(read(uncached()), &format!("byte {offset} of {name}"));
            writer.write_all_at(&[*byte], offset).unwrap();
        }
        read(uncached()).unwrap();
    }
}

/// The record has the truncated size here, so only the format can notice.
#[test]
fn any_truncation_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes, read) in examples() {
        let intact = stored(directory.path(), &bytes);
        let writer = fs::OpenOptions::new().write(true).open(intact.path()).unwrap();
        for size_bytes in (0..bytes.len() as u64).rev() {
            writer.set_len(size_bytes).unwrap();
            let record = FileRecord {
                size_bytes,
                ..intact.record()
            };
            let file = AuditFile::new(&FileCache::new(directory.path()), record);
            assert_corrupt(read(file), &format!("{size_bytes} bytes of {name}"));
        }
    }
}

#[test]
fn a_file_of_another_kind_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let [_, (_, segment, _), (_, empty_table, _), (_, heads, _), _] = examples();
    let file = |bytes: &[u8]| stored(directory.path(), bytes);
    assert_corrupt(read_table::<72>(file(&segment)), "a segment");
    assert_corrupt(read_segment(file(&heads)), "a table");
    assert_corrupt(read_table::<226>(file(&empty_table)), "other rows");
}

#[test]
fn swapped_pages_are_noticed_and_end_a_scan() {
    let directory = tempfile::tempdir().unwrap();
    let rows: Vec<[u8; 600]> = (0..20).map(|byte| [byte; 600]).collect();
    let mut bytes = table_bytes(&rows);
    // After the title, pages of two rows. Swap the fifth and the sixth.
    bytes[27 + 4 * 1204..][..2 * 1204].rotate_left(1204);
    let table = SortedTable::<600>::open(stored(directory.path(), &bytes)).unwrap();
    assert_eq!(table.get(&[7; 32]).unwrap(), Some([7; 600]));
    assert_corrupt(table.get(&[8; 32]), "a lookup");
    assert_corrupt(table.range(0..=u64::MAX), "a range");
    let mut scanned: Vec<_> = table.iter().collect();
    assert_corrupt(scanned.pop().unwrap(), "a scan");
    assert!(scanned.len() <= 8 && scanned.iter().all(Result::is_ok));
}

#[test]
fn rows_must_be_strictly_ascending_by_path() {
    let mut bytes = Vec::new();
    let mut writer = SortedTableWriter::<33>::new(&mut bytes).unwrap();
    writer.add(&[5; 33]).unwrap();
    let mut same_path = [5; 33];
    same_path[32] = 6;
    for row in [same_path, [4; 33]] {
        assert_eq!(writer.add(&row).unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }
}

#[test]
fn absent_keys_rarely_read_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let key = |key| IndexKey {
        kind: IndexKind::NameKey,
        key,
    };
    let bytes = segment_bytes(&[(Vec::new(), (0..1000).map(|number| key(2 * number)).collect())]);
    let reader = SegmentReader::new(stored(directory.path(), &bytes));
    assert_eq!(reader.block_count().unwrap(), 1);
    // From here on, every read fails.
    fs::write(reader.file().path(), b"").unwrap();
    assert_corrupt(reader.blocks_with(key(2)), "the truncation");
    let absent = (0..1000).map(|number| reader.blocks_with(key(2 * number + 1)));
    let reads = absent.filter(Result::is_err).count();
    assert!(reads < 25, "{reads}");
}

/// Mostly few values, so that equal ones span pages.
fn any_number() -> impl Strategy<Value = u64> {
    prop_oneof![6 => 0..3_u64, 1 => Just(u64::MAX), 2 => any::<u64>()]
}

fn any_key() -> impl Strategy<Value = IndexKey> {
    (sample::select(KINDS.to_vec()), any_number()).prop_map(|(kind, key)| IndexKey { kind, key })
}

fn any_blocks() -> impl Strategy<Value = Vec<TestBlock>> {
    let block = (
        collection::vec(any::<u8>(), 0..8),
        collection::vec(any_key(), 0..24),
    );
    collection::vec(block, 0..600)
}

fn any_path() -> impl Strategy<Value = [u8; 32]> {
    (any_number(), any::<u8>()).prop_map(|(prefix, rest)| {
        let mut path = [rest; 32];
        path[..8].copy_from_slice(&prefix.to_be_bytes());
        path
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn a_segment_reads_like_a_list_of_blocks(
        blocks in any_blocks(),
        queries in collection::vec((any_key(), any_number()), 20),
    ) {
        let directory = tempfile::tempdir().unwrap();
        let bytes = segment_bytes(&blocks);
        let reader = SegmentReader::new(stored(directory.path(), &bytes));
        prop_assert_eq!(reader.block_count().unwrap() as usize, blocks.len());
        for (number, (block, _)) in blocks.iter().enumerate() {
            prop_assert_eq!(reader.summary(number as u32).unwrap(), summary(number));
            prop_assert_eq!(&reader.block(number as u32).unwrap(), block);
        }
        assert_corrupt(reader.block(blocks.len() as u32), "a block past the end");

        let expected = |kind: IndexKind, range: RangeInclusive<u64>| -> Vec<u32> {
            let matches = |key: &IndexKey| key.kind == kind && range.contains(&key.key);
            let numbers = 0..blocks.len() as u32;
            numbers.filter(|number| blocks[*number as usize].1.iter().any(matches)).collect()
        };
        let present = blocks.iter().take(5).flat_map(|(_, keys)| keys).map(|key| (*key, key.key));
        for (key, end) in queries.into_iter().chain(present) {
            prop_assert_eq!(reader.blocks_with(key).unwrap(), expected(key.kind, key.key..=key.key));
            let blocks = reader.blocks_with_range(key.kind, key.key..=end).unwrap();
            prop_assert_eq!(blocks, expected(key.kind, key.key..=end));
        }

        let mut reordered = blocks.clone();
        for (_, keys) in &mut reordered {
            keys.sort_unstable();
            keys.dedup();
        }
        prop_assert!(segment_bytes(&reordered) == bytes, "the order of keys changed the file");
    }

    #[test]
    fn a_table_reads_like_a_sorted_list(
        paths in collection::btree_set(any_path(), 0..200),
        queries in collection::vec((any_path(), any_number()), 20),
    ) {
        let row_of = |path: &[u8; 32]| -> [u8; 226] { std::array::from_fn(|at| path[at % 32]) };
        let prefix_of = |path: &[u8]| u64::from_be_bytes(*path.first_chunk().unwrap());
        let rows: Vec<_> = paths.iter().map(row_of).collect();
        let directory = tempfile::tempdir().unwrap();
        let table = SortedTable::<226>::open(stored(directory.path(), &table_bytes(&rows))).unwrap();
        prop_assert_eq!(table.rows(), rows.len() as u64);
        prop_assert_eq!(&table.iter().map(Result::unwrap).collect::<Vec<_>>(), &rows);
        for path in &paths {
            prop_assert_eq!(table.get(path).unwrap(), Some(row_of(path)));
        }
        for (path, end) in queries {
            prop_assert_eq!(table.get(&path).unwrap(), paths.get(&path).map(row_of));
            let range = prefix_of(&path)..=end;
            let mut expected = rows.clone();
            expected.retain(|row| range.contains(&prefix_of(row)));
            prop_assert_eq!(table.range(range).unwrap(), expected);
        }
    }
}
