//! Builds rejections and classifies them for the audit log.

use super::state_machine_versions::DESTROYED_IS_NOT_FOUND;
use crate::{
    command::{Outcome, StepRejection},
    model::{OutcomeKind, VersionState},
};

pub(super) fn malformed(reason: &str) -> Outcome {
    Outcome::Refused {
        step: 0,
        refusal: malformed_rejection(reason),
    }
}

pub(super) fn malformed_rejection(reason: &str) -> StepRejection {
    StepRejection::Malformed(reason.to_owned())
}

/// The audited outcome of a rejection.
pub(super) fn outcome_kind(rejection: &StepRejection, rules: u32) -> OutcomeKind {
    match rejection {
        StepRejection::NotFound | StepRejection::VersionNotFound => OutcomeKind::NotFound,
        // A destroyed version never comes back, so the caller is told that it does not exist.
        StepRejection::NotAvailable {
            state: VersionState::Destroyed,
            ..
        } if rules >= DESTROYED_IS_NOT_FOUND => OutcomeKind::NotFound,
        _ => OutcomeKind::Refused,
    }
}
