//! Polls for changes to the program's values, and renews the token that the polls need.
//!
//! No failure ends the watch: during an outage, or while the secrets are incomplete or break a rule, the program keeps the
//! values that it has.

use super::{fetcher::Fetcher, values::Values};
use crate::{
    CliError, omissions,
    output::{Format, print_stderr},
};
use conclave_backoff::Backoff;
use conclave_client::ClientError;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Listings are audited and unchanged polls are not, so only every so many polls look for new secrets under a prefix.
const POLLS_PER_LISTING: u32 = 6;
/// How long the secrets must stay unchanged before the program gets them, so that an import causes one restart.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// How often that wait is repeated for secrets that keep changing.
const SETTLE_ROUNDS_MAX: u32 = 10;
/// Rejected requests are audited too, so they are repeated more and more slowly, up to this interval.
const REJECTED_INTERVAL_MAX: Duration = Duration::from_secs(30);
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The polling state.
pub(super) struct Watcher<'a> {
    fetcher: Fetcher<'a>,
    interval: Duration,
    polls_since_listing: u32,
    /// The kind of failure that was last reported, until a check succeeds.
    failure: Option<&'static str>,
    /// `None` if there is no token that can be renewed.
    next_renewal: Option<Instant>,
}

impl<'a> Watcher<'a> {
    pub(super) fn new(fetcher: Fetcher<'a>, interval: Duration) -> Self {
        Self {
            fetcher,
            interval,
            polls_since_listing: 0,
            failure: None,
            next_renewal: Some(Instant::now()),
        }
    }

    /// Waits until the store has complete and valid values that differ from `current`.
    pub(super) async fn next_change(&mut self, current: &Values) -> Values {
        let mut backoff = Backoff::new(self.interval, self.interval.max(REJECTED_INTERVAL_MAX));
        let mut pause = self.interval;
        loop {
            self.renew_during(pause).await;
            pause = self.interval;
            match self.check().await {
                Ok(values) => {
                    backoff.reset();
                    omissions::report(&self.fetcher.new_omissions(), Format::Text);
                    if self.failure.take().is_some() {
                        print_stderr("conclave: watching the secrets again");
                    }
                    if let Some(values) = values
                        && !values.names_that_differ_from(current).is_empty()
                    {
                        return values;
                    }
                }
                Err(error) => {
                    if !matches!(error, CliError::Client(ClientError::Unavailable(_))) {
                        pause = backoff.pause();
                    }
                    self.report(&error);
                }
            }
        }
    }

    /// Waits, and renews the token whenever half of its TTL has passed.
    async fn renew_during(&mut self, pause: Duration) {
        let end = Instant::now() + pause;
        while let Some(due) = self.next_renewal.filter(|due| *due < end) {
            sleep_until(due).await;
            let delay = match self.fetcher.renew_token().await {
                Ok(ttl) => ttl.map(|ttl| (ttl / 2).clamp(RENEWAL_INTERVAL_MIN, RENEWAL_INTERVAL_MAX)),
                Err(ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_)) => {
                    Some(RENEWAL_INTERVAL_MIN)
                }
                // The token is not renewable. The polls report when it has expired.
                Err(_) => None,
            };
            self.next_renewal = delay.map(|delay| Instant::now() + delay);
        }
        sleep_until(end).await;
    }

    /// Returns the values if they may have changed.
    async fn check(&mut self) -> Result<Option<Values>, CliError> {
        self.polls_since_listing = self.polls_since_listing.saturating_add(1);
        let has_failed = self.failure.is_some();
        let mut has_changed = false;
        if !has_failed && self.polls_since_listing < POLLS_PER_LISTING {
            match self.fetcher.poll().await {
                Ok(false) => return Ok(None),
                Ok(true) => has_changed = true,
                // Only the full fetch decides whether the program can do without that secret.
                Err(ClientError::NotFound(_) | ClientError::Denied(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.polls_since_listing = 0;
        has_changed |= self.fetcher.fetch().await?;
        if has_changed {
            for _ in 0..SETTLE_ROUNDS_MAX {
                sleep(SETTLE_TIME).await;
                if !self.fetcher.fetch().await? {
                    break;
                }
            }
        }
        // A failed check may have read a change that the program does not have yet.
        (has_changed || has_failed)
            .then(|| self.fetcher.values())
            .transpose()
    }

    fn report(&mut self, error: &CliError) {
        let is_denied = matches!(error, CliError::Client(ClientError::Denied(_)));
        if is_denied {
            self.fetcher.reload_credential();
            self.next_renewal = Some(Instant::now());
        }
        if self.failure.replace(error.code()) != Some(error.code()) {
            let hint = if is_denied {
                " (if your login has expired, run `conclave login`)"
            } else {
                ""
            };
            print_stderr(&format!(
                "conclave: the program keeps running with its current values: {error}{hint}"
            ));
        }
    }
}
