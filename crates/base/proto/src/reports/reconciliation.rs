//! A connection's reconciliation as text, for the `exposure` report and the CLI. It names no account, host or error, because an
//! auditor may not read the connection.

use crate::reconciliation::{Reconciliation, ReconciliationState};
use conclave_types::plural::counted;
use jiff::SignedDuration;

impl Reconciliation {
    /// The connection's path from the root namespace, such as `team/database/config/shop`.
    pub fn path(&self) -> String {
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        format!(
            "{}{separator}{}config/{}",
            self.namespace, self.mount, self.connection
        )
    }

    /// Why the result is unknown, if it is.
    pub fn unknown_reason(&self) -> Option<&'static str> {
        Some(match self.state {
            ReconciliationState::Checked => return None,
            ReconciliationState::Off => "reconciliation is turned off",
            ReconciliationState::Paused => "external effects are paused",
            ReconciliationState::Pending => "a check is pending",
            ReconciliationState::Failed if self.login_refused => "the administrator's login is refused",
            ReconciliationState::Failed => "the last check failed",
            ReconciliationState::TooOld => "the last result is too old",
            ReconciliationState::Unknown => "this version does not know its state",
        })
    }

    /// The age of the last complete check at `now_ms`.
    pub fn age(&self, now_ms: u64) -> String {
        let Some(checked_ms) = self.checked_ms else {
            return "never checked".to_owned();
        };
        let age_s = (now_ms.saturating_sub(checked_ms) / 1_000).cast_signed();
        format!("checked {:#} ago", SignedDuration::from_secs(age_s))
    }

    /// The result and its age.
    pub fn summary(&self, now_ms: u64) -> String {
        let mut parts = Vec::from_iter(
            self.unknown_reason()
                .map(|reason| format!("unknown, because {reason}")),
        );
        for (accounts, suffix) in [
            (&self.leftovers, "without a lease"),
            (
                &self.other_accounts,
                "named like Conclave's but not known to be its own",
            ),
            (&self.at_other_server, "at another server"),
        ] {
            if accounts.count > 0 {
                parts.push(format!("{} {suffix}", counted(accounts.count, "account")));
            }
        }
        if !self.session_gaps.is_empty() {
            parts.push("a revoked user may keep a session".to_owned());
        }
        if parts.is_empty() {
            parts.push("the accounts match the leases".to_owned());
        }
        let qualifier = match (self.state, self.checked_ms) {
            (ReconciliationState::Failed, Some(_)) => "last successfully ",
            _ => "",
        };
        format!("{} ({qualifier}{})", parts.join("; "), self.age(now_ms))
    }
}
