//! Checks that a name and a version number identify one value, even when secrets are renamed to and from that
//! name (rule 10 of docs/dev/rules.md). Otherwise a 304 could leave a polling client with the wrong value.
//! A rename brings all of a secret's versions to the new name, including those that are never read there.

use super::{Check, Finding};
use crate::{
    client::rename_target,
    history::{Call, KeyCall, NodeResponse, Operation},
};
use std::collections::{BTreeMap, BTreeSet};

/// Compares all values that were read under a rename target or moved to it.
pub fn check(history: &[Operation]) -> Check {
    let mut added: BTreeMap<u32, Vec<(&Operation, u32, u64)>> = BTreeMap::new();
    let mut names = BTreeSet::new();
    for operation in history {
        match (&operation.call, operation.response()) {
            (Call::ByKey(KeyCall::Add { secret, value }), Some(NodeResponse::Version { version })) => {
                let of = added.entry(*secret).or_default();
                of.push((operation, *version, *value));
            }
            (Call::ByKey(KeyCall::Rename { to, .. }), _) => {
                names.insert(rename_target(*to));
            }
            _ => {}
        }
    }
    let (mut renamed, mut refused) = (0_u64, 0_u64);
    let mut observed_values = ObservedValues::default();
    for operation in history {
        match (&operation.call, operation.response()) {
            (Call::ByKey(KeyCall::Rename { secret, to }), Some(NodeResponse::Done)) => {
                renamed += 1;
                for (by, version, value) in added.get(secret).into_iter().flatten() {
                    if by.completed_ns < Some(operation.invoked_ns) {
                        observed_values.record(&rename_target(*to), *version, *value, &[by.id, operation.id]);
                    }
                }
            }
            (Call::ByKey(KeyCall::Rename { .. }), Some(NodeResponse::NumbersOverlap)) => refused += 1,
            (Call::Poll { .. }, Some(NodeResponse::Value { version, value })) => {
                let name = operation.secret.as_deref().unwrap_or_default();
                if names.contains(name) {
                    observed_values.record(name, *version, *value, &[operation.id]);
                }
            }
            _ => {}
        }
    }
    let figures = vec![
        ("renamed", renamed.into()),
        ("refused", refused.into()),
        ("versions", observed_values.values.len().into()),
    ];
    Check::of("renames", observed_values.findings, figures)
}

/// The value of each name and version, with the operations that showed it.
#[derive(Default)]
struct ObservedValues {
    values: BTreeMap<(String, u32), (u64, Vec<usize>)>,
    findings: Vec<Finding>,
}

impl ObservedValues {
    fn record(&mut self, name: &str, version: u32, value: u64, shown_by: &[usize]) {
        let first = self.values.entry((name.to_owned(), version));
        let (other, by) = first.or_insert_with(|| (value, shown_by.to_vec()));
        if *other != value {
            self.findings.push(Finding {
                secret: Some(name.to_owned()),
                operations: [by, shown_by].concat(),
                text: format!(
                    "version {version} had value {other}, and later value {value} of a different secret"
                ),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{
        Verdict,
        test_history::{completed_operation, value, version},
    };

    #[test]
    fn a_version_that_another_secret_brings_is_caught() {
        let by_key = |id, call, from_ms, response| {
            completed_operation(id, Call::ByKey(call), from_ms, from_ms + 1, response)
        };
        let polled = |id, from_ms, response| Operation {
            secret: Some(rename_target(9)),
            ..completed_operation(id, Call::Poll { version: 1 }, from_ms, from_ms + 1, response)
        };
        let add = KeyCall::Add { secret: 2, value: 8 };
        let rename = KeyCall::Rename { secret: 2, to: 9 };
        let history = |number, response| {
            [
                polled(0, 0, value(3, 7)),
                by_key(1, add, 2, version(number)),
                by_key(2, rename, 4, response),
                polled(3, 6, NodeResponse::NotModified),
            ]
        };
        assert_eq!(check(&history(4, NodeResponse::Done)).verdict, Verdict::Valid);
        assert_eq!(
            check(&history(3, NodeResponse::NumbersOverlap)).verdict,
            Verdict::Valid
        );
        let check = check(&history(3, NodeResponse::Done));
        assert_eq!(check.verdict, Verdict::Invalid);
        assert_eq!(check.findings[0].operations, [0, 1, 2]);
    }
}
