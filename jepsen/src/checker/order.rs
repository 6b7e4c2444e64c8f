//! Checks that the audit log respects real time: if one request completed before another started, its entry
//! comes first. This catches an entry that was committed only after its response (rule 2 of
//! docs/dev/rules.md). It needs only the harness's clock, and applies under every fault.

use super::{Check, Finding, metadata_reads::MetadataReads, repeated_reads::is_count};
use crate::history::{NodeResponse, Operation};
use conclave_proto::messages::AuditEntry;
use std::collections::HashMap;

/// An audit entry's position in the log: Raft index, command and step.
type LogPosition = (u64, u64, u64);

/// Compares real time with the log's order, for all responses that have exactly one entry.
pub fn check(history: &[Operation], audit: &[AuditEntry]) -> Check {
    let mut findings = Vec::new();
    let mut places: HashMap<&str, Option<LogPosition>> = HashMap::new();
    for record in audit.iter().filter(|record| !is_count(record)) {
        let Some(request_id) = &record.request_id else {
            continue;
        };
        let Some(place) = parse_log_position(&record.id) else {
            findings.push(Finding {
                secret: None,
                operations: Vec::new(),
                text: format!("the audit entry ID {:?} is malformed", record.id),
            });
            continue;
        };
        // Requests with several entries are left to the `audit` checker.
        places
            .entry(request_id)
            .and_modify(|known| *known = None)
            .or_insert(Some(place));
    }
    let looks = MetadataReads::of(history);
    let recorded = history.iter().filter_map(|operation| {
        // Denials, identical metadata reads and uses of a key can share an entry, which is written later
        // under the first one's request ID.
        let is_late = operation.call.key_use().is_some()
            || (operation.call.is_metadata_read() && looks.may_be_aggregated(operation));
        let is_comparable = operation
            .response()
            .is_some_and(|response| *response != NodeResponse::Denied)
            && !is_late;
        let place = places.get(operation.request_id.as_deref()?).copied().flatten()?;
        Some((operation, place)).filter(|_| is_comparable)
    });
    let mut by_invocation: Vec<(&Operation, LogPosition)> = recorded.collect();
    let mut by_answer = by_invocation.clone();
    by_invocation.sort_by_key(|(operation, _)| operation.invoked_ns);
    by_answer.sort_by_key(|(operation, _)| operation.completed_ns);
    let mut completions = by_answer.into_iter().peekable();
    let mut latest: Option<(&Operation, LogPosition)> = None;
    let compared = by_invocation.len();
    for (operation, place) in by_invocation {
        let before = |(other, _): &(&Operation, LogPosition)| other.completed_ns < Some(operation.invoked_ns);
        while let Some(completion) = completions.next_if(before) {
            latest = latest
                .into_iter()
                .chain([completion])
                .max_by_key(|(_, place)| *place);
        }
        if let Some((earlier, record)) = latest
            && record > place
        {
            findings.push(Finding {
                secret: earlier.secret.clone(),
                operations: vec![earlier.id, operation.id],
                text: format!(
                    "the first operation completed before the second started, but its audit entry {record:?} comes after {place:?}"
                ),
            });
        }
    }
    Check::of("order", findings, vec![("records", compared.into())])
}

fn parse_log_position(id: &str) -> Option<LogPosition> {
    let mut parts = id.split('-').map(str::parse);
    let mut next = || parts.next()?.ok();
    Some((next()?, next()?, next()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        checker::{
            Verdict,
            audit::test_records::entry_for,
            test_history::{completed_operation, put, value, version},
        },
        history::Call,
    };

    #[test]
    fn an_entry_that_came_after_its_response_is_caught() {
        let history = [
            completed_operation(0, put(7), 0, 10, version(1)),
            completed_operation(1, Call::Get, 20, 30, value(1, 7)),
            completed_operation(2, put(8), 25, 50, version(2)),
            completed_operation(3, Call::Get, 40, 60, value(1, 7)),
        ];
        let verdict = |indices: [u64; 4]| {
            let audit = history.iter().zip(indices).map(|(operation, index)| AuditEntry {
                id: format!("{index}-2-0"),
                ..entry_for(operation, operation.call.name(), "done", None)
            });
            check(&history, &audit.collect::<Vec<_>>()).verdict
        };
        assert_eq!(verdict([5, 6, 7, 8]), Verdict::Valid);
        // Overlapping operations can be logged in any order, or in the same Raft entry.
        assert_eq!(verdict([5, 8, 6, 9]), Verdict::Valid);
        // Operation 1 completed before operation 3 started.
        assert_eq!(verdict([5, 9, 6, 8]), Verdict::Invalid);
        assert_eq!(verdict([10, 11, 12, 9]), Verdict::Invalid);
    }

    #[test]
    fn only_reads_that_cannot_be_aggregated_are_compared() {
        let look = |id: usize| {
            let from_ms = 10 * u64::try_from(id).expect("a small number");
            completed_operation(id, Call::Info, from_ms, from_ms + 5, NodeResponse::NotFound)
        };
        let mut history: Vec<_> = (0..12).map(look).collect();
        history.push(completed_operation(12, put(7), 200, 210, version(1)));
        let verdict = |late: usize| {
            let audit = history
                .iter()
                .enumerate()
                .map(|(position, operation)| AuditEntry {
                    id: format!("{}-0-0", if position == late { 99 } else { position }),
                    ..entry_for(operation, "info", "not-found", None)
                });
            check(&history, &audit.collect::<Vec<_>>()).verdict
        };
        assert_eq!(verdict(9), Verdict::Invalid);
        assert_eq!(verdict(10), Verdict::Valid);
    }

    #[test]
    fn an_entry_with_a_malformed_id_is_caught() {
        let history = [completed_operation(0, put(7), 0, 10, version(1))];
        let audit = [AuditEntry {
            id: "elsewhere".to_owned(),
            ..entry_for(&history[0], "put", "done", Some(1))
        }];
        assert_eq!(check(&history, &audit).verdict, Verdict::Invalid);
    }
}
