//! Checks that a single-access version is read at most once across all clients and nodes, and returns the
//! value that was put. A read is rejected only if another read succeeded, or may have (rule 10 of
//! docs/dev/rules.md).

use super::{
    Check, Finding,
    uses::{LimitedUse, check_all},
};
use crate::{
    client::SINGLE_ACCESS_SECRET,
    history::{Call, KeyCall, NodeResponse, Operation},
};
use std::collections::BTreeMap;

/// Counts the reads of each single-access version.
pub fn check(history: &[Operation]) -> Check {
    let mut versions: BTreeMap<u32, Vec<&Operation>> = BTreeMap::new();
    let mut put: BTreeMap<u32, u64> = BTreeMap::new();
    for operation in history {
        match (&operation.call, operation.response()) {
            (Call::ByKey(KeyCall::ReadOnce { version }), _) => {
                versions.entry(*version).or_default().push(operation);
            }
            (Call::ByKey(KeyCall::Add { secret, value }), Some(NodeResponse::Version { version }))
                if *secret == SINGLE_ACCESS_SECRET.0 =>
            {
                put.insert(*version, *value);
            }
            _ => {}
        }
    }
    let wrong = |(version, operation): (u32, &Operation)| {
        let text = match operation.response()? {
            NodeResponse::Value { version: of, value }
                if *of == version && put.get(&version) == Some(value) =>
            {
                None
            }
            NodeResponse::UsedUp => None,
            response => Some(format!(
                "version {version} holds {:?}, but the response was {response:?}",
                put.get(&version)
            )),
        };
        text.map(|text| Finding {
            secret: operation.secret.clone(),
            operations: vec![operation.id],
            text,
        })
    };
    let read = versions
        .iter()
        .flat_map(|(version, reads)| reads.iter().map(|operation| (*version, *operation)));
    let wrong: Vec<Finding> = read.filter_map(wrong).collect();
    let counted = versions.into_iter().map(|(version, presented)| LimitedUse {
        what: format!("version {version}"),
        secret: Some(SINGLE_ACCESS_SECRET.1.to_owned()),
        uses: 1,
        presented,
    });
    let check = check_all("single-access", "versions", counted);
    Check {
        verdict: Check::of(check.name, wrong.clone(), Vec::new())
            .verdict
            .max(check.verdict),
        findings: [check.findings, wrong].concat(),
        ..check
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{
        Verdict,
        test_history::{completed_operation, unknown_operation, value, version},
    };

    const READ: Call = Call::ByKey(KeyCall::ReadOnce { version: 1 });

    fn verdict(read: &[Operation]) -> Verdict {
        let add = KeyCall::Add {
            secret: SINGLE_ACCESS_SECRET.0,
            value: 7,
        };
        let mut history = vec![completed_operation(0, Call::ByKey(add), 0, 1, version(1))];
        history.extend_from_slice(read);
        check(&history).verdict
    }

    #[test]
    fn a_second_reader_and_another_value_are_caught() {
        let first = completed_operation(1, READ, 2, 5, value(1, 7));
        let refused = completed_operation(2, READ, 2, 5, NodeResponse::UsedUp);
        assert_eq!(verdict(&[first.clone(), refused.clone()]), Verdict::Valid);
        let second = completed_operation(3, READ, 2, 5, value(1, 7));
        assert_eq!(verdict(&[first, second]), Verdict::Invalid);
        assert_eq!(
            verdict(&[completed_operation(1, READ, 2, 5, value(1, 8))]),
            Verdict::Invalid
        );
        assert_eq!(
            verdict(&[completed_operation(1, READ, 2, 5, NodeResponse::NotFound)]),
            Verdict::Invalid
        );
        // No read succeeded, so the rejection is wrong.
        assert_eq!(verdict(std::slice::from_ref(&refused)), Verdict::Invalid);
        assert_eq!(verdict(&[unknown_operation(1, READ, 2), refused]), Verdict::Valid);
    }
}
