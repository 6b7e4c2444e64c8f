//! Handlers for a secret's metadata, versions and owner. They never return a value.

use super::{
    HandlerResult,
    authorize::OWNER,
    caller::Call,
    crud_operation::CrudOperation,
    errors::CrudError,
    fields::{CrudBody, CrudQuery},
    secrets::{authorize_write, ok},
    uri::Provider,
};
use conclave_api::state_time::timestamp;
use conclave_cluster::{
    command::{VersionChange, VersionRef},
    model::VersionState,
};
use conclave_service::operations::{
    Change, OperationError, SecretConfiguration, SecretFacts, UNDELETE, VersionFacts,
};
use conclave_types::object::Object;
use serde_json::{Value, json};

pub(super) async fn detail(call: Call, query: CrudQuery) -> HandlerResult {
    let uri = query.uri_without_fragment()?;
    let authorization = call.authorize(CrudOperation::ReadMetadata, &uri).await?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let details = operations
        .describe(&authorization.caller, &authorization.name, deadline)
        .await?;
    ok(json!({
        "uri": uri.to_string(),
        "current_version": details.secret.active.map(|version| version.get()),
        "created_time": timestamp(details.secret.made_ms).to_string(),
        "updated_time": timestamp(details.secret.changed_ms).to_string(),
        "custom_metadata": details.secret.metadata.custom,
    }))
}

pub(super) async fn versions(call: Call, query: CrudQuery) -> HandlerResult {
    let uri = query.uri_without_fragment()?;
    let authorization = call.authorize(CrudOperation::ReadMetadata, &uri).await?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let details = operations
        .describe(&authorization.caller, &authorization.name, deadline)
        .await?;
    let versions: Vec<Value> = details.versions.iter().map(render_version).collect();
    ok(json!({
        "uri": uri.to_string(),
        "current_version": details.secret.active.map(|version| version.get()),
        "versions": versions,
    }))
}

/// Lists a secret's field names. Only for `yaml://`, because elsewhere they count as part of the value.
pub(super) async fn keys(call: Call, query: CrudQuery) -> HandlerResult {
    let uri = query.uri_without_fragment()?;
    if uri.provider != Provider::Yaml {
        let reason = "field names are part of the value, so they are listed only for yaml://; use GET \
             /api/secrets/value";
        return Err(CrudError::NotServed(reason));
    }
    let authorization = call.authorize(CrudOperation::ReadMetadata, &uri).await?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let fetched_version = operations
        .fetch(
            &authorization.caller,
            &authorization.name,
            VersionRef::Active,
            deadline,
        )
        .await?;
    let value = fetched_version.value.ok_or(OperationError::NotAvailable)?;
    let object = Object::of_value(&value);
    let keys: Vec<String> = object.fields().map(|(key, _)| key.to_string()).collect();
    ok(json!({ "uri": uri.to_string(), "keys": keys }))
}

pub(super) async fn undelete(call: Call, fields: CrudBody) -> HandlerResult {
    ok(change_versions(&call, CrudOperation::Undelete, &fields).await?)
}

pub(super) async fn destroy_versions(call: Call, fields: CrudBody) -> HandlerResult {
    ok(change_versions(&call, CrudOperation::DestroyVersions, &fields).await?)
}

/// Undeletes or destroys the versions that a body names.
pub(super) async fn change_versions(
    call: &Call,
    purpose: CrudOperation,
    fields: &CrudBody,
) -> Result<Value, CrudError> {
    let (uri, versions) = (fields.uri_without_fragment("uri")?, fields.versions()?);
    let authorization = authorize_write(call, purpose, &uri).await?;
    let numbers: Vec<u32> = versions.iter().map(|version| version.get()).collect();
    let change = match purpose {
        CrudOperation::Undelete => UNDELETE,
        _ => VersionChange::Destroy,
    };
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    operations
        .change(
            &authorization.caller,
            &authorization.name,
            Change::All(versions, change),
            deadline,
        )
        .await?;
    Ok(json!({ "uri": uri.to_string(), "versions": numbers }))
}

pub(super) async fn set_owner(call: Call, fields: CrudBody) -> HandlerResult {
    let (uri, owner) = (fields.uri_without_fragment("uri")?, fields.text(OWNER)?);
    if owner.trim().is_empty() {
        return Err(CrudError::field(OWNER, "is empty"));
    }
    let authorization = authorize_write(&call, CrudOperation::OwnerUpdate, &uri).await?;
    let configure = |current: Option<&SecretFacts>| {
        let mut configuration = SecretConfiguration::of(current.ok_or(OperationError::NotFound)?);
        configuration
            .metadata
            .custom
            .insert(OWNER.to_owned(), owner.to_string());
        Ok(configuration)
    };
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let change = Change::Configure(&configure);
    operations
        .change(&authorization.caller, &authorization.name, change, deadline)
        .await?;
    ok(json!({ "uri": uri.to_string(), "owner": *owner }))
}

fn render_version(facts: &VersionFacts) -> Value {
    let state = match facts.state {
        VersionState::Enabled => "active",
        VersionState::Disabled => "disabled",
        VersionState::Deleted { .. } | VersionState::DeletedDisabled { .. } => "deleted",
        VersionState::Destroyed => "destroyed",
    };
    json!({
        "version": facts.version.get(),
        "state": state,
        "created_time": timestamp(facts.made_ms).to_string(),
        "deletion_time": facts.hidden_ms.map(|ms| timestamp(ms).to_string()),
    })
}
