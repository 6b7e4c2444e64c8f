//! Checks that a name and a version number never refer to two values, even across deletions. It also checks
//! that a value that was put once has only one version number, however often its proposal was retried (rules
//! 10 and 5 of docs/dev/rules.md).

use super::{Check, Finding};
use crate::history::{Call, NodeResponse, Operation, RepeatedCall};
use std::collections::BTreeMap;

/// Compares all pairs of version and value that clients observed.
pub fn check(history: &[Operation]) -> Check {
    let mut values: BTreeMap<(&str, u32), (u64, usize)> = BTreeMap::new();
    let mut numbers: BTreeMap<(&str, u64), (u32, usize)> = BTreeMap::new();
    let mut calls: BTreeMap<(&str, u64), usize> = BTreeMap::new();
    for operation in history {
        if let (
            Some(secret),
            Call::Put { value }
            | Call::CreateVersion { value, .. }
            | Call::CheckAndSet { value, .. }
            | Call::Repeated(RepeatedCall::Write { value }),
        ) = (&operation.secret, &operation.call)
        {
            *calls.entry((secret, *value)).or_default() += 1;
        }
    }
    let mut findings = Vec::new();
    for (secret, version, value, id) in history.iter().filter_map(observed_version) {
        let (other, by) = *values.entry((secret, version)).or_insert((value, id));
        if other != value {
            findings.push(Finding {
                secret: Some(secret.to_owned()),
                operations: vec![by, id],
                text: format!("version {version} had value {other}, and later value {value}"),
            });
        }
        let (number, by) = *numbers.entry((secret, value)).or_insert((version, id));
        if number != version && calls.get(&(secret, value)) == Some(&1) {
            findings.push(Finding {
                secret: Some(secret.to_owned()),
                operations: vec![by, id],
                text: format!("value {value} was put once but is stored as versions {number} and {version}"),
            });
        }
    }
    Check::of("versions", findings, vec![("versions", values.len().into())])
}

/// Returns the secret, version, value and operation index that a response shows.
fn observed_version(operation: &Operation) -> Option<(&str, u32, u64, usize)> {
    let secret = operation.secret.as_deref()?;
    let (version, value) = match (&operation.call, operation.response()?) {
        (
            Call::Put { value }
            | Call::CheckAndSet { value, .. }
            | Call::Repeated(RepeatedCall::Write { value }),
            NodeResponse::Version { version },
        ) => (*version, *value),
        (Call::CreateVersion { version, value }, NodeResponse::Done) => (*version, *value),
        (_, NodeResponse::Value { version, value }) => (*version, *value),
        _ => return None,
    };
    Some((secret, version, value, operation.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{
        Verdict,
        test_history::{completed_operation, put, unknown_operation, value, version},
    };

    #[test]
    fn a_repeated_put_may_have_one_number_or_two() {
        let history = [
            completed_operation(0, put(7), 0, 1, version(1)),
            completed_operation(1, put(8), 2, 3, version(2)),
            completed_operation(2, put(9), 4, 5, version(3)),
            completed_operation(3, put(8), 6, 7, version(4)),
            completed_operation(4, put(8), 8, 9, version(4)),
        ];
        assert_eq!(check(&history).verdict, Verdict::Valid);
    }

    #[test]
    fn a_version_with_two_values_is_caught_even_across_a_deletion() {
        let history = [
            completed_operation(0, put(7), 0, 1, version(1)),
            completed_operation(1, Call::Delete, 2, 3, NodeResponse::Done),
            completed_operation(2, put(8), 4, 5, version(1)),
        ];
        let check = check(&history);
        assert_eq!(check.verdict, Verdict::Invalid);
        assert_eq!(check.findings[0].operations, [0, 2]);
    }

    #[test]
    fn one_put_that_was_stored_twice_is_caught() {
        let history = [
            unknown_operation(0, put(7), 0),
            completed_operation(1, Call::GetVersion { version: 1 }, 2, 3, value(1, 7)),
            completed_operation(2, Call::GetVersion { version: 2 }, 4, 5, value(2, 7)),
        ];
        let check = check(&history);
        assert_eq!(check.verdict, Verdict::Invalid);
        assert_eq!(check.findings[0].operations, [1, 2]);
    }
}
