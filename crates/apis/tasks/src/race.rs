//! Handles a race between tasks that each create the same missing mount, or its configuration.

use crate::{Api, TaskError};
use conclave_vault_client::Reason;
use futures::{FutureExt, future::BoxFuture};
use std::time::Duration;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLLS_MAX: usize = 25;

/// Runs a task, and once more if it lost a race before it changed anything. The new plan checks what the winner created.
pub(crate) fn replanning<R: Clone + Send + 'static, T: Send + 'static, F>(
    api: Api,
    request: R,
    task: fn(Api, R) -> F,
) -> BoxFuture<'static, Result<T, TaskError>>
where
    F: Future<Output = Result<T, TaskError>> + Send + 'static,
{
    async move {
        let first_attempt = task(api.clone(), request.clone()).boxed();
        match first_attempt.await {
            Err(error) if error.is_lost_race() => task(api, request).boxed().await,
            result => result,
        }
    }
    .boxed()
}

/// After a lost race for a mount, waits until the winner has written `path` in it, and returns the error. A new plan would
/// otherwise replace the winner's configuration or add a second CA, so there is none if `path` does not appear.
pub(crate) async fn wait_for_winner(api: &Api, path: &str, error: TaskError) -> TaskError {
    if !error.is_lost_race() {
        return error;
    }
    for _ in 0..POLLS_MAX {
        if matches!(api.read(path).await, Ok(Some(_))) {
            return error;
        }
        sleep(POLL_INTERVAL).await;
    }
    error.with_reason(Reason::Other)
}

/// Makes the rejection of a name that is in use a conflict, with advice.
pub(crate) fn explain(error: TaskError) -> TaskError {
    if error.reason != Reason::AlreadyInUse {
        return error;
    }
    let message = format!("{}; if someone else is running a task, try again", error.message);
    TaskError::conflict(message).with_reason(error.reason)
}
