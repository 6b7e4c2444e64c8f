//! Checks the reads of a mount with repeated reads (rule 20 of docs/dev/rules.md):
//!
//! - A returned value has an entry of its own request. Otherwise an entry opened a window for that token, node, secret and
//!   version, no later than the read and at most the window's length before it.
//! - The counts agree with the reads that have no entry; see `counts`.
//! - A version with a read limit is read once, with an entry of its own. That entry may say that it opens a window,
//!   because a lagging node does not know the limit when it proposes the read.
//!
//! `linearizability` checks the values of these reads, `revocations` their tokens and policies, and `order` the time of a
//! request's own entry.

mod counts;
#[cfg(test)]
mod tests;

pub(crate) use counts::COUNT_TIMEOUT;

use super::{
    Check, Finding, Verdict,
    key_uses::accessor,
    timeline::Timeline,
    uses::{LimitedUse, check_all},
};
use crate::{
    client::READ_WINDOW,
    history::{Call, NodeResponse, Operation, RepeatedCall},
};
use conclave_proto::messages::AuditEntry;
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

/// The start of the detail of an entry that permits further reads.
const OPENS_WINDOW: &str = "opens a window";
/// The start of the detail of an entry that has the number of such reads.
const COUNTS_READS: &str = "counts earlier reads";

/// What the reads of one window have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct WindowKey<'a> {
    reader: ReaderKey<'a>,
    version: u32,
}

/// A token that reads one secret at one node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct ReaderKey<'a> {
    accessor: &'a str,
    node: String,
    secret: &'a str,
}

/// The entries of successful reads, except counts.
#[derive(Default)]
struct ReadEntries<'a> {
    /// The request ID and the subject of each.
    own: HashSet<(&'a str, WindowKey<'a>)>,
    /// The positions of those that open a window, in ascending order.
    openings: HashMap<WindowKey<'a>, Vec<usize>>,
}

/// Checks every response of the workload.
pub(crate) fn check(history: &[Operation], audit: &[AuditEntry]) -> Check {
    let (timeline, entries) = (Timeline::of(history, audit), ReadEntries::of(audit));
    let mut findings = Vec::new();
    let mut counted_reads: BTreeMap<WindowKey<'_>, Vec<&Operation>> = BTreeMap::new();
    let (mut has_calls, mut value_count) = (false, 0_u64);
    for operation in history {
        let Call::Repeated(call) = operation.call else {
            continue;
        };
        has_calls = true;
        let violation = match (operation.response(), ReaderKey::of_read(operation)) {
            (Some(NodeResponse::Foreign { text }), _) => Some(format!("the response is {text}")),
            (Some(NodeResponse::Value { version, .. }), Some(reader)) => {
                value_count += 1;
                let version = *version;
                let key = WindowKey { reader, version };
                let request_id = operation.request_id.as_deref().unwrap_or_default();
                let has_own_entry = entries.own.contains(&(request_id, key.clone()));
                if matches!(call, RepeatedCall::ReadLimited { .. }) {
                    let text = "a version with a read limit was returned without an entry of its own";
                    (!has_own_entry).then(|| text.to_owned())
                } else if !has_own_entry {
                    let violation = entries.check_window(&key, operation, &timeline);
                    counted_reads.entry(key).or_default().push(operation);
                    violation
                } else {
                    None
                }
            }
            _ => None,
        };
        findings.extend(violation.map(|text| Finding {
            secret: operation.secret.clone(),
            operations: vec![operation.id],
            text: format!("{call:?} at node {}: {text}", operation.node + 1),
        }));
    }
    let counts = counts::check(history, audit, &counted_reads);
    let limited_versions = check_read_limits(history);
    findings.extend(counts.findings);
    findings.extend(limited_versions.findings);
    let counted_count: usize = counted_reads.values().map(Vec::len).sum();
    let window_count: usize = entries.openings.values().map(Vec::len).sum();
    let figures = vec![
        ("values", value_count.into()),
        ("windows", window_count.into()),
        ("served-in-windows", counted_count.into()),
        ("counted", counts.logged_reads.into()),
        ("required-in-counts", counts.required_reads.into()),
        ("limited-versions", limited_versions.figures["used-up"].clone()),
    ];
    let mut check = Check::of("repeated-reads", findings, figures);
    if check.verdict == Verdict::Valid && has_calls && counted_count == 0 {
        check.verdict = Verdict::Unknown;
        check.findings.push(Finding {
            secret: None,
            operations: Vec::new(),
            text: "no read was served in a window".to_owned(),
        });
    }
    check
}

/// Checks that each version with a read limit is read once, and has the value that was written.
fn check_read_limits(history: &[Operation]) -> Check {
    let mut reads: BTreeMap<u32, Vec<&Operation>> = BTreeMap::new();
    let (mut values, mut findings) = (HashMap::new(), Vec::new());
    for operation in history {
        match (&operation.call, operation.response()) {
            (
                Call::Repeated(RepeatedCall::WriteLimited { value }),
                Some(NodeResponse::Version { version }),
            ) => {
                values.insert(*version, *value);
            }
            (&Call::Repeated(RepeatedCall::ReadLimited { version, .. }), response) => {
                reads.entry(version).or_default().push(operation);
                let expected = values
                    .get(&version)
                    .map(|&value| NodeResponse::Value { version, value });
                if matches!(response, Some(NodeResponse::Value { .. })) && response != expected.as_ref() {
                    findings.push(Finding {
                        secret: None,
                        operations: vec![operation.id],
                        text: format!("the response is {response:?} instead of {expected:?}"),
                    });
                }
            }
            _ => {}
        }
    }
    let versions = reads.into_iter().map(|(version, presented)| LimitedUse {
        what: format!("version {version}"),
        secret: Some(RepeatedCall::LIMITED_SECRET.to_owned()),
        uses: 1,
        presented,
    });
    let mut check = check_all("repeated-reads", "versions", versions);
    check.findings.extend(findings);
    check
}

impl<'a> ReadEntries<'a> {
    fn of(audit: &'a [AuditEntry]) -> Self {
        let mut entries = Self::default();
        for (position, entry) in audit.iter().enumerate().filter(|(_, entry)| !is_count(entry)) {
            let Some(key) = WindowKey::of_entry(entry) else {
                continue;
            };
            if opens_window(entry) {
                entries.openings.entry(key.clone()).or_default().push(position);
            }
            if let Some(request_id) = entry.request_id.as_deref() {
                entries.own.insert((request_id, key));
            }
        }
        entries
    }

    /// Describes why no window covers a read. A window starts before its entry is committed, and the node decides after
    /// the read was invoked, so the comparison needs no margin.
    fn check_window(&self, key: &WindowKey<'a>, read: &Operation, timeline: &Timeline) -> Option<String> {
        let positions = self.openings.get(key).map_or(&[][..], Vec::as_slice);
        let limit = timeline.first_position_after(read);
        let earlier_count = positions.partition_point(|position| *position < limit);
        let version = key.version;
        let Some(position) = positions[..earlier_count].last() else {
            return Some(format!(
                "version {version} was returned without an earlier audit entry"
            ));
        };
        let age = Duration::from_nanos(
            read.invoked_ns
                .saturating_sub(timeline.committed_by_ns(*position)?),
        );
        (age > READ_WINDOW).then(|| {
            format!(
                "version {version} was returned at least {} ms after its last audit entry, but a window lasts {} ms",
                age.as_millis(),
                READ_WINDOW.as_millis()
            )
        })
    }
}

impl<'a> WindowKey<'a> {
    /// Returns the key of an entry about successful reads.
    fn of_entry(entry: &'a AuditEntry) -> Option<Self> {
        if entry.action != "get" || entry.outcome != "done" {
            return None;
        }
        Some(Self {
            reader: ReaderKey {
                accessor: accessor(entry.principal.as_deref()?),
                node: entry.node.clone()?,
                secret: entry.secret.as_deref()?,
            },
            version: entry.version?,
        })
    }
}

impl<'a> ReaderKey<'a> {
    fn of_read(operation: &'a Operation) -> Option<Self> {
        let Call::Repeated(call) = operation.call else {
            return None;
        };
        call.reader().map(|_| Self {
            accessor: accessor(&operation.principal),
            node: format!("node-{}", operation.node + 1),
            secret: operation
                .secret
                .as_deref()
                .unwrap_or(RepeatedCall::LIMITED_SECRET),
        })
    }
}

fn opens_window(entry: &AuditEntry) -> bool {
    entry
        .detail
        .as_deref()
        .is_some_and(|detail| detail.starts_with(OPENS_WINDOW))
}

/// Whether an entry is a count. It is logged after the reads, with the request ID of the read that opened the window.
pub(super) fn is_count(entry: &AuditEntry) -> bool {
    entry
        .detail
        .as_deref()
        .is_some_and(|detail| detail.starts_with(COUNTS_READS))
}
