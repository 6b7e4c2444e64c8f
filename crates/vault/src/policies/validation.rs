//! Checks a policy's text for an editor, with the parser that a write uses.

use conclave_proto::policy_check::{PolicyTextError, PolicyValidation};
use conclave_vault_policy::{Policy, PolicyError};

pub(crate) fn validate(text: &str) -> PolicyValidation {
    let mut validation = PolicyValidation::default();
    match Policy::parse(text) {
        Ok(policy) => validation.rules = policy.rule_count(),
        Err(error) => {
            let mut view = PolicyTextError::default();
            (view.line, view.column, view.message) = match error {
                PolicyError::At { line, column, reason } => (line, column, reason.into_owned()),
                PolicyError::TooLong { .. } => (1, 1, error.to_string()),
            };
            validation.errors.push(view);
        }
    }
    validation
}
