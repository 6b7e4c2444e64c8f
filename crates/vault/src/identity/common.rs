//! Helpers that the identity handlers share: lookups and list responses.

use super::{
    super::{call::Call, envelope, errors::VaultError, query},
    entity::{Entity, EntityKey, page},
    group::Groups,
};
use conclave_api::ApiResponse;
use conclave_service::operations::OperationError;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// An item of a list: its key, its ID in `key_info`, and its value there.
pub(super) type ListItem = (String, String, Value);

/// The maximum number of items in one list response.
const LISTED_MAX: usize = 100_000;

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
            .all(&self.address.namespace, self.deadline())
            .await?;
        if mounts.iter().any(|mounted| mounted.mount.accessor == accessor) {
            return Ok(());
        }
        Err(super::super::errors::invalid(format!(
            "invalid mount accessor {accessor:?}"
        )))
    }

    /// Lists the items that `pick` derives from each entity, honoring the `after` and `limit` parameters.
    pub(super) async fn list_entities(
        &self,
        what: &str,
        after: impl AsyncFnOnce(String) -> Result<Option<Arc<Entity>>, OperationError>,
        pick: impl Fn(Arc<Entity>) -> Option<Vec<ListItem>> + Send + Sync + 'static,
    ) -> Result<ApiResponse, VaultError> {
        let query = self.query();
        let wanted = query::number_parameter(query, "limit")?.unwrap_or(0);
        let wanted = usize::try_from(wanted).ok().filter(|&wanted| wanted > 0);
        let limit = wanted.unwrap_or(LISTED_MAX).min(LISTED_MAX);
        self.audit_lookup(what).await?;
        let after = match query::parameter(query, "after").filter(|after| !after.is_empty()) {
            None => None,
            Some(supplied) => {
                let no_match = || VaultError::field("after", "it matches no existing item");
                Some(after(supplied).await?.ok_or_else(no_match)?)
            }
        };
        let after = after.as_ref().map(|entity| entity.id.as_str());
        let page = page(
            &self.app,
            self.namespace_path(),
            after,
            limit,
            pick,
            self.deadline(),
        )
        .await?;
        if page.has_more && wanted.is_none() {
            let reason =
                format!("the list has more than {LISTED_MAX} items: paginate with `limit` and `after`");
            return Err(VaultError::field("limit", reason));
        }
        let mut listed: Vec<ListItem> = page.picked.into_iter().flatten().collect();
        if wanted.is_none() {
            listed.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        }
        self.list_response(listed)
    }

    /// Finds an entity in the request's namespace.
    pub(super) async fn entity(&self, by: EntityKey<'_>) -> Result<Option<Arc<Entity>>, OperationError> {
        super::entity::find(&self.app, self.namespace_path(), by, self.deadline()).await
    }

    /// Builds a list response, without the keys that the caller's policies hide.
    pub(super) fn list_response(&self, listed: Vec<ListItem>) -> Result<ApiResponse, VaultError> {
        let mut keys: Vec<String> = listed.iter().map(|(key, ..)| key.clone()).collect();
        self.bearer.retain_visible(&mut keys);
        if keys.is_empty() {
            return Err(VaultError::Nothing);
        }
        let mut shown = keys.iter().peekable();
        let mut info = Map::new();
        for (key, id, about) in listed {
            // `keys` is a subsequence of `listed`.
            if shown.next_if(|shown| **shown == key).is_some() {
                info.insert(id, about);
            }
        }
        Ok(envelope::ok(
            &self.caller,
            &json!({ "keys": keys, "key_info": info }),
        ))
    }
}
