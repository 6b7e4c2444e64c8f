//! Checks that no node accepts a token after its revocation was acknowledged, and that every node accepts it
//! until it is revoked (rule 16 of docs/dev/rules.md). The removal of a token's permission counts as a revocation.

use super::{Check, Finding, uses::is_accepted};
use crate::history::{Call, NodeResponse, Operation, Outcome, RepeatedCall, TransitCall};
use std::collections::BTreeMap;

#[derive(Default)]
struct Token {
    /// The parent token. Revoking it revokes this one too.
    above: Option<u64>,
    revocation: Revocation,
}

#[derive(Clone, Copy, Default)]
struct Revocation {
    /// The earliest invocation that may have revoked the token.
    invoked_ns: Option<u64>,
    /// The time and operation of the earliest acknowledged revocation.
    answered: Option<(u64, usize)>,
}

impl Revocation {
    /// Returns the earliest revocation of a token or any of its ancestors.
    fn of(tokens: &BTreeMap<u64, Token>, token: u64) -> Option<Self> {
        let mut earliest = tokens.get(&token)?.revocation;
        let mut above = tokens.get(&token)?.above;
        while let Some(token) = above.and_then(|above| tokens.get(&above)) {
            let Self { invoked_ns, answered } = token.revocation;
            earliest.invoked_ns = earliest.invoked_ns.into_iter().chain(invoked_ns).min();
            earliest.answered = earliest.answered.into_iter().chain(answered).min();
            above = token.above;
        }
        Some(earliest)
    }
}

/// Compares each request by a token without a use limit with the revocations of that token and its ancestors.
pub fn check(history: &[Operation]) -> Check {
    let mut tokens: BTreeMap<u64, Token> = BTreeMap::new();
    for operation in history {
        match operation.call {
            Call::MakeToken { token, uses: 0 } | Call::Repeated(RepeatedCall::MakeReader { token }) => {
                tokens.entry(token).or_default();
            }
            Call::MakeTokenBelow { token, above } => {
                tokens.entry(token).or_default().above = Some(above);
            }
            Call::RevokeToken { token } | Call::Repeated(RepeatedCall::Forbid { token })
                if !matches!(operation.outcome, Outcome::Fail { .. }) =>
            {
                let Some(Token { revocation, .. }) = tokens.get_mut(&token) else {
                    continue;
                };
                // The history is in order of invocation, so the first is the earliest.
                revocation.invoked_ns.get_or_insert(operation.invoked_ns);
                let acknowledgement = operation.completed_ns.filter(|_| is_accepted(operation));
                let acknowledgement = acknowledgement.map(|at_ns| (at_ns, operation.id));
                revocation.answered = revocation.answered.into_iter().chain(acknowledgement).min();
            }
            _ => {}
        }
    }
    let mut findings = Vec::new();
    let mut refused_after = 0_u64;
    for operation in history {
        // Creating a child token also uses the parent.
        let (Call::UseToken { token }
        | Call::RenewToken { token }
        | Call::MakeTokenBelow { above: token, .. }
        | Call::Repeated(
            RepeatedCall::Read { token }
            | RepeatedCall::ReadVersion { token, .. }
            | RepeatedCall::ReadLimited { token, .. },
        )
        | Call::Transit(TransitCall::Encrypt { token, .. } | TransitCall::Decrypt { token, .. })) =
            operation.call
        else {
            continue;
        };
        let Some(revocation) = Revocation::of(&tokens, token) else {
            continue;
        };
        let mut report = |operations: Vec<usize>, text: &str| {
            findings.push(Finding {
                secret: None,
                operations,
                text: format!("token {token} {text}"),
            });
        };
        match revocation.answered {
            Some((at_ns, by)) if is_accepted(operation) && operation.invoked_ns > at_ns => {
                let node = operation.node + 1;
                report(
                    vec![by, operation.id],
                    &format!("was accepted by node {node} after its revocation was acknowledged"),
                );
            }
            _ => {}
        }
        if operation.response() == Some(&NodeResponse::Denied) {
            refused_after += 1;
            if revocation
                .invoked_ns
                .is_none_or(|at_ns| Some(at_ns) > operation.completed_ns)
            {
                report(vec![operation.id], "was denied before it was revoked");
            }
        }
    }
    let revoked = tokens
        .values()
        .filter(|token| token.revocation.answered.is_some())
        .count();
    let figures = vec![
        ("tokens", tokens.len().into()),
        ("revoked", revoked.into()),
        ("refused", refused_after.into()),
    ];
    Check::of("revocations", findings, figures)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{
        Verdict,
        test_history::{completed_operation, unknown_operation},
    };

    const USE: Call = Call::UseToken { token: 1 };
    const REVOKE: Call = Call::RevokeToken { token: 1 };

    fn verdict(operations: &[Operation]) -> Verdict {
        let creation =
            completed_operation(0, Call::MakeToken { token: 1, uses: 0 }, 0, 1, NodeResponse::Done);
        let mut history = vec![creation];
        history.extend_from_slice(operations);
        check(&history).verdict
    }

    #[test]
    fn an_accepted_revoked_token_is_caught() {
        let revoked = completed_operation(1, REVOKE, 10, 20, NodeResponse::Done);
        let used = |from_ms| completed_operation(2, USE, from_ms, 30, NodeResponse::Done);
        assert_eq!(verdict(&[revoked.clone(), used(15)]), Verdict::Valid);
        assert_eq!(verdict(&[revoked, used(21)]), Verdict::Invalid);
        // An unacknowledged revocation guarantees nothing.
        assert_eq!(
            verdict(&[unknown_operation(1, REVOKE, 10), used(5_000)]),
            Verdict::Valid
        );
    }

    #[test]
    fn a_key_use_by_a_revoked_token_is_caught() {
        let revoked = completed_operation(1, REVOKE, 10, 20, NodeResponse::Done);
        let (key, token, value) = (5, 1, 7);
        let used = |response| {
            let call = Call::Transit(TransitCall::Encrypt { key, token, value });
            verdict(&[revoked.clone(), completed_operation(2, call, 21, 30, response)])
        };
        assert_eq!(used(NodeResponse::Denied), Verdict::Valid);
        assert_eq!(used(NodeResponse::Version { version: 1 }), Verdict::Invalid);
    }

    #[test]
    fn child_tokens_are_revoked_with_their_parent() {
        let (creation, revoked) = (
            completed_operation(
                3,
                Call::MakeTokenBelow { token: 2, above: 1 },
                2,
                3,
                NodeResponse::Done,
            ),
            completed_operation(1, REVOKE, 10, 20, NodeResponse::Done),
        );
        let used = |call, from_ms, response| completed_operation(2, call, from_ms, from_ms + 5, response);
        let below = Call::UseToken { token: 2 };
        let verdict = |used: Operation| verdict(&[creation.clone(), revoked.clone(), used]);
        assert_eq!(
            verdict(used(below.clone(), 21, NodeResponse::Denied)),
            Verdict::Valid
        );
        assert_eq!(verdict(used(below, 21, NodeResponse::Done)), Verdict::Invalid);
        let renewed = Call::RenewToken { token: 2 };
        assert_eq!(verdict(used(renewed, 21, NodeResponse::Done)), Verdict::Invalid);
        let made_later = Call::MakeTokenBelow { token: 4, above: 1 };
        assert_eq!(
            verdict(used(made_later, 21, NodeResponse::Done)),
            Verdict::Invalid
        );
    }

    #[test]
    fn a_token_denied_without_a_revocation_is_caught() {
        let refused = completed_operation(1, USE, 2, 3, NodeResponse::Denied);
        assert_eq!(verdict(std::slice::from_ref(&refused)), Verdict::Invalid);
        let later = completed_operation(2, REVOKE, 4, 5, NodeResponse::Done);
        assert_eq!(verdict(&[refused, later]), Verdict::Invalid);
        let refused = completed_operation(2, USE, 2, 13, NodeResponse::Denied);
        assert_eq!(
            verdict(&[unknown_operation(1, REVOKE, 10), refused]),
            Verdict::Valid
        );
    }
}
