//! What providers, clients, scopes and assignments share.
//!
//! They are in-memory records of their namespace. So one precondition shows that none of them changed, and their references
//! to each other are checked atomically.

use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{Draft, HistoryView, Record, Records, audit_description};
use conclave_cluster::apply::KEY_USES;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use conclave_vault::{
    address::RequestTarget, call::Call, envelope, errors::VaultError, fields::Fields, listing,
    logins::names::is_valid_name, paths::PathParameter,
};
use futures::future::BoxFuture;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::Instant;

/// The longest item of a list field.
const ITEM_BYTES_MAX: usize = 2048;
const NAME_BYTES_MAX: usize = 256;

/// A kind of configuration.
pub(crate) trait Resource: Record {
    /// The most that one namespace may have.
    const COUNT_MAX: usize;
    /// The name of the one that every namespace has without storing it.
    const BUILT_IN_NAME: Option<&'static str> = None;

    /// The one that [`Self::BUILT_IN_NAME`] names.
    fn built_in() -> Option<Self> {
        None
    }

    /// See [`Record::history_view`].
    fn view_for_history(&self, name: &str) -> HistoryView;

    /// Rejects the deletion, or drafts what must be deleted with it.
    fn on_delete(&self, call: &Call, draft: &mut Draft<'_>, name: &str) -> Result<(), OperationError>;
}

/// Implements [`Record`] for a type that is stored as JSON.
macro_rules! json_record {
    ($record:ty, $kind:literal) => {
        impl conclave_catalog::registry::Record for $record {
            const KIND: &'static str = $kind;

            fn history_view(&self, name: &str) -> Option<conclave_catalog::registry::HistoryView> {
                Some($crate::resource::Resource::view_for_history(self, name))
            }

            fn write(&self) -> zeroize::Zeroizing<Vec<u8>> {
                conclave_types::plaintext::json(self)
            }

            fn read(bytes: &[u8]) -> Option<Self> {
                serde_json::from_slice(bytes).ok()
            }
        }
    };
}
pub(crate) use json_record;

/// The history view of the one at `identity/oidc/DIRECTORY/NAME`.
pub(crate) fn history_view(directory: &str, name: &str, fields: Value) -> HistoryView {
    HistoryView::new(
        "settings",
        name,
        format!("identity/oidc/{directory}/{name}"),
        fields,
    )
}

pub(crate) fn find<R: Resource>(records: &Records, name: &str) -> Result<Option<Arc<R>>, OperationError> {
    let built_in = || R::built_in().filter(|_| R::BUILT_IN_NAME == Some(name));
    Ok(records.get::<R>(name)?.or_else(|| built_in().map(Arc::new)))
}

fn names<R: Resource>(records: &Records) -> BTreeSet<String> {
    let built_in_name = R::BUILT_IN_NAME.map(str::to_owned);
    records.names::<R>().into_iter().chain(built_in_name).collect()
}

/// All of a kind, by name.
pub(crate) fn all<R: Resource>(records: &Records) -> Result<BTreeMap<String, Arc<R>>, OperationError> {
    let mut resources = BTreeMap::new();
    for name in names::<R>(records) {
        resources.extend(find::<R>(records, &name)?.map(|resource| (name, resource)));
    }
    Ok(resources)
}

/// The namespace's records in this node's applied state.
pub(crate) async fn applied_records<B>(call: &Call<B>) -> Result<Arc<Records>, OperationError> {
    let registry = call.app.operations.registry();
    Ok(registry.records(call.namespace_path(), call.deadline()).await?)
}

/// The namespace's records after a read barrier, and the state time in milliseconds.
pub(crate) async fn current_records<B>(call: &Call<B>) -> Result<(Arc<Records>, u64), OperationError> {
    let now_ms = call.app.cluster.read_barrier(call.deadline()).await?.now_ms();
    Ok((applied_records(call).await?, now_ms))
}

/// The existence check for `oidc/KIND/NAME`.
pub(crate) fn exists<'a, R: Resource>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    Box::pin(async move {
        let name = target.rest().and_then(|rest| rest.split('/').nth(2));
        app.cluster.read_barrier(deadline).await?;
        let registry = app.operations.registry();
        let records = registry.records(&target.namespace.home, deadline).await?;
        Ok(find::<R>(&records, name.unwrap_or_default())?.is_some())
    })
}

/// The name in a path. It becomes part of URLs and audit entries.
pub(crate) fn name_from_path(name: &PathParameter) -> Result<&str, VaultError> {
    let name = Some(name.as_str()).filter(|name| is_valid_name(name));
    match name.ok_or(VaultError::UnsupportedPath)? {
        name if name.len() <= NAME_BYTES_MAX => Ok(name),
        _ => Err(VaultError::field(
            "name",
            format!("it has more than {NAME_BYTES_MAX} bytes"),
        )),
    }
}

/// Audits the lookup and reads one.
pub(crate) async fn audited_read<R: Resource>(call: &Call, name: &str) -> Result<Arc<R>, VaultError> {
    call.audit_lookup(&audit_description::<R>(call.namespace_path(), name))
        .await?;
    find::<R>(&*applied_records(call).await?, name)?.ok_or(VaultError::Nothing)
}

/// Audits the lookup and reads all of a kind.
pub(crate) async fn audited_all<R: Resource>(call: &Call) -> Result<BTreeMap<String, Arc<R>>, VaultError> {
    call.audit_lookup(&format!("all {}s", R::KIND)).await?;
    Ok(all::<R>(&*applied_records(call).await?)?)
}

/// The handler that lists names without `key_info`.
pub(crate) async fn list<R: Resource>(call: Call) -> Result<ApiResponse, VaultError> {
    let names = audited_all::<R>(&call).await?.into_keys().collect();
    listing::list_response(&call, names)
}

/// Creates or updates one. `change` gets the stored one and the other records, and runs again after a concurrent write.
pub(crate) async fn write<R: Resource>(
    call: &Call,
    name: &str,
    change: impl Fn(Option<&R>, &Records, &mut Draft<'_>) -> Result<R, OperationError> + Send + Sync,
) -> Result<(), VaultError> {
    call.require_version(KEY_USES).await?;
    let home = call.namespace_path();
    let draft_change = |draft: &mut Draft<'_>| {
        let records = draft.records(home)?;
        let stored_resource = find::<R>(&records, name)?;
        if stored_resource.is_none() {
            if !call.bearer.may_create() {
                return Err(OperationError::JudgedAnew);
            }
            if names::<R>(&records).len() >= R::COUNT_MAX {
                let (count, kind) = (R::COUNT_MAX, R::KIND);
                let reason =
                    format!("the namespace has reached its limit of {count} {kind}s; delete one first");
                return Err(OperationError::Invalid(reason));
            }
        }
        let resource = change(stored_resource.as_deref(), &records, draft)?;
        Ok(draft.put(home, name, &resource)?)
    };
    Ok(call
        .change(&audit_description::<R>(home, name), draft_change)
        .await?)
}

/// The handler that deletes one, if it exists.
pub(crate) async fn delete<R: Resource>(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let (name, home) = (name_from_path(&name)?, call.namespace_path());
    call.require_version(KEY_USES).await?;
    let draft_deletion = |draft: &mut Draft<'_>| {
        if let Some(resource) = find::<R>(&*draft.records(home)?, name)? {
            resource.on_delete(&call, draft, name)?;
        }
        Ok(draft.delete::<R>(home, name)?)
    };
    call.change(&audit_description::<R>(home, name), draft_deletion)
        .await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// The names of those of a kind that refer to something, separated by commas. `None`: there are none.
pub(crate) fn referrers<R: Resource>(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    refers: impl Fn(&R) -> bool,
) -> Result<Option<String>, OperationError> {
    let resources = all::<R>(&*draft.records(home)?)?.into_iter();
    let names: Vec<String> = resources
        .filter(|(_, resource)| refers(resource))
        .map(|(name, _)| name)
        .collect();
    Ok((!names.is_empty()).then(|| names.join(", ")))
}

/// Parses a list field. As in Vault, it is trimmed, sorted and deduplicated.
pub(crate) fn set_field(
    fields: &Fields,
    name: &'static str,
    count_max: usize,
) -> Result<Option<BTreeSet<String>>, VaultError> {
    let Some(items) = fields.strings(name)? else {
        return Ok(None);
    };
    let items = items
        .iter()
        .map(|item| item.trim())
        .filter(|item| !item.is_empty());
    let items: BTreeSet<String> = items.map(str::to_owned).collect();
    if items.len() > count_max || items.iter().any(|item| item.len() > ITEM_BYTES_MAX) {
        let reason = format!("it may have {count_max} items of {ITEM_BYTES_MAX} bytes each");
        return Err(VaultError::field(name, reason));
    }
    Ok(Some(items))
}

/// Replaces a setting if the request has it.
pub(crate) fn update<T: Clone>(setting: &mut T, requested: &Option<T>) {
    if let Some(requested) = requested {
        setting.clone_from(requested);
    }
}
