//! Keeps a node from repeating an AppRole login that Vault has rejected.
//!
//! By default, Vault locks a role for 15 minutes after five failed logins, and then also rejects the other nodes' valid
//! secret IDs.

use reqwest::StatusCode;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A secret ID that Vault has rejected.
pub(super) struct RejectedLogin {
    secret_id: Zeroizing<String>,
    error: String,
    /// `None` if the secret ID is not tried again.
    retry_at: Option<Instant>,
}

/// Vault responds to a locked role with 403, whatever the secret ID. Such a login does not extend the lockout.
const FORBIDDEN_PAUSE: Duration = Duration::from_secs(60);

impl RejectedLogin {
    /// `None` if the status says nothing about the secret ID, as when Vault is sealed.
    pub(super) fn new(secret_id: &str, status: StatusCode, error: &str) -> Option<Self> {
        let retry_at = match status {
            StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED => None,
            StatusCode::FORBIDDEN => Some(Instant::now() + FORBIDDEN_PAUSE),
            _ => return None,
        };
        Some(Self {
            secret_id: Zeroizing::new(secret_id.to_owned()),
            error: error.to_owned(),
            retry_at,
        })
    }

    /// Fails if a login with this secret ID must not be sent now.
    pub(super) fn check(&self, secret_id: &str) -> Result<(), String> {
        let is_same = bool::from(self.secret_id.as_bytes().ct_eq(secret_id.as_bytes()));
        let error = &self.error;
        match self.retry_at {
            None if is_same => Err(format!(
                "{error}; to avoid a lockout, this secret ID is not tried again until its file changes or the node is \
                 reloaded"
            )),
            Some(retry_at) if is_same && Instant::now() < retry_at => Err(format!(
                "{error}; the role may be locked out, so the login is repeated only once a minute"
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_login_that_may_have_met_a_lockout_is_repeated() {
        let rejected = |status| RejectedLogin::new("old", status, "rejected");
        assert!(rejected(StatusCode::SERVICE_UNAVAILABLE).is_none());
        let logins = [StatusCode::BAD_REQUEST, StatusCode::FORBIDDEN].map(|status| rejected(status).unwrap());
        let allows = |secret_id| logins.each_ref().map(|login| login.check(secret_id).is_ok());
        assert_eq!((allows("old"), allows("new")), ([false; 2], [true; 2]));
        tokio::time::advance(FORBIDDEN_PAUSE).await;
        assert_eq!(allows("old"), [false, true]);
    }
}
