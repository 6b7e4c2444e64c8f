//! Bulk reads of secrets' versions and version summaries ("outlines"). Rows are read in key order, with one
//! cursor per table. An outline stays valid until its secret is written or its `until_ms` passes.

use super::{
    database::Cursor,
    key_range::{Direction, KeyRange},
    moment::Moment,
    row_access::Rows,
    rows::{self},
    table::Table,
    view::StateView,
};
use crate::{
    command::VersionView,
    model::{NumberRanges, SecretId, SecretRecord, Version, VersionRecord, VersionState},
};
use std::io;

/// The summary of a secret's versions that a listing shows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionSummary {
    /// The active version, unless that is deleted.
    pub active: Option<Version>,
    /// The versions that are neither deleted nor destroyed.
    pub held: NumberRanges,
    /// How many versions are not destroyed.
    pub count: u32,
    /// Whether the secret is soft-deleted.
    pub is_deleted: bool,
    /// The state time at which a version's expiry makes this outline stale.
    pub until_ms: Option<u64>,
}

/// Reads the versions of many secrets. The IDs of successive calls must ascend.
pub struct VersionCursor<'v> {
    view: &'v StateView,
    rows: ForwardCursor<'v>,
}

/// How many rows a cursor steps over before it seeks instead.
const STEPS_BEFORE_SEEK: usize = 16;

impl StateView {
    /// Number of log entries applied to this state.
    pub fn entries(&self) -> u64 {
        Moment::after(self.meta().applied).entries()
    }

    /// Whether a secret's outline and active version are unchanged since `entries` entries were applied. Its
    /// revision and timestamps may differ. May return false for an unchanged secret.
    pub fn is_unwritten_since(&self, secret: &SecretId, entries: u64) -> bool {
        self.row_cache().is_unwritten_since(secret, entries)
    }

    /// The outlines of secrets at a state time. The IDs must be in ascending order. `None` for an unknown ID.
    pub fn version_summaries(
        &self,
        secrets: &[SecretId],
        now_ms: u64,
    ) -> io::Result<Vec<Option<VersionSummary>>> {
        let Some(first) = secrets.first() else {
            return Ok(Vec::new());
        };
        let range = KeyRange::from(first.0.to_vec());
        let mut records = ForwardCursor::new(self.cursor(Table::Secret, &range, Direction::Ascending));
        let mut versions = self.version_cursor();
        let mut outlines = Vec::with_capacity(secrets.len());
        for secret in secrets {
            let record = match records.at_or_after(&secret.0)? {
                Some((key, row)) if key == secret.0 => Some(self.decode::<SecretRecord>(Table::Secret, row)?),
                _ => None,
            };
            let Some(record) = record else {
                outlines.push(None);
                continue;
            };
            let mut outline = VersionSummary {
                active: None,
                held: NumberRanges::default(),
                count: 0,
                is_deleted: record.place.is_none(),
                until_ms: None,
            };
            versions.visit(secret, |number, version| outline.add(number, &version, now_ms))?;
            outline.active = record.active.filter(|&active| outline.held.contains(active));
            outlines.push(Some(outline));
        }
        Ok(outlines)
    }

    /// A cursor for a scan of secrets. [`Self::versions_at`] searches every table file for each secret.
    pub fn version_cursor(&self) -> VersionCursor<'_> {
        let rows = self.cursor(Table::Version, &KeyRange::default(), Direction::Ascending);
        VersionCursor {
            view: self,
            rows: ForwardCursor::new(rows),
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `version_summaries`")]
    pub fn outlines(&self, secrets: &[SecretId], now_ms: u64) -> io::Result<Vec<Option<VersionSummary>>> {
        self.version_summaries(secrets, now_ms)
    }
}

impl VersionCursor<'_> {
    /// Like [`StateView::versions_at`].
    pub fn versions_at(&mut self, secret: &SecretId, now_ms: u64) -> io::Result<Vec<VersionView>> {
        let mut versions = Vec::new();
        self.visit(secret, |number, version| {
            versions.push(version.view(number, now_ms))
        })?;
        Ok(versions)
    }

    fn visit(&mut self, secret: &SecretId, mut visit: impl FnMut(Version, VersionRecord)) -> io::Result<()> {
        let mut pair = self.rows.at_or_after(&secret.0)?;
        while let Some((key, row)) = pair.filter(|(key, _)| key.starts_with(&secret.0)) {
            let number = rows::version_of_key(key)
                .ok_or_else(|| self.view.corruption_error(Table::Version, "a key is malformed"))?;
            visit(number, self.view.decode(Table::Version, row)?);
            pair = self.rows.next()?;
        }
        Ok(())
    }
}

impl VersionSummary {
    fn add(&mut self, number: Version, version: &VersionRecord, now_ms: u64) {
        let is_live_at = |now_ms| {
            matches!(
                version.state_at(now_ms),
                VersionState::Enabled | VersionState::Disabled
            )
        };
        self.count += u32::from(version.has_value());
        if !is_live_at(now_ms) {
            return;
        }
        self.held.insert(number);
        let end = version
            .expires_ms
            .filter(|&end_ms| end_ms > now_ms && !is_live_at(end_ms));
        self.until_ms = self.until_ms.into_iter().chain(end).min();
    }
}

/// A cursor that only goes forward.
pub(super) struct ForwardCursor<'v> {
    cursor: Cursor<'v>,
    /// Whether the cursor is positioned on a row.
    is_positioned: bool,
}

impl<'v> ForwardCursor<'v> {
    pub(super) fn new(cursor: Cursor<'v>) -> Self {
        Self {
            cursor,
            is_positioned: false,
        }
    }

    pub(super) fn next(&mut self) -> io::Result<Option<(&[u8], &[u8])>> {
        let next = self.cursor.next()?;
        self.is_positioned = next.is_some();
        Ok(next)
    }

    /// The first row at or after `target`. Successive calls must pass ascending keys.
    pub(super) fn at_or_after(&mut self, target: &[u8]) -> io::Result<Option<(&[u8], &[u8])>> {
        if self.is_positioned {
            for _ in 0..STEPS_BEFORE_SEEK {
                match self.cursor.current()? {
                    Some((key, _)) if key < target => {}
                    // Read it again to satisfy the borrow checker.
                    Some(_) => return self.cursor.current(),
                    None => return Ok(None),
                }
                self.next()?;
            }
        }
        let pair = self.cursor.seek(target)?;
        self.is_positioned = pair.is_some();
        Ok(pair)
    }
}

#[cfg(test)]
mod tests {
    use super::VersionSummary;
    use crate::{
        apply::tests::fixtures::{TestStateMachine, at, id, put, steps, version},
        command::{Operation, SecretView, VersionChange, VersionView},
        model::{EndAction, NumberRanges, SecretId, VersionState},
    };
    use proptest::prelude::*;

    const SECRETS: std::ops::RangeInclusive<u8> = 1..=9;

    /// The outline that corresponds to a metadata read.
    fn summary_of(view: &SecretView) -> (Option<u32>, NumberRanges) {
        let mut live_versions = NumberRanges::default();
        let versions = view.versions.iter();
        let is_held = |state| matches!(state, VersionState::Enabled | VersionState::Disabled);
        versions
            .filter(|version| is_held(version.state))
            .for_each(|version| live_versions.insert(version.version));
        let active = view.active.filter(|&active| live_versions.contains(active));
        (active.map(|active| active.get()), live_versions)
    }

    fn operation(kind: u8, secret: u8, number: u32) -> Operation {
        let change = |change| Operation::ChangeVersions {
            at: at(secret),
            versions: vec![version(number)],
            change,
            spare_active: false,
            refuse_destroyed: false,
        };
        match kind {
            0 => change(VersionChange::Destroy),
            1 => change(VersionChange::Delete { recoverable_ms: None }),
            2 => change(VersionChange::Undelete),
            3 => Operation::Delete {
                at: at(secret),
                recoverable_ms: number.is_multiple_of(2).then_some(1_000),
            },
            4 => Operation::Activate {
                at: at(secret),
                version: version(number),
            },
            kind => {
                let mut put = put(secret, kind);
                put.lifetime_ms = (kind == 5).then_some(100);
                put.on_end = [None, Some(EndAction::Delete)][number as usize % 2];
                Operation::Put(put)
            }
        }
    }

    #[test]
    fn an_unwritten_secret_needs_no_reload() {
        let mut bench = TestStateMachine::new();
        bench.put(put(1, 10));
        bench.put(put(2, 10));
        let entries = bench.store.view().entries();
        bench.put(put(2, 11));
        let view = bench.store.view();
        assert!(view.is_unwritten_since(&id(1), entries));
        assert!(!view.is_unwritten_since(&id(2), entries));
        assert!(view.is_unwritten_since(&id(2), view.entries()));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]

        #[test]
        fn version_summaries_match_metadata_reads_until_they_expire(
            chosen in prop::collection::vec((0_u8..10, SECRETS, 1_u32..5), 1..60)
        ) {
            let mut bench = TestStateMachine::with_newest_version();
            let ids: Vec<SecretId> = SECRETS.map(id).collect();
            let mut remembered: Vec<(Option<VersionSummary>, u64)> = vec![(None, 0); ids.len()];
            for (kind, secret, number) in chosen {
                bench.time_ms += 30;
                bench.command(&steps(vec![operation(kind, secret, number)]));
                let view = bench.store.view();
                let outlines = view.version_summaries(&ids, bench.time_ms).unwrap();
                let mut cursor = view.version_cursor();
                for id in ids.iter().step_by(number as usize) {
                    let versions = cursor.versions_at(id, bench.time_ms).unwrap();
                    prop_assert_eq!(versions, view.versions_at(id, bench.time_ms).unwrap());
                }
                for ((id, outline), remembered) in ids.iter().zip(outlines).zip(&mut remembered) {
                    let seen = view.secret_view_at(id, bench.time_ms).unwrap();
                    let shown = outline.as_ref().map(|outline| {
                        (outline.active.map(|active| active.get()), outline.held.clone())
                    });
                    prop_assert_eq!(shown, seen.as_ref().map(summary_of));
                    let counted = outline.as_ref().map(|outline| (outline.is_deleted, outline.count as usize));
                    let is_left = |version: &&VersionView| version.state != VersionState::Destroyed;
                    prop_assert_eq!(counted, seen.as_ref().map(|seen| {
                        (seen.place.is_none(), seen.versions.iter().filter(is_left).count())
                    }));
                    let (before, entries) = &*remembered;
                    let until_ms = before.as_ref().and_then(|before| before.until_ms);
                    if view.is_unwritten_since(id, *entries) && until_ms.is_none_or(|until_ms| bench.time_ms < until_ms) {
                        prop_assert_eq!(before, &outline);
                    }
                    *remembered = (outline, view.entries());
                }
            }
        }
    }
}
