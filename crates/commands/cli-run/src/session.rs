//! The credential that reads the secrets, and its upkeep during a watch: renewals, and new logins.
//!
//! A token is renewed after half of its TTL. An automatic login is repeated when renewals no longer extend the token, and
//! when the token turns out to be invalid. The old token stays in use until a login succeeds.
//!
//! A lease ends with its token. So a session that holds leases retains a replaced token until they are no longer in use.

use crate::{
    CliError,
    connection::{Connection, ResolvedConnection},
    output::{Format, print_stderr},
};
use conclave_backoff::Backoff;
use conclave_cli_connection::login::{AutomaticLogin, TemporaryToken};
use conclave_client::{Client, ClientError, KeyedClient};
use conclave_outbound::jittered;
use conclave_vault_client::{Phrase, VaultRequest, objects::Token};
use std::{
    convert::Infallible,
    ffi::OsStr,
    future, mem,
    time::{Duration, Instant, SystemTime},
};
use tokio::time::sleep;

const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
const RENEWAL_PAUSE_AFTER_ERROR: Duration = Duration::from_secs(30);
const LOGIN_PAUSE_MIN: Duration = Duration::from_secs(1);
const LOGIN_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A TTL is reported in whole seconds, so a token may expire this much earlier.
const TTL_PRECISION: Duration = Duration::from_secs(1);

/// A client, and the state of its credential.
pub(crate) struct Session<'a> {
    credential: Credential<'a>,
    /// `None` if there is no token that can be renewed.
    next_renewal: Option<Deadline>,
    /// Counts the tokens, so that a lease can name the one that holds it.
    token_generation: u64,
    leases: Option<LeaseHolder>,
}

/// What a session needs if its token holds leases.
struct LeaseHolder {
    /// Whether the program can be restarted with the leases of a new token.
    is_watching: bool,
    /// The replaced tokens of an automatic login, each with its generation.
    replaced_tokens: Vec<(u64, TemporaryToken)>,
    /// The current token's TTL after its last renewal.
    ttl: Option<Duration>,
    /// Whether renewals no longer extend the current token.
    is_token_ending: bool,
}

enum Credential<'a> {
    Given(GivenCredential<'a>),
    Login(Box<RepeatedLogin>),
}

/// A credential from the connection options.
struct GivenCredential<'a> {
    connection: &'a Connection,
    /// What they selected at the start, or at the last reload.
    resolved_connection: Box<ResolvedConnection>,
    client: Client,
}

struct RepeatedLogin {
    login: AutomaticLogin,
    /// Its TTL is that of the last renewal. Before the first login, its client has no token.
    token: TemporaryToken,
    has_logged_in: bool,
    logged_in_at: Instant,
    /// The token's earliest expiry. `None` if it does not expire.
    expires_at: Option<SystemTime>,
    /// Why the last repeated login failed, until [`Session::take_login_error`] has returned it.
    error: Option<ClientError>,
    /// `None` while the token needs no replacement.
    next_login: Option<Deadline>,
    backoff: Backoff,
    /// The kind of failure that was last reported, until a login succeeds.
    failure: Option<&'static str>,
}

/// A time on two clocks, because the monotonic one stops during a suspend, and the wall clock can be set back.
#[derive(Clone, Copy)]
pub(crate) struct Deadline(Instant, SystemTime);

impl<'a> Session<'a> {
    /// Sends no request. Call [`Self::log_in_first`] before the first one.
    pub(crate) fn new(
        connection: &'a Connection,
        resolved_connection: ResolvedConnection,
        login: Option<AutomaticLogin>,
    ) -> Result<Self, CliError> {
        let Some(login) = login else {
            return Ok(Self {
                // Only a renewal shows the TTL.
                next_renewal: resolved_connection.token.is_some().then(Deadline::now),
                credential: Credential::Given(GivenCredential {
                    connection,
                    client: resolved_connection.client()?,
                    resolved_connection: Box::new(resolved_connection),
                }),
                token_generation: 0,
                leases: None,
            });
        };
        let token = TemporaryToken {
            client: login.anonymous_client().clone(),
            ttl: None,
        };
        Ok(Self {
            next_renewal: None,
            credential: Credential::Login(Box::new(RepeatedLogin {
                login,
                token,
                has_logged_in: false,
                logged_in_at: Instant::now(),
                expires_at: None,
                error: None,
                next_login: None,
                backoff: Backoff::new(LOGIN_PAUSE_MIN, LOGIN_PAUSE_MAX),
                failure: None,
            })),
            token_generation: 0,
            leases: None,
        })
    }

    /// Logs in, if there is a login and it has not succeeded yet.
    pub(crate) async fn log_in_first(&mut self) -> Result<(), CliError> {
        if let Credential::Login(login) = &mut self.credential
            && !login.has_logged_in
        {
            login.token = login.log_in().await?;
            (login.has_logged_in, login.logged_in_at) = (true, Instant::now());
            self.next_renewal = login.token.ttl.map(Deadline::of_renewal);
        }
        Ok(())
    }

    /// The auth method and the role, if there is a login.
    pub(crate) fn describe_role(&mut self) -> Result<Option<String>, CliError> {
        match &mut self.credential {
            Credential::Given(_) => Ok(None),
            Credential::Login(login) => login.login.describe_role().map(Some),
        }
    }

    /// Fails with `reason` and the ways to get a token, if the session has none.
    pub(crate) fn require_token(&self, reason: &str) -> Result<(), CliError> {
        match &self.credential {
            Credential::Given(given) if given.resolved_connection.token.is_none() => Err(CliError::Usage(
                format!("{reason}: run `conclave login`, set CONCLAVE_TOKEN, or add --method"),
            )),
            _ => Ok(()),
        }
    }

    /// Prepares the session for leases, which only a token can hold.
    pub(crate) fn hold_leases(&mut self, is_watching: bool) -> Result<(), CliError> {
        self.require_token("--credentials needs a token, because a lease belongs to one")?;
        let ttl = match &self.credential {
            Credential::Login(login) => login.token.ttl,
            Credential::Given(_) => None,
        };
        self.leases = Some(LeaseHolder {
            is_watching,
            replaced_tokens: Vec::new(),
            ttl,
            is_token_ending: false,
        });
        Ok(())
    }

    pub(crate) fn token_generation(&self) -> u64 {
        self.token_generation
    }

    /// The replaced tokens, except those of these generations. The caller revokes them.
    pub(crate) fn take_replaced_tokens(&mut self, generations_in_use: &[u64]) -> Vec<TemporaryToken> {
        let Some(LeaseHolder { replaced_tokens, .. }) = &mut self.leases else {
            return Vec::new();
        };
        let unused =
            replaced_tokens.extract_if(.., |(generation, _)| !generations_in_use.contains(generation));
        unused.map(|(_, token)| token).collect()
    }

    pub(crate) fn client(&self) -> &Client {
        match &self.credential {
            Credential::Given(given) => &given.client,
            Credential::Login(login) => &login.token.client,
        }
    }

    pub(crate) fn logs_in(&self) -> bool {
        matches!(self.credential, Credential::Login(_))
    }

    /// Whether this variable, whatever its name, would give a program this session's access.
    pub(crate) fn is_credential_variable(&self, name: &OsStr, value: &OsStr) -> bool {
        match &self.credential {
            Credential::Given(given) => {
                let token = given.resolved_connection.token.as_ref();
                token.is_some_and(|token| value.to_str().map(str::trim) == Some(token.as_str()))
            }
            Credential::Login(login) => login.login.is_credential_variable(name, value),
        }
    }

    /// The time until [`Self::maintain`] has something to do.
    pub(crate) fn idle_time(&self) -> Duration {
        let next_login = match &self.credential {
            Credential::Given(_) => None,
            Credential::Login(login) => login.next_login,
        };
        let deadlines = self.next_renewal.into_iter().chain(next_login);
        deadlines.map(Deadline::remaining).min().unwrap_or(Duration::MAX)
    }

    /// Renews the token and logs in again, if either is due. Returns whether there is a new token.
    pub(crate) async fn maintain(&mut self) -> bool {
        if self.next_renewal.is_some_and(Deadline::has_passed) {
            self.renew().await;
        }
        let login = match &mut self.credential {
            Credential::Login(login) => login,
            Credential::Given(given) => {
                let awaits_login = |leases: &LeaseHolder| leases.is_watching && leases.is_token_ending;
                let has_new_token = self.leases.as_ref().is_some_and(awaits_login) && given.reload();
                if has_new_token {
                    self.next_renewal = Some(Deadline::now());
                    self.note_new_token(None);
                }
                return has_new_token;
            }
        };
        if self.leases.as_ref().is_some_and(|leases| !leases.is_watching) {
            login.next_login = None;
        }
        if !login.next_login.is_some_and(Deadline::has_passed) {
            return false;
        }
        let Some(old_token) = login.replace_token().await else {
            return false;
        };
        let ttl = login.token.ttl;
        match &mut self.leases {
            Some(leases) => leases.replaced_tokens.push((self.token_generation, old_token)),
            // It is about to expire anyway.
            None => drop(old_token.revoke().await),
        }
        self.next_renewal = ttl.map(Deadline::of_renewal);
        self.note_new_token(ttl);
        true
    }

    /// Only renews the token. Unlike a login, that can be cancelled at any time.
    pub(crate) async fn keep_renewing(&mut self) -> Infallible {
        while let Some(deadline) = self.next_renewal {
            sleep(deadline.remaining()).await;
            self.renew().await;
        }
        future::pending().await
    }

    fn note_new_token(&mut self, ttl: Option<Duration>) {
        self.token_generation += 1;
        if let Some(leases) = &mut self.leases {
            (leases.ttl, leases.is_token_ending) = (ttl, false);
        }
    }

    /// Reacts to a denied request. Returns whether an automatic login may resolve it.
    pub(crate) fn handle_denial(&mut self, denial: &str) -> bool {
        match &mut self.credential {
            Credential::Given(given) => {
                let has_new_token = given.reload();
                self.next_renewal = given.resolved_connection.token.is_some().then(Deadline::now);
                if has_new_token {
                    self.note_new_token(None);
                }
                false
            }
            Credential::Login(login) if login.has_logged_in && Phrase::InvalidCredential.is_in(denial) => {
                self.next_renewal = None;
                login.schedule();
                true
            }
            Credential::Login(_) => false,
        }
    }

    /// Plans another login. Returns whether there is one to repeat.
    pub(crate) fn repeat_login(&mut self) -> bool {
        if let Credential::Login(login) = &mut self.credential {
            login.schedule();
        }
        self.logs_in()
    }

    pub(crate) fn take_login_error(&mut self) -> Option<ClientError> {
        match &mut self.credential {
            Credential::Given(_) => None,
            Credential::Login(login) => login.error.take(),
        }
    }

    /// Whether a request was denied because the TTL of an automatic login's token has passed. A token that is invalid
    /// earlier was revoked.
    pub(crate) async fn is_token_expiry(&self, error: &ClientError) -> bool {
        let (Credential::Login(login), ClientError::Denied(denial)) = (&self.credential, error) else {
            return false;
        };
        if login
            .expires_at
            .is_none_or(|expires_at| SystemTime::now() < expires_at)
        {
            return false;
        }
        // A token that expires during a request is denied as if it lacked a permission.
        Phrase::InvalidCredential.is_in(denial)
            || matches!(self.client().whoami().await, Err(ClientError::Denied(cause)) if Phrase::InvalidCredential.is_in(&cause))
    }

    /// Revokes the token of an automatic login.
    pub(crate) async fn close(&self, format: Format) {
        for (_, token) in self.leases.iter().flat_map(|leases| &leases.replaced_tokens) {
            // It is about to expire anyway.
            let _ = token.revoke().await;
        }
        if let Credential::Login(login) = &self.credential
            && login.has_logged_in
            && let Err(error) = login.token.revoke().await
        {
            format.warn(&format!(
                "the login's token was not revoked, so it may be valid until it expires: {error}"
            ));
        }
    }

    async fn renew(&mut self) {
        let sent_at = SystemTime::now();
        let ttl = match renew_token(self.client()).await {
            Ok(ttl) => ttl,
            Err(ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_)) => {
                self.next_renewal = Some(Deadline::after(RENEWAL_INTERVAL_MIN));
                return;
            }
            Err(ClientError::Other(_)) => {
                self.next_renewal = Some(Deadline::after(RENEWAL_PAUSE_AFTER_ERROR));
                return;
            }
            // The token is not renewable, or no longer valid.
            Err(_) => None,
        };
        self.next_renewal = ttl.map(Deadline::of_renewal);
        let logs_in = self.logs_in();
        let client = self.client().clone();
        if let Some(leases) = &mut self.leases {
            let previous_ttl = mem::replace(&mut leases.ttl, ttl);
            let final_ttl = match ttl {
                Some(ttl) => previous_ttl
                    .is_some_and(|previous_ttl| is_cut_short(ttl, previous_ttl))
                    .then_some(ttl),
                None => look_up_ttl(&client).await,
            };
            if let Some(final_ttl) = final_ttl {
                leases.note_token_end(final_ttl, logs_in);
            }
        }
        if let Credential::Login(login) = &mut self.credential {
            login.expires_at = earliest_expiry(sent_at, ttl).or(login.expires_at);
            // A renewal that the maximum TTL cuts short is the sign to replace the token.
            match (ttl, mem::replace(&mut login.token.ttl, ttl)) {
                (Some(ttl), Some(previous_ttl)) if !is_cut_short(ttl, previous_ttl) => {
                    login.next_login = None
                }
                _ => login.schedule_routine(),
            }
        }
    }
}

impl LeaseHolder {
    /// Warns if the token is about to expire and no login will replace it.
    fn note_token_end(&mut self, ttl: Duration, logs_in: bool) {
        if mem::replace(&mut self.is_token_ending, true) {
            return;
        }
        let advice = match (self.is_watching, logs_in) {
            (true, true) => return,
            (true, false) => "run `conclave login` before then",
            (false, _) => "with --watch and --method, both would be replaced",
        };
        print_stderr(&format!(
            "conclave: the token expires in {} s, and the leases of --credentials with it; {advice}",
            ttl.as_secs()
        ));
    }
}

impl GivenCredential<'_> {
    /// Reads the credential again, which a new `conclave login` may have replaced. Keeps the old one after a logout, and if
    /// another context or cluster has become the current one. Returns whether the token is a new one.
    fn reload(&mut self) -> bool {
        if let Ok(resolved_connection) = self.connection.resolve()
            && resolved_connection.context == self.resolved_connection.context
            && resolved_connection.token.is_some() == self.resolved_connection.token.is_some()
            && let Ok(client) = resolved_connection.client()
            && client.addresses().eq(self.client.addresses())
        {
            let is_new = resolved_connection.token != self.resolved_connection.token;
            (self.client, *self.resolved_connection) = (client, resolved_connection);
            return is_new;
        }
        false
    }
}

impl RepeatedLogin {
    async fn log_in(&mut self) -> Result<TemporaryToken, CliError> {
        let sent_at = SystemTime::now();
        let token = self.login.log_in().await?;
        self.expires_at = earliest_expiry(sent_at, token.ttl);
        Ok(token)
    }

    /// Plans a login, unless one is planned. Tokens that become useless immediately are replaced more and more slowly.
    fn schedule(&mut self) {
        if self.next_login.is_none() {
            let age = self.logged_in_at.elapsed();
            if age > LOGIN_PAUSE_MAX {
                self.backoff.reset();
            }
            self.next_login = Some(Deadline::after(self.backoff.pause().saturating_sub(age)));
        }
    }

    /// Plans a login without a pause, unless one is planned. The token has lasted until its renewal, however short its TTL.
    fn schedule_routine(&mut self) {
        if self.next_login.is_none() {
            self.backoff.reset();
        }
        self.schedule();
    }

    /// Logs in and returns the old token, or plans the next attempt.
    async fn replace_token(&mut self) -> Option<TemporaryToken> {
        let result = self.log_in().await;
        self.error = result.as_ref().err().and_then(CliError::client_error).cloned();
        match result {
            Ok(token) => {
                (self.logged_in_at, self.next_login) = (Instant::now(), None);
                if self.failure.take().is_some() {
                    print_stderr("conclave: logged in again");
                    self.backoff.reset();
                }
                Some(mem::replace(&mut self.token, token))
            }
            Err(error) => {
                self.next_login = Some(Deadline::after(jittered(self.backoff.pause())));
                if self.failure.replace(error.code()) != Some(error.code()) {
                    print_stderr(&format!(
                        "conclave: cannot log in again, and will keep trying; once the token has expired, the program \
                         gets no new values: {error}"
                    ));
                }
                None
            }
        }
    }
}

impl Deadline {
    fn now() -> Self {
        Self::after(Duration::ZERO)
    }

    pub(crate) fn after(delay: Duration) -> Self {
        Self(Instant::now() + delay, SystemTime::now() + delay)
    }

    fn of_renewal(ttl: Duration) -> Self {
        Self::after((ttl / 2).clamp(RENEWAL_INTERVAL_MIN, RENEWAL_INTERVAL_MAX))
    }

    pub(crate) fn remaining(self) -> Duration {
        let on_wall_clock = self.1.duration_since(SystemTime::now()).unwrap_or_default();
        self.0
            .saturating_duration_since(Instant::now())
            .min(on_wall_clock)
    }

    pub(crate) fn has_passed(self) -> bool {
        self.remaining().is_zero()
    }
}

/// The earliest expiry of a token, if the request that returned its TTL was sent at this time.
fn earliest_expiry(sent_at: SystemTime, ttl: Option<Duration>) -> Option<SystemTime> {
    sent_at.checked_add(ttl?.saturating_sub(TTL_PRECISION))
}

/// Whether the maximum TTL has limited a renewal.
fn is_cut_short(ttl: Duration, previous_ttl: Duration) -> bool {
    ttl <= previous_ttl.mul_f32(0.75)
}

/// The remaining TTL of the client's token. `None`: it does not expire, or that is unknown.
async fn look_up_ttl(client: &Client) -> Option<Duration> {
    let request = VaultRequest::read("auth/token/lookup-self");
    let response = KeyedClient::of_cluster(client).send_vault(&request).await;
    let data: Token = response.ok()?.data().ok()?;
    (data.ttl > 0).then(|| Duration::from_secs(data.ttl))
}

/// Renews the client's token, and returns its new TTL. `None`: it does not expire, or has less than a second left.
async fn renew_token(client: &Client) -> Result<Option<Duration>, ClientError> {
    let request = VaultRequest::write("auth/token/renew-self", &serde_json::json!({})).idempotent();
    let auth = KeyedClient::of_cluster(client)
        .send_vault(&request)
        .await?
        .auth()?;
    Ok((auth.lease_duration > 0).then(|| Duration::from_secs(auth.lease_duration)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_passes_with_the_first_of_its_clocks() {
        let Deadline(monotonic, wall) = Deadline::after(Duration::from_secs(3_600));
        assert!(!Deadline(monotonic, wall).has_passed());
        let after_suspend = Deadline(monotonic, SystemTime::now());
        let after_clock_reset = Deadline(Instant::now(), wall);
        assert!(after_suspend.has_passed() && after_clock_reset.has_passed());
    }
}
