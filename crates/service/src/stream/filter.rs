//! What of the records a stream shows, and to whom.

use super::batch::Record;
use crate::operations::{Dialect, Streamed};
use conclave_audit::AccessFilter;
use conclave_cluster::model::{Action, OutcomeKind};
use conclave_types::{
    grants::{Action as Right, Grants},
    name::{FullName, Pattern, StorePath},
};
use std::ops::Range;

/// Which events are wanted; what is left open matches all.
#[derive(Clone)]
pub struct Filter {
    /// Audit records, or changes of secrets.
    pub streamed: Streamed,
    /// Before this time, in milliseconds since 1970.
    pub until_ms: Option<u64>,
    /// About secrets of setec's store with such names.
    pub secret: Option<Pattern>,
    /// Of this action.
    pub action: Option<Action>,
    /// With this outcome.
    pub outcome: Option<OutcomeKind>,
    /// By this caller, as records name it.
    pub principal: Option<String>,
    /// By this API.
    pub api: Option<Dialect>,
    /// Of these accesses.
    pub access: AccessFilter,
    /// Whether records are told as Vault's audit devices write them.
    pub is_for_vault: bool,
}

impl Filter {
    /// Everything of this kind.
    pub fn of(streamed: Streamed) -> Self {
        Self {
            streamed,
            until_ms: None,
            secret: None,
            action: None,
            outcome: None,
            principal: None,
            api: None,
            access: AccessFilter::default(),
            is_for_vault: false,
        }
    }

    /// Whether a record, and so all that follow, is too late: time never goes back.
    pub(super) fn ends_before(&self, record: &Record) -> bool {
        self.until_ms
            .is_some_and(|until_ms| record.entry.time_ms >= until_ms)
    }

    /// What a caller with these grants is told of a record: a part of the batch's events.
    pub(super) fn event(&self, record: &Record, grants: &Grants) -> Option<Range<usize>> {
        if !self.wants(record) {
            return None;
        }
        match self.streamed {
            Streamed::Audit => Some(record.audit_event.clone()),
            Streamed::Changes => {
                let name = record.name.as_ref()?;
                let event = record.change_event.clone()?;
                grants.allows(Right::Info, name).then_some(event)
            }
        }
    }

    /// Whether it wants this record, whoever may know it.
    pub(super) fn wants(&self, record: &Record) -> bool {
        let entry = &record.entry;
        let plain = entry.plain.as_ref().ok().and_then(Option::as_ref);
        self.action.is_none_or(|action| entry.action == action)
            && self.outcome.is_none_or(|outcome| entry.outcome == outcome)
            && self.secret.as_ref().is_none_or(|pattern| {
                let name = record.name.as_ref();
                name.is_some_and(|name| means(pattern, name))
            })
            && self
                .principal
                .as_ref()
                .is_none_or(|principal| plain.is_some_and(|plain| plain.principal == *principal))
            && self
                .api
                .is_none_or(|api| plain.is_some_and(|plain| plain.api == api.as_str()))
            && self.access.wants(entry)
    }
}

/// Whether a pattern means this secret. A name without its store is one of setec's, as in lists of the audit.
fn means(pattern: &Pattern, name: &FullName) -> bool {
    pattern.matches(name.name.as_str()) && StorePath::setec().contains(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_types::name::SecretName;

    #[test]
    fn patterns_mean_setecs_secrets_alone() {
        let of = |store: StorePath| store.secret(SecretName::new("prod/db").unwrap());
        let pattern = Pattern::new("prod/*");
        assert!(means(&pattern, &of(StorePath::setec())));
        assert!(!means(&Pattern::new("dev/*"), &of(StorePath::setec())));
        for other in ["kv_1a2b", "team/secret"] {
            assert!(!means(&pattern, &of(StorePath::of_told(other).unwrap())));
        }
    }
}
