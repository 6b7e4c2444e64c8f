//! Checks that a limited-use token is accepted no more often than its limit, and that no use is lost: a
//! request is denied only after that many others succeeded, or may have (rule 16 of docs/dev/rules.md).

use super::{Check, Finding};
use crate::history::{Call, NodeResponse, Operation, Outcome};
use std::collections::BTreeMap;

/// Counts the uses of each limited-use token.
pub fn check(history: &[Operation]) -> Check {
    let mut tokens: BTreeMap<u64, (u32, Vec<&Operation>)> = BTreeMap::new();
    for operation in history {
        match operation.call {
            Call::MakeToken { token, uses } if uses > 0 => {
                tokens.insert(token, (uses, Vec::new()));
            }
            Call::UseToken { token } => {
                if let Some((_, presented)) = tokens.get_mut(&token) {
                    presented.push(operation);
                }
            }
            _ => {}
        }
    }
    let tokens = tokens.into_iter().map(|(token, (uses, presented))| LimitedUse {
        what: format!("token {token}"),
        secret: None,
        uses,
        presented,
    });
    check_all("uses", "tokens", tokens)
}

/// A token or version with a limited number of uses.
pub(super) struct LimitedUse<'a> {
    pub what: String,
    pub secret: Option<String>,
    pub uses: u32,
    /// All requests that tried to use it.
    pub presented: Vec<&'a Operation>,
}

/// Checks each item for too many and too few uses.
pub(super) fn check_all<'a>(
    name: &'static str,
    things: &str,
    counted: impl Iterator<Item = LimitedUse<'a>>,
) -> Check {
    let mut findings = Vec::new();
    let (mut count, mut used_up) = (0_u64, 0_u64);
    for one in counted {
        count += 1;
        used_up += u64::from(one.first_rejected().is_some());
        findings.extend(one.check_too_many_uses());
        findings.extend(one.check_too_few_uses());
    }
    let figures = vec![(things, count.into()), ("used-up", used_up.into())];
    Check::of(name, findings, figures)
}

impl LimitedUse<'_> {
    fn check_too_many_uses(&self) -> Option<Finding> {
        let let_through = self.presented.iter().filter(|operation| is_accepted(operation));
        let let_through: Vec<usize> = let_through.map(|operation| operation.id).collect();
        if let_through.len() <= self.uses as usize {
            return None;
        }
        let text = format!(
            "{} has {} uses but was accepted {} times",
            self.what,
            self.uses,
            let_through.len()
        );
        Some(self.finding(let_through, text))
    }

    fn check_too_few_uses(&self) -> Option<Finding> {
        let refused = self.first_rejected()?;
        // Any request that started before the denial was returned may have spent a use.
        let came_before = |other: &&&Operation| Some(other.invoked_ns) < refused.completed_ns;
        let spent = self
            .presented
            .iter()
            .filter(came_before)
            .filter(|other| may_have_spent(other));
        let (spent, Self { what, uses, .. }) = (spent.count(), self);
        let text = format!("{what} has {uses} uses but was denied after at most {spent}");
        (spent < *uses as usize).then(|| self.finding(vec![refused.id], text))
    }

    fn first_rejected(&self) -> Option<&Operation> {
        let refused = |operation: &&&Operation| operation.response().is_some_and(is_rejection);
        self.presented.iter().find(refused).copied()
    }

    fn finding(&self, operations: Vec<usize>, text: String) -> Finding {
        Finding {
            secret: self.secret.clone(),
            operations,
            text,
        }
    }
}

pub(super) fn is_accepted(operation: &Operation) -> bool {
    operation
        .response()
        .is_some_and(|response| !is_rejection(response))
}

fn may_have_spent(operation: &Operation) -> bool {
    match &operation.outcome {
        Outcome::Ok { answer } => !is_rejection(answer),
        Outcome::Info { .. } => true,
        Outcome::Fail { .. } => false,
    }
}

fn is_rejection(response: &NodeResponse) -> bool {
    matches!(response, NodeResponse::Denied | NodeResponse::UsedUp)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{
        Verdict,
        test_history::{completed_operation, unknown_operation},
    };

    const USE: Call = Call::UseToken { token: 1 };

    fn verdict(presented: &[Operation]) -> Verdict {
        let creation =
            completed_operation(0, Call::MakeToken { token: 1, uses: 2 }, 0, 1, NodeResponse::Done);
        let mut history = vec![creation];
        history.extend_from_slice(presented);
        check(&history).verdict
    }

    #[test]
    fn one_use_too_many_is_caught() {
        let mut history = vec![
            completed_operation(1, USE, 2, 3, NodeResponse::Done),
            completed_operation(2, USE, 2, 3, NodeResponse::Done),
            completed_operation(3, USE, 4, 5, NodeResponse::Denied),
        ];
        assert_eq!(verdict(&history), Verdict::Valid);
        history.push(completed_operation(4, USE, 4, 5, NodeResponse::Done));
        assert_eq!(verdict(&history), Verdict::Invalid);
    }

    #[test]
    fn a_use_that_was_spent_twice_is_caught() {
        let used = completed_operation(1, USE, 2, 3, NodeResponse::Done);
        let refused = completed_operation(3, USE, 4, 5, NodeResponse::Denied);
        assert_eq!(verdict(&[used.clone(), refused.clone()]), Verdict::Invalid);
        // The request with the unknown outcome may have spent the use.
        let unknown = unknown_operation(2, USE, 2);
        assert_eq!(verdict(&[used, unknown, refused]), Verdict::Valid);
    }
}
