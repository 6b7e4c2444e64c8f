//! Helpers that the identity handlers share: lookups and list responses.

use super::{
    super::{call::Call, envelope, errors::VaultError, query},
    entity::{Entity, EntityKey, page},
    group::Groups,
};
use conclave_api::ApiResponse;
use conclave_service::operations::OperationError;
use conclave_vault_permissions::identity::search_keys::page_with_aliases;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// An item of a list: its key, its ID in `key_info`, and its value there.
pub(super) type ListItem = (String, String, Value);

/// The entities that a list reads.
#[derive(Clone, Copy)]
pub(super) enum EntityScope {
    All,
    WithAlias,
}

/// The maximum number of items in one list response.
const LISTED_MAX: usize = 100_000;

/// Sorts by key.
pub(super) fn sort_items(items: &mut [ListItem]) {
    items.sort_unstable_by(|lhs, rhs| lhs.0.cmp(&rhs.0));
}

impl Call {
    /// The namespace's groups, from this node's applied state.
    pub(super) async fn groups(&self) -> Result<Arc<Groups>, OperationError> {
        let registry = self.app.operations.registry();
        let records = registry.records(self.namespace_path(), self.deadline()).await?;
        Ok(Groups::load(&records)?)
    }

    /// Fails unless a mount of the namespace has this accessor.
    pub(super) async fn check_accessor(&self, accessor: &str) -> Result<(), VaultError> {
        let mounts = self
            .app
            .mounts
            .by_accessor(&self.address.namespace, self.deadline())
            .await?;
        if mounts.contains_key(accessor) {
            return Ok(());
        }
        Err(super::super::errors::invalid(format!(
            "invalid mount accessor {accessor:?}"
        )))
    }

    /// Lists the items that `pick` derives from each entity, honoring the `after` and `limit` parameters.
    pub(super) async fn list_entities(
        &self,
        description: &str,
        scope: EntityScope,
        after: impl AsyncFnOnce(String) -> Result<Option<Arc<Entity>>, OperationError>,
        pick: impl Fn(Arc<Entity>) -> Option<Vec<ListItem>> + Send + Sync + 'static,
    ) -> Result<ApiResponse, VaultError> {
        let query = self.query();
        let requested_limit = query::number_parameter(query, "limit")?.unwrap_or(0);
        let requested_limit = usize::try_from(requested_limit)
            .ok()
            .filter(|&requested_limit| requested_limit > 0);
        let limit = requested_limit.unwrap_or(LISTED_MAX).min(LISTED_MAX);
        self.audit_lookup(description).await?;
        let after = match query::parameter(query, "after").filter(|after| !after.is_empty()) {
            None => None,
            Some(cursor) => {
                let no_match = || VaultError::field("after", "it matches no existing item");
                Some(after(cursor).await?.ok_or_else(no_match)?)
            }
        };
        let after = after.as_ref().map(|entity| entity.id.as_str());
        let (app, home, deadline) = (&self.app, self.namespace_path(), self.deadline());
        let page = match scope {
            EntityScope::All => page(app, home, after, limit, pick, deadline).await?,
            EntityScope::WithAlias => page_with_aliases(app, home, after, limit, pick, deadline).await?,
        };
        if page.has_more && requested_limit.is_none() {
            let reason =
                format!("the list has more than {LISTED_MAX} items: paginate with `limit` and `after`");
            return Err(VaultError::field("limit", reason));
        }
        let mut items: Vec<ListItem> = page.picked.into_iter().flatten().collect();
        if requested_limit.is_none() {
            sort_items(&mut items);
        }
        self.list_response(items)
    }

    /// Finds an entity in the request's namespace.
    pub(super) async fn entity(&self, key: EntityKey<'_>) -> Result<Option<Arc<Entity>>, OperationError> {
        super::entity::find(&self.app, self.namespace_path(), key, self.deadline()).await
    }

    /// Builds a list response, without the keys that the caller's policies hide.
    pub(super) fn list_response(&self, items: Vec<ListItem>) -> Result<ApiResponse, VaultError> {
        let mut keys: Vec<String> = items.iter().map(|(key, ..)| key.clone()).collect();
        self.bearer.retain_visible(&mut keys);
        if keys.is_empty() {
            return Err(VaultError::Nothing);
        }
        let mut visible_keys = keys.iter().peekable();
        let mut info = Map::new();
        for (key, id, key_info) in items {
            // `keys` is a subsequence of `items`.
            if visible_keys.next_if(|visible_key| **visible_key == key).is_some() {
                info.insert(id, key_info);
            }
        }
        Ok(envelope::ok(
            &self.caller,
            &json!({ "keys": keys, "key_info": info }),
        ))
    }
}
