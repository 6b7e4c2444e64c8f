//! The in-memory index of a segmented log: the location of each entry, and the values of all other keys
//! ("small values").

use super::{
    super::{
        engine::{Batch, Change},
        log_store::entry_key,
    },
    frame::Record,
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, VecDeque},
    io,
    ops::Range,
};

/// The location of an entry's value. It takes 12 bytes, because a log can have millions of entries.
#[derive(Clone, Copy)]
pub(super) struct EntryLocation {
    pub(super) segment: u32,
    pub(super) offset: u32,
    pub(super) bytes: u32,
}

/// The index of the log's current content.
#[derive(Default)]
pub(super) struct SegmentIndex {
    /// The oldest segment that is still needed.
    pub(super) oldest: u32,
    small: BTreeMap<Bytes, Bytes>,
    entries: EntryRange,
    /// The location of each entry, in order.
    locations: VecDeque<EntryLocation>,
}

impl SegmentIndex {
    /// The size limit of a small value, because all of them are copied to the start of each segment.
    const SMALL_VALUE_LIMIT_BYTES: usize = 1024 * 1024;

    /// Validates a batch: entries must be appended consecutively, and deleted only at either end.
    pub(super) fn check(&self, batch: &Batch) -> io::Result<()> {
        let mut entries = self.entries;
        for change in batch.changes() {
            let possible = match change {
                Change::Put { key, value } => match index_of(key) {
                    Some(index) => entries.append(index),
                    None if key.starts_with(ENTRY_PREFIX) => None,
                    None => (value.len() <= Self::SMALL_VALUE_LIMIT_BYTES).then_some(()),
                },
                Change::DeleteRange { keys } => entries.remove(&keys.start, &keys.end).map(drop),
            };
            possible.ok_or_else(|| {
                io::Error::new(
                    io::ErrorKind::InvalidInput,
                    "invalid log batch: entries must be consecutive and deleted only at either end, and \
                     other values must be small",
                )
            })?;
        }
        Ok(())
    }

    /// Indexes a written record whose value is at `offset` of `segment`. Returns `None` if it is
    /// inconsistent with the index.
    pub(super) fn index_record(&mut self, record: &Record<'_>, segment: u32, offset: u32) -> Option<()> {
        match record {
            Record::Put { key, value } => {
                if let Some(index) = index_of(key) {
                    self.entries.append(index)?;
                    let bytes = u32::try_from(value.len()).ok()?;
                    self.locations.push_back(EntryLocation {
                        segment,
                        offset,
                        bytes,
                    });
                } else if key.starts_with(ENTRY_PREFIX) {
                    return None;
                } else {
                    let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                    self.small.insert(key, value);
                }
            }
            Record::Delete { from, to } => {
                self.small.retain(|key, _| !(*from..*to).contains(&&key[..]));
                let before = self.entries;
                let removed_range = self.entries.remove(from, to)?;
                let count = usize::try_from(removed_range.end - removed_range.start).ok()?;
                if removed_range.start == before.first {
                    self.locations.drain(..count);
                } else {
                    self.locations.truncate(self.locations.len() - count);
                }
                self.locations.shrink_to(2 * self.locations.len());
            }
            Record::Oldest(segment) => self.oldest = *segment,
            Record::End => {}
        }
        Some(())
    }

    /// The value of a non-entry key.
    pub(super) fn small_value(&self, key: &[u8]) -> Option<&Bytes> {
        self.small.get(key)
    }

    /// All non-entry keys and their values, in key order.
    pub(super) fn small_values(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.small.iter()
    }

    /// Returns what a key range contains now: small values that sort before the entries, the entries, and
    /// small values after them.
    pub(super) fn within(&self, keys: &Range<Bytes>) -> RangeContents {
        let mut contents = RangeContents::default();
        if keys.is_empty() {
            return contents;
        }
        for (key, value) in self.small.range(keys.clone()) {
            let part = if key[..] < *ENTRY_PREFIX {
                &mut contents.before
            } else {
                &mut contents.after
            };
            part.push((key.clone(), value.clone()));
        }
        let entries = self.entries.within(&keys.start, &keys.end);
        contents.first = entries.start;
        let location_index = |index: u64| usize::try_from(index - self.entries.first).unwrap_or(usize::MAX);
        let locations = self
            .locations
            .range(location_index(entries.start)..location_index(entries.end));
        contents.locations = locations.copied().collect();
        contents
    }

    /// The segment that contains the first entry.
    pub(super) fn first_live_segment(&self) -> Option<u32> {
        self.locations.front().map(|location| location.segment)
    }
}

/// The contents of a key range, in scan order.
#[derive(Default)]
pub(super) struct RangeContents {
    pub(super) before: Vec<(Bytes, Bytes)>,
    /// The index of the first of [`Self::places`].
    pub(super) first: u64,
    pub(super) locations: Vec<EntryLocation>,
    pub(super) after: Vec<(Bytes, Bytes)>,
}

/// The contiguous range of entry indexes in the log.
#[derive(Clone, Copy, Default)]
struct EntryRange {
    first: u64,
    end: u64,
}

impl EntryRange {
    /// Returns `None` unless `index` follows the last entry. The first entry may have any index.
    fn append(&mut self, index: u64) -> Option<()> {
        let end = index.checked_add(1)?;
        if self.first == self.end {
            self.first = index;
        } else if self.end != index {
            return None;
        }
        self.end = end;
        Some(())
    }

    /// Returns the removed range, or `None` if the removal would leave a gap.
    fn remove(&mut self, from: &[u8], to: &[u8]) -> Option<Range<u64>> {
        let removed_range = self.within(from, to);
        if removed_range.start == self.first {
            self.first = removed_range.end;
        } else if removed_range.end == self.end {
            self.end = removed_range.start;
        } else if !removed_range.is_empty() {
            return None;
        }
        Some(removed_range)
    }

    /// The indexes whose keys are in `from..to`.
    fn within(&self, from: &[u8], to: &[u8]) -> Range<u64> {
        let start = self.first_not_before(from);
        start..self.first_not_before(to).max(start)
    }

    fn first_not_before(&self, key: &[u8]) -> u64 {
        if let Some(index) = index_of(key) {
            return index.clamp(self.first, self.end);
        }
        // Any other key can sort before, after or among the entries, so search for it.
        let (mut low, mut high) = (self.first, self.end);
        while low < high {
            let middle = low + (high - low) / 2;
            if entry_key(middle)[..] < *key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

const ENTRY_PREFIX: &[u8] = super::super::log_store::ENTRY_PREFIX;

fn index_of(key: &[u8]) -> Option<u64> {
    let index = key.strip_prefix(ENTRY_PREFIX)?;
    Some(u64::from_be_bytes(index.try_into().ok()?))
}
