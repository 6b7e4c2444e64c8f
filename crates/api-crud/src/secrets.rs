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

pub(super) fn ok(answer: Value) -> HandlerResult {
    Ok(ApiResponse::json(StatusCode::OK, &answer))
}

/// Writes a whole secret, or one field if the URI has a fragment.
pub(super) async fn put(call: &Call, purpose: CrudOperation, fields: &CrudBody) -> Result<Value, CrudError> {
    let uri = fields.uri("uri")?;
    let value = fields
        .json("value")
        .ok_or_else(|| CrudError::field("value", "is required"))?;
    let allowed = authorize_write(call, purpose, &uri).await?;
    let written = match &uri.fragment {
        Some(key) => put_field(call, &allowed, key, value).await?,
        None => {
            write_version(
                call,
                &allowed,
                NewValue::Value(to_stored_object(value)?.into_value()),
                CasCondition::Anything,
            )
            .await?
        }
    };
    Ok(json!({ "uri": uri.to_string(), "version": written.version.version.get() }))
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
    let allowed = authorize_write(call, purpose, uri).await?;
    if let Some(key) = &uri.fragment {
        let without = |present: Plaintext| {
            let object = Object::of_value(&present);
            // The field may have been removed concurrently; report it as not found.
            let without = object.without(key).ok_or(OperationError::NotFound)?;
            Ok(without.into_value())
        };
        let written = write_version(call, &allowed, NewValue::Of(&without), CasCondition::Anything).await?;
        return Ok(json!({ "uri": uri.to_string(), "version": written.version.version.get() }));
    }
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let mut changes = vec![Change::Delete(VersionSelection::Active)];
    if destroy {
        let versions = operations.versions_of(&allowed.name, deadline).await?.with_value;
        let parts = versions.chunks(CHANGED_VERSIONS_MAX);
        changes = parts.map(|part| Change::Destroy(part.to_vec())).collect();
        if changes.is_empty() {
            // An empty change still reports whether the secret exists, and is audited.
            changes.push(Change::Destroy(Vec::new()));
        }
    }
    for change in changes {
        operations
            .change(&allowed.caller, &allowed.name, change, deadline)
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
    let allowed = call.authorize(CrudOperation::Read, uri).await?;
    let which = uri.version.map_or(VersionRef::Active, VersionRef::Number);
    let fetched = call
        .app
        .operations
        .fetch(&allowed.caller, &allowed.name, which, call.app.deadline())
        .await?;
    let value = fetched.value.ok_or(OperationError::NotAvailable)?;
    let object = Object::of_value(&value);
    let shown = match &uri.fragment {
        Some(key) => object.field(key).ok_or(CrudError::NoSuchField)?,
        None => object.as_str(),
    };
    Ok((Zeroizing::new(shown.as_bytes().to_vec()), fetched.version.version))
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
    allowed: &Authorization,
    key: &str,
    value: &str,
) -> Result<WriteResult, CrudError> {
    let with = |present: Plaintext| Ok(Object::of_value(&present).with(key, value).into_value());
    for _ in 0..ATTEMPTS_MAX {
        let written = write_version(call, allowed, NewValue::Of(&with), CasCondition::Anything).await;
        let missing = match written {
            Err(CrudError::Operation(error)) => error,
            written => return written,
        };
        let follows = match missing {
            OperationError::NotFound | OperationError::VersionNotFound => CasCondition::Nothing,
            // The active version is deleted or expired, so the new one inherits no fields.
            OperationError::NotAvailable => {
                let (operations, deadline) = (&call.app.operations, call.app.deadline());
                let active = operations.versions_of(&allowed.name, deadline).await?.active;
                active.map_or(CasCondition::Nothing, CasCondition::Version)
            }
            error => return Err(error.into()),
        };
        let alone = Object::parse(b"{}")?.with(key, value).into_value();
        match write_version(call, allowed, NewValue::Value(alone), follows).await {
            Err(CrudError::Operation(OperationError::CheckAndSet)) => {}
            written => return written,
        }
    }
    Err(OperationError::Overloaded.into())
}

/// Writes a version. If that creates the secret, the caller becomes its owner.
async fn write_version(
    call: &Call,
    allowed: &Authorization,
    new: NewValue<'_>,
    follows: CasCondition,
) -> Result<WriteResult, CrudError> {
    let stamp = set_creation_metadata(call);
    let rules = WriteRules::activating(Some(WriteRules::KEEP_VERSIONS)).following(follows);
    let (caller, name) = (&allowed.caller, &allowed.name);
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
    move |said| {
        for (name, value) in [(CREATED_BY, &subject), (CREATED_AT, &now), (OWNER, &subject)] {
            said.custom.insert(name.to_owned(), value.clone());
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
