//! Conversions between the `audit.at_limit` setting and its form in the Raft log.

use super::AtAuditLimit;
use conclave_audit_retention::AtAuditLimit as Setting;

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
