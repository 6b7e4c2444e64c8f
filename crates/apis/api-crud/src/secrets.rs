//! Handlers that write, read, rotate and delete values, either whole or one field at a time.

use super::{
    HandlerResult,
    authorize::{Authorization, CREATED_AT, CREATED_BY, OWNER},
    caller::Call,
    crud_operation::CrudOperation,
    errors::CrudError,
    fields::{CrudBody, CrudQuery},
    uri::{Provider, SecretUri},
};
use conclave_api::ApiResponse;
use conclave_cluster::{apply::CHANGED_VERSIONS_MAX, command::VersionRef, model::Version};
use conclave_service::operations::{
    CasCondition, Change, NewValue, NewVersion, OperationError, SecretMetadata, VersionSelection,
    WriteResult, WriteRules,
};
use conclave_types::{object::Object, plaintext::Plaintext};
use hyper::StatusCode;
use jiff::Timestamp;
use serde_json::{Value, json};
use zeroize::Zeroizing;

pub(super) async fn write(call: Call, fields: CrudBody) -> HandlerResult {
    ok(put(&call, CrudOperation::Write, &fields).await?)
}

pub(super) async fn rotate(call: Call, fields: CrudBody) -> HandlerResult {
    ok(put(&call, CrudOperation::Rotate, &fields).await?)
}

/// Reads from the `yaml://` development store. A whole secret is returned without an envelope.
pub(super) async fn read_yaml(call: Call, query: CrudQuery) -> HandlerResult {
    let uri = query.uri_to_read()?;
    if uri.provider != Provider::Yaml {
        return Err(CrudError::NotServed(
            "this route reads only yaml://; use GET /api/secrets/value for other URIs",
        ));
    }
    let (value, _) = read_value(&call, &uri).await?;
    Ok(match uri.fragment {
        Some(_) => concat_json_response(&[b"{\"value\":", &value, b"}"]),
        None => concat_json_response(&[&value]),
    })
}

pub(super) async fn read(call: Call, query: CrudQuery) -> HandlerResult {
    let (value, version) = read_value(&call, &query.uri_to_read()?).await?;
    let version = format!(",\"version\":{version}}}");
    Ok(concat_json_response(&[
        b"{\"value\":",
        &value,
        version.as_bytes(),
    ]))
}

pub(super) async fn delete(call: Call, query: CrudQuery) -> HandlerResult {
    let uri = query.uri()?;
    ok(remove(&call, &uri, query.flag("destroy")?).await?)
}

pub(super) fn ok(body: Value) -> HandlerResult {
    Ok(ApiResponse::json(StatusCode::OK, &body))
}

/// Writes a whole secret, or one field if the URI has a fragment.
pub(super) async fn put(call: &Call, purpose: CrudOperation, fields: &CrudBody) -> Result<Value, CrudError> {
    let uri = fields.uri("uri")?;
    let value = fields
        .json("value")
        .ok_or_else(|| CrudError::field("value", "is required"))?;
    let authorization = authorize_write(call, purpose, &uri).await?;
    let write_result = match &uri.fragment {
        Some(key) => put_field(call, &authorization, key, value).await?,
        None => {
            write_version(
                call,
                &authorization,
                NewValue::Value(to_stored_object(value)?.into_value()),
                CasCondition::Anything,
            )
            .await?
        }
    };
    Ok(json!({ "uri": uri.to_string(), "version": write_result.version.version.get() }))
}

/// Soft-deletes the current version, destroys all versions, or writes a new version without one field.
pub(super) async fn remove(call: &Call, uri: &SecretUri, destroy: bool) -> Result<Value, CrudError> {
    let purpose = if destroy {
        CrudOperation::DestroyVersions
    } else {
        CrudOperation::Delete
    };
    if destroy && uri.fragment.is_some() {
        let reason = "applies only to whole secrets; remove the field (#…) from the URI";
        return Err(CrudError::field("destroy", reason));
    }
    let authorization = authorize_write(call, purpose, uri).await?;
    if let Some(key) = &uri.fragment {
        let remove_field = |current_value: Plaintext| {
            let object = Object::of_value(&current_value);
            // The field may have been removed concurrently; report it as not found.
            let remainder = object.without(key).ok_or(OperationError::NotFound)?;
            Ok(remainder.into_value())
        };
        let write_result = write_version(
            call,
            &authorization,
            NewValue::Of(&remove_field),
            CasCondition::Anything,
        )
        .await?;
        return Ok(json!({ "uri": uri.to_string(), "version": write_result.version.version.get() }));
    }
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let mut changes = vec![Change::Delete(VersionSelection::Active)];
    if destroy {
        let versions = operations
            .versions_of(&authorization.name, deadline)
            .await?
            .with_value;
        let parts = versions.chunks(CHANGED_VERSIONS_MAX);
        changes = parts.map(|part| Change::Destroy(part.to_vec())).collect();
        if changes.is_empty() {
            // An empty change still reports whether the secret exists, and is audited.
            changes.push(Change::Destroy(Vec::new()));
        }
    }
    for change in changes {
        operations
            .change(&authorization.caller, &authorization.name, change, deadline)
            .await?;
    }
    Ok(json!({ "uri": uri.to_string() }))
}

/// Authorizes a write to the URI.
pub(super) async fn authorize_write(
    call: &Call,
    purpose: CrudOperation,
    uri: &SecretUri,
) -> Result<Authorization, CrudError> {
    if uri.provider == Provider::Yaml && !call.app.crud.is_for_development {
        return Err(CrudError::ReadOnly);
    }
    call.authorize(purpose, uri).await
}

async fn read_value(call: &Call, uri: &SecretUri) -> Result<(Zeroizing<Vec<u8>>, Version), CrudError> {
    let authorization = call.authorize(CrudOperation::Read, uri).await?;
    let version_ref = uri.version.map_or(VersionRef::Active, VersionRef::Number);
    let fetched_version = call
        .app
        .operations
        .fetch(
            &authorization.caller,
            &authorization.name,
            version_ref,
            call.app.deadline(),
        )
        .await?;
    let value = fetched_version.value.ok_or(OperationError::NotAvailable)?;
    let object = Object::of_value(&value);
    let text = match &uri.fragment {
        Some(key) => object.field(key).ok_or(CrudError::NoSuchField)?,
        None => object.as_str(),
    };
    Ok((
        Zeroizing::new(text.as_bytes().to_vec()),
        fetched_version.version.version,
    ))
}

/// Converts a body's `value` to the stored object. A scalar becomes an object with the single field `value`.
fn to_stored_object(value: &str) -> Result<Object, CrudError> {
    if value.starts_with('{') {
        return Ok(Object::parse(value.as_bytes())?);
    }
    if value.starts_with('[') {
        return Err(CrudError::field(
            "value",
            "must be an object, a string, a number or a boolean, not a list",
        ));
    }
    Ok(Object::parse(b"{}")?.with("value", value))
}

/// How often a field write is attempted while the secret is concurrently created or deleted.
const ATTEMPTS_MAX: usize = 4;

/// Sets a field in the current version. If there is no readable version, writes one with only this field.
async fn put_field(
    call: &Call,
    authorization: &Authorization,
    key: &str,
    value: &str,
) -> Result<WriteResult, CrudError> {
    let set_field =
        |current_value: Plaintext| Ok(Object::of_value(&current_value).with(key, value).into_value());
    for _ in 0..ATTEMPTS_MAX {
        let write_result = write_version(
            call,
            authorization,
            NewValue::Of(&set_field),
            CasCondition::Anything,
        )
        .await;
        let missing = match write_result {
            Err(CrudError::Operation(error)) => error,
            write_result => return write_result,
        };
        let cas = match missing {
            OperationError::NotFound | OperationError::VersionNotFound => CasCondition::Nothing,
            // The active version is deleted or expired, so the new one inherits no fields.
            OperationError::NotAvailable => {
                let (operations, deadline) = (&call.app.operations, call.app.deadline());
                let active = operations
                    .versions_of(&authorization.name, deadline)
                    .await?
                    .active;
                active.map_or(CasCondition::Nothing, CasCondition::Version)
            }
            error => return Err(error.into()),
        };
        let new_value = Object::parse(b"{}")?.with(key, value).into_value();
        match write_version(call, authorization, NewValue::Value(new_value), cas).await {
            Err(CrudError::Operation(OperationError::CheckAndSet)) => {}
            write_result => return write_result,
        }
    }
    Err(OperationError::Overloaded.into())
}

/// Writes a version. If that creates the secret, the caller becomes its owner.
async fn write_version(
    call: &Call,
    authorization: &Authorization,
    new: NewValue<'_>,
    cas: CasCondition,
) -> Result<WriteResult, CrudError> {
    let stamp = set_creation_metadata(call);
    let rules = WriteRules::activating(Some(WriteRules::KEEP_VERSIONS)).following(cas);
    let (caller, name) = (&authorization.caller, &authorization.name);
    let new = NewVersion {
        on_creation: Some(&stamp),
        ..NewVersion::from(new)
    };
    Ok(call
        .app
        .operations
        .write(caller, name, new, &rules, call.app.deadline())
        .await?)
}

/// Sets the creator, creation time and owner of a new secret.
pub(super) fn set_creation_metadata(
    call: &Call,
) -> impl Fn(&mut SecretMetadata) -> Result<(), OperationError> + Send + Sync + use<> {
    let (subject, now) = (call.subject(), format!("{:.0}", Timestamp::now()));
    move |metadata| {
        for (name, value) in [(CREATED_BY, &subject), (CREATED_AT, &now), (OWNER, &subject)] {
            metadata.custom.insert(name.to_owned(), value.clone());
        }
        Ok(())
    }
}

/// Concatenates JSON fragments into a response. The buffer never reallocates, so no copy escapes zeroization.
fn concat_json_response(pieces: &[&[u8]]) -> ApiResponse {
    let length = pieces.iter().map(|piece| piece.len()).sum();
    let mut body = Zeroizing::new(Vec::with_capacity(length));
    pieces.iter().for_each(|piece| body.extend_from_slice(piece));
    ApiResponse::json_bytes(StatusCode::OK, body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scalar_is_an_object_with_one_field() {
        let stored = |value: &str| {
            to_stored_object(value)
                .map(|object| object.as_str().to_owned())
                .ok()
        };
        assert_eq!(stored(r#"{"a":1}"#).as_deref(), Some(r#"{"a":1}"#));
        assert_eq!(stored(r#""x""#).as_deref(), Some(r#"{"value":"x"}"#));
        assert_eq!(stored("1.50").as_deref(), Some(r#"{"value":1.50}"#));
        assert_eq!(stored("[1]"), None);
    }
}
