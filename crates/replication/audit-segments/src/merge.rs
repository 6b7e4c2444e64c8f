//! The bodies of the jobs that write the heads file and the pruned file.
//!
//! Each job merges the previous file with the newest row of each name key in its input. If those rows exceed
//! [`PASS_BYTES_MAX`], it reads the input several times, each time for the next range of paths. The output does
//! not depend on the number of passes. Each returns the number of rows written.

use super::{ChainHead, HeadsFile, Segment, heads::HEAD_ROW_BYTES};
use crate::{
    HASH_BYTES, NameKeyPath, PREIMAGE_BYTES, PrunedPreimage,
    model::{AuditKey, AuditRecord, NameKey, NameKeyRecord},
    preimage,
};
use conclave_audit_files::{SortedTable, SortedTableWriter};
use std::{
    cmp::Reverse,
    io::{self, Write},
    iter,
};

/// A row of the pruned file: the path and the preimage.
pub(super) const PRUNED_ROW_BYTES: usize = HASH_BYTES + PREIMAGE_BYTES;

/// The preimage of each name key's last pruned entry as of a leaf, sorted by path.
pub type PrunedFile = SortedTable<PRUNED_ROW_BYTES>;

/// The most bytes of new rows that a job holds in memory.
const PASS_BYTES_MAX: usize = if cfg!(test) { 64 * 1024 } else { 32 * 1024 * 1024 };
/// The length of [`Pass::position_hints`].
const POSITION_HINTS: usize = if cfg!(test) { 1 << 8 } else { 1 << 17 };
/// A job checks whether it must stop or pause after writing this many rows.
const STOP_CHECK_ROWS: u64 = 1024;

/// Calls its argument for each `place` row. Every call must visit the same rows with legacy entries.
type PlaceScan<'a> = dyn Fn(&mut dyn FnMut(NameKey, &NameKeyRecord)) -> io::Result<()> + 'a;

/// Writes the first heads file, from the counts and leaves that legacy entries left in the `place` rows.
pub(crate) fn import_heads(
    scan_name_keys: &PlaceScan<'_>,
    out: &mut dyn Write,
    should_continue: &dyn Fn() -> bool,
) -> io::Result<u64> {
    let collect = |pass: &mut Pass<ChainHead>| {
        scan_name_keys(&mut |name_key, record| {
            if let Some(head) = ChainHead::of_legacy_record(record) {
                pass.insert(NameKeyPath::of(name_key), 0, head);
            }
        })
    };
    merge(iter::empty(), collect, head_row, out, should_continue)
}

/// Writes the heads as of the end of `segments`, which must directly follow `old`.
pub(crate) fn merge_heads(
    old: &HeadsFile,
    segments: &[Segment],
    out: &mut dyn Write,
    should_continue: &dyn Fn() -> bool,
) -> io::Result<u64> {
    let collect =
        |pass: &mut Pass<ChainHead>| pass.insert_entries(segments, ChainHead::of_entry, should_continue);
    merge(old.iter(), collect, head_row, out, should_continue)
}

/// Writes each name key's last entry as of the end of `segments`, which must be wholly pruned and directly
/// follow `old`. Pruned legacy entries stay in the `last_pruned` table.
pub(crate) fn merge_pruned(
    old: Option<&PrunedFile>,
    segments: &[Segment],
    out: &mut dyn Write,
    should_continue: &dyn Fn() -> bool,
) -> io::Result<u64> {
    let collect =
        |pass: &mut Pass<[u8; PREIMAGE_BYTES]>| pass.insert_entries(segments, preimage, should_continue);
    let old = old.into_iter().flat_map(|old| old.iter());
    merge(old, collect, pruned_row, out, should_continue)
}

/// Looks a path up in the pruned file.
pub fn read_pruned(file: &PrunedFile, path: NameKeyPath) -> io::Result<Option<PrunedPreimage>> {
    Ok(file.get(&path.0)?.map(|row| {
        let mut preimage = [0; PREIMAGE_BYTES];
        preimage.copy_from_slice(&row[HASH_BYTES..]);
        PrunedPreimage(preimage)
    }))
}

fn head_row(path: NameKeyPath, head: &ChainHead) -> [u8; HEAD_ROW_BYTES] {
    head.to_row(path)
}

fn pruned_row(path: NameKeyPath, preimage: &[u8; PREIMAGE_BYTES]) -> [u8; PRUNED_ROW_BYTES] {
    let mut row = [0; PRUNED_ROW_BYTES];
    row[..HASH_BYTES].copy_from_slice(&path.0);
    row[HASH_BYTES..].copy_from_slice(preimage);
    row
}

/// Writes the `old` rows and those that `collect` finds. A new row replaces an old one with the same path.
fn merge<V, const ROW: usize>(
    mut old: impl Iterator<Item = io::Result<[u8; ROW]>>,
    collect: impl Fn(&mut Pass<V>) -> io::Result<()>,
    encode_row: fn(NameKeyPath, &V) -> [u8; ROW],
    out: &mut dyn Write,
    should_continue: &dyn Fn() -> bool,
) -> io::Result<u64> {
    let (mut writer, mut row_count) = (SortedTableWriter::<ROW>::new(out)?, 0_u64);
    let mut write = |row: &[u8; ROW]| -> io::Result<()> {
        row_count += 1;
        if row_count.is_multiple_of(STOP_CHECK_ROWS) {
            check_running(should_continue)?;
        }
        writer.add(row)
    };
    let mut next_old = old.next().transpose()?;
    let mut pass = Pass::new();
    loop {
        check_running(should_continue)?;
        collect(&mut pass)?;
        pass.keep_newest_rows();
        for NewRow { path, value, .. } in &pass.rows {
            while let Some(row) = next_old.take_if(|row| row[..HASH_BYTES] <= path.0[..]) {
                if row[..HASH_BYTES] != path.0[..] {
                    write(&row)?;
                }
                next_old = old.next().transpose()?;
            }
            write(&encode_row(*path, value))?;
        }
        if !pass.advance() {
            break;
        }
    }
    for row in next_old.map(Ok).into_iter().chain(old) {
        write(&row?)?;
    }
    writer.finish()
}

pub(super) fn check_running(should_continue: &dyn Fn() -> bool) -> io::Result<()> {
    if should_continue() {
        Ok(())
    } else {
        Err(io::Error::new(
            io::ErrorKind::Interrupted,
            "the job that writes an audit file was stopped",
        ))
    }
}

/// The new rows in one range of paths. The range shrinks as needed to keep them within [`PASS_BYTES_MAX`].
struct Pass<V> {
    start: NameKeyPath,
    /// The first path that is left to the next pass.
    end: Option<NameKeyPath>,
    /// Allocated once at its full size, because growing it would need two copies. Unused pages are not resident,
    /// and the allocator returns so large an allocation to the system even if memory is locked.
    rows: Vec<NewRow<V>>,
    /// The likely position of a path in `rows`, by its last bits. Most entries repeat a name key, and so need no
    /// new row. A stale hint only causes a duplicate row, which sorting removes.
    position_hints: Box<[u32]>,
}

struct NewRow<V> {
    path: NameKeyPath,
    /// Higher for a newer row.
    sequence: u64,
    value: V,
}

impl<V> Pass<V> {
    const ROWS_MAX: usize = PASS_BYTES_MAX / size_of::<NewRow<V>>();
    /// A full pass is cut to this many rows, so that it is not sorted again soon.
    const ROWS_AFTER_CUT: usize = Self::ROWS_MAX / 4 * 3;

    fn new() -> Self {
        Self {
            start: NameKeyPath([0; HASH_BYTES]),
            end: None,
            rows: Vec::with_capacity(Self::ROWS_MAX),
            position_hints: vec![0; POSITION_HINTS].into(),
        }
    }

    /// Moves on to the remaining paths. Returns false if there are none.
    fn advance(&mut self) -> bool {
        let Some(end) = self.end.take() else {
            return false;
        };
        self.start = end;
        self.rows.clear();
        true
    }

    /// Sorts the rows by path, and drops all but the newest of each.
    fn keep_newest_rows(&mut self) {
        self.rows
            .sort_unstable_by_key(|row| (row.path, Reverse(row.sequence)));
        self.rows.dedup_by_key(|row| row.path);
    }

    /// Whether a row is in the range and not known to be superseded.
    fn needs(&self, path: NameKeyPath, sequence: u64) -> bool {
        path >= self.start
            && self.end.is_none_or(|end| path < end)
            && self
                .hinted_position(path)
                .is_none_or(|position| self.rows[position].sequence < sequence)
    }

    fn hinted_position(&self, path: NameKeyPath) -> Option<usize> {
        let position = self.position_hints[hint_number(path)] as usize;
        (self.rows.get(position)?.path == path).then_some(position)
    }

    /// Adds or replaces a row, if it is needed. Rows with the same path and sequence must be equal.
    fn insert(&mut self, path: NameKeyPath, sequence: u64, value: V) {
        if !self.needs(path, sequence) {
            return;
        }
        let row = NewRow {
            path,
            sequence,
            value,
        };
        if let Some(position) = self.hinted_position(path) {
            self.rows[position] = row;
            return;
        }
        self.position_hints[hint_number(path)] = self.rows.len() as u32;
        self.rows.push(row);
        if self.rows.len() == Self::ROWS_MAX {
            self.keep_newest_rows();
            if let Some(first_cut) = self.rows.get(Self::ROWS_AFTER_CUT) {
                self.end = Some(first_cut.path);
                self.rows.truncate(Self::ROWS_AFTER_CUT);
            }
        }
    }

    /// Adds a row for the last entry of each name key in the segments.
    fn insert_entries(
        &mut self,
        segments: &[Segment],
        value: fn(AuditKey, &AuditRecord) -> V,
        should_continue: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        // Newest first, so that few superseded entries are decoded. Each file is read forwards, for readahead.
        for segment in segments.iter().rev() {
            segment.visit_blocks(&mut |block| {
                check_running(should_continue)?;
                let summary = block.summary();
                for (leaf, number) in (summary.first_leaf..).zip(0..summary.entries as usize) {
                    if let Some(path) = block.name_key_at(number)?.map(NameKeyPath::of)
                        && self.needs(path, leaf)
                    {
                        let entry = block.entry(number)?;
                        self.insert(path, leaf, value(block.key(&entry), &entry.record));
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Uses the path's last bytes, because the first ones are similar within a pass.
fn hint_number(path: NameKeyPath) -> usize {
    let [.., high, middle, low] = path.0;
    u32::from_be_bytes([0, high, middle, low]) as usize % POSITION_HINTS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leaf_hash;
    use proptest::{collection::vec, prelude::*};
    use std::{cell::Cell, collections::BTreeMap};

    fn path(number: u64) -> NameKeyPath {
        NameKeyPath(leaf_hash(&number.to_be_bytes()))
    }

    fn head(count: u64) -> ChainHead {
        ChainHead {
            count,
            last_leaf: [3; 32],
        }
    }

    #[test]
    fn several_passes_write_the_newest_row_of_each_path() {
        let old: BTreeMap<_, _> = (0..3_000).map(|number| (path(number), head(1))).collect();
        let new = (2..4).flat_map(|count| (2_000..5_000).map(move |number| (path(number), head(count))));
        let passes = Cell::new(0);
        let collect = |pass: &mut Pass<ChainHead>| {
            passes.set(passes.get() + 1);
            for (path, head) in new.clone() {
                pass.insert(path, head.count, head);
                assert!(pass.rows.capacity() * size_of::<NewRow<ChainHead>>() <= PASS_BYTES_MAX);
            }
            Ok(())
        };
        let (old_rows, mut merged) = (old.iter().map(|(path, head)| Ok(head.to_row(*path))), Vec::new());
        assert_eq!(
            merge(old_rows, collect, head_row, &mut merged, &|| true).unwrap(),
            5_000
        );
        assert_eq!(passes.get(), 5);

        let (mut all, mut expected) = (old, Vec::new());
        all.extend(new);
        let mut writer = SortedTableWriter::<HEAD_ROW_BYTES>::new(&mut expected).unwrap();
        for (path, head) in all {
            writer.add(&head.to_row(path)).unwrap();
        }
        writer.finish().unwrap();
        assert!(merged == expected);
    }

    #[test]
    fn repeats_of_a_path_share_one_row_and_older_ones_are_not_needed() {
        let mut pass = Pass::new();
        for sequence in [5, 9, 7] {
            pass.insert(path(0), sequence, sequence);
        }
        assert_eq!(pass.rows.iter().map(|row| row.value).collect::<Vec<_>>(), [9]);
        assert!(!pass.needs(path(0), 8));
        assert!(pass.needs(path(0), 10));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        /// There are more paths than hints, and than rows of a pass.
        #[test]
        fn the_newest_row_wins_in_any_order(rows in vec((0..1_500_u64, 0..50_u64), 0..5_000)) {
            let mut expected = BTreeMap::new();
            for &(number, count) in &rows {
                let newest = expected.entry(path(number)).or_default();
                *newest = count.max(*newest);
            }
            let (mut pass, mut counts) = (Pass::new(), Vec::new());
            loop {
                for &(number, count) in &rows {
                    pass.insert(path(number), count, head(count));
                }
                pass.keep_newest_rows();
                counts.extend(pass.rows.iter().map(|row| (row.path, row.value.count)));
                if !pass.advance() {
                    break;
                }
            }
            prop_assert_eq!(counts, Vec::from_iter(expected));
        }
    }

    #[test]
    fn a_stopped_job_is_interrupted() {
        let error = import_heads(&|_| Ok(()), &mut io::sink(), &|| false).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::Interrupted);
    }
}
