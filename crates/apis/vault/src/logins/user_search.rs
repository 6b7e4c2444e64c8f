//! `LIST auth/MOUNT/users?without_entity=true`: the users who have no entity, usually because they never logged in.

use super::{names::record_name, records};
use crate::{
    call::Call,
    envelope,
    errors::VaultError,
    identity::holders::entity_of_alias,
    query,
    search::{self, SearchBounds},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{Page, Record};
use conclave_service::operations::OperationError;
use conclave_vault_policy::{Acl, Operation};
use serde_json::json;

const USERS_PER_READ: usize = 1_024;
pub(super) const ENTITIES_PATH: &str = "identity/entity/id/";

/// Lists the users of a mount whose aliases are their names. With `without_entity`, `search` is text that a name must contain.
pub async fn list_users<R: Record>(call: Call) -> Result<ApiResponse, VaultError> {
    if !query::flag_parameter(call.query(), "without_entity")? {
        return records::list::<R>(call).await;
    }
    let text = query::parameter(call.query(), "search").unwrap_or_default();
    let text = text.to_lowercase();
    call.audit_lookup(&format!("all {}s", R::KIND)).await?;
    let acl = search::current_acl(&call).await?;
    if !acl.as_ref().is_none_or(|acl| may_list_entities(&call, acl)) {
        return Err(VaultError::Forbidden(format!(
            "permission denied: `without_entity` also needs list on {ENTITIES_PATH}, without a filter of its keys"
        )));
    }
    let bounds = SearchBounds::begin(&call, acl.as_deref())?;
    let (home, accessor) = (call.namespace_path(), &call.address.mounted.mount.accessor);
    let (mut keys, mut after) = (Vec::new(), bounds.after.clone());
    let next = 'scan: loop {
        let cursor = after.as_deref().map(|name| record_name(&call.address, name));
        let registry = call.app.operations.registry();
        let (cursor, deadline) = (cursor.as_deref(), call.deadline());
        let page = if text.is_empty() {
            let pick = |name: &str, _| Some(name.split_once('/')?.1.to_owned());
            let page = registry.page::<R, _>(home, accessor, cursor, USERS_PER_READ, pick, deadline);
            page.await.map_err(OperationError::from)?
        } else {
            let names = registry.names_containing::<R>(home, accessor, &text, cursor, deadline);
            Page {
                picked: names.await.map_err(OperationError::from)?,
                has_more: false,
            }
        };
        for name in &page.picked {
            if entity_of_alias(&call.app, home, accessor, name).await?.is_none() {
                keys.push(name.clone());
            }
            if bounds.is_reached(keys.len()) {
                break 'scan Some(name.clone());
            }
        }
        if !page.has_more {
            break None;
        }
        after = page.picked.last().cloned();
    };
    Ok(envelope::ok(&call.caller, &json!({ "keys": keys, "next": next })))
}

/// That list has every alias, so it also tells who has an entity.
fn may_list_entities(call: &Call, acl: &Acl) -> bool {
    let decision = acl.decide(&search::request(call, Operation::List, ENTITIES_PATH));
    decision.is_some_and(|decision| decision.keys.is_none())
}
