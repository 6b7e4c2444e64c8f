//! Password hashing with bcrypt, the format that hashes imported from Vault have.
//!
//! Hashes are computed on blocking threads, only a few at a time. Callers wait for a permit, in turn by
//! account.

use conclave_process::telemetry::in_current_span;
use conclave_service::operations::{Caller, FairSemaphore, OperationError};
use conclave_types::credential::PLACEHOLDER_PASSWORD_HASH;
use conclave_vault::{errors::VaultError, fields::Fields, logins::lockout::Queue};
use serde::{Deserialize, Serialize};
use std::{num::NonZero, sync::LazyLock, thread::available_parallelism};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The bcrypt hash of a password.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct PasswordHash(String);

/// The bcrypt cost of new hashes. Each increment doubles the time.
const COST: u32 = 10;
/// The accepted costs of imported hashes: high enough to be safe, and low enough not to tie up the node.
const ACCEPTED_COSTS: std::ops::RangeInclusive<u32> = 5..=12;
/// bcrypt ignores anything beyond this length.
const PASSWORD_BYTES_MAX: usize = 72;

const PASSWORD: &str = "password";
const PASSWORD_HASH: &str = "password_hash";

impl PasswordHash {
    /// Hashes the request's `password`, or validates its `password_hash`. Returns `None` if it has neither.
    pub(super) async fn from_request(
        caller: &Caller,
        fields: &Fields,
        deadline: Instant,
    ) -> Result<Option<Self>, VaultError> {
        let non_empty_field =
            |name| Ok::<_, VaultError>(fields.string(name)?.filter(|text| !text.is_empty()));
        match (non_empty_field(PASSWORD)?, non_empty_field(PASSWORD_HASH)?) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) => {
                let reason = "only one of password or password_hash may be provided";
                Err(VaultError::field(PASSWORD_HASH, reason))
            }
            (None, Some(hash)) => Self::parse(&hash).map(Some),
            (Some(password), None) => Self::of(caller, password, deadline).await.map(Some),
        }
    }

    pub(super) async fn of(
        caller: &Caller,
        password: Zeroizing<String>,
        deadline: Instant,
    ) -> Result<Self, VaultError> {
        if password.len() > PASSWORD_BYTES_MAX {
            let reason = format!("it has more than {PASSWORD_BYTES_MAX} bytes");
            return Err(VaultError::field(PASSWORD, reason));
        }
        let hash_task = run_blocking(caller, deadline, move || bcrypt::hash(password.as_bytes(), COST));
        let hash = hash_task.await?;
        let hash = hash.map_err(|error| OperationError::Damaged(error.to_string()))?;
        Ok(Self(hash))
    }

    /// Whether an import created the user without a password.
    pub(super) fn is_placeholder(&self) -> bool {
        self.0 == PLACEHOLDER_PASSWORD_HASH
    }

    fn parse(hash: &str) -> Result<Self, VaultError> {
        let field_error = |reason: String| VaultError::field(PASSWORD_HASH, reason);
        let parts: bcrypt::HashParts = hash
            .parse()
            .map_err(|_| field_error("it is not a valid bcrypt hash".to_owned()))?;
        if ACCEPTED_COSTS.contains(&parts.get_cost()) {
            return Ok(Self(hash.to_owned()));
        }
        let (least, max_cost) = ACCEPTED_COSTS.into_inner();
        let reason = format!(
            "the bcrypt cost is {}, but must be from {least} to {max_cost}",
            parts.get_cost()
        );
        Err(field_error(reason))
    }
}

/// Verifies a password. If the user does not exist (`stored_hash` is `None`), it takes the same time and returns
/// false. It also returns false if the name was locked while the attempt waited.
pub(super) async fn verify_password(
    caller: &Caller,
    queue: Queue,
    password: Zeroizing<String>,
    stored_hash: Option<PasswordHash>,
    deadline: Instant,
) -> Result<bool, OperationError> {
    let compare = move || match stored_hash {
        _ if queue.is_locked_out() => false,
        Some(PasswordHash(hash)) => {
            let is_right = bcrypt::verify(password.as_bytes(), &hash).unwrap_or(false);
            is_right && password.len() <= PASSWORD_BYTES_MAX
        }
        None => {
            let _ = std::hint::black_box(bcrypt::hash(password.as_bytes(), COST));
            false
        }
    };
    run_blocking(caller, deadline, compare).await
}

/// Runs CPU-heavy work on a blocking thread, once the caller has a permit.
async fn run_blocking<T: Send + 'static>(
    caller: &Caller,
    deadline: Instant,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, OperationError> {
    static PERMITS: LazyLock<FairSemaphore> = LazyLock::new(|| {
        let cores = available_parallelism().map_or(1, NonZero::get);
        FairSemaphore::new((cores / 2).max(1))
    });
    let permit = PERMITS.acquire(caller.account(), deadline).await?;
    let task = tokio::task::spawn_blocking(in_current_span(move || {
        // Keep the permit until the work is done, even if the request was cancelled.
        let _permit = permit;
        work()
    }));
    task.await.map_err(|_| OperationError::Stopping)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_service::operations::ApiKind;
    use futures::poll;
    use std::{pin::pin, time::Duration};

    #[test]
    fn imported_hashes_need_an_accepted_cost() {
        let hash = |cost: u32| bcrypt::hash("secret", cost).unwrap();
        let cheap = hash(5);
        assert!(PasswordHash::parse(&cheap).is_ok());
        assert!(PasswordHash::parse(&cheap.replacen("$2b$", "$2y$", 1)).is_ok());
        let rejected = |hash: &str| {
            matches!(
                PasswordHash::parse(hash),
                Err(VaultError::Field {
                    name: PASSWORD_HASH,
                    ..
                })
            )
        };
        for wrong in [
            hash(4),
            cheap.replacen("$05$", "$13$", 1),
            cheap.replacen("$2b$", "$1$", 1),
            "secret".to_owned(),
        ] {
            assert!(rejected(&wrong), "{wrong}");
        }
    }

    /// If hashing ran on the async thread, the first poll would complete it.
    #[tokio::test]
    async fn hashing_does_not_block_the_async_thread() {
        let caller = Caller {
            principal: "address:192.0.2.7".parse().unwrap(),
            account: None,
            device: None,
            grants: Default::default(),
            basis: Default::default(),
            remote: "192.0.2.7:4711".parse().unwrap(),
            api: ApiKind::Vault,
            request_id: "r-1".into(),
            change: None,
            decision: None,
            asked: None,
            identity: None,
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        let fields = Fields::read(br#"{"password":"right"}"#).unwrap_or_else(|error| panic!("{error:?}"));
        let mut hashing = pin!(PasswordHash::from_request(&caller, &fields, deadline));
        assert!(poll!(&mut hashing).is_pending());
        let hash = hashing.await.unwrap_or_else(|error| panic!("{error:?}"));
        for (password, stored_hash, expected) in [
            ("right", &hash, true),
            ("wrong", &hash, false),
            ("right", &None, false),
        ] {
            let password = Zeroizing::new(password.to_owned());
            let mut comparing = pin!(verify_password(
                &caller,
                Queue::for_name("p/a"),
                password,
                stored_hash.clone(),
                deadline
            ));
            assert!(poll!(&mut comparing).is_pending());
            assert_eq!(comparing.await.unwrap(), expected);
        }
    }
}
