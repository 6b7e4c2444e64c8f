//! The errors of the secrets engines that have keys, and the retry after a concurrent change.

use super::errors::{VaultError, invalid};
use conclave_api::AppState;
use conclave_key_algorithms::KeyError;
use conclave_key_monitor::metric_definitions::count_pool_rejection;
use conclave_service::operations::OperationError;
use tokio::time::Instant;

/// The response for a failed computation: 400 if the caller is at fault, and 503 if the node is busy.
pub fn key_error(error: KeyError) -> VaultError {
    match error {
        KeyError::Invalid(_) | KeyError::DecryptionFailed => invalid(error.to_string()),
        KeyError::Busy => {
            count_pool_rejection();
            VaultError::Unfinished(error.to_string())
        }
        KeyError::Internal(reason) => OperationError::Damaged(reason.to_owned()).into(),
    }
}

/// Whether a key or record changed after it was found, so that nothing was done.
pub fn is_changing<T>(result: &Result<T, VaultError>) -> bool {
    matches!(result, Err(VaultError::Operation(OperationError::Changing)))
}

/// Repeats `attempt` while its keys or records change under it and the deadline allows. It must find them again each time.
pub async fn retry_on_change<T, F>(app: &AppState, mut attempt: impl FnMut() -> F) -> Result<T, VaultError>
where
    F: Future<Output = Result<T, VaultError>>,
{
    let deadline = app.deadline();
    loop {
        let result = attempt().await;
        if !is_changing(&result) || Instant::now() >= deadline {
            return result;
        }
    }
}
