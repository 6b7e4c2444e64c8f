//! Changes stored records atomically.

use conclave_catalog::registry::Draft;
use conclave_service::operations::{Caller, OperationError, Operations};
use futures::future::BoxFuture;
use std::sync::{Mutex, PoisonError};
use tokio::time::Instant;

type ErasedChange<'a> = dyn Fn(&mut Draft<'_>) -> Result<(), OperationError> + Send + Sync + 'a;

/// Like [`Operations::change_records`], whose large future would otherwise be compiled once for every closure.
pub async fn change_records<T: Send>(
    operations: &Operations,
    caller: &Caller,
    description: &str,
    change: impl Fn(&mut Draft<'_>) -> Result<T, OperationError> + Send + Sync,
    deadline: Instant,
) -> Result<T, OperationError> {
    // The last run of `change` is the one that takes effect.
    let last_output = Mutex::new(None);
    let erased_change = |draft: &mut Draft<'_>| {
        let output = change(draft)?;
        *last_output.lock().unwrap_or_else(PoisonError::into_inner) = Some(output);
        Ok(())
    };
    change_erased(operations, caller, description, &erased_change, deadline).await?;
    let output = last_output.lock().unwrap_or_else(PoisonError::into_inner).take();
    Ok(output.expect("a change that succeeded has run"))
}

fn change_erased<'a>(
    operations: &'a Operations,
    caller: &'a Caller,
    description: &'a str,
    change: &'a ErasedChange<'a>,
    deadline: Instant,
) -> BoxFuture<'a, Result<(), OperationError>> {
    Box::pin(operations.change_records(caller, description, change, deadline))
}
