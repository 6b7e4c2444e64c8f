//! Converts the errors of key algorithms, and repeats a request after a concurrent change of its key.

use conclave_audit::Subject;
use conclave_cluster::model::Action;
use conclave_key_algorithms::KeyError;
use conclave_key_monitor::metric_definitions::count_pool_rejection;
use conclave_service::operations::OperationError;
use conclave_types::name::FullName;
use conclave_vault::{
    call::Call,
    errors::{VaultError, invalid},
};
use tokio::time::Instant;

/// The response for a failed computation: 400 if the caller is at fault, and 503 if the node is busy.
pub(crate) fn key_error(error: KeyError) -> VaultError {
    match error {
        KeyError::Invalid(_) | KeyError::DecryptionFailed => invalid(error.to_string()),
        KeyError::Busy => {
            count_pool_rejection();
            VaultError::Unfinished(error.to_string())
        }
        KeyError::Internal(reason) => OperationError::Damaged(reason.to_owned()).into(),
    }
}

/// Audits a denial that the handler decided, and returns `error`, unless the denial could not be audited.
pub(crate) async fn deny(call: &Call, action: Action, name: &FullName, error: VaultError) -> VaultError {
    let denial = call
        .app
        .operations
        .deny(&call.caller, action, Subject::Secret(name), call.deadline());
    match denial.await {
        OperationError::Denied => error,
        audit_error => audit_error.into(),
    }
}

/// Whether a key changed after it was found, so that nothing was done.
pub(crate) fn is_changing<T>(result: &Result<T, VaultError>) -> bool {
    matches!(result, Err(VaultError::Operation(OperationError::Changing)))
}

/// Repeats `attempt`, which must find its key again each time, while the key changes under it and the deadline allows.
pub(crate) async fn retry_on_change<T, F>(
    call: &Call,
    mut attempt: impl FnMut() -> F,
) -> Result<T, VaultError>
where
    F: Future<Output = Result<T, VaultError>>,
{
    let deadline = call.deadline();
    loop {
        let result = attempt().await;
        if !is_changing(&result) || Instant::now() >= deadline {
            return result;
        }
    }
}
