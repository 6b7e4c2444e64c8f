//! Bounds the calls that logins make to an external service, so that a slow one cannot exhaust the node.

use crate::errors::VaultError;
use conclave_api::AppState;
use conclave_service::{
    mounts::LocatedMount,
    operations::{Caller, FairSemaphore},
};
use std::{fmt::Display, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// The usual time for all requests of one login.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Vault's clients give up after 60 seconds, and then show no cause.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Per mount and node. One caller gets half of them.
const CONCURRENT_CALLS_MAX: usize = 32;
/// How long a call waits for one of those to end.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Lets a call that observes its deadline report the more precise cause.
const GRACE_PERIOD: Duration = Duration::from_millis(250);

struct Permits(FairSemaphore);

impl Default for Permits {
    fn default() -> Self {
        Self(FairSemaphore::new(CONCURRENT_CALLS_MAX))
    }
}

/// Runs `request` within the mount's limit of concurrent calls. It gets its deadline, and is cancelled shortly after that.
pub async fn call<T, F: Future<Output = Result<T, VaultError>>>(
    app: &AppState,
    located_mount: &Arc<LocatedMount>,
    caller: &Caller,
    timeout: Duration,
    request: impl FnOnce(Instant) -> F,
) -> Result<T, VaultError> {
    let provider = || format!("the provider of {}", located_mount.path);
    let permits = app.mount_states.get::<Permits>(located_mount);
    let permit = permits
        .0
        .acquire(caller.account(), Instant::now() + QUEUE_TIMEOUT);
    let _permit = permit
        .await
        .map_err(|_| error(provider(), "too many calls are waiting for it; retry later"))?;
    let deadline = Instant::now() + timeout.min(TIMEOUT_MAX);
    let result = timeout_at(deadline + GRACE_PERIOD, request(deadline)).await;
    result.unwrap_or_else(|_| Err(error(provider(), "it did not respond in time")))
}

/// The 424 for a provider that is down, slow or sends garbage. Unauthenticated callers read `cause`.
pub fn error(provider: impl Display, cause: impl Display) -> VaultError {
    VaultError::FailedDependency(format!("the request to {provider} failed: {cause}"))
}
