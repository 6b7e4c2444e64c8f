//! Checks that at most one check-and-set on a given version succeeds (rule 2 of docs/dev/rules.md:
//! preconditions apply to the whole command). `linearizability` checks that the others were rightly rejected.

use super::{Check, Finding};
use crate::history::{Call, NodeResponse, Operation};
use std::collections::BTreeMap;

/// Reports any two successful writes that expected the same version.
pub fn check(history: &[Operation]) -> Check {
    let mut findings = Vec::new();
    let mut winners: BTreeMap<(&str, u32), usize> = BTreeMap::new();
    let mut refused = 0_u64;
    for operation in history {
        let (Some(secret), Call::CheckAndSet { version, .. }) = (&operation.secret, &operation.call) else {
            continue;
        };
        match operation.response() {
            Some(NodeResponse::Version { .. }) => {}
            Some(NodeResponse::AnotherVersion) => {
                refused += 1;
                continue;
            }
            _ => continue,
        }
        if let Some(earlier) = winners.insert((secret, *version), operation.id) {
            findings.push(Finding {
                secret: Some(secret.clone()),
                operations: vec![earlier, operation.id],
                text: format!("two check-and-set writes on version {version} succeeded"),
            });
        }
    }
    let figures = vec![("won", winners.len().into()), ("refused", refused.into())];
    Check::of("check-and-set", findings, figures)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{
        Verdict,
        test_history::{completed_operation, unknown_operation, version},
    };

    #[test]
    fn two_successes_on_the_same_version_are_caught() {
        let write = |version, value| Call::CheckAndSet { version, value };
        let mut history = vec![
            completed_operation(0, write(0, 7), 0, 5, version(1)),
            completed_operation(1, write(0, 8), 0, 5, NodeResponse::AnotherVersion),
            unknown_operation(2, write(1, 9), 6),
            completed_operation(3, write(1, 10), 6, 9, version(2)),
        ];
        assert_eq!(check(&history).verdict, Verdict::Valid);
        history.push(completed_operation(4, write(1, 11), 7, 9, version(3)));
        let check = check(&history);
        assert_eq!(check.verdict, Verdict::Invalid);
        assert_eq!(check.findings[0].operations, [3, 4]);
    }
}
