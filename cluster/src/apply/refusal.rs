//! Builds rejections and classifies them for the audit log.

use super::rules::DESTROYED_IS_NOT_FOUND;
use crate::{
    command::{Outcome, Refusal},
    model::{OutcomeKind, VersionState},
};

pub(super) fn malformed(what: &str) -> Outcome {
    Outcome::Refused {
        step: 0,
        refusal: malformed_refusal(what),
    }
}

pub(super) fn malformed_refusal(what: &str) -> Refusal {
    Refusal::Malformed(what.to_owned())
}

/// The audited outcome of a rejection.
pub(super) fn kind_of(refusal: &Refusal, rules: u32) -> OutcomeKind {
    match refusal {
        Refusal::NotFound | Refusal::VersionNotFound => OutcomeKind::NotFound,
        // A destroyed version never comes back, so the caller is told that it does not exist.
        Refusal::NotAvailable {
            state: VersionState::Destroyed,
            ..
        } if rules >= DESTROYED_IS_NOT_FOUND => OutcomeKind::NotFound,
        _ => OutcomeKind::Refused,
    }
}
