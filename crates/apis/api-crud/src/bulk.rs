//! The `bulk` route: several independent operations in one request. If one fails, the others are unaffected.
//! They run in order, so two operations on the same secret have a predictable result.

use super::{
    HandlerResult,
    caller::Call,
    crud_operation::CrudOperation,
    errors::{self, CrudError},
    fields::CrudBody,
    metadata,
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
    let targets: Vec<_> = operations.iter().map(authorization_target).collect();
    let calls = call.prefetch_decisions(&targets).await;
    let mut results = Vec::with_capacity(operations.len());
    let mut is_cut_off = false;
    for (call, operation) in calls.iter().zip(&operations) {
        // After the quorum is lost, skip the rest. They might otherwise run minutes later, when the caller
        // has already retried at another node.
        let outcome = match is_cut_off {
            true => Err(OperationError::NoMajority.into()),
            false => run_operation(call, operation).await,
        };
        is_cut_off |= matches!(
            outcome,
            Err(CrudError::Operation(
                OperationError::NoMajority | OperationError::OutcomeUnknown
            ))
        );
        results.push(operation_result(outcome));
    }
    ok(json!({ "results": results }))
}

const OPERATIONS: &str = "operations";

/// The purpose and URI that an operation must be authorized for. `None` if the operation is malformed.
fn authorization_target(operation: &CrudBody) -> Option<(CrudOperation, SecretUri)> {
    Some((parse_operation(operation).ok()?, operation.uri("uri").ok()?))
}

fn parse_operation(operation: &CrudBody) -> Result<CrudOperation, CrudError> {
    Ok(match operation.text("op")?.as_str() {
        "set" => CrudOperation::Write,
        "rotate" => CrudOperation::Rotate,
        "delete" => CrudOperation::Delete,
        "undelete" => CrudOperation::Undelete,
        "destroy" => CrudOperation::DestroyVersions,
        _ => {
            let reason = "must be set, rotate, delete, undelete or destroy";
            return Err(CrudError::field("op", reason));
        }
    })
}

async fn run_operation(call: &Call, operation: &CrudBody) -> Result<Value, CrudError> {
    match parse_operation(operation)? {
        CrudOperation::Delete => secrets::remove(call, &operation.uri("uri")?, false).await,
        purpose @ (CrudOperation::Write | CrudOperation::Rotate) => {
            secrets::put(call, purpose, operation).await
        }
        purpose => metadata::change_versions(call, purpose, operation).await,
    }
}

/// One operation's result: its status and the body that it would get as a separate request.
fn operation_result(outcome: Result<Value, CrudError>) -> Value {
    match outcome {
        Ok(mut response) => {
            response["status"] = StatusCode::OK.as_u16().into();
            response
        }
        Err(error) => {
            let (status, code, message) = errors::describe_error(&error);
            json!({ "status": status.as_u16(), "error": { "code": code, "message": message } })
        }
    }
}
