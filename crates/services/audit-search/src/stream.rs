//! A selection for an open stream. It is resolved again when mounts, namespaces or entities change.

use crate::{
    AuditSearch, Selector,
    caller::ENTITY,
    invalid,
    location::{unknown_mount, unknown_namespace},
};
use conclave_audit::AuditEntry;
use conclave_cluster::model::Action;
use conclave_proto::audit_search::AuditSelection;
use conclave_service::{
    operations::{Caller, OperationError},
    stream::EntrySelector,
};
use conclave_types::{grants::Action as Right, name::StorePath};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;

struct StreamSelector {
    search: Arc<AuditSearch>,
    selection: AuditSelection,
    selector: Selector,
}

impl StreamSelector {
    fn new(search: Arc<AuditSearch>, selection: AuditSelection, mut selector: Selector) -> Self {
        // Matching does not need the directory, and each stream would keep its own copy.
        selector.mounts = Arc::default();
        Self {
            search,
            selection,
            selector,
        }
    }
}

impl AuditSearch {
    /// Resolves the filters of a stream that `caller` was authorized to open. The period is left to the stream. `None` if
    /// all entries match.
    pub async fn stream_selector(
        self: &Arc<Self>,
        caller: &Caller,
        selection: AuditSelection,
        deadline: Instant,
    ) -> Result<Option<Arc<dyn EntrySelector>>, OperationError> {
        self.stream_selector_with_stores(caller, &[], selection, deadline)
            .await
    }

    /// Like [`Self::stream_selector`], for a caller who also has a permission in `token_stores`. A token's grants name no
    /// stores.
    pub async fn stream_selector_with_stores(
        self: &Arc<Self>,
        caller: &Caller,
        token_stores: &[StorePath],
        mut selection: AuditSelection,
        deadline: Instant,
    ) -> Result<Option<Arc<dyn EntrySelector>>, OperationError> {
        (selection.since_ms, selection.until_ms) = (None, None);
        if selection == AuditSelection::default() {
            return Ok(None);
        }
        let mut selector = self.resolve(&selection, deadline).await;
        // Without `audit`, a mount in which the caller has no permission looks like one that does not exist.
        let unknown_location = match (selection.mount.as_deref(), selection.namespace.as_deref()) {
            (Some(mount), Some(namespace)) => Some(invalid(
                "namespace and mount",
                format!(
                    "no current or deleted mount matches {mount:?} in a namespace that matches {namespace:?}"
                ),
            )),
            (Some(mount), None) => Some(unknown_mount(mount)),
            (None, namespace) => namespace.map(unknown_namespace),
        };
        if let Some(unknown_location) =
            unknown_location.filter(|_| !caller.grants.allows_cluster(Right::Audit))
        {
            let is_visible =
                |store: &StorePath| caller.grants.reach_into(store) || token_stores.contains(store);
            selector = match selector {
                Ok(selector) if selector.stores().into_iter().flatten().any(is_visible) => Ok(selector),
                Ok(_) | Err(OperationError::Invalid(_)) => Err(unknown_location),
                Err(error) => Err(error),
            };
        }
        Ok(Some(Arc::new(StreamSelector::new(
            self.clone(),
            selection,
            selector?,
        ))))
    }
}

impl EntrySelector for StreamSelector {
    fn matches(&self, entry: &AuditEntry) -> bool {
        self.selector.matches(entry)
    }

    fn is_outdated_by(&self, entry: &AuditEntry) -> bool {
        let Ok(Some(details)) = &entry.plain else {
            return false;
        };
        let selection = &self.selection;
        let names_mounts = selection.namespace.is_some()
            || selection.mount.is_some()
            || selection.auth_mount.is_some()
            || selection.secret.as_ref().is_some_and(|text| text.contains('/'));
        let names_entity = selection.identity.as_ref().is_some_and(|text| {
            text.starts_with(ENTITY)
                || text.starts_with("user:")
                || !text.contains(':') && !self.selector.has_accessor()
        });
        // The detail of a registry change starts with the kind of its record.
        let is_about = |kind: &str| {
            details
                .detail
                .as_ref()
                .is_some_and(|detail| detail.starts_with(kind))
        };
        details.name.is_none()
            && !matches!(entry.action, Action::Get | Action::Info | Action::List)
            && (names_mounts && (is_about("mount ") || is_about("namespace "))
                || names_entity && is_about("vault entity "))
    }

    fn name_patterns(&self) -> Option<Vec<String>> {
        Some(self.selector.location.name_patterns())
    }

    fn resolve_again(
        &self,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Arc<dyn EntrySelector>, OperationError>> {
        Box::pin(async move {
            let selector = match self.search.resolve(&self.selection, deadline).await {
                // For example, the entity was deleted. Its remaining entries still match.
                Err(OperationError::Invalid(_)) => self.selector.clone(),
                selector => selector?,
            };
            let selector: Arc<dyn EntrySelector> =
                Arc::new(Self::new(self.search.clone(), self.selection.clone(), selector));
            Ok(selector)
        })
    }
}
