//! A login attempt whose password an external service checks.
//!
//! That service may lock accounts too, so a node lets no more concurrent attempts reach it than the name has failures left.

use super::{LockedOutError, LoginName, Queue, queue::RunningAttempt};
use crate::{
    address::MountAddress,
    errors::{VaultError, invalid},
    logins::provider,
};
use conclave_api::AppState;
use conclave_service::operations::{Caller, OperationError};
use tokio::time::timeout;

const NAME_BYTES_MAX: usize = 1_024;

/// An attempt that may check its password. Dropping it counts nothing, as after a failure of the provider.
pub struct Attempt<'a> {
    app: &'a AppState,
    login_name: LoginName<'a>,
    _running: RunningAttempt,
}

impl<'a> Attempt<'a> {
    /// Waits until an attempt for `name` may start. All spellings of one user must give one `name`, apart from its case.
    pub async fn begin(
        app: &'a AppState,
        address: &'a MountAddress,
        name: &str,
    ) -> Result<Result<Self, LockedOutError>, VaultError> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
            return Err(invalid(format!(
                "a user name must have 1 to {NAME_BYTES_MAX} bytes, and no control characters"
            )));
        }
        let login_name = LoginName {
            is_valid: true,
            ..LoginName::new(address, name)
        };
        let queue = login_name.queue();
        let Ok(admission) = timeout(provider::TIMEOUT_MAX, admit(app, &login_name, &queue)).await else {
            let message = "earlier logins of this user are still waiting for the provider; retry later";
            return Err(VaultError::FailedDependency(message.to_owned()));
        };
        Ok(admission?.map(|running| Self {
            app,
            login_name,
            _running: running,
        }))
    }

    /// Counts the result. If other nodes have locked the name by now, the login must be denied even with the right password.
    pub async fn finish(
        self,
        caller: &Caller,
        is_right: bool,
    ) -> Result<Result<(), LockedOutError>, OperationError> {
        let (app, deadline) = (self.app, self.app.deadline());
        match is_right {
            true => self.login_name.record_success(app, caller, deadline).await,
            false => self.login_name.record_failure(app, caller, deadline).await,
        }
    }
}

async fn admit(
    app: &AppState,
    login_name: &LoginName<'_>,
    queue: &Queue,
) -> Result<Result<RunningAttempt, LockedOutError>, OperationError> {
    let _permit = queue.acquire().await;
    loop {
        // Read before the count, so that an attempt that fails in between is counted twice and not missed.
        let running = queue.running();
        match login_name.failures_left(app, app.deadline()).await? {
            0 => return Ok(Err(LockedOutError)),
            failures_left if running < failures_left => return Ok(Ok(queue.start_attempt())),
            _ => queue.wait_for_fewer_than(running).await,
        }
    }
}
