//! Selects the events of a stream, by the caller's filter and permissions.

use super::batch::BatchEntry;
use crate::operations::{ApiKind, OperationError, StreamKind};
use conclave_audit::{AccessFilter, AuditEntry};
use conclave_cluster::model::{Action, OutcomeKind};
use conclave_types::{
    grants::{Action as Right, Grants},
    name::{FullName, Pattern, StorePath},
};
use futures::future::BoxFuture;
use std::{ops::Range, sync::Arc};
use tokio::time::Instant;

/// A filter that was resolved against the state, such as one that names a mount by its path.
pub trait EntrySelector: Send + Sync {
    /// Whether an entry matches.
    fn matches(&self, entry: &AuditEntry) -> bool;

    /// Whether an entry records a change after which the filter may resolve differently.
    fn is_outdated_by(&self, entry: &AuditEntry) -> bool;

    /// Patterns that match at least the name of every secret whose changes match. With `Some`, a change stream skips
    /// reads, lease entries and other secrets' entries, so [`Self::is_outdated_by`] must not depend on those.
    fn name_patterns(&self) -> Option<Vec<String>> {
        None
    }

    /// Resolves the filter against this node's applied state.
    fn resolve_again(
        &self,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Arc<dyn EntrySelector>, OperationError>>;
}

/// The caller's filter. An unset field matches everything.
#[derive(Clone)]
pub struct Filter {
    /// Audit entries or changes of secrets.
    pub streamed: StreamKind,
    /// Only events before this time, in milliseconds since 1970.
    pub until_ms: Option<u64>,
    /// Only secrets of the default mount whose names match.
    pub secret: Option<Pattern>,
    /// Only this action.
    pub action: Option<Action>,
    /// Only this outcome.
    pub outcome: Option<OutcomeKind>,
    /// Only this principal, as audit entries name it.
    pub principal: Option<String>,
    /// Only this API.
    pub api: Option<ApiKind>,
    /// Only these kinds of access.
    pub access: AccessFilter,
    /// Whether entries use the format of Vault's audit devices.
    pub is_for_vault: bool,
    /// Only entries that this selects.
    pub selector: Option<Arc<dyn EntrySelector>>,
}

impl Filter {
    /// A filter that matches everything.
    pub fn of(kind: StreamKind) -> Self {
        Self {
            streamed: kind,
            until_ms: None,
            secret: None,
            action: None,
            outcome: None,
            principal: None,
            api: None,
            access: AccessFilter::default(),
            is_for_vault: false,
            selector: None,
        }
    }

    /// Patterns that match at least the names in the stream's events. `None` if it must see every entry.
    pub(super) fn name_patterns(&self) -> Option<Vec<String>> {
        match (self.streamed, &self.selector) {
            (StreamKind::Audit, _) => None,
            _ if self.is_for_vault => None,
            (StreamKind::Changes, Some(selector)) => selector.name_patterns(),
            (StreamKind::Changes, None) => Some(vec![Pattern::EVERYTHING.to_owned()]),
        }
    }

    /// Brings the selector up to date before these entries are filtered.
    pub(super) async fn refresh(
        &mut self,
        records: &[BatchEntry],
        deadline: Instant,
    ) -> Result<(), OperationError> {
        if let Some(selector) = self.selector.clone()
            && records
                .iter()
                .any(|record| selector.is_outdated_by(&record.entry))
        {
            self.selector = Some(selector.resolve_again(deadline).await?);
        }
        Ok(())
    }

    /// Whether an entry is at or after the end time. All later ones are too, because state time is monotonic.
    pub(super) fn ends_before(&self, record: &BatchEntry) -> bool {
        self.until_ms
            .is_some_and(|until_ms| record.entry.time_ms >= until_ms)
    }

    /// The range of an entry's event in its batch, if it matches and the caller may see it. A move has one event too,
    /// because clients drop a second one with the same ID: that of the first name that passes both checks.
    pub(super) fn event(&self, record: &BatchEntry, grants: &Grants) -> Option<Range<usize>> {
        match self.streamed {
            StreamKind::Audit => self.matches(record).then(|| record.audit_event.clone()),
            StreamKind::Changes => record.under_each_name().find_map(|record| {
                let name = record.name.as_ref()?;
                let event = record.change_event.clone()?;
                (self.matches(record) && grants.allows(Right::Info, name)).then_some(event)
            }),
        }
    }

    /// Whether an entry matches, regardless of permissions.
    pub(super) fn matches(&self, record: &BatchEntry) -> bool {
        let entry = &record.entry;
        let plain_record = entry.plain.as_ref().ok().and_then(Option::as_ref);
        self.action.is_none_or(|action| entry.action == action)
            && self.outcome.is_none_or(|outcome| entry.outcome == outcome)
            && self.secret.as_ref().is_none_or(|pattern| {
                let name = record.name.as_ref();
                name.is_some_and(|name| pattern_matches(pattern, name))
            })
            && self.principal.as_ref().is_none_or(|principal| {
                plain_record.is_some_and(|plain_record| plain_record.principal == *principal)
            })
            && self
                .api
                .is_none_or(|api| plain_record.is_some_and(|plain_record| plain_record.api == api.as_str()))
            && self.access.matches(entry)
            && self
                .selector
                .as_ref()
                .is_none_or(|selector| selector.matches(entry))
    }
}

/// Whether a pattern matches a secret. As in audit queries, a name without a store is in the default mount.
fn pattern_matches(pattern: &Pattern, name: &FullName) -> bool {
    pattern.matches(name.name.as_str()) && StorePath::setec().contains(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_types::name::SecretName;

    #[test]
    fn patterns_match_only_the_default_mount() {
        let of = |store: StorePath| store.secret(SecretName::new("prod/db").unwrap());
        let pattern = Pattern::new("prod/*");
        assert!(pattern_matches(&pattern, &of(StorePath::setec())));
        assert!(!pattern_matches(&Pattern::new("dev/*"), &of(StorePath::setec())));
        for other in ["kv_1a2b", "team/secret"] {
            assert!(!pattern_matches(
                &pattern,
                &of(StorePath::from_store_field(other).unwrap())
            ));
        }
    }
}
