//! Conversions between retention settings and their form in the Raft log.

use super::AtAuditLimit;
use crate::model::EndAction;
use conclave_audit_retention::{AtAuditLimit as Setting, OnEnd};

impl From<Setting> for AtAuditLimit {
    fn from(at_limit: Setting) -> Self {
        match at_limit {
            Setting::PruneOldest => Self::PruneOldest,
            Setting::RefuseDisclosures => Self::RefuseDisclosures,
            Setting::PruneArchived => Self::PruneArchived,
        }
    }
}

impl From<AtAuditLimit> for Setting {
    fn from(at_limit: AtAuditLimit) -> Self {
        match at_limit {
            AtAuditLimit::PruneOldest => Self::PruneOldest,
            AtAuditLimit::RefuseDisclosures => Self::RefuseDisclosures,
            AtAuditLimit::PruneArchived => Self::PruneArchived,
        }
    }
}

impl From<OnEnd> for EndAction {
    fn from(on_end: OnEnd) -> Self {
        const WEEK_MS: u64 = 7 * 24 * 3_600_000;
        match on_end {
            OnEnd::Disable => Self::Disable,
            OnEnd::Delete => Self::Delete,
            OnEnd::DeleteForAWeek => Self::DeleteFor {
                recoverable_ms: WEEK_MS,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_survives_the_log() {
        for setting in [
            Setting::PruneOldest,
            Setting::RefuseDisclosures,
            Setting::PruneArchived,
        ] {
            assert_eq!(Setting::from(AtAuditLimit::from(setting)), setting);
        }
    }
}
