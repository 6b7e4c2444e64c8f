//! Polls for changes to the program's values, and keeps the token, the dynamic credentials and the certificate valid.
//!
//! No failure ends the watch: during an outage, or while the secrets are incomplete or break a rule, the program keeps the
//! values that it has.

use super::{
    credentials::Credentials, fetcher::Fetcher, generated_files::GeneratedFiles, launch::Program,
    session::Session, values::Values,
};
use crate::{
    CliError, omissions,
    output::{Format, print_stderr},
};
use conclave_backoff::Backoff;
use conclave_client::ClientError;
use std::{convert::Infallible, future, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Listings are audited and unchanged polls are not, so only every so many polls look for new secrets under a prefix.
const POLLS_PER_LISTING: u32 = 6;
/// How long the secrets must stay unchanged before the program gets them, so that an import causes one restart.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// How often that wait is repeated for secrets that keep changing.
const SETTLE_ROUNDS_MAX: u32 = 10;
/// Rejected requests are audited too, so they are repeated more and more slowly, up to this interval.
const REJECTED_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// A sleep does not count the time of a suspend, so the token's deadlines are checked at least this often.
const SLEEP_MAX: Duration = Duration::from_secs(10);

/// The polling state.
pub(super) struct Watcher<'a, 'session> {
    fetcher: &'a mut Fetcher<'session>,
    credentials: Option<&'a mut Credentials>,
    generated_files: GeneratedFiles,
    program: &'a Program,
    /// `None` without `--watch`.
    interval: Option<Duration>,
    /// The end of a pause that new credentials or a new certificate interrupted. They must not postpone the next check.
    pause_end: Option<Instant>,
    polls_since_listing: u32,
    /// The kind of failure that was last reported, until a check succeeds.
    failure: Option<&'static str>,
    /// Whether the last check failed.
    has_failed: bool,
}

impl<'a, 'session> Watcher<'a, 'session> {
    pub(super) fn new(
        fetcher: &'a mut Fetcher<'session>,
        credentials: Option<&'a mut Credentials>,
        generated_files: GeneratedFiles,
        program: &'a Program,
        interval: Option<Duration>,
    ) -> Self {
        Self {
            fetcher,
            credentials,
            generated_files,
            program,
            interval,
            pause_end: None,
            polls_since_listing: 0,
            failure: None,
            has_failed: false,
        }
    }

    /// Waits until the store has complete and valid values that differ from `current`.
    pub(super) async fn next_change(&mut self, current: &Values) -> Values {
        let interval = self.interval.unwrap_or(SLEEP_MAX);
        let mut backoff = Backoff::new(interval, interval.max(REJECTED_INTERVAL_MAX));
        let mut pause = interval;
        loop {
            if let Some(values) = self.maintain_during(pause, current).await {
                return values;
            }
            pause = interval;
            if self.interval.is_none() || self.fetcher.is_idle() {
                continue;
            }
            match self.check().await {
                Ok(values) => {
                    self.fetcher.update_fallback(true).await;
                    backoff.reset();
                    self.has_failed = false;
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

    /// Keeps the token that holds leases valid while the program is being stopped.
    pub(super) async fn keep_leases(&mut self) -> Infallible {
        match self.credentials {
            Some(_) => self.fetcher.session.keep_renewing().await,
            None => future::pending().await,
        }
    }

    /// Revokes the credentials that the last change replaced. Call it when the old process has exited.
    pub(super) fn revoke_replaced(&mut self) {
        if let Some(credentials) = &mut self.credentials {
            credentials.revoke_replaced();
        }
    }

    /// Waits, and keeps the token, the dynamic credentials and the certificate valid. New ones end the wait, and are returned
    /// with the current secrets. After a failed check, a new token ends it too.
    async fn maintain_during(&mut self, pause: Duration, current: &Values) -> Option<Values> {
        let end = self.pause_end.take().unwrap_or_else(|| Instant::now() + pause);
        loop {
            let has_new_token = self.fetcher.maintain_session().await;
            match self.renew(current).await {
                Ok(None) => {}
                Ok(values) => {
                    self.pause_end = Some(end);
                    return values;
                }
                Err(error) => self.report(&error),
            }
            let session = &mut self.fetcher.session;
            let remaining = end.saturating_duration_since(Instant::now());
            if remaining.is_zero() || (has_new_token && self.has_failed) {
                return None;
            }
            let wait = idle(remaining, session, self.credentials.as_deref_mut());
            match &mut self.generated_files.certificate {
                Some(certificate) => tokio::select! {
                    () = wait => {}
                    () = certificate.wait_until_due() => {}
                },
                None => wait.await,
            }
        }
    }

    /// Returns the current secrets with new credentials or a new certificate, if there are any.
    async fn renew(&mut self, current: &Values) -> Result<Option<Values>, CliError> {
        let session = &mut self.fetcher.session;
        if let Some(certificate) = &mut self.generated_files.certificate {
            certificate.maintain(session).await;
        }
        let has_new_certificate = self.generated_files.has_newer_certificate(current);
        if let Some(credentials) = &mut self.credentials {
            credentials.advance(session);
            // Any restart revokes the replaced leases, so it must pass on their successors.
            if (has_new_certificate || !credentials.is_fetching())
                && let Ok(variables) = credentials.variables()
            {
                let values = current.clone().with_credentials(variables);
                if values.variables != current.variables {
                    return self.generated_files.add_to(values).map(Some);
                }
            }
        }
        match has_new_certificate {
            true => self.generated_files.add_to(current.clone()).map(Some),
            false => Ok(None),
        }
    }

    /// Returns the values if they may have changed.
    async fn check(&mut self) -> Result<Option<Values>, CliError> {
        self.polls_since_listing = self.polls_since_listing.saturating_add(1);
        let has_failed = self.has_failed;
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
        if !has_changed && !has_failed {
            return Ok(None);
        }
        let values = self.program_values();
        if values.is_err() {
            self.fetcher.update_fallback(false).await;
        }
        values.map(Some)
    }

    fn program_values(&self) -> Result<Values, CliError> {
        let values = self.fetcher.values(self.program)?;
        let values = match &self.credentials {
            Some(credentials) => values.with_credentials(credentials.variables()?),
            None => values,
        };
        self.generated_files.add_to(values)
    }

    fn report(&mut self, error: &CliError) {
        let session = &mut self.fetcher.session;
        let (is_denied, needs_login) = match error {
            CliError::Client(ClientError::Denied(denial)) => (true, session.handle_denial(denial)),
            _ => (false, false),
        };
        // A login that resolves the first failure is routine.
        let is_routine = needs_login && !self.has_failed;
        self.has_failed = true;
        if !is_routine && self.failure.replace(error.code()) != Some(error.code()) {
            let hint = if is_denied && !session.logs_in() {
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

/// Waits until the token or the credentials need attention, but at most `time_max`. It can be cancelled at any time.
pub(super) async fn idle(
    time_max: Duration,
    session: &mut Session<'_>,
    credentials: Option<&mut Credentials>,
) {
    let idle_time = time_max.min(session.idle_time()).min(SLEEP_MAX);
    let Some(credentials) = credentials else {
        return sleep(idle_time).await;
    };
    let idle_time = idle_time.min(credentials.idle_time());
    if let Ok(event) = timeout(idle_time, credentials.next_event()).await {
        credentials.handle(event, session);
    }
}
