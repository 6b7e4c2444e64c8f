//! Prevents the reuse of version numbers under one name key (rule 10).
//!
//! The numbers that former secrets used stay with the name key as tombstones. A secret that may come back (it
//! was moved or soft-deleted) owns its tombstone; all others merge into one. At a size limit, unused numbers
//! are marked as used, never the reverse.
//!
//! A restored or recovered cluster has lost writes that its clients may have seen. So all new numbers start
//! above the Unix time of the restore in seconds, which differs for each restore.

use super::{machine::Machine, state_machine_versions::LAST_PRUNED};
use crate::{
    model::{NameKeyRecord, NumberRanges, SecretId, SecretRecord, Tombstone, Version},
    state::{RESTORE_POINTS_KEY, RestorePoint, Rows, Table},
};
use std::io;

/// Maximum number of ranges of version numbers in one secret or tombstone.
pub(super) const RANGES_MAX: usize = 4096;
/// Maximum number of owned tombstones under one name key.
const OWNED_TOMBSTONES_MAX: usize = 64;

/// The lowest number that an automatically numbered version can get.
pub(super) fn lowest_automatic(machine: &Machine<'_, '_>) -> io::Result<Version> {
    if machine.meta.rules_version < LAST_PRUNED {
        return Ok(Version::FIRST);
    }
    let foundings: Option<Vec<RestorePoint>> = machine.rows.get(Table::Meta, RESTORE_POINTS_KEY)?;
    let last = foundings.and_then(|foundings| foundings.last().copied());
    let time_s = last.map_or(0, |restore_point| restore_point.time_us / 1_000_000);
    // Unix time fits in a `u32` until 2106.
    let least = u32::try_from(time_s + 1).ok().and_then(Version::new);
    Ok(least.unwrap_or(Version::LAST))
}

/// The highest number ever used under the name key, by its current secret or a former one.
pub(super) fn highest_used(record: &NameKeyRecord, secret: Option<&SecretRecord>) -> Option<Version> {
    let earlier = record
        .tombstones
        .iter()
        .filter_map(|tombstone| tombstone.used.highest());
    earlier
        .chain(secret.and_then(|secret| secret.used.highest()))
        .max()
}

/// Whether a number was ever used under the name key.
pub(super) fn is_used(record: &NameKeyRecord, secret: Option<&SecretRecord>, number: Version) -> bool {
    record
        .tombstones
        .iter()
        .any(|tombstone| tombstone.used.contains(number))
        || secret.is_some_and(|secret| secret.used.contains(number))
}

/// Whether a secret may take the name key: no other secret used any of its numbers there.
pub(super) fn may_attach(record: &NameKeyRecord, id: SecretId, secret: &SecretRecord) -> bool {
    let mut others = record
        .tombstones
        .iter()
        .filter(|tombstone| tombstone.secret != Some(id));
    !others.any(|tombstone| tombstone.used.intersects(&secret.used))
}

/// Assigns the name key to a secret. Drops the secret's own tombstone, because its record has those numbers.
pub(super) fn attach(record: &mut NameKeyRecord, id: SecretId) {
    record.tombstones.retain(|tombstone| tombstone.secret != Some(id));
    record.secret = Some(id);
}

/// Detaches a secret that may come back from the name key, leaving an owned tombstone.
pub(super) fn detach(record: &mut NameKeyRecord, id: SecretId, secret: &SecretRecord) {
    record.secret = None;
    record.tombstones.push(Tombstone {
        secret: Some(id),
        used: secret.used.clone(),
    });
    let has_owner = |tombstone: &Tombstone| tombstone.secret.is_some();
    if record
        .tombstones
        .iter()
        .filter(|tombstone| has_owner(tombstone))
        .count()
        > OWNED_TOMBSTONES_MAX
        && let Some(oldest) = record
            .tombstones
            .iter_mut()
            .find(|tombstone| has_owner(tombstone))
    {
        // That secret can never return to this name key.
        oldest.secret = None;
        merge_tombstones(record);
    }
}

/// Leaves an unowned tombstone for a destroyed secret that had the name key or owned a tombstone under it.
pub(super) fn add_tombstone(record: &mut NameKeyRecord, id: SecretId, secret: &SecretRecord) {
    if record.secret == Some(id) {
        record.secret = None;
    }
    record.tombstones.retain(|tombstone| tombstone.secret != Some(id));
    record.tombstones.push(Tombstone {
        secret: None,
        used: secret.used.clone(),
    });
    merge_tombstones(record);
}

fn merge_tombstones(record: &mut NameKeyRecord) {
    let mut merged_ranges = NumberRanges::default();
    record.tombstones.retain(|tombstone| {
        if tombstone.secret.is_none() {
            merged_ranges.extend(&tombstone.used);
        }
        tombstone.secret.is_some()
    });
    if merged_ranges.ranges().len() > RANGES_MAX {
        merged_ranges.fill();
    }
    if !merged_ranges.is_empty() {
        record.tombstones.insert(
            0,
            Tombstone {
                secret: None,
                used: merged_ranges,
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::tests::fixtures::secret_using;

    fn id(byte: u8) -> SecretId {
        SecretId([byte; 16])
    }

    fn number(number: u32) -> Version {
        Version::new(number).unwrap()
    }

    #[test]
    fn tombstones_without_an_owner_merge() {
        let mut place = NameKeyRecord::default();
        attach(&mut place, id(1));
        add_tombstone(&mut place, id(1), &secret_using(&[1, 2]));
        attach(&mut place, id(2));
        add_tombstone(&mut place, id(2), &secret_using(&[3, 7]));
        assert_eq!(place.tombstones.len(), 1);
        assert_eq!(place.tombstones[0].used.ranges(), [(1, 3), (7, 7)]);
        assert_eq!(highest_used(&place, None), Some(number(7)));
        assert!(is_used(&place, None, number(2)) && !is_used(&place, None, number(5)));
    }

    #[test]
    fn a_secret_returns_only_if_its_numbers_do_not_overlap() {
        let mut place = NameKeyRecord::default();
        attach(&mut place, id(1));
        detach(&mut place, id(1), &secret_using(&[1, 2]));
        assert!(may_attach(&place, id(1), &secret_using(&[1, 2, 3])));
        assert!(!may_attach(&place, id(2), &secret_using(&[2])));
        attach(&mut place, id(2));
        add_tombstone(&mut place, id(2), &secret_using(&[3]));
        assert!(!may_attach(&place, id(1), &secret_using(&[1, 2, 3])));
        assert!(may_attach(&place, id(1), &secret_using(&[1, 2])));
    }

    #[test]
    fn tombstones_are_bounded_and_forget_no_number() {
        let mut place = NameKeyRecord::default();
        for n in 1..=200_u8 {
            attach(&mut place, id(n));
            detach(&mut place, id(n), &secret_using(&[u32::from(n) * 2]));
        }
        assert_eq!(place.tombstones.len(), OWNED_TOMBSTONES_MAX + 1);
        assert!((1..=200).all(|n| is_used(&place, None, number(n * 2))));
        assert!(!may_attach(&place, id(1), &secret_using(&[2])));
        assert!(may_attach(&place, id(200), &secret_using(&[400])));
    }
}
