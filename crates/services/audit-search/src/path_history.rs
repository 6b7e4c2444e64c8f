//! When a mount had a path. Audit entries do not say, but the history of the path's mount record does (rule 22).

use conclave_audit::history_note::NoteContent;
use conclave_cluster::{
    model::HistoryTag,
    state::{HistoryLane, HistoryPosition, HistoryRange, StateView},
};
use conclave_seal::Keyring;
use conclave_types::name::NamespacePath;
use serde_json::{Map, Value};
use std::{
    io,
    ops::{ControlFlow, RangeInclusive},
};

/// The maximum number of changes that are read for one path.
const CHANGES_MAX: usize = 256;

/// The changes of the mount record at one path.
pub(crate) struct PathHistory {
    /// Newest first.
    changes: Vec<PathChange>,
    /// Changes up to this state time may be missing.
    unknown_until_ms: Option<u64>,
}

struct PathChange {
    time_ms: u64,
    before: Occupant,
    after: Occupant,
    /// Whether the mount was enabled, and not moved here or restored.
    is_creation: bool,
}

/// What is mounted at a path.
enum Occupant {
    Nothing,
    Mount(String),
    /// A mount whose contents history lacks.
    Unknown,
}

impl Occupant {
    fn of(fields: Option<&Map<String, Value>>) -> Self {
        match fields.map(|fields| fields.get("accessor").and_then(Value::as_str)) {
            None => Self::Nothing,
            Some(Some(accessor)) => Self::Mount(accessor.to_owned()),
            Some(None) => Self::Unknown,
        }
    }

    fn is(&self, accessor: &str) -> bool {
        matches!(self, Self::Mount(other) if other == accessor)
    }

    fn may_be(&self, accessor: &str) -> bool {
        self.is(accessor) || matches!(self, Self::Unknown)
    }
}

impl PathHistory {
    /// The tag of a mount record, as the registry's `RecordChange` derives it.
    pub(crate) fn tag(keyring: &Keyring, home: &NamespacePath, path: &str) -> HistoryTag {
        let digest = keyring.record(home, "mount", path);
        HistoryTag(*digest.0.last_chunk().expect("a digest has 16 bytes"))
    }

    pub(crate) fn read(view: &StateView, keyring: &Keyring, tag: HistoryTag) -> io::Result<Self> {
        let meta = view.history_meta()?;
        let pruned_until_ms = meta.lanes[HistoryLane::Configuration as usize].pruned_until_ms;
        let (mut changes, mut unknown_until_ms) = (Vec::new(), meta.since_ms.max(pruned_until_ms));
        let range = HistoryRange {
            lanes: &[HistoryLane::Configuration],
            tag: Some(tag),
            start: HistoryPosition::default(),
            end: HistoryPosition::END,
        };
        view.visit_history(range, &mut |row, records| {
            for record in records.iter().rev() {
                let Some(note) = record.note.as_ref().filter(|note| note.object == Some(tag)) else {
                    continue;
                };
                let content = NoteContent::open(keyring, note, &record.commitment).ok();
                let object = content.and_then(|content| content.object);
                let Some(object) = object.filter(|_| changes.len() < CHANGES_MAX) else {
                    unknown_until_ms = Some(row.time_ms);
                    return ControlFlow::Break(());
                };
                changes.push(PathChange {
                    time_ms: row.time_ms,
                    before: Occupant::of(object.difference.before.as_ref()),
                    after: Occupant::of(object.difference.after.as_ref()),
                    is_creation: object.summary == "created",
                });
            }
            ControlFlow::Continue(())
        })?;
        Ok(Self {
            changes,
            unknown_until_ms,
        })
    }

    /// When a mount was enabled, if that was at this path and is recorded.
    pub(crate) fn created_ms(&self, accessor: &str) -> Option<u64> {
        let mut changes = self.changes.iter();
        let creation = changes.rfind(|change| change.is_creation && change.after.is(accessor))?;
        Some(creation.time_ms)
    }

    /// The periods of state time in which a mount may have had the path, newest first. They include every time about which
    /// history is silent or inconsistent. `None` if it knows nothing.
    pub(crate) fn periods(&self, accessor: &str, has_path_now: bool) -> Option<Vec<RangeInclusive<u64>>> {
        // The deletion of a namespace changes no mount record, so without a change the mount may have left at any time.
        if self.changes.is_empty() {
            return None;
        }
        let (mut periods, mut later_ms) = (Vec::new(), u64::MAX);
        // The end of the period whose start is yet to be found.
        let mut end_ms = has_path_now.then_some(u64::MAX);
        for change in &self.changes {
            if change.after.may_be(accessor) {
                end_ms = end_ms.or(Some(later_ms));
            }
            if change.before.may_be(accessor) {
                end_ms = end_ms.or(Some(change.time_ms));
            } else {
                periods.extend(end_ms.take().map(|end_ms| change.time_ms..=end_ms));
            }
            later_ms = change.time_ms;
        }
        periods.extend(end_ms.or(self.unknown_until_ms).map(|end_ms| 0..=end_ms));
        Some(periods).filter(|periods| !periods.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses changes, oldest first, that are 10 ms apart. Each has two characters: the occupant before and after.
    fn history(text: &str, unknown_until_ms: Option<u64>) -> PathHistory {
        let occupant = |symbol: &str| match symbol {
            "-" => Occupant::Nothing,
            "?" => Occupant::Unknown,
            accessor => Occupant::Mount(accessor.to_owned()),
        };
        let changes = text.split_whitespace().zip(1..).map(|(pair, number)| PathChange {
            time_ms: number * 10,
            before: occupant(&pair[..1]),
            after: occupant(&pair[1..]),
            is_creation: false,
        });
        let mut changes: Vec<PathChange> = changes.collect();
        changes.reverse();
        PathHistory {
            changes,
            unknown_until_ms,
        }
    }

    #[test]
    fn periods_exclude_only_what_history_rules_out() {
        const END: u64 = u64::MAX;
        for (changes, unknown_until_ms, has_path_now, expected) in [
            ("-b b- -a aa", None, true, Some(vec![(30, END)])),
            ("-a a- -b b- -a a-", None, false, Some(vec![(50, 60), (10, 20)])),
            // The mount is older than history, or may have left before it.
            ("aa a- -b", Some(5), false, Some(vec![(0, 20)])),
            ("-b", Some(5), false, Some(vec![(0, 5)])),
            // Its namespace was deleted.
            ("-a", None, false, Some(vec![(10, END)])),
            ("", Some(5), false, None),
            // Contents or whole changes are missing.
            ("-? ?-", None, false, Some(vec![(10, 20)])),
            ("-a -b", None, false, Some(vec![(10, 20)])),
            ("-b b-", None, true, Some(vec![(20, END)])),
            ("-b", None, false, None),
        ] {
            let periods = history(changes, unknown_until_ms).periods("a", has_path_now);
            let bounds =
                periods.map(|periods| Vec::from_iter(periods.into_iter().map(RangeInclusive::into_inner)));
            assert_eq!(bounds, expected, "{changes}");
        }
    }
}
