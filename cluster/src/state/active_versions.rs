//! Which version is active at a place, for polls: nearly all of them ask for what the one before found. A
//! row in RocksDB that nobody lately read costs as much as all else of a poll, and a poll reads three.
//!
//! Invariant: what is found at a moment is what the rows say at that moment. An answer holds from the
//! moment at which it was read until its secret is written, and only such versions are remembered as time
//! alone does not end.

use super::{moment::Moment, table::Table};
use crate::model::{Place, SecretId, Version};
use std::{
    collections::HashMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// Parts with a lock of their own.
const PARTS: usize = 16;
/// So many places of a part are remembered, of 33 bytes each: 1.8 million and 69 MB in all. It is just what
/// a table of 2^17 takes before it grows.
const PLACES_PER_PART: usize = (1 << 17) / 8 * 7;
/// Secrets share so many marks of when they were written: with a million secrets a write makes the answers
/// about three others be read again.
const MARKS: usize = 1 << 18;

/// Active versions that were lately asked for.
pub struct ActiveVersions {
    parts: [Mutex<HashMap<PlaceHash, Active>>; PARTS],
    /// From which moment on the last write holds of any secret with this mark.
    written: Box<[AtomicU64]>,
}

/// Stands for a place: places themselves are three times as long.
type PlaceHash = [u8; 16];

#[derive(Clone, Copy)]
struct Active {
    version: Version,
    mark: u32,
    since: Moment,
}

impl Default for ActiveVersions {
    fn default() -> Self {
        Self {
            parts: Default::default(),
            written: (0..MARKS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl ActiveVersions {
    /// What is remembered of a place as it was at a moment.
    pub fn get(&self, place: &Place, at: Moment) -> Option<Version> {
        let hash = hash(place);
        let active = self.part(&hash).get(&hash).copied()?;
        // Whoever writes leaves its mark before anybody can read at the moment after.
        let written = self.written[active.mark as usize].load(Ordering::Acquire);
        (active.since <= at && written <= active.since.entries()).then_some(active.version)
    }

    /// Remembers what was read at a moment: this version of this secret is active there and available, and
    /// no time ends that.
    pub fn note(&self, place: &Place, secret: &SecretId, version: Version, since: Moment) {
        let hash = hash(place);
        let mark = mark(&secret.0);
        let mut part = self.part(&hash);
        if part.len() >= PLACES_PER_PART {
            // All at once: an order of their last use would take more memory than they do.
            part.clear();
        }
        part.insert(hash, Active { version, mark, since });
    }

    /// A row is written that holds from this moment on. To be told before anybody can read at that moment.
    pub fn note_written(&self, table: Table, key: &[u8], from: Moment) {
        // A place that comes to point to another secret left the one before, which is written then.
        if let (Table::Secret | Table::Version, Some(secret)) = (table, key.first_chunk()) {
            self.written[mark(secret) as usize].store(from.entries(), Ordering::Release);
        }
    }

    /// Whether neither a secret nor one of its versions was written since a moment. It says no for some that were not.
    pub fn is_unwritten_since(&self, secret: &SecretId, since: u64) -> bool {
        self.written[mark(&secret.0) as usize].load(Ordering::Acquire) <= since
    }

    /// Forgets everything.
    pub fn forget(&self) {
        for part in &self.parts {
            part.lock().unwrap_or_else(PoisonError::into_inner).clear();
        }
    }

    fn part(&self, hash: &PlaceHash) -> MutexGuard<'_, HashMap<PlaceHash, Active>> {
        let part = &self.parts[usize::from(hash[0]) % PARTS];
        part.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn hash(place: &Place) -> PlaceHash {
    let hash = blake3::hash(&place.to_key());
    *hash.as_bytes().first_chunk().expect("it has 32 bytes")
}

/// Ids are random: any of their bits do.
fn mark(secret: &[u8; 16]) -> u32 {
    let [a, b, c, d, ..] = *secret;
    u32::from_le_bytes([a, b, c, d]) % MARKS as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Token;
    use conclave_raft::state_machine::LogPosition;

    const SECRET: SecretId = SecretId([7; 16]);

    fn place(number: u32) -> Place {
        let mut name = [0; 16];
        name[..4].copy_from_slice(&number.to_le_bytes());
        Place {
            namespace: Token([1; 16]),
            store: Token([2; 16]),
            name: Token(name),
        }
    }

    fn version(number: u32) -> Version {
        Version::new(number).unwrap()
    }

    fn moment(index: u64) -> Moment {
        Moment::after(Some(LogPosition { term: 1, index }))
    }

    #[test]
    fn an_answer_holds_until_its_secret_or_one_of_its_versions_is_written() {
        let version_key = [&SECRET.0[..], &1_u32.to_be_bytes()].concat();
        for (table, key) in [(Table::Secret, &SECRET.0[..]), (Table::Version, &version_key)] {
            let active = ActiveVersions::default();
            active.note(&place(1), &SECRET, version(3), moment(5));
            assert_eq!(
                active.get(&place(1), moment(4)),
                None,
                "nobody looked at that moment"
            );
            active.note_written(Table::Place, &place(1).to_key(), moment(6));
            active.note_written(Table::Secret, &[8; 16], moment(6));
            assert_eq!(active.get(&place(1), moment(9)), Some(version(3)));
            assert_eq!(active.get(&place(2), moment(9)), None);
            active.note_written(table, key, moment(7));
            assert_eq!(active.get(&place(1), moment(9)), None, "{table:?}");
            active.note(&place(1), &SECRET, version(4), moment(7));
            assert_eq!(active.get(&place(1), moment(9)), Some(version(4)));
        }
    }

    #[test]
    fn what_an_earlier_reader_found_is_not_taken_for_what_is_written() {
        let active = ActiveVersions::default();
        active.note_written(Table::Secret, &SECRET.0, moment(6));
        active.note(&place(1), &SECRET, version(3), moment(5));
        assert_eq!(active.get(&place(1), moment(6)), None);
    }

    #[test]
    fn so_many_places_are_remembered_and_no_more() {
        let active = ActiveVersions::default();
        for number in 0..2 * u32::try_from(PARTS * PLACES_PER_PART).unwrap() {
            active.note(&place(number), &SECRET, version(1), moment(1));
        }
        let capacity = |part: &Mutex<HashMap<_, _>>| part.lock().unwrap().capacity();
        assert!(active.parts.iter().all(|part| capacity(part) == PLACES_PER_PART));
        active.forget();
        assert_eq!(active.get(&place(0), moment(1)), None);
    }
}
