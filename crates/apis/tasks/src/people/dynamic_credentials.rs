//! The database and AWS credentials of a person that may still be usable. Most end with the person's tokens, within seconds.

use super::inquiry::Inquiry;
use conclave_proto::{
    reports::{CredentialStatus, ExposureRow},
    tasks::people::{RemainingAccess, RemainingKind},
};

const LISTED_MAX: usize = 200;

/// `rows` are those of their exposure report.
pub(super) fn remaining(inquiry: &Inquiry, rows: &[ExposureRow]) -> Vec<RemainingAccess> {
    // Of the rows of grants, only these have a mount and an explanation.
    let is_usable = |row: &&ExposureRow| {
        row.action == "grant" && row.credential_status.is_some_and(CredentialStatus::must_revoke)
    };
    let describe = |row: &ExposureRow| {
        let (mount, account, explanation) = (
            row.path.as_ref()?,
            row.detail.as_ref()?,
            row.explanation.as_ref()?,
        );
        let status = match row.credential_status {
            Some(CredentialStatus::Valid) => "It can still be used",
            _ => "Whether it can be used is unknown",
        };
        Some(RemainingAccess {
            kind: RemainingKind::External,
            name: format!("{account} from {mount}"),
            advice: format!("{status}: {explanation}"),
            person_id: None,
            namespace: None,
        })
    };
    let mut remaining: Vec<_> = rows.iter().filter(is_usable).filter_map(describe).collect();
    if remaining.len() > LISTED_MAX {
        let reason = format!(
            "{LISTED_MAX} of {} are listed; the exposure report has all",
            remaining.len()
        );
        inquiry.note("Further database and AWS credentials", &reason);
        remaining.truncate(LISTED_MAX);
    }
    remaining
}
