//! Audits denials, and has the error helpers that all engines with keys share.

pub(crate) use conclave_vault::key_errors::{is_changing, key_error, retry_on_change};

use conclave_audit::Subject;
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_types::name::FullName;
use conclave_vault::{call::Call, errors::VaultError};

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
