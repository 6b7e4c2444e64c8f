//! The operations on the accounts of one database.

use crate::{Failure, InvalidInput};
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use std::time::Duration;
use tokio::time::Instant;

/// The limit for every operation except `create`, including the wait for a connection.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The most names that [`Target::accounts`] returns. More are an error.
pub const ACCOUNTS_MAX: usize = 500_000;
const MARK_BYTES_MAX: usize = 64;

pub type TargetFuture<'a, T> = BoxFuture<'a, Result<T, Failure>>;

pub fn default_deadline() -> Instant {
    Instant::now() + OPERATION_TIMEOUT
}

/// Boxes an operation, and removes passwords from its failure.
pub fn operation<'a, T>(
    sent_password: &'a str,
    own_password: &'a str,
    operation: impl Future<Output = Result<T, Failure>> + Send + 'a,
) -> TargetFuture<'a, T> {
    operation
        .map_err(move |failure| failure.redacted(sent_password, own_password))
        .boxed()
}

/// One database. Every operation has a deadline, goes to a server that accepts changes, and may be cancelled, which leaves
/// its outcome unknown. Statements are given as the role has them; an empty list selects the default.
pub trait Target: Send + Sync {
    /// The connection's own user.
    fn username(&self) -> &str;

    /// Logs in on a new connection.
    fn verify(&self) -> TargetFuture<'_, ()>;

    /// The privileges that the connection's own user lacks to close a revoked user's connections, as `GRANT` names them.
    fn missing_disconnect_privileges(&self) -> TargetFuture<'_, Vec<&'static str>>;

    /// A text that changes when the server restarts or another one takes over, after which changes may have been lost.
    fn server_run(&self) -> TargetFuture<'_, String>;

    fn exists<'a>(&'a self, name: &'a str) -> TargetFuture<'a, bool>;

    /// Creates an account, unless one has this name.
    fn create<'a>(&'a self, account: NewAccount<'a>) -> TargetFuture<'a, ()>;

    /// Moves an account's expiry. Fails with [`Failure::NoAccount`] if the account has vanished.
    fn extend<'a>(&'a self, extension: Extension<'a>) -> TargetFuture<'a, ()>;

    /// Disables an account's login, closes its connections and removes it. It can be repeated.
    fn undo<'a>(&'a self, removal: Removal<'a>) -> TargetFuture<'a, RemovalOutcome>;

    /// Replaces the password of an existing account. After a change of its own user's password, open a new target.
    fn set_password<'a>(&'a self, change: PasswordChange<'a>) -> TargetFuture<'a, ()>;

    /// Tries a login on a new connection, without the connection's own password. It is false only if the server refused the
    /// name or password; a server that cannot tell is an error.
    fn accepts<'a>(&'a self, name: &'a str, password: &'a str) -> TargetFuture<'a, bool>;

    /// The accounts whose names start with `prefix`, sorted by name.
    fn accounts<'a>(&'a self, prefix: &'a str) -> TargetFuture<'a, Vec<ListedAccount>>;
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ListedAccount {
    pub name: String,
    /// Whether it has a mark of any Conclave cluster. `None` if the server cannot store marks.
    pub is_marked: Option<bool>,
}

/// Sorts the result of [`Target::accounts`], and enforces its limit.
pub fn sorted_accounts(mut accounts: Vec<ListedAccount>) -> Result<Vec<ListedAccount>, Failure> {
    if accounts.len() > ACCOUNTS_MAX {
        return Err(Failure::Rejected(format!(
            "more than {ACCOUNTS_MAX} accounts have this prefix"
        )));
    }
    accounts.sort();
    accounts.dedup_by(|second, first| second.name == first.name);
    Ok(accounts)
}

/// A value that identifies one attempt to create an account. It is stored with the account, and is not secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccountMark(String);

impl AccountMark {
    /// Accepts 1 to 64 ASCII letters, digits, `-` and `_`.
    pub fn new(text: impl Into<String>) -> Result<Self, InvalidInput> {
        let text = text.into();
        let is_plain = text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if !is_plain || !(1..=MARK_BYTES_MAX).contains(&text.len()) {
            return Err(InvalidInput::new(
                "an account's mark must have 1 to 64 letters, digits, - and _",
            ));
        }
        Ok(Self(text))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

#[derive(Clone, Copy)]
pub struct NewAccount<'a> {
    pub name: &'a str,
    pub password: &'a str,
    /// The value of `{{expiration}}`, in seconds since 1970.
    pub expires_at_s: i64,
    pub mark: &'a AccountMark,
    pub statements: &'a [String],
    /// Run after a failed creation, by databases that cannot roll it back.
    pub rollback_statements: &'a [String],
    /// The limit for the whole operation. The server enforces it too, if it can.
    pub timeout: Duration,
}

#[derive(Clone, Copy)]
pub struct Extension<'a> {
    pub name: &'a str,
    pub expires_at_s: i64,
    pub statements: &'a [String],
}

#[derive(Clone, Copy)]
pub struct Removal<'a> {
    pub name: &'a str,
    pub creation: Creation<'a>,
    pub statements: &'a [String],
}

/// What is known about the creation of an account, which decides whether it may be removed.
#[derive(Clone, Copy, Debug)]
pub enum Creation<'a> {
    /// `create` succeeded. The account is removed unless it has the mark of another creation.
    Confirmed(&'a AccountMark),
    /// `create` was interrupted. The account is removed only if it has this mark, or if the server cannot store marks.
    Unconfirmed(&'a AccountMark),
    /// A leftover whose removal an operator has confirmed. It is removed whatever its mark.
    Unknown,
}

impl Creation<'_> {
    /// Whether an account with this mark, or without one, may be removed at a server that stores marks.
    pub fn covers(&self, stored_mark: Option<&str>) -> bool {
        match self {
            Self::Confirmed(mark) => stored_mark.is_none_or(|stored| stored == mark.as_str()),
            Self::Unconfirmed(mark) => stored_mark == Some(mark.as_str()),
            Self::Unknown => true,
        }
    }
}

/// How a clean-up ended. In each case, nothing remains to be done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalOutcome {
    Removed,
    /// The role's own revocation statements succeeded and kept the account, which can no longer log in.
    Disabled,
    Absent,
    /// The account with this name is someone else's, and was not touched.
    Foreign,
}

#[derive(Clone, Copy)]
pub struct PasswordChange<'a> {
    pub name: &'a str,
    pub password: &'a str,
    pub statements: &'a [String],
}
