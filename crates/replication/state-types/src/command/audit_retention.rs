//! Conversions between retention settings and their form in the Raft log.

use super::AuditLimitAction;
use crate::model::EndAction;
use conclave_audit_retention::{AuditLimitAction as Setting, ExpiryAction};

impl From<Setting> for AuditLimitAction {
    fn from(setting: Setting) -> Self {
        match setting {
            Setting::PruneOldest => Self::PruneOldest,
            Setting::RefuseDisclosures => Self::RefuseDisclosures,
            Setting::PruneArchived => Self::PruneArchived,
        }
    }
}

impl From<AuditLimitAction> for Setting {
    fn from(action: AuditLimitAction) -> Self {
        match action {
            AuditLimitAction::PruneOldest => Self::PruneOldest,
            AuditLimitAction::RefuseDisclosures => Self::RefuseDisclosures,
            AuditLimitAction::PruneArchived => Self::PruneArchived,
        }
    }
}

impl From<ExpiryAction> for EndAction {
    fn from(on_end: ExpiryAction) -> Self {
        const WEEK_MS: u64 = 7 * 24 * 3_600_000;
        match on_end {
            ExpiryAction::Disable => Self::Disable,
            ExpiryAction::Delete => Self::Delete,
            ExpiryAction::DeleteForAWeek => Self::DeleteFor {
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
            assert_eq!(Setting::from(AuditLimitAction::from(setting)), setting);
        }
    }
}
