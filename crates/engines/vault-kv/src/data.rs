//! The KV v2 `data/` routes, which read, write, patch and delete values.

use super::{request_fields::DATA, secret_path::SecretPath};
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::{command::VersionRef, model::Version};
use conclave_service::operations::{
    Caller, CasCondition, Change, FetchedVersion, NewValue, OperationError, VersionSelection, WriteResult,
    WriteRules,
};
use conclave_types::{name::FullName, object::Object, plaintext::Plaintext};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope::{self, RawObject, VersionMetadata},
    errors::VaultError,
    fields::{FieldSource, Fields},
    query::{self, VersionSelector},
};
use serde::Serialize;

/// The response to a read.
#[derive(Serialize)]
struct ReadResponse<'a> {
    data: Option<RawObject<'a>>,
    metadata: VersionMetadata,
}

pub(super) async fn read(call: Call, path: SecretPath) -> Result<ApiResponse, VaultError> {
    let fetched_version = fetch(&call.app, &call.caller, &path.secret()?, call.query()).await?;
    let metadata = VersionMetadata::new(&fetched_version.secret, &fetched_version.version);
    Ok(match &fetched_version.value {
        Some(value) => {
            let object = Object::of_value(value);
            let data = Some(RawObject::new(&object));
            envelope::ok(&call.caller, &ReadResponse { data, metadata })
        }
        None => envelope::not_found_with_data(&call.caller, &ReadResponse { data: None, metadata }),
    })
}

/// Reads the version that a query selects.
pub(super) async fn fetch(
    app: &AppState,
    caller: &Caller,
    name: &FullName,
    query: Option<&str>,
) -> Result<FetchedVersion, VaultError> {
    let version_ref = match query::version_parameter(query)? {
        VersionSelector::Current => VersionRef::Active,
        VersionSelector::Version(version) => VersionRef::Number(version),
        VersionSelector::Never => return Err(VaultError::Nothing),
    };
    Ok(app
        .operations
        .fetch(caller, name, version_ref, app.deadline())
        .await?)
}

pub(super) async fn write(call: Call, path: SecretPath, body: Body) -> Result<ApiResponse, VaultError> {
    let name = path.secret_to_write()?;
    let request = WriteRequest::parse(&body)?;
    let value = NewValue::Value(request.data.into_value());
    let write_result = call
        .app
        .operations
        .write(&call.caller, &name, value, &request.rules, call.deadline())
        .await?;
    Ok(write_response(&call.caller, &write_result, &request.warnings))
}

pub(super) async fn patch(call: Call, path: SecretPath, body: Body) -> Result<ApiResponse, VaultError> {
    let name = path.secret_to_write()?;
    let request = WriteRequest::parse(&body)?;
    let apply_patch = |current_value: Plaintext| {
        Ok(Object::of_value(&current_value)
            .patched(&request.data)
            .into_value())
    };
    let write_result = call
        .app
        .operations
        .write(
            &call.caller,
            &name,
            NewValue::Of(&apply_patch),
            &request.rules,
            call.deadline(),
        )
        .await;
    match write_result {
        Ok(write_result) => Ok(write_response(&call.caller, &write_result, &request.warnings)),
        // A patch of a deleted version returns its metadata, with the deletion time.
        Err(OperationError::NotAvailable) => {
            let fetched_version = call
                .app
                .operations
                .fetch(&call.caller, &name, VersionRef::Active, call.deadline())
                .await?;
            let metadata = VersionMetadata::new(&fetched_version.secret, &fetched_version.version);
            Ok(envelope::not_found_with_data(&call.caller, &metadata))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn delete(call: Call, path: SecretPath) -> Result<ApiResponse, VaultError> {
    let (name, change) = (path.secret()?, Change::Delete(VersionSelection::Active));
    let delete_result = call
        .app
        .operations
        .change(&call.caller, &name, change, call.deadline())
        .await;
    ignore_not_found(delete_result)?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// Treats a missing secret or version as success.
pub(super) fn ignore_not_found(change_result: Result<(), OperationError>) -> Result<(), VaultError> {
    match change_result {
        Ok(()) | Err(OperationError::NotFound | OperationError::VersionNotFound) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn write_response(caller: &Caller, write_result: &WriteResult, warnings: &[String]) -> ApiResponse {
    let metadata = VersionMetadata::new(&write_result.secret, &write_result.version);
    envelope::ok_with_warnings(caller, &metadata, warnings)
}

/// A write or patch request, with its check-and-set condition.
struct WriteRequest {
    data: Object,
    rules: WriteRules,
    warnings: Vec<String>,
}

impl WriteRequest {
    fn parse(body: &(impl FieldSource + ?Sized)) -> Result<Self, VaultError> {
        let fields = Fields::read(body)?;
        let data = fields.object("data")?.ok_or(VaultError::NoData)?;
        let options = fields.object("options")?;
        let expected = options.map(Fields::from).map(|options| options.integer("cas"));
        let expected = expected.transpose().map_err(|_| {
            let reason = "error parsing check-and-set parameter: it must be a whole number";
            VaultError::field("options.cas", reason)
        })?;
        let cas = match expected.flatten() {
            None => CasCondition::Anything,
            Some(0) => CasCondition::Nothing,
            Some(number) => match u32::try_from(number).ok().and_then(Version::new) {
                Some(version) => CasCondition::Version(version),
                // The number is out of range, so it cannot match.
                None => return Err(OperationError::CheckAndSet.into()),
            },
        };
        Ok(Self {
            data,
            rules: WriteRules::activating(Some(WriteRules::KEEP_VERSIONS)).following(cas),
            warnings: fields.unknown_field_warnings(&DATA.map(|field| field.name)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_request(body: &str) -> Result<WriteRequest, VaultError> {
        WriteRequest::parse(body.as_bytes())
    }

    #[test]
    fn check_and_set_is_a_version_or_none_at_all() {
        let follows = |options: &str| {
            let request = parse_request(&format!(r#"{{"data":{{}},"options":{options}}}"#));
            request.map(|request| request.rules.follows)
        };
        for none in ["{}", "null"] {
            assert_eq!(follows(none).unwrap(), CasCondition::Anything);
        }
        assert_eq!(follows(r#"{"cas":0}"#).unwrap(), CasCondition::Nothing);
        for two in [r#"{"cas":2}"#, r#"{"cas":"2"}"#] {
            assert_eq!(
                follows(two).unwrap(),
                CasCondition::Version(Version::new(2).unwrap())
            );
        }
        for never in ["-1", "4294967296"] {
            let refused = follows(&format!(r#"{{"cas":{never}}}"#));
            assert!(matches!(
                refused,
                Err(VaultError::Operation(OperationError::CheckAndSet))
            ));
        }
        assert!(matches!(
            follows(r#"{"cas":"two"}"#),
            Err(VaultError::Field {
                name: "options.cas",
                ..
            })
        ));
        assert!(matches!(
            follows("[]"),
            Err(VaultError::Field { name: "options", .. })
        ));
    }

    #[test]
    fn data_is_an_object() {
        for none in ["", "{}", r#"{"data":null}"#, r#"{"Data":{}}"#] {
            assert!(matches!(parse_request(none), Err(VaultError::NoData)), "{none}");
        }
        for wrong in ["[]", "\"x\"", "1"] {
            let refused = parse_request(&format!(r#"{{"data":{wrong}}}"#));
            assert!(
                matches!(refused, Err(VaultError::Field { name: "data", .. })),
                "{wrong}"
            );
        }
        for broken in ["{", "[1]", r#"{"data":{"a":1,"a":2}}"#, r#"{"data":{}} {}"#] {
            assert!(
                matches!(parse_request(broken), Err(VaultError::Json(_))),
                "{broken}"
            );
        }
        let request = parse_request(r#"{"data":{"a" : 1.0},"ttl":1}"#).expect("the request is valid");
        assert_eq!(request.data.as_str(), r#"{"a":1.0}"#);
        assert_eq!(request.warnings.len(), 1);
    }
}
