//! The `bulk` route: several independent operations in one request. If one fails, the others are unaffected.
//! They run in order, so two operations on the same secret have a predictable result.

use super::{
    HandlerResult,
    caller::Call,
    errors::{self, CrudError},
    fields::CrudBody,
    metadata,
    purpose::Purpose,
    secrets::{self, ok},
    uri::SecretUri,
};
use conclave_service::operations::OperationError;
use hyper::StatusCode;
use serde_json::{Value, json};

/// The maximum number of operations in one request.
const OPERATIONS_MAX: usize = 100;

pub(super) async fn bulk(call: Call, fields: CrudBody) -> HandlerResult {
    let operations = fields.objects(OPERATIONS)?;
    if operations.is_empty() || operations.len() > OPERATIONS_MAX {
        let reason = format!(
            "has {} entries; a request must have 1 to {OPERATIONS_MAX}",
            operations.len()
        );
        return Err(CrudError::field(OPERATIONS, reason));
    }
    let wanted: Vec<_> = operations.iter().map(wanted).collect();
    let calls = call.prefetch_decisions(&wanted).await;
    let mut results = Vec::with_capacity(operations.len());
    let mut is_cut_off = false;
    for (call, operation) in calls.iter().zip(&operations) {
        // After the quorum is lost, skip the rest. They might otherwise run minutes later, when the caller
        // has already retried at another node.
        let done = match is_cut_off {
            true => Err(OperationError::NoMajority.into()),
            false => one(call, operation).await,
        };
        is_cut_off |= matches!(
            done,
            Err(CrudError::Operation(
                OperationError::NoMajority | OperationError::OutcomeUnknown
            ))
        );
        results.push(result(done));
    }
    ok(json!({ "results": results }))
}

const OPERATIONS: &str = "operations";

/// The purpose and URI that an operation must be authorized for. `None` if the operation is malformed.
fn wanted(operation: &CrudBody) -> Option<(Purpose, SecretUri)> {
    Some((purpose(operation).ok()?, operation.uri("uri").ok()?))
}

fn purpose(operation: &CrudBody) -> Result<Purpose, CrudError> {
    Ok(match operation.text("op")?.as_str() {
        "set" => Purpose::Write,
        "rotate" => Purpose::Rotate,
        "delete" => Purpose::Delete,
        "undelete" => Purpose::Undelete,
        "destroy" => Purpose::DestroyVersions,
        _ => {
            let reason = "must be set, rotate, delete, undelete or destroy";
            return Err(CrudError::field("op", reason));
        }
    })
}

async fn one(call: &Call, operation: &CrudBody) -> Result<Value, CrudError> {
    match purpose(operation)? {
        Purpose::Delete => secrets::remove(call, &operation.uri("uri")?, false).await,
        purpose @ (Purpose::Write | Purpose::Rotate) => secrets::put(call, purpose, operation).await,
        purpose => metadata::change_versions(call, purpose, operation).await,
    }
}

/// One operation's result: its status and the body that it would get as a separate request.
fn result(done: Result<Value, CrudError>) -> Value {
    match done {
        Ok(mut done) => {
            done["status"] = StatusCode::OK.as_u16().into();
            done
        }
        Err(refusal) => {
            let (status, code, message) = errors::told(&refusal);
            json!({ "status": status.as_u16(), "error": { "code": code, "message": message } })
        }
    }
}
