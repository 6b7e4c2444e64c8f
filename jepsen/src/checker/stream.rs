//! Checks that an audit stream reader that switches nodes receives each entry once and in order. Each entry
//! must match the final audit log, so nothing uncommitted was sent. A reader resumes from the previous
//! stream's position, and its last stream must catch up with the log.

use super::{Check, Finding};
use crate::history::{Call, DeliveredEntry, NodeResponse, Operation};
use conclave_proto::messages::AuditEntry;
use std::collections::BTreeMap;

/// What one reader has seen so far.
#[derive(Default)]
struct Reader {
    /// The sequence number of the last entry.
    last: u64,
    /// The operation of the reader's last stream. `is_caught_up` says whether that reached the end of the
    /// log.
    stream: usize,
    is_caught_up: bool,
}

/// Compares what each reader received with the whole audit log.
pub fn check(history: &[Operation], audit: &[AuditEntry]) -> Check {
    let recorded = audit.iter().zip(1..);
    let recorded: Vec<DeliveredEntry> = recorded
        .map(|(record, number)| DeliveredEntry::new(number, record))
        .collect();
    let mut findings = Vec::new();
    let mut readers: BTreeMap<&str, Reader> = BTreeMap::new();
    let (mut streams, mut delivered_count) = (0, 0);
    for operation in history {
        let (Call::Follow { .. }, Some(response)) = (&operation.call, operation.response()) else {
            continue;
        };
        let reader = readers.entry(&operation.principal).or_default();
        reader.stream = operation.id;
        streams += 1;
        let wrong = match response {
            NodeResponse::Told {
                records,
                is_caught_up,
                ..
            } => {
                reader.is_caught_up = *is_caught_up;
                delivered_count += records.len();
                // Report only the first error of a stream, because it can cause the rest.
                let wrong = records.iter().map(|record| reader.observe(*record, &recorded));
                wrong.fold(None, Option::or)
            }
            other => Some(format!("expected a stream, got {other:?}")),
        };
        findings.extend(wrong.map(|text| finding(operation.id, text)));
    }
    for (principal, reader) in readers.iter().filter(|(_, reader)| !reader.is_caught_up) {
        let text = format!("{principal} never received the entries after {}", reader.last);
        findings.push(finding(reader.stream, text));
    }
    let figures = vec![
        ("streams", streams.into()),
        ("records-told", delivered_count.into()),
    ];
    Check::of("stream", findings, figures)
}

impl Reader {
    /// Processes one entry, and returns a description if it is wrong.
    fn observe(&mut self, entry: DeliveredEntry, recorded: &[DeliveredEntry]) -> Option<String> {
        let (number, next) = (entry.number, self.last + 1);
        self.last = number;
        if number > next {
            return Some(format!("entries {next} to {} were skipped", number - 1));
        }
        if number < next {
            return Some(format!("entry {number} was delivered again after {}", next - 1));
        }
        let recorded_entry = usize::try_from(number - 1)
            .ok()
            .and_then(|index| recorded.get(index));
        match recorded_entry {
            Some(recorded_entry) if *recorded_entry == entry => None,
            Some(_) => Some(format!("entry {number} differs from the audit log")),
            None => Some(format!(
                "entry {number} was delivered but is not in the audit log"
            )),
        }
    }
}

fn finding(operation: usize, text: String) -> Finding {
    Finding {
        secret: None,
        operations: vec![operation],
        text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{
        Verdict,
        audit::test_records::entry_for,
        test_history::{completed_operation, put, version},
    };

    fn audit() -> Vec<AuditEntry> {
        let puts = (0..9).map(|id| completed_operation(id, put(7), 0, 1, version(1)));
        puts.map(|put| entry_for(&put, "put", "done", Some(1))).collect()
    }

    /// Checks a reader that received these sequence numbers on consecutive streams.
    fn findings(streams: &[&[u64]], change: impl Fn(&mut DeliveredEntry), is_caught_up: bool) -> Vec<String> {
        let audit = audit();
        let delivered_entry = |number: &u64| {
            let mut entry = DeliveredEntry::new(*number, &audit[*number as usize - 1]);
            change(&mut entry);
            entry
        };
        let streams = streams.iter().enumerate().map(|(id, numbers)| {
            let response = NodeResponse::Told {
                records: numbers.iter().map(delivered_entry).collect(),
                position: 0,
                is_caught_up,
            };
            let call = Call::Follow { after: 0, for_ms: 1 };
            completed_operation(id, call, id as u64, id as u64, response)
        });
        let check = check(&streams.collect::<Vec<_>>(), &audit);
        assert_eq!(check.verdict == Verdict::Valid, check.findings.is_empty());
        check.findings.into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn each_entry_once_and_in_order_is_accepted() {
        let whole: [&[u64]; 4] = [&[1, 2, 3], &[], &[4], &[5, 6, 7]];
        assert_eq!(findings(&whole, |_| {}, true), Vec::<String>::new());
    }

    #[test]
    fn listings_may_add_access_fields_only_without_a_decision() {
        let streamed = &mut audit()[0];
        let mut listed = streamed.clone();
        listed.access.effect = Some("permit".into());
        assert_eq!(DeliveredEntry::new(1, streamed), DeliveredEntry::new(1, &listed));
        for record in [&mut *streamed, &mut listed] {
            record.access.decided_by = Some("grants".into());
        }
        assert_ne!(DeliveredEntry::new(1, streamed), DeliveredEntry::new(1, &listed));
    }

    #[test]
    fn gaps_and_duplicates_are_caught_within_and_between_streams() {
        for gap in [&[&[1, 2, 5, 6][..]][..], &[&[1, 2], &[5, 6]]] {
            assert_eq!(findings(gap, |_| {}, true), ["entries 3 to 4 were skipped"]);
        }
        for double in [&[&[1, 2, 3, 3, 4][..]][..], &[&[1, 2, 3], &[3, 4]]] {
            assert_eq!(
                findings(double, |_| {}, true),
                ["entry 3 was delivered again after 3"]
            );
        }
        assert_eq!(
            findings(&[&[2, 3]], |_| {}, true),
            ["entries 1 to 1 were skipped"]
        );
    }

    #[test]
    fn uncommitted_and_undelivered_entries_are_caught() {
        let other = |entry: &mut DeliveredEntry| entry.checksum ^= u32::from(entry.number == 2);
        assert_eq!(
            findings(&[&[1, 2, 3]], other, true),
            ["entry 2 differs from the audit log"]
        );
        assert_eq!(
            findings(&[&[1, 2]], |_| {}, false),
            ["uri:jepsen://registers-0 never received the entries after 2"]
        );
        let follow = Call::Follow { after: 0, for_ms: 1 };
        let first = DeliveredEntry::new(1, &audit()[0]);
        let delivery = NodeResponse::Told {
            records: vec![first],
            position: 1,
            is_caught_up: true,
        };
        for response in [delivery, NodeResponse::Denied] {
            let history = [completed_operation(0, follow.clone(), 0, 1, response)];
            assert_eq!(check(&history, &[]).verdict, Verdict::Invalid);
        }
    }
}
