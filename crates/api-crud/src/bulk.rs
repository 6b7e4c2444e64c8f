//! Several operations in one request, each by itself: what is refused of one leaves the others as they are. They are done one
//! after the other, in their order, so that two on one secret do what they say.

use super::{
    Answered,
    caller::Call,
    errors::{self, Refusal},
    fields::CrudBody,
    metadata,
    purpose::Purpose,
    secrets::{self, ok},
    uri::SecretUri,
};
use conclave_service::operations::OperationError;
use hyper::StatusCode;
use serde_json::{Value, json};

/// The most operations of a request.
const OPERATIONS_MAX: usize = 100;

pub(super) async fn bulk(call: Call, fields: CrudBody) -> Answered {
    let operations = fields.objects(OPERATIONS)?;
    if operations.is_empty() || operations.len() > OPERATIONS_MAX {
        let reason = format!("has {}; a request has 1 to {OPERATIONS_MAX}", operations.len());
        return Err(Refusal::field(OPERATIONS, reason));
    }
    let wanted: Vec<_> = operations.iter().map(wanted).collect();
    let calls = call.foreseeing(&wanted).await;
    let mut results = Vec::with_capacity(operations.len());
    let mut is_cut_off = false;
    for (call, operation) in calls.iter().zip(&operations) {
        // Nothing is left to be done minutes later, with a majority again: by then its caller has asked elsewhere.
        let done = match is_cut_off {
            true => Err(OperationError::NoMajority.into()),
            false => one(call, operation).await,
        };
        is_cut_off |= matches!(
            done,
            Err(Refusal::Operation(
                OperationError::NoMajority | OperationError::OutcomeUnknown
            ))
        );
        results.push(result(done));
    }
    ok(json!({ "results": results }))
}

const OPERATIONS: &str = "operations";

/// What an operation needs to be allowed. `None`: it says nothing that could be.
fn wanted(operation: &CrudBody) -> Option<(Purpose, SecretUri)> {
    Some((purpose(operation).ok()?, operation.uri("uri").ok()?))
}

fn purpose(operation: &CrudBody) -> Result<Purpose, Refusal> {
    Ok(match operation.text("op")?.as_str() {
        "set" => Purpose::Write,
        "rotate" => Purpose::Rotate,
        "delete" => Purpose::Delete,
        "undelete" => Purpose::Undelete,
        "destroy" => Purpose::DestroyVersions,
        _ => {
            let reason = "has to be set, rotate, delete, undelete or destroy";
            return Err(Refusal::field("op", reason));
        }
    })
}

async fn one(call: &Call, operation: &CrudBody) -> Result<Value, Refusal> {
    match purpose(operation)? {
        Purpose::Delete => secrets::remove(call, &operation.uri("uri")?, false).await,
        purpose @ (Purpose::Write | Purpose::Rotate) => secrets::put(call, purpose, operation).await,
        purpose => metadata::change_versions(call, purpose, operation).await,
    }
}

/// What became of one: its status, and what the same request alone is answered.
fn result(done: Result<Value, Refusal>) -> Value {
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
